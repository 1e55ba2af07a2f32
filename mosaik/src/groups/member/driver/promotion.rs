//! Keeps a new writer unready until the missing voters are replaced.
//!
//! A deployment stops the next node once the last is ready. Without the wait, the second stop would end the quorum.
//! That also holds if the leader promotes another learner, so each writer that could vote waits.

use std::time::Duration;

use super::host::Host;
use crate::{
    groups::common::status::GroupStatus,
    id::MemberId,
    rt::{self, Instant},
};

/// The number of leases within which the leader reports a voter that is gone: 3 s on one site.
const REPORTED_WITHIN: u32 = 12;

/// A writer's way to its first readiness.
#[derive(Default)]
pub(super) struct Promotion {
    online_since: Option<Instant>,
    was_ready: bool,
}

impl Promotion {
    /// Adds to a status whether this writer waits for a vote.
    pub(super) fn describe(&mut self, host: &Host, status: &mut GroupStatus) {
        if status.online && !self.was_ready {
            let online_for = self.online_since.get_or_insert_with(rt::now).elapsed();
            status.awaits_vote = awaits_vote(host, online_for).unwrap_or(false);
            self.was_ready = !status.awaits_vote;
        }
    }
}

fn awaits_vote(host: &Host, online_for: Duration) -> Option<bool> {
    let (running, member, me) = (host.running()?, host.member(), host.me());
    let (membership, durable) = (
        running.machine().membership?,
        running.charter().terms.durable,
    );
    let is_electable = member.writer() && (host.resolved().durable || !durable);
    if !is_electable || membership.configs().all(|voters| voters.contains(&me)) {
        return None;
    }
    let report = host.health_of(&running.leader()?);
    let report = report
        .filter(|it| online_for >= it.timing.unwrap_or_default().election_max * REPORTED_WITHIN);
    let is_missing = |voter: &MemberId| {
        let is_reported = report.as_ref().is_none_or(|it| {
            it.unreached.contains(voter) || it.verdict.failing.contains_key(voter)
        });
        *voter != me && !member.is_connected(voter) && is_reported
    };
    Some(membership.configs().flatten().any(is_missing))
}
