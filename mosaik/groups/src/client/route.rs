//! The route on which a node's commands and reads reach the leader of a group.
//!
//! On the leader, the route is a function call. Another member opens a stream to the leader on
//! first use. A client, which has no replica, sends its requests through a member.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    id::MemberId,
    rt::{self, Tasks, watch},
};
use mosaik_net::transport::{Halves, LinkError};
use tokio::sync::Mutex;

use super::{leader_client::LeaderClient, leader_watch::LeaderWatch, via_member::ViaMember};
use crate::{
    leader::{local_leader::LocalLeader, permit::Permit, proposer::InFlight},
    machine::{Item, applied_index::AppliedIndex, local_results::ResultFuture},
    message::{
        client::Answered,
        result::{ReadIndexResult, SubmitError, SubmitResult},
        traces::Traces,
    },
    proto::{founding::charter::CharterId, session::Request},
    raft::Node,
    schema::{Selector, Translation},
};

/// How long opening a stream to the leader may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

/// The route to the leader. Clones share it.
#[derive(Clone)]
pub enum LeaderRoute {
    /// This member is the leader.
    Local(Arc<LocalLeader>),
    /// Another member is the leader.
    Peer(Arc<PeerRoute>),
    /// This node is a client, and a member forwards its requests.
    ViaMember(Arc<ViaMember>),
}

/// A route that is ready to accept items.
pub enum OpenRoute<'r> {
    /// To the local proposer.
    Local(&'r LocalLeader),
    /// To the proposer of another member.
    Peer(&'r PeerRoute, LeaderClient),
    /// To a member that forwards the items.
    ViaMember(&'r Arc<ViaMember>),
}

/// Opens a stream to the leader. It gets the route's tasks, so that it can give up when the route is replaced.
type Dial = Box<dyn Fn(Tasks) -> BoxFuture<'static, Result<Halves, LinkError>> + Send + Sync>;

/// The route to a leader on another node.
pub struct PeerRoute {
    charter_id: CharterId,
    leader: MemberId,
    dial: Dial,
    /// The progress of the local replica, which usually has a result before the leader's response arrives.
    progress: Arc<AppliedIndex>,
    /// Cancelled when another route replaces this one.
    tasks: Tasks,
    open: Mutex<Option<LeaderClient>>,
    /// Pings the leader. Only set on a node that gets no Raft heartbeats.
    watch: Option<LeaderWatch>,
    /// The local Raft of this charter, if one runs. Its vote helps the leader to confirm a read.
    node: Option<Node>,
}

impl LeaderRoute {
    /// Whether the leader has left a ping unanswered.
    pub fn is_silent(&self) -> bool {
        matches!(self, Self::Peer(route) if route.watch.as_ref().is_some_and(LeaderWatch::is_silent))
    }

    /// Fails all pending requests on this route. The connection to a dead leader would take seconds
    /// to time out.
    pub fn close(&self) {
        if let Self::Peer(peer_route) = self {
            peer_route.tasks.cancel();
        }
    }

    pub fn charter_id(&self) -> CharterId {
        match self {
            Self::Local(leader) => leader.charter_id,
            Self::Peer(peer_route) => peer_route.charter_id,
            Self::ViaMember(remote) => remote.charter_id(),
        }
    }

    /// The far end of the route: the leader or, on a client, the serving member.
    pub fn leader(&self) -> MemberId {
        match self {
            Self::Local(leader) => leader.me,
            Self::Peer(peer_route) => peer_route.leader,
            Self::ViaMember(remote) => remote.member(),
        }
    }

    /// The conversions for the schema that this route accepts, as far as this node knows.
    pub(crate) fn translation(&self, schemas: &Selector) -> Arc<Translation> {
        match self {
            Self::ViaMember(remote) => remote.translation.clone(),
            Self::Local(_) | Self::Peer(_) => schemas.get().translation.clone(),
        }
    }

    /// Asks the leader to apply an item.
    pub async fn submit(&self, item: Item) -> SubmitResult {
        self.submit_traced(item, &Traces::NONE).await
    }

    /// Like `submit`, for the item of a client that may have traced calls.
    pub(crate) async fn submit_traced(&self, item: Item, traces: &Traces) -> SubmitResult {
        self.opened().await?.send(item, traces, None).await?.await
    }

    /// Opens the route's stream if needed.
    pub async fn opened(&self) -> Result<OpenRoute<'_>, SubmitError> {
        Ok(match self {
            Self::Local(leader) => OpenRoute::Local(leader),
            Self::Peer(peer_route) => OpenRoute::Peer(peer_route, peer_route.client().await?),
            Self::ViaMember(remote) => OpenRoute::ViaMember(remote),
        })
    }

    /// Sends a query to the serving member. Only for clients.
    pub async fn query(&self, query: Bytes) -> Answered {
        match self {
            Self::ViaMember(remote) => remote.query(query).await,
            // A member answers queries from its own state.
            Self::Local(_) | Self::Peer(_) => Err(SubmitError::Malformed),
        }
    }

    /// Asks the leader for the index that a replica must apply before it serves a linearizable
    /// read.
    pub async fn read_index(&self) -> ReadIndexResult {
        match self {
            Self::Local(leader) => leader.read_index().await,
            Self::Peer(peer_route) => peer_route.read_index().await,
            // A client has no state to read.
            Self::ViaMember(_) => Err(SubmitError::Malformed),
        }
    }
}

impl OpenRoute<'_> {
    /// Waits for room, then hands an item over. If the future is dropped while it waits, the item
    /// is not sent. `permit` is a leader task's right to propose. Only a local route uses it.
    pub async fn send(
        &self,
        item: Item,
        traces: &Traces,
        permit: Option<&Arc<Permit>>,
    ) -> Result<InFlight, SubmitError> {
        match self {
            Self::Local(leader) => leader.send(item, traces, permit).await,
            Self::Peer(peer_route, client) => {
                let expected = item.request().map(|request| peer_route.expect(request));
                let receiver = client.send(item, traces).await?;
                Ok(match expected {
                    Some(expected) => InFlight::Forwarded(receiver, expected),
                    None => InFlight::Proposed(receiver),
                })
            }
            Self::ViaMember(remote) => Ok(InFlight::Passed(remote.submit(item, traces.clone()))),
        }
    }
}

impl PeerRoute {
    /// Creates a route whose stream is opened on first use.
    pub(crate) fn new(
        charter_id: CharterId,
        leader: MemberId,
        dial: Dial,
        progress: Arc<AppliedIndex>,
        watch: Option<LeaderWatch>,
        node: Option<Node>,
        tasks: &Tasks,
    ) -> Self {
        Self {
            charter_id,
            leader,
            dial,
            progress,
            tasks: tasks.child(),
            open: Mutex::new(None),
            watch,
            node,
        }
    }

    async fn read_index(&self) -> ReadIndexResult {
        let client = self.client().await?;
        client
            .read(self.node.as_ref().and_then(Node::stored_vote))
            .await
    }

    /// Registers for the result that the local replica produces when it applies the request.
    fn expect(&self, request: &Request) -> ResultFuture {
        self.progress.outcomes().expect(self.charter_id, request)
    }

    /// Returns the stream to the leader, and opens a new one if it is missing or closed.
    async fn client(&self) -> Result<LeaderClient, SubmitError> {
        if let Some(watch) = &self.watch {
            watch.used();
        }
        if let Ok(open) = self.open.try_lock()
            && let Some(client) = open.as_ref().filter(|open| !open.is_closed())
        {
            return Ok(client.clone());
        }
        self.reopened().boxed().await
    }

    async fn reopened(&self) -> Result<LeaderClient, SubmitError> {
        let mut open = self.open.lock().await;
        if let Some(client) = open.as_ref().filter(|open| !open.is_closed()) {
            return Ok(client.clone());
        }
        // To the caller, a leader that cannot be reached is the same as an unknown leader.
        let unreachable = SubmitError::NotLeader { leader: None };
        if self.tasks.is_cancelled() {
            return Err(unreachable);
        }
        let opened = rt::timeout(OPEN_TIMEOUT, (self.dial)(self.tasks.clone())).await;
        let Ok(Ok(halves)) = opened else {
            return Err(unreachable);
        };
        // Members do not get status updates on this stream.
        let (status_updates, _) = watch::channel(None);
        let client = LeaderClient::start(halves, status_updates, &self.tasks);
        *open = Some(client.clone());
        Ok(client)
    }
}

impl fmt::Debug for LeaderRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderRoute")
            .field("charter_id", &self.charter_id())
            .field("leader", &self.leader())
            .finish_non_exhaustive()
    }
}
