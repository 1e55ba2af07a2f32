//! The event stream of a group.

use std::{collections::VecDeque, fmt};

use futures::{
    StreamExt as _,
    stream::{BoxStream, Fuse},
};
use mosaik_base::{
    id::PeerId,
    metrics::{
        GROUP_DIFFERENCES, GROUP_LEADER_CHANGES, GROUP_REBUILDS, GROUP_REFOUNDED, GROUP_REPAIRS,
        GROUP_ROLLBACKS, GROUP_SUPERSEDED, GROUP_VOTERS_MISSING, GROUP_VOTERS_UNFENCED, GROUPS_LED,
        GROUPS_ONLINE,
    },
    rt::{watch, wrapped_stream},
};

use super::{
    problem::OtherCharter,
    status::{GroupStatus, Incidents, Phase},
};

/// A change in the status of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// Commands can be applied and queries answered.
    Online,
    /// The group cannot apply commands or answer queries for now.
    Offline,
    /// The leader changed. `None` means that there is no leader.
    LeaderChanged(Option<PeerId>),
    /// The peer became a voter.
    VoterAdded(PeerId),
    /// The peer is no longer a voter.
    VoterRemoved(PeerId),
    /// Another charter has superseded this one, which accepts no more commands.
    Superseded,
    /// Members of another established charter are connected, perhaps nodes that run on the disks of
    /// an earlier installation. See `explain`. The event repeats
    /// when that charter gains or loses its quorum.
    OtherCharter {
        /// A prefix of the charter id, in the form that `mosaik group end` accepts.
        charter: String,
        /// Whether that charter has a quorum.
        quorum: bool,
    },
    /// The quorum was lost, and a descendant charter was founded from the best surviving replica.
    /// This node either founded the descendant or is joining it.
    Refounded {
        /// Voters that were unreachable but not proven dead. If they are a majority of the old
        /// charter, the commands that they acknowledge are lost.
        unfenced: Vec<PeerId>,
    },
    /// This member's disk was restored from an older image and holds less than its peers remember;
    /// the text has the details. The node rejoins as a new, empty member as soon as a leader admits
    /// it.
    RolledBack(String),
    /// The replica failed and was rebuilt from its log.
    Rebuilt,
    /// This node no longer takes part, for the given reason.
    Ended(String),
    /// This replica has computed another outcome than the leader, which is normal while an edited command is deployed.
    /// The text names the entry and its commands.
    Differs(String),
    /// This member has replaced a wrong or damaged state with the snapshot of a peer.
    Repaired,
    /// The group continues without acknowledged commands that this node had applied, because the disks
    /// of other members lost them. The text names the export in which this node has saved its state.
    /// The node then rejoins as a new, empty member.
    CommandsLost(String),
    /// A timer has panicked. Its changes are undone, and it is dropped; a periodic timer fires again in its
    /// next period. The text has the method's name and the panic's message.
    TimerPanicked(String),
}

/// A stream of a group's events, which ends after [`Event::Ended`], for example when the network shuts down.
///
/// A slow listener sees the net change since its last poll, and misses changes that were undone in
/// between.
pub struct Events {
    inner: Fuse<BoxStream<'static, Event>>,
}

impl Events {
    #[doc(hidden)]
    pub fn new(status: watch::Receiver<GroupStatus>) -> Self {
        let seen = status.borrow().clone();
        Self::since(&seen, status)
    }

    /// Begins with the events that lead from `before` to the present status.
    pub(crate) fn since(before: &GroupStatus, status: watch::Receiver<GroupStatus>) -> Self {
        let seen = status.borrow().clone();
        let events = VecDeque::from(changes(before, &seen));
        let state = (status, seen, events);
        let inner = futures::stream::unfold(state, |(mut status, mut seen, mut events)| async {
            loop {
                if let Some(event) = events.pop_front() {
                    return Some((event, (status, seen, events)));
                }
                if matches!(seen.phase, Phase::Ended(_)) {
                    return None;
                }
                status.changed().await.ok()?;
                let now = status.borrow_and_update().clone();
                events = changes(&seen, &now).into();
                seen = now;
            }
        });
        Self {
            inner: inner.boxed().fuse(),
        }
    }
}

wrapped_stream!(Events, Event);

fn changes(before: &GroupStatus, now: &GroupStatus) -> Vec<Event> {
    let mut events = Vec::new();
    let voters = |status: &GroupStatus| {
        let membership = status.membership.as_ref();
        membership.map(|m| m.voters.clone()).unwrap_or_default()
    };
    let were = voters(before);
    let are = voters(now);
    for added in are.difference(&were) {
        events.push(Event::VoterAdded(added.peer));
    }
    for removed in were.difference(&are) {
        events.push(Event::VoterRemoved(removed.peer));
    }
    if before.leader != now.leader {
        events.push(Event::LeaderChanged(now.leader.map(|leader| leader.peer)));
    }
    events.extend(new_incidents(&before.incidents, &now.incidents));
    let was_reported = |other: &OtherCharter| {
        let mut known = before.problems.other_charters();
        known.any(|known| (&known.charter, known.quorum) == (&other.charter, other.quorum))
    };
    for other in now
        .problems
        .other_charters()
        .filter(|other| !was_reported(other))
    {
        events.push(Event::OtherCharter {
            charter: other.charter.clone(),
            quorum: other.quorum,
        });
    }
    match (before.online, now.online) {
        (false, true) => events.push(Event::Online),
        (true, false) => events.push(Event::Offline),
        _ => {}
    }
    if before.phase != now.phase {
        match &now.phase {
            Phase::Superseded => events.push(Event::Superseded),
            Phase::Ended(why) => events.push(Event::Ended(why.clone())),
            _ => {}
        }
    }
    events
}

fn new_incidents(before: &Incidents, now: &Incidents) -> Vec<Event> {
    let mut events = Vec::new();
    if before.refounded < now.refounded {
        let unfenced = now.unfenced.clone();
        events.push(Event::Refounded { unfenced });
    }
    if before.rebuilds < now.rebuilds {
        events.push(Event::Rebuilt);
    }
    if before.differences.0 < now.differences.0 {
        events.push(Event::Differs(now.differences.1.clone()));
    }
    if before.repairs < now.repairs {
        events.push(Event::Repaired);
    }
    if before.rollbacks.0 < now.rollbacks.0 {
        events.push(Event::RolledBack(now.rollbacks.1.clone()));
    }
    if before.lost_commands.0 < now.lost_commands.0 {
        events.push(Event::CommandsLost(now.lost_commands.1.clone()));
    }
    if before.timer_panics.0 < now.timer_panics.0 {
        events.push(Event::TimerPanicked(now.timer_panics.1.message.clone()));
    }
    events
}

/// Updates the metrics after a status change.
pub(crate) fn count(before: &GroupStatus, now: &GroupStatus) {
    let gauge = |name: &'static str, was: bool, is: bool| match (was, is) {
        (false, true) => metrics::gauge!(name).increment(1),
        (true, false) => metrics::gauge!(name).decrement(1),
        _ => {}
    };
    gauge(GROUPS_ONLINE, before.online, now.online);
    gauge(GROUPS_LED, before.leads_quorum(), now.leads_quorum());
    let were_missing = before.problems.missing_voters().count();
    let are_missing = now.problems.missing_voters().count();
    if were_missing != are_missing {
        let more = are_missing as f64 - were_missing as f64;
        metrics::gauge!(GROUP_VOTERS_MISSING).increment(more);
    }
    if now.leader.is_some() && before.leader != now.leader {
        metrics::counter!(GROUP_LEADER_CHANGES).increment(1);
    }
    if now.phase == Phase::Superseded && before.phase != Phase::Superseded {
        metrics::counter!(GROUP_SUPERSEDED).increment(1);
    }
    count_incidents(&before.incidents, &now.incidents);
}

fn count_incidents(before: &Incidents, now: &Incidents) {
    if before.refounded < now.refounded {
        metrics::counter!(GROUP_REFOUNDED).increment(1);
        metrics::counter!(GROUP_VOTERS_UNFENCED).increment(now.unfenced.len() as u64);
    }
    if before.rebuilds < now.rebuilds {
        metrics::counter!(GROUP_REBUILDS).increment(1);
    }
    if before.differences.0 < now.differences.0 {
        metrics::counter!(GROUP_DIFFERENCES).increment(1);
    }
    if before.repairs < now.repairs {
        metrics::counter!(GROUP_REPAIRS).increment(1);
    }
    if before.rollbacks.0 < now.rollbacks.0 {
        metrics::counter!(GROUP_ROLLBACKS).increment(1);
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}
