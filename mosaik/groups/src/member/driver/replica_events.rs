//! The replica changes that wake the driver.
//!
//! Log positions change constantly in a busy group, so these events are rate limited. All other
//! changes wake the driver immediately.
//!
//! A member is *steady* once it has had nothing to decide for a while: it is online, and waits for no catch-up, change,
//! hand-over or repair. Its positions then matter only for the judgement of its health, which takes seconds, so they wake the
//! driver ten times less often. A late position can only delay a decision.
//!
//! Gain in `tests/compare`, row `keyed-100-cpu`: 1,400 µs for a command with the steady pace, and 2,200 without.

use std::{future::pending, time::Duration};

use mosaik_base::rt::{self, Instant, watch};

use crate::{
    member::follow::FollowStatus,
    raft::{MachineStatus, Node, Status},
};

/// Minimum interval between events for log positions.
const PACE: Duration = Duration::from_millis(25);
/// In a steady member, the minimum interval from any turn to an event for log positions.
const STEADY_PACE: Duration = Duration::from_millis(250);
/// How long a member must have had nothing to decide before it is steady. A group that wakes for a single command
/// quiesces again within this time, and a late position would cost it further heartbeats.
const STEADY_AFTER: Duration = Duration::from_millis(500);

/// Watches the status of a replica.
pub(crate) struct ReplicaEvents {
    raft: Option<RaftWatch>,
    machine: watch::Receiver<MachineStatus>,
    /// Like `machine`, without an update for each entry.
    facts: watch::Receiver<MachineStatus>,
    followed: watch::Receiver<FollowStatus>,
    /// The statuses at the last event.
    known: (Status, MachineStatus),
    /// The earliest time of the next event for log positions.
    next_position_event: Instant,
    /// Since when no turn has found anything to decide.
    calm_since: Option<Instant>,
    /// In a steady member, the time until which the log positions cause no event.
    steady_until: Option<Instant>,
}

/// The channels of a running Raft.
pub(crate) struct RaftWatch {
    status: watch::Receiver<Status>,
    /// Like `status`, without an update for log positions.
    facts: watch::Receiver<Status>,
    awake: watch::Receiver<bool>,
}

impl RaftWatch {
    pub(crate) fn of(node: &Node) -> Self {
        Self {
            status: node.status(),
            facts: node.watch_facts(),
            awake: node.awake(),
        }
    }
}

impl ReplicaEvents {
    pub(crate) fn new(
        raft: Option<RaftWatch>,
        machine: watch::Receiver<MachineStatus>,
        facts: watch::Receiver<MachineStatus>,
        followed: watch::Receiver<FollowStatus>,
    ) -> Self {
        Self {
            raft,
            machine,
            facts,
            followed,
            known: Default::default(),
            next_position_event: rt::now(),
            calm_since: None,
            steady_until: None,
        }
    }

    pub(crate) fn raft(&self) -> Option<&watch::Receiver<Status>> {
        self.raft.as_ref().map(|raft| &raft.status)
    }

    pub(crate) fn machine(&self) -> &watch::Receiver<MachineStatus> {
        &self.machine
    }

    pub(crate) fn followed(&self) -> &watch::Receiver<FollowStatus> {
        &self.followed
    }

    /// Records the end of a turn, which `is_calm` if no decision waits for a log position. Returns whether the member is steady.
    pub(crate) fn note_turn(&mut self, is_calm: bool) -> bool {
        let now = rt::now();
        self.calm_since = is_calm.then(|| self.calm_since.unwrap_or(now));
        let is_steady = self
            .calm_since
            .is_some_and(|since| now >= since + STEADY_AFTER);
        self.steady_until = is_steady.then(|| now + STEADY_PACE);
        is_steady
    }

    /// Waits for the next event. This method is cancel safe.
    pub(crate) async fn next(&mut self) {
        // Use cloned receivers, which check the current value before they wait.
        let mut raft_status = self.raft.as_ref().map(|raft| raft.facts.clone());
        let mut facts = self.facts.clone();
        let (known_raft, known_machine) = &self.known;
        let raft_status = async {
            match &mut raft_status {
                Some(raft) => raft
                    .wait_for(|now| known_raft.differs_in_facts(now))
                    .await
                    .is_ok(),
                None => false,
            }
        };
        let facts = async {
            let fixture = facts.wait_for(|now| known_machine.differs_in_facts(now));
            fixture.await.is_ok()
        };
        let (status, awake) = match &mut self.raft {
            Some(raft) => (Some(&mut raft.status), Some(&mut raft.awake)),
            None => (None, None),
        };
        let positions = async {
            rt::sleep_until(self.steady_until.unwrap_or(self.next_position_event)).await;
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
            true = raft_status => {}
            true = facts => {}
            true = changed(awake) => {}
            Ok(()) = self.followed.changed() => {}
            () = positions => self.next_position_event = rt::now() + PACE,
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

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, sync::Arc};

    use futures::FutureExt as _;
    use mosaik_base::id::{MemberId, PeerId};

    use super::*;
    use crate::common::problem::SnapshotFailure;
    use crate::{
        proto::{log_id::LogId, membership::Membership},
        raft::Role,
    };

    struct Fixture {
        raft: watch::Sender<Status>,
        awake: watch::Sender<bool>,
        machine: watch::Sender<MachineStatus>,
        followed: watch::Sender<FollowStatus>,
        news: ReplicaEvents,
    }

    impl Fixture {
        fn new() -> Self {
            let (raft, status) = watch::channel(Status::default());
            let (awake, is_awake) = watch::channel(true);
            let (machine, applied) = watch::channel(MachineStatus::default());
            let (followed, follows) = watch::channel(FollowStatus::default());
            Self {
                raft,
                awake,
                machine,
                followed,
                news: ReplicaEvents::new(
                    Some(RaftWatch {
                        facts: status.clone(),
                        status,
                        awake: is_awake,
                    }),
                    applied.clone(),
                    applied,
                    follows,
                ),
            }
        }

        fn has_event(&mut self) -> bool {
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
    async fn position_events_are_paced_and_never_lost() {
        let mut fixture = Fixture::new();
        assert!(!fixture.has_event());
        fixture.moves(1);
        // The first applied entry also establishes the charter, which is a separate event.
        while fixture.has_event() {}
        let began = rt::now();
        let mut count = 0;
        for index in 2..1002 {
            fixture.moves(index);
            rt::sleep(Duration::from_millis(1)).await;
            count += u32::from(fixture.has_event());
        }
        let most = rt::now().duration_since(began).as_millis() / PACE.as_millis() + 1;
        assert!((30..=most).contains(&u128::from(count)), "{count}");
        // The last change is delivered even after cancelled waits.
        fixture.moves(1002);
        assert!(!fixture.has_event());
        fixture.news.next().await;
        let at = fixture.news.machine().borrow().applied;
        assert_eq!(at.map(|at| at.index), Some(1002));
        rt::sleep(PACE).await;
        while fixture.has_event() {}
        rt::sleep(PACE).await;
        assert!(!fixture.has_event());
    }

    #[tokio::test(start_paused = true)]
    async fn steady_member_sees_positions_late_until_it_has_work() {
        let mut fixture = Fixture::new();
        fixture.moves(1);
        while fixture.has_event() {}
        assert!(!fixture.news.note_turn(true));
        rt::sleep(STEADY_AFTER).await;
        assert!(fixture.news.note_turn(true));

        let began = rt::now();
        fixture.moves(2);
        fixture.news.next().await;
        assert_eq!(began.elapsed(), STEADY_PACE);

        assert!(fixture.news.note_turn(true));
        fixture.raft.send_modify(|raft| raft.term += 1);
        assert!(fixture.has_event());

        assert!(!fixture.news.note_turn(false));
        assert!(!fixture.news.note_turn(true));
        let began = rt::now();
        fixture.moves(3);
        fixture.news.next().await;
        assert_eq!(began.elapsed(), PACE);
    }

    #[tokio::test(start_paused = true)]
    async fn other_changes_fire_immediately_and_once() {
        let mut fixture = Fixture::new();
        fixture.moves(1);
        while fixture.has_event() {}
        let changes: [fn(&Fixture); 9] = [
            |fixture| fixture.raft.send_modify(|raft| raft.term += 1),
            |fixture| fixture.raft.send_modify(|raft| raft.role = Role::Leader),
            |fixture| {
                fixture
                    .raft
                    .send_modify(|raft| raft.stopped = Some("it was stopped".into()))
            },
            |fixture| {
                fixture
                    .raft
                    .send_modify(|raft| raft.leader = Some(member()))
            },
            |fixture| {
                fixture
                    .machine
                    .send_modify(|machine| machine.commands = true)
            },
            |fixture| {
                fixture.machine.send_modify(|machine| {
                    machine.snapshot_failure = Some(SnapshotFailure::NoRoom("full".into()))
                })
            },
            |fixture| {
                let membership = Some(Arc::new(membership()));
                fixture
                    .machine
                    .send_modify(|machine| machine.membership = membership);
            },
            |fixture| fixture.awake.send_modify(|awake| *awake = false),
            |fixture| fixture.followed.send_modify(|_| {}),
        ];
        for (index, change) in (2..).zip(changes) {
            fixture.moves(index);
            assert!(!fixture.has_event(), "{index}");
            change(&fixture);
            assert!(fixture.has_event(), "{index}");
            assert!(!fixture.has_event(), "{index}");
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
