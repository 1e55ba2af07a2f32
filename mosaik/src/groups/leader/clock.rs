//! This member's clock, and the group time that a leader derives from it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use super::peer_clocks::Clocks;
use crate::{
    groups::{
        proto::{
            clock::{Judge, Offset, Verdict, is_known},
            group_time::{GroupTime, Source, TimeSample},
        },
        raft::Status,
    },
    id::MemberId,
    rt::{self, Instant, lock, watch},
};

/// This member's clock, checked against the voters' clocks on every read. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    me: MemberId,
    clocks: Clocks,
    status: watch::Receiver<Status>,
    /// The origin for monotonic times.
    began: Instant,
    state: Arc<Mutex<ClockState>>,
}

#[derive(Debug)]
struct ClockState {
    judge: Judge,
    time: GroupTime,
}

impl Clock {
    /// The clock of a member that runs Raft, for a group whose time follows `source`.
    pub(crate) fn new(
        me: MemberId,
        clocks: Clocks,
        status: watch::Receiver<Status>,
        source: Source,
    ) -> Self {
        let state = ClockState {
            judge: Judge::default(),
            time: GroupTime::new(source),
        };
        Self {
            me,
            clocks,
            status,
            began: rt::now(),
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// The timestamp for a new entry, in milliseconds since 1970. `applied` holds the timestamp of
    /// an applied entry, and an instant by which that time had been reached.
    pub(crate) fn stamp(&self, applied: Option<(u64, Instant)>) -> u64 {
        let (clock, applied) = self.samples(applied);
        lock(&self.state).time.next_timestamp(clock, applied)
    }

    /// The timestamp that an entry would get now. Later timestamps may be smaller.
    pub(crate) fn peek(&self, applied: Option<(u64, Instant)>) -> u64 {
        let (clock, applied) = self.samples(applied);
        let mut time = lock(&self.state).time;
        time.next_timestamp(clock, applied)
    }

    fn samples(&self, applied: Option<(u64, Instant)>) -> (TimeSample, Option<TimeSample>) {
        let applied = applied.map(|(time, at)| TimeSample {
            time,
            at: self.moment(at),
        });
        (self.read().1, applied)
    }

    /// Checks whether the clock is correct. The clock of a non-voter is not checked.
    pub(crate) fn judge(&self) -> Verdict {
        self.read().0
    }

    /// Checks the clock, and returns the verdict and the corrected time.
    fn read(&self) -> (Verdict, TimeSample) {
        let now = rt::unix_millis();
        let (voters, offsets) = self.voters(now);
        let votes = voters.contains(&self.me);
        let ahead = if votes {
            Offset::OWN.ahead_of_median(&offsets)
        } else {
            0
        };
        let mut state = lock(&self.state);
        let verdict = state.judge.judge(ahead);
        let clock = TimeSample {
            time: verdict.correct(now),
            at: self.moment(rt::now()),
        };
        if votes && is_known(&offsets) {
            state.time.observe(clock);
        }
        (verdict, clock)
    }

    fn moment(&self, at: Instant) -> Duration {
        at.saturating_duration_since(self.began)
    }

    /// The voters of all current configurations and, where known, how far each voter's clock is
    /// ahead of the local clock.
    fn voters(&self, now: u64) -> (BTreeSet<MemberId>, Vec<Option<Offset>>) {
        let voters: BTreeSet<MemberId> = {
            let status = self.status.borrow();
            let membership = status.membership.iter();
            let configs = membership.flat_map(|membership| membership.configs());
            configs.flatten().copied().collect()
        };
        let peers = voters.iter().map(|member| member.peer);
        let mut offsets = self.clocks.offsets(peers, now);
        for (member, offset) in voters.iter().zip(&mut offsets) {
            if *member == self.me {
                *offset = Some(Offset::OWN);
            }
        }
        (voters, offsets)
    }
}
