//! Membership changes, which the leader decides alone and one at a time.
//!
//! - `plan` takes a [`View`] and returns the next [`Change`], if any. `explain` returns the
//!   reasons why no further change is made. Both are pure functions.
//! - [`disks`] has the rule that moves the votes to the writers with disks.
//! - [`placement`] has the last rules of the plan, which spread voters and leads.
//! - [`FailureDetector`] measures how long each member has been silent. Time counts only while a
//!   majority confirms the leader, so an isolated leader suspects no member.
//! - [`steer()`] returns the next step towards the [`Goal`] of an operator, which goes before the plan.
//! - [`quorum()`] reports which voters a quorum lacks. [`refound`] decides how to recover once the
//!   quorum is lost for good.
//!
//! The leader's driver builds a view every second and whenever an input changes. The driver does
//! not plan while one of its changes is in flight. Each change is one conditional request: the
//! membership must still be at [`Change::based_on`], and the member must still lead the term. A
//! refused change is dropped, and the next view yields an up-to-date plan.
//!
//! Removing a merely slow member is cheap, because it returns as a learner. Losing the live
//! majority of voters loses the group. So no planned change reduces the number of further failures
//! that the voters tolerate. There are three exceptions: an operator lowers `voters` or removes a voter,
//! one voter grows to two to gain a second copy, or the votes move to fewer writers that have disks.

mod disks;
mod failure_detector;
mod placement;
mod plan;
mod quorum;
mod reason;
mod recover;
mod steer;
mod view;

pub(crate) use failure_detector::{FailureDetector, Input};
pub(crate) use placement::STEADY_AFTER;
pub(crate) use plan::{Change, Step, decide};
pub(crate) use quorum::{Death, quorum};
pub(crate) use reason::Reason;
pub(crate) use recover::{Loss, RecoveryBlocked, Replica, refound};
pub use steer::Goal;
pub(crate) use steer::{Course, Objection, steer};
pub use view::Membership;
pub(crate) use view::{
    Facts, HAND_OVER_TIME, Options, Preference, Program, Reach, Role, Site, View,
};
#[cfg(test)]
use {
    plan::{explain, plan},
    quorum::{Quorum, majority, provably_dead},
    recover::Cause,
    view::{LogId, MemberHealth},
};

#[cfg(test)]
pub(super) mod tests;
