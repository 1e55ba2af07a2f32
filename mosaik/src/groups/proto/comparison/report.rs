//! The digests that members exchange. The encodings are part of the protocol and of the disk format.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::{
    compact::VecMap,
    groups::proto::membership::{Membership, quorum},
    id::MemberId,
};

/// The latest report of each connected member.
pub(crate) type Reports = VecMap<MemberId, Report>;

/// A member's latest digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// In ascending order.
    pub(crate) points: Vec<Point>,
    /// Whether the digests count towards a majority.
    pub(crate) has_voice: bool,
    /// Whether the member is out of service until it is repaired.
    pub(crate) is_out: bool,
    pub(crate) stability: Stability,
    /// The number of switches that have succeeded on the member.
    pub(crate) schema: u32,
    /// An index at which the member asks for the digests of all states.
    pub(crate) wanted: Option<u64>,
}

/// The digests of a replica after one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) index: u64,
    /// Covers all replies since the founding.
    pub(crate) replies: u64,
    /// Covers the events since the last multiple of 1,024 entries, if the replica has emitted them all.
    pub(crate) events: Option<Typed>,
    pub(crate) state: Option<Typed>,
}

/// A digest that is comparable only between programs with the same type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Typed {
    /// A digest of the type's schema.
    pub(crate) schema: u64,
    pub(crate) digest: u64,
}

/// Whether a state keeps its digest when it is encoded and decoded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stability {
    /// The check is costly, so it runs only after a mismatch.
    #[default]
    Unchecked,
    Stable,
    /// Equal states may have different digests.
    Unstable,
}

/// One of the digests of a [`Point`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aspect {
    Replies,
    Events,
    State,
}

impl Report {
    pub(crate) fn at(&self, index: u64) -> Option<&Point> {
        self.points.iter().find(|point| point.index == index)
    }

    /// The last point with a digest of the state.
    pub(crate) fn last_state(&self) -> Option<&Point> {
        self.points.iter().rfind(|point| point.state.is_some())
    }
}

impl Aspect {
    pub(super) const ALL: [Self; 3] = [Self::Replies, Self::State, Self::Events];

    pub(super) fn of(self, point: &Point) -> Option<Typed> {
        match self {
            Self::Replies => Some(Typed {
                schema: 0,
                digest: point.replies,
            }),
            Self::Events => point.events,
            Self::State => point.state,
        }
    }

    /// Returns `None` if the two points are not comparable in this aspect.
    pub(crate) fn is_equal(self, one: &Point, other: &Point) -> Option<bool> {
        let one = self.of(one)?;
        let other = self.of(other)?;
        (one.schema == other.schema).then_some(one.digest == other.digest)
    }
}

impl fmt::Display for Aspect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Replies => "results",
            Self::Events => "events",
            Self::State => "states",
        })
    }
}

/// A switch that the local replica could not apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FailedSwitch {
    pub(crate) index: u64,
    /// The number of switches that had succeeded before.
    pub(crate) schema: u32,
    /// Whether the log holds a command in the new schema, which only a member that has switched sends.
    pub(crate) is_used: bool,
}

/// The result of a [`FailedSwitch`] in the whole group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SwitchOutcome {
    /// The group continues in the old schema.
    Undone,
    /// The group has switched. Holds the connected members that have the new state.
    Missed(Vec<MemberId>),
}

impl FailedSwitch {
    /// Returns `None` while the outcome is unknown. If `is_late`, a majority of the voters decides in
    /// place of all voters.
    pub(crate) fn outcome(
        &self,
        me: MemberId,
        peers: &Reports,
        membership: &Membership,
        is_late: bool,
    ) -> Option<SwitchOutcome> {
        let those = |has: &dyn Fn(&Report) -> bool| {
            let matching = peers.iter().filter(|(_, report)| has(report));
            matching.map(|(member, _)| *member).collect::<BTreeSet<_>>()
        };
        let switched = those(&|report| report.schema > self.schema && !report.is_out);
        if self.is_used || !switched.is_empty() {
            return Some(SwitchOutcome::Missed(switched.into_iter().collect()));
        }
        let mut failed = those(&|report| {
            let last = report.points.last();
            report.schema == self.schema && last.is_some_and(|last| last.index >= self.index)
        });
        failed.insert(me);
        let is_majority = is_late && quorum(membership, &failed).reached();
        (is_majority || membership.voters.is_subset(&failed)).then_some(SwitchOutcome::Undone)
    }
}
