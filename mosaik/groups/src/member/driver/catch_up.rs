//! Determines when a replica has caught up after joining.
//!
//! A replica is online once it has applied everything that was committed when it joined its
//! charter. Only a leader confirmed by a majority knows that index, so the replica requests it as a
//! linearizable query does. The number of received entries is no useful measure, since one entry
//! may hold thousands of items.
//!
//! While a member has no leader, the other members may commit without it. The member therefore asks
//! again each time it loses the leader.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    id::MemberId,
    rt::{self, Tasks, watch},
};
use tracing::debug;

use super::host::Host;
use crate::{
    client::{local_group::LocalGroup, session::ClientSession},
    common::error::GroupError,
    proto::founding::charter::CharterId,
};

/// Mean delay before retrying after an error.
const RETRY: Duration = Duration::from_millis(100);

/// Catches up with each charter that a member joins, and again after each loss of the leader.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    asked: Option<CatchUpRequest>,
    /// Whether the last status that the driver has published named no obstacle.
    was_available: bool,
}

#[derive(Debug)]
struct CatchUpRequest {
    /// Which member joined which charter.
    joined: (CharterId, MemberId),
    /// The number of entries committed at the time of the request. Set once they are applied.
    committed: watch::Receiver<Option<u64>>,
    tasks: Tasks,
}

impl Drop for CatchUpRequest {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

impl CatchUp {
    /// Starts catching up when a replica starts. Does nothing if this member has already joined the
    /// charter, so a rebuilt replica keeps the same target.
    pub(super) fn begin(
        &mut self,
        joined: (CharterId, MemberId),
        shared: &Arc<LocalGroup>,
        tasks: &Tasks,
    ) {
        if self
            .asked
            .as_ref()
            .is_some_and(|asked| asked.joined == joined)
        {
            return;
        }
        self.ask(joined, shared, tasks);
    }

    /// Catches up again after any time in which this member was not available.
    pub(super) fn note_availability(&mut self, is_available: bool, host: &Host) {
        let was_available = std::mem::replace(&mut self.was_available, is_available);
        // A turn that took too long has published an obstacle too.
        let was_blocked = || {
            let status = host.shared().status().borrow();
            status.unavailable.is_some() && !status.is_gated() && !status.awaits_placer
        };
        if was_available && (!is_available || was_blocked()) {
            self.begin_again(host.shared(), &host.parts().tasks);
        }
    }

    /// Requests a new target after the leader is lost, to cover entries committed in the meantime.
    /// Does nothing if a request is pending, because that request is retried anyway.
    fn begin_again(&mut self, shared: &Arc<LocalGroup>, tasks: &Tasks) {
        let answered = self.asked.as_ref();
        let answered = answered.filter(|asked| asked.committed.borrow().is_some());
        if let Some(joined) = answered.map(|asked| asked.joined) {
            self.ask(joined, shared, tasks);
        }
    }

    /// Requests a new target, also if a request is pending.
    pub(super) fn renew(&mut self, host: &Host) {
        if let Some(joined) = self.asked.as_ref().map(|asked| asked.joined) {
            self.ask(joined, host.shared(), &host.parts().tasks);
        }
    }

    fn ask(&mut self, joined: (CharterId, MemberId), shared: &Arc<LocalGroup>, tasks: &Tasks) {
        let tasks = tasks.child();
        let (committed_tx, committed) = watch::channel(None);
        tasks.spawn(ask(shared.clone(), committed_tx));
        self.asked = Some(CatchUpRequest {
            joined,
            committed,
            tasks,
        });
    }

    /// Whether a replica that has applied the log up to the entry at `applied` has caught up.
    pub(super) fn is_done(&self, applied: Option<u64>) -> bool {
        let committed = self.asked.as_ref().map(|asked| *asked.committed.borrow());
        let applied = applied.map_or(0, |index| index + 1);
        committed.flatten().is_some_and(|count| applied >= count)
    }

    /// Waits until the pending request completes.
    pub(super) async fn changed(&mut self) {
        let changed = match &mut self.asked {
            Some(asked) => asked.committed.changed().await.is_ok(),
            None => false,
        };
        if !changed {
            std::future::pending().await
        }
    }
}

/// Requests the commit index, with retries. Publishes the entry count once this replica has applied
/// that far.
async fn ask(shared: Arc<LocalGroup>, committed_tx: watch::Sender<Option<u64>>) {
    let count = loop {
        match ClientSession::catch_up(&shared).await {
            Ok(count) => break count,
            // For example, the log cannot be opened. A missing leader causes a longer wait, not an
            // error.
            Err(error @ GroupError::Unavailable(_)) => {
                debug!(group = shared.name(), %error, "cannot catch up yet");
            }
            Err(error) => {
                debug!(group = shared.name(), %error, "catch-up stopped");
                return;
            }
        }
        rt::sleep(rt::jitter(RETRY)).await;
    };
    committed_tx.send_replace(Some(count));
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use mosaik_base::id::PeerId;

    use super::*;
    use crate::client::local_group::CloseReason;

    fn catching_up(committed: Option<u64>) -> (CatchUp, watch::Sender<Option<u64>>) {
        let tasks = Tasks::new(tracing::Span::none());
        let (committed_tx, receiver) = watch::channel(committed);
        let member = MemberId {
            peer: PeerId::from_bytes([1; 32]),
            boot: 1,
        };
        let asked = CatchUpRequest {
            joined: (CharterId::from_bytes([1; 16]), member),
            committed: receiver,
            tasks,
        };
        let catch_up = CatchUp {
            asked: Some(asked),
            was_available: false,
        };
        (catch_up, committed_tx)
    }

    #[tokio::test]
    async fn replica_is_caught_up_at_commit_index() {
        assert!(!CatchUp::default().is_done(Some(7)), "nothing was joined");
        let (mut catch_up, committed_tx) = catching_up(None);
        assert!(!catch_up.is_done(Some(7)), "no answer yet");
        assert!(catch_up.changed().now_or_never().is_none());
        committed_tx.send_replace(Some(8));
        assert!(catch_up.changed().now_or_never().is_some());
        for (applied, expected) in [
            (None, false),
            (Some(6), false),
            (Some(7), true),
            (Some(9), true),
        ] {
            assert_eq!(catch_up.is_done(applied), expected, "{applied:?}");
        }
        // If the group has committed nothing, the replica is caught up at once.
        committed_tx.send_replace(Some(0));
        assert!(catch_up.is_done(None));
    }

    #[tokio::test]
    async fn replica_joins_a_charter_once() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = LocalGroup::new("g", PeerId::from_bytes([1; 32]), Vec::new(), &tasks);
        // With a superseded charter, catching up completes without a leader.
        shared.end(CloseReason::Superseded);
        let (mut catch_up, _committed_tx) = catching_up(Some(8));
        let joined = catch_up.asked.as_ref().unwrap().joined;
        catch_up.begin(joined, &shared, &tasks);
        assert!(catch_up.is_done(Some(7)) && !catch_up.is_done(Some(6)));
        let (charter_id, member) = joined;
        catch_up.begin(
            (charter_id, MemberId { boot: 2, ..member }),
            &shared,
            &tasks,
        );
        assert!(!catch_up.is_done(Some(7)), "another member has to ask");
        catch_up.changed().await;
        assert!(catch_up.is_done(None));
        catch_up.begin_again(&shared, &tasks);
        assert!(!catch_up.is_done(Some(9)), "the leader was lost");
        catch_up.changed().await;
        assert!(catch_up.is_done(None));
    }
}
