//! The client session, which ensures that each command of this node is applied once across leader
//! changes.
//!
//! The handles of a group share one session. Each call [sends](super::pending_command) its own
//! command, unless the call is [batched](super::call_batcher). Whenever the route to the leader
//! breaks, the call retries with the same session and sequence number until it gets an answer.
//! Dropping the call stops the retries and marks its sequence number as answered.
//!
//! Only the answer to an `Open` names its session, and only a known session can be closed. So that
//! answer is awaited even if the call is cancelled, or if the client moves to another member.

use std::{
    collections::BTreeSet,
    future::pending,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::rt::{self, lock, watch};
use tokio::sync::{Mutex as Turn, OwnedMutexGuard, Semaphore, SemaphorePermit, oneshot};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};
use tracing::debug;

use super::{
    call_batcher::CallBatcher,
    encoded::Encoded,
    local_group::{CloseReason, LocalGroup},
    route::LeaderRoute,
    with_cursor::{self, WITH_CURSOR},
};
use crate::{
    common::{error::GroupError, status::GroupStatus},
    leader::proposer::MAX_ITEM,
    machine::{Item, ItemReply},
    message::{
        client::{Answer, Answered, Unanswered},
        result::{SubmitError, SubmitResult},
    },
    proto::{
        founding::charter::CharterId,
        session::{Request, SessionId, WINDOW},
    },
    schema::{Role, SchemaTag},
};

/// Maximum number of this node's items in flight. A batch is one item. Further items wait.
const MAX_IN_FLIGHT: usize = 2048;
/// Maximum size of this node's commands in flight, in KiB: 64 MiB. Further commands wait.
const MAX_KIB: u32 = 64 * 1024;
/// How long to wait before a command is sent again to the same leader.
const RETRY: Duration = Duration::from_millis(20);
/// How long calls wait for the session that a former member is opening. They then open another session.
const FORMER_MEMBER: Duration = Duration::from_millis(250);

/// How long a replica waits for an entry before it asks for the read index again.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// The session and the in-flight limits that the handles of a group share.
#[derive(Debug)]
pub struct ClientSession {
    session: Mutex<Session>,
    /// Held while a session is being opened or closed.
    opening: Arc<Turn<()>>,
    /// The background work that `close` waits for.
    errands: TaskTracker,
    is_closed: AtomicBool,
    in_flight: Semaphore,
    kib: Semaphore,
    batcher: CallBatcher,
}

#[derive(Debug, Default)]
struct Session {
    /// The session, and the charter under which it was opened.
    id: Option<(CharterId, SessionId)>,
    next: u64,
    /// The sequence numbers that are still waiting for an answer.
    unanswered: BTreeSet<u64>,
}

impl Default for ClientSession {
    fn default() -> Self {
        Self {
            session: Mutex::default(),
            opening: Arc::default(),
            errands: TaskTracker::new(),
            is_closed: AtomicBool::new(false),
            in_flight: Semaphore::new(MAX_IN_FLIGHT),
            kib: Semaphore::new(MAX_KIB as usize),
            batcher: CallBatcher::default(),
        }
    }
}

/// A sequence number in the session. Dropping the slot marks the number as answered.
#[derive(Debug)]
pub struct SequenceSlot {
    shared: Arc<LocalGroup>,
    session: (CharterId, SessionId),
    sequence: u64,
}

impl SequenceSlot {
    /// The charter under which the session was opened.
    pub fn charter_id(&self) -> CharterId {
        self.session.0
    }

    /// The request id by which the group detects duplicates.
    pub fn request(&self) -> Request {
        let session = lock(&self.shared.client().session);
        let current = session.id == Some(self.session);
        let lowest = session.unanswered.first().copied().filter(|_| current);
        Request {
            session: self.session.1,
            sequence: self.sequence,
            unanswered: lowest.unwrap_or(self.sequence).min(self.sequence),
        }
    }

    /// Discards the session, because the group no longer knows it.
    pub fn forget(self) {
        self.shared.client().forget(self.session);
    }
}

impl Drop for SequenceSlot {
    fn drop(&mut self) {
        let mut session = lock(&self.shared.client().session);
        if session.id == Some(self.session) {
            session.unanswered.remove(&self.sequence);
        }
    }
}

impl ClientSession {
    /// Waits for the permits to send an item of `bytes` bytes. Fails if the local log cannot be
    /// opened or this client is refused.
    pub(crate) async fn acquire_permits(
        &self,
        shared: &LocalGroup,
        bytes: usize,
    ) -> Result<(), GroupError> {
        let slot = acquire(shared, &self.in_flight, 1).await?;
        let room = acquire(shared, &self.kib, kib(bytes)).await?;
        slot.forget();
        room.forget();
        Ok(())
    }

    pub(crate) fn release_permits(&self, bytes: usize) {
        self.in_flight.add_permits(1);
        self.kib.add_permits(kib(bytes) as usize);
    }

    pub(crate) fn batcher(&self) -> &CallBatcher {
        &self.batcher
    }

    /// Waits until this replica can serve a linearizable read.
    pub async fn read(shared: &Arc<LocalGroup>) -> Result<(), GroupError> {
        Self::catch_up(shared).await.map(drop)
    }

    /// Waits until this replica has applied all entries that are committed now. Returns the number
    /// of such entries, or slightly more.
    pub async fn catch_up(shared: &Arc<LocalGroup>) -> Result<u64, GroupError> {
        caught_up(shared, || Self::committed(shared)).await
    }

    /// Like `catch_up`, but also waits for an awaited restore, so that no query sees the empty state.
    pub async fn catch_up_restored(shared: &Arc<LocalGroup>) -> Result<u64, GroupError> {
        loop {
            let has_waited = shared.delays_calls();
            let entries = Self::catch_up(shared).await?;
            if !has_waited && !shared.delays_calls() {
                return Ok(entries);
            }
            let mut routes = shared.routes();
            while shared.delays_calls() {
                wait_for_route(shared, &mut routes).boxed().await?;
                pause(&mut routes).boxed().await;
            }
        }
    }

    /// Fetches the index of the last committed entry, which this replica may not have applied yet.
    /// Returns `None` if there is nothing to wait for.
    async fn committed(shared: &Arc<LocalGroup>) -> Result<Option<u64>, GroupError> {
        let mut routes = shared.routes();
        loop {
            let route = match or_unavailable(shared, wait_for_route(shared, &mut routes)).await? {
                // This replica has applied the entry that ended the charter, and no command is
                // applied after that entry.
                Err(GroupError::Superseded { .. }) => return Ok(None),
                route => route?,
            };
            let found = match &route {
                LeaderRoute::Local(leader) => leader.read_index().await,
                LeaderRoute::Peer(_) | LeaderRoute::ViaMember(_) => shared.reads().index().await,
            };
            match found {
                Ok(index) => return Ok(index),
                Err(failed) => {
                    debug!(?failed, "retrying a read index request");
                    pause(&mut routes).await;
                }
            }
        }
    }

    /// Sends a query to the serving member, with retries. Only for clients.
    pub async fn query(
        shared: &Arc<LocalGroup>,
        query: &Bytes,
    ) -> Result<Result<Answer, Unanswered>, GroupError> {
        if query.len() > MAX_ITEM {
            return Err(GroupError::TooLarge {
                len: query.len(),
                limit: MAX_ITEM,
                unit: "bytes",
            });
        }
        let mut routes = shared.routes();
        loop {
            let route = or_unavailable(shared, wait_for_route(shared, &mut routes)).await??;
            let translation = route.translation(shared.program().schemas());
            let encoded = match Encoded::new(&translation, [Role::Query, Role::Answer], 1, query) {
                Ok(encoded) => encoded,
                Err(error) if Self::is_current(shared, &route, translation.tag()).await? => {
                    return Err(shared.untranslatable(error, route.leader().peer));
                }
                Err(_) => {
                    pause(&mut routes).await;
                    continue;
                }
            };
            let sent = encoded.as_ref().map_or(query, |encoded| &encoded.bytes);
            let answered = tokio::select! {
                biased;
                answered = Self::ask(shared, &route, sent) => answered,
                // A member on this node would hold the query after the client has left it.
                Ok(()) = routes.changed() => continue,
            };
            match answered {
                Ok(Ok(answer)) if let Some(encoded) = &encoded => {
                    let bytes = encoded
                        .results(&answer.bytes)
                        .map_err(|why| GroupError::ResultEncoding(why.into()))?
                        .into();
                    return Ok(Ok(Answer { bytes, ..answer }));
                }
                Ok(answered) => return Ok(answered),
                Err(failed) => {
                    debug!(?failed, "retrying a query");
                    pause(&mut routes).await;
                }
            }
        }
    }

    /// Sends an encoded query, and records its cursor if the caller wants it.
    async fn ask(shared: &LocalGroup, route: &LeaderRoute, query: &Bytes) -> Answered {
        if !with_cursor::is_wanted(shared.id()) {
            return route.query(query.clone()).await;
        }
        let query = [&WITH_CURSOR.to_le_bytes()[..], query].concat();
        Ok(route.query(query.into()).await?.and_then(|answer| {
            let (cursor, bytes) = mosaik_base::wire::decode_first(&answer.bytes)
                .map_err(|error| Unanswered::Encoding(error.to_string()))?;
            with_cursor::record(cursor);
            let bytes = answer.bytes.slice_ref(bytes);
            Ok(Answer { bytes, ..answer })
        }))
    }

    /// Whether the group still writes `schema`. A call must not fail because this node lags.
    pub(super) fn is_current<'a>(
        shared: &'a Arc<LocalGroup>,
        route: &'a LeaderRoute,
        schema: SchemaTag,
    ) -> BoxFuture<'a, Result<bool, GroupError>> {
        Box::pin(async move {
            if let LeaderRoute::ViaMember(_) = route {
                // A member answers any query, even an unknown one, only in the current schema.
                return Ok(route.query(Bytes::new()).await.is_ok());
            }
            Self::read(shared).await?;
            Ok(shared.program().schemas().get().state.tag == schema)
        })
    }

    /// Keeps the session open until the token is dropped.
    pub fn errand(&self) -> TaskTrackerToken {
        self.errands.token()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Closes the session for good. Later commands wait until the group ends on this node.
    pub(crate) async fn close(shared: &LocalGroup, limit: Duration) {
        let client = shared.client();
        let closed = async {
            client.errands.close();
            client.errands.wait().await;
            client.is_closed.store(true, Ordering::Relaxed);
            let _turn = client.opening.lock().await;
            let session = lock(&client.session).id;
            if let Some(session) = session {
                submit_close(shared, session).await;
                client.forget(session);
            }
        };
        if rt::timeout(limit, closed).await.is_err() {
            debug!(group = shared.name(), "a session is left to expire");
        }
    }

    /// Forgets a session that the group does not know.
    fn forget(&self, known: (CharterId, SessionId)) {
        let mut session = lock(&self.session);
        if session.id == Some(known) {
            *session = Session::default();
        }
    }

    /// Allocates a sequence number, and opens a session first if needed. Returns `None` if the
    /// leader did not open a session.
    pub(crate) async fn slot(
        shared: &Arc<LocalGroup>,
        route: &LeaderRoute,
    ) -> Result<Option<SequenceSlot>, GroupError> {
        match shared.client().allocate(shared, route.charter_id()) {
            Some(slot) => Ok(Some(slot)),
            None => Self::open(shared, route).boxed().await,
        }
    }

    /// Opens a session, unless a concurrent call has just opened one, and allocates a sequence
    /// number.
    async fn open(
        shared: &Arc<LocalGroup>,
        route: &LeaderRoute,
    ) -> Result<Option<SequenceSlot>, GroupError> {
        let turn = shared.client().opening.clone().lock_owned().await;
        if let Some(slot) = shared.client().allocate(shared, route.charter_id()) {
            return Ok(Some(slot));
        }
        let via_member = match route {
            LeaderRoute::ViaMember(remote) => Some(remote),
            LeaderRoute::Local(_) | LeaderRoute::Peer(_) => None,
        };
        // The token precedes the check, so that the connector either sees the token or has failed the check.
        let keeps_route = via_member.map(|route| route.openings.token());
        if shared.client().is_closed()
            || via_member.is_some_and(|route| route.replaced.is_cancelled())
        {
            return Ok(None);
        }
        let (sender, opened) = oneshot::channel();
        let tokens = (keeps_route, shared.client().errand());
        let opening = submit_open(shared.clone(), route.clone(), turn, sender);
        shared.tasks().spawn(opening.map(|()| drop(tokens)));
        match opened.await {
            Ok(Ok((_, ItemReply::Opened(_)))) => {
                Ok(shared.client().allocate(shared, route.charter_id()))
            }
            Ok(Ok((_, ItemReply::TooManySessions))) => Err(GroupError::Busy),
            Ok(Ok((_, ItemReply::Superseded))) => Err(GroupError::Superseded {
                may_be_applied: false,
            }),
            // The network is shut down.
            Err(_) => Err(GroupError::Closed {
                may_be_applied: false,
            }),
            Ok(_) => Ok(None),
        }
    }

    /// Installs an open session and allocates a sequence number in it.
    #[cfg(test)]
    pub fn opened(
        &self,
        shared: &Arc<LocalGroup>,
        charter_id: CharterId,
        id: SessionId,
    ) -> Option<SequenceSlot> {
        lock(&self.session).id = Some((charter_id, id));
        self.allocate(shared, charter_id)
    }

    fn allocate(&self, shared: &Arc<LocalGroup>, charter_id: CharterId) -> Option<SequenceSlot> {
        let mut session = lock(&self.session);
        let (known, id) = session.id.filter(|(known, _)| *known == charter_id)?;
        let sequence = session.next;
        // The group's window is wider than this node's in-flight limit, but gaps in the unanswered
        // numbers can still exhaust it.
        let lowest = session.unanswered.first().copied().unwrap_or(sequence);
        if sequence - lowest >= WINDOW || self.is_closed() {
            return None;
        }
        session.next += 1;
        session.unanswered.insert(sequence);
        Some(SequenceSlot {
            shared: shared.clone(),
            session: (known, id),
            sequence,
        })
    }
}

/// Opens a session, and installs it. The call that waits for `sender` may be cancelled at any time.
async fn submit_open(
    shared: Arc<LocalGroup>,
    route: LeaderRoute,
    turn: OwnedMutexGuard<()>,
    sender: oneshot::Sender<SubmitResult>,
) {
    let peer = shared.peer();
    let mut answer = pin!(route.submit(Item::Open { peer }));
    let overdue = async {
        match &route {
            LeaderRoute::ViaMember(remote) => remote.replaced.cancelled().await,
            LeaderRoute::Local(_) | LeaderRoute::Peer(_) => pending().await,
        }
        rt::sleep(FORMER_MEMBER).await;
    };
    tokio::select! {
        biased;
        opened = &mut answer => {
            if let Ok((_, ItemReply::Opened(id))) = opened {
                *lock(&shared.client().session) = Session {
                    id: Some((route.charter_id(), id)),
                    ..Session::default()
                };
            }
            drop(sender.send(opened));
        }
        () = overdue => {
            drop(turn);
            drop(sender.send(Err(SubmitError::Unknown)));
            if let Ok((_, ItemReply::Opened(surplus))) = answer.await {
                submit_close(&shared, (route.charter_id(), surplus)).await;
            }
        }
    }
}

/// Closes a session, with retries. Under another charter, its id could name the session of another node.
async fn submit_close(shared: &LocalGroup, (charter_id, session): (CharterId, SessionId)) {
    let mut routes = shared.routes();
    while let Ok(route) = wait_for_route(shared, &mut routes).await
        && route.charter_id() == charter_id
        && let Err(failed) = route.submit(Item::Close { session }).await
    {
        debug!(?failed, "retrying to close a session");
        pause(&mut routes).await;
    }
}

/// Waits until this replica has applied the read index that `ask` returns. Returns the number of
/// entries up to that index.
///
/// A leader's read index includes the first entry of its term, even before that entry is committed.
/// If the leader and the entry are lost, the next leader's log may stay shorter. So this function
/// asks again and uses the smallest answer. Every answer covers the entries that were committed at
/// the start.
async fn caught_up<F>(shared: &LocalGroup, ask: impl Fn() -> F) -> Result<u64, GroupError>
where
    F: Future<Output = Result<Option<u64>, GroupError>>,
{
    let mut least = u64::MAX;
    loop {
        let committed = ask().await?;
        least = least.min(committed.map_or(0, |index| index + 1));
        let Some(last) = least.checked_sub(1) else {
            return Ok(0);
        };
        let reached = or_unavailable(shared, shared.progress().wait_for(last));
        if let Ok(reached) = rt::timeout(ASK_AGAIN, reached).await {
            return reached.map(|()| least);
        }
    }
}

/// Waits for permits. Fails if the local log cannot be opened or this client is refused.
async fn acquire<'a>(
    shared: &LocalGroup,
    room: &'a Semaphore,
    count: u32,
) -> Result<SemaphorePermit<'a>, GroupError> {
    if let Ok(permit) = room.try_acquire_many(count) {
        return Ok(permit);
    }
    let acquired = or_unavailable(shared, room.acquire_many(count));
    acquired.boxed().await?.map_err(|_| GroupError::Closed {
        may_be_applied: false,
    })
}

/// Converts a size to KiB permits, capped at the total number of permits.
fn kib(bytes: usize) -> u32 {
    let kib = u32::try_from(bytes.div_ceil(1024));
    kib.unwrap_or(MAX_KIB).clamp(1, MAX_KIB)
}

pub fn current_route(
    routes: &mut watch::Receiver<Result<Option<LeaderRoute>, CloseReason>>,
) -> Option<LeaderRoute> {
    match &*routes.borrow_and_update() {
        Ok(Some(route)) => Some(route.clone()),
        Ok(None) | Err(_) => None,
    }
}

/// Waits for a route to the leader. Fails if the group is closed.
pub(crate) async fn wait_for_route(
    shared: &LocalGroup,
    routes: &mut watch::Receiver<Result<Option<LeaderRoute>, CloseReason>>,
) -> Result<LeaderRoute, GroupError> {
    let known = routes.wait_for(|route| !matches!(route, Ok(None))).await;
    match known.as_deref() {
        Ok(Ok(Some(route))) => Ok(route.clone()),
        Ok(Err(ended)) => Err(ended.error()),
        Ok(Ok(None)) | Err(_) => Err(shared.gone()),
    }
}

/// Awaits a future. Fails if the local log cannot be opened, this client is refused, or `fail_fast`
/// is set and there is no quorum. A future that is already ready costs nothing extra.
pub async fn or_unavailable<T>(
    shared: &LocalGroup,
    awaited: impl Future<Output = T>,
) -> Result<T, GroupError> {
    let shut = async {
        let mut status = shared.status().subscribe();
        let shut = |status: &GroupStatus| shared.rejects_calls(status);
        let known = status.wait_for(shut).await.ok();
        let reason = known.and_then(|status| status.unavailable.clone());
        let Some(reason) = reason else {
            return pending().await;
        };
        shared.report_cause(rt::now());
        reason
    };
    tokio::select! {
        biased;
        output = awaited => Ok(output),
        why = shut => Err(GroupError::Unavailable(why)),
    }
}

/// Waits for a route change or the retry delay, whichever comes first.
pub(crate) async fn pause(routes: &mut watch::Receiver<Result<Option<LeaderRoute>, CloseReason>>) {
    // Either is a reason to try again.
    drop(rt::timeout(rt::jitter(RETRY), routes.changed()).await);
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use mosaik_base::{id::PeerId, rt::Tasks};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn catch_up_does_not_wait_for_lost_entry() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = LocalGroup::new("g", PeerId::from_bytes([1; 32]), Vec::new(), &tasks);
        // Each pair is a leader's answer and the applied index at that time.
        for (answers, applied, expected) in [
            ([(9, 4), (4, 4), (4, 4)], 4, 5),
            ([(9, 4), (7, 5), (12, 7)], 7, 8),
        ] {
            let asked = std::sync::atomic::AtomicUsize::new(0);
            let ask = || {
                let asked = asked.fetch_add(1, Ordering::Relaxed);
                let (committed, applied) = answers[asked];
                shared.progress().advance(applied);
                std::future::ready(Ok(Some(committed)))
            };
            assert_eq!(caught_up(&shared, ask).await.unwrap(), expected);
            assert_eq!(shared.progress().get(), Some(applied));
        }
    }

    #[tokio::test]
    async fn superseded_group_can_be_read() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = LocalGroup::new("g", PeerId::from_bytes([1; 32]), Vec::new(), &tasks);
        shared.end(CloseReason::Superseded);
        let read = ClientSession::read(&shared).now_or_never();
        assert_matches!(read, Some(Ok(())));
        // A closed group has no driver that keeps the state.
        shared.end(CloseReason::Closed);
        let read = ClientSession::read(&shared).now_or_never();
        assert_matches!(read, Some(Err(GroupError::Closed { .. })));
    }
}
