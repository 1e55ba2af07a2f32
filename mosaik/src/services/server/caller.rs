//! The state of one call, as its handler sees it.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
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
    is_cancelled: AtomicBool,
    /// The cost of the items that the caller has not read.
    unread: AtomicU64,
    changed: Notify,
}

impl Caller {
    pub(super) fn new(peer: PeerId, deadline: Option<Instant>) -> Self {
        Self(Arc::new(State {
            peer,
            deadline,
            is_cancelled: false.into(),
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

    /// Whether the call was dropped before its deadline.
    pub(super) fn has_left_early(&self) -> bool {
        self.is_dropped() && self.time_left().is_none_or(|left| left > JITTER)
    }

    pub(super) fn cancel(&self) {
        self.0.is_cancelled.store(true, Ordering::Release);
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

    fn is_dropped(&self) -> bool {
        self.0.is_cancelled.load(Ordering::Acquire)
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
