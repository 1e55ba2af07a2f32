//! Checks and completes the samples of a type that is encoded as JSON.
//!
//! JSON names its fields, so their order is free and a type may gain fields that have defaults. A
//! sample must stay readable, and the type must write each of the sample's values back.

use std::collections::BTreeSet;

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    coverage::{Coverage, Findings, Transcribe},
    files::{Missing, Sample},
};
use crate::schema::{ReadError, Reader, Source};

/// A type as a value, so that the checks are compiled only once.
pub struct JsonType {
    transcribe: Transcribe,
    /// Decodes and encodes a value, as the library does.
    round_trip: fn(&str) -> serde_json::Result<String>,
}

impl JsonType {
    pub const fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self {
            transcribe: transcribe::<T>,
            round_trip: round_trip::<T>,
        }
    }

    pub fn check(&self, sample: &Sample) -> Result<(), String> {
        let written = (self.round_trip)(&String::from_utf8_lossy(&sample.bytes))
            .map_err(|error| format!("the text can no longer be read: {error}"))?;
        let kept = leaves(written.as_bytes())?;
        let pinned = leaves(&sample.bytes)?;
        match pinned.iter().find(|leaf| !kept.contains(leaf)) {
            Some((path, value)) => Err(format!("`{path}` no longer keeps the value {value}")),
            None => Ok(()),
        }
    }

    /// Invents samples for the fields and variants that `pinned` lacks.
    pub fn complete(&self, pinned: &[Sample]) -> Result<(Vec<Missing>, Findings), String> {
        // A walk cannot read JSON. So this invents a full set of samples, and keeps those that add something.
        let mut coverage = Coverage::default();
        let mut candidates = Vec::new();
        while let Some(gap) = coverage.next_gap() {
            let (bytes, findings) = coverage.invent(&gap, self.transcribe)?;
            coverage.add(findings);
            candidates.push(bytes);
        }

        let variants = &coverage.found.variant_names;
        let mut shown = BTreeSet::new();
        for sample in pinned {
            shown.extend(parts(&sample.bytes, variants)?);
        }
        let mut missing = Vec::new();
        for bytes in candidates {
            let parts = parts(&bytes, variants)?;
            let Some(part) = parts.difference(&shown).next().cloned() else {
                continue;
            };
            shown.extend(parts);
            let sample = Sample {
                bytes,
                meaning: None,
            };
            self.check(&sample)?;
            missing.push(Missing { part, sample });
        }
        Ok((missing, coverage.found))
    }
}

fn transcribe<T: Serialize + DeserializeOwned>(
    source: &mut dyn Source<'_>,
) -> Result<Vec<u8>, ReadError> {
    let value = Reader::read::<T>(source)?;
    Ok(serde_json::to_vec(&value).unwrap())
}

fn round_trip<T: Serialize + DeserializeOwned>(text: &str) -> serde_json::Result<String> {
    serde_json::to_string(&serde_json::from_str::<T>(text)?)
}

/// The fields that have a value in this text, and the variants in them.
fn parts(text: &[u8], variants: &BTreeSet<&str>) -> Result<BTreeSet<String>, String> {
    let mut parts = BTreeSet::new();
    for (path, value) in leaves(text)? {
        // The indices of lists and the numeric keys of maps are data, not parts of the type.
        let steps = path.split('.');
        let names: Vec<_> = steps.filter(|step| step.parse::<u64>().is_err()).collect();
        let field = names.join(".");
        match value {
            Value::Null => continue,
            Value::String(name) if variants.contains(name.as_str()) => {
                parts.insert(format!("`{field}.{name}`"));
            }
            _ => _ = parts.insert(format!("`{field}`")),
        }
    }
    Ok(parts)
}

/// Each value that is neither an array nor an object, with its path, such as `groups.0.name`.
fn leaves(text: &[u8]) -> Result<Vec<(String, Value)>, String> {
    let root: Value = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    let mut leaves = Vec::new();
    let mut pending = vec![(Vec::new(), root)];
    while let Some((path, value)) = pending.pop() {
        let below = |step: String| [path.clone(), vec![step]].concat();
        match value {
            Value::Array(items) => {
                let items = items.into_iter().enumerate();
                pending.extend(items.map(|(index, item)| (below(index.to_string()), item)));
            }
            Value::Object(fields) => {
                pending.extend(fields.into_iter().map(|(name, field)| (below(name), field)));
            }
            leaf => leaves.push((path.join("."), leaf)),
        }
    }
    Ok(leaves)
}
