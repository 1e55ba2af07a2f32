//! Converts encoded values from one version of a type to another, with only the two schemas.

mod losses;
mod plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde::{
    Serialize,
    de::{Error as _, value::Error},
};

pub(crate) use self::losses::Losses;
use self::plan::{Changes, Step};
use super::{full::FullSchema, input::Input, pairing::StepId};
use crate::{
    schema::{
        Kind,
        model::{Table, Type},
    },
    wire,
};

const STATED: &str = "a stated schema cannot be read by name";

/// Converts values of one schema to another schema. Fields and variants are matched by name.
#[derive(Debug)]
pub(crate) struct Transcoder {
    from: Arc<FullSchema>,
    to: Arc<FullSchema>,
    steps: Vec<Step>,
    changes: Changes,
}

/// The rule for a field that the target lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dropped {
    /// The field must have its default, so that the conversion back gives the same value.
    MustBeDefault,
    /// The value is discarded.
    Ignored,
}

impl Transcoder {
    /// Plans the conversion. An error says why no value can be converted.
    pub(crate) fn new(from: &Arc<FullSchema>, to: &Arc<FullSchema>) -> Result<Self, String> {
        Self::planned(from, to, None)
    }

    /// Plans the conversion of the first items of two lists of the form `(first, rest)`. `is_copied` says for
    /// each of these items whether its bytes stay the same, whatever its type in the target is.
    pub(crate) fn of_list(
        from: &Arc<FullSchema>,
        to: &Arc<FullSchema>,
        is_copied: &[bool],
    ) -> Result<Self, String> {
        Self::planned(from, to, Some(is_copied))
    }

    fn planned(
        from: &Arc<FullSchema>,
        to: &Arc<FullSchema>,
        list: Option<&[bool]>,
    ) -> Result<Self, String> {
        let (source, target) = from.table().zip(to.table()).ok_or(STATED)?;
        from.schema.keeps_lengths(&to.schema)?;
        let (steps, changes) = plan::plan((from, source), (to, target), list)?;
        Ok(Self {
            from: from.clone(),
            to: to.clone(),
            steps,
            changes,
        })
    }

    /// Checks that a reader with the schema `to` reads every value of the schema `from`.
    pub(crate) fn check_reader(from: &Arc<FullSchema>, to: &Arc<FullSchema>) -> Result<(), String> {
        let transcoder = Self::new(from, to)?;
        transcoder.check_common_variants()?;
        match transcoder.changes.lost_variants.first() {
            Some(name) => Err(format!("the consumer lacks `{name}`")),
            None => Ok(()),
        }
    }

    /// Returns `from` as if `to` lacked each variant whose fields it cannot read.
    pub(crate) fn without_changed_variants(mut from: FullSchema, to: &FullSchema) -> FullSchema {
        while let Some((source, target)) = from.table().zip(to.table())
            && let Some((at, index)) = plan::changed_variant((&from, source), (to, target))
            && let Kind::Traced(table) = &mut from.schema.kind
        {
            table.mark_changed(at, index);
        }
        from
    }

    /// Like `check_reader`, but only for the values whose variants the reader has.
    pub(crate) fn check_common_variants(&self) -> Result<(), String> {
        let denied = self.changes.denied.as_ref();
        let denied = denied.map(|field| format!("the consumer denies {field}"));
        self.changes.narrowed.clone().or(denied).map_or(Ok(()), Err)
    }

    pub(crate) fn changes(&self) -> &Changes {
        &self.changes
    }

    pub(crate) fn target(&self) -> &FullSchema {
        &self.to
    }

    /// Converts the first value of `bytes` and appends the result to `out`. Returns the other bytes.
    pub(crate) fn convert_first<'a>(
        &self,
        bytes: &'a [u8],
        dropped: Dropped,
        out: &mut Vec<u8>,
    ) -> Result<&'a [u8], String> {
        let mut input = Input::for_walk(bytes);
        let mut run = Run {
            steps: &self.steps,
            source: self.from.table().ok_or(STATED)?,
            dropped,
            out,
        };
        run.value(0, &mut input)
            .map_err(|error| error.to_string())?;
        Ok(input.rest())
    }

    /// Counts the fields and variants in one value that the target lacks.
    pub(crate) fn losses(&self, bytes: &[u8]) -> Result<Losses, String> {
        let source = self.from.table().ok_or(STATED)?;
        losses::count(&self.steps, source, bytes).map_err(|error| error.to_string())
    }

    /// Converts exactly one value.
    pub(crate) fn convert(&self, bytes: &[u8], dropped: Dropped) -> Result<Vec<u8>, String> {
        let mut out = Vec::with_capacity(bytes.len());
        match self.convert_first(bytes, dropped, &mut out)?.len() {
            0 => Ok(out),
            extra => Err(format!("{extra} bytes left over after a value")),
        }
    }
}

/// The conversion of one value.
struct Run<'a> {
    steps: &'a [Step],
    source: &'a Table,
    dropped: Dropped,
    out: &'a mut Vec<u8>,
}

impl Run<'_> {
    fn value(&mut self, step: StepId, input: &mut Input<'_>) -> Result<(), Error> {
        input.nested(|input| match &self.steps[step] {
            Step::Each(steps) => self.repeat(1, steps, input),
            Step::Counted(steps) => {
                let count = input.take::<usize>()?;
                self.put(count)?;
                self.repeat(count, steps, input)
            }
            Step::Reorder { steps, order } => self.reorder(steps, order, input),
            Step::Enum { variants, .. } => {
                let (index, body) = input.variant(variants)?.as_ref().map_err(Error::custom)?;
                self.put(index)?;
                self.value(*body, input)
            }
            leaf => self.leaf(leaf, input),
        })
    }

    fn repeat(
        &mut self,
        count: usize,
        steps: &[StepId],
        input: &mut Input<'_>,
    ) -> Result<(), Error> {
        for _ in 0..count {
            for step in steps {
                self.value(*step, input)?;
            }
        }
        Ok(())
    }

    fn reorder(
        &mut self,
        steps: &[StepId],
        order: &[usize],
        input: &mut Input<'_>,
    ) -> Result<(), Error> {
        let mut bounds = vec![self.out.len()];
        for step in steps {
            self.value(*step, input)?;
            bounds.push(self.out.len());
        }
        for at in order {
            self.out.extend_from_within(bounds[*at]..bounds[at + 1]);
        }
        self.out.drain(bounds[0]..bounds[steps.len()]);
        Ok(())
    }

    /// Runs a step without nested steps. A separate function keeps the recursive frames small.
    fn leaf(&mut self, step: &Step, input: &mut Input<'_>) -> Result<(), Error> {
        match step {
            Step::Copy(ty) => self.out.extend(input.split_off(self.source, *ty)?),
            Step::Fill(default) => self.out.extend(default),
            Step::Drop { ty, default, path } => {
                let value = input.split_off(self.source, *ty)?;
                if self.dropped == Dropped::MustBeDefault && default.as_deref() != Some(value) {
                    return Err(Error::custom(format_args!(
                        "`{path}` has a value, and the other schema lacks that field"
                    )));
                }
            }
            Step::Integer { from, to, error } => {
                self.integer(from, to, input)
                    .map_err(|_| Error::custom(error))?;
            }
            Step::Each(_) | Step::Counted(_) | Step::Reorder { .. } | Step::Enum { .. } => {}
        }
        Ok(())
    }

    fn integer(&mut self, from: &Type, to: &Type, input: &mut Input<'_>) -> Result<(), Error> {
        match to {
            Type::U8 => self.put(input.integer::<u8>(from)?),
            Type::U16 => self.put(input.integer::<u16>(from)?),
            Type::U32 => self.put(input.integer::<u32>(from)?),
            Type::U64 => self.put(input.integer::<u64>(from)?),
            Type::U128 => self.put(input.integer::<u128>(from)?),
            Type::I8 => self.put(input.integer::<i8>(from)?),
            Type::I16 => self.put(input.integer::<i16>(from)?),
            Type::I32 => self.put(input.integer::<i32>(from)?),
            Type::I64 => self.put(input.integer::<i64>(from)?),
            _ => self.put(input.integer::<i128>(from)?),
        }
    }

    fn put(&mut self, value: impl Serialize) -> Result<(), Error> {
        wire::encode_onto(&value, self.out).map_err(Error::custom)
    }
}
