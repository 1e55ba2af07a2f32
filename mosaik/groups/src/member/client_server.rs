//! Serves the commands and queries of clients that are not members.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{error_text::ErrorText, id::PeerId, rt, wire};
use mosaik_net::{
    tickets::NotAdmitted,
    transport::{Halves, Link, LinkError, within},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{local_member::LocalMember, peers::PeerConnection, replica::Replica, rights};
use crate::{
    client::{
        leader_client::DISOWNED,
        pages::{FOLLOW_FROM, HELD, PageRequest, next_page},
        route::LeaderRoute,
        session::ClientSession,
        via_member::MemberRoute,
        with_cursor::{WITH_CURSOR, read_settled},
    },
    common::{error::Refusal, guard::guarded},
    leader::{
        proposer::{InFlight, MAX_ITEM, ReplyTo, ask},
        request_server::{self, RequestHandler, Responder, Work},
        status_updates::StatusUpdates,
    },
    machine::{Item, QueryError, layer::GLANCE, number},
    message::{
        client::{Answer, Answered, End, Hello, ServedSchema, Unanswered, Version, Welcome},
        request::Request,
        result::{SubmitError, SubmitResult},
        traces::Traces,
    },
    schema::{Selection, Selector},
};

/// Maximum number of concurrent clients per member. Each busy outbox of each key is a client of its receiver.
const MAX_CLIENTS: usize = 8192;
/// Maximum size of a handshake message in bytes. A membership has at most a few dozen members.
pub(crate) const MAX_GREETING: usize = 16 * 1024;
/// How long a client may take to send its `Hello`.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a query waits for a leader or for a restore to finish. The client then retries,
/// possibly on another member.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a query waits for that time while this member has a leader. With slow disks, a query that began
/// again after each wait would never be answered.
const MAX_WAITS: u32 = 10;
/// Polling interval while the state is being restored.
const RESTORE_POLL: Duration = Duration::from_millis(2);

/// Limits the number of concurrent clients.
#[derive(Clone, Debug)]
pub struct Clients(Arc<Semaphore>);

impl Default for Clients {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_CLIENTS)))
    }
}

impl Clients {
    /// Takes a permit, if one is free.
    pub fn place(&self) -> Option<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_owned().ok()
    }
}

/// Handles the requests of one client.
#[derive(Debug)]
pub(crate) struct Gateway {
    local_member: Arc<LocalMember>,
    replica: Arc<Replica>,
    client: PeerId,
    /// `None` for a client on this node.
    conn: Option<PeerConnection>,
    /// The schema at the time of the handshake. The client connects again after a switch.
    selection: Arc<Selection>,
}

impl Gateway {
    /// Returns `None` if no replica is running, or if the schema is about to change.
    pub(crate) fn open(local_member: &Arc<LocalMember>, client: PeerId) -> Option<Self> {
        let replica = local_member.serving().borrow().clone()?;
        let schemas = local_member.shared().program().schemas();
        let selection = schemas.get();
        // Until the stored log is applied, the replica may be in an earlier schema.
        let is_replaying = local_member.shared().progress().get().is_none()
            && !selection.translation.is_identity();
        if is_replaying || replica.is_withheld() || schemas.upgrade().is_imminent {
            return None;
        }
        Some(Self {
            local_member: local_member.clone(),
            replica,
            client,
            conn: None,
            selection,
        })
    }

    fn schemas(&self) -> &Selector {
        self.local_member.shared().program().schemas()
    }

    /// Checks that a client needs no translation.
    pub(crate) fn compare(&self, client: &Version) -> Result<(), Refusal> {
        client.compare(self.local_member.shared().program(), &self.selection)
    }

    pub(crate) fn schema(&self) -> ServedSchema {
        (self.selection.state.tag, self.selection.served())
    }

    pub(crate) fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// Subscribes to changes of the leader and the membership.
    pub(crate) fn updates(&self) -> StatusUpdates {
        StatusUpdates::new(self.local_member.shared().status().subscribe())
    }

    /// Runs `served` until it completes, the schema changes, or the replica is stopped or replaced.
    pub(crate) async fn while_served(
        &self,
        served: impl Future<Output = Result<(), LinkError>>,
    ) -> Result<(), LinkError> {
        let mut selections = self.schemas().watch();
        tokio::select! {
            biased;
            _ = selections.wait_for(|now| now.state.tag != self.selection.state.tag) => Ok(()),
            served = self.local_member.while_served(&self.replica, served) => served,
        }
    }

    fn enqueue(&self, item: Item, traces: Traces, reply_to: ReplyTo) -> Work {
        match self.route_for(&item) {
            // The leader validates the item.
            Ok(LeaderRoute::Local(leader)) => leader.submit_for(item, &traces, reply_to),
            Ok(route) => Some(
                async move { reply_to.respond(route.submit_traced(item, &traces).await) }.boxed(),
            ),
            Err(failed) => {
                reply_to.respond(Err(failed));
                None
            }
        }
    }

    /// Checks that this client may submit `item`, and returns the route to the leader.
    fn route_for(&self, item: &Item) -> Result<LeaderRoute, SubmitError> {
        let is_sound = match item {
            Item::Open { peer } => *peer == self.client,
            // These items require an authenticated admin request.
            Item::Import(_)
            | Item::Switch(_)
            | Item::SwitchInPlace(_)
            | Item::Hold(_)
            | Item::Pause(_) => false,
            Item::Fire { .. } | Item::FireFairly { .. } => false,
            // No member would forward a larger item.
            _ => item
                .batch()
                .is_none_or(|batch| batch.commands.len() <= MAX_ITEM),
        };
        if !is_sound {
            return Err(SubmitError::Malformed);
        }
        if let Some(conn) = &self.conn {
            self.check_guarded(item, conn)?;
        }
        self.route().ok_or(SubmitError::NotLeader { leader: None })
    }

    /// Checks and logs the item of a client on another node, if that item is an operator's order.
    fn check_guarded(&self, item: &Item, conn: &PeerConnection) -> Result<(), SubmitError> {
        let shared = self.local_member.shared();
        let guarded = &shared.program().guarded;
        let is_member = || self.local_member.is_member(conn);
        self.replica.check_right(item, conn, guarded, is_member)?;
        let Some(action) = rights::action(item, guarded) else {
            return Ok(());
        };
        let log = &conn.operator.log;
        if self.route().is_some() {
            log.accepted(shared.name(), &action, conn.operator.is_proved());
        }
        Ok(())
    }

    /// Returns the route to the leader, if it leads the charter that the client's session belongs
    /// to.
    fn route(&self) -> Option<LeaderRoute> {
        let route = self.local_member.shared().routes().borrow().clone();
        let route = route.ok().flatten();
        route.filter(|route| route.charter_id() == self.replica.charter_id())
    }

    /// Answers a linearizable query. The state includes every command acknowledged before the query
    /// arrived. Only [`GLANCE`] and the queries that wait for news may see an older state.
    pub(crate) async fn query(&self, query: &[u8]) -> Answered {
        if let Some(answer) = self.follow(query).await {
            return Ok(answer);
        }
        let later = || SubmitError::NotLeader { leader: None };
        let shared = self.local_member.shared();
        if let Some(query) = query.strip_prefix(&HELD) {
            // A new member has no hook yet, and the client tries again.
            let queries = shared.held_queries.get();
            let held = queries.and_then(|queries| queries.answer(query));
            return self.hold(held.ok_or_else(later)?).await.ok_or_else(later);
        }
        if !query.starts_with(&const { number(GLANCE) }.to_le_bytes()) {
            let mut read = pin!(ClientSession::read(shared));
            for waits in 1.. {
                match rt::timeout(QUERY_TIMEOUT, &mut read).await {
                    Ok(Ok(())) => break,
                    Err(_) if waits < MAX_WAITS && shared.status().borrow().leader.is_some() => {}
                    Ok(Err(_)) | Err(_) => return Err(later()),
                }
            }
        }
        // A superseded state is still readable locally, but lacks commands that another charter
        // acknowledged.
        if self.route().is_none() || shared.holds_calls() {
            return Err(later());
        }
        let version = shared.progress().get().unwrap_or(0);
        let answer = rt::timeout(QUERY_TIMEOUT, self.query_when_restored(query)).await;
        let answer = answer.map_err(|_| later())?;
        if self.schemas().get().state.tag != self.selection.state.tag || !self.is_served() {
            return Err(later());
        }
        Ok(answer.map(|bytes| Answer {
            version,
            bytes: bytes.into(),
        }))
    }

    /// Waits for the answer to a held query. Returns `None` if the client should ask another member.
    async fn hold(
        &self,
        mut held: BoxFuture<'_, Result<Vec<u8>, ErrorText>>,
    ) -> Option<Result<Answer, Unanswered>> {
        let shared = self.local_member.shared();
        // Without a leader, this member would take its own isolation for a lack of news.
        let is_informed = || self.route().is_some() && !shared.holds_calls() && self.is_served();
        if !is_informed() {
            return None;
        }
        // The answer runs the user's code, such as the `Ord` of a key.
        let answer = poll_fn(|cx| match guarded(|| held.poll_unpin(cx)) {
            Ok(polled) => polled.map_err(|why| Unanswered::Encoding(why.into())),
            Err(message) => Poll::Ready(Err(Unanswered::Panicked(message.into()))),
        });
        let answer = answer.await.map(|bytes| Answer {
            version: shared.progress().get().unwrap_or(0),
            bytes: bytes.into(),
        });
        is_informed().then_some(answer)
    }

    /// Whether the replica still runs. After a repair, the shared state may be an older snapshot.
    fn is_served(&self) -> bool {
        let serving = self.local_member.serving().borrow();
        (serving.as_ref()).is_some_and(|replica| Arc::ptr_eq(replica, &self.replica))
    }

    /// Answers a request for events. Returns `None` for any other query.
    async fn follow(&self, query: &[u8]) -> Option<Result<Answer, Unanswered>> {
        let shared = self.local_member.shared();
        let (journal, _) = shared.program().events()?;
        let (number, request) = query.split_first_chunk()?;
        if u64::from_le_bytes(*number) != FOLLOW_FROM {
            return None;
        }
        let (from, known): PageRequest = wire::decode(request).ok()?;
        let catch_up = ClientSession::read(shared).map(|read| read.is_ok());
        let (mut page, next) = next_page(journal, shared.progress(), from, catch_up).await;
        if blake3::hash(&page.schema) == known {
            page.schema.clear();
        }
        let version = shared.progress().get().unwrap_or(0);
        let bytes = wire::encode(&(page, next));
        let bytes = bytes.map_err(|error| Unanswered::Encoding(error.to_string()));
        Some(bytes.map(|bytes| Answer {
            version,
            bytes: bytes.into(),
        }))
    }

    /// Answers a query once the state is not being restored.
    async fn query_when_restored(&self, query: &[u8]) -> Result<Vec<u8>, Unanswered> {
        loop {
            let journal = self.local_member.shared().program().events();
            let (answer, cursor) = match (query.strip_prefix(&WITH_CURSOR.to_le_bytes()), journal) {
                (Some(query), Some((journal, _))) => {
                    let (answer, cursor) =
                        read_settled(journal, || self.replica.query(query)).await;
                    (answer, Some(cursor))
                }
                _ => (self.replica.query(query), None),
            };
            return match answer {
                Ok(answer) if let Some(cursor) = cursor => wire::encode(&cursor)
                    .map(|cursor| [cursor, answer].concat())
                    .map_err(|error| Unanswered::Encoding(error.to_string())),
                Ok(answer) => Ok(answer),
                Err(QueryError::Restoring) => {
                    rt::sleep(RESTORE_POLL).await;
                    continue;
                }
                Err(QueryError::Unknown(why)) => Err(Unanswered::Unknown {
                    query: why.unknown_number(),
                    peer: self.replica.me().peer,
                }),
                Err(QueryError::Panicked { message }) => Err(Unanswered::Panicked(message)),
                Err(QueryError::Answer(why)) => Err(Unanswered::Encoding(why.to_string())),
            };
        }
    }
}

impl MemberRoute for Gateway {
    fn submit(&self, item: Item, traces: Traces) -> BoxFuture<'_, SubmitResult> {
        let enqueued = ask(|reply_to| self.enqueue(item, traces, reply_to));
        async move { InFlight::from(enqueued.await).await }.boxed()
    }

    fn query(&self, query: Bytes) -> BoxFuture<'_, Answered> {
        async move { Self::query(self, &query).await }.boxed()
    }

    fn is_disowned(&self) -> bool {
        self.replica.is_disowned()
    }
}

impl RequestHandler for Gateway {
    const CLIENT_HAS_REPLICA: bool = false;

    fn answer_submit(self: &Arc<Self>, item: Item, traces: Traces, responder: Responder) -> Work {
        self.enqueue(item, traces, ReplyTo::Stream(responder))
    }

    async fn answer_query(self: Arc<Self>, query: Bytes) -> Answered {
        self.query(&query).await
    }
}

/// Serves a stream that a client opened on the given connection. A client that `translates`
/// receives the schema, and may have any types.
pub(crate) async fn serve(
    member: Arc<LocalMember>,
    conn: PeerConnection,
    halves: Halves,
    translates: bool,
) -> Result<(), LinkError> {
    let mut link = Link::<Welcome, Hello>::resume(halves, MAX_GREETING);
    let hello = within(HELLO_TIMEOUT, link.rx.answer()).await?;
    let Some(key) = conn.proved_key(member.keys(), hello.proof, End::Client, member.group()) else {
        return link.tx.reply(&Welcome::Refused(Refusal::Key)).await;
    };
    let place = member.clients().place();
    let gateway = Gateway::open(&member, conn.connection.peer());
    let compared = gateway.as_ref().filter(|_| !translates);
    let refusal = refuse(&member, &conn, &hello, compared).await;
    // A rejected client gives up its place before the response is sent.
    let admitted = place.zip(gateway).filter(|_| refusal.is_none());
    let Some((_place, mut gateway)) = admitted else {
        return link.tx.reply(&refusal.unwrap_or(Welcome::NotNow)).await;
    };
    gateway.conn = Some(conn.clone());
    let updates = gateway.updates();
    let gateway = Arc::new(gateway);
    let welcome = Welcome::Served {
        charter_id: gateway.replica.charter_id(),
        member: gateway.replica.me(),
        standing: Box::new(updates.last().clone()),
        proof: conn.proof_as(&key, End::Member, member.group()),
    };
    link.tx.send(&welcome).await?;
    let mut link = link.cast::<ServedSchema, ()>(wire::MAX_FRAME);
    if translates {
        link.tx.send(&gateway.schema()).await?;
    }
    let Link { tx, mut rx } = link.cast::<(), Request>(wire::MAX_FRAME);
    let mut tx = tx.into_half();
    let served = request_server::serve(&gateway, &mut tx, &mut rx, Some(updates));
    let ended = gateway.while_served(served).await;
    if gateway.replica.is_disowned() {
        tx.reset(DISOWNED);
        rx.into_half().0.stop(DISOWNED);
    }
    ended
}

/// Returns the response that refuses the client, or `None` if the client is accepted.
async fn refuse(
    member: &LocalMember,
    conn: &PeerConnection,
    hello: &Hello,
    compared: Option<&Gateway>,
) -> Option<Welcome> {
    if let Some(Err(why)) = compared.map(|gateway| gateway.compare(&hello.version)) {
        return Some(Welcome::Refused(why));
    }
    // Check tickets last, so that they are monitored only for valid clients of the group.
    let admitted = conn
        .admissions
        .admit_soon(member.group(), member.client_tickets());
    match admitted.await {
        Ok(()) => None,
        Err(NotAdmitted::Denied(denial)) => Some(Welcome::Refused(denial.into())),
        // The client's tickets will be known soon, and the client retries.
        Err(NotAdmitted::Unknown) => Some(Welcome::NotNow),
    }
}
