//! Inspects and mends any durable topic, as `mosaik topic` does. Needs the feature `cli`.

mod connection;
mod files;
mod handle;
mod json;
mod view;

pub use handle::Operator;
pub(crate) use json::{JsonProducer, Schemas};
pub use view::{
    ConsumerView, DeadLetter, FileCheck, MemberFiles, MemberView, OperatorError, Place, SchemaView,
    ShareView, TopicLimits, TopicView,
};

pub(crate) use super::{
    client::{
        batcher::Queued,
        cursor::{Cursor, ERROR_PAUSE},
    },
    machine::GROUP_PREFIX,
};
