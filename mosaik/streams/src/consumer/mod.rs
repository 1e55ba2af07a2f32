//! The state of the receiving side of a topic.
//!
//! - `receive_queue` has one queue for each producer. `negotiation` compares the types.
//! - `noticed_turns` remembers the fenced producers that consumers may have missed.
//! - `job tracker` times a worker's jobs, and `receipts` carries their results.
//! - `undecodable` keeps the last failure to decode a message.

pub(super) mod job_tracker;
pub(super) mod negotiation;
pub(super) mod noticed_turns;
pub(super) mod receipts;
pub(super) mod receive_queue;
pub(super) mod undecodable;
