//! Snapshots of a replica: their format, their files and their transfer between members.
//!
//! Start with [`mod@format`].

pub(crate) mod chunks;
mod events;
pub mod export_file;
pub(crate) mod file;
pub mod format;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../harnesses/snapshot.rs"]
mod fuzz;
pub(crate) mod receive;
pub mod scratch;
pub(crate) mod state_image;
pub(crate) mod store;
pub(crate) mod transfers;
