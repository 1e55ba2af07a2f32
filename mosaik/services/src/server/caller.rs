//! The state of one call, as its handler sees it.

use std::{
    future::pending,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    compact::Opaque,
    id::PeerId,
    rt::{self, Instant},
};
use mosaik_net::transport::Connection;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::{
    hook::{Attachment, CallInfo},
    hops::Chain,
    proto::{
        message::{Extras, STREAM_WINDOW},
        metadata::Metadata,
    },
};

/// A caller cancels its call at the deadline, and that notice can arrive this much before the server's deadline.
const JITTER: Duration = Duration::from_millis(20);

/// The node that waits for the answer to a call. Clones share the call.
#[derive(Clone, Debug)]
pub struct Caller(Opaque<Arc<State>>);

// The state changes only atomically, so a panic cannot leave it broken.
impl UnwindSafe for Caller {}
impl RefUnwindSafe for Caller {}

#[derive(Debug)]
struct State {
    origin: Origin,
    /// `None` for an answer stream, whose caller enforces the deadline of the first item.
    deadline: Option<Instant>,
    /// The deadline of the answer, or of the first item.
    due: Instant,
    method: &'static str,
    /// The time at which the caller went away.
    left: OnceLock<Instant>,
    stage: AtomicU8,
    /// The cost of the items that the caller has not read.
    unread: AtomicU64,
    changed: Notify,
    extras: Extras,
    adopted: OnceLock<Box<Adopted>>,
    /// Half of the connection's round trip, which is read only for a handler that needs it.
    latency: OnceLock<Duration>,
    /// Whether the handler has returned its stream.
    is_streaming: AtomicBool,
    /// Whether the server has ended the stream while its caller listened.
    is_cut: AtomicBool,
    /// The number of items that were queued.
    items: AtomicU64,
}

/// The facts about a call that only its session knows.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) peer: PeerId,
    pub(super) connection: Weak<Connection>,
    /// The estimated time that the request has waited behind other requests.
    pub(super) delay: Duration,
    pub(super) closing: Arc<CancellationToken>,
}

/// The results of a call's hooks.
#[derive(Debug)]
struct Adopted {
    metadata: Metadata,
    /// A `Caller` can outlive its call, and must not keep a permit then.
    attached: Vec<Weak<Attachment>>,
}

/// The progress of a call in its server.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    Queued,
    Running,
    Ended,
}

impl Caller {
    pub(super) fn new(
        origin: Origin,
        method: &'static str,
        due: Instant,
        is_stream: bool,
        extras: Extras,
    ) -> Self {
        let state = State {
            origin,
            deadline: (!is_stream).then_some(due),
            due,
            method,
            left: OnceLock::new(),
            stage: (Stage::Queued as u8).into(),
            unread: 0.into(),
            changed: Notify::new(),
            extras,
            adopted: OnceLock::new(),
            latency: OnceLock::new(),
            is_streaming: false.into(),
            is_cut: false.into(),
            items: 0.into(),
        };
        Self(Opaque::new(Arc::new(state)))
    }

    /// The id of the calling node, which the connection has authenticated.
    pub fn peer(&self) -> PeerId {
        self.0.origin.peer
    }

    /// The metadata of the call, with the changes of the server's hooks. A calling node can send any values.
    pub fn metadata(&self) -> &Metadata {
        self.0
            .adopted
            .get()
            .map_or(&self.0.extras.metadata, |adopted| &adopted.metadata)
    }

    /// The last value of this type that a hook has [attached](CallInfo::attach). The call keeps it until its end.
    pub fn attached<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        let attached = &self.0.adopted.get()?.attached;
        attached
            .iter()
            .rev()
            .find_map(|attachment| attachment.upgrade()?.downcast().ok())
    }

    /// The length of the chain of calls that ends with this call: 1 if no handler has made the call.
    pub fn hops(&self) -> u32 {
        self.0.extras.hops.saturating_add(1)
    }

    /// The time until the caller's deadline, in which the answer must also travel. The time that the request has
    /// spent on its way is estimated and deducted. `None` for an answer stream.
    pub fn time_left(&self) -> Option<Duration> {
        let round_trip = || self.0.origin.connection.upgrade()?.rtt();
        let latency = self
            .0
            .latency
            .get_or_init(|| round_trip().unwrap_or_default() / 2);
        Some(
            self.until_deadline()?
                .saturating_sub(*latency + self.0.origin.delay),
        )
    }

    fn until_deadline(&self) -> Option<Duration> {
        Some(self.0.deadline?.saturating_duration_since(rt::now()))
    }

    /// Whether the caller has dropped the call, has lost its connection, or is past its deadline.
    pub fn is_cancelled(&self) -> bool {
        self.is_dropped() || self.until_deadline() == Some(Duration::ZERO)
    }

    /// Completes once [`is_cancelled`](Self::is_cancelled) holds. Cancel-safe.
    pub async fn cancelled(&self) {
        let expired = async {
            match self.0.deadline {
                Some(deadline) => rt::sleep_until(deadline).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = self.until(|| self.is_dropped()) => {}
            () = expired => {}
        }
    }

    /// Completes once the server begins to close or pauses, or the caller has lost its connection or its admission.
    /// Cancel-safe.
    ///
    /// The call continues. End a subscription or a long poll here, so that its caller can move to another server, and a
    /// shutdown need not wait: `updates.take_until(caller.closing())`.
    pub fn closing(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        CancellationToken::clone(&self.0.origin.closing).cancelled_owned()
    }

    /// The chain that the handler's own calls continue.
    pub(crate) fn chain(&self) -> Chain {
        Chain::new(self.hops(), self.expected_end())
    }

    pub(super) fn adopt(&self, call: &CallInfo) {
        let metadata = call.metadata().clone();
        let attached = call.attachments();
        self.0
            .adopted
            .get_or_init(|| Box::new(Adopted { metadata, attached }));
    }

    pub(super) fn awaits_opening(&self) -> bool {
        self.0.extras.awaits_opening
    }

    pub(super) fn begin_streaming(&self) {
        self.0.is_streaming.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_streaming(&self) -> bool {
        self.0.is_streaming.load(Ordering::Relaxed)
    }

    pub(super) fn has_sent_items(&self) -> bool {
        self.0.items.load(Ordering::Relaxed) > 0
    }

    /// Numbers the next part of the stream.
    pub(super) fn next_index(&self) -> u64 {
        self.0.items.fetch_add(1, Ordering::Relaxed)
    }

    /// The time for which the caller still waits for the answer, or for the opening of a stream.
    pub(super) fn time_to_answer(&self) -> Duration {
        let until_due = || self.0.due.saturating_duration_since(rt::now());
        self.time_left().unwrap_or_else(until_due)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.deadline
    }

    /// The time at which the handler should have ended. A stream may run for as long as its caller stays.
    pub(super) fn expected_end(&self) -> Option<Instant> {
        self.0
            .deadline
            .or_else(|| Some(self.0.due.max(*self.0.left.get()?)))
    }

    pub(super) fn method(&self) -> &'static str {
        self.0.method
    }

    pub(super) fn enter(&self, stage: Stage) {
        self.0.stage.store(stage as u8, Ordering::Relaxed);
    }

    pub(super) fn is_in(&self, stage: Stage) -> bool {
        self.0.stage.load(Ordering::Relaxed) == stage as u8
    }

    /// Whether the call was dropped before its deadline.
    pub(super) fn has_left_early(&self) -> bool {
        self.0.left.get().is_some_and(|left| {
            self.0
                .deadline
                .is_none_or(|deadline| *left + JITTER < deadline)
        })
    }

    /// Whether the call was dropped, and its deadline is still ahead.
    pub(super) fn is_dropped_in_time(&self) -> bool {
        self.is_dropped() && self.until_deadline().is_none_or(|left| left > JITTER)
    }

    pub(super) fn cancel(&self) {
        self.0.left.get_or_init(rt::now);
        self.0.changed.notify_waiters();
    }

    /// Cancels a stream whose caller still listens.
    pub(super) fn cut(&self) {
        self.0.is_cut.store(true, Ordering::Relaxed);
        self.cancel();
    }

    pub(super) fn is_cut(&self) -> bool {
        self.0.is_cut.load(Ordering::Relaxed)
    }

    /// Counts an item that was sent, and waits until the caller has room for the next item.
    pub(super) async fn spend(&self, cost: u64) {
        self.0.unread.fetch_add(cost, Ordering::AcqRel);
        self.until(|| self.0.unread.load(Ordering::Acquire) < STREAM_WINDOW)
            .await;
    }

    /// Counts items that the caller has read.
    pub(super) fn credit(&self, cost: u64) {
        // An item can be read before `spend` has counted it, so the count may wrap for a moment.
        self.0.unread.fetch_sub(cost, Ordering::AcqRel);
        self.0.changed.notify_waiters();
    }

    pub(super) fn is_dropped(&self) -> bool {
        self.0.left.get().is_some()
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            let changed = self.0.changed.notified();
            if holds() {
                return;
            }
            changed.await;
        }
    }
}
