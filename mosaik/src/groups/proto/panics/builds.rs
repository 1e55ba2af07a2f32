//! The members with another build, and the entries that each of them may have answered.

use serde::{Deserialize, Serialize};

use crate::id::PeerId;

/// Identifies the code that runs a group's commands. A deterministic command has one result in one build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Build(pub(crate) [u8; 8]);

/// A member that has served with another build. The encoding is part of the protocol and of the disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OtherBuild {
    pub(crate) peer: PeerId,
    pub(crate) build: Build,
    /// Whether only this build can give the member's result. That holds if the member has started after the reporting
    /// member, as a member with a fix does. An earlier build is gone after a deployment, so no verdict can wait for it.
    pub(crate) is_needed: bool,
    /// Whether the member has a disk, and so can return after its eviction.
    pub(crate) is_durable: bool,
    /// The length of the reporting member's log when the two lost contact. `None` while they are connected.
    pub(crate) end: Option<u64>,
}

impl OtherBuild {
    fn is(&self, other: &Self) -> bool {
        self.peer == other.peer && self.build == other.build
    }
}

/// The other builds that one replica knows. The list is empty while all members run one build.
#[derive(Debug, Default)]
pub(crate) struct OtherBuilds(Vec<OtherBuild>);

impl OtherBuilds {
    /// Takes the list of an earlier run, whose connections have ended with a log of `log_end` entries.
    pub(crate) fn recall(mut stored: Vec<OtherBuild>, log_end: u64) -> Self {
        for other in &mut stored {
            other.end.get_or_insert(log_end);
        }
        Self(stored)
    }

    /// Records which members are connected now. The first `decided` entries have final results.
    /// The `departed` members have said goodbye. Returns whether the list has changed.
    pub(crate) fn update(
        &mut self,
        connected: Vec<OtherBuild>,
        log_end: u64,
        decided: u64,
        departed: &[PeerId],
    ) -> bool {
        let before = std::mem::replace(&mut self.0, connected);
        for known in &before {
            let end = known.end.unwrap_or(log_end);
            match self.0.iter_mut().find(|other| other.is(known)) {
                // A restart of the member does not make its build the later build.
                Some(other) => other.is_needed = known.is_needed,
                None if end > decided => self.0.push(OtherBuild {
                    end: Some(end),
                    // A member that stops in order has answered all questions, and its snapshot has its results.
                    is_needed: known.is_needed
                        && !(known.end.is_none() && departed.contains(&known.peer)),
                    ..*known
                }),
                None => {}
            }
        }
        before != self.0
    }

    /// Takes over a peer's knowledge that a member may have answered the entry at `index`. Returns whether that is new.
    pub(crate) fn learn(&mut self, other: OtherBuild, index: u64) -> bool {
        if self.at(index).iter().any(|known| known.is(&other)) {
            return false;
        }
        self.0.retain(|known| !known.is(&other));
        self.0.push(OtherBuild {
            end: Some(index + 1),
            ..other
        });
        true
    }

    /// The members that may have answered the entry at `index`.
    ///
    /// A leader commits an entry through a majority, and a follower gets it from the leader. So a member that
    /// has answered an entry was connected to a holder of that entry.
    pub(crate) fn at(&self, index: u64) -> Vec<OtherBuild> {
        let covers = |other: &OtherBuild| other.end.is_none_or(|end| index < end);
        self.0.iter().copied().filter(covers).collect()
    }

    pub(crate) fn all(&self) -> &[OtherBuild] {
        &self.0
    }
}
