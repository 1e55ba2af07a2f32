//! Skips the polls of a source that has not woken its task.
//!
//! A task polls all its sources whenever one source wakes it. An idle cancellation token takes two locks for that, and an
//! idle socket runs the read path of TLS or QUIC.
//!
//! Gain in `tests/compare`, row "one write after another, follower, p50", with the logs on tmpfs: 802 µs with the gates,
//! 848 µs without (medians of 128 alternating loads).

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures::task::{ArcWake, AtomicWaker, waker_ref};

/// Guards one source. The source must keep its waker while it is pending, and all its polls must pass the gate.
#[derive(Debug, Default)]
pub struct WakeGate(Arc<Signal>);

#[derive(Debug, Default)]
struct Signal {
    /// Whether the source is pending, and has not used its waker since.
    is_idle: AtomicBool,
    task: AtomicWaker,
}

impl WakeGate {
    /// Awaits a future that polls the source.
    pub fn pass<F: Future>(&mut self, mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
        std::future::poll_fn(move |cx| self.poll(cx, |cx| future.as_mut().poll(cx)))
    }

    /// Calls `poll_source`, unless the source is idle.
    pub fn poll<T>(
        &mut self,
        cx: &Context<'_>,
        poll_source: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        // Register first, so that a wake-up after the check reaches this task.
        self.0.task.register(cx.waker());
        if self.0.is_idle.swap(true, Ordering::AcqRel) {
            return Poll::Pending;
        }
        let polled = poll_source(&mut Context::from_waker(&waker_ref(&self.0)));
        if polled.is_ready() {
            self.0.is_idle.store(false, Ordering::Release);
        }
        polled
    }
}

impl ArcWake for Signal {
    fn wake_by_ref(signal: &Arc<Self>) {
        signal.is_idle.store(false, Ordering::Release);
        signal.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn idle_source_is_skipped_until_it_wakes_the_latest_task() {
        let (sender, mut source) = tokio::sync::mpsc::channel(2);
        let mut gate = WakeGate::default();
        let first = Context::from_waker(Waker::noop());
        assert!(gate.poll(&first, |cx| source.poll_recv(cx)).is_pending());
        let task = Arc::new(Signal::default());
        task.is_idle.store(true, Ordering::Relaxed);
        let waker = waker_ref(&task);
        let latest = Context::from_waker(&waker);
        assert!(gate.poll(&latest, |_| Poll::Ready(())).is_pending());
        for number in [1, 2] {
            sender.try_send(number).unwrap();
        }
        assert!(!task.is_idle.load(Ordering::Relaxed));
        for number in [1, 2] {
            let received = gate.poll(&latest, |cx| source.poll_recv(cx));
            assert_eq!(received, Poll::Ready(Some(number)));
        }
    }
}
