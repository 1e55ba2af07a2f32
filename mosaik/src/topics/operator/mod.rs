//! Inspects and repairs any durable topic, as `mosaik topic` does.
//!
//! An [`Operator`] shows a topic's consumers, changes its retention, moves a consumer's position,
//! lists and cancels jobs, pauses queues, and requeues dead letters. It addresses topics by name, so an admin tool doesn't need their Rust
//! types.
//!
//! # Examples
//!
//! ```no_run
//! # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
//! use mosaik::topics::operator::Operator;
//!
//! // The workers are fixed, so give all dead letters of their consumer group another try.
//! let operator = Operator::new(network.groups());
//! let count = operator.requeue("trades", "settlers", None).await?;
//! println!("requeued {count} jobs");
//! # Ok(()) }
//! ```

mod checks;
mod connection;
mod files;
mod handle;
mod jobs;
mod json;
mod producer;
mod view;

pub use handle::Operator;
pub use jobs::{DelayedMessage, OpenJob};
pub use view::{
    ConsumerView, DeadLetter, FileCheck, MemberFiles, MemberView, OperatorError, Place,
    PostponedJobs, SchemaView, ShareView, TopicLimits, TopicView,
};
pub(crate) use {connection::Connection, json::Schemas, producer::RawProducer};

#[cfg(feature = "cli")]
pub(crate) use super::client::{batcher::Queued, cursor::ERROR_PAUSE};
pub use super::proto::orders::{JobState, QueueOutcome};
pub(crate) use super::{
    client::{batcher::OnceKey, cursor::Cursor},
    machine::GROUP_PREFIX,
};
