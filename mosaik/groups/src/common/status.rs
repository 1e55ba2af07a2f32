//! The status of a group, which conditions, events and `explain()` are based on.

use std::fmt;

use mosaik_base::id::{MemberId, PeerId, PeerNames, Sentence};

use super::{
    error::{Refusal, Unavailable},
    problem::{GroupProblem, Problems},
};
use crate::proto::{founding::charter::CharterId, membership::Membership, timing::Timing};

/// The remedy for a member that lacks only a restore.
pub const TAKES_RESTORE: &str =
    "`mosaik restore DIR` fills it, and `mosaik restore --lift` starts all waiting groups empty";

/// This node's view of a group.
///
/// A member's driver builds a new status in each turn, and each of its concerns adds what it knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// This member, once its log is open.
    pub me: Option<MemberId>,
    pub phase: Phase,
    /// Whether commands can be applied and queries answered.
    pub online: bool,
    pub local_state: LocalState,
    /// Whether the group is known to use this program's types. The value outlasts an outage.
    pub is_schema_in_force: bool,
    pub leader: Option<MemberId>,
    /// The leader's term, if this node runs Raft.
    pub term: Option<u64>,
    pub membership: Option<Membership>,
    /// Why the group is not online.
    pub unavailable: Option<Unavailable>,
    /// Whether the other members may have a leader that this node does not know.
    pub is_doubtful: bool,
    /// Whether this member would be online, if its placer had confirmed the founding, or ended a freeze.
    pub awaits_placer: bool,
    /// The declared number of founders. One founder means development mode.
    pub founders: usize,
    /// Whether the log is on disk.
    pub durable: bool,
    /// The peers that this member refuses, or that refuse this member.
    pub refusals: Vec<(PeerId, PeerRefusal)>,
    /// Lines for people that are no [problems](GroupProblem), such as the reasons for the membership, the waits of a
    /// deployment, and past repairs. No code decides on them.
    pub membership_notes: Vec<String>,
    /// Set while this member's replica runs.
    pub replica: Option<ReplicaStatus>,
    pub founding: FoundingWaits,
    pub problems: Problems,
    pub incidents: Incidents,
}

/// The facts that begin and end with a running replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The number of entries that are known to be committed but are not applied locally.
    pub behind: u64,
    /// Whether this member has yet to apply entries that were committed when it joined.
    pub joining: bool,
    /// Whether this member advances in the log, but is too far behind to serve calls.
    pub lags: bool,
    /// Whether the group is quiesced.
    pub resting: bool,
    /// The heartbeat and election timeouts.
    pub(crate) timing: Timing,
}

/// The reasons why a writer founds no group. They choose the remedy, while [`Phase::Founding`] has the words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundingWaits {
    /// The charter that this writer has held, while no replica runs.
    pub held: Option<CharterId>,
    /// The unfinished charter that this founder has pledged against, while it waits for further pledges.
    pub abandoned: Option<CharterId>,
    /// Whether another writer remembers a charter.
    pub is_held_elsewhere: bool,
    /// Whether this founder waits only for founders whose nodes run, and one of them has restarted without its log.
    pub has_lost_founder: bool,
    /// Whether this writer waits for writers that run, but are not free to found a group with it.
    pub awaits_running_writers: bool,
    /// Whether this writer waits for a founding that `founded_by` restricts.
    pub awaits_named_founders: bool,
    /// Whether a node with another protocol number runs.
    pub awaits_other_protocol: bool,
}

/// The past events of a member. Unlike a [`GroupProblem`], they stay in the status after the member has stopped.
/// A listener finds a new event by comparing the counts of two statuses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incidents {
    /// The number of descendant charters that this member founded, or joined after losing its
    /// quorum.
    pub refounded: u32,
    /// The voters that were neither reachable nor proven dead at the last recovery.
    pub unfenced: Vec<PeerId>,
    /// The number of differences between replicas, and a description of the latest.
    pub differences: (u32, String),
    /// Like `differences`, for those within one build. A difference between two builds is part of a deployment.
    pub harmful_differences: (u32, String),
    /// If this member's state was wrong since its start, the note that says why.
    pub repaired: Option<String>,
    /// The number of times that a damaged snapshot has kept the replica from starting.
    pub damaged_snapshots: u32,
    /// The number of times that the state was replaced with the snapshot of a peer.
    pub repairs: u32,
    /// The number of times that the replica was rebuilt.
    pub(crate) rebuilds: u32,
    /// The number of detected disk rollbacks, and a description of the latest.
    pub(crate) rollbacks: (u32, String),
    /// The number of detected losses of acknowledged commands, and a description of the latest.
    pub lost_commands: (u32, String),
    /// The number of timers that have panicked, and the latest panic.
    pub timer_panics: (u32, TimerPanic),
}

/// How far a member has come since its start in getting the group's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LocalState {
    /// A durable member has yet to load its files.
    Loading,
    /// The first load has applied entries, and has then met a damaged snapshot. It ends with the repair.
    Interrupted,
    /// There is nothing to load, so the state must come from a founding or from a peer.
    #[default]
    Empty,
    /// The member has had the state, from its own files or from a peer. An outage does not undo this.
    Loaded,
}

impl LocalState {
    /// Whether the node's handlers and tasks must still wait for this member's files.
    pub(crate) fn is_loading(self) -> bool {
        matches!(self, Self::Loading | Self::Interrupted)
    }

    /// Whether the member has had a state of the group at any time since its start.
    pub(crate) fn has_state(self) -> bool {
        matches!(self, Self::Interrupted | Self::Loaded)
    }
}

/// The panic of a timer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimerPanic {
    pub method: String,
    /// Has the key and the panic's text. Both can hold the application's data, so the message never leaves the node.
    pub message: String,
}

/// A refusal between this node and a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerRefusal {
    /// This node refuses the peer.
    Sent(Refusal),
    /// The peer refuses this node.
    Received(Refusal),
}

impl PeerRefusal {
    pub fn describe(&self, peer: &PeerId) -> Sentence {
        match self {
            Self::Sent(why) => Sentence::about("refused ", *peer, &format!(": {why}")),
            Self::Received(why) => Sentence::about("refused by ", *peer, &format!(": {why}")),
        }
    }
}

/// The reason why a group cannot answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The reason as errors report it.
    pub reason: Unavailable,
    /// The underlying cause, if known.
    pub cause: Option<Sentence>,
    /// The group that may have been meant, if that mistake is the cause.
    pub similar: Option<String>,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Some(cause) => write!(f, "{}: {}", self.reason, cause.text),
            None => write!(f, "{}", self.reason),
        }
    }
}

/// A node's role in a group, or its stage on the way to a role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// The storage is being opened.
    #[default]
    Opening,
    /// No charter is known yet. The text says what founding waits for.
    Founding(String),
    /// The node has joined a charter and follows its log through another member.
    Following {
        source: Option<MemberId>,
    },
    Voter,
    Learner,
    /// The disk was rolled back. The node waits to be admitted again.
    RolledBack,
    /// A client that no member serves.
    Connecting,
    /// A client that the given member serves.
    Client(MemberId),
    /// Another charter has superseded this one.
    Superseded,
    /// The node no longer takes part, for the given reason.
    Ended(String),
}

impl GroupStatus {
    pub fn awaits_restore(&self) -> bool {
        matches!(self.unavailable, Some(Unavailable::AwaitsRestore))
    }

    /// Whether this member is online, or is only gated.
    pub fn works(&self) -> bool {
        self.online || (self.is_gated() && self.leader.is_some())
    }

    /// Whether only a restore or a placer holds this member back.
    pub(crate) fn is_gated(&self) -> bool {
        self.awaits_restore()
            || (self.awaits_placer && self.unavailable == Some(Unavailable::NotFounded))
    }

    /// Whether this member leads a group that works. Raft keeps a leader that has lost its quorum.
    pub fn leads_quorum(&self) -> bool {
        self.leader.is_some() && self.leader == self.me && self.works()
    }

    /// The number of entries that are known to be committed but are not applied locally.
    pub fn behind(&self) -> u64 {
        self.replica.map_or(0, |replica| replica.behind)
    }

    /// Records that this node no longer takes part.
    pub fn end(&mut self, why: String) {
        self.stop(Phase::Ended(why), None);
    }

    /// Records that the replica waits for its storage.
    pub(crate) fn wait_for_storage(&mut self, unavailable: Unavailable) {
        self.stop(Phase::Opening, Some(unavailable));
    }

    /// Goes offline, and drops the facts that only a running driver keeps current.
    fn stop(&mut self, phase: Phase, unavailable: Option<Unavailable>) {
        self.phase = phase;
        self.unavailable = unavailable;
        self.online = false;
        self.leader = None;
        self.replica = None;
        self.problems = Problems::default();
    }

    /// Describes why the group is not available. `NoLeader` also stands for a leader
    /// that is known, but not connected.
    pub fn describe(&self, reason: &Unavailable) -> Sentence {
        let text = reason.to_string();
        match (reason, self.leader) {
            (Unavailable::NoLeader { .. }, Some(leader)) => {
                Sentence::about("the leader ", leader.peer, " cannot be reached")
            }
            // These reasons quote paths, validators and panics.
            (Unavailable::Refused { by, why }, _) => {
                Sentence::about("", *by, &format!(" refuses this client: {why}"))
            }
            (Unavailable::Storage { .. } | Unavailable::Ticket { .. }, _) => text.into(),
            (Unavailable::NoProgress(_), _) if self.phase == Phase::Opening => text.into(),
            _ => Sentence::decode(&text),
        }
    }

    /// Like [`describe`](Self::describe), with the underlying cause.
    pub fn describe_fully(&self, obstacle: &Obstacle) -> Sentence {
        let reason = self.describe(&obstacle.reason);
        match &obstacle.cause {
            Some(cause) => reason.then(": ").then(cause.clone()),
            None => reason,
        }
    }

    /// The lines that `explain()` and this member's report have in common. The problems come first, because a
    /// report cuts a long list short.
    pub fn notes(&self, names: &PeerNames) -> Vec<String> {
        let mut notes = Vec::new();
        for problem in self.problems.iter() {
            // The repair gives the same text as its reason for being offline, or as a note.
            if !matches!(problem, GroupProblem::ReplicasDiffer(_)) {
                notes.push(names.apply(&problem.describe()));
            }
        }
        for note in &self.membership_notes {
            // A note is a finished text, and may quote a panic.
            notes.push(names.append_to(note));
        }
        let rebuilds = self.incidents.rebuilds;
        if rebuilds > 0 {
            notes.push(format!("rebuilt from its log {rebuilds} times"));
        }
        for (peer, refusal) in &self.refusals {
            notes.push(names.apply(&refusal.describe(peer)));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_member_drops_problems_and_keeps_incidents() {
        let names = PeerNames::default();
        let rebuilt = "rebuilt from its log 2 times";
        let mut status = GroupStatus::default();
        status.incidents.rebuilds = 2;
        status.problems.set_recovery("a guess".into());
        status.problems.set_recovery("the voters".into());
        assert_eq!(status.notes(&names), ["recovery: the voters", rebuilt]);
        status.end("left".into());
        assert_eq!(status.notes(&names), [rebuilt]);
    }
}
