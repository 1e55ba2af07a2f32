//! This member's clock, and the group time that a leader derives from it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use crate::{
    groups::{
        member::peers::Clocks,
        proto::{
            clock::{Judge, Offset, Verdict, is_known},
            group_time::{GroupTime, Known, Source},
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
    kept: Arc<Mutex<Kept>>,
}

#[derive(Debug)]
struct Kept {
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
        let kept = Kept {
            judge: Judge::default(),
            time: GroupTime::new(source),
        };
        Self {
            me,
            clocks,
            status,
            began: rt::now(),
            kept: Arc::new(Mutex::new(kept)),
        }
    }

    /// The timestamp for a new entry, in milliseconds since 1970. `applied` holds the timestamp of
    /// an applied entry, and an instant by which that time had been reached.
    pub(crate) fn stamp(&self, applied: Option<(u64, Instant)>) -> u64 {
        let applied = applied.map(|(time, at)| Known {
            time,
            at: self.moment(at),
        });
        let (_, clock) = self.look();
        lock(&self.kept).time.tell(clock, applied)
    }

    /// Checks whether the clock is correct. The clock of a non-voter is not checked.
    pub(crate) fn judge(&self) -> Verdict {
        self.look().0
    }

    /// Checks the clock, and returns the verdict and the corrected time.
    fn look(&self) -> (Verdict, Known) {
        let now = rt::unix_millis();
        let (voters, offsets) = self.voters(now);
        let votes = voters.contains(&self.me);
        let ahead = if votes {
            Offset::OWN.ahead_of_median(&offsets)
        } else {
            0
        };
        let mut kept = lock(&self.kept);
        let verdict = kept.judge.judge(ahead);
        let clock = Known {
            time: verdict.correct(now),
            at: self.moment(rt::now()),
        };
        if votes && is_known(&offsets) {
            kept.time.observe(clock);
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
