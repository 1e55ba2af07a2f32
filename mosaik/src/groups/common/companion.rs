//! The hook by which a higher layer answers requests at a member, beside the log.

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::{status::TopicStatus, wire::EncodeError};

/// The part of a member that keeps files beside the state. Durable topics have one.
pub(crate) trait Companion: Send + Sync {
    /// Answers a node that has proved the group's key and tickets.
    fn answer(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<u8>, EncodeError>>;

    /// Describes the state and the files. Takes the state's lock.
    fn status(&self) -> Option<TopicStatus>;
}
