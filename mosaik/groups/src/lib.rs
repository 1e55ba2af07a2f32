//! The members and clients of mosaik's Raft groups: founding, replication, storage and repair.
//!
//! The handles, and the requests of operators, are in `mosaik::groups`.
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

pub mod client;
pub mod common;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../harnesses/groups.rs"]
mod fuzz;
pub mod leader;
pub mod machine;
pub mod member;
pub mod message;
pub mod proto;
pub mod raft;
pub mod remote;
pub mod schema;
pub mod snapshot;
pub mod storage;
pub mod supervisor;
