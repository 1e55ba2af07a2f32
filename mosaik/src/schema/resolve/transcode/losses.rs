//! Counts the values that the target of a conversion cannot hold.

use serde::de::{Error as _, value::Error};

use super::plan::Step;
use crate::{
    compact::VecMap,
    schema::{
        model::{Table, Type},
        resolve::{full::paths, input::Input, pairing::StepId},
    },
};

/// The number of values of each field and variant that the target lacks, by its path, such as
/// `Order.memo` or `Side::Short`. A field with its default does not count.
pub(crate) type Losses = VecMap<String, u64>;

/// Walks one encoded value of the type `source` along the steps of a conversion.
pub(super) fn count(steps: &[Step], source: &Table, bytes: &[u8]) -> Result<Losses, Error> {
    let mut walk = Walk {
        steps,
        source,
        losses: Losses::new(),
    };
    walk.value(0, &mut Input::for_walk(bytes))?;
    Ok(walk.losses)
}

struct Walk<'a> {
    steps: &'a [Step],
    source: &'a Table,
    losses: Losses,
}

impl Walk<'_> {
    fn value(&mut self, step: StepId, input: &mut Input<'_>) -> Result<(), Error> {
        input.nested(|input| match &self.steps[step] {
            Step::Each(steps) | Step::Reorder { steps, .. } => self.each(steps, input),
            Step::Counted(steps) => {
                (0..input.take::<usize>()?).try_for_each(|_| self.each(steps, input))
            }
            step @ Step::Enum { variants, .. } => {
                match Input::for_walk(input.rest()).variant(variants)? {
                    Ok((_, body)) => {
                        input.take::<usize>()?;
                        self.value(*body, input)
                    }
                    Err(_) => self.leaf(step, input),
                }
            }
            leaf => self.leaf(leaf, input),
        })
    }

    fn each(&mut self, steps: &[StepId], input: &mut Input<'_>) -> Result<(), Error> {
        steps.iter().try_for_each(|step| self.value(*step, input))
    }

    /// Skips a value whose nested steps do not run. A separate function keeps the recursive frames small.
    fn leaf(&mut self, step: &Step, input: &mut Input<'_>) -> Result<(), Error> {
        match step {
            Step::Copy(ty) => _ = input.split_off(self.source, *ty)?,
            Step::Drop { ty, default, path } => {
                if default.as_deref() != Some(input.split_off(self.source, *ty)?) {
                    self.add(path);
                }
            }
            Step::Enum { ty, .. } => {
                let Type::Enum { name, variants } = self.source.get(*ty) else {
                    return Err(Error::custom("the plan does not fit its schema"));
                };
                let value = input.split_off(self.source, *ty)?;
                let variant = Input::for_walk(value).variant(variants)?;
                self.add(&paths(std::slice::from_ref(name), "::", &variant.name)[0]);
            }
            // Integers of more than one byte are varints.
            Step::Integer { from, .. } => match from {
                Type::U8 | Type::I8 => _ = input.take::<u8>()?,
                _ => _ = input.take::<u128>()?,
            },
            Step::Fill(_) | Step::Each(_) | Step::Counted(_) | Step::Reorder { .. } => {}
        }
        Ok(())
    }

    fn add(&mut self, path: &str) {
        match self.losses.get_mut(path) {
            Some(count) => *count += 1,
            None => _ = self.losses.insert(path.into(), 1),
        }
    }
}
