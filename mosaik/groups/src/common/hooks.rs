//! The hooks by which a higher layer takes part in a member or a client.
//!
//! An [assignment](super::assignment) says whether a member may found and serve, and its [wishes](super::wishes) whether it is complete.

use bytes::Bytes;
use futures::future::BoxFuture;
use mosaik_base::{
    error_text::ErrorText,
    id::{GroupId, PeerId},
    rt::watch,
    status::LayerStatus,
    wire::EncodeError,
};

/// Answers requests to a member beside the log.
pub trait Responder: Send + Sync {
    /// Answers a node that has proved the group's key and tickets.
    fn answer(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<u8>, EncodeError>>;

    /// Returns the answer that refuses a request, if the peer may not make it without the operator's secret.
    fn refusal(&self, _request: &[u8], _is_member: bool) -> Result<Option<Vec<u8>>, EncodeError> {
        Ok(None)
    }

    /// Describes a request for the log, if it is an operator's order.
    fn action(&self, _request: &[u8]) -> Option<String> {
        None
    }
}

/// Answers the queries of clients that wait for news, which is also known as long polling.
///
/// No read barrier precedes such a query, so that it costs the group nothing while it waits.
pub trait HeldQueries: Send + Sync {
    /// Returns `None` if this member cannot answer the query. Otherwise the future should complete within
    /// [`MAX_WAIT`](crate::client::pages::MAX_WAIT), with the encoded answer.
    fn answer<'a>(&'a self, query: &'a [u8]) -> Option<BoxFuture<'a, Result<Vec<u8>, ErrorText>>>;
}

/// Adds a layer's part to the status of a member.
pub trait Reporter: Send + Sync {
    /// May take the state's lock.
    fn report(&self, status: &mut LayerStatus);
}

/// The group that decides which nodes host a *placed* group, with its reasons in its own words.
#[derive(Clone, Copy, Debug)]
pub struct Placer {
    /// The writers of this group are the possible hosts.
    pub group: GroupId,
    /// Why a member in doubt does not serve.
    pub in_doubt: &'static str,
    /// Why an evicted member has not ended yet.
    pub moving: &'static str,
    /// Why no member can be evicted.
    pub too_few_hosts: fn(need: usize, remaining: usize) -> String,
}

/// Asks the placer for a client that has no route.
pub trait Locator: std::fmt::Debug + Send + Sync {
    /// Completes only if the group does not exist.
    fn unknown(&self) -> BoxFuture<'_, ()>;

    /// The group's hosts in the placer's last answer to [`unknown`](Self::unknown).
    fn hosts(&self) -> &watch::Sender<Vec<PeerId>>;
}
