//! The producer's view of one worker.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;

use super::{pacing::Pacing, standing::Standing};
use crate::proto::{
    lease::Promise,
    receipt::{KeyLimit, Pause, Terms},
    record::{Control, Piece},
};

/// Each delay of a job is this many times the delay before.
const DELAY_GROWTH: u32 = 4;
/// The number of times that the delay grows.
const MAX_GROWTHS: u32 = 3;
/// The time beyond its time-out for which a member may be silent. A worker times its jobs out itself.
const SILENCE_GRACE: Duration = Duration::from_secs(3);

/// The delay after a job has failed this number of times, if the first delay is `first`.
pub fn retry_delay(first: Duration, failures: u32) -> Duration {
    let growths = failures.saturating_sub(1).min(MAX_GROWTHS);
    first.saturating_mul(DELAY_GROWTH.pow(growths))
}

/// The fixed facts about a worker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Profile {
    /// A random number that is the same at all producers, and across reconnects.
    pub(crate) id: u64,
    pub(crate) terms: Terms,
    /// The delay after a job's first failure.
    pub(crate) retry_delay: Duration,
}

impl Profile {
    /// The delay after a job has failed this number of times.
    pub(super) fn delay(&self, failures: u32) -> Duration {
        retry_delay(self.retry_delay, failures)
    }

    /// The sum of the delays of a job that fails each try.
    pub(super) fn all_delays(&self) -> Duration {
        let count = self.terms.tries.saturating_sub(1);
        let growing = (1..=count.min(MAX_GROWTHS)).map(|failures| self.delay(failures));
        let longest = self.delay(u32::MAX);
        let rest = longest.saturating_mul(count.saturating_sub(MAX_GROWTHS));
        growing.fold(rest, Duration::saturating_add)
    }
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) profile: Profile,
    /// The jobs that wait for this member.
    pub(super) queue: BTreeSet<u64>,
    /// The delivered jobs, oldest first.
    pub(super) held: VecDeque<u64>,
    /// The start of the member's time-out: its last message, or the delivery that ended its idleness.
    pub(super) since: Duration,
    /// The held suspects that need no trial yet, each with the greatest size of its group.
    pub(super) group: BTreeMap<u64, u32>,
    /// Whether the last delivered job is on trial, and so must stay the only job.
    pub(super) holds_suspect: bool,
    /// Whether the worker has announced the start of that job.
    pub(super) runs_suspect: bool,
    pub(super) pause: Option<Pause>,
    /// Whether the pause is fixed, because the worker leaves or does not know of a revocation yet.
    pub(super) is_barred: bool,
    /// `None` once the worker has given its lease up.
    pub(super) promise: Option<Promise>,
    /// Set once the connection is lost. The member keeps its jobs until this time.
    pub(super) lost_until: Option<Duration>,
    /// Whether the application has ever asked for a job.
    pub(super) has_asked: bool,
    /// The number of receipts so far.
    pub(super) receipts: u64,
    /// Set if the worker runs the jobs of each key one after another.
    pub(super) key_limit: Option<KeyLimit>,
    pub(super) standing: Standing,
    /// The facts by which the waiting jobs were routed.
    pub(super) eligibility: Eligibility,
    pub(super) turn: u64,
    /// The messages that need no credit, and pass the unsent jobs.
    pub(super) notices: Vec<Control>,
    /// The number, header and record of each unsent job.
    pub(super) outbox: VecDeque<(u64, Control, Bytes)>,
    pub(super) pacing: Pacing,
}

/// The facts about a member that decide which jobs it gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Eligibility {
    /// Whether the member takes jobs, now or after its current job.
    pub(super) is_present: bool,
    /// Whether the member takes jobs now.
    pub(super) is_open: bool,
    /// Whether the member fails most jobs.
    pub(super) is_sick: bool,
    /// Whether the member is sick, but may try one failed job, because it has rested and no member can relieve it.
    pub(super) may_probe: bool,
    pub(super) has_asked: bool,
}

impl Member {
    pub(super) fn new(profile: Profile, now: Duration) -> Self {
        Self {
            profile,
            queue: BTreeSet::new(),
            held: VecDeque::new(),
            since: Duration::ZERO,
            group: BTreeMap::new(),
            holds_suspect: false,
            runs_suspect: false,
            pause: None,
            is_barred: false,
            promise: Some(Promise::new(now)),
            lost_until: None,
            has_asked: false,
            receipts: 0,
            key_limit: None,
            standing: Standing::default(),
            eligibility: Eligibility::default(),
            turn: 0,
            notices: Vec::new(),
            outbox: VecDeque::new(),
            pacing: Pacing::default(),
        }
    }

    pub(super) fn has_records(&self) -> bool {
        let owes_grant = self
            .promise
            .as_ref()
            .is_some_and(|promise| promise.owes_grant);
        self.lost_until.is_none()
            && (owes_grant || !self.notices.is_empty() || !self.outbox.is_empty())
    }

    /// Takes the notices, and jobs until `limit` bytes are reached.
    pub(super) fn take(&mut self, mut limit: u64) -> Vec<Piece> {
        // The grant follows a revocation, so that it covers no revoked job.
        let grant = self
            .promise
            .as_mut()
            .and_then(|promise| promise.take_grant(self.receipts));
        let notices = self.notices.drain(..).chain(grant.map(Control::Lease));
        let mut pieces = Vec::from_iter(notices.map(Piece::Control));
        while limit > 0
            && self.pacing.has_room()
            && let Some((_, header, records)) = self.outbox.pop_front()
        {
            limit = limit.saturating_sub(records.len() as u64);
            let is_checked = self.pacing.on_sent(records.len());
            pieces.extend([Piece::Control(header), Piece::Datums { count: 1, records }]);
            pieces.extend(is_checked.then_some(Piece::Control(Control::Checkpoint)));
        }
        pieces
    }

    /// Whether the member has no job, and should get some.
    pub(super) fn is_idle(&self) -> bool {
        self.held.is_empty() && self.has_asked && self.pause.is_none() && !self.standing.is_sick()
    }

    /// Whether a recall can free jobs. A paused worker hands its jobs back unasked.
    pub(super) fn can_hand_back(&self) -> bool {
        self.pause.is_none() && !self.held.is_empty()
    }

    /// Whether the member can take the jobs that a sick member would get.
    pub(super) fn can_relieve(&self, now: Duration) -> bool {
        let has_room = self.held.is_empty() || (self.has_room() && !self.holds_suspect);
        self.pause.is_none() && self.standing.can_relieve(has_room, now)
    }

    /// Whether the member works on jobs, or will take some.
    pub(super) fn is_active(&self) -> bool {
        matches!(self.pause, None | Some(Pause::Busy)) || !self.held.is_empty()
    }

    /// While another member can relieve it, a sick member takes one job at a time, and rests after each failure.
    pub(super) fn eligibility_at(&self, now: Duration, has_relief: bool) -> Eligibility {
        let is_sick = self.standing.is_sick();
        let is_rested = self.held.is_empty() && self.standing.rests_until() <= now;
        Eligibility {
            is_present: matches!(self.pause, None | Some(Pause::Busy)),
            is_open: self.pause.is_none()
                && (!is_sick || !has_relief || is_rested)
                && (!self.holds_suspect || self.held.is_empty()),
            is_sick,
            may_probe: is_sick && is_rested && !has_relief && self.pause.is_none(),
            has_asked: self.has_asked,
        }
    }

    pub(super) fn can_take(&self, needs_trial: bool) -> bool {
        self.eligibility.is_open && (self.held.is_empty() || (self.has_room() && !needs_trial))
    }

    fn has_room(&self) -> bool {
        self.held.len() < self.profile.terms.prefetch as usize
    }

    pub(super) fn is_late(&self, now: Duration) -> bool {
        let limit = self.profile.terms.timeout.saturating_add(SILENCE_GRACE);
        let is_at_work = !self.held.is_empty() || self.pause == Some(Pause::Busy);
        let is_leased = self
            .promise
            .as_ref()
            .is_some_and(|promise| now < promise.until);
        is_at_work
            && !is_leased
            && self.lost_until.is_none()
            && now.saturating_sub(self.since) >= limit
    }
}
