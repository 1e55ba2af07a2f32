//! The hooks by which a higher layer answers requests beside the log.

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::{
    id::PeerId,
    rt::watch,
    status::{Problem, TopicStatus},
    wire::EncodeError,
};

/// The part of a member that keeps files beside the state. Durable topics and the directories of keys have one.
pub(crate) trait Companion: Send + Sync {
    /// Answers a node that has proved the group's key and tickets.
    fn answer(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<u8>, EncodeError>>;

    /// Returns the answer that refuses a request, if the peer may not make it without the operator's secret.
    fn refusal(&self, _request: &[u8], _is_member: bool) -> Result<Option<Vec<u8>>, EncodeError> {
        Ok(None)
    }

    /// Describes the state and the files. Takes the state's lock.
    fn status(&self) -> Option<TopicStatus> {
        None
    }

    /// The problems of a host of keys.
    fn problems(&self) -> Vec<Problem> {
        Vec::new()
    }

    /// Whether a host has yet to open the members of its stored keys.
    fn is_starting(&self) -> bool {
        false
    }

    /// A key that has a quorum, and lacks a member for which a starting host must wait.
    fn awaited_key(&self) -> Option<String> {
        None
    }
}

/// The part of a key's client that asks the directory.
pub(crate) trait KeyCheck: std::fmt::Debug + Send + Sync {
    /// Completes only if the key does not exist.
    fn unknown(&self) -> BoxFuture<'_, ()>;

    /// The key's hosts in the directory's last answer to [`unknown`](Self::unknown).
    fn hosts(&self) -> &watch::Sender<Vec<PeerId>>;
}
