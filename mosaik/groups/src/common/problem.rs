//! The present problems of a member, and the words for each.
//!
//! A concern of the driver adds a [`GroupProblem`] to the status for as long as the problem lasts. `explain()`, the
//! member's report and the node's health all show that one list, with the same words. Health adds a code, a remedy
//! and an alert to each problem, in `insight/groups/problems.rs`.

use std::fmt;

use mosaik_base::id::{PeerId, Sentence};

use crate::{
    common::error::Refusal,
    proto::{declaration::Difference, founding::verdict::Rival},
};

/// Begins the note of a member whose disk is too full for a snapshot.
pub const NO_ROOM: &str = "no room for a snapshot";

/// Something that is wrong with a member or its group right now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupProblem {
    /// This member's replica has stopped for the given reason, and has not recovered yet.
    Sick(String),
    /// Another voter is not connected, or does not work.
    VoterMissing {
        peer: PeerId,
        why: String,
        /// Whether the voter is connected and advances in the log. Only the leader knows that.
        is_catching_up: bool,
    },
    /// The quorum is lost. The text says what recovery waits for.
    AwaitsRecovery(String),
    /// This writer could replace a missing voter, and has never been ready.
    AwaitsVote,
    /// This member is online, but may lack files.
    Incomplete(Incomplete),
    /// This member has been incomplete ever since its start.
    AwaitsFiles,
    /// This member's clock is wrong. The text describes the fault and its consequences.
    ClockWrong(String),
    /// The last attempt to write a snapshot has failed.
    SnapshotFailed(SnapshotFailure),
    /// Describes an entry that this member cannot pass, and that no peer has given it a copy for.
    ReplicasDiffer(String),
    /// Another established charter of the group is connected, which is a split brain.
    OtherCharter(OtherCharter),
    /// An older charter also serves commands, so that this node is not ready.
    YoungerCharter,
    /// A writer holds another charter, and cannot meet this member because of a refusal.
    Namesake { peer: PeerId, why: Refusal },
    /// The writers have differed on an option for longer than a deployment takes.
    OptionsDiffer(Difference),
    /// A spare writer does not check a ticket class which all voters require.
    LaxWriter { peer: PeerId, class: String },
    /// This member both requires and withdraws the given ticket class.
    WaivedClass(String),
    /// A voter has no disk, although another writer has one.
    VotersInMemory,
    /// An operator has paused the group.
    Paused,
}

impl GroupProblem {
    /// Says what is wrong. All members use the same words, so that a survey lists each problem once.
    pub fn describe(&self) -> Sentence {
        match self {
            Self::Sick(why) => format!("sick: {why}").into(),
            Self::VoterMissing { peer, why, .. } => {
                Sentence::about("voter ", *peer, &format!(": {why}"))
            }
            Self::AwaitsRecovery(waits) => {
                Sentence::from("recovery: ").then(Sentence::decode(waits))
            }
            Self::AwaitsVote => {
                "a voter is missing, so this new node is not ready until it or another learner has replaced that voter".into()
            }
            Self::Incomplete(incomplete) => incomplete.note().into(),
            Self::AwaitsFiles => {
                "this node is not ready until it has fetched the topic's segments".into()
            }
            Self::ClockWrong(note) => note.into(),
            Self::SnapshotFailed(failure) => failure.to_string().into(),
            Self::ReplicasDiffer(difference) => {
                Sentence::from("replicas differ: ").then(Sentence::decode(difference))
            }
            Self::OtherCharter(other) => Sentence::decode(&other.to_string()),
            Self::YoungerCharter => {
                "an older charter of the group also serves commands, so the nodes of the younger are not ready".into()
            }
            Self::Namesake { peer, why } => {
                let rest = format!(" has another history of the group, and {why}");
                Sentence::about("node ", *peer, &rest)
            }
            Self::OptionsDiffer(difference) => difference.describe(),
            Self::LaxWriter { peer, class } => {
                let rest = format!(" requires no ticket of class `{class}`, and so gets no vote");
                Sentence::about("writer ", *peer, &rest)
            }
            Self::WaivedClass(class) => {
                format!("the group admits members that require no ticket of class `{class}`").into()
            }
            Self::Paused => "an operator has paused the group, so only its commands and queries run".into(),
            Self::VotersInMemory => {
                "writers without a data directory vote, so an acknowledged command may be on no disk".into()
            }
        }
    }
}

/// The problems of a member, in the order in which they were added. The methods find those that code decides on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problems(Vec<GroupProblem>);

impl Problems {
    pub fn push(&mut self, problem: GroupProblem) {
        self.0.push(problem);
    }

    pub fn extend(&mut self, problems: impl IntoIterator<Item = GroupProblem>) {
        self.0.extend(problems);
    }

    pub fn iter(&self) -> impl Iterator<Item = &GroupProblem> {
        self.0.iter()
    }

    pub fn is_paused(&self) -> bool {
        self.0.contains(&GroupProblem::Paused)
    }

    pub fn awaits_vote(&self) -> bool {
        self.0.contains(&GroupProblem::AwaitsVote)
    }

    /// The other voters that are not connected or do not work.
    pub fn missing_voters(&self) -> impl Iterator<Item = PeerId> {
        self.iter().filter_map(|problem| match problem {
            GroupProblem::VoterMissing { peer, .. } => Some(*peer),
            _ => None,
        })
    }

    /// The missing voters that won't return by merely catching up.
    pub fn absent_voters(&self) -> impl Iterator<Item = PeerId> {
        self.iter().filter_map(|problem| match problem {
            GroupProblem::VoterMissing {
                peer,
                is_catching_up: false,
                ..
            } => Some(*peer),
            _ => None,
        })
    }

    pub fn is_missing(&self, voter: PeerId) -> bool {
        self.why_missing(voter).is_some()
    }

    pub fn why_missing(&self, voter: PeerId) -> Option<&String> {
        self.iter().find_map(|problem| match problem {
            GroupProblem::VoterMissing { peer, why, .. } if *peer == voter => Some(why),
            _ => None,
        })
    }

    pub(crate) fn other_charters(&self) -> impl Iterator<Item = &OtherCharter> {
        self.iter().filter_map(|problem| match problem {
            GroupProblem::OtherCharter(other) => Some(other),
            _ => None,
        })
    }

    pub fn sickness(&self) -> Option<&String> {
        self.iter().find_map(|problem| match problem {
            GroupProblem::Sick(why) => Some(why),
            _ => None,
        })
    }

    pub fn incomplete(&self) -> Option<Incomplete> {
        self.iter().find_map(|problem| match problem {
            GroupProblem::Incomplete(incomplete) => Some(*incomplete),
            _ => None,
        })
    }

    pub fn open_difference(&self) -> Option<&String> {
        self.iter().find_map(|problem| match problem {
            GroupProblem::ReplicasDiffer(difference) => Some(difference),
            _ => None,
        })
    }

    /// While the quorum is lost, the condition that recovery waits for.
    pub(crate) fn recovery(&self) -> Option<&String> {
        self.iter().find_map(|problem| match problem {
            GroupProblem::AwaitsRecovery(waits) => Some(waits),
            _ => None,
        })
    }

    /// Replaces the condition that recovery waits for. Several concerns know one, and the last knows best.
    pub(crate) fn set_recovery(&mut self, waits: String) {
        self.0
            .retain(|problem| !matches!(problem, GroupProblem::AwaitsRecovery(_)));
        self.push(GroupProblem::AwaitsRecovery(waits));
    }
}

/// A member may lack files that another member has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incomplete {
    /// The number of those files, once they are counted.
    pub missing: Option<usize>,
}

impl Incomplete {
    pub fn note(self) -> String {
        match self.missing {
            Some(count) => format!("incomplete: it lacks {count} segment(s)"),
            None => "incomplete: it has not checked its segments yet".into(),
        }
    }
}

/// Why a snapshot was not written. The member keeps its log, and tries again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotFailure {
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

/// Another established charter of the group that is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherCharter {
    /// The charter id, as text.
    pub charter: String,
    /// Members that hold the charter, at most [`MAX_HOLDERS`].
    holders: Vec<PeerId>,
    pub(crate) quorum: bool,
}

/// Maximum number of members that are listed for another charter.
const MAX_HOLDERS: usize = 8;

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
