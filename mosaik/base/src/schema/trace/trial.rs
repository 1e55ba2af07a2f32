//! Tries whether the reader's structs accept the fields that another version writes.
//!
//! Only `Deserialize` knows which fields have defaults and whether unknown fields are denied. When
//! a trace reaches a changed struct, the struct gets a map of the writer's fields with sample
//! values. The trace then continues in the next round.

use super::{MAX_TOTAL_VALUES, Tracer};
use crate::{
    compact::VecSet,
    error_text::{ErrorText, error_text},
    schema::{
        model::OR,
        reader::{Names, Readable, TraceError},
    },
};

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

/// Runs all trials on `ty`. An error gives the reason for the first failure.
pub(crate) fn run_trials(ty: Readable, trials: VecSet<Trial>) -> Result<(), ErrorText> {
    if trials.is_empty() {
        return Ok(());
    }
    let mut tracer = Tracer::new(MAX_TOTAL_VALUES);
    tracer.trials = trials;
    tracer.search = super::needed_search(ty);
    let traced = tracer.table(ty);
    if let Some(reason) = tracer.failed_trial {
        return Err(reason.into());
    }
    traced.map_err(|error| format!("the changed type cannot be tried: {error}"))?;
    match tracer.trials.first() {
        Some(trial) => Err(error_text!("`{}` cannot be tried", trial.label)),
        None => Ok(()),
    }
}

impl Trial {
    /// Removes and starts the next trial of a struct.
    pub(super) fn next(
        tracer: &mut Tracer,
        name: &str,
        variant: Option<u32>,
        names: Names,
    ) -> Option<RunningTrial> {
        let is_due = |trial: &&Self| {
            (&*trial.id.0, trial.id.1) == (name, variant)
                && trial
                    .names
                    .split(OR)
                    .eq(names.iter().copied().chain(names.is_empty().then_some("")))
        };
        let trial = tracer.trials.iter().find(is_due)?.clone();
        tracer.trials.remove(&trial);
        Some(RunningTrial {
            trial,
            offered: 0,
            is_known: false,
            has_failed_sample: false,
        })
    }
}

/// A trial whose struct is reading the writer's fields.
pub(super) struct RunningTrial {
    trial: Trial,
    /// The number of fields that the struct was offered.
    offered: usize,
    /// Whether the reader has the last field that was offered.
    pub(super) is_known: bool,
    pub(super) has_failed_sample: bool,
}

impl RunningTrial {
    pub(super) fn next_field(&mut self) -> Option<&str> {
        let (name, is_known) = self.trial.keys.get(self.offered)?;
        self.offered += 1;
        self.is_known = *is_known;
        Some(name)
    }

    pub(super) fn fields_left(&self) -> usize {
        self.trial.keys.len() - self.offered
    }

    /// Returns the error that ends the round, unless the struct's own `error` ends the round.
    pub(super) fn end(
        self,
        tracer: &mut Tracer,
        error: Option<&TraceError>,
    ) -> Result<(), TraceError> {
        match error {
            None => {}
            // The next round repeats the trial with another sample.
            Some(_) if self.has_failed_sample => {
                tracer.trials.insert(self.trial);
                return Ok(());
            }
            Some(error) => {
                let label = self.trial.label;
                tracer.failed_trial.get_or_insert(match error {
                    TraceError::SelfDescribing => format!("`{label}` does not read fields by name"),
                    error => format!("`{label}` does not accept the written fields: {error}"),
                });
            }
        }
        tracer.retry = true;
        Err(TraceError::Refused("only its fields were tried".into()))
    }
}
