//! Compares the state at each mark with the leader's digest, and keeps the [`Finding`](super::Finding) up to date.

use std::{sync::Arc, time::Duration};

use mosaik_base::rt::{self, Instant, lock};

use super::Comparison;
use crate::proto::{
    membership::quorum,
    seal::{Behind, Cause, Point, Typed},
};

/// A replica goes offline once it has been behind at the same entry for this long, unless it is receiving a snapshot.
const STUCK: Duration = Duration::from_secs(3);
/// The interval at which a standing that time can change is looked at again.
const RECHECK: Duration = Duration::from_millis(500);
/// The least time between two requests for a mark.
const ASK_PAUSE: Duration = Duration::from_millis(250);

impl Comparison {
    /// Runs until the task is cancelled.
    pub(crate) async fn review(self: Arc<Self>) {
        #[cfg(any(test, feature = "sim"))]
        self.register_with_simulator();
        // The entry at which the replica is behind, and since when nothing has been done about it.
        let mut waiting: Option<(Behind, Instant)> = None;
        let mut asked_at = None;
        loop {
            Box::pin(self.compare_marks()).await;
            if let Some((index, seal)) = self.recorder().take_other_events() {
                Box::pin(self.raise_events(index, seal.by)).await;
            }
            let may_ask = asked_at.is_none_or(|at: Instant| at.elapsed() >= ASK_PAUSE);
            let has_leader = lock(&self.view).leader.is_some();
            if may_ask && has_leader && self.recorder().take_mark_wish() {
                asked_at = Some(rt::now());
                Box::pin(self.ask_for_mark()).await;
            }

            let behind = self.recorder().standing().behind;
            let is_new = behind.as_ref() != waiting.as_ref().map(|(known, _)| known);
            if let Some(wrong) = behind.as_ref().filter(|behind| is_new && behind.is_wrong()) {
                Box::pin(self.raise(wrong)).await;
            }
            if is_new || self.parts.store.transfers().is_receiving() {
                waiting = behind.map(|behind| (behind, rt::now()));
            }
            Box::pin(self.publish(waiting.as_ref())).await;

            let is_timed =
                waiting.is_some() || self.recorder().has_mark_wish() || !self.copiers().is_empty();
            tokio::select! {
                biased;
                () = self.recorder().news() => {}
                () = rt::sleep(RECHECK), if is_timed => {}
            }
        }
    }

    async fn compare_marks(&self) {
        let recorder = self.recorder();
        for mark in recorder.open_marks() {
            // The digest frees the clone, so it does not wait for the leader's value.
            let own = recorder.digest(&mark.capture).await;
            let Some((leaders, sealer)) = mark.value else {
                continue;
            };
            let point = mark.capture.point;
            let is_equal = Typed::are_equal(own, Some(leaders));
            if is_equal == Some(false) && self.is_stable(&mark.capture).await {
                self.parts.checker.note_failed_build(sealer.build);
                recorder.set_behind(Some(Behind {
                    index: point.index,
                    cause: Cause::WrongState,
                    sealer: Some(sealer),
                }));
            }
            let state = own;
            let matched = (is_equal == Some(true)).then_some(Point { state, ..point });
            recorder.close_mark(point.index, matched);
        }
    }

    async fn publish(&self, waiting: Option<&(Behind, Instant)>) {
        let standing = self.recorder().standing();
        let mut withheld = None;
        let mut stuck = None;
        if let Some((behind, since)) = waiting {
            let is_stuck = since.elapsed() >= STUCK;
            if is_stuck {
                let cause = self.describe(behind).await;
                stuck = Some(format!("{cause}. {}", self.remedy(behind)));
                withheld.clone_from(&stuck);
            } else if behind.is_wrong() {
                withheld = Some(self.describe(behind).await);
            }
        }
        if standing.is_torn {
            let why = "this member cannot read its snapshot to undo an entry, and keeps trying";
            withheld = Some(why.into());
        }
        let cannot_write = self.recorder().clone_failure().map(|why| {
            format!("the leader takes no commands, because it cannot clone the state: {why}")
        });
        // With one of those members as the leader, only a minority has to follow by copies.
        let is_outnumbered = (lock(&self.view).membership.as_ref())
            .is_some_and(|membership| quorum(membership, &self.copiers()).reached());

        self.finding.send_if_modified(|finding| {
            let before = finding.clone();
            finding.is_wrong = standing.is_wrong();
            finding.avoids_lead = withheld.is_some() || is_outnumbered;
            finding.withheld = withheld;
            finding.notes = Vec::from_iter(cannot_write.clone());
            finding.stuck = stuck.or(cannot_write);
            *finding != before
        });
    }
}
