//! Runs the steps of a plan over one value, which may arrive in parts.

use std::{io, slice};

use serde::{
    Serialize,
    de::{Error as _, value::Error},
};

use super::plan::{Plan, Step};
use crate::{
    compact::VecMap,
    error_text::ErrorText,
    schema::{
        model::{Ref, Table, Type},
        resolve::{
            full::paths,
            input::{Input, MAX_WALK_DEPTH, TOO_NESTED},
            pairing::StepId,
        },
    },
    wire,
};

/// The number of bytes that are converted at a time: 64 KiB.
pub const PART: usize = 64 * 1024;
/// A step reads at most this many bytes, besides the content of a string. The longest varint has 19 bytes.
const LOOKAHEAD: usize = 19;

/// The number of values of each field and variant that the target lacks, by its path, such as
/// `Order.memo` or `Side::Short`. A field with its default does not count.
pub type Losses = VecMap<String, u64>;

/// The rule for a field that the target lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dropped {
    /// The field must have its default, so that the conversion back gives the same value.
    MustBeDefault,
    /// The value is discarded, and is one of the [`Losses`].
    Ignored,
    /// Like `Ignored`, and a variant that the target lacks is a loss too. The output has no meaning.
    Counted,
}

/// The conversion of one value.
///
/// Only the fields of a struct that change their order are in memory as a whole.
pub struct Conversion<'a> {
    plan: &'a Plan,
    source: &'a Table,
    dropped: Dropped,
    /// The values that have begun, the innermost last, each with the level of its parts.
    ///
    /// Members of all versions must agree on whether a switch fails. So no version may count levels or values differently.
    stack: Vec<(Frame<'a>, usize)>,
    /// The level of the value that begins, and then that of its parts. The root has level 1.
    level: usize,
    /// The number of bytes of a string that are still to be copied.
    uncopied: usize,
    /// The number of values that may still begin. Values such as `()` take no bytes.
    pub(super) values_left: usize,
    pub(super) out: Vec<u8>,
    /// The start in `out` of each field that has yet to be moved or dropped, in ascending order.
    marks: Vec<usize>,
    pub(super) losses: Losses,
}

enum Frame<'a> {
    /// Runs the steps a number of times.
    Repeat {
        steps: &'a [StepId],
        next: usize,
        rounds: usize,
    },
    /// Each step that has begun has a mark.
    Reorder {
        steps: &'a [StepId],
        next: usize,
        order: &'a [usize],
    },
    /// A dropped field, which is copied behind the last mark and then compared with its default.
    Drop {
        default: Option<&'a [u8]>,
        path: &'a str,
    },
}

impl<'a> Conversion<'a> {
    pub(super) fn new(plan: &'a Plan, source: &'a Table, dropped: Dropped, values: usize) -> Self {
        let root = Frame::Repeat {
            steps: &[0],
            next: 0,
            rounds: 1,
        };
        Self {
            plan,
            source,
            dropped,
            stack: vec![(root, 1)],
            level: 0,
            uncopied: 0,
            values_left: values,
            out: Vec::new(),
            marks: Vec::new(),
            losses: Losses::new(),
        }
    }

    /// Converts the next part of the value, and returns the number of bytes that it has used.
    ///
    /// The other bytes follow the value if the conversion [is done](Self::is_done). Otherwise the next part must begin with them.
    pub fn feed(&mut self, part: &[u8], is_last: bool) -> Result<usize, ErrorText> {
        let mut input = Input::new(part);
        self.run(&mut input, is_last).map_err(ErrorText::of)?;
        if let Some(start) = self.marks.last() {
            let open_drop = self.stack.iter().find_map(|(frame, _)| match frame {
                Frame::Drop { default, .. } => Some(default.map_or(0, <[u8]>::len)),
                _ => None,
            });
            // One byte more than the default has is enough to tell the two apart.
            if let Some(default_len) = open_drop {
                self.out.truncate(start + default_len + 1);
            }
        }
        Ok(part.len() - input.len())
    }

    pub fn is_done(&self) -> bool {
        self.stack.is_empty()
    }

    /// Writes the output that can no longer change, and forgets that output.
    pub fn release(&mut self, to: &mut dyn io::Write) -> io::Result<()> {
        let ready = self.marks.first().copied().unwrap_or(self.out.len());
        to.write_all(&self.out[..ready])?;
        self.out.drain(..ready);
        if ready > 2 * PART {
            // A large field has waited.
            self.out.shrink_to(PART);
        }
        for mark in &mut self.marks {
            *mark -= ready;
        }
        Ok(())
    }

    fn run(&mut self, input: &mut Input<'_>, is_last: bool) -> Result<(), Error> {
        loop {
            if self.uncopied > 0 {
                // In the last part, a string that is cut short fails here.
                let count = match is_last {
                    true => self.uncopied,
                    false => self.uncopied.min(input.len()),
                };
                self.out.extend_from_slice(input.take_bytes(count)?);
                self.uncopied -= count;
            }
            if !is_last && input.len() < LOOKAHEAD {
                return Ok(());
            }
            let Some(step) = self.next_step()? else {
                return Ok(());
            };
            self.begin(step, input)?;
        }
    }

    /// Ends the values that are complete. Returns `None` after the root.
    fn next_step(&mut self) -> Result<Option<StepId>, Error> {
        while let Some((frame, level)) = self.stack.last_mut() {
            self.level = *level;
            match frame {
                Frame::Repeat {
                    steps,
                    next,
                    rounds,
                } => {
                    if *next == steps.len() {
                        *rounds -= 1;
                        *next = 0;
                    }
                    if *rounds > 0 {
                        *next += 1;
                        return Ok(Some(steps[*next - 1]));
                    }
                }
                Frame::Reorder { steps, next, order } => {
                    if let Some(step) = steps.get(*next) {
                        self.marks.push(self.out.len());
                        *next += 1;
                        return Ok(Some(*step));
                    }
                    let first = self.marks.len() - steps.len();
                    self.marks.push(self.out.len());
                    let bounds = &self.marks[first..];
                    for at in *order {
                        self.out.extend_from_within(bounds[*at]..bounds[at + 1]);
                    }
                    self.out.drain(bounds[0]..bounds[steps.len()]);
                    self.marks.truncate(first);
                }
                &mut Frame::Drop { default, path } => self.end_drop(default, path)?,
            }
            self.stack.pop();
        }
        Ok(None)
    }

    /// Converts a primitive, or the head of a value with parts.
    fn begin(&mut self, step: StepId, input: &mut Input<'_>) -> Result<(), Error> {
        let step = &self.plan.steps[step];
        // Fields that change their order are no value of their own.
        if !matches!(step, Step::Reorder { .. }) {
            if self.values_left == 0 || self.level > MAX_WALK_DEPTH {
                return Err(Error::custom(TOO_NESTED));
            }
            self.values_left -= 1;
            self.level += 1;
        }
        match step {
            Step::Copy(ty) => self.copy(*ty, input)?,
            Step::Fill(default) => self.out.extend(default),
            Step::Integer { from, .. } if self.dropped == Dropped::Counted => {
                input.skip_primitive(from)?;
            }
            Step::Integer { from, to, error } => {
                self.integer(from, to, input)
                    .map_err(|_| Error::custom(error))?;
            }
            Step::Drop { ty, default, path } => {
                let default = default.as_deref();
                self.marks.push(self.out.len());
                self.push(Frame::Drop { default, path });
                self.copy(*ty, input)?;
            }
            Step::Each(steps) => self.repeat(1, steps),
            Step::Counted(steps) => {
                let count = input.take::<usize>()?;
                self.put(count)?;
                self.repeat(count, steps);
            }
            Step::Reorder { steps, .. } if self.dropped == Dropped::Counted => {
                self.repeat(1, steps);
            }
            Step::Reorder { steps, order } => self.push(Frame::Reorder {
                steps,
                next: 0,
                order,
            }),
            Step::Enum { ty, variants } => {
                if self.dropped == Dropped::Counted
                    && Input::new(input.rest()).variant(variants)?.is_err()
                {
                    self.count_variant(*ty, input.rest())?;
                    return self.copy(*ty, input);
                }
                let (index, body) = input.variant(variants)?.as_ref().map_err(Error::custom)?;
                self.put(index)?;
                self.repeat(1, slice::from_ref(body));
            }
        }
        Ok(())
    }

    fn push(&mut self, frame: Frame<'a>) {
        self.stack.push((frame, self.level));
    }

    fn repeat(&mut self, rounds: usize, steps: &'a [StepId]) {
        if rounds > 0 && !steps.is_empty() {
            self.push(Frame::Repeat {
                steps,
                next: 0,
                rounds,
            });
        }
    }

    /// Copies a primitive, or the head of a value with parts.
    fn copy(&mut self, ty: Ref, input: &mut Input<'_>) -> Result<(), Error> {
        let before = input.rest();
        let bodies = self.plan.bodies_of(ty);
        match self.source.get(ty) {
            Type::Option(_) => self.repeat(input.take::<bool>()?.into(), &bodies[0]),
            Type::Seq(_) | Type::Map { .. } => self.repeat(input.take()?, &bodies[0]),
            Type::Array { len, .. } => self.repeat(*len as usize, &bodies[0]),
            Type::Tuple(_) | Type::Struct { .. } => self.repeat(1, &bodies[0]),
            Type::Enum { .. } => self.repeat(1, input.variant(bodies)?),
            Type::Char | Type::Str | Type::Bytes => self.uncopied = input.take()?,
            primitive => input.skip_primitive(primitive)?,
        }
        self.out.extend(&before[..before.len() - input.len()]);
        Ok(())
    }

    fn end_drop(&mut self, default: Option<&[u8]>, path: &str) -> Result<(), Error> {
        let start = self.marks.pop().expect("a dropped field has a mark");
        let is_default = default == Some(&self.out[start..]);
        self.out.truncate(start);
        match self.dropped {
            Dropped::MustBeDefault if !is_default => {
                return Err(Error::custom(format_args!(
                    "`{path}` has a value, and the other schema lacks that field"
                )));
            }
            Dropped::Ignored | Dropped::Counted if !is_default => self.count(path),
            _ => {}
        }
        Ok(())
    }

    fn count_variant(&mut self, ty: Ref, value: &[u8]) -> Result<(), Error> {
        let Type::Enum { name, variants } = self.source.get(ty) else {
            return Err(Error::custom("the plan does not fit its schema"));
        };
        let variant = Input::new(value).variant(variants)?;
        self.count(&paths(slice::from_ref(name), "::", &variant.name)[0]);
        Ok(())
    }

    fn count(&mut self, path: &str) {
        match self.losses.get_mut(path) {
            Some(count) => *count += 1,
            None => _ = self.losses.insert(path.into(), 1),
        }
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
        wire::encode_onto(&value, &mut self.out).map_err(Error::custom)
    }
}
