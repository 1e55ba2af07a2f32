//! Tries whether the reader's structs accept the fields that another version writes.
//!
//! Only `Deserialize` knows which fields have defaults and whether unknown fields are denied. When
//! a trace reaches a changed struct, the struct gets a map of the writer's fields with sample
//! values. The trace then continues in the next round.

use std::slice;

use serde::de::{
    DeserializeOwned, DeserializeSeed, MapAccess, Visitor,
    value::{StrDeserializer, UnitDeserializer},
};

use super::{MAX_TOTAL_VALUES, TraceError, Tracer, aliases::Names, search::Position, site::Site};
use crate::{compact::VecSet, schema::model::OR};

/// The name of a struct, or the name of an enum and the index of a struct variant.
pub(crate) type StructId = (String, Option<u32>);

/// A struct of the reader, and the fields that it must accept.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Trial {
    pub(crate) id: StructId,
    /// The name of the struct in errors.
    pub(crate) label: String,
    /// All field names and aliases of the reader, joined by `OR`.
    pub(crate) names: String,
    /// The writer's fields, and whether the reader has each field.
    pub(crate) keys: Vec<(String, bool)>,
}

/// Runs all trials on `T`. An error gives the reason for the first failure.
pub(crate) fn run_trials<T: DeserializeOwned>(trials: VecSet<Trial>) -> Result<(), String> {
    if trials.is_empty() {
        return Ok(());
    }
    let mut tracer = Tracer::new(MAX_TOTAL_VALUES);
    tracer.trials = trials;
    tracer.search = super::needed_search::<T>();
    let traced = tracer.table::<T>();
    if let Some(reason) = tracer.failed_trial {
        return Err(reason);
    }
    traced.map_err(|error| format!("the changed type cannot be tried: {error}"))?;
    match tracer.trials.first() {
        Some(trial) => Err(format!("`{}` cannot be tried", trial.label)),
        None => Ok(()),
    }
}

impl Trial {
    /// Removes and returns the next trial of a struct.
    pub(super) fn next(
        tracer: &mut Tracer,
        name: &str,
        variant: Option<u32>,
        names: Names,
    ) -> Option<Self> {
        let is_due = |trial: &&Self| {
            (&*trial.id.0, trial.id.1) == (name, variant)
                && trial
                    .names
                    .split(OR)
                    .eq(names.iter().copied().chain(names.is_empty().then_some("")))
        };
        let trial = tracer.trials.iter().find(is_due)?.clone();
        tracer.trials.remove(&trial);
        Some(trial)
    }

    /// Runs the trial, and returns the error that ends the round.
    pub(super) fn run<'de, V: Visitor<'de>>(self, tracer: &mut Tracer, visitor: V) -> TraceError {
        let mut fields = WrittenFields {
            tracer,
            keys: self.keys.iter(),
            is_known: false,
            has_failed_sample: false,
        };
        match visitor.visit_map(&mut fields) {
            Ok(_) => {}
            // The next round repeats the trial with another sample.
            Err(error) if fields.has_failed_sample => {
                tracer.trials.insert(self);
                return error;
            }
            Err(error) => {
                let label = self.label;
                tracer.failed_trial.get_or_insert(match error {
                    TraceError::SelfDescribing => format!("`{label}` does not read fields by name"),
                    error => format!("`{label}` does not accept the written fields: {error}"),
                });
            }
        }
        tracer.retry = true;
        TraceError::Refused("only its fields were tried".into())
    }
}

struct WrittenFields<'a> {
    tracer: &'a mut Tracer,
    keys: slice::Iter<'a, (String, bool)>,
    /// Whether the reader has the field of the last key.
    is_known: bool,
    has_failed_sample: bool,
}

impl<'de> MapAccess<'de> for WrittenFields<'_> {
    type Error = TraceError;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, TraceError> {
        let Some((name, is_known)) = self.keys.next() else {
            return Ok(None);
        };
        self.is_known = *is_known;
        seed.deserialize(StrDeserializer::new(name)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, TraceError> {
        if !self.is_known {
            return seed.deserialize(UnitDeserializer::new());
        }
        // An explored position gets the samples of the first trace, which the type has accepted.
        let position = Position {
            index: self.keys.len(),
            ..Position::default()
        };
        let value = self.tracer.member(position, |tracer| {
            seed.deserialize(Site::explored(tracer, &mut None))
        });
        self.has_failed_sample |= value.is_err();
        value
    }
}
