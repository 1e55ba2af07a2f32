//! The exchanges between a consumer and a producer.
//!
//! - `serve` runs the producer's end of a subscription.
//! - `subscribe` runs the consumer's end. `intake` passes records on, and `ack_timer` delays acknowledgements.
//! - `describe` requests the schema of a topic.

mod ack_timer;
pub(super) mod describe;
mod intake;
pub(super) mod serve;
pub(super) mod subscribe;
