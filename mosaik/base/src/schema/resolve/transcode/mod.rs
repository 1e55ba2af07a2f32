//! Converts encoded values from one version of a type to another, with only the two schemas.

mod conversion;
mod pipe;
mod plan;
#[cfg(test)]
mod tests;

use std::{io, mem, sync::Arc};

pub use self::conversion::{Conversion, Dropped, Losses, PART};
use self::{
    pipe::Source,
    plan::{Changes, Plan},
};
use super::{full::FullSchema, input::most_values};
use crate::{
    error_text::{ErrorText, error_text},
    schema::Kind,
};

const STATED: &str = "a stated schema cannot be read by name";

/// Converts values of one schema to another schema. Fields and variants are matched by name.
#[derive(Debug)]
pub struct Transcoder {
    from: Arc<FullSchema>,
    to: Arc<FullSchema>,
    plan: Plan,
    changes: Changes,
}

impl Transcoder {
    /// Plans the conversion. An error says why no value can be converted.
    pub fn new(from: &Arc<FullSchema>, to: &Arc<FullSchema>) -> Result<Self, ErrorText> {
        Self::planned(from, to, None)
    }

    /// Plans the conversion of the first items of two lists of the form `(first, rest)`. `is_copied` says for
    /// each of these items whether its bytes stay the same, whatever its type in the target is.
    pub fn of_list(
        from: &Arc<FullSchema>,
        to: &Arc<FullSchema>,
        is_copied: &[bool],
    ) -> Result<Self, ErrorText> {
        Self::planned(from, to, Some(is_copied))
    }

    fn planned(
        from: &Arc<FullSchema>,
        to: &Arc<FullSchema>,
        list: Option<&[bool]>,
    ) -> Result<Self, ErrorText> {
        let (source, target) = from.table().zip(to.table()).ok_or(STATED)?;
        from.schema.keeps_lengths(&to.schema)?;
        let (plan, changes) = plan::plan((from, source), (to, target), list)?;
        Ok(Self {
            from: from.clone(),
            to: to.clone(),
            plan,
            changes,
        })
    }

    /// Checks that a reader with the schema `to` reads every value of the schema `from`.
    pub fn check_reader(from: &Arc<FullSchema>, to: &Arc<FullSchema>) -> Result<(), ErrorText> {
        let transcoder = Self::new(from, to)?.without_renames()?;
        transcoder.check_common_variants()?;
        match transcoder.changes.lost_variants.first() {
            Some(name) => Err(error_text!("the consumer lacks `{name}`")),
            None => Ok(()),
        }
    }

    /// Fails if a field seems to be renamed without an alias, so that the target would get its default.
    pub fn without_renames(mut self) -> Result<Self, ErrorText> {
        self.changes
            .replaced
            .take()
            .map_or(Ok(self), |why| Err(why.into()))
    }

    /// Returns `from` as if `to` lacked each variant whose fields it cannot read.
    pub fn without_changed_variants(mut from: FullSchema, to: &FullSchema) -> FullSchema {
        while let Some((source, target)) = from.table().zip(to.table())
            && let Some((at, index)) = plan::changed_variant((&from, source), (to, target))
            && let Kind::Traced(table) = &mut from.schema.kind
        {
            table.mark_changed(at, index);
        }
        from
    }

    /// Like `check_reader`, but only for the values whose variants the reader has.
    pub fn check_common_variants(&self) -> Result<(), ErrorText> {
        let denied = self.changes.denied.as_ref();
        let denied = denied.map(|field| format!("the consumer denies {field}"));
        self.changes
            .narrowed
            .clone()
            .or(denied)
            .map_or(Ok(()), |why| Err(why.into()))
    }

    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    pub fn target(&self) -> &FullSchema {
        &self.to
    }

    /// Begins the conversion of a value that has at most `len` bytes.
    pub fn begin(&self, dropped: Dropped, len: usize) -> Result<Conversion<'_>, ErrorText> {
        let source = self.from.table().ok_or(STATED)?;
        Ok(Conversion::new(
            &self.plan,
            source,
            dropped,
            most_values(len),
        ))
    }

    /// Converts the first value of `bytes` and appends the result to `out`. Returns the other bytes.
    pub fn convert_first<'a>(
        &self,
        bytes: &'a [u8],
        dropped: Dropped,
        out: &mut Vec<u8>,
    ) -> Result<&'a [u8], ErrorText> {
        let mut conversion = self.begin(dropped, bytes.len())?;
        conversion.out = mem::take(out);
        let used = conversion.feed(bytes, true);
        *out = conversion.out;
        Ok(&bytes[used?..])
    }

    /// Converts exactly one value.
    pub fn convert(&self, bytes: &[u8], dropped: Dropped) -> Result<Vec<u8>, ErrorText> {
        let mut out = Vec::with_capacity(bytes.len());
        check_end(self.convert_first(bytes, dropped, &mut out)?.len())?;
        Ok(out)
    }

    /// Converts a value of this program while `source` encodes it. The inner error says why the value cannot be converted.
    pub fn pipe(
        &self,
        source: Source<'_>,
        dropped: Dropped,
        to: &mut dyn io::Write,
    ) -> io::Result<Result<Losses, ErrorText>> {
        let mut conversion = match self.begin(dropped, usize::MAX) {
            Ok(conversion) => conversion,
            Err(why) => return Ok(Err(why)),
        };
        let piped = pipe::run(&mut conversion, source, to)?;
        Ok(piped.map(|()| conversion.losses))
    }

    /// Counts the fields and variants that the target lacks, in the value that `source` encodes.
    pub fn losses(&self, source: Source<'_>) -> Result<Losses, ErrorText> {
        self.pipe(source, Dropped::Counted, &mut io::sink())
            .map_err(ErrorText::of)?
    }
}

/// Refuses the bytes that follow a value.
fn check_end(extra: usize) -> Result<(), ErrorText> {
    match extra {
        0 => Ok(()),
        _ => Err(error_text!("{extra} bytes left over after a value")),
    }
}
