//! Checks and completes the samples of a type that is encoded with postcard.

use serde::{Serialize, de::DeserializeOwned};

use super::{
    coverage::{Coverage, Findings, Transcribe},
    files::{Missing, Sample},
    walk::Walk,
};
use crate::{
    schema::{ReadError, Reader, Source},
    wire::{self, DecodeError},
};

/// A type as a value, so that the checks are compiled only once.
pub struct PostcardType {
    transcribe: Transcribe,
    /// Decodes and encodes a value, as the library does.
    round_trip: fn(&[u8]) -> Result<Vec<u8>, DecodeError>,
}

impl PostcardType {
    pub const fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self {
            transcribe: transcribe::<T>,
            round_trip: round_trip::<T>,
        }
    }

    /// Checks that the type reads the sample with the pinned meaning, and writes the same bytes.
    pub fn check(&self, sample: &Sample) -> Result<(), String> {
        let pinned = sample.meaning.as_deref().unwrap_or_default();
        let (meaning, _) = self.read(&sample.bytes)?;
        if meaning != pinned {
            return Err(format!(
                "the bytes now mean something else\n      pinned: {}\n      now:    {}",
                around_difference(pinned, &meaning),
                around_difference(&meaning, pinned),
            ));
        }
        match (self.round_trip)(&sample.bytes) {
            Ok(written) if written == sample.bytes => Ok(()),
            Ok(_) => Err("the value is now written with other bytes".into()),
            Err(error) => Err(format!("the bytes can no longer be read: {error}")),
        }
    }

    /// Invents samples for the branches that `pinned` lacks.
    pub fn complete(&self, pinned: &[Sample]) -> Result<(Vec<Missing>, Findings), String> {
        let mut coverage = Coverage::default();
        for sample in pinned {
            let (_, findings) = self.read(&sample.bytes)?;
            coverage.add(findings);
        }

        let mut missing = Vec::new();
        while let Some(gap) = coverage.next_gap() {
            // A type may normalize what it reads, so only the bytes that it has written count.
            let (bytes, _) = coverage.invent(&gap, self.transcribe)?;
            let (meaning, findings) = self.read(&bytes)?;
            coverage.add(findings);
            if coverage
                .next_gap()
                .is_some_and(|next| next.route == gap.route)
            {
                return Err(format!("the type reads {}, but never writes it", gap.name));
            }

            let sample = Sample {
                bytes,
                meaning: Some(meaning),
            };
            self.check(&sample)?;
            missing.push(Missing {
                part: gap.name,
                sample,
            });
        }
        Ok((missing, coverage.found))
    }

    fn read(&self, bytes: &[u8]) -> Result<(String, Findings), String> {
        let mut walk = Walk::reading(bytes);
        match (self.transcribe)(&mut walk) {
            Ok(_) => Ok((walk.meaning, walk.findings)),
            Err(error) => Err(format!("the bytes can no longer be read: {error}")),
        }
    }
}

fn transcribe<T: Serialize + DeserializeOwned>(
    source: &mut dyn Source<'_>,
) -> Result<Vec<u8>, ReadError> {
    let value = Reader::read::<T>(source)?;
    Ok(wire::encode(&value).unwrap())
}

fn round_trip<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let value = wire::decode::<T>(bytes)?;
    Ok(wire::encode(&value).unwrap())
}

/// The part of `text` around its first difference from `other`. A meaning can fill a whole screen.
fn around_difference(text: &str, other: &str) -> String {
    const BEFORE: usize = 40;
    const SHOWN: usize = 120;
    let pairs = text.chars().zip(other.chars());
    let common = pairs.take_while(|(ours, theirs)| ours == theirs).count();
    let start = common.saturating_sub(BEFORE);
    text.chars().skip(start).take(SHOWN).collect()
}
