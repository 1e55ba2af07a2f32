//! Buffers the items that a consumer's sessions have received until the application reads them.
//!
//! Each producer has its own queue, bounded by the session's window. The queues are served
//! round-robin, so that a fast producer cannot starve a slow producer.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::task::AtomicWaker;
use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    metrics,
    rt::{self, Instant, Tasks, watch},
    schema::Plan,
    status::{self, Obstacle},
    wire::MAX_FRAME,
};
use mosaik_net::discovery::{Entry, TopicInfo};
use tracing::{info, warn};

use super::{
    job_tracker::{JobTracker, TICK},
    negotiation::Negotiation,
    receipts::{Receipts, Ticket},
    undecodable::Undecodable,
};
use crate::{
    consumed::ConsumedBytes,
    info::{ChannelInfo, ChannelState, Counters, Totals},
    proto::{
        fence::{Fence, Fences},
        receipt::{KeyLimit, Outcome},
        subscription::{Filter, Position, Preferences},
        turns::Turns,
    },
    subscribers::{Status, Subscriber},
    topic::Topic,
};

/// Maximum number of departed producers whose positions are kept. Gaps of evicted producers are not
/// reported.
const MAX_GONE: usize = 4096;
/// The number of producers that stay in a position after they were lost and replaced. They may return.
const KEPT_LOST: usize = 4;
/// Overhead per queued item, in bytes, which counts against the window.
const ITEM_COST: u64 = 128;
/// Batches smaller than this, in bytes, are merged into the previous item.
const SMALL: usize = 1024;
/// Maximum size of a merged item, in bytes.
const GATHERED: usize = 4096;

/// The state shared by a consumer's handle and its sessions.
#[derive(Debug)]
pub(crate) struct ReceiveQueue {
    topic: Arc<Topic>,
    /// Identifies the consumer within its peer, across reconnects.
    id: u64,
    /// Bytes that each producer may send ahead.
    window: u64,
    refused: Option<String>,
    filter: Filter,
    preferences: Preferences,
    /// Set for a worker.
    tracker: Option<Arc<JobTracker>>,
    /// The number of messages that were dropped for their fencing token.
    fenced: AtomicU64,
    /// The greatest fencing token that is known. Messages with that token need no look at `fences`.
    fence: AtomicU64,
    fences: Mutex<Fences>,
    /// Whether a warning has said that a history lacked keys for this consumer.
    has_logged_history: AtomicBool,
    pub(crate) totals: Arc<Totals>,
    pub(crate) undecodable: Undecodable,
    created: Instant,
    /// Locked before `state`.
    turns: Mutex<Turns>,
    state: Mutex<State>,
    waker: AtomicWaker,
    status: watch::Sender<Status>,
}

#[derive(Debug, Default)]
struct State {
    sources: VecMap<PeerId, Source>,
    /// Sources with queued items, in round-robin order.
    turns: VecDeque<PeerId>,
    /// Departed producers, oldest first. An unreachable producer may return, and the gap must then
    /// be reported.
    gone: VecDeque<DepartedProducer>,
    /// The producers with a saved position that have not been subscribed to yet.
    restored: BTreeSet<PeerId>,
    closed: bool,
}

/// The resume state of a departed producer.
#[derive(Debug)]
struct DepartedProducer {
    peer: PeerId,
    position: Position,
    negotiation: Negotiation,
    may_have_missed: bool,
    /// Whether positions leave the producer out, because it was reported as gone or has a successor.
    is_retired: bool,
}

#[derive(Debug)]
struct Source {
    queue: VecDeque<Queued>,
    /// Whether the source is listed in `State::turns`.
    has_turn: bool,
    position: Option<Position>,
    /// The negotiation of the subscription that reached `position`.
    negotiation: Negotiation,
    /// True until the producer confirms that no messages follow `position`.
    may_have_missed: bool,
    received: u64,
    consumed_bytes: Arc<ConsumedBytes>,
    state: ChannelState,
    /// The kind of the latest refusal.
    obstacle: Obstacle,
    /// When a batch last arrived with no earlier message unread.
    caught_up: Option<Instant>,
    counters: Arc<Counters>,
    /// Whether the options of the latest producer let a slow consumer miss messages.
    allows_gaps: bool,
    /// Whether the source's session has ended.
    ended: bool,
    /// Whether the producer was reported as gone.
    is_retired: bool,
}

/// An item, with the producer's position before and after it.
#[derive(Debug)]
struct Queued {
    item: Item,
    from: Option<Position>,
    to: Option<Position>,
}

#[derive(Debug)]
pub(crate) enum Taken {
    Item(Delivery),
    /// The queue is empty for now.
    Nothing,
    /// The queue is empty and closed.
    Closed,
}

/// An item and the producer that it came from.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) peer: PeerId,
    pub(crate) consumed_bytes: Arc<ConsumedBytes>,
    pub(crate) item: Item,
    /// The position before the item.
    pub(crate) from: Option<Position>,
    /// Whether the producer's options let a slow consumer miss messages.
    pub(crate) allows_gaps: bool,
}

/// The initial state of a subscription.
#[derive(Debug)]
pub(crate) struct Start {
    pub(crate) consumed_bytes: Arc<ConsumedBytes>,
    pub(crate) counters: Arc<Counters>,
    /// The position to resume from.
    pub(crate) position: Option<Position>,
    /// Bytes of the window already in use.
    pub(crate) held: u64,
    /// A time before the producer gets the request.
    pub(crate) began: Instant,
}

/// An entry in a source's queue.
#[derive(Debug)]
pub(crate) enum Item {
    Datums(Records, Envelope),
    /// The number of messages that the producer skipped.
    Lagged(u64),
    /// The number of past messages that the history had dropped before this consumer began.
    Forgotten(u64),
    /// The producer connected.
    Joined,
    /// The producer disconnected.
    Left,
    /// A turn or the epoch of a saved position has ended, at an unknown length.
    Restarted,
    /// The producer's history ends here.
    HistoryEnd,
    /// The next gap may hide the last change of a key.
    HistoryIncomplete,
    /// The producer waits until this worker asks for a job again.
    Revoked(Arc<Receipts>),
}

/// The facts that are needed to read records.
#[derive(Debug, Default)]
pub(crate) struct Envelope {
    /// Set if the producer's type differs.
    pub plan: Option<Arc<Plan>>,
    pub(crate) fence: Fence,
    /// Set if the record is a job.
    pub job: Option<Ticket>,
}

/// Whole message records.
#[derive(Debug)]
pub(crate) enum Records {
    /// One batch as received, without copying.
    Whole(Bytes),
    /// Several small batches copied into one buffer.
    Gathered(Vec<u8>),
}

impl ReceiveQueue {
    pub(crate) fn new(topic: Arc<Topic>, window: u64, refused: Option<String>) -> Self {
        Self {
            topic,
            id: rt::random_u64(),
            window,
            refused,
            filter: Filter::All,
            preferences: Preferences::default(),
            tracker: None,
            fenced: AtomicU64::new(0),
            fence: AtomicU64::new(0),
            fences: Mutex::default(),
            has_logged_history: AtomicBool::new(false),
            totals: Arc::default(),
            undecodable: Undecodable::default(),
            created: rt::now(),
            turns: Mutex::default(),
            state: Mutex::default(),
            waker: AtomicWaker::new(),
            status: watch::Sender::default(),
        }
    }

    /// Sets the messages to ask for, and the saved positions to resume from.
    pub(crate) fn selecting(
        self,
        filter: Filter,
        preferences: Preferences,
        key_limit: Option<KeyLimit>,
        saved: &[(PeerId, Position)],
    ) -> Self {
        for &(peer, position) in saved {
            self.turns().joined(peer, position.epoch, Duration::ZERO);
        }
        let mut state = self.state();
        for &(peer, position) in saved.iter().rev().take(MAX_GONE) {
            state.restored.insert(peer);
            state.gone.push_front(DepartedProducer {
                peer,
                position,
                negotiation: Negotiation::default(),
                may_have_missed: true,
                is_retired: false,
            });
        }
        drop(state);
        let tracker = match &filter {
            Filter::Share { terms, .. } => Some(Arc::new(JobTracker::new(*terms, key_limit))),
            _ => None,
        };
        Self {
            filter,
            preferences,
            tracker,
            ..self
        }
    }

    pub(crate) fn preferences(&self) -> Preferences {
        self.preferences
    }

    /// The name of a worker's share.
    pub(crate) fn share(&self) -> Option<&str> {
        match &self.filter {
            Filter::Share { name, .. } => Some(name),
            _ => None,
        }
    }

    pub(crate) fn tracker(&self) -> Option<&Arc<JobTracker>> {
        self.tracker.as_ref()
    }

    /// Drains a worker, whose subscriptions end with `sessions`.
    pub(crate) async fn drain(&self, sessions: &Tasks) {
        if let Some(tracker) = &self.tracker {
            tracker.begin_drain();
            self.hand_back(tracker);
            self.waker.wake();
            tracker.finish_drain(sessions).await;
            self.close();
        }
    }

    /// Watches the jobs of a worker. Runs until it is dropped.
    pub(crate) async fn watch_jobs(&self, tracker: &JobTracker) {
        loop {
            tracker.arrived().await;
            let mut is_at_work = true;
            while is_at_work {
                rt::sleep(TICK).await;
                let has_jobs = self.has_jobs();
                is_at_work = tracker.check(&self.topic.name, rt::now(), has_jobs);
                tracker.wake_unleased();
                self.hand_back(tracker);
                if has_jobs {
                    // If the job tracker withholds the jobs, a waiting application asks again, and so does not seem busy.
                    self.wake();
                }
            }
        }
    }

    /// Hands the unseen jobs back if the worker has paused.
    fn hand_back(&self, tracker: &JobTracker) {
        for peer in tracker.paused_producers() {
            self.drop_jobs(peer);
        }
    }

    /// Describes the topic if a peer produces it, or has open jobs for this worker.
    pub(crate) fn offer_in<'a>(&self, entry: &'a Entry) -> Option<&'a TopicInfo> {
        let jobs = || {
            self.tracker
                .as_ref()
                .and_then(|_| entry.open_jobs(&self.topic.name))
        };
        entry.produces(self.topic.id).or_else(jobs)
    }

    /// Counts messages that were dropped for their fencing token, and warns about the first ones.
    pub(crate) fn count_fenced(&self, peer: PeerId, token: u64, dropped: u64) {
        metrics::fenced(dropped);
        if self.fenced.fetch_add(dropped, Ordering::Relaxed) == 0 {
            let topic = &self.topic.name;
            let peer = peer.short();
            let known = self.fence();
            warn!(topic, %peer, token, known, "dropping the messages of a producer with a smaller fencing token");
        }
    }

    pub(crate) fn fenced(&self) -> u64 {
        self.fenced.load(Ordering::Relaxed)
    }

    /// Queues the report that a producer's history lacks keys, and warns about the first one.
    pub(crate) fn report_incomplete_history(&self, peer: PeerId) {
        if !self.has_logged_history.swap(true, Ordering::Relaxed) {
            let topic = &self.topic.name;
            let peer = peer.short();
            warn!(topic, %peer, "a consumer may have missed the last value or the deletion of a key; raise `history_bytes`");
        }
        self.deliver(peer, 0, Item::HistoryIncomplete);
    }

    /// Whether a producer of the saved position has been neither reached nor reported as gone.
    pub(crate) fn awaits_saved_producers(&self) -> bool {
        !self.state().restored.is_empty()
    }

    /// Whether the consumer has no position for this producer.
    pub(crate) fn is_new(&self, peer: &PeerId) -> bool {
        let state = self.state();
        !state.sources.contains_key(peer) && state.gone.iter().all(|gone| gone.peer != *peer)
    }

    /// Reports the saved producers that `is_gone`, unless a session is trying to reach them.
    pub(crate) fn report_gone(&self, is_gone: impl Fn(&PeerId) -> bool) {
        let restored = self.state().restored.clone();
        for peer in restored.into_iter().filter(is_gone) {
            let mut state = self.state();
            if !state.sources.contains_key(&peer) {
                state.revive(peer).ended = true;
                state.report_gone(peer);
            }
        }
        self.waker.wake();
    }

    pub(crate) fn turns(&self) -> MutexGuard<'_, Turns> {
        rt::lock(&self.turns)
    }

    /// The time since the consumer was created.
    pub(crate) fn age(&self) -> Duration {
        self.created.elapsed()
    }

    /// The position after the last message that has arrived from `peer`.
    pub(crate) fn position_at(&self, peer: &PeerId) -> Option<Position> {
        let state = self.state();
        let gone = || Some(state.gone.iter().find(|gone| gone.peer == *peer)?.position);
        state
            .sources
            .get(peer)
            .and_then(|source| source.position)
            .or_else(gone)
    }

    /// Reports a turn of each of these peers, whose length the consumer could not learn.
    pub(crate) fn report_unknown_gaps(&self, peers: &[PeerId]) {
        for peer in peers {
            info!(topic = self.topic.name, peer = %peer.short(), "a consumer may have missed messages of an earlier leader");
            self.report_turn(*peer, Item::Restarted);
        }
    }

    /// Reports a turn of which the consumer has received nothing.
    pub(crate) fn report_missed_turn(&self, peer: PeerId, missed: u64) {
        if missed > 0 {
            metrics::missed(missed);
            self.totals.missed.fetch_add(missed, Ordering::Relaxed);
            self.report_turn(peer, Item::Lagged(missed));
        }
    }

    /// Queues an event that leaves the position alone. The peer may have no session.
    fn report_turn(&self, peer: PeerId, item: Item) {
        let mut state = self.state();
        if !state.sources.contains_key(&peer) {
            state.revive(peer).ended = true;
        }
        state.enqueue(peer, 0, item);
        drop(state);
        self.waker.wake();
    }

    /// Registers the task that new items and the start of a drain wake.
    pub(crate) fn register(&self, cx: &Context<'_>) {
        self.waker.register(cx.waker());
    }

    /// Wakes the application, because a queued job may have become free to start.
    pub(crate) fn wake(&self) {
        self.waker.wake();
    }

    /// Whether a worker continues to read with `held` bytes in a full window, because its lease follows the jobs.
    /// A producer that keeps to its credit stays below this limit.
    pub(crate) fn has_room_for_lease(&self, held: u64) -> bool {
        self.tracker.as_ref().is_some_and(|tracker| {
            held.saturating_sub(self.window)
                < 2 * MAX_FRAME as u64 + ITEM_COST * u64::from(tracker.prefetch())
        })
    }

    pub(crate) fn filter(&self) -> &Filter {
        &self.filter
    }

    #[inline]
    pub(crate) fn fence(&self) -> u64 {
        self.fence.load(Ordering::Acquire)
    }

    /// Whether the consumer drops the messages with this token.
    #[inline]
    pub(crate) fn is_fenced(&self, fence: Fence) -> bool {
        fence.token < self.fence() && self.fences().outrank(fence)
    }

    pub(crate) fn raise_fence(&self, fence: Fence) {
        self.fences().raise(fence);
        self.fence.fetch_max(fence.token, Ordering::AcqRel);
    }

    pub(crate) fn fences(&self) -> MutexGuard<'_, Fences> {
        rt::lock(&self.fences)
    }

    /// The position before the first queued message or gap of each producer, departed producers first.
    pub(crate) fn positions(&self) -> Vec<(PeerId, Position)> {
        let state = self.state();
        let sources = state.sources.iter().filter_map(|(peer, source)| {
            let unread = source.queue.iter().find(|queued| {
                !matches!(queued.item, Item::Joined | Item::Left | Item::HistoryEnd)
            });
            if source.is_retired && unread.is_none() {
                return None;
            }
            Some((*peer, unread.map_or(source.position, |queued| queued.from)?))
        });
        state
            .gone
            .iter()
            .filter(|gone| !gone.is_retired)
            .map(|gone| (gone.peer, gone.position))
            .chain(sources)
            .collect()
    }

    /// Advances the position over messages that the consumer has not asked for.
    pub(crate) fn skip(&self, peer: PeerId, count: u64) {
        let mut state = self.state();
        // A closed queue discards messages, so its position must not pass them.
        if !state.closed {
            state.source(peer).advance(count);
        }
    }

    /// Whether the application has not taken a job that has arrived.
    pub(crate) fn has_jobs(&self) -> bool {
        let state = self.state();
        let mut queued = state.sources.values().flat_map(|source| &source.queue);
        queued.any(|queued| queued.job().is_some())
    }

    /// Removes the queued jobs of a producer, and hands them back.
    pub(crate) fn drop_jobs(&self, peer: PeerId) {
        self.drop_jobs_if(peer, |_| true);
    }

    /// Like `drop_jobs`, for the jobs whose sequence number `is_chosen`.
    pub(crate) fn drop_jobs_if(&self, peer: PeerId, is_chosen: impl Fn(u64) -> bool) {
        let mut state = self.state();
        let Some(source) = state.sources.get_mut(&peer) else {
            return;
        };
        source.queue.retain(|queued| match &queued.item {
            Item::Datums(records, Envelope { job: Some(job), .. }) if is_chosen(job.header.seq) => {
                source.consumed_bytes.take(records.as_slice().len());
                job.give_back(Outcome::Unseen);
                false
            }
            _ => true,
        });
    }

    pub(crate) fn topic(&self) -> &Arc<Topic> {
        &self.topic
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn window(&self) -> u64 {
        self.window
    }

    pub(crate) fn refused(&self) -> Option<&str> {
        self.refused.as_deref()
    }

    pub(crate) fn status(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    /// Prepares a subscription to `peer`, restoring its position if it departed earlier.
    pub(crate) fn begin(&self, peer: PeerId) -> Start {
        let mut state = self.state();
        let source = state.revive(peer);
        source.ended = false;
        Start {
            consumed_bytes: source.consumed_bytes.clone(),
            counters: source.counters.clone(),
            position: source.position,
            held: source.held(),
            began: rt::now(),
        }
    }

    /// Records that the subscription was accepted at `position`, after a gap of `missed` messages.
    pub(crate) fn joined(&self, peer: PeerId, position: Position, missed: u64) {
        {
            let mut state = self.state();
            let is_restored = state.restored.remove(&peer);
            let source = state.source(peer);
            if is_restored
                && source
                    .position
                    .is_some_and(|saved| saved.epoch != position.epoch)
            {
                state.enqueue(peer, 0, Item::Restarted);
            }
            if state.source(peer).position.is_none() {
                state.retire_predecessor();
            }
            let source = state.source(peer);
            source.state = ChannelState::Connected;
            source.is_retired = false;
            source.position = Some(Position {
                next: position.next.saturating_sub(missed),
                ..position
            });
            source.may_have_missed = true;
            state.enqueue(peer, 0, Item::Joined);
            state.miss(peer, missed);
        }
        self.refresh();
    }

    pub(crate) fn set_allows_gaps(&self, peer: PeerId, allows_gaps: bool) {
        self.state().source(peer).allows_gaps = allows_gaps;
    }

    pub(crate) fn set_negotiation(&self, peer: PeerId, negotiation: Negotiation) {
        self.state().source(peer).negotiation = negotiation;
    }

    /// The negotiation of the last subscription, if its producer may still have messages.
    pub(crate) fn unfinished_negotiation(&self, peer: PeerId) -> Option<Negotiation> {
        let state = self.state();
        let source = state.sources.get(&peer)?;
        source.may_have_missed.then(|| source.negotiation.clone())
    }

    /// Records that the producer's epoch ended `missed` messages after the current position.
    pub(crate) fn epoch_ended(&self, peer: PeerId, missed: u64) {
        {
            let mut state = self.state();
            let source = state.source(peer);
            source.may_have_missed = false;
            state.restored.remove(&peer);
            state.miss(peer, missed);
        }
        self.waker.wake();
    }

    /// Records that the producer has no more messages, or no longer knows the epoch.
    pub(crate) fn mark_complete(&self, peer: PeerId) {
        let mut state = self.state();
        state.source(peer).may_have_missed = false;
        state.report_gone(peer);
        self.waker.wake();
    }

    /// Departed producers that may still have messages or a gap to report.
    pub(crate) fn may_have_missed(&self) -> Vec<PeerId> {
        let state = self.state();
        let may_have_missed = state.gone.iter().filter(|gone| gone.may_have_missed);
        may_have_missed.map(|gone| gone.peer).collect()
    }

    /// Whether the producer may still have messages or a gap to report.
    pub(crate) fn may_have_missed_from(&self, peer: PeerId) -> bool {
        let state = self.state();
        let mut gone = state.gone.iter();
        let source = state.sources.get(&peer);
        source.is_some_and(|source| source.may_have_missed)
            || gone.any(|gone| gone.peer == peer && gone.may_have_missed)
    }

    /// Queues a batch or a gap, and advances the position by `count` messages.
    pub(crate) fn deliver(&self, peer: PeerId, count: u64, item: Item) {
        {
            let mut state = self.state();
            let source = state.source(peer);

            if let Item::Datums(records, _) = &item {
                let records = records.as_slice();
                if source.lag() == 0 {
                    source.caught_up = Some(rt::now());
                }
                source.received += records.len() as u64;
                source.counters.add(count, records.len());
                self.totals.received.add(count, records.len());
            } else if let Item::Lagged(missed) | Item::Forgotten(missed) = item {
                self.totals.missed.fetch_add(missed, Ordering::Relaxed);
            }
            state.enqueue(peer, count, item);
        }
        self.waker.wake();
    }

    /// Bytes of the window that the peer's items take up.
    pub(crate) fn held(&self, peer: PeerId) -> u64 {
        self.state().sources.get(&peer).map_or(0, Source::held)
    }

    /// Moves the source to the disconnected state `next`. Returns whether the source was connected.
    pub(crate) fn left(&self, peer: PeerId, next: ChannelState) -> bool {
        let was_connected = {
            let mut state = self.state();
            let source = state.source(peer);
            let was_connected = source.state == ChannelState::Connected;
            source.state = next;
            if was_connected {
                state.enqueue(peer, 0, Item::Left);
            }
            was_connected
        };
        self.refresh();
        was_connected
    }

    /// Records that the session with `peer` ended. The source is removed once its queue is empty.
    pub(crate) fn end(&self, peer: PeerId) {
        let mut state = self.state();
        if let Some(source) = state.sources.get_mut(&peer) {
            source.ended = true;
            if source.queue.is_empty() {
                state.forget(peer);
            }
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state().closed
    }

    /// Closes the queue. Queued items stay readable, and later items are discarded.
    pub(crate) fn close(&self) {
        self.state().closed = true;
        self.refresh();
    }

    /// The next item, or `None` once closed and empty.
    pub(crate) fn poll_item(&self, cx: &mut Context<'_>) -> Poll<Option<Delivery>> {
        match self.take() {
            Taken::Nothing => self.waker.register(cx.waker()),
            Taken::Item(item) => return Poll::Ready(Some(item)),
            Taken::Closed => return Poll::Ready(None),
        }
        match self.take() {
            Taken::Nothing => Poll::Pending,
            Taken::Item(item) => Poll::Ready(Some(item)),
            Taken::Closed => Poll::Ready(None),
        }
    }

    /// Pops the next item without waiting. Passes over the producers whose next job must not start yet.
    pub(crate) fn take(&self) -> Taken {
        let mut state = self.state();
        let mut withheld = 0;
        while withheld < state.turns.len()
            && let Some(peer) = state.turns.pop_front()
        {
            let Some(source) = state.sources.get_mut(&peer) else {
                continue;
            };
            let Some(at) = self.next_in(&source.queue) else {
                state.turns.push_back(peer);
                withheld += 1;
                continue;
            };
            let item = source.queue.remove(at);
            source.has_turn = !source.queue.is_empty();
            let consumed_bytes = source.consumed_bytes.clone();
            let ended = source.ended;
            let allows_gaps = source.allows_gaps;
            if !item
                .as_ref()
                .is_some_and(|queued| matches!(queued.item, Item::Datums(..)))
            {
                // An event frees window space immediately. Records free it as they are consumed.
                consumed_bytes.wake();
            }
            if source.has_turn {
                state.turns.push_back(peer);
            } else if ended {
                state.forget(peer);
            }
            if let Some(Queued { item, from, .. }) = item {
                return Taken::Item(Delivery {
                    peer,
                    consumed_bytes,
                    item,
                    from,
                    allows_gaps,
                });
            }
        }
        if state.closed {
            Taken::Closed
        } else {
            Taken::Nothing
        }
    }

    /// The position of the item to take from a producer's queue, or `None` if a worker's jobs must wait.
    fn next_in(&self, queue: &VecDeque<Queued>) -> Option<usize> {
        let Some(tracker) = self.tracker.as_ref().filter(|_| !queue.is_empty()) else {
            return Some(0);
        };
        let at = tracker.first_unblocked(queue.iter().map(Queued::job))?;
        let is_admitted = |job| tracker.admits(job, &self.totals.suspect_lock);
        queue[at].job().is_none_or(is_admitted).then_some(at)
    }

    /// Waits until the peer's records take up less than the window.
    pub(crate) async fn has_room(&self, peer: PeerId) {
        loop {
            let consumed_bytes = {
                let state = self.state();
                match state.sources.get(&peer) {
                    Some(source) => source.consumed_bytes.clone(),
                    None => return,
                }
            };
            consumed_bytes.watch();
            if self.held(peer) < self.window {
                return;
            }
            consumed_bytes.woken().await;
        }
    }

    pub(crate) fn channels(&self) -> Vec<ChannelInfo> {
        let state = self.state();
        let info = |(peer, source): (&PeerId, &Source)| ChannelInfo {
            peer: *peer,
            state: source.state.clone(),
            datums: source.counters.datums(),
            bytes: source.counters.bytes(),
            lag: source.lag(),
            rtt: source.counters.rtt(),
            is_tcp: source.counters.is_tcp(),
        };
        state.sources.iter().map(info).collect()
    }

    /// Records why the peer's subscription was refused.
    pub(crate) fn set_obstacle(&self, peer: PeerId, obstacle: Obstacle) {
        self.state().source(peer).obstacle = obstacle;
    }

    /// The kind of the latest refusal of the peer's subscription.
    pub(crate) fn obstacle(&self, peer: &PeerId) -> Obstacle {
        let state = self.state();
        state
            .sources
            .get(peer)
            .map_or(Obstacle::Other, |source| source.obstacle)
    }

    /// The channels, as a node's status shows them.
    pub(crate) fn report(&self) -> Vec<status::Channel> {
        let channel = |(peer, source): (&PeerId, &Source)| {
            let behind = source.caught_up.filter(|_| source.lag() > 0);
            status::Channel {
                peer: *peer,
                is_connected: source.state == ChannelState::Connected,
                missing: source.state.missing(*peer, source.obstacle),
                datums: source.counters.datums(),
                lag: source.lag(),
                holds_back: false,
                behind_ms: behind.map_or(0, |since| since.elapsed().as_millis() as u64),
                non_exhaustive: (),
            }
        };
        let state = self.state();
        let sources = state
            .sources
            .iter()
            .filter(|(_, source)| !source.ended || source.lag() > 0);
        sources.map(channel).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        rt::lock(&self.state)
    }

    fn refresh(&self) {
        let state = self.state();
        let connected = |s: &Source| s.state == ChannelState::Connected && !state.closed;
        let connected = state.sources.iter().filter(|(_, s)| connected(s));
        let subscribers: Vec<_> = connected
            .map(|(peer, _)| Subscriber { peer: *peer })
            .collect();
        let status = Status {
            online: !subscribers.is_empty(),
            subscribers,
        };
        self.status.send_if_changed(status);
        drop(state);
        self.waker.wake();
    }
}

impl State {
    fn source(&mut self, peer: PeerId) -> &mut Source {
        self.sources.entry(peer).or_insert_with(|| Source {
            queue: VecDeque::new(),
            has_turn: false,
            position: None,
            negotiation: Negotiation::default(),
            may_have_missed: false,
            received: 0,
            consumed_bytes: Arc::default(),
            state: ChannelState::Connecting,
            obstacle: Obstacle::Other,
            caught_up: None,
            counters: Arc::default(),
            allows_gaps: false,
            ended: false,
            is_retired: false,
        })
    }

    /// Returns the source of a peer, with the peer's resume state if it has departed.
    fn revive(&mut self, peer: PeerId) -> &mut Source {
        let returned = self.gone.iter().position(|gone| gone.peer == peer);
        let returned = returned.and_then(|at| self.gone.remove(at));
        let source = self.source(peer);
        if let (None, Some(returned)) = (source.position, returned) {
            source.position = Some(returned.position);
            source.negotiation = returned.negotiation;
            source.may_have_missed = returned.may_have_missed;
            source.is_retired = returned.is_retired;
        }
        source
    }

    /// Queues `Restarted` if the peer is a saved producer that was never reached.
    fn report_gone(&mut self, peer: PeerId) {
        if self.restored.remove(&peer) {
            self.retire(peer);
        }
    }

    /// Queues `Restarted`. The producer leaves the position once the application has read that event.
    fn retire(&mut self, peer: PeerId) {
        self.source(peer).is_retired = true;
        self.enqueue(peer, 0, Item::Restarted);
    }

    /// Takes a departed producer out of the position, because a new producer has come. So a producer that
    /// restarts with a new key does not make the position grow. A producer that may have had more messages is
    /// reported first, because no later `resume` can report it.
    fn retire_predecessor(&mut self) {
        let is_kept =
            |gone: &&mut DepartedProducer| !gone.is_retired && !self.restored.contains(&gone.peer);
        let mut kept: Vec<_> = self.gone.iter_mut().filter(is_kept).collect();
        if let Some(finished) = kept.iter_mut().find(|gone| !gone.may_have_missed) {
            finished.is_retired = true;
        } else if kept.len() > KEPT_LOST {
            let oldest = kept[0].peer;
            self.revive(oldest).ended = true;
            self.retire(oldest);
        }
    }

    /// Removes an ended, empty source and keeps only its resume state.
    fn forget(&mut self, peer: PeerId) {
        let Some(source) = self.sources.remove(&peer) else {
            return;
        };
        if let Some(position) = source.position {
            if self.gone.len() == MAX_GONE {
                self.gone.pop_front();
            }
            self.gone.push_back(DepartedProducer {
                peer,
                position,
                negotiation: source.negotiation,
                may_have_missed: source.may_have_missed,
                is_retired: source.is_retired,
            });
        }
    }

    fn miss(&mut self, peer: PeerId, missed: u64) {
        if missed > 0 {
            metrics::missed(missed);
            self.enqueue(peer, missed, Item::Lagged(missed));
        }
    }

    /// Queues an item that stands for `count` messages.
    fn enqueue(&mut self, peer: PeerId, count: u64, item: Item) {
        if self.closed {
            return;
        }
        let source = self.source(peer);
        let from = source.position;
        source.advance(count);
        source.queue.push_back(Queued {
            item,
            from,
            to: source.position,
        });
        source.fold();
        if !source.has_turn && !source.queue.is_empty() {
            source.has_turn = true;
            self.turns.push_back(peer);
        }
    }
}

impl Source {
    fn advance(&mut self, count: u64) {
        if let Some(position) = &mut self.position {
            position.next = position.next.saturating_add(count);
        }
    }

    /// Bytes of records received but not yet consumed.
    fn lag(&self) -> u64 {
        self.received.saturating_sub(self.consumed_bytes.consumed())
    }

    /// Bytes of the window in use.
    fn held(&self) -> u64 {
        self.lag() + ITEM_COST * self.queue.len().saturating_sub(1) as u64
    }

    /// Compacts the end of the queue, so that an unread queue stays short. Merges adjacent gaps and
    /// small batches, and drops a `Joined`/`Left` pair with no messages in between.
    fn fold(&mut self) {
        if self
            .queue
            .back()
            .is_some_and(|last| matches!(last.item, Item::Left))
        {
            let left = self.queue.pop_back();
            let gap = self
                .queue
                .pop_back_if(|last| matches!(last.item, Item::Lagged(_)));
            let visit = self
                .queue
                .pop_back_if(|last| matches!(last.item, Item::Joined));
            self.queue.extend(gap);
            if visit.is_none() {
                self.queue.extend(left);
            }
        }
        if let Some(last) = self.queue.pop_back()
            && let Some(last) = match self.queue.back_mut() {
                Some(before) => before.absorb(last),
                None => Some(last),
            }
        {
            self.queue.push_back(last);
        }
    }
}

impl Queued {
    fn job(&self) -> Option<&Ticket> {
        match &self.item {
            Item::Datums(_, envelope) => envelope.job.as_ref(),
            _ => None,
        }
    }

    /// Merges `next` into this item, or returns `next` if that is not possible.
    fn absorb(&mut self, next: Self) -> Option<Self> {
        let rest = match (&mut self.item, next.item) {
            (Item::Lagged(missed), Item::Lagged(more)) => {
                *missed = missed.saturating_add(more);
                None
            }
            // A `Joined` item separates subscriptions, so adjacent records have the same plan and token.
            (Item::Datums(records, _), Item::Datums(more, envelope))
                if self.to == next.from && envelope.job.is_none() =>
            {
                records
                    .absorb(more)
                    .map(|more| Item::Datums(more, envelope))
            }
            (_, item) => Some(item),
        };
        if rest.is_none() {
            self.to = next.to;
        }
        rest.map(|item| Self {
            item,
            from: next.from,
            to: next.to,
        })
    }
}

impl Records {
    pub(crate) fn into_bytes(self) -> Bytes {
        match self {
            Self::Whole(bytes) => bytes,
            Self::Gathered(bytes) => bytes.into(),
        }
    }

    fn as_slice(&self) -> &[u8] {
        match self {
            Self::Whole(bytes) => bytes,
            Self::Gathered(bytes) => bytes,
        }
    }

    /// Appends `more` if it is small enough, and returns it otherwise.
    fn absorb(&mut self, more: Self) -> Option<Self> {
        let len = self.as_slice().len();
        let added = more.as_slice().len();
        if added >= SMALL || len + added > GATHERED {
            return Some(more);
        }
        match self {
            Self::Gathered(bytes) => bytes.extend_from_slice(more.as_slice()),
            Self::Whole(bytes) if len < SMALL => {
                *self = Self::Gathered([&bytes[..], more.as_slice()].concat());
            }
            Self::Whole(_) => return Some(more),
        }
        None
    }
}

impl From<Bytes> for Records {
    fn from(bytes: Bytes) -> Self {
        Self::Whole(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn receive_queue() -> (ReceiveQueue, PeerId) {
        let topic = Arc::new(Topic::raw("test"));
        (
            ReceiveQueue::new(topic, 100, None),
            PeerId::from_bytes([1; 32]),
        )
    }

    fn datums(records: &'static [u8]) -> Item {
        Item::Datums(Bytes::from_static(records).into(), Envelope::default())
    }

    fn at(next: u64) -> Position {
        Position { epoch: 1, next }
    }

    fn all(receive_queue: &ReceiveQueue) -> Vec<String> {
        let mut items = vec![];
        while let Taken::Item(delivery) = receive_queue.take() {
            items.push(match delivery.item {
                Item::Datums(records, _) => format!("{:?}", records.into_bytes()),
                item => format!("{item:?}"),
            });
        }
        items
    }

    #[test]
    fn flapping_producer_does_not_fill_queue() {
        let (receive_queue, peer) = receive_queue();
        receive_queue.begin(peer);
        receive_queue.joined(peer, at(0), 0);
        receive_queue.left(peer, ChannelState::Reconnecting);
        assert_eq!(all(&receive_queue), Vec::<String>::new());
        receive_queue.joined(peer, at(0), 0);
        receive_queue.deliver(peer, 1, datums(b"x"));
        receive_queue.left(peer, ChannelState::Reconnecting);
        for round in 0..1_000 {
            receive_queue.joined(peer, at(round), 2);
            receive_queue.left(peer, ChannelState::Reconnecting);
        }
        assert_eq!(
            all(&receive_queue),
            ["Joined", "b\"x\"", "Left", "Lagged(2000)"]
        );
    }

    #[test]
    fn departed_producer_keeps_position() {
        let (receive_queue, peer) = receive_queue();
        receive_queue.begin(peer);
        receive_queue.joined(peer, at(7), 0);
        receive_queue.left(peer, ChannelState::Reconnecting);
        all(&receive_queue);
        receive_queue.end(peer);
        assert!(receive_queue.channels().is_empty());
        assert_eq!(receive_queue.begin(peer).position, Some(at(7)));
    }

    #[test]
    fn lost_producer_leaves_position_only_with_a_report() {
        let (receive_queue, _) = receive_queue();
        let mut reported = 0;
        for count in 1..20 {
            let peer = PeerId::from_bytes([count; 32]);
            receive_queue.begin(peer);
            receive_queue.joined(peer, at(0), 0);
            assert_eq!(
                receive_queue.positions().len() + reported,
                usize::from(count)
            );
            receive_queue.left(peer, ChannelState::Reconnecting);
            receive_queue.end(peer);
            reported += all(&receive_queue)
                .iter()
                .filter(|item| *item == "Restarted")
                .count();
            assert!(receive_queue.positions().len() <= KEPT_LOST + 1);
        }
    }

    #[test]
    fn late_consumption_counts_for_old_source() {
        let (receive_queue, peer) = receive_queue();
        receive_queue.begin(peer);
        receive_queue.joined(peer, at(0), 0);
        receive_queue.deliver(peer, 1, datums(b"x"));
        receive_queue.left(peer, ChannelState::Reconnecting);
        receive_queue.end(peer);
        let mut byte_counters = vec![];
        while let Taken::Item(delivery) = receive_queue.take() {
            byte_counters.push(delivery.consumed_bytes);
        }
        let start = receive_queue.begin(peer);
        byte_counters[0].take(1);
        assert_eq!((start.consumed_bytes.consumed(), start.held), (0, 0));
    }

    #[test]
    fn unread_items_are_bounded_by_window() {
        let (receive_queue, peer) = receive_queue();
        receive_queue.begin(peer);
        receive_queue.joined(peer, at(0), 0);
        // Deliver single messages, then alternate them with gaps as a faulty producer might.
        let mut count = 0;
        while receive_queue.held(peer) < 100_000 {
            receive_queue.deliver(peer, 1, datums(b"12345"));
            count += 1;
        }
        let items = receive_queue.state().sources[&peer].queue.len();
        assert!(count > 15_000 && items < 50, "{count} in {items} items");
        let mut alternating = 0;
        while receive_queue.held(peer) < 200_000 {
            receive_queue.deliver(peer, 1, Item::Lagged(1));
            receive_queue.deliver(peer, 1, datums(b"12345"));
            alternating += 2;
        }
        assert!(alternating < 1_000, "{alternating} items");
        let whole = Bytes::from(vec![0; 2048]);
        receive_queue.deliver(
            peer,
            1,
            Item::Datums(whole.clone().into(), Envelope::default()),
        );
        let mut last = None;
        while let Taken::Item(delivery) = receive_queue.take() {
            last = Some(delivery.item);
        }
        let Some(Item::Datums(Records::Whole(last), _)) = last else {
            panic!("a large batch must not be copied");
        };
        assert_eq!(last.as_ptr(), whole.as_ptr());
    }

    #[test]
    fn closed_queue_drains_then_stays_closed() {
        let (receive_queue, peer) = receive_queue();
        receive_queue.begin(peer);
        receive_queue.joined(peer, at(0), 0);
        receive_queue.deliver(peer, 1, datums(b"x"));
        receive_queue.close();
        assert!(!receive_queue.status().borrow().online);
        assert_eq!(all(&receive_queue), ["Joined", "b\"x\""]);
        assert_matches!(receive_queue.take(), Taken::Closed);
        // Sessions may keep running briefly after the close.
        receive_queue.deliver(peer, 1, datums(b"y"));
        receive_queue.joined(peer, at(0), 3);
        assert!(!receive_queue.status().borrow().online);
        receive_queue.left(peer, ChannelState::Reconnecting);
        assert_matches!(receive_queue.take(), Taken::Closed);
    }
}
