//! How the commands of this node get applied, once each, whoever leads.
//!
//! The handles of a group share one session. Each call [sends](super::pending_command) its command itself, unless it
//! [joins](super::call_batcher) others, and again with the same session and sequence whenever the way to the leader breaks,
//! until there is an answer; dropping the call ends that, and counts as if it had been answered.

use std::{
    collections::BTreeSet,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::sync::{Mutex as Turn, Semaphore, SemaphorePermit, oneshot};
use tracing::debug;

use super::{
    call_batcher::CallBatcher,
    group_inner::{CloseReason, GroupInner},
    remote::{Answer, Unanswered},
    route::LeaderRoute,
};
use crate::{
    groups::{
        api::{error::GroupError, status::GroupStatus},
        leader::proposer::MAX_ITEM,
        machine::{Item, ItemReply},
        proto::{
            founding::charter::CharterId,
            session::{Request, SessionId, WINDOW},
        },
    },
    rt::{self, lock, watch},
};

/// Commands of this node that are under way at once, those that go together being one; more wait to be sent.
const MAX_IN_FLIGHT: usize = 2048;
/// Kibibytes of commands of this node that are under way at once; more wait to be sent: 64 MiB.
const MAX_KIB: u32 = 64 * 1024;
/// How long to wait before a command is sent again to the same leader.
const RETRY: Duration = Duration::from_millis(20);

/// How long a replica waits for an entry before it asks again how far the log is committed.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// What the handles of a group share of their session.
#[derive(Debug)]
pub(crate) struct ClientSession {
    session: Mutex<Session>,
    /// Held by whoever opens a session.
    opening: Arc<Turn<()>>,
    under_way: Semaphore,
    kib: Semaphore,
    joining: CallBatcher,
}

#[derive(Debug, Default)]
struct Session {
    /// The session, and the charter under which it was opened.
    id: Option<(CharterId, SessionId)>,
    next: u64,
    /// Sequences whose answers are waited for.
    unanswered: BTreeSet<u64>,
}

impl Default for ClientSession {
    fn default() -> Self {
        Self {
            session: Mutex::default(),
            opening: Arc::default(),
            under_way: Semaphore::new(MAX_IN_FLIGHT),
            kib: Semaphore::new(MAX_KIB as usize),
            joining: CallBatcher::default(),
        }
    }
}

/// A place in the session; given back when it is dropped.
#[derive(Debug)]
pub(crate) struct SequenceSlot {
    shared: Arc<GroupInner>,
    session: (CharterId, SessionId),
    sequence: u64,
}

impl SequenceSlot {
    /// The charter under which the session was opened.
    pub(crate) fn charter_id(&self) -> CharterId {
        self.session.0
    }

    /// What tells what is sent from here apart.
    pub(crate) fn request(&self) -> Request {
        let session = lock(&self.shared.client().session);
        let current = session.id == Some(self.session);
        let lowest = session.unanswered.first().copied().filter(|_| current);
        Request {
            session: self.session.1,
            sequence: self.sequence,
            unanswered: lowest.unwrap_or(self.sequence).min(self.sequence),
        }
    }

    /// The group does not know the session.
    pub(crate) fn forget(self) {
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
    /// Waits until there is room for so many bytes of commands, unless the log here cannot be opened, or this client is
    /// refused.
    pub(crate) async fn acquire_permits(
        &self,
        shared: &GroupInner,
        bytes: usize,
    ) -> Result<(), GroupError> {
        let place = acquire(shared, &self.under_way, 1).await?;
        let room = acquire(shared, &self.kib, kib(bytes)).await?;
        place.forget();
        room.forget();
        Ok(())
    }

    /// They are under way no longer.
    pub(crate) fn release_permits(&self, bytes: usize) {
        self.under_way.add_permits(1);
        self.kib.add_permits(kib(bytes) as usize);
    }

    /// The calls of this node that may join each other.
    pub(crate) fn joining(&self) -> &CallBatcher {
        &self.joining
    }

    /// Waits until this replica may answer a query that is asked now.
    pub(crate) async fn read(shared: &Arc<GroupInner>) -> Result<(), GroupError> {
        Self::catch_up(shared).await.map(drop)
    }

    /// Waits until all is applied here that is committed now; returns how many entries that are, or a few more.
    pub(crate) async fn catch_up(shared: &Arc<GroupInner>) -> Result<u64, GroupError> {
        caught_up(shared, || Self::committed(shared)).await
    }

    /// The last entry that is committed now, which this replica may not have applied yet. `None` if there is nothing to
    /// wait for.
    async fn committed(shared: &Arc<GroupInner>) -> Result<Option<u64>, GroupError> {
        let mut routes = shared.routes();
        loop {
            let route = match or_unavailable(shared, usable(shared, &mut routes)).await? {
                // Nothing was applied behind the verdict, which this replica has applied.
                Err(GroupError::Superseded) => return Ok(None),
                route => route?,
            };
            let found = match &route {
                LeaderRoute::Here(replica) => replica.read_index().await,
                LeaderRoute::There(_) | LeaderRoute::Remote(_) => shared.reads().index().await,
            };
            match found {
                Ok(index) => return Ok(index),
                Err(failed) => {
                    debug!(?failed, "a round of queries is asked again");
                    pause(&mut routes).await;
                }
            }
        }
    }

    /// Has a member answer a query, for a client without a replica.
    pub(crate) async fn query(
        shared: &Arc<GroupInner>,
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
            let route = or_unavailable(shared, usable(shared, &mut routes)).await??;
            match route.query(query.clone()).await {
                Ok(answered) => return Ok(answered),
                Err(failed) => {
                    debug!(?failed, "a query is asked again");
                    pause(&mut routes).await;
                }
            }
        }
    }

    /// The session, and the charter under which it was opened, if there is one.
    pub(crate) fn session(&self) -> Option<(CharterId, SessionId)> {
        lock(&self.session).id
    }

    /// Forgets a session that the group does not know.
    fn forget(&self, known: (CharterId, SessionId)) {
        let mut session = lock(&self.session);
        if session.id == Some(known) {
            *session = Session::default();
        }
    }

    /// A place in the session, which is opened if there is none. `None` if the leader did not open one.
    pub(crate) async fn place(
        shared: &Arc<GroupInner>,
        route: &LeaderRoute,
    ) -> Result<Option<SequenceSlot>, GroupError> {
        match shared.client().allocate(shared, route.charter_id()) {
            Some(place) => Ok(Some(place)),
            None => Self::open(shared, route).boxed().await,
        }
    }

    /// Opens a session, unless somebody else does just now; a place in it.
    async fn open(
        shared: &Arc<GroupInner>,
        route: &LeaderRoute,
    ) -> Result<Option<SequenceSlot>, GroupError> {
        let turn = shared.client().opening.clone().lock_owned().await;
        if let Some(place) = shared.client().allocate(shared, route.charter_id()) {
            return Ok(Some(place));
        }
        // Whoever gave the call up would leave a session behind that nobody knows.
        let (told, opened) = oneshot::channel();
        let (opening, way) = (shared.clone(), route.clone());
        shared.tasks().spawn(async move {
            let _turn = turn;
            let open = Item::Open {
                peer: opening.peer(),
            };
            let opened = way.submit(open).await;
            if let Ok((_, ItemReply::Opened(id))) = opened {
                *lock(&opening.client().session) = Session {
                    id: Some((way.charter_id(), id)),
                    ..Session::default()
                };
            }
            drop(told.send(opened));
        });
        match opened.await {
            Ok(Ok((_, ItemReply::Opened(_)))) => {
                Ok(shared.client().allocate(shared, route.charter_id()))
            }
            Ok(Ok((_, ItemReply::TooManySessions))) => Err(GroupError::Busy),
            Ok(Ok((_, ItemReply::Superseded))) => Err(GroupError::Superseded),
            // The network is shut down.
            Err(_) => Err(GroupError::Closed),
            Ok(_) => Ok(None),
        }
    }

    /// A place in a session that was opened.
    #[cfg(test)]
    pub(crate) fn opened(
        &self,
        shared: &Arc<GroupInner>,
        charter_id: CharterId,
        id: SessionId,
    ) -> Option<SequenceSlot> {
        lock(&self.session).id = Some((charter_id, id));
        self.allocate(shared, charter_id)
    }

    fn allocate(&self, shared: &Arc<GroupInner>, charter_id: CharterId) -> Option<SequenceSlot> {
        let mut session = lock(&self.session);
        let (known, id) = session.id.filter(|(known, _)| *known == charter_id)?;
        let sequence = session.next;
        // The window of the group is wider than what this node has under way, but for gaps.
        let lowest = session.unanswered.first().copied().unwrap_or(sequence);
        if sequence - lowest >= WINDOW {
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

/// Waits until this replica has applied as many entries as are committed, which `ask` finds out; returns how many.
///
/// A leader counts the first entry of its term before that is committed. If both are lost, the log of the next may be
/// shorter, and stay so. So it is asked again, and the smallest answer counts: each covers what was committed at first.
async fn caught_up<F>(shared: &GroupInner, ask: impl Fn() -> F) -> Result<u64, GroupError>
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
        let reached = or_unavailable(shared, shared.progress().reach(last));
        if let Ok(reached) = rt::timeout(ASK_AGAIN, reached).await {
            return reached.map(|()| least);
        }
    }
}

/// Waits for room, unless the log here cannot be opened, or this client is refused.
async fn acquire<'a>(
    shared: &GroupInner,
    room: &'a Semaphore,
    count: u32,
) -> Result<SemaphorePermit<'a>, GroupError> {
    if let Ok(permit) = room.try_acquire_many(count) {
        return Ok(permit);
    }
    let acquired = or_unavailable(shared, room.acquire_many(count));
    acquired.boxed().await?.map_err(|_| GroupError::Closed)
}

/// So many bytes of commands in kibibytes, all of which there are at most.
fn kib(bytes: usize) -> u32 {
    let kib = u32::try_from(bytes.div_ceil(1024));
    kib.unwrap_or(MAX_KIB).clamp(1, MAX_KIB)
}

/// The way to the leader, if there is one now.
pub(crate) fn known(
    routes: &mut watch::Receiver<Result<Option<LeaderRoute>, CloseReason>>,
) -> Option<LeaderRoute> {
    match &*routes.borrow_and_update() {
        Ok(Some(route)) => Some(route.clone()),
        Ok(None) | Err(_) => None,
    }
}

/// The way to the leader, once there is one.
pub(crate) async fn usable(
    shared: &GroupInner,
    routes: &mut watch::Receiver<Result<Option<LeaderRoute>, CloseReason>>,
) -> Result<LeaderRoute, GroupError> {
    let known = routes.wait_for(|route| !matches!(route, Ok(None))).await;
    match known.as_deref() {
        Ok(Ok(Some(route))) => Ok(route.clone()),
        Ok(Err(ended)) => Err(ended.error()),
        Ok(Ok(None)) | Err(_) => Err(shared.gone()),
    }
}

/// Waits for something, unless the log here cannot be opened, this client is refused, or there is no quorum and calls
/// are to fail fast. What is there already costs nothing.
pub(crate) async fn or_unavailable<T>(
    shared: &GroupInner,
    awaited: impl Future<Output = T>,
) -> Result<T, GroupError> {
    let shut = async {
        let mut status = shared.status().subscribe();
        let shut = |status: &GroupStatus| shared.is_shut(status);
        let known = status.wait_for(shut).await.ok();
        let lacks = known.and_then(|status| status.unavailable.clone());
        let Some(lacks) = lacks else {
            return pending().await;
        };
        shared.report_cause(rt::now());
        lacks
    };
    tokio::select! {
        biased;
        there = awaited => Ok(there),
        why = shut => Err(GroupError::Unavailable(why)),
    }
}

/// Waits for another way, or a moment.
pub(crate) async fn pause(routes: &mut watch::Receiver<Result<Option<LeaderRoute>, CloseReason>>) {
    // Either is a reason to try again.
    drop(rt::timeout(rt::jitter(RETRY), routes.changed()).await);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{id::PeerId, rt::Tasks};

    #[tokio::test(start_paused = true)]
    async fn replica_does_not_wait_for_an_entry_that_was_lost() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = GroupInner::new("g", PeerId::from_bytes([1; 32]), Vec::new(), &tasks);
        // What the leaders answer, one after the other, and how far the log is applied by then.
        for (answers, applied, expected) in [
            ([(9, 4), (4, 4), (4, 4)], 4, 5),
            ([(9, 4), (7, 5), (12, 7)], 7, 8),
        ] {
            let asked = std::sync::atomic::AtomicUsize::new(0);
            let ask = || {
                let asked = asked.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                let (committed, applied) = answers[asked];
                shared.progress().advance(applied);
                std::future::ready(Ok(Some(committed)))
            };
            assert_eq!(caught_up(&shared, ask).await.unwrap(), expected);
            assert_eq!(shared.progress().get(), Some(applied));
        }
    }

    #[tokio::test]
    async fn what_is_superseded_can_be_read() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = GroupInner::new("g", PeerId::from_bytes([1; 32]), Vec::new(), &tasks);
        shared.end(CloseReason::Superseded);
        let read = ClientSession::read(&shared).now_or_never();
        assert!(matches!(read, Some(Ok(()))), "{read:?}");
        // Nothing drives it any more that would keep the state.
        shared.end(CloseReason::Closed);
        let read = ClientSession::read(&shared).now_or_never();
        assert!(matches!(read, Some(Err(GroupError::Closed))), "{read:?}");
    }
}
