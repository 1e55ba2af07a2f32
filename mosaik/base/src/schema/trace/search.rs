//! Searches for samples that a type accepts, and measures the types that accept only one length.
//!
//! A plain trace counts refusals by the type that took the sample. That fails if two types parse a
//! `String`, or if a type checks a tuple. A search blames the innermost member that fails, and gives
//! that member other samples. A search runs only after a plain trace, so that every type which a plain
//! trace accepts keeps its fingerprint. For the same reason, a member gets the program's own samples last.

use std::collections::HashMap;

use super::{
    Tracer,
    samples::{Sample, Samples},
};
use crate::schema::{
    given::Given,
    lengths,
    model::Type,
    reader::{Names, TraceError},
};

/// After all values of a member have changed together, this number of its values change alone.
const MAX_SINGLES: usize = 8;

/// The number of samples for a value that changes alone.
const SINGLE_SAMPLES: usize = 24;

/// The number of the first attempt with the program's samples. It exceeds the number of all other attempts.
const FIRST_GIVEN: usize = 1 << 16;

/// The most combinations of the program's samples that the values of one member get.
const MAX_COMBINATIONS: usize = 4096;

/// The lengths that a type must refuse to count as fixed, besides the neighbours of its own length.
const OTHER_LENGTHS: [usize; 10] = [4, 8, 16, 20, 32, 33, 48, 64, 65, 96];

/// A position in a struct, variant or tuple.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Position {
    /// The Rust name of the struct, enum or tuple.
    pub(super) owner: &'static str,
    pub(super) names: Option<Names>,
    pub(super) index: usize,
}

impl Position {
    /// The field as `Type.field`. Aliases shift the names, so the text also has the field's number.
    pub(super) fn label(&self) -> String {
        let path = self.owner.split('<').next().unwrap_or_default();
        let owner = path.rsplit("::").next().unwrap_or_default();
        let name = self.names.and_then(|names| names.get(self.index));
        let number = self.index + 1;
        let name = name.unwrap_or(&"_");
        format!("field {number}, `{owner}.{name}`,")
    }
}

/// The code that deserializes a member: its Rust type, and the position if the type is ambiguous.
type Place = (&'static str, Option<Position>);

/// The results of a search so far.
#[derive(Clone, Default)]
pub(crate) struct Search {
    given: Given,
    /// The current attempt of each member that has failed.
    attempts: HashMap<Place, usize>,
    /// The members around the current position, outermost first.
    scopes: Vec<Scope>,
    /// Whether a member has been blamed for the failure of this round.
    has_blamed: bool,
    /// The number of lengths that each member has refused, or `None` if it has accepted a second
    /// length. The map is absent unless the search measures.
    measured: Option<HashMap<Place, Option<usize>>>,
}

/// A member that is being deserialized.
#[derive(Clone)]
struct Scope {
    place: Place,
    attempt: Option<usize>,
    /// The number of values so far that no inner member has an attempt for.
    values: usize,
    /// The largest number of samples among those values.
    samples: usize,
    /// Whether the member was offered another length.
    is_probed: bool,
    /// The number of ways to give each of the `values` a sample of the program, or its usual sample.
    combinations: usize,
}

impl Scope {
    /// Returns `None` if the member has had all samples.
    fn next_attempt(&self) -> Option<usize> {
        let next = self.attempt.map_or(0, |attempt| attempt + 1);
        let singles = match self.values {
            // A lone value has already changed alone, when all values changed together.
            0 | 1 => 0,
            values => values.min(MAX_SINGLES),
        };
        if next < self.samples.max(SINGLE_SAMPLES) + singles * SINGLE_SAMPLES {
            return Some(next);
        }
        let combination = next.saturating_sub(FIRST_GIVEN);
        // The last combination has only usual samples.
        (combination + 1 < self.combinations.min(MAX_COMBINATIONS))
            .then_some(FIRST_GIVEN + combination)
    }
}

impl Tracer {
    pub(super) fn begin_member(&mut self, position: Position, rust_name: &'static str) {
        if let Some(search) = &mut self.search {
            search.begin(rust_name, position);
        }
    }

    /// Fails if the member was only probed.
    pub(super) fn end_member(
        &mut self,
        position: Position,
        error: Option<&TraceError>,
    ) -> Result<(), TraceError> {
        if error.is_some() && position.names.is_some() {
            self.failed_field.get_or_insert(position);
        }
        if position.names.is_some()
            && let Some((_, field)) = &mut self.unordered
        {
            field.get_or_insert(position);
        }
        let Some(search) = &mut self.search else {
            return Ok(());
        };
        let Some(scope) = search.scopes.pop() else {
            return Ok(());
        };
        if scope.is_probed
            && let Some(measured) = &mut search.measured
        {
            let refused = measured.entry(scope.place).or_insert(Some(0));
            *refused = match *refused {
                Some(count) if error.is_some() => Some(count + 1),
                // The member has accepted a second length, so its length is not fixed.
                _ => None,
            };
            self.retry = true;
            return Err(TraceError::Refused("only a length was tried".into()));
        }
        if matches!(error, Some(TraceError::Refused(_))) && !self.retry && !search.has_blamed {
            search.has_blamed = true;
            if let Some(next) = scope.next_attempt() {
                search.attempts.insert(scope.place, next);
                self.retry = true;
            }
        }
        if scope.attempt.is_none()
            && let Some(outer) = search.scopes.last_mut()
        {
            outer.values += scope.values;
            outer.combinations = outer.combinations.saturating_mul(scope.combinations);
            outer.samples = outer.samples.max(scope.samples);
        }
        Ok(())
    }
}

impl Search {
    /// Makes a complete search record a fixed length in place of the type of a value.
    pub(super) fn measuring(self) -> Self {
        Self {
            measured: Some(HashMap::new()),
            ..self
        }
    }

    /// Whether a member accepts only samples of the program.
    pub(super) fn needs_given(&self) -> bool {
        self.attempts
            .values()
            .any(|attempt| *attempt >= FIRST_GIVEN)
    }

    pub(super) fn start_round(&mut self) {
        self.scopes.clear();
        self.has_blamed = false;
    }

    fn begin(&mut self, rust_name: &'static str, position: Position) {
        // serde gives one name to the wrappers of all fields that have the attribute `with`.
        let is_ambiguous = has_own_reader(rust_name);
        let place = (rust_name, is_ambiguous.then_some(position));
        self.scopes.push(Scope {
            place,
            attempt: self.attempts.get(&place).copied(),
            values: 0,
            samples: 0,
            is_probed: false,
            combinations: 1,
        });
    }

    /// Chooses the sample for a value, which is `usual` unless a member around the value has failed.
    /// Also returns the type to record, if the value has a fixed length.
    pub(super) fn sample<S: Sample>(
        &mut self,
        samples: &Samples<S>,
        usual: S,
    ) -> (S, Option<Type>) {
        let mut before = 0;
        let mut combinations_before = 1_usize;
        let ruling = self.scopes.iter().rev().find_map(|scope| {
            before += scope.values;
            combinations_before = combinations_before.saturating_mul(scope.combinations);
            scope.attempt
        });
        let count = samples.searched_count();
        let given: Vec<S> = self.given.values().filter_map(S::from_given).collect();
        let choices = given.len() + 1;
        let combination = ruling.and_then(|attempt| attempt.checked_sub(FIRST_GIVEN));
        let sample = match (combination, ruling) {
            // Each value of the member is one digit of the combination.
            (Some(combination), _) => {
                let digit = combination / combinations_before % choices;
                given.get(digit).copied().unwrap_or(samples.searched(0))
            }
            (None, Some(attempt)) => samples.searched(sample_index(attempt, count, before)),
            (None, None) => usual,
        };
        let Some(scope) = self.scopes.last_mut() else {
            return (sample, None);
        };
        scope.values += 1;
        scope.samples = scope.samples.max(count);
        scope.combinations = scope.combinations.saturating_mul(choices);
        if combination.is_some() {
            // The member refuses zeros of every length, so they cannot measure it.
            return (sample, None);
        }
        if scope.attempt.is_none() {
            // Only a member that has refused a sample is measured.
            return (sample, None);
        }
        let Some(measured) = &self.measured else {
            return (sample, None);
        };
        let Some(len) = sample.length() else {
            return (sample, None);
        };
        let Some(refused) = measured.get(&scope.place).copied().unwrap_or(Some(0)) else {
            return (sample, None);
        };
        let others = [len + 1, len - 1, 2 * len].into_iter().chain(OTHER_LENGTHS);
        match others.filter(|other| *other != len).nth(refused) {
            Some(other) => {
                scope.is_probed = true;
                (sample.resized(other), None)
            }
            None => (sample, Some(lengths::fixed(len))),
        }
    }
}

/// Whether a member with this Rust name has the attribute `with` or `deserialize_with`.
pub(super) fn has_own_reader(rust_name: &str) -> bool {
    rust_name.contains("__DeserializeWith")
}

/// Selects the sample of the value at `place` in its member. First all values change together, and
/// then each value changes alone. `count` is the number of samples of the value.
fn sample_index(attempt: usize, count: usize, place: usize) -> usize {
    let index = match attempt.checked_sub(count.max(SINGLE_SAMPLES)) {
        None => attempt,
        Some(single) if single / SINGLE_SAMPLES == place => single % SINGLE_SAMPLES,
        Some(_) => 0,
    };
    index.min(count - 1)
}
