//! Decides whether a replica differs from the other replicas, and whether it is the odd one.
//!
//! Each member sends a [`Report`] of its latest digests to the voters, and each member judges only
//! itself. A member is *outvoted* if a majority of the voters agrees on another digest. Without such
//! a majority, nobody knows which replica is right, and all of them continue to serve.
//!
//! Only a member with a *voice* counts towards a majority. A copy of another member's state has no
//! voice until it is confirmed, or one odd member and its copy would outvote a sound member. A replay
//! that contradicts the member's stored digests has no voice either, or a new build would rewrite
//! acknowledged results.

mod judge;
mod report;
#[cfg(test)]
mod tests;

pub(crate) use judge::{Difference, Judge, Memory};
pub(crate) use report::{
    Aspect, FailedSwitch, Point, Report, Reports, Stability, SwitchOutcome, Typed,
};
