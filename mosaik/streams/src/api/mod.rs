//! The public handles. Nearly all code that is generic over the type of a message is here.
//!
//! - `streams` is the entry point, to which `named` and `builder` add the methods that create handles.
//! - `producer` sends messages, and `dead_letters` returns its abandoned jobs.
//! - `consumer` receives messages, and can save its `position`. `worker` is a consumer in a share, and yields a `job`.
//! - `encoded` makes a producer without a type.
//! - `condition` waits for a state of either side.

pub(super) mod builder;
pub(super) mod condition;
pub(super) mod consumer;
pub(super) mod dead_letters;
mod encoded;
pub(super) mod handlers;
pub(super) mod job;
pub(super) mod named;
pub(super) mod position;
pub(super) mod producer;
pub(super) mod streams;
pub(super) mod worker;
