//! The replica changes that wake the driver.
//!
//! Log positions change constantly in a busy group, so these events are rate limited. All other
//! changes wake the driver immediately.

use std::{future::pending, sync::Arc, time::Duration};

use crate::{
    groups::{
        member::follow::Followed,
        raft::{MachineStatus, Status},
    },
    rt::{self, Instant, watch},
};

/// Minimum interval between events for log positions.
const PACE: Duration = Duration::from_millis(25);

/// Watches the status of a replica.
pub(crate) struct ReplicaEvents {
    raft: Option<Raft>,
    machine: watch::Receiver<MachineStatus>,
    followed: watch::Receiver<Followed>,
    /// The statuses at the last event.
    known: (Status, MachineStatus),
    /// The earliest time of the next event for log positions.
    look_again: Instant,
}

struct Raft {
    status: watch::Receiver<Status>,
    awake: watch::Receiver<bool>,
}

impl ReplicaEvents {
    /// If Raft runs, `raft` holds the receivers for its status and for whether it is awake.
    pub(crate) fn new(
        raft: Option<(watch::Receiver<Status>, watch::Receiver<bool>)>,
        machine: watch::Receiver<MachineStatus>,
        followed: watch::Receiver<Followed>,
    ) -> Self {
        Self {
            raft: raft.map(|(status, awake)| Raft { status, awake }),
            machine,
            followed,
            known: Default::default(),
            look_again: rt::now(),
        }
    }

    pub(crate) fn raft(&self) -> Option<&watch::Receiver<Status>> {
        self.raft.as_ref().map(|raft| &raft.status)
    }

    pub(crate) fn machine(&self) -> &watch::Receiver<MachineStatus> {
        &self.machine
    }

    pub(crate) fn followed(&self) -> &watch::Receiver<Followed> {
        &self.followed
    }

    /// Waits for the next event. This method is cancel safe.
    pub(crate) async fn next(&mut self) {
        // Use cloned receivers, which check the current value before they wait.
        let (mut standing, mut facts) = (self.raft().cloned(), self.machine.clone());
        let (known_raft, known_machine) = &self.known;
        let standing = async {
            match &mut standing {
                Some(raft) => raft.wait_for(|now| is_more(known_raft, now)).await.is_ok(),
                None => false,
            }
        };
        let facts = async {
            let told = facts.wait_for(|now| tells_more(known_machine, now));
            told.await.is_ok()
        };
        let (status, awake) = match &mut self.raft {
            Some(raft) => (Some(&mut raft.status), Some(&mut raft.awake)),
            None => (None, None),
        };
        let positions = async {
            rt::sleep_until(self.look_again).await;
            tokio::select! {
                biased;
                true = changed(status) => {}
                Ok(()) = self.machine.changed() => {}
                else => pending().await,
            }
        };
        // A dropped sender disables its branch.
        tokio::select! {
            biased;
            true = standing => {}
            true = facts => {}
            true = changed(awake) => {}
            Ok(()) = self.followed.changed() => {}
            () = positions => self.look_again = rt::now() + PACE,
            else => pending().await,
        }
        let raft = self.raft.as_ref().map(|raft| raft.status.borrow().clone());
        self.known = (raft.unwrap_or_default(), self.machine.borrow().clone());
    }
}

/// Waits for a change. Returns `false` if there is no receiver or the sender was dropped.
async fn changed<T>(receiver: Option<&mut watch::Receiver<T>>) -> bool {
    match receiver {
        Some(receiver) => receiver.changed().await.is_ok(),
        None => false,
    }
}

/// Whether the Raft status changed, ignoring log positions.
fn is_more(before: &Status, now: &Status) -> bool {
    (before.term, before.role, before.leader) != (now.term, now.role, now.leader)
        || before.membership != now.membership
        || before.stopped != now.stopped
}

/// Whether the machine status changed, ignoring log positions. `commands` matters because it
/// decides conflicts between charters.
fn tells_more(before: &MachineStatus, now: &MachineStatus) -> bool {
    before.is_established() != now.is_established()
        || before.commands != now.commands
        || before.membership != now.membership
        || !(Arc::ptr_eq(&before.used, &now.used) || before.used == now.used)
        || before.superseded != now.superseded
        || before.full != now.full
        || before.halted != now.halted
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use futures::FutureExt as _;

    use super::*;
    use crate::{
        groups::{
            proto::{log_id::LogId, membership::Membership},
            raft::Role,
        },
        id::{MemberId, PeerId},
    };

    struct Told {
        raft: watch::Sender<Status>,
        awake: watch::Sender<bool>,
        machine: watch::Sender<MachineStatus>,
        followed: watch::Sender<Followed>,
        news: ReplicaEvents,
    }

    impl Told {
        fn new() -> Self {
            let (raft, status) = watch::channel(Status::default());
            let (awake, is_awake) = watch::channel(true);
            let (machine, applied) = watch::channel(MachineStatus::default());
            let (followed, follows) = watch::channel(Followed::default());
            Self {
                raft,
                awake,
                machine,
                followed,
                news: ReplicaEvents::new(Some((status, is_awake)), applied, follows),
            }
        }

        fn is_news(&mut self) -> bool {
            self.news.next().now_or_never().is_some()
        }

        /// Advances the log positions, which causes no event until the rate limit allows it.
        fn moves(&mut self, index: u64) {
            let at = Some(LogId { term: 1, index });
            self.raft.send_modify(|status| status.committed = at);
            self.machine.send_modify(|machine| machine.applied = at);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn positions_are_news_once_in_a_while_and_never_lost() {
        let mut told = Told::new();
        assert!(!told.is_news());
        told.moves(1);
        // The first applied entry also establishes the charter, which is a separate event.
        while told.is_news() {}
        let began = rt::now();
        let mut count = 0;
        for index in 2..1002 {
            told.moves(index);
            rt::sleep(Duration::from_millis(1)).await;
            count += u32::from(told.is_news());
        }
        let most = rt::now().duration_since(began).as_millis() / PACE.as_millis() + 1;
        assert!((30..=most).contains(&u128::from(count)), "{count}");
        // The last change is delivered even after cancelled waits.
        told.moves(1002);
        assert!(!told.is_news());
        told.news.next().await;
        let at = told.news.machine().borrow().applied;
        assert_eq!(at.map(|at| at.index), Some(1002));
        rt::sleep(PACE).await;
        while told.is_news() {}
        rt::sleep(PACE).await;
        assert!(!told.is_news());
    }

    #[tokio::test(start_paused = true)]
    async fn all_else_is_news_at_once_and_once() {
        let mut told = Told::new();
        told.moves(1);
        while told.is_news() {}
        let changes: [fn(&Told); 9] = [
            |told| told.raft.send_modify(|raft| raft.term += 1),
            |told| told.raft.send_modify(|raft| raft.role = Role::Leader),
            |told| {
                told.raft
                    .send_modify(|raft| raft.stopped = Some("it was stopped".into()))
            },
            |told| told.raft.send_modify(|raft| raft.leader = Some(member())),
            |told| told.machine.send_modify(|machine| machine.commands = true),
            |told| {
                told.machine
                    .send_modify(|machine| machine.full = Some("no room".into()))
            },
            |told| {
                let membership = Some(Arc::new(membership()));
                told.machine
                    .send_modify(|machine| machine.membership = membership);
            },
            |told| told.awake.send_modify(|awake| *awake = false),
            |told| told.followed.send_modify(|_| {}),
        ];
        for (index, change) in (2..).zip(changes) {
            told.moves(index);
            assert!(!told.is_news(), "{index}");
            change(&told);
            assert!(told.is_news(), "{index}");
            assert!(!told.is_news(), "{index}");
        }
    }

    fn membership() -> Membership {
        Membership {
            log_id: LogId { term: 1, index: 1 },
            committed: true,
            leaving: None,
            voters: [member()].into(),
            learners: BTreeSet::new(),
        }
    }

    fn member() -> MemberId {
        MemberId {
            peer: PeerId::from_bytes([1; 32]),
            boot: 1,
        }
    }
}
