//! Tracks which parts of a type the samples have shown, and invents values for the other parts.

use std::collections::{BTreeMap, BTreeSet};

use super::walk::{Invention, Walk};
use crate::schema::{ReadError, Source};

/// The number of values that a type may reject before the search gives up.
const MAX_REJECTIONS: usize = 5000;

/// The way from the outermost value to a part: at each level, the index of a field or a variant.
pub(crate) type Route = Vec<usize>;

/// Reads a value from a source, and returns the encoding that the library gives it.
pub(crate) type Transcribe = fn(&mut dyn Source<'_>) -> Result<Vec<u8>, ReadError>;

/// A part of a type that a value may lack: a variant, or the content of an option, a list or a map.
///
/// A branch belongs to the struct or enum that declares it. So an enum that occurs in ten fields
/// needs each of its variants only once.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Branch {
    /// The Rust name of the struct or enum.
    pub owner: &'static str,
    /// The way from the owner to the part.
    pub route: Route,
}

/// A place at which a branch can be taken.
#[derive(Clone)]
pub struct Occurrence {
    pub route: Route,
    /// The same way for people, such as `Subscribe.filter.Share`.
    pub name: String,
}

/// What one or more values of a type have revealed.
#[derive(Default)]
pub struct Findings {
    /// The branches that the values have passed, whether they took them or not.
    pub offered: BTreeMap<Branch, Occurrence>,
    pub taken: BTreeSet<Branch>,
    pub rust_names: BTreeSet<&'static str>,
    pub(crate) variant_names: BTreeSet<&'static str>,
}

/// The progress towards a set of samples that takes each branch of one type.
#[derive(Default)]
pub(crate) struct Coverage {
    pub(crate) found: Findings,
    /// How often the type has rejected the invented value at each place.
    rejections: BTreeMap<Route, usize>,
}

impl Coverage {
    pub(crate) fn add(&mut self, findings: Findings) {
        for (branch, occurrence) in findings.offered {
            self.found.offered.entry(branch).or_insert(occurrence);
        }
        self.found.taken.extend(findings.taken);
        self.found.rust_names.extend(findings.rust_names);
        self.found.variant_names.extend(findings.variant_names);
    }

    /// The first place at which a branch lacks a sample, or the whole value if there is no sample yet.
    ///
    /// A branch can hide others, so call this again after each new sample until it returns `None`.
    pub(crate) fn next_gap(&self) -> Option<Occurrence> {
        if self.found.rust_names.is_empty() {
            return Some(Occurrence {
                route: Route::new(),
                name: "the whole value".into(),
            });
        }
        let offered = self.found.offered.iter();
        let untaken = offered.filter(|(branch, _)| !self.found.taken.contains(branch));
        let gaps = untaken.map(|(_, occurrence)| occurrence);
        gaps.min_by_key(|occurrence| &occurrence.route).cloned()
    }

    /// Invents and encodes a value that fills `gap`, and as many other gaps as lie on its way.
    pub(crate) fn invent(
        &mut self,
        gap: &Occurrence,
        transcribe: Transcribe,
    ) -> Result<(Vec<u8>, Findings), String> {
        let mut last_error = String::new();
        for _ in 0..MAX_REJECTIONS {
            let mut walk = Walk::inventing(Invention {
                target: gap.route.clone(),
                covered: self.found.taken.clone(),
                rejections: self.rejections.clone(),
            });
            match transcribe(&mut walk) {
                Ok(bytes) => return Ok((bytes, walk.findings)),
                Err(error) => last_error = error.to_string(),
            }
            // Some types validate what they read. Only the rejected part gets other values, so the
            // parts that were accepted stay accepted.
            let place = walk.rejected_at.unwrap_or_default();
            *self.rejections.entry(place).or_default() += 1;
        }
        Err(format!(
            "the type rejects each value that was invented for {}: {last_error}; add a value that \
             it accepts to `OTHER_TEXTS` or `OTHER_BYTES` in mosaik/base/harnesses/formats/walk.rs",
            gap.name
        ))
    }
}
