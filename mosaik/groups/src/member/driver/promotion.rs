//! Keeps a new writer unready until the missing voters are replaced, and until it has its files.
//!
//! A deployment stops the next node once the last is ready. Without the wait, the second stop would end the quorum.
//! That also holds if the leader promotes another learner, so each new writer that could vote waits.

use std::time::Duration;

use mosaik_base::{
    id::MemberId,
    rt::{self, Instant},
};

use super::host::Host;
use crate::{
    common::{problem::GroupProblem, status::GroupStatus},
    proto::founding::charter::CharterId,
};

/// The number of leases within which the leader reports a voter that is gone: 3 s on one site.
const REPORTED_WITHIN: u32 = 12;

/// A writer's way to its first readiness.
pub(super) struct Promotion {
    /// The charter that the disk remembered at the start. A writer that keeps its disk has left no voter missing.
    returns_to: Option<CharterId>,
    online_since: Option<Instant>,
    was_ready: bool,
    was_complete: bool,
}

impl Promotion {
    pub(super) fn new(host: &Host) -> Self {
        Self {
            returns_to: host.held(),
            online_since: None,
            was_ready: false,
            was_complete: false,
        }
    }

    /// Adds to a status whether this writer waits for a vote or for files.
    pub(super) fn describe(&mut self, host: &Host, status: &mut GroupStatus) {
        if status.online {
            let incomplete = host.shared().incomplete();
            self.was_complete |= incomplete.is_none();
            status
                .problems
                .extend(incomplete.map(GroupProblem::Incomplete));
            if !self.was_complete {
                status.problems.push(GroupProblem::AwaitsFiles);
            }
        }
        if status.online && !self.was_ready {
            let online_for = self.online_since.get_or_insert_with(rt::now).elapsed();
            match self.awaits_vote(host, online_for) {
                Some(false) => self.was_ready = true,
                Some(true) | None => status.problems.push(GroupProblem::AwaitsVote),
            }
        }
    }

    /// Returns `None` while the membership is unknown.
    fn awaits_vote(&self, host: &Host, online_for: Duration) -> Option<bool> {
        let running = host.running()?;
        let member = host.member();
        let me = host.me();
        let charter = running.charter();
        if !member.writer() || (host.needs_disk(charter) && !host.resolved().durable) {
            return Some(false);
        }
        let membership = running.machine().membership?;
        let is_passed_over = self.returns_to == Some(charter.charter_id)
            && membership
                .members()
                .iter()
                .all(|member| member.peer != me.peer)
            && membership
                .learners
                .iter()
                .any(|learner| member.is_connected(learner));
        if is_passed_over || membership.configs().all(|voters| voters.contains(&me)) {
            return Some(false);
        }
        // A voter that only this writer cannot reach is not replaced.
        let report = running.leader().and_then(|leader| host.health_of(&leader));
        let is_lost_to_leader = |voter: &MemberId| match &report {
            Some(health) => {
                let lease = health.timing.unwrap_or_default().election_max;
                online_for < lease * REPORTED_WITHIN
                    || health.unreached.contains(voter)
                    || health.verdict.failing.contains_key(voter)
            }
            // Without a session with the leader, wait as long as an eviction can take.
            None => online_for < host.resolved().options.evict_after.saturating_mul(2),
        };
        let is_missing = |voter: &MemberId| {
            *voter != me && !member.is_connected(voter) && is_lost_to_leader(voter)
        };
        Some(membership.configs().flatten().any(is_missing))
    }
}
