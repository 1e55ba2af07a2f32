//! Inspects and mends any durable topic, as `mosaik topic` does.

mod connection;
mod files;
mod handle;
mod json;
mod producer;
mod view;

pub use handle::Operator;
pub use view::{
    ConsumerView, DeadLetter, FileCheck, MemberFiles, MemberView, OperatorError, Place,
    PostponedJobs, SchemaView, ShareView, TopicLimits, TopicView,
};
pub(crate) use {connection::Connection, json::Schemas, producer::RawProducer};

#[cfg(feature = "cli")]
pub(crate) use super::client::{batcher::Queued, cursor::ERROR_PAUSE};
pub(crate) use super::{client::cursor::Cursor, machine::GROUP_PREFIX};
