//! Sends commands and queries from a member to the leader, or from a client to any member.
//!
//! All requests of a member or client share one stream. Each request has an id and is
//! [answered](crate::leader::request_server) as soon as its result is known. If the stream
//! breaks, all pending requests fail. Their callers retry on another route, with the same session
//! and sequence number.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use futures::FutureExt as _;
use mosaik_base::{
    rt::{Tasks, watch},
    wire,
};
use mosaik_net::{
    mesh::{Requests, requests::Table},
    transport::{CloseCode, Halves, Link, LinkError, LinkReceiver},
};
use tokio::sync::oneshot;
use tracing::debug;

use super::pages::HELD;
use crate::{
    leader::proposer::MAX_ITEM,
    machine::Item,
    message::{
        client::{Answered, GroupStatusUpdate},
        request::{Request, Response},
        result::{ReadIndexResult, ResultReceiver, SubmitError, SubmitResult},
        traces::Traces,
    },
    storage::Vote,
};

/// Ends the stream of a client if the state of its member will be replaced.
pub(crate) const DISOWNED: CloseCode = CloseCode::Superseded;
/// Capacity of the send queue. Further requests wait for room.
const BACKLOG: usize = 1024;
/// An item of this size can fill the queue of a slow link.
const LARGE_BYTES: usize = 64 << 10;

/// The requesting end of a stream to a member. Clones share the stream.
#[derive(Clone, Debug)]
pub struct LeaderClient {
    requests: Requests<Request, Waiter>,
    /// Whether the member has closed the stream with [`DISOWNED`].
    is_disowned: Arc<AtomicBool>,
}

/// The reply channel of a request.
#[derive(Debug)]
enum Waiter {
    /// With the size of the item.
    Submit(oneshot::Sender<SubmitResult>, usize),
    Read(oneshot::Sender<ReadIndexResult>),
    Query(oneshot::Sender<Answered>),
    /// A query whose answer is not due before the member has news.
    Held(oneshot::Sender<Answered>),
}

impl LeaderClient {
    /// Starts a task that drives the stream until it breaks. Status updates from the member go to
    /// the watch channel.
    pub(crate) fn start(
        halves: Halves,
        status_updates: watch::Sender<Option<GroupStatusUpdate>>,
        tasks: &Tasks,
    ) -> Self {
        let (requests, mut outgoing) = Requests::new(BACKLOG);
        let client = Self {
            requests,
            is_disowned: Arc::default(),
        };
        let table = client.requests.table().clone();
        let is_disowned = client.is_disowned.clone();
        let Link { tx, rx } = Link::<Request, Response>::resume(halves, wire::MAX_FRAME);
        tasks.spawn(async move {
            let mut half = tx.into_half();
            let has_caller = |waiter: &Waiter| match waiter {
                // A caller that has its result from the local replica no longer waits.
                Waiter::Submit(reply, _) => !reply.is_closed(),
                Waiter::Query(_) | Waiter::Held(_) => true,
                // Such a request is already a batch of queries.
                Waiter::Read(_) => false,
            };
            let result = tokio::select! {
                biased;
                result = receive(rx, &table, &status_updates) => result,
                result = outgoing.write(&mut half, has_caller) => result,
            };
            debug!(?result, "stream to the leader closed");
            is_disowned.store(
                result == Err(LinkError::Stream(DISOWNED)),
                Ordering::Release,
            );
        });
        client
    }

    pub fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }

    /// Whether the member has ended the stream because its state will be replaced.
    pub(crate) fn is_disowned(&self) -> bool {
        self.is_disowned.load(Ordering::Acquire)
    }

    /// Asks the leader to apply an item.
    pub async fn submit(&self, item: Item, traces: &Traces) -> SubmitResult {
        let receiver = self.send(item, traces).await?;
        receiver.await.unwrap_or(Err(SubmitError::Unknown))
    }

    /// Queues an item and returns the receiver for its result. If the future is dropped before it
    /// completes, the item is not sent.
    pub async fn send(&self, item: Item, traces: &Traces) -> Result<ResultReceiver, SubmitError> {
        let size = item.size();
        // The contexts are dropped if they don't fit in the item's frame.
        let traces = match size + traces.size() <= MAX_ITEM {
            true => traces.clone(),
            false => Traces::NONE,
        };
        let request = |id| Request::Submit { id, item, traces };
        self.ask(move |reply| Waiter::Submit(reply, size), request)
            .await
    }

    /// Asks the leader for the read index. `vote` is this member's stored vote, read after its queries have arrived.
    pub(crate) async fn read(&self, vote: Option<Vote>) -> ReadIndexResult {
        let asked = self.ask(Waiter::Read, |id| Request::Read { id, vote });
        asked.await?.await.unwrap_or(Err(SubmitError::Unknown))
    }

    /// Asks a member to answer a query.
    pub async fn query(&self, query: Bytes) -> Answered {
        let waiter = match query.starts_with(&HELD) {
            true => Waiter::Held,
            false => Waiter::Query,
        };
        let asked = self.ask(waiter, |id| Request::Query { id, query });
        asked.await?.await.unwrap_or(Err(SubmitError::Unknown))
    }

    /// Whether no item or query is waiting for a response. A held query does not count, because the
    /// frequent pings of a busy client would keep its member from resting.
    pub fn is_idle(&self) -> bool {
        let is_due = |waiter: &Waiter| matches!(waiter, Waiter::Submit(..) | Waiter::Query(_));
        !self.requests.table().has(1, is_due)
    }

    /// Whether a large item is waiting for a response.
    pub(crate) fn has_large_item(&self) -> bool {
        let table = self.requests.table();
        table.has(
            1,
            |waiter| matches!(waiter, Waiter::Submit(_, size) if *size >= LARGE_BYTES),
        )
    }

    /// An `async fn` would hold each argument twice, in the future of every command.
    fn ask<T>(
        &self,
        waiter: impl FnOnce(oneshot::Sender<T>) -> Waiter,
        request: impl FnOnce(u64) -> Request,
    ) -> impl Future<Output = Result<oneshot::Receiver<T>, SubmitError>> {
        self.requests.reserve().map(move |room| {
            let (reply, receiver) = oneshot::channel();
            let sent = room.and_then(|room| self.requests.send(room, waiter(reply), request));
            sent.or(Err(SubmitError::NotLeader { leader: None }))?;
            Ok(receiver)
        })
    }
}

async fn receive(
    mut rx: LinkReceiver<Response>,
    table: &Table<Waiter>,
    status_updates: &watch::Sender<Option<GroupStatusUpdate>>,
) -> Result<(), LinkError> {
    // Send errors are ignored, because a caller may have stopped waiting.
    while let Some(response) = rx.recv().await? {
        match response {
            Response::Submitted { id, result } => {
                if let Some(Waiter::Submit(reply, _)) = table.take(id) {
                    drop(reply.send(result));
                }
            }
            Response::Read { id, result } => {
                if let Some(Waiter::Read(reply)) = table.take(id) {
                    drop(reply.send(result));
                }
            }
            Response::Queried { id, result } => {
                if let Some(Waiter::Query(reply) | Waiter::Held(reply)) = table.take(id) {
                    drop(reply.send(result));
                }
            }
            Response::Standing(now) => drop(status_updates.send_replace(Some(now))),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mosaik_base::rt;
    use mosaik_net::transport::tcp::with_stalling_sockets;

    use super::*;
    use crate::leader::request_server::{self, RequestHandler, Responder, Work};

    /// Answers each read with the index 7.
    struct Leader;

    impl RequestHandler for Leader {
        const CLIENT_HAS_REPLICA: bool = true;

        fn answer_submit(self: &Arc<Self>, _: Item, _: Traces, _: Responder) -> Work {
            None
        }

        async fn answer_read(self: Arc<Self>, _: Option<Vote>) -> ReadIndexResult {
            Ok(Some(7))
        }
    }

    #[test]
    fn requests_survive_stalled_sockets() {
        with_stalling_sockets(async |near, far| {
            let tasks = Tasks::new(tracing::Span::none());
            tasks.spawn(async {
                let Link { tx, mut rx } = Link::<(), _>::resume(far, wire::MAX_FRAME);
                request_server::serve(&Arc::new(Leader), &mut tx.into_half(), &mut rx, None)
                    .await
                    .unwrap();
            });
            let client = LeaderClient::start(near, watch::Sender::new(None), &tasks);
            for _ in 0..400 {
                let index = rt::timeout(Duration::from_secs(2), client.read(None)).await;
                assert_eq!(index, Ok(Ok(Some(7))));
                rt::sleep(Duration::from_millis(10)).await;
            }
            tasks.cancel();
            tasks.wait().await;
        });
    }
}
