//! Inspects and mends any durable topic, as `mosaik topic` does.

mod connection;
mod files;
mod handle;
mod json;
#[cfg(feature = "cli")]
mod producer;
mod view;

pub use handle::Operator;
pub use view::{
    ConsumerView, DeadLetter, FileCheck, MemberFiles, MemberView, OperatorError, Place, SchemaView,
    ShareView, TopicLimits, TopicView,
};
#[cfg(feature = "cli")]
pub(crate) use {json::Schemas, producer::JsonProducer};

#[cfg(feature = "cli")]
pub(crate) use super::{
    client::{
        batcher::Queued,
        cursor::{Cursor, ERROR_PAUSE},
    },
    machine::GROUP_PREFIX,
};
