//! The index of a replica's last applied entry, and the tasks that wait for it to advance.
//!
//! Thousands of tasks may wait for different indices, so each task is woken only when its own index
//! is reached.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
};

use mosaik_base::rt::lock;

use super::local_results::LocalResults;

/// A log index that never decreases, except through [`reset`](Self::reset).
#[derive(Debug, Default)]
pub struct AppliedIndex {
    /// The index plus one. Zero means that nothing has been applied.
    next: AtomicU64,
    /// One past the entry that linearizable reads wait for, because an undo has left the state short of `next`.
    tentative: AtomicU64,
    /// Whether a reset has discarded applied entries.
    has_discarded: AtomicBool,
    /// The fewest committed entries that a peer has reported since the last reset, or zero without a report.
    reported: AtomicU64,
    waiting: Mutex<IndexWaiters>,
    outcomes: LocalResults,
}

#[derive(Debug, Default)]
struct IndexWaiters {
    /// Keyed by the awaited index and a unique waiter number.
    wakers: BTreeMap<(u64, u64), Waker>,
    numbers: u64,
}

impl AppliedIndex {
    /// Returns `None` if nothing has been applied.
    pub fn get(&self) -> Option<u64> {
        self.next.load(Ordering::Acquire).checked_sub(1)
    }

    /// Whether the first `count` entries are applied, and the state has no tentative entry.
    pub fn covers(&self, count: u64) -> bool {
        self.next.load(Ordering::Acquire) >= count.max(self.tentative.load(Ordering::Acquire))
    }

    /// Holds linearizable reads back until this index is reached. Call this before readers see an older state.
    pub(crate) fn mark_tentative(&self, index: u64) {
        self.tentative.store(index + 1, Ordering::Release);
    }

    /// Returns the local replica's results for items that this node sent to the leader.
    pub(crate) fn outcomes(&self) -> &LocalResults {
        &self.outcomes
    }

    /// Records that all entries up to `index` are applied, and wakes their waiters.
    pub fn advance(&self, index: u64) {
        let next = index.saturating_add(1);
        if self.next.fetch_max(next, Ordering::AcqRel) >= next {
            return;
        }
        let woken = {
            let mut waiting = lock(&self.waiting);
            let later = waiting.wakers.split_off(&(next, 0));
            std::mem::replace(&mut waiting.wakers, later)
        };
        for waker in woken.into_values() {
            waker.wake();
        }
    }

    /// Resets the index after the state was discarded. Waiters keep waiting.
    pub fn reset(&self) {
        if self.next.swap(0, Ordering::AcqRel) > 0 {
            self.has_discarded.store(true, Ordering::Release);
        }
        self.tentative.store(0, Ordering::Release);
        self.reported.store(0, Ordering::Release);
    }

    /// Whether any entry was applied, also before a reset.
    pub(crate) fn has_ever_advanced(&self) -> bool {
        self.get().is_some() || self.has_discarded.load(Ordering::Acquire)
    }

    /// Notes that the peer from which this replica gets its entries has committed the entry at `index`.
    pub(crate) fn report_committed(&self, index: u64) {
        let count = index.saturating_add(1);
        // A goal that rose with each report might never be reached under load.
        let reported = self.reported.load(Ordering::Acquire);
        if reported == 0 || count < reported {
            self.reported.store(count, Ordering::Release);
        }
    }

    /// The number of entries that make up a whole copy of the group's log.
    pub(crate) fn whole_copy(&self) -> u64 {
        self.reported.load(Ordering::Acquire).max(1)
    }

    /// Waits until everything up to `index` is applied.
    pub fn wait_for(&self, index: u64) -> WaitFor<'_> {
        WaitFor {
            progress: self,
            index,
            number: None,
        }
    }
}

/// The future returned by [`AppliedIndex::wait_for`].
#[derive(Debug)]
pub struct WaitFor<'a> {
    progress: &'a AppliedIndex,
    index: u64,
    number: Option<u64>,
}

impl WaitFor<'_> {
    fn is_reached(&self) -> bool {
        self.progress.get() >= Some(self.index)
    }
}

impl Future for WaitFor<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_reached() {
            return Poll::Ready(());
        }
        let mut waiting = lock(&self.progress.waiting);
        // Check again under the lock to avoid a lost wakeup. `advance` stores the index before it
        // takes the lock.
        if self.is_reached() {
            return Poll::Ready(());
        }
        let number = self.number.unwrap_or_else(|| {
            waiting.numbers += 1;
            waiting.numbers
        });
        let waker = cx.waker().clone();
        waiting.wakers.insert((self.index, number), waker);
        drop(waiting);
        self.number = Some(number);
        Poll::Pending
    }
}

impl Drop for WaitFor<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            let mut waiting = lock(&self.progress.waiting);
            waiting.wakers.remove(&(self.index, number));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, future::join_all};

    use super::*;

    #[tokio::test]
    async fn waiter_wakes_at_its_own_index() {
        let progress = AppliedIndex::default();
        assert_eq!(progress.get(), None);
        let mut first = Box::pin(progress.wait_for(0));
        let mut third = Box::pin(progress.wait_for(2));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(third.as_mut().now_or_never().is_none());
        progress.advance(1);
        first.await;
        assert!(third.as_mut().now_or_never().is_none());
        // A lower index is ignored.
        progress.advance(0);
        assert_eq!(progress.get(), Some(1));
        progress.advance(2);
        third.await;
        assert!(lock(&progress.waiting).wakers.is_empty());
    }

    #[tokio::test]
    async fn dropped_waiter_is_removed() {
        let progress = AppliedIndex::default();
        for index in [3, 3, 4] {
            assert!(progress.wait_for(index).now_or_never().is_none());
        }
        assert!(lock(&progress.waiting).wakers.is_empty());
        join_all([0, 0].map(|index| {
            progress.advance(index);
            progress.wait_for(index)
        }))
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[expect(clippy::disallowed_methods, reason = "threads race on purpose")]
    async fn concurrent_advance_loses_no_wakeup() {
        let progress = std::sync::Arc::new(AppliedIndex::default());
        let advancing = progress.clone();
        let task = tokio::spawn(async move {
            for index in 0..10_000 {
                advancing.advance(index);
                tokio::task::yield_now().await;
            }
        });
        for index in 0..10_000 {
            progress.wait_for(index).await;
        }
        task.await.unwrap();
    }
}
