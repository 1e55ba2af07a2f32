//! How the nodes of mosaik find, admit and reach each other.
//!
//! This crate is a part of `mosaik`, which exports the documented items. Depend on `mosaik` alone, because
//! everything else in here changes without notice.

// The examples use `mosaik`, so they run in the package `examples`.
#![cfg(not(doctest))]
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(
    missing_docs,
    missing_debug_implementations,
    rustdoc::private_intra_doc_links,
    reason = "most public items serve only the crates above, and `tidy` checks those that `mosaik` exports"
)]

pub mod declare;
pub mod discovery;
pub mod mesh;
pub mod tickets;
pub mod transport;
