//! Sends commands and queries from a member to the leader, or from a client to any member.
//!
//! All requests of a member or client share one stream. Each request has an id and is
//! [answered](crate::groups::leader::request_server) as soon as its result is known. If the stream
//! breaks, all pending requests fail. Their callers retry on another route, with the same session
//! and sequence number.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use tokio::sync::{
    mpsc::{self, error::TrySendError},
    oneshot,
};
use tracing::debug;

use crate::{
    groups::{
        leader::reads::ReadIndexResult,
        machine::{Batch, Item},
        message::{
            client::{Answered, GroupStatusUpdate},
            result::{ResultReceiver, SubmitError, SubmitResult},
        },
    },
    rt::{Tasks, lock, watch},
    transport::{CloseCode, Halves, Link, LinkError, LinkReceiver, SendHalf},
    wire,
};

/// Ends the stream of a client if the state of its member will be replaced.
pub(crate) const DISOWNED: CloseCode = CloseCode::Superseded;
/// Capacity of the send queue. Further requests wait for room.
const BACKLOG: usize = 1024;
/// Capacity that the write buffer retains between writes: 16 KiB.
const RETAINED_CAPACITY: usize = 16 * 1024;
/// Approximate maximum size of one write: 64 KiB.
pub(crate) const WRITE: usize = 64 * 1024;

/// A request from a member to the leader, or from a client to any member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Applies an item.
    Submit { id: u64, item: Item },
    /// Asks for the read index. Only members send this.
    Read { id: u64 },
    /// Runs a query. Only clients send this.
    Query { id: u64, query: Bytes },
}

impl Request {
    /// The approximate size, in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Submit {
                item:
                    Item::Commands { commands, .. }
                    | Item::Calls { commands, .. }
                    | Item::Tagged(Batch { commands, .. }),
                ..
            } => commands.len(),
            Self::Submit {
                item: Item::Import(step),
                ..
            } => step.len(),
            Self::Query { query, .. } => query.len(),
            Self::Submit { .. } | Self::Read { .. } => 0,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Submitted {
        id: u64,
        result: SubmitResult,
    },
    Read {
        id: u64,
        result: ReadIndexResult,
    },
    Queried {
        id: u64,
        result: Answered,
    },
    /// A status update, pushed to clients without a request.
    Standing(GroupStatusUpdate),
    /// A doubtful status update, for a client of version 0.1.2 or later.
    Doubtful(GroupStatusUpdate),
}

/// The requesting end of a stream to a member. Clones share the stream.
#[derive(Clone, Debug)]
pub(crate) struct LeaderClient {
    requests: mpsc::Sender<Request>,
    waiting: Arc<Mutex<PendingRequests>>,
}

#[derive(Debug, Default)]
struct PendingRequests {
    next: u64,
    closed: bool,
    /// Whether the member has closed the stream with [`DISOWNED`].
    is_disowned: bool,
    submitted: BTreeMap<u64, oneshot::Sender<SubmitResult>>,
    reads: BTreeMap<u64, oneshot::Sender<ReadIndexResult>>,
    queries: BTreeMap<u64, oneshot::Sender<Answered>>,
}

impl PendingRequests {
    /// Whether more than one caller waits for the result of an item. Callers that already have
    /// their result do not count.
    fn has_several_waiters(&self) -> bool {
        let waiting = self.submitted.values().rev();
        waiting.filter(|reply| !reply.is_closed()).nth(1).is_some()
    }
}

impl LeaderClient {
    /// Starts a task that drives the stream until it breaks. Status updates from the member go to
    /// the watch channel.
    pub(crate) fn start(
        halves: Halves,
        status_updates: watch::Sender<Option<GroupStatusUpdate>>,
        tasks: &Tasks,
    ) -> Self {
        let (requests, queue) = mpsc::channel(BACKLOG);
        let waiting = Arc::new(Mutex::new(PendingRequests::default()));
        let forwarding = Self {
            requests,
            waiting: waiting.clone(),
        };
        let Link { tx, rx } = Link::<Request, Response>::resume(halves, wire::MAX_FRAME);
        // Created outside the task, so that requests fail even if the task is cancelled before it
        // runs.
        let guard = FailOnDrop(waiting);
        tasks.spawn(async move {
            let guard = guard;
            let mut half = tx.into_half();
            let mut queue = queue;
            let sent = send(&mut half, &mut queue, &guard.0);
            let received = receive(rx, &guard.0, &status_updates);
            let result = tokio::select! {
                biased;
                result = received => result,
                result = sent => result,
            };
            debug!(?result, "stream to the leader closed");
            lock(&guard.0).is_disowned = matches!(result, Err(LinkError::Stream(DISOWNED)));
        });
        forwarding
    }

    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.waiting).closed
    }

    /// Whether the member has ended the stream because its state will be replaced.
    pub(crate) fn is_disowned(&self) -> bool {
        lock(&self.waiting).is_disowned
    }

    /// Asks the leader to apply an item.
    pub(crate) async fn submit(&self, item: Item) -> SubmitResult {
        let receiver = self.send(item).await?;
        receiver.await.unwrap_or(Err(SubmitError::Unknown))
    }

    /// Queues an item and returns the receiver for its result. If the future is dropped before it
    /// completes, the item is not sent.
    pub(crate) async fn send(&self, item: Item) -> Result<ResultReceiver, SubmitError> {
        let asked = self.ask(
            |waiting| &mut waiting.submitted,
            |id| Request::Submit { id, item },
        );
        asked.await
    }

    /// Asks the leader for the read index.
    pub(crate) async fn read(&self) -> ReadIndexResult {
        let asked = self.ask(|waiting| &mut waiting.reads, |id| Request::Read { id });
        asked.await?.await.unwrap_or(Err(SubmitError::Unknown))
    }

    /// Asks a member to answer a query.
    pub(crate) async fn query(&self, query: Bytes) -> Answered {
        let asked = self.ask(
            |waiting| &mut waiting.queries,
            |id| Request::Query { id, query },
        );
        asked.await?.await.unwrap_or(Err(SubmitError::Unknown))
    }

    /// Whether no item or query is waiting for a response.
    pub(crate) fn is_idle(&self) -> bool {
        let waiting = lock(&self.waiting);
        waiting.submitted.is_empty() && waiting.queries.is_empty()
    }

    /// Queues a request, and registers its reply channel in the map that `kind` selects.
    async fn ask<T>(
        &self,
        kind: impl Fn(&mut PendingRequests) -> &mut PendingReply<T>,
        request: impl FnOnce(u64) -> Request,
    ) -> Result<oneshot::Receiver<Result<T, SubmitError>>, SubmitError> {
        let (reply, receiver) = oneshot::channel();
        const UNSENT: SubmitError = SubmitError::NotLeader { leader: None };
        // Reserve room first, so that a call that is cancelled while it waits leaves no request
        // behind.
        let room = match self.requests.try_reserve() {
            Ok(room) => room,
            Err(TrySendError::Closed(())) => return Err(UNSENT),
            Err(TrySendError::Full(())) => {
                let room = self.requests.reserve().boxed().await;
                room.map_err(|_| UNSENT)?
            }
        };
        let id = {
            let mut waiting = lock(&self.waiting);
            if waiting.closed {
                return Err(UNSENT);
            }
            let id = waiting.next;
            waiting.next += 1;
            kind(&mut waiting).insert(id, reply);
            id
        };
        room.send(request(id));
        Ok(receiver)
    }
}

/// The reply channels for one kind of request, by request id.
type PendingReply<T> = BTreeMap<u64, oneshot::Sender<Result<T, SubmitError>>>;

/// Fails all pending requests when it is dropped.
struct FailOnDrop(Arc<Mutex<PendingRequests>>);

impl Drop for FailOnDrop {
    fn drop(&mut self) {
        let mut waiting = lock(&self.0);
        waiting.closed = true;
        waiting.submitted.clear();
        waiting.reads.clear();
        waiting.queries.clear();
    }
}

async fn send(
    half: &mut SendHalf,
    queue: &mut mpsc::Receiver<Request>,
    waiting: &Mutex<PendingRequests>,
) -> Result<(), LinkError> {
    let mut bytes = Vec::new();
    while let Some(first) = queue.recv().await {
        if lock(waiting).has_several_waiters() {
            // Callers that were answered together call again together, so let all runnable callers
            // enqueue first.
            tokio::task::yield_now().await;
        }
        wire::encode_frame_onto(&first, wire::MAX_FRAME, &mut bytes)?;
        while bytes.len() < WRITE {
            let Ok(next) = queue.try_recv() else {
                break;
            };
            wire::encode_frame_onto(&next, wire::MAX_FRAME, &mut bytes)?;
        }
        half.write_all(&bytes).await?;
        reset_buffer(&mut bytes);
    }
    Ok(())
}

async fn receive(
    mut rx: LinkReceiver<Response>,
    waiting: &Mutex<PendingRequests>,
    status_updates: &watch::Sender<Option<GroupStatusUpdate>>,
) -> Result<(), LinkError> {
    // Send errors are ignored, because a caller may have stopped waiting.
    while let Some(response) = rx.recv().await? {
        match response {
            Response::Submitted { id, result } => {
                if let Some(reply) = lock(waiting).submitted.remove(&id) {
                    drop(reply.send(result));
                }
            }
            Response::Read { id, result } => {
                if let Some(reply) = lock(waiting).reads.remove(&id) {
                    drop(reply.send(result));
                }
            }
            Response::Queried { id, result } => {
                if let Some(reply) = lock(waiting).queries.remove(&id) {
                    drop(reply.send(result));
                }
            }
            Response::Standing(now) => drop(status_updates.send_replace(Some(now))),
            Response::Doubtful(mut now) => {
                now.is_doubtful = true;
                status_updates.send_replace(Some(now));
            }
        }
    }
    Ok(())
}

/// Clears a write buffer for reuse, and frees any excess capacity.
pub(crate) fn reset_buffer(bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.shrink_to(RETAINED_CAPACITY);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::proto::session::SessionId;

    fn item() -> Item {
        Item::Close {
            session: SessionId(1),
        }
    }

    #[tokio::test]
    async fn cancelled_request_is_not_sent() {
        let (requests, mut queue) = mpsc::channel(1);
        let forwarding = LeaderClient {
            requests,
            waiting: Arc::default(),
        };
        let first = forwarding.send(item()).now_or_never();
        assert!(matches!(first, Some(Ok(_))));
        let mut second = Box::pin(forwarding.send(item()));
        assert!((&mut second).now_or_never().is_none());
        drop(second);
        assert_eq!(lock(&forwarding.waiting).submitted.len(), 1);
        assert!(matches!(
            queue.try_recv(),
            Ok(Request::Submit { id: 0, .. })
        ));

        // The queue slot that the cancelled request waited for is still available.
        let third = forwarding.send(item()).now_or_never();
        assert!(matches!(third, Some(Ok(_))));
        assert!(matches!(
            queue.try_recv(),
            Ok(Request::Submit { id: 1, .. })
        ));
        assert!(queue.try_recv().is_err());
    }
}
