//! This member's clock, and the group time that a leader derives from it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::{
    id::MemberId,
    rt::{self, Instant, lock, watch},
};

use super::peer_clocks::Clocks;
use crate::{
    proto::{
        clock::{Judge, LIMIT, MajorityTimes, Offset, Verdict, is_known, majority_times},
        group_time::{GroupTime, Source, TimeSample},
    },
    raft::Status,
};

/// How long a new leader waits for the clocks of a majority, and how often it looks.
const MEASURING: (Duration, Duration) = (Duration::from_secs(2), Duration::from_millis(10));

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
        let (_, clock, voters) = self.read();
        self.next(&mut lock(&self.state).time, clock, voters, applied)
    }

    /// The timestamp that an entry would get now. Later timestamps may be smaller.
    pub(crate) fn peek(&self, applied: Option<(u64, Instant)>) -> u64 {
        let (_, clock, voters) = self.read();
        let mut time = lock(&self.state).time;
        self.next(&mut time, clock, voters, applied)
    }

    /// The time of day, checked against the voters' clocks. Unlike the group's time, it follows clocks that are set back.
    pub(crate) fn time_of_day(&self) -> u64 {
        match self.read() {
            // The voters' clocks disagree, and no majority decides. A slow clock must not delay messages that are due.
            (_, _, Some(voters)) if voters.is_disputed() => voters.not_passed,
            (_, clock, _) => clock.time,
        }
    }

    fn next(
        &self,
        time: &mut GroupTime,
        clock: TimeSample,
        voters: Option<MajorityTimes>,
        applied: Option<(u64, Instant)>,
    ) -> u64 {
        // The time is 0 until the first timestamp.
        let applied = applied
            .filter(|(time, _)| *time > 0)
            .map(|(time, at)| TimeSample {
                time,
                at: self.moment(at),
            });
        let clock = time.confirm(clock, voters, applied);
        time.next_timestamp(clock, applied)
    }

    /// Waits a short time until a majority of the clocks is measured. Before that, a timestamp would continue from
    /// the last entry, which may be days old.
    pub(crate) async fn measured(&self) {
        let until = rt::now() + MEASURING.0;
        let pause = MEASURING.1;
        while self.status.borrow().leader == Some(self.me)
            && self.read().2.is_none()
            && rt::now() < until
        {
            rt::sleep(pause).await;
        }
    }

    /// Describes a group time that most clocks do not confirm.
    pub(crate) fn doubt(&self, applied: Option<(u64, Instant)>) -> Option<&'static str> {
        let voters = self.read().2?;
        if voters.is_disputed() {
            return Some(
                "the voters' clocks differ by more than 10 s and no majority agrees, so the group's time runs on from its last entry",
            );
        }
        let follows_wall_clock = lock(&self.state).time.follows_wall_clock();
        let is_ahead =
            follows_wall_clock && self.peek(applied).saturating_sub(voters.reached) > LIMIT;
        is_ahead.then_some("the group's time is more than 10 s ahead of most voters' clocks, and runs 10 % slower until they catch up")
    }

    /// Checks whether the clock is correct. The clock of a non-voter is not checked.
    pub(crate) fn judge(&self) -> Verdict {
        self.read().0
    }

    /// Checks the clock, and returns the verdict, the corrected time and the voters' times.
    fn read(&self) -> (Verdict, TimeSample, Option<MajorityTimes>) {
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
        let times = majority_times(&offsets, now);
        if votes && is_known(&offsets) {
            state.time.observe(clock);
        }
        (verdict, clock, times)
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
