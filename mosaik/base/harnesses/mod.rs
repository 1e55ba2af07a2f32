//! Fuzzing harnesses for the formats that the library parses.
//!
//! A harness is a function of bytes. It repairs checksums and signatures, so that the bytes reach
//! the parser behind them. It returns `Some` if the parser accepts the input, and panics if it
//! finds a bug.
//!
//! The parsers are private. So most files in this folder are children of the module that they are
//! named after, through `#[path]`, and register their harnesses at link time.
//!
//! The package `fuzz` runs the harnesses under libFuzzer. `seeded.rs` runs them in `cargo test`.
//!
//! The folder `formats` reaches the private types in the same way, to compare them with the pinned
//! samples in `tests/formats`.

#[cfg(feature = "test-support")]
pub mod formats;
mod schemas;

pub use inventory::submit;
use serde::{Serialize, de::DeserializeOwned};

use crate::wire::{self, HEADER_LEN, MAX_FRAME};

/// The harnesses of one fuzz target. The first byte of an input selects the harness.
#[derive(Debug)]
pub struct Target(Vec<&'static Harness>);

impl Target {
    /// Collects the harnesses that are registered for the target `name`.
    pub fn new(name: &str) -> Self {
        let all = inventory::iter::<Harness>.into_iter();
        let mut harnesses: Vec<_> = all.filter(|harness| harness.target == name).collect();
        assert!(!harnesses.is_empty(), "the target {name} has no harness");
        harnesses.sort_by_key(|harness| harness.name);
        Self(harnesses)
    }

    /// Runs one input, and returns whether the parser accepts it.
    pub fn run(&self, input: &[u8]) -> bool {
        input.split_first().is_some_and(|(selector, bytes)| {
            (self.0[usize::from(*selector) % self.0.len()].run)(bytes).is_some()
        })
    }

    /// Valid inputs for all harnesses.
    pub fn seeds(&self) -> Vec<Vec<u8>> {
        let mut inputs = Vec::new();
        for (selector, harness) in (0..).zip(&self.0) {
            let seeds = (harness.seeds)().into_iter();
            inputs.extend(seeds.map(|seed| [vec![selector], seed].concat()));
        }
        inputs
    }
}

#[derive(Debug)]
pub struct Harness {
    pub target: &'static str,
    pub name: &'static str,
    pub run: fn(&[u8]) -> Option<()>,
    /// Returns inputs that `run` accepts.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

inventory::collect!(Harness);

/// Adds a harness and its seeds to a target.
#[doc(hidden)]
#[macro_export]
macro_rules! __harness {
    ($target:literal, $run:expr, $seeds:expr) => {
        $crate::fuzz::submit!($crate::fuzz::Harness {
            target: $target,
            name: concat!(module_path!(), "::", stringify!($run)),
            run: $run,
            seeds: $seeds,
        });
    };
}

/// Adds a [`round_trip`] harness for each type to a target.
#[doc(hidden)]
#[macro_export]
macro_rules! __round_trips {
    ($target:literal: $($ty:ty),+ $(,)?) => {$(
        $crate::fuzz::harness!($target, $crate::fuzz::round_trip::<$ty>, $crate::fuzz::samples::<$ty>);
    )+};
}

pub use __harness as harness;
pub use __round_trips as round_trips;

/// Decodes a `T`, and checks that its own encoding is read back unchanged.
pub fn round_trip<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<()> {
    let encoded = encode(&wire::decode::<T>(bytes).ok()?);
    assert_eq!(encode(&wire::decode::<T>(&encoded).unwrap()), encoded);
    Some(())
}

/// Finds encodings of `T` by decoding strings of small numbers. Each first byte is tried, so each
/// variant of an enum gets a sample.
pub fn samples<T: DeserializeOwned>() -> Vec<Vec<u8>> {
    let mut noise = [0; 2048];
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    let noise = noise.map(|byte| [0, 0, 0, 1, 1, 1, 1, 2][usize::from(byte % 8)]);
    let sample = |first: u8| {
        (0..64).find_map(|attempt| {
            let bytes = [&[first], &noise[usize::from(first) * 16 + attempt..]].concat();
            let (_, rest) = wire::decode_first::<T>(&bytes).ok()?;
            Some(bytes[..bytes.len() - rest.len()].to_vec())
        })
    };
    (0..24).filter_map(sample).collect()
}

pub fn encode(value: &impl Serialize) -> Vec<u8> {
    wire::encode(value).unwrap()
}

type Payload = (String, Vec<Option<u64>>);

harness!("frames", frame, || {
    let payload: Payload = ("text".into(), vec![None, Some(300)]);
    vec![wire::encode_frame(&payload, MAX_FRAME).unwrap()]
});

fn frame(bytes: &[u8]) -> Option<()> {
    let (header, rest) = bytes.split_first_chunk::<HEADER_LEN>()?;
    let len = wire::frame_len(*header, MAX_FRAME).ok()??;
    assert!((1..=MAX_FRAME).contains(&len));
    round_trip::<Payload>(rest.get(..len)?)
}
