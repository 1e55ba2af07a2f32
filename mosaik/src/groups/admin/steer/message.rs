//! The orders that steer a group, and their answers.

use mosaik_base::id::PeerId;
use mosaik_groups::{common::error::Refusal, proto::membership::Goal};
use serde::{Deserialize, Serialize};

/// The group to which an operator addresses [`Order::Seal`] for a node that announces no group.
pub(in crate::groups::admin) const NO_GROUP: &str = "";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::groups::admin) enum Order {
    /// For the leader: make one attempt. A trial changes nothing.
    Attempt { goal: Goal, is_trial: bool },
    /// For any member: give up the place in this group, and observe.
    Retire { is_trial: bool },
    /// Mark the node as drained, if it has retired from all groups.
    Seal,
    /// Like `Retire`, as a part of a drain. The node is not ready meanwhile.
    Drain,
    /// Reverse a drain in all groups of the node.
    Undo,
}

pub(in crate::groups::admin) type Answer = Result<Outcome, Failure>;

/// The group after an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::groups::admin) struct Outcome {
    pub(super) leader: Option<PeerId>,
    pub(super) voters: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::groups::admin) enum Failure {
    /// Another attempt may succeed.
    NotYet(String),
    /// Another attempt would fail too.
    Impossible(String),
    /// The key or a ticket is wrong.
    Refused(Refusal),
    /// The answer to [`Order::Seal`] of a node that may still vote in the named group.
    StillWrites(String),
    /// The answer to [`Order::Seal`] of a node whose data directory does not rule a vote out, with the reason.
    MayVote(PeerId, String),
}

impl Failure {
    pub(super) fn not_yet(why: impl Into<String>) -> Self {
        Self::NotYet(why.into())
    }
}
