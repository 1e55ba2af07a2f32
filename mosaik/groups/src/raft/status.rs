//! The published Raft status of a member.
//!
//! Log positions change with each entry, and most watchers only wait for another term or role. So the positions are
//! published at a limited rate, and a second channel reports only the [other changes](Status::differs_in_facts).

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    compact::VecMap,
    id::MemberId,
    rt::{self, Instant, watch},
};
use openraft::{
    ServerState,
    errors::Fatal,
    metrics::{RaftDataMetrics, RaftServerMetrics},
};

use super::{
    clock::{RaftClock, RaftInstant},
    contradiction::Contradiction,
    serve::Server,
    types::{self, RaftMembership, Types},
};
use crate::{proto::membership::Membership, storage::LogId};

/// Minimum interval between updates of log positions, so that a busy log does not flood watchers.
const STALE: Duration = Duration::from_millis(10);
/// The same interval while the member is steady, unless its heartbeats are more frequent.
const STEADY_STALE: Duration = Duration::from_millis(50);

/// A member's Raft status. Log positions may be 10 ms old, or 50 ms in a steady member. The other fields are current.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub term: u64,
    pub role: Role,
    /// The current leader, if known.
    pub leader: Option<MemberId>,
    /// The last entry of the log.
    pub last: Option<LogId>,
    /// The last committed entry.
    pub committed: Option<LogId>,
    /// The last applied entry.
    pub applied: Option<LogId>,
    /// The last entry that the snapshot covers.
    pub snapshot: Option<LogId>,
    /// The latest membership in the log, if any.
    pub membership: Option<Membership>,
    /// On a leader: the match index of each member.
    pub(crate) replication: VecMap<MemberId, Option<u64>>,
    /// On a leader: the send time of the last request that each member acknowledged.
    pub(crate) last_contact: VecMap<MemberId, Instant>,
    /// On a leader with other voters: the send time of the last request that a majority
    /// acknowledged.
    pub(crate) confirmed: Option<Instant>,
    /// Set once a leader has contradicted an entry that this member has committed.
    pub(crate) contradiction: Option<Contradiction>,
    /// Why the member has stopped.
    pub stopped: Option<String>,
}

impl Status {
    pub(super) fn leads_in(&self, term: u64) -> bool {
        self.term == term && self.role == Role::Leader
    }

    /// Compares the fields that change rarely, which are all but the log positions and the times of contact.
    pub(crate) fn differs_in_facts(&self, other: &Self) -> bool {
        (self.term, self.role, self.leader) != (other.term, other.role, other.leader)
            || self.membership != other.membership
            || self.contradiction != other.contradiction
            || self.stopped != other.stopped
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    /// Receives the log but does not vote.
    #[default]
    Learner,
}

/// A member's ends of the channels to its status task.
#[derive(Debug)]
pub(super) struct StatusChannels {
    pub(super) status: watch::Receiver<Status>,
    /// Like `status`, with an update only if a fact changes.
    pub(super) facts: watch::Receiver<Status>,
    /// Whether no decision waits for a log position.
    pub(super) is_steady: watch::Sender<bool>,
}

/// The status task's ends of the [`StatusChannels`].
struct Publisher {
    status: watch::Sender<Status>,
    facts: watch::Sender<Status>,
    is_steady: watch::Receiver<bool>,
}

impl Publisher {
    fn send(&self, now: Status) {
        self.status.send_if_modified(|status| {
            // Under this lock, the facts are never older than the status that a watcher has read.
            if status.differs_in_facts(&now) {
                self.facts.send_replace(now.clone());
            }
            std::mem::replace(status, now) != *status
        });
    }

    /// Waits until the log positions may be published again, after an update at `last`.
    async fn pause(&mut self, last: Instant, heartbeat: Duration) {
        if *self.is_steady.borrow() {
            // The leader's driver must see each confirmation well within the lease.
            let until = last + STEADY_STALE.min(heartbeat);
            let unsteady = self.is_steady.wait_for(|is_steady| !is_steady);
            // Each of the outcomes ends the longer pause.
            drop(rt::timeout_at(until, unsteady).await);
        }
        rt::sleep_until(last + STALE).await;
    }
}

/// Returns the channels of a member's status, and the task that feeds them until the member stops.
pub(super) fn start(server: Arc<Server>) -> (StatusChannels, impl Future<Output = ()> + Send) {
    let is_steady = watch::Sender::new(false);
    let publisher = Publisher {
        status: watch::Sender::default(),
        facts: watch::Sender::default(),
        is_steady: is_steady.subscribe(),
    };
    let channels = StatusChannels {
        status: publisher.status.subscribe(),
        facts: publisher.facts.subscribe(),
        is_steady,
    };
    (channels, publish(server, publisher))
}

async fn publish(server: Arc<Server>, mut publisher: Publisher) {
    let mut role_metrics = server.core.role_metrics();
    let mut positions = server.core.positions();
    let mut has_leader_contact = server.heartbeat.has_leader_contact();
    let mut contradiction = server.contradiction.subscribe();
    let mut published_at = rt::now();
    let mut instants = RealInstants::default();
    // Otherwise each entry wakes this task and a task of openraft on each follower.
    let mut known_role = None;
    role_metrics.filter_changes(Box::new(move |role| {
        let is_news = known_role.as_ref().is_none_or(|known| differs(known, role));
        if is_news {
            known_role = Some(role.clone());
        }
        is_news
    }));
    role_metrics.mark_changed();
    loop {
        let changed = tokio::select! {
            biased;
            Ok(()) = contradiction.changed() => true,
            changed = role_metrics.changed() => changed.is_ok(),
            changed = async {
                publisher.pause(published_at, server.heartbeat.timing().heartbeat).await;
                positions.changed().await
            } => changed.is_ok(),
            // Cannot fail, because `server` owns the sender.
            Ok(()) = has_leader_contact.changed() => true,
        };
        if !changed {
            break;
        }
        let mut now = {
            // Read in this order: the membership may be newer than the log positions, but must not
            // be older.
            let positions = positions.borrow_and_update();
            let role_metrics = role_metrics.borrow_and_update();
            if role_metrics.state == ServerState::Shutdown {
                // The role must end together with the reason for the stop.
                break;
            }
            build_status(
                &role_metrics,
                &positions,
                |member, at| instants.convert(&server.heartbeat.clock, member, at),
                *has_leader_contact.borrow_and_update(),
            )
        };
        now.contradiction = *contradiction.borrow_and_update();
        instants
            .0
            .retain(|member, _| *member == server.me || now.last_contact.contains_key(member));
        published_at = rt::now();
        publisher.send(now);
    }
    let reason = match server.core.why_stopped().await {
        Fatal::Stopped => "it was stopped".to_owned(),
        Fatal::Panicked => "raft panicked".to_owned(),
        Fatal::StorageError(error) => error.to_string(),
    };
    let last = publisher.status.borrow().clone();
    publisher.send(Status {
        role: Role::Learner,
        leader: None,
        stopped: Some(reason),
        ..last
    });
}

/// Ignores the time of the leader's last message, which changes with each entry.
fn differs(known: &RaftServerMetrics<Types>, now: &RaftServerMetrics<Types>) -> bool {
    known.vote != now.vote
        || known.state != now.state
        || known.current_leader != now.current_leader
        || known.membership_config != now.membership_config
        || known.committed_membership_config != now.committed_membership_config
}

/// The last converted instant of each member. After a change of the timing, a second conversion would give a later
/// time, which would look like a new answer.
#[derive(Default)]
struct RealInstants(VecMap<MemberId, (RaftInstant, Instant)>);

impl RealInstants {
    fn convert(&mut self, clock: &RaftClock, member: MemberId, at: RaftInstant) -> Instant {
        let known = self.0.get(&member).filter(|(raft, _)| *raft == at);
        let real = known.map_or_else(|| clock.real_instant(at), |(_, real)| *real);
        self.0.insert(member, (at, real));
        real
    }
}

fn build_status(
    role_metrics: &RaftServerMetrics<Types>,
    positions: &RaftDataMetrics<Types>,
    mut real: impl FnMut(MemberId, RaftInstant) -> Instant,
    has_leader_contact: bool,
) -> Status {
    let id = |id: &types::RaftLogId| types::log_id(id);
    let effective = &role_metrics.membership_config;
    let committed = role_metrics.committed_membership_config.log_id();
    let last_contact = positions.heartbeat.iter().flatten();
    let replication = positions.replication.iter().flatten();
    Status {
        term: role_metrics.vote.leader_id.term,
        role: match role_metrics.state {
            ServerState::Leader => Role::Leader,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Learner | ServerState::Shutdown => Role::Learner,
        },
        // The stored vote may predate a restart, so report a remote leader only after a leader's
        // message has arrived.
        leader: role_metrics
            .current_leader
            .filter(|leader| match *leader == role_metrics.id {
                true => role_metrics.state == ServerState::Leader,
                false => has_leader_contact,
            }),
        last: positions.last_log.as_ref().map(id),
        committed: positions.local_committed.as_ref().map(id),
        applied: positions.last_applied.as_ref().map(id),
        snapshot: positions.snapshot.as_ref().map(id),
        membership: effective.log_id().as_ref().and_then(|at| {
            let is_committed = committed.as_ref() == Some(at);
            membership(id(at), is_committed, effective.membership())
        }),
        replication: replication
            .map(|(member, matched)| (*member, matched.map(|matched| matched.index)))
            .collect(),
        last_contact: last_contact
            .filter_map(|(member, at)| Some((*member, real(*member, **at.as_ref()?))))
            .collect(),
        // For a single voter, openraft does not update this time after the election.
        confirmed: positions
            .last_quorum_acked
            .filter(|_| !votes_alone(role_metrics))
            .map(|at| real(role_metrics.id, *at)),
        contradiction: None,
        stopped: None,
    }
}

fn votes_alone(role_metrics: &RaftServerMetrics<Types>) -> bool {
    let membership = role_metrics.membership_config.membership();
    membership.voter_ids().eq([role_metrics.id])
}

/// Converts openraft's membership to the type that `proto::membership` uses.
fn membership(log_id: LogId, committed: bool, held: &RaftMembership) -> Option<Membership> {
    let (voters, leaving) = held.get_joint_config().split_last()?;
    Some(Membership {
        log_id,
        committed,
        leaving: leaving.first().cloned(),
        voters: voters.clone(),
        learners: held.non_write_voter_ids().collect(),
    })
}
