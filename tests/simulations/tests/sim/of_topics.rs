//! Simulations of the layers above groups: outboxes, keyed groups and durable topics.
//!
//! The simulations are three binaries, because the compiler would need 7 GB for one.

mod batches;
mod keyed;
mod outbox;
mod topics;
mod waits;
mod year;
