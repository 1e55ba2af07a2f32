//! The exchanges between a consumer and a producer.
//!
//! - `serve` runs the producer's end of a subscription.
//! - `subscribe` runs the consumer's end. `intake` passes records on, and `ack_timer` delays acknowledgements.
//! - `choice` decides where a subscription starts.
//! - `describe` requests the schema of a topic, and `check` lets a consumer decode the messages that were made from JSON.

mod ack_timer;
pub(super) mod check;
mod choice;
pub(super) mod describe;
mod intake;
pub(super) mod serve;
pub(super) mod subscribe;
