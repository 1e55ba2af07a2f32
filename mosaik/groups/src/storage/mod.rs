//! The logs of all groups of a node: one engine, one writer, one sync for many writes.
//!
//! Storage knows nothing of consensus: it keeps entries, votes and metadata.
//!
//! Each node opens one [`Storage`]. [`open_group`](Storage::open_group) returns the [`GroupLog`] of
//! a group and fences all earlier handles to that log. Appended entries are readable immediately,
//! and are acknowledged once they are on disk. The writer collects the writes of all groups in
//! order, commits them with one sync, and then notifies the callers.
//!
//! After a failed commit, the engine retries nothing. Every write of every group fails with
//! [`WriteError::Failed`] until the storage is reopened. Opening verifies the files: a partial
//! commit is rolled back, and a damaged file causes an error that names the file. An engine never
//! starts empty if it has acknowledged a write before.
//!
//! # Files
//! `groups.redb` holds the logs, and `groups.wal` holds the commits since the last checkpoint.
//! `groups.mark` holds the sequence number of the last commit. The mark is written before each
//! acknowledgement, and synced by time. [`aside`] replaces damaged files.
//!
//! Recovery rolls back a last commit that fails verification. The mark distinguishes a commit that
//! was torn by a crash from a commit that was damaged later.

mod engine;
mod error;
mod group;
mod handle;
pub(crate) mod kept;
pub mod log_metadata;
pub(crate) mod purged_terms;
mod recent;
mod record;
mod redb;
mod shrink;
mod state;
#[cfg(test)]
mod tests;
mod volatile;
mod writer;

pub use self::redb::aside;
#[cfg(test)]
pub(crate) use error::Refusal;
pub(crate) use error::{Failure, OpenError, ReadError, WriteError, is_full};
pub(crate) use group::{GroupLog, READ_BYTES};
pub(crate) use handle::Storage;
pub(crate) use record::{Kind, LogId, MAX_PAYLOAD, Record, Vote};
pub(crate) use state::{GroupState, Op};
