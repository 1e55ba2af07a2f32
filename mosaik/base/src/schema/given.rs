//! The sample values that a program gives for its types that check their values.
//!
//! All declarations of a process share the samples, because a type has one schema wherever it is used. A search offers
//! them only after all its own guesses, so they change the schema of no type that can be traced without them.

use std::sync::{Arc, LazyLock, Mutex};

use crate::rt::lock;

/// A string, number, character or byte string that a type accepts. See [`add_samples`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample(pub(super) Value);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    Text(&'static str),
    Bytes(&'static [u8]),
    Char(char),
    Integer(i128),
    /// The bits of an `f64`, which unlike the number always equal themselves.
    Float(u64),
}

/// Adds guesses for tracing the types that check their values, as the option `samples(…)` does.
///
/// The samples serve all handles that this process creates afterwards, and enter no fingerprint.
///
/// ```
/// mosaik::declare::add_samples(["ETH-USD"]);
/// mosaik::declare::add_samples([10, 8453]);
/// ```
pub fn add_samples(samples: impl IntoIterator<Item = impl Into<Sample>>) {
    for sample in samples {
        add(sample.into());
    }
}

fn add(sample: Sample) {
    lock(&GIVEN).insert(sample);
}

/// The option `samples(…)` of one attribute.
#[derive(Debug)]
pub struct DeclaredSamples(pub fn() -> Vec<Sample>);

inventory::collect!(DeclaredSamples);

static GIVEN: LazyLock<Mutex<Given>> = LazyLock::new(|| {
    let mut given = Given(Arc::default());
    for sample in inventory::iter::<DeclaredSamples>().flat_map(|declared| (declared.0)()) {
        given.insert(sample);
    }
    Mutex::new(given)
});

/// The number of samples so far, which only grows.
pub fn sample_count() -> usize {
    lock(&GIVEN).0.len()
}

/// The samples at one moment. The default has all samples so far.
#[derive(Clone)]
pub(super) struct Given(Arc<Vec<Sample>>);

impl Default for Given {
    fn default() -> Self {
        lock(&GIVEN).clone()
    }
}

impl Given {
    pub(super) fn values(&self) -> impl Iterator<Item = Value> {
        self.0.iter().map(|sample| sample.0)
    }

    /// Keeps the samples sorted, so that no trace depends on the order in which declarations are linked.
    fn insert(&mut self, sample: Sample) {
        if let Err(place) = self.0.binary_search_by_key(&sample.0, |known| known.0) {
            Arc::make_mut(&mut self.0).insert(place, sample);
        }
    }
}

macro_rules! conversions {
    ($($variant:ident: $($ty:ty),+;)+) => {$($(
        impl From<$ty> for Sample {
            fn from(value: $ty) -> Self {
                Self(Value::$variant(value.into()))
            }
        }
    )+)+};
}

conversions! {
    Text: &'static str;
    Bytes: &'static [u8];
    Char: char;
    Integer: i8, i16, i32, i64, i128, u8, u16, u32, u64;
}

impl<const N: usize> From<&'static [u8; N]> for Sample {
    fn from(bytes: &'static [u8; N]) -> Self {
        Self(Value::Bytes(bytes))
    }
}

impl From<f64> for Sample {
    fn from(number: f64) -> Self {
        Self(Value::Float(number.to_bits()))
    }
}

/// Generates the method `samples` of a builder.
#[doc(hidden)]
#[macro_export]
macro_rules! __samples_setter {
    ($(#[$attribute:meta])*) => {
        /// Adds guesses for the types that check their values, as in `.samples(["ETH-USD"]).samples([8453])`.
        /// See `add_samples`.
        $(#[$attribute])*
        pub fn samples(
            self,
            samples: impl IntoIterator<Item = impl Into<$crate::schema::Sample>>,
        ) -> Self {
            $crate::schema::add_samples(samples);
            self
        }
    };
}
pub use __samples_setter as samples_setter;
