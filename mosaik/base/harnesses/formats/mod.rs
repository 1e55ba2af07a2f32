//! Pinned samples of the bytes that travel on the wire or lie on disk.
//!
//! postcard stores no field names. If two fields change places, the new code still reads what it
//! writes, and only an old peer or an old file shows the mistake. The tests in this module stand in
//! for them: they read the bytes that released versions wrote, and compare what the bytes mean.
//! The samples are in `tests/formats`, whose README says how to add one.
//!
//! The types are private, so each file in `lists` is a child of the module that it describes, like
//! the fuzzing harnesses. A type that is private to one file is registered in that file.

mod coverage;
pub mod files;
mod json;
mod postcard;
mod walk;

use serde::de::DeserializeOwned;

pub use self::{json::JsonType, postcard::PostcardType};
use crate::schema::Schema;

/// One kind of message, value or file.
pub struct Format {
    /// Has the form `file/name`, and connects the format with its samples. It is independent of the
    /// names in the code, so a type can be renamed or moved without a change to the samples.
    pub label: &'static str,
    pub encoding: Encoding,
}

pub enum Encoding {
    Postcard(PostcardType),
    Json(JsonType),
    /// Bytes that the library lays out by hand. The function writes fixed values with the
    /// library's writer. Where it can, it also asserts that the reader recovers them.
    Layout(fn() -> Vec<u8>),
}

inventory::collect!(Format);

/// Registers types that are encoded with postcard. The types inside them are covered too.
#[doc(hidden)]
#[macro_export]
macro_rules! __pin_types {
    ($($label:literal: $ty:ty),+ $(,)?) => {$(
        $crate::fuzz::submit!($crate::fuzz::formats::Format {
            label: $label,
            encoding: $crate::fuzz::formats::Encoding::Postcard(
                $crate::fuzz::formats::PostcardType::of::<$ty>(),
            ),
        });
    )+};
}

/// Registers types that are encoded as JSON.
#[doc(hidden)]
#[macro_export]
macro_rules! __pin_json {
    ($($label:literal: $ty:ty),+ $(,)?) => {$(
        $crate::fuzz::submit!($crate::fuzz::formats::Format {
            label: $label,
            encoding: $crate::fuzz::formats::Encoding::Json(
                $crate::fuzz::formats::JsonType::of::<$ty>(),
            ),
        });
    )+};
}

/// Registers functions for [`Encoding::Layout`].
#[doc(hidden)]
#[macro_export]
macro_rules! __pin_layouts {
    ($($label:literal: $write:expr),+ $(,)?) => {$(
        $crate::fuzz::submit!($crate::fuzz::formats::Format {
            label: $label,
            encoding: $crate::fuzz::formats::Encoding::Layout($write),
        });
    )+};
}

pub use __pin_json as pin_json;
pub use __pin_layouts as pin_layouts;
pub use __pin_types as pin_types;

/// The fingerprint of the schema of `T`, as text.
///
/// Members compare the fingerprints of their states and commands, and a fingerprint contains the
/// serde names of types. So a rename can split a group even though no value changes its bytes.
pub fn fingerprint<T: DeserializeOwned>() -> Vec<u8> {
    let schema = Schema::trace::<T>().unwrap();
    schema.fingerprint().to_string().into_bytes()
}
