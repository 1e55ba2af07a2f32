//! The leader's failure detector, which measures how long each member has been silent.
//!
//! Time counts only while a majority confirms the leader, and only within its term. A leader that
//! gets no responses is probably isolated itself, so the silence proves nothing about other
//! members. For example, a process that was paused for a minute must not evict all members when it
//! resumes. The detector is created at election and dropped when leadership ends.
//!
//! The time between two confirmations counts when the second arrives, and only if they are close
//! ([`FailureDetector::new`]). Time after the last confirmation never counts. Silence may be
//! underestimated by at most one such gap, and is never overestimated.
//!
//! A quiesced leader gets only the acknowledgements of its node heartbeats. That time counts only against
//! the members that the leader has left out ([`FailureDetector::count_rest`]). The leader notices a member's
//! return at its next report, so that time may be too long by one interval.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::{compact::VecMap, id::MemberId};

/// Longest interval between two reports of a quiesced leader that still counts, in milliseconds. The
/// leader reports each second, unless its process is paused.
const REST_GAP: u64 = 2000;

/// An event for the failure detector. Times are milliseconds on one monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Input {
    /// The membership changed. Silence of new members counts from now, and removed members are
    /// forgotten.
    Members(BTreeSet<MemberId>),
    /// A member acknowledged a message.
    Acked {
        member: MemberId,
        /// When the acknowledged message was sent.
        at: u64,
    },
    /// A majority acknowledged messages sent at `at` or later, so this member was still leader at
    /// that time.
    Confirmed { at: u64 },
}

/// How long each member has been silent towards this leader in this term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FailureDetector {
    /// Longest interval between two confirmations that still counts, in milliseconds.
    gap: u64,
    confirmed_at: u64,
    /// The end of the last interval that `count_rest` has handled.
    rested_at: u64,
    /// Milliseconds counted so far.
    counted: u64,
    members: VecMap<MemberId, LastAck>,
}

/// The time of a member's latest acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct LastAck {
    at: u64,
    /// `at` converted to counted time. May be ahead of the time counted so far.
    counted: u64,
}

impl FailureDetector {
    /// Creates the detector for a leader elected at `at`. `gap` is the longest interval between
    /// confirmations that still counts; use the leader's lease.
    pub(crate) fn new(at: u64, gap: Duration, members: BTreeSet<MemberId>) -> Self {
        let mut detector = Self {
            gap: u64::try_from(gap.as_millis()).unwrap_or(u64::MAX),
            confirmed_at: at,
            rested_at: at,
            counted: 0,
            members: VecMap::new(),
        };
        detector.handle(Input::Members(members));
        detector
    }

    /// Follows a change of the leader's lease.
    pub(crate) fn set_gap(&mut self, gap: Duration) {
        self.gap = u64::try_from(gap.as_millis()).unwrap_or(u64::MAX);
    }

    pub(crate) fn handle(&mut self, input: Input) {
        match input {
            Input::Members(members) => {
                let at = self.confirmed_at;
                let counted = self.counted;
                self.members.retain(|member, _| members.contains(member));
                for member in members {
                    let last_ack = LastAck { at, counted };
                    self.members.entry(member).or_insert(last_ack);
                }
            }
            Input::Acked { member, at } => {
                let ahead = at.saturating_sub(self.confirmed_at).min(self.gap);
                let counted = self.counted.saturating_add(ahead);
                // The same acknowledgement may be reported many times, so only a later one counts.
                if let Some(last_ack) = self.members.get_mut(&member)
                    && last_ack.at < at
                {
                    *last_ack = LastAck { at, counted };
                }
            }
            Input::Confirmed { at } => {
                if self.confirmed(at) {
                    let passed = at.saturating_sub(self.confirmed_at.max(self.rested_at));
                    self.counted = self.counted.saturating_add(passed);
                }
                self.confirmed_at = self.confirmed_at.max(at);
            }
        }
    }

    /// Counts the time until `now`, in which a majority was quiesced, as silence of the `absent` members.
    pub(crate) fn count_rest(&mut self, now: u64, absent: &BTreeSet<MemberId>) {
        let passed = now.saturating_sub(self.confirmed_at.max(self.rested_at));
        self.rested_at = now;
        if passed > REST_GAP {
            return;
        }
        self.counted = self.counted.saturating_add(passed);
        for (member, last_ack) in &mut self.members {
            if !absent.contains(member) {
                last_ack.counted = last_ack.counted.saturating_add(passed);
            }
        }
    }

    /// How long a member has been silent; zero if it is not in the membership.
    pub(crate) fn silent_for(&self, member: &MemberId) -> Duration {
        let last_ack = self.members.get(member);
        let silent = last_ack.map_or(0, |last_ack| self.counted.saturating_sub(last_ack.counted));
        Duration::from_millis(silent)
    }

    /// Whether a majority confirmed the leader at most `gap` before `now`.
    pub(crate) fn confirmed(&self, now: u64) -> bool {
        now.saturating_sub(self.confirmed_at) <= self.gap
    }
}
