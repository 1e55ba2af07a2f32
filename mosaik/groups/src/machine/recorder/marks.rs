//! Keeps a replica's clones at [marks](crate::proto::seal::Mark), until each is compared with the leader's digest.

use std::{collections::VecDeque, sync::LazyLock};

use mosaik_base::rt::{self, Instant, lock};

use super::{Capture, REST, Recorder};
use crate::proto::seal::{Point, SealedBy, Typed};

/// Maximum number of marks that wait for their comparison. A later mark shows a difference as well.
const MAX_OPEN: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Marks {
    /// The oldest first.
    open: VecDeque<OpenMark>,
    /// The last mark that this replica has matched, with the digest of its state.
    matched: Option<Point>,
    /// When the last comparison has ended, whichever leader had set its mark.
    compared_at: Option<Instant>,
    /// Whether the replica has run commands of another build that no digest of the state has covered.
    is_wanted: bool,
}

/// A mark that is not compared yet.
#[derive(Clone, Debug)]
pub(crate) struct OpenMark {
    pub(crate) capture: Capture,
    /// The leader's digest, once a later entry has brought it.
    pub(crate) value: Option<(Typed, SealedBy)>,
}

impl Recorder {
    pub(super) fn add_mark(&self, capture: Capture) {
        self.change_marks(|marks| {
            // A leader sends the value before it sets its next mark, so the earlier leader has gone without one.
            marks.open.retain(|mark| mark.value.is_some());
            if marks.open.len() == MAX_OPEN {
                marks.open.pop_front();
            }
            let value = None;
            marks.open.push_back(OpenMark { capture, value });
        });
    }

    /// Records the leader's digest for the mark at `index`. A replica that has skipped that mark ignores the digest.
    pub(in crate::machine) fn add_value(&self, index: u64, state: Typed, by: SealedBy) {
        self.change_marks(|marks| {
            let mut open = marks.open.iter_mut();
            if let Some(mark) = open.find(|mark| mark.capture.point.index == index) {
                mark.value = Some((state, by));
            }
        });
    }

    /// Records that only a mark can tell whether the state is still the leader's.
    pub(in crate::machine) fn want_mark(&self) {
        if !std::mem::replace(&mut lock(&self.inner).marks.is_wanted, true) {
            self.wake();
        }
    }

    pub(crate) fn has_mark_wish(&self) -> bool {
        lock(&self.inner).marks.is_wanted
    }

    /// Whether a mark was wanted since the last call.
    pub(crate) fn take_mark_wish(&self) -> bool {
        std::mem::take(&mut lock(&self.inner).marks.is_wanted)
    }

    pub(crate) fn open_marks(&self) -> Vec<OpenMark> {
        lock(&self.inner).marks.open.iter().cloned().collect()
    }

    /// Ends the comparison of the mark at `index`. `matched` has the digests if the state was the leader's.
    pub(crate) fn close_mark(&self, index: u64, matched: Option<Point>) {
        let inner = lock(&self.inner);
        let cost = inner.cost;
        let digest_time = inner.digest_time;
        drop(inner);
        tracing::debug!(index, ?cost, ?digest_time, "a mark is compared");
        self.change_marks(|marks| {
            marks.open.retain(|mark| mark.capture.point.index != index);
            marks.matched = matched.or(marks.matched);
            marks.compared_at = Some(rt::now());
        });
    }

    /// Waits until a further mark keeps the digests within their share of a core.
    pub(crate) async fn until_rested(&self) {
        let rested_at = || {
            let inner = lock(&self.inner);
            Some(inner.marks.compared_at? + inner.cost * REST)
        };
        while let Some(at) = rested_at()
            && at > rt::now()
        {
            rt::sleep_until(at).await;
        }
    }

    pub fn matched_mark(&self) -> Option<Point> {
        lock(&self.inner).marks.matched
    }

    /// Waits until each digest that the log has brought is compared.
    pub(crate) async fn until_compared(&self) {
        loop {
            let changed = self.marks_changed.notified();
            if self.open_marks().iter().all(|mark| mark.value.is_none()) {
                return;
            }
            changed.await;
        }
    }

    /// Digests a clone on another thread. Returns `None` if the state has no digest.
    pub async fn digest(&self, capture: &Capture) -> Option<Typed> {
        let copy = capture.state.clone();
        if LazyLock::get(&copy).is_none() {
            rt::blocking(move || _ = LazyLock::force(&copy)).await;
        }
        let mut inner = lock(&self.inner);
        inner.cost = capture.state.cost;
        inner.digest_time = Some(capture.state.digest_time);
        drop(inner);
        // A snapshot of such a state fails too, and reports the cause.
        let digest = capture.state.digest.as_ref();
        let digest = digest.inspect_err(|why| tracing::debug!(%why, "the state has no digest"));
        digest.ok().copied()
    }

    fn change_marks(&self, change: impl FnOnce(&mut Marks)) {
        change(&mut lock(&self.inner).marks);
        self.marks_changed.notify_waiters();
        self.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn mark_during_rest_restarts_the_rest() {
        let recorder = Recorder::default();
        let cost = Duration::from_secs(1);
        lock(&recorder.inner).cost = cost;
        let began = rt::now();
        recorder.until_rested().await;
        assert_eq!(began.elapsed(), Duration::ZERO);

        recorder.close_mark(1, None);
        let hand_over = async {
            rt::sleep(cost).await;
            recorder.close_mark(2, None);
        };
        tokio::join!(recorder.until_rested(), hand_over);
        assert_eq!(began.elapsed(), cost + cost * REST);
    }
}
