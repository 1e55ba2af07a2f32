//! Graceful shutdown and leaving: transfers leadership, then notifies the peers.

use std::time::Duration;

use tracing::{debug, info, warn};

use super::{host::Host, orphan, parts::Stop};
use crate::{
    groups::{
        common::seat::Exit,
        message::peer::{Control, LastMembership, LeaveReason},
        proto::membership::quorum,
        storage::{
            Kind, LogId,
            log_metadata::{self, UNRECORDED_DEPARTURE},
        },
    },
    rt::{self, Instant},
};

/// How long a member that shuts down tries to hand leadership over.
const HAND_OVER: Duration = Duration::from_secs(1);
/// How long a member that leaves waits until it is removed.
const REMOVAL: Duration = Duration::from_secs(10);

/// Advances the shutdown or departure that began at `began`. Returns whether this member may stop now.
pub(super) fn advance(host: &Host, began: Instant) -> bool {
    let stop = host.stop_request();
    let me = host.me();
    let leads = host.leads();
    let membership = host.membership();
    let others = membership.as_ref().is_some_and(|m| m.voters.len() > 1);
    let late = |limit: Duration| rt::now().duration_since(began) >= limit;
    if leads && others && !late(HAND_OVER) {
        // The membership planner transfers leadership away from a departing member.
        return false;
    }
    let listed = membership.is_some_and(|m| m.members().contains(&me));
    if stop == Stop::Leave && !late(REMOVAL) && listed && others && host.is_announced() {
        let (group, boot) = (host.group(), me.boot);
        host.peer_table()
            .broadcast(group, &Control::Leaving { group, boot });
        return false;
    }
    if is_needed_for_quorum(host) {
        let group = host.shared().name();
        warn!(group, "this shutdown leaves the group without a quorum");
    }
    info!("member stopping");
    true
}

/// Whether the group has a quorum of working voters only with this member. A member without peers
/// leaves nobody behind.
fn is_needed_for_quorum(host: &Host) -> bool {
    let (Some(membership), mut live) = (host.membership(), host.live()) else {
        return false;
    };
    let has_peers = live.len() > 1;
    let missing = host.shared().status().borrow().missing.clone();
    live.retain(|member| missing.iter().all(|(peer, _)| *peer != member.peer));
    let has_quorum = quorum(&membership, &live).reached();
    live.remove(&host.me());
    has_peers && has_quorum && !quorum(&membership, &live).reached()
}

/// Whether other members may still count on this member's vote.
pub(super) fn keeps_vote(host: &Host) -> bool {
    (host.membership()).is_none_or(|it| it.votes(&host.me()) && it.members().len() > 1)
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
    if host
        .shared()
        .seat()
        .is_none_or(|it| it.exit != Some(Exit::Save))
    {
        return;
    }
    let saved = match host.log_charter() {
        Some(charter_id) => Box::pin(super::memory::export(host, charter_id)).await,
        None => Ok(true),
    };
    match saved {
        Ok(true) => host.shared().wish(|it| it.seat.exit = Some(Exit::Saved)),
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
    let later = records.iter().rfind(|it| it.kind == Kind::Membership);
    let membership = later.map_or(known.membership, |record| record.id);
    (!cut).then_some(LastMembership {
        membership,
        ..known
    })
}
