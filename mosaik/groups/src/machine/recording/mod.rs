//! Recordings: a snapshot of a group and the log entries after it, outside any member.
//!
//! A member sends a recording as a sequence of [`Frame`]s, and `mosaik group record` appends those
//! frames to a [`file`](mod@file). Whether they come from a member or from a file, an [`Assembler`]
//! checks their order, and finds the gaps.
//!
//! A recording has two uses. [`Calls`] decodes its commands by their schemas, and needs no code of
//! the user. [`Rerun`] applies its entries to the user's state, and compares the results with the
//! member's digests. Both ask [`Spans`] to which charter an index belongs.

mod calls;
mod coverage;
mod error;
mod file;
mod frame;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../../harnesses/recording.rs"]
mod fuzz;
mod rerun;
mod spans;
mod transcript;

pub use calls::{Call, Calls};
pub use coverage::{Compared, ReplayReport, Unchecked};
pub use error::ReplayError;
pub use file::{Reader, Writer};
pub use frame::Gap;
pub use frame::{Assembler, Beginning, Part};
pub use frame::{Frame, Logged, Position, Start, Types};
pub use rerun::Rerun;
pub use spans::{Spans, is_named};
