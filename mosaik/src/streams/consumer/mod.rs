//! The state of the receiving side of a topic.
//!
//! - `receive_queue` has one queue for each producer. `negotiation` compares the types.
//! - `desk` times a worker's jobs, and `receipts` carries their results.

pub(super) mod desk;
pub(super) mod negotiation;
pub(super) mod receipts;
pub(super) mod receive_queue;
