//! Finds the written fields that a reader lacks, and the values that are lost with them.

use serde::de::{Error as _, value::Error};

use super::{
    full::FullSchema,
    input::Input,
    pairing::StepId,
    plan::{Plan, Step},
};
use crate::error_text::ErrorText;

impl Plan {
    /// The paths of the written fields that the reader skips, such as `Order.memo`.
    pub fn unknown_fields(&self) -> impl Iterator<Item = &str> {
        self.unknown.values().map(|(_, path)| path.as_str())
    }

    /// Checks that each skipped field of an encoded value holds its default in `writer`.
    ///
    /// # Errors
    /// Names the first field with another value, or says why the bytes are malformed.
    pub fn check_unknown(&self, bytes: &[u8], writer: &FullSchema) -> Result<(), ErrorText> {
        let walk = Walk { plan: self, writer };
        walk.value(0, &mut Input::new(bytes)).map_err(ErrorText::of)
    }
}

struct Walk<'a> {
    plan: &'a Plan,
    writer: &'a FullSchema,
}

impl Walk<'_> {
    fn value(&self, id: StepId, input: &mut Input<'_>) -> Result<(), Error> {
        input.nested(|input| match &self.plan.steps[id] {
            Step::Primitive(ty) => input.skip_primitive(ty),
            // An option is encoded like a sequence of at most one item.
            Step::Option(item) | Step::Seq(item) => {
                (0..input.take::<usize>()?).try_for_each(|_| self.value(*item, input))
            }
            Step::Map(entry) => {
                (0..input.take::<usize>()?).try_for_each(|_| self.each(entry, input))
            }
            Step::ByPosition(steps) => self.each(steps, input),
            Step::ByName(fields) => fields
                .iter()
                .try_for_each(|(_, step)| self.value(*step, input)),
            Step::Enum(variants) => self.value(input.variant(variants)?.1, input),
            Step::Skip(types) => {
                let before = input.rest();
                input.skip(&self.plan.writer, types.iter().copied())?;
                self.check(id, &before[..before.len() - input.len()])
            }
        })
    }

    fn each(&self, steps: &[StepId], input: &mut Input<'_>) -> Result<(), Error> {
        steps.iter().try_for_each(|step| self.value(*step, input))
    }

    fn check(&self, id: StepId, skipped: &[u8]) -> Result<(), Error> {
        // The reader's type decides on a variant that it lacks.
        let Some((field, path)) = self.plan.unknown.get(&id) else {
            return Ok(());
        };
        match self.writer.default_of(*field) == Some(skipped) {
            true => Ok(()),
            false => Err(Error::custom(format!(
                "`{path}` is unknown, and has a value"
            ))),
        }
    }
}
