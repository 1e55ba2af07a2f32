//! When a replica that has joined is as far as the group was then.
//!
//! A replica is online once it has applied everything that was committed when it joined its charter. How far that is,
//! only the leader knows, and only once a majority confirms that it still leads: the replica asks it as a linearizable
//! query does. The number of entries that a follower has received says nothing, since one entry may hold thousands of
//! items.
//!
//! While a member has no leader, others may go on without it. So it asks again after each loss of the leader.

use std::{sync::Arc, time::Duration};

use tracing::debug;

use crate::{
    groups::{
        GroupError,
        client::{group_inner::GroupInner, session::ClientSession},
        proto::founding::charter::CharterId,
    },
    id::MemberId,
    rt::{self, Tasks, watch},
};

/// Mean pause before the leader is asked again, where the first answer was an error.
const RETRY: Duration = Duration::from_millis(100);

/// Catches up with each charter that a member joins, and again after each loss of the leader.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    asked: Option<Asked>,
}

#[derive(Debug)]
struct Asked {
    /// Which member joined which charter.
    joined: (CharterId, MemberId),
    /// The number of entries that were committed then, once they have been applied.
    committed: watch::Receiver<Option<u64>>,
    tasks: Tasks,
}

impl Drop for Asked {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

impl CatchUp {
    /// A replica of this member runs. Does nothing if the member has joined this charter before: a replica that is
    /// rebuilt has to get as far again, and no further.
    pub(super) fn begin(
        &mut self,
        joined: (CharterId, MemberId),
        shared: &Arc<GroupInner>,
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

    /// The leader is lost: what is committed before there is one again has to be applied as well. Does nothing while the
    /// last question has no answer, as that is asked again anyway.
    pub(super) fn begin_again(&mut self, shared: &Arc<GroupInner>, tasks: &Tasks) {
        let answered = self.asked.as_ref();
        let answered = answered.filter(|asked| asked.committed.borrow().is_some());
        if let Some(joined) = answered.map(|asked| asked.joined) {
            self.ask(joined, shared, tasks);
        }
    }

    fn ask(&mut self, joined: (CharterId, MemberId), shared: &Arc<GroupInner>, tasks: &Tasks) {
        let tasks = tasks.child();
        let (told, committed) = watch::channel(None);
        tasks.spawn(ask(shared.clone(), told));
        self.asked = Some(Asked {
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

    /// Waits for news of it.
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

/// Asks how far the log is committed, until there is an answer, and tells it once this replica is as far.
async fn ask(shared: Arc<GroupInner>, told: watch::Sender<Option<u64>>) {
    let count = loop {
        match ClientSession::catch_up(&shared).await {
            Ok(count) => break count,
            // Such as a log that cannot be opened. Without a leader there is no error, only a longer wait.
            Err(error @ GroupError::Unavailable(_)) => {
                debug!(group = shared.name(), %error, "cannot catch up yet");
            }
            Err(error) => {
                debug!(group = shared.name(), %error, "takes part no longer");
                return;
            }
        }
        rt::sleep(rt::jitter(RETRY)).await;
    };
    told.send_replace(Some(count));
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::{groups::client::group_inner::CloseReason, id::PeerId};

    fn catching_up(committed: Option<u64>) -> (CatchUp, watch::Sender<Option<u64>>) {
        let tasks = Tasks::new(tracing::Span::none());
        let (told, receiver) = watch::channel(committed);
        let member = MemberId {
            peer: PeerId::from_bytes([1; 32]),
            boot: 1,
        };
        let asked = Asked {
            joined: (CharterId::from_bytes([1; 16]), member),
            committed: receiver,
            tasks,
        };
        (CatchUp { asked: Some(asked) }, told)
    }

    #[tokio::test]
    async fn replica_is_caught_up_once_it_applied_what_was_committed() {
        assert!(!CatchUp::default().is_done(Some(7)), "nothing was joined");
        let (mut catch_up, told) = catching_up(None);
        assert!(!catch_up.is_done(Some(7)), "no answer yet");
        assert!(catch_up.changed().now_or_never().is_none());
        told.send_replace(Some(8));
        assert!(catch_up.changed().now_or_never().is_some());
        for (applied, expected) in [
            (None, false),
            (Some(6), false),
            (Some(7), true),
            (Some(9), true),
        ] {
            assert_eq!(catch_up.is_done(applied), expected, "{applied:?}");
        }
        // Of a group that has committed nothing there is nothing to wait for.
        told.send_replace(Some(0));
        assert!(catch_up.is_done(None));
    }

    #[tokio::test]
    async fn replica_joins_a_charter_once() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = GroupInner::new("g", PeerId::from_bytes([1; 32]), Vec::new(), &tasks);
        // Where the charter was superseded there is nobody to ask, and nothing to wait for.
        shared.end(CloseReason::Superseded);
        let (mut catch_up, _told) = catching_up(Some(8));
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
