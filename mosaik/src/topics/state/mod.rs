//! The replicated state of a topic, and its commands. No command does I/O.
//!
//! The serde names, the encodings and each constant that a command reads are part of the disk format.

pub(super) mod annex;
pub(super) mod append;
pub(super) mod block;
pub(super) mod consumer;
pub(super) mod delayed;
pub(super) mod limits;
pub(super) mod log;
pub(super) mod once;
pub(super) mod order;
pub(super) mod position;
pub(super) mod queue_notes;
pub(super) mod queue_upkeep;
pub(super) mod runs;
pub(super) mod share;
pub(super) mod tail;
#[cfg(test)]
mod tests;
pub(super) mod upkeep;
