//! The receiving side of a topic.
//!
//! - `handle` is the public `Consumer`. It reads from the `receive_queue`, which has one queue for each producer.
//! - `subscribe` runs this end of a subscription. `negotiation` compares the types, `intake` passes records on, and
//!   `ack_timer` delays acknowledgements.
//! - `worker` is a consumer in a share, and yields a `job`. `desk` times the jobs, and `receipts` carries their
//!   results.

mod ack_timer;
pub(super) mod desk;
pub(super) mod handle;
mod intake;
pub(super) mod job;
mod negotiation;
pub(super) mod receipts;
pub(super) mod receive_queue;
pub(super) mod subscribe;
pub(super) mod worker;
