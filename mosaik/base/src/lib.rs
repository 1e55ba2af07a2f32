//! The foundation of mosaik. It provides the clock and tasks, ids, the codec, schemas and the status types to all other crates.
//!
//! This crate is a part of `mosaik`, which exports the documented items. Depend on `mosaik` alone, because
//! everything else in here changes without notice.

// The examples use `mosaik`, so they run in the package `examples`.
#![cfg(not(doctest))]
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::len_without_is_empty,
    rustdoc::private_intra_doc_links,
    reason = "most public items serve only the crates above, and `tidy` checks those that `mosaik` exports"
)]

pub mod compact;
pub mod error_text;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../harnesses/mod.rs"]
pub mod fuzz;
pub mod id;
pub mod json;
pub mod metrics;
pub mod rt;
pub mod schema;
pub mod status;
pub mod trace;
pub mod wire;

/// The crates of the library, as they begin a log target or the name of a type.
pub const CRATES: [&str; 6] = [
    "mosaik",
    "mosaik_base",
    "mosaik_groups",
    "mosaik_net",
    "mosaik_services",
    "mosaik_streams",
];
