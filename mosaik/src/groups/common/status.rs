//! The status of a group, which conditions, events and `explain()` are based on.

use std::fmt;

use super::{
    error::{Refusal, Unavailable},
    task_failures::TaskFailures,
};
use crate::{
    groups::proto::{
        declaration::Difference,
        founding::{charter::CharterId, verdict::Rival},
        membership::Membership,
        timing::Timing,
    },
    id::{GroupId, MemberId, PeerId, PeerNames, Sentence},
    status::LayerStatus,
};

/// Begins the note of a member whose disk is too full for a snapshot.
pub(crate) const NO_ROOM: &str = "no room for a snapshot";

/// The remedy for a member that lacks only a restore.
pub(crate) const TAKES_RESTORE: &str =
    "`mosaik restore DIR` fills it, and `mosaik restore --lift` starts all waiting groups empty";

/// Describes [`GroupStatus::awaits_vote`].
pub(crate) const AWAITS_VOTE: &str = "a voter is missing, so this new node is not ready until it or another learner has replaced that voter";
/// Describes [`GroupStatus::awaits_files`].
pub(crate) const AWAITS_FILES: &str =
    "this node is not ready until it has fetched the topic's segments";
/// Describes [`GroupStatus::is_younger`].
pub(crate) const YOUNGER: &str =
    "an older charter of the group also serves commands, so the nodes of the younger are not ready";

/// This node's view of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupStatus {
    /// This member, once its log is open.
    pub(crate) me: Option<MemberId>,
    pub(crate) phase: Phase,
    /// Whether commands can be applied and queries answered.
    pub(crate) online: bool,
    pub(crate) local_state: LocalState,
    /// Whether the group is known to use this program's types. The value outlasts an outage.
    pub(crate) is_schema_in_force: bool,
    pub(crate) leader: Option<MemberId>,
    /// The leader's term, if this node runs Raft.
    pub(crate) term: Option<u64>,
    pub(crate) membership: Option<Membership>,
    /// Why the group is not online.
    pub(crate) unavailable: Option<Unavailable>,
    /// Whether the other members may have a leader that this node does not know.
    pub(crate) is_doubtful: bool,
    /// The other voters that are not connected or do not work, each with the reason.
    pub(crate) missing: Vec<(PeerId, String)>,
    /// Why this member's replica has stopped, until it has recovered.
    pub(crate) sickness: Option<String>,
    /// The number of entries that are known to be committed but are not applied locally.
    pub(crate) behind: u64,
    /// Whether this member has yet to apply entries that were committed when it joined.
    pub(crate) joining: bool,
    /// Whether this member would be online, if its placer had confirmed the founding, or ended a freeze.
    pub(crate) awaits_placer: bool,
    /// Whether this writer could replace a missing voter, and has never been ready.
    pub(crate) awaits_vote: bool,
    /// Set while this member is online, but may lack files.
    pub(crate) incomplete: Option<Incomplete>,
    /// Whether this member is `incomplete`, and has not been complete since its start.
    pub(crate) awaits_files: bool,
    /// The charter that this writer has held, while no replica runs.
    pub(crate) held: Option<CharterId>,
    /// The unfinished charter that this founder has pledged against, while it waits for further pledges.
    pub(crate) abandoned: Option<CharterId>,
    /// Whether this writer founds nothing because another writer remembers a charter.
    pub(crate) is_held_elsewhere: bool,
    /// Whether this writer waits for a founding that `founded_by` restricts.
    pub(crate) awaits_named_founders: bool,
    /// Whether this writer founds nothing because a node with another protocol number runs.
    pub(crate) awaits_other_protocol: bool,
    /// Whether an older charter also serves commands, so that this node is not ready.
    pub(crate) is_younger: bool,
    /// The reasons for the current membership. Only the leader knows them.
    pub(crate) membership_notes: Vec<String>,
    /// The peers that this member refuses, or that refuse this member.
    pub(crate) refusals: Vec<(PeerId, PeerRefusal)>,
    /// A writer that holds another charter, and the reason why the two members cannot meet.
    pub(crate) namesake: Option<(PeerId, Refusal)>,
    /// Other established charters of the group that are connected.
    pub(crate) conflicts: Vec<OtherCharter>,
    /// The declared number of founders. One founder means development mode.
    pub(crate) founders: usize,
    /// The options on which the writers have differed for longer than a deployment takes.
    pub(crate) differing_options: Vec<Difference>,
    /// The spare writers that do not check a ticket class which all voters require, each with that class.
    pub(crate) lax_writers: Vec<(PeerId, String)>,
    /// Whether a voter has no disk, although another writer has one.
    pub(crate) awaits_disks: bool,
    /// A ticket class that this member both requires and withdraws.
    pub(crate) waived_class: Option<String>,
    /// Whether the log is on disk.
    pub(crate) durable: bool,
    /// While the quorum is lost, the condition that recovery waits for.
    pub(crate) recovery: Option<String>,
    /// The number of descendant charters that this member founded, or joined after losing its
    /// quorum.
    pub(crate) refounded: u32,
    /// The voters that were neither reachable nor proven dead at the last recovery.
    pub(crate) unfenced: Vec<PeerId>,
    /// Whether the group is quiesced.
    pub(crate) resting: bool,
    /// Describes a fault of this member's clock and its consequences.
    pub(crate) clock: Option<String>,
    /// Why the last attempt to write a snapshot has failed.
    pub(crate) snapshot_failure: Option<SnapshotFailure>,
    /// The heartbeat and election timeouts, once there is a charter.
    pub(crate) timing: Option<Timing>,
    /// The number of differences between replicas, and a description of the latest.
    pub(crate) differences: (u32, String),
    /// Like `differences`, for those within one build. A difference between two builds is part of a deployment.
    pub(crate) harmful_differences: (u32, String),
    /// If this member's state was wrong since its start, the note that says why.
    pub(crate) repaired: Option<String>,
    /// Describes an entry that this member cannot pass, and that no peer has given it a copy for.
    pub(crate) open_difference: Option<String>,
    /// The number of times that a damaged snapshot has kept the replica from starting.
    pub(crate) damaged_snapshots: u32,
    /// The number of times that the state was replaced with the snapshot of a peer.
    pub(crate) repairs: u32,
    /// The number of times that the replica was rebuilt.
    pub(crate) rebuilds: u32,
    /// The number of detected disk rollbacks, and a description of the latest.
    pub(crate) rollbacks: (u32, String),
    /// The number of detected losses of acknowledged commands, and a description of the latest.
    pub(crate) lost_commands: (u32, String),
    /// The number of timers that have panicked, and the latest panic.
    pub(crate) timer_panics: (u32, TimerPanic),
}

/// How far a member has come since its start in getting the group's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LocalState {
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

/// A member may lack files that another member has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Incomplete {
    /// The number of those files, once they are counted.
    pub(crate) missing: Option<usize>,
}

impl Incomplete {
    pub(crate) fn note(self) -> String {
        match self.missing {
            Some(count) => format!("incomplete: it lacks {count} segment(s)"),
            None => "incomplete: it has not checked its segments yet".into(),
        }
    }
}

/// Why a snapshot was not written. The member keeps its log, and tries again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SnapshotFailure {
    #[error("{NO_ROOM} of the state, so the log grows; free some disk space: {0}")]
    NoRoom(String),
    #[error("a snapshot cannot be written, so the log grows: {0}")]
    Io(String),
    /// The state cannot be encoded, or cannot be read back.
    #[error(
        "no snapshot can be made, so the log grows until the state or the program is corrected: {0}"
    )]
    State(String),
}

/// The panic of a timer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimerPanic {
    pub(crate) method: String,
    /// Has the key and the panic's text. Both can hold the application's data, so the message never leaves the node.
    pub(crate) message: String,
}

/// Another established charter of the group that is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OtherCharter {
    /// The charter id, as text.
    pub(crate) charter: String,
    /// Members that hold the charter, at most [`MAX_HOLDERS`].
    holders: Vec<PeerId>,
    pub(crate) quorum: bool,
}

/// Maximum number of members that are listed for another charter.
const MAX_HOLDERS: usize = 8;

/// A refusal between this node and a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerRefusal {
    /// This node refuses the peer.
    Sent(Refusal),
    /// The peer refuses this node.
    Received(Refusal),
}

impl PeerRefusal {
    pub(crate) fn describe(&self, peer: &PeerId) -> Sentence {
        match self {
            Self::Sent(why) => Sentence::about("refused ", *peer, &format!(": {why}")),
            Self::Received(why) => Sentence::about("refused by ", *peer, &format!(": {why}")),
        }
    }
}

/// The reason why a group cannot answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Obstacle {
    /// The reason as errors report it.
    pub(crate) reason: Unavailable,
    /// The underlying cause, if known.
    pub(crate) cause: Option<Sentence>,
    /// The group that may have been meant, if that mistake is the cause.
    pub(crate) similar: Option<String>,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Some(cause) => write!(f, "{}: {}", self.reason, cause.text),
            None => write!(f, "{}", self.reason),
        }
    }
}

impl OtherCharter {
    pub(crate) fn new(rival: &Rival) -> Self {
        let holders = rival.members.iter().map(|member| member.peer);
        Self {
            charter: rival.charter.charter_id.to_string(),
            holders: holders.take(MAX_HOLDERS).collect(),
            quorum: rival.serves(),
        }
    }
}

impl fmt::Display for OtherCharter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let holders: Vec<String> = self.holders.iter().map(PeerId::short).collect();
        let quorum = if self.quorum { "a" } else { "no" };
        write!(
            f,
            "another charter of the group was found: {}, held by {}; they report that it has {quorum} quorum",
            self.charter,
            holders.join(", ")
        )
    }
}

/// A node's role in a group, or its stage on the way to a role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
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

/// A human-readable description of a group's status, returned by `explain()`.
///
/// The `Display` format may change.
#[derive(Clone, Debug)]
pub struct GroupExplanation {
    pub(crate) name: String,
    pub(crate) id: GroupId,
    pub(crate) version: Option<u64>,
    /// Why the group cannot answer. `None` if the group is online or has ended.
    pub(crate) obstacle: Option<Obstacle>,
    pub(crate) status: GroupStatus,
    pub(crate) tasks: Vec<TaskFailures>,
    pub(crate) layers: LayerStatus,
    /// A line from the handle of a higher layer.
    pub(crate) note: Option<&'static str>,
    pub(crate) names: PeerNames,
}

impl fmt::Display for GroupExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = &self.names;
        let status = &self.status;
        let state = if status.online {
            "online"
        } else {
            "not online"
        };
        write!(f, "group {} ({}): {state}", self.name, self.id.short())?;
        if let Some(version) = self.version {
            write!(f, ", version {version}")?;
        }
        writeln!(f)?;
        status.phase(f, names)?;
        if let Some(note) = self.note {
            writeln!(f, "  {note}")?;
        }
        if let Some(obstacle) = &self.obstacle {
            let why = names.apply(&status.describe_fully(obstacle));
            writeln!(f, "  not available: {why}")?;
        }
        if let Some(why) = status
            .sickness
            .as_ref()
            .filter(|_| status.phase != Phase::Opening)
        {
            writeln!(f, "  has restarted its replica after: {why}")?;
        }
        if let Some(recovery) = &status.recovery {
            let recovery = names.apply(&Sentence::decode(recovery));
            writeln!(f, "  recovery: {recovery}")?;
        }
        status.led(f, names)?;
        status.membership(f, names)?;
        if status.behind > 0 {
            writeln!(f, "  catching up: {} entries behind", status.behind)?;
        } else if status.joining && status.unavailable.is_none() {
            writeln!(f, "  catching up: waiting for the leader's commit index")?;
        }
        if let Some(incomplete) = status.incomplete {
            writeln!(f, "  {}", incomplete.note())?;
        }
        if status.resting {
            writeln!(f, "  rests: nothing to do")?;
        }
        for failures in &self.tasks {
            writeln!(f, "  {failures}")?;
        }
        self.layers.explain(f)?;
        status.notes(f, names)
    }
}

impl GroupExplanation {
    /// Removes the errors of the program's tasks, for a text that other nodes may read.
    pub(crate) fn without_task_errors(mut self) -> Self {
        self.tasks.iter_mut().for_each(|task| task.error = None);
        self
    }

    /// Why the group is not available. If the underlying cause is known, returns only that cause.
    pub(crate) fn cause(&self) -> Option<String> {
        let Obstacle { reason, cause, .. } = self.obstacle.as_ref()?;
        let reason = self.status.describe(reason);
        Some(self.names.apply(cause.as_ref().unwrap_or(&reason)))
    }
}

impl GroupStatus {
    pub(crate) fn awaits_restore(&self) -> bool {
        matches!(self.unavailable, Some(Unavailable::AwaitsRestore))
    }

    /// Whether this member is online, or is only gated.
    pub(crate) fn works(&self) -> bool {
        self.online || (self.is_gated() && self.leader.is_some())
    }

    /// Whether only a restore or a placer holds this member back.
    pub(crate) fn is_gated(&self) -> bool {
        self.awaits_restore()
            || (self.awaits_placer && self.unavailable == Some(Unavailable::NotFounded))
    }

    /// Whether this member leads a group that works. Raft keeps a leader that has lost its quorum.
    pub(crate) fn leads_quorum(&self) -> bool {
        self.leader.is_some() && self.leader == self.me && self.works()
    }

    /// Records that this node no longer takes part.
    pub(crate) fn end(&mut self, why: String) {
        self.phase = Phase::Ended(why);
        self.online = false;
        self.leader = None;
        self.unavailable = None;
        self.forget_peers();
    }

    /// Records that the replica waits for its storage.
    pub(crate) fn wait_for_storage(&mut self, unavailable: Unavailable) {
        (self.phase, self.unavailable) = (Phase::Opening, Some(unavailable));
        (self.online, self.leader) = (false, None);
        self.forget_peers();
    }

    /// Drops the knowledge that only a running replica keeps current.
    fn forget_peers(&mut self) {
        (self.resting, self.joining, self.behind) = (false, false, 0);
        (self.recovery, self.sickness, self.open_difference) = (None, None, None);
        self.awaits_vote = false;
        self.is_younger = false;
        (self.incomplete, self.awaits_files) = (None, false);
        self.missing.clear();
    }

    /// Describes why the group is not available. `NoLeader` also stands for a leader
    /// that is known, but not connected.
    pub(crate) fn describe(&self, reason: &Unavailable) -> Sentence {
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
    pub(crate) fn describe_fully(&self, obstacle: &Obstacle) -> Sentence {
        let reason = self.describe(&obstacle.reason);
        match &obstacle.cause {
            Some(cause) => reason.then(": ").then(cause.clone()),
            None => reason,
        }
    }

    fn notes(&self, f: &mut fmt::Formatter<'_>, names: &PeerNames) -> fmt::Result {
        let snapshot_failure = self.snapshot_failure.as_ref().map(ToString::to_string);
        for note in self.clock.iter().chain(&snapshot_failure) {
            writeln!(f, "  {note}")?;
        }
        let flags = [
            (self.awaits_restore(), TAKES_RESTORE),
            (self.awaits_vote, AWAITS_VOTE),
            (self.awaits_files, AWAITS_FILES),
            (self.is_younger, YOUNGER),
        ];
        for (_, note) in flags.iter().filter(|(is_set, _)| *is_set) {
            writeln!(f, "  {note}")?;
        }
        if let Some(timing) = self.timing.filter(|timing| *timing != Timing::default()) {
            writeln!(f, "  timing: {timing}")?;
        }
        for reason in &self.membership_notes {
            // A note is a finished text of a released message, and may quote a panic.
            writeln!(f, "  {}", names.append_to(reason))?;
        }
        for (peer, why) in &self.missing {
            writeln!(f, "  voter {}: {why}", names.label(*peer))?;
        }
        for (peer, refusal) in &self.refusals {
            writeln!(f, "  {}", names.apply(&refusal.describe(peer)))?;
        }
        for other in &self.conflicts {
            let note = Sentence::decode(&other.to_string());
            writeln!(f, "  {}", names.apply(&note))?;
        }
        if self.rebuilds > 0 {
            writeln!(f, "  rebuilt from its log {} times", self.rebuilds)?;
        }
        if self.founders == 1 {
            writeln!(
                f,
                "  development mode: one founder is enough; set `founders = 3` for production"
            )?;
        }
        // A refused member has no log.
        if !self.durable && (self.me.is_some() || !matches!(self.phase, Phase::Ended(_))) {
            writeln!(f, "  volatile: the log is in memory")?;
        }
        Ok(())
    }

    fn membership(&self, f: &mut fmt::Formatter<'_>, names: &PeerNames) -> fmt::Result {
        let Some(membership) = &self.membership else {
            return Ok(());
        };
        write!(f, "  voters:")?;
        for voter in &membership.voters {
            write!(f, " {}", names.label(voter.peer))?;
        }
        for learner in &membership.learners {
            write!(f, " ({})", names.label(learner.peer))?;
        }
        writeln!(f)
    }

    fn led(&self, f: &mut fmt::Formatter<'_>, names: &PeerNames) -> fmt::Result {
        let Some(leader) = self.leader else {
            return Ok(());
        };
        write!(f, "  leader: {}", names.label(leader.peer))?;
        match self.term {
            Some(term) => writeln!(f, ", term {term}"),
            None => writeln!(f),
        }
    }

    fn phase(&self, f: &mut fmt::Formatter<'_>, names: &PeerNames) -> fmt::Result {
        match &self.phase {
            Phase::Opening if self.unavailable.is_some() => writeln!(f, "  waits for its storage")?,
            Phase::Opening => writeln!(f, "  opening its log")?,
            Phase::Founding(waits) => {
                writeln!(f, "  founding: {}", names.apply(&Sentence::decode(waits)))?
            }
            Phase::Following { source: None } => {
                writeln!(
                    f,
                    "  joining: no member that holds the state can be reached yet"
                )?;
            }
            Phase::Following {
                source: Some(source),
            } => {
                let source = names.label(source.peer);
                writeln!(f, "  follows {source}, outside the membership")?;
            }
            Phase::Voter => writeln!(f, "  this member votes")?,
            Phase::Learner => writeln!(f, "  this member is a learner, and does not vote")?,
            Phase::Connecting => writeln!(
                f,
                "  a client: no member that holds the state can be reached yet"
            )?,
            Phase::Client(member) => {
                writeln!(f, "  a client, served by {}", names.label(member.peer))?
            }
            Phase::RolledBack => writeln!(f, "  rolled back: waiting to be readmitted")?,
            Phase::Superseded => writeln!(
                f,
                "  superseded: another charter of the group continues; the state here can be read"
            )?,
            Phase::Ended(why) => writeln!(f, "  ended: {why}")?,
        }
        Ok(())
    }
}
