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
mod files;
mod json;
mod postcard;
mod sources;
mod tests;
mod walk;

#[path = "lists/common.rs"]
mod common;

use data_encoding::HEXLOWER;
use serde::de::DeserializeOwned;

pub(crate) use self::{json::JsonType, postcard::PostcardType};
use crate::{
    groups::{Application, Program, number},
    schema::Schema,
    wire,
};

/// One kind of message, value or file.
pub(crate) struct Format {
    /// Has the form `file/name`, and connects the format with its samples. It is independent of the
    /// names in the code, so a type can be renamed or moved without a change to the samples.
    pub(crate) label: &'static str,
    pub(crate) encoding: Encoding,
}

pub(crate) enum Encoding {
    Postcard(PostcardType),
    Json(JsonType),
    /// Bytes that the library lays out by hand. The function writes fixed values with the
    /// library's writer. Where it can, it also asserts that the reader recovers them.
    Layout(fn() -> Vec<u8>),
}

inventory::collect!(Format);

/// Registers types that are encoded with postcard. The types inside them are covered too.
macro_rules! pin_types {
    ($($label:literal: $ty:ty),+ $(,)?) => {$(
        inventory::submit!($crate::fuzz::formats::Format {
            label: $label,
            encoding: $crate::fuzz::formats::Encoding::Postcard(
                $crate::fuzz::formats::PostcardType::of::<$ty>(),
            ),
        });
    )+};
}

/// Registers types that are encoded as JSON.
macro_rules! pin_json {
    ($($label:literal: $ty:ty),+ $(,)?) => {$(
        inventory::submit!($crate::fuzz::formats::Format {
            label: $label,
            encoding: $crate::fuzz::formats::Encoding::Json(
                $crate::fuzz::formats::JsonType::of::<$ty>(),
            ),
        });
    )+};
}

/// Registers functions for [`Encoding::Layout`].
macro_rules! pin_layouts {
    ($($label:literal: $write:expr),+ $(,)?) => {$(
        inventory::submit!($crate::fuzz::formats::Format {
            label: $label,
            encoding: $crate::fuzz::formats::Encoding::Layout($write),
        });
    )+};
}

pub(crate) use {pin_json, pin_layouts, pin_types};

/// The fingerprint of the schema of `T`, as text.
///
/// Members compare the fingerprints of their states and commands, and a fingerprint contains the
/// serde names of types. So a rename can split a group even though no value changes its bytes.
pub(crate) fn fingerprint<T: DeserializeOwned>() -> Vec<u8> {
    let schema = Schema::trace::<T>().unwrap();
    schema.fingerprint().to_string().into_bytes()
}

/// The numbers and signatures that the built-in group `M` announces for these methods, as text.
///
/// The caller names the methods, because a later version may add others.
pub(crate) fn signatures<M: Application>(names: &[&str]) -> Vec<u8> {
    let (program, _) = Program::of::<M>().unwrap();
    let announced = wire::encode(program.announced()).unwrap();
    let commands_and_queries: [Vec<(u64, [u8; 16])>; 2] = wire::decode(&announced).unwrap();
    let mut words = Vec::new();
    for name in names {
        let mut methods = commands_and_queries.iter().flatten();
        let found = methods.find(|(method, _)| *method == number(name));
        let (method, signature) = found.unwrap_or_else(|| panic!("the method `{name}` is gone"));
        let signature = HEXLOWER.encode(&signature[..]);
        words.push(format!("{name}={method:016x}:{signature}"));
    }
    words.join(" ").into_bytes()
}
