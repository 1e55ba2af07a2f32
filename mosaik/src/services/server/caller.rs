//! The state of one call, as its handler sees it.

use std::{
    future::pending,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU8, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::Notify;

use crate::{
    id::PeerId,
    rt::{self, Instant},
    services::proto::message::STREAM_WINDOW,
};

/// A caller cancels its call at the deadline, and that notice can arrive this much before the server's deadline.
const JITTER: Duration = Duration::from_millis(20);

/// The node that waits for the answer to a call. Clones share the call.
#[derive(Clone, Debug)]
pub struct Caller(Arc<State>);

#[derive(Debug)]
struct State {
    peer: PeerId,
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
}

/// The progress of a call in its server.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    Queued,
    Running,
    Ended,
}

impl Caller {
    pub(super) fn new(peer: PeerId, method: &'static str, due: Instant, is_stream: bool) -> Self {
        Self(Arc::new(State {
            peer,
            deadline: (!is_stream).then_some(due),
            due,
            method,
            left: OnceLock::new(),
            stage: (Stage::Queued as u8).into(),
            unread: 0.into(),
            changed: Notify::new(),
        }))
    }

    /// The id of the calling node, which the connection has authenticated.
    pub fn peer(&self) -> PeerId {
        self.0.peer
    }

    /// The time until the caller's deadline. `None` for an answer stream.
    pub fn time_left(&self) -> Option<Duration> {
        Some(self.0.deadline?.saturating_duration_since(rt::now()))
    }

    /// Whether the caller has dropped the call, has lost its connection, or is past its deadline.
    pub fn is_cancelled(&self) -> bool {
        self.is_dropped() || self.time_left() == Some(Duration::ZERO)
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
        self.0
            .left
            .get()
            .is_some_and(|left| self.0.deadline.is_none_or(|it| *left + JITTER < it))
    }

    /// Whether the call was dropped, and its deadline is still ahead.
    pub(super) fn is_dropped_in_time(&self) -> bool {
        self.is_dropped() && self.time_left().is_none_or(|left| left > JITTER)
    }

    pub(super) fn cancel(&self) {
        self.0.left.get_or_init(rt::now);
        self.0.changed.notify_waiters();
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
