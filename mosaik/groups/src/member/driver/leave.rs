//! Graceful shutdown and leaving: transfers leadership, gives up the vote, then notifies the peers.
//!
//! A member that never returns *resigns*: it keeps working until the leader has removed it. The removal needs a majority
//! of the old voters, so one of two voters cannot be removed after its stop.

use std::time::Duration;

use mosaik_base::{
    id::MemberId,
    rt::{self, Instant},
};
use tracing::{debug, info, warn};

use super::{host::Host, orphan, parts::Stop};
use crate::{
    common::assignment::Exit,
    message::peer::{Control, LastMembership, LeaveReason},
    proto::membership::{Membership, quorum},
    storage::{
        Kind, LogId,
        log_metadata::{self, UNRECORDED_DEPARTURE},
    },
};

/// How long a member that shuts down tries to hand leadership over, if it keeps its vote.
const HAND_OVER: Duration = Duration::from_secs(1);
/// How long a follower that shuts down waits for the commit of its last entries.
const LAST_COMMIT: Duration = Duration::from_secs(1);
/// How long a member that leaves waits until it is removed.
const REMOVAL: Duration = Duration::from_secs(10);
/// The same limit in a shutdown. The node allows its groups a second more.
const REMOVAL_AT_SHUTDOWN: Duration = Duration::from_secs(4);
/// The number of leases without a working leader after which no removal is expected: 1 s on one site.
const STALLED_AFTER: u32 = 4;
/// How often a resignation is repeated, for the peers whose sessions have opened since.
const REPEAT: Duration = Duration::from_millis(100);

/// The progress of a member that shuts down or leaves.
pub(super) struct Departure {
    began: Instant,
    /// When the group was last available.
    available_at: Instant,
    /// When the peers were last notified of the resignation.
    notified_at: Option<Instant>,
    /// Whether a membership has listed this member. A new learner's log begins with memberships that do not.
    was_listed: bool,
    has_led: bool,
    /// When this member stopped taking entries.
    closed_at: Option<Instant>,
}

impl Departure {
    pub(super) fn new() -> Self {
        Self {
            began: rt::now(),
            available_at: rt::now(),
            notified_at: None,
            was_listed: false,
            has_led: false,
            closed_at: None,
        }
    }

    /// Returns whether this member may stop now. The leader's membership planner does the work.
    pub(super) fn advance(&mut self, host: &Host) -> bool {
        // A member that takes no entries cannot store its own removal.
        if resigns(host) && self.closed_at.is_none() {
            if self.awaits_removal(host) {
                self.notify_peers(host);
                return false;
            }
        } else if self.awaits_successor(host) || self.awaits_last_commit(host) {
            return false;
        }
        if is_needed_for_quorum(host) {
            let group = host.shared().name();
            warn!(group, "this shutdown leaves the group without a quorum");
        }
        info!("member stopping");
        true
    }

    /// A successor may need this member to commit its first entry. Only then does it apply the last entries of this term.
    fn awaits_successor(&mut self, host: &Host) -> bool {
        self.has_led |= host.leads();
        let lacks_first_entry = host.node().is_some_and(|node| {
            let term = node.term();
            node.status()
                .borrow()
                .last
                .is_none_or(|last| last.term < term)
        });
        (host.leads() || self.has_led && lacks_first_entry)
            && host
                .membership()
                .is_some_and(|membership| membership.voters.len() > 1)
            && self.began.elapsed() < hand_over_limit(host)
    }

    /// Ends the intake of entries. Returns whether the last snapshot would lack an entry that this member has acknowledged.
    fn awaits_last_commit(&mut self, host: &Host) -> bool {
        let Some(node) = host.node() else {
            return false;
        };
        let Some(replica) = host.replica() else {
            return false;
        };
        let taken = node.close_intake().map(|last| last.index);
        let closed_at = *self.closed_at.get_or_insert_with(rt::now);
        let applied = replica.comparison().recorder().position().index;
        if applied >= taken {
            return false;
        }
        let committed = node.status().borrow().committed.map(|last| last.index);
        let has_peers = host.live().len() > 1;
        let may_advance = (has_peers || applied < committed) && closed_at.elapsed() < LAST_COMMIT;
        if !may_advance {
            info!("the last entries are not applied in time, so the next start applies them");
        }
        may_advance
    }

    fn awaits_removal(&mut self, host: &Host) -> bool {
        let membership = host.membership();
        let is_listed = (membership.as_ref())
            .is_some_and(|membership| membership.members().contains(&host.me()));
        self.was_listed |= is_listed || host.is_announced();
        let leaves = host.stop_request() == Stop::Leave;
        let limit = if leaves { REMOVAL } else { REMOVAL_AT_SHUTDOWN };
        if (self.was_listed && !is_listed) || self.began.elapsed() >= limit {
            return false;
        }
        if host.shared().status().borrow().unavailable.is_none() {
            self.available_at = rt::now();
        }
        // The node keeps running after a `leave`, so the member can wait for absent voters.
        if leaves
            && host.is_announced()
            && membership.is_some_and(|membership| has_fellow(host, &membership))
        {
            return true;
        }
        // Once Raft has answered a leader, a promotion may be in flight. So a learner waits too.
        let is_working = host.node().is_some_and(|node| {
            let patience = HAND_OVER.max(node.timing().election_max * STALLED_AFTER);
            self.available_at.elapsed() < patience
        });
        is_working && has_heir(host)
    }

    /// A leader notifies its peers too, so that no successor returns the lead.
    fn notify_peers(&mut self, host: &Host) {
        if self.notified_at.is_none_or(|at| at.elapsed() >= REPEAT) {
            self.notified_at = Some(rt::now());
            let group = host.group();
            let boot = host.me().boot;
            host.peer_table()
                .broadcast(group, &Control::Leaving { group, boot });
        }
    }
}

/// A successor must first match the whole log. That takes a clone and two digests of a large state, and a copy if its build
/// differs.
fn hand_over_limit(host: &Host) -> Duration {
    let Some(comparison) = host.replica().map(|replica| replica.comparison()) else {
        return HAND_OVER;
    };
    let recorder = comparison.recorder();
    if recorder.copy_budget().is_costly() || !comparison.copiers().is_empty() {
        return REMOVAL_AT_SHUTDOWN;
    }
    (HAND_OVER + recorder.cost() * 2).min(REMOVAL_AT_SHUTDOWN)
}

/// Whether this member stops for good, and so gives up its place in the membership.
pub(super) fn resigns(host: &Host) -> bool {
    host.stop_request() == Stop::Leave || loses_log(host)
}

/// Whether the node shuts down, and this member's log ends with the node.
pub(super) fn loses_log(host: &Host) -> bool {
    host.stop_request() == Stop::Shutdown && !host.resolved().durable
}

/// Whether there are several voters, and another voter is not known to be dead.
fn has_fellow(host: &Host, membership: &Membership) -> bool {
    let may_run = |voter: &MemberId| {
        let (_, death, _) = host.member().departure(voter);
        *voter != host.me() && death.is_none()
    };
    membership.voters.len() > 1 && membership.voters.iter().any(may_run)
}

/// Whether this member can have a vote, and a connected writer that can have a vote stays behind.
fn has_heir(host: &Host) -> bool {
    let needs_disk = host
        .running()
        .is_some_and(|running| host.needs_disk(running.charter()));
    let can_vote = |is_durable: bool| is_durable || !needs_disk;
    can_vote(host.resolved().durable)
        && host.member().peer_sessions().iter().any(|session| {
            session.writer
                && can_vote(session.durable)
                && host.member().is_live(&session.member, host.charter_id())
                && stays(host, &session.member)
        })
}

/// Whether `member` is another member that has not resigned.
fn stays(host: &Host, member: &MemberId) -> bool {
    let (.., has_resigned) = host.member().departure(member);
    *member != host.me() && !has_resigned
}

/// Whether the group has a quorum of working voters only with this member. A member without peers
/// leaves nobody behind.
fn is_needed_for_quorum(host: &Host) -> bool {
    let Some(membership) = host.membership() else {
        return false;
    };
    let mut live = host.live();
    let has_peers = live.iter().any(|member| stays(host, member));
    let problems = host.shared().status().borrow().problems.clone();
    live.retain(|member| !problems.is_missing(member.peer));
    let has_quorum = quorum(&membership, &live).reached();
    live.remove(&host.me());
    has_peers && has_quorum && !quorum(&membership, &live).reached()
}

/// Whether other members may still count on this member's vote.
pub(super) fn keeps_vote(host: &Host) -> bool {
    (host.membership())
        .is_none_or(|membership| membership.votes(&host.me()) && membership.members().len() > 1)
}

/// If the member will start again from its log, lets its replica leave a snapshot.
pub(super) fn plan_last_snapshot(host: &Host) {
    let is_erased = host
        .shared()
        .assignment()
        .is_some_and(|assignment| assignment.exit.is_some());
    if let Some(replica) = host.replica()
        && host.stop_request() == Stop::Shutdown
        && !is_erased
    {
        replica.plan_last_snapshot(&host.parts().last_snapshots);
    }
}

/// Peers never admit an incarnation that has left. A member with entries learns that at its next join, and takes a new
/// incarnation. A member whose removal has just emptied its log would not, so it takes the new incarnation here.
pub(super) async fn renew_empty_log(host: &Host) {
    let log = host.log();
    let is_empty = log.ends() == (None, None) && log.vote().is_none();
    if host.stop_request() != Stop::Leave || !is_empty || host.member().record().is_bound() {
        return;
    }
    let boot = rt::random_u64();
    if let Err(error) = log.write(orphan::erasure(boot, host.held())).await {
        warn!(%error, "if this node joins the group again, it gets a vote only after a restart");
    }
}

/// If a durable member leaves, records that for drains and backups. The replica must have stopped.
pub(super) async fn note_left(host: &Host, keeps_vote: bool) {
    if host.stop_request() != Stop::Leave || !host.resolved().durable {
        return;
    }
    let mark = log_metadata::leaves(keeps_vote);
    if let Err(error) = host.log().write(vec![mark]).await {
        warn!(%error, "{UNRECORDED_DEPARTURE}");
    }
}

/// Saves the state of a key as an export, if its host asks for that. The replica must have stopped.
pub(super) async fn save_for_host(host: &mut Host) {
    let shared = host.shared();
    let remover = match shared.assignment().and_then(|assignment| assignment.exit) {
        Some(Exit::Save) => None,
        Some(Exit::SaveExpiring) => shared.placer().map(|placer| placer.group),
        Some(Exit::Stop | Exit::Saved) | None => return,
    };
    let saved = match host.log_charter() {
        Some(charter_id) => Box::pin(super::memory::export(host, charter_id, remover)).await,
        None => Ok(true),
    };
    match saved {
        Ok(true) => host
            .shared()
            .wish(|wishes| wishes.assignment.exit = Some(Exit::Saved)),
        Ok(false) => {}
        Err(error) => warn!(?error, "the state of the key is not saved"),
    }
}

/// Returns the last known membership and log id. Entries appended after that id may hold a
/// newer membership.
pub(super) fn known_members(host: &Host) -> Option<(LastMembership, LogId)> {
    let running = host.running()?;
    let status = running.raft()?;
    let last_membership = LastMembership {
        charter_id: running.charter().charter_id,
        membership: status.membership?.log_id,
    };
    Some((last_membership, status.last?))
}

/// Notifies the peers that this member is gone. Raft must already be stopped.
pub(super) async fn announce_departure(host: &Host, known: Option<(LastMembership, LogId)>) {
    let last_membership = match known {
        Some((known, last)) if !host.resolved().durable => last_membership(host, known, last).await,
        _ => None,
    };
    let group = host.group();
    let leave_reason = match host.stop_request() {
        Stop::Leave => LeaveReason::Left,
        Stop::No | Stop::Shutdown => LeaveReason::Shutdown,
    };
    let goodbye = Control::Absent {
        group,
        boot: host.me().boot,
        leave_reason: Some(leave_reason),
        last_membership,
    };
    host.peer_table().broadcast(group, &goodbye);
}

/// Makes the peers end their sessions with this observer, whose driver starts again as a writer.
pub(super) fn announce_restart(host: &Host) {
    let group = host.group();
    let absent = Control::Absent {
        group,
        boot: host.me().boot,
        leave_reason: None,
        last_membership: None,
    };
    host.peer_table().broadcast(group, &absent);
}

/// Finds the last membership in the log, given that `known` is the last membership up to entry
/// `last`. Returns `None` if the log was truncated since, or cannot be read.
async fn last_membership(
    host: &Host,
    known: LastMembership,
    last: LogId,
) -> Option<LastMembership> {
    let records = host.log().read_all(last.index..u64::MAX).await;
    let records = records
        .inspect_err(|error| debug!(%error, "cannot read the last membership"))
        .ok()?;
    let cut = records.first().map(|record| record.id) != Some(last);
    let later = records
        .iter()
        .rfind(|record| record.kind == Kind::Membership);
    let membership = later.map_or(known.membership, |record| record.id);
    (!cut).then_some(LastMembership {
        membership,
        ..known
    })
}
