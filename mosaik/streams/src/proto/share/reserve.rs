//! Accounts for the jobs of failing keys, so that they leave the share's capacity to the other keys.
//!
//! The first job of a failing key uses up tries, so it takes capacity until a later job succeeds. In an outage no job
//! succeeds, so the producer waits, and no more jobs use up tries than fit the capacity.
//!
//! A key whose job is snoozed waits in the same way, but is not reported as failing.
//!
//! A key that has recovered gives its room up at half the speed of its jobs. Otherwise, its backlog would fill the
//! share at the moment of the recovery.

use std::{collections::BTreeMap, time::Duration};

use crate::proto::key::Key;

/// The memory of a job beside its record, in bytes.
pub(crate) const JOB_COST: usize = 256;
/// A key is reported once it has failed for this long.
const REPORT_AFTER: Duration = Duration::from_secs(2);
/// The number of first jobs that one success admits to the reserve. Rare successes do not hide an outage.
const ADMITTED_PER_SUCCESS: usize = 4;

/// The jobs that fail together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Key(Key),
    /// One job without a key.
    Job(u64),
}

impl Owner {
    pub(super) fn of(seq: u64, key: Option<Key>) -> Self {
        key.map_or(Self::Job(seq), Self::Key)
    }
}

/// A number of jobs, and their bytes.
type Size = (usize, usize);

#[derive(Debug, Default)]
pub(crate) struct Reserve {
    accounts: BTreeMap<Owner, Account>,
    /// The sum of all claims, which may exceed the limit.
    claimed: Size,
    /// The owners whose first job takes capacity, by the number of the job that failed first.
    unadmitted: BTreeMap<u64, Owner>,
}

#[derive(Debug, Default)]
struct Account {
    open: Size,
    claimed: Size,
    /// `None` after a recovery.
    failure: Option<Failure>,
    /// While the first job takes capacity: the entry in `unadmitted`, and the job's length.
    first: Option<(u64, usize)>,
    /// Whether an odd number of jobs has ended since a recovery.
    is_odd: bool,
}

#[derive(Clone, Copy, Debug)]
struct Failure {
    since: Duration,
    is_repeated: bool,
    /// Whether a job was delivered since.
    is_retried: bool,
    cause: Cause,
}

impl Failure {
    /// One quick failure says little while the next try runs.
    fn is_lasting(&self, now: Duration) -> bool {
        self.cause != Cause::Snoozed
            && self.since + REPORT_AFTER <= now
            && (self.is_repeated || !self.is_retried || self.cause == Cause::TimedOut)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Dropped,
    TimedOut,
    WorkerDied,
    Unreadable,
    Snoozed,
}

impl Cause {
    fn text(self) -> &'static str {
        match self {
            Self::Dropped => "a worker dropped a job, or asked for a retry",
            Self::TimedOut => "a job took longer than `ack_timeout`",
            Self::WorkerDied => "a worker died during a job",
            Self::Unreadable => "a worker cannot decode a job",
            Self::Snoozed => "a worker has snoozed a job",
        }
    }
}

/// The keys that have failed for a while.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Failing {
    pub(crate) keys: u64,
    /// The jobs behind the first job of each key.
    pub(crate) blocked: u64,
    /// The last failure of the key with the most jobs.
    pub(crate) cause: Option<&'static str>,
    /// The jobs of these keys that take capacity.
    pub(crate) outside: Size,
}

impl Reserve {
    /// Records a failed try of the job `seq`. `open` lists the length of each open job of the owner.
    pub(super) fn fail(
        &mut self,
        owner: Owner,
        (seq, len): (u64, usize),
        cause: Cause,
        now: Duration,
        open: impl Iterator<Item = usize>,
    ) {
        self.accounts.entry(owner).or_insert_with(|| Account {
            open: open.fold((0, 0), |(jobs, bytes), len| (jobs + 1, bytes + len)),
            ..Account::default()
        });
        self.update(owner, |account| {
            account.first = match account.failure {
                Some(_) => account.first.map(|(entry, _)| (entry, len)),
                None => Some((seq, len)),
            };
            // The first failure after a snooze is a new one.
            let earlier = account
                .failure
                .filter(|earlier| earlier.cause != Cause::Snoozed || cause == Cause::Snoozed);
            account.failure = Some(Failure {
                since: earlier.map_or(now, |earlier| earlier.since),
                is_repeated: earlier.is_some(),
                is_retried: false,
                cause,
            });
        });
    }

    pub(super) fn recover(&mut self, owner: Owner) {
        self.update(owner, |account| {
            account.failure = None;
            account.first = None;
        });
    }

    pub(super) fn note_delivery(&mut self, owner: Owner) {
        if let Some(failure) = self
            .accounts
            .get_mut(&owner)
            .and_then(|account| account.failure.as_mut())
        {
            failure.is_retried = true;
        }
    }

    /// Admits first jobs that are older than the acknowledged job `seq`.
    pub(super) fn note_success(&mut self, seq: u64) {
        for _ in 0..ADMITTED_PER_SUCCESS {
            let Some((_, &owner)) = self.unadmitted.range(..seq).next() else {
                return;
            };
            self.update(owner, |account| account.first = None);
        }
    }

    pub(super) fn add(&mut self, owner: Owner, len: usize) {
        self.update(owner, |account| {
            account.open = plus(account.open, (1, len));
        });
    }

    pub(super) fn remove(&mut self, owner: Owner, len: usize) {
        self.update(owner, |account| {
            account.open = minus(account.open, (1, len));
            if account.failure.is_none() {
                // A recovered key frees its room at half speed: every second job, and half the bytes.
                account.is_odd = !account.is_odd;
                account.claimed = minus(
                    account.claimed,
                    (usize::from(account.is_odd), len.div_ceil(2)),
                );
            }
        });
    }

    fn update(&mut self, owner: Owner, change: impl FnOnce(&mut Account)) {
        let Some(account) = self.accounts.get_mut(&owner) else {
            return;
        };
        let before = account.claimed;
        if let Some((entry, _)) = account.first {
            self.unadmitted.remove(&entry);
        }
        change(account);
        let open = account.open;
        let kept = account.claimed;
        account.claimed = match account.failure {
            Some(_) => minus(open, account.first.map_or((0, 0), |(_, len)| (1, len))),
            None => (open.0.min(kept.0), open.1.min(kept.1)),
        };
        self.claimed.0 = self.claimed.0 - before.0 + account.claimed.0;
        self.claimed.1 = self.claimed.1 - before.1 + account.claimed.1;
        if open.0 == 0 {
            self.accounts.remove(&owner);
        } else if let Some((entry, _)) = account.first {
            self.unadmitted.insert(entry, owner);
        }
        debug_assert!(
            self.unadmitted.len() <= self.accounts.len(),
            "a key waits for admission twice, or after its last job"
        );
    }

    pub(super) fn contains(&self, owner: Owner) -> bool {
        self.accounts.contains_key(&owner)
    }

    pub(super) fn keeps_failing(&self, owner: Owner) -> bool {
        let failure = self
            .accounts
            .get(&owner)
            .and_then(|account| account.failure);
        failure.is_some_and(|failure| failure.is_repeated)
    }

    /// Whether the owner's jobs time out while later jobs succeed.
    pub(super) fn hangs(&self, owner: Owner) -> bool {
        let admitted = self
            .accounts
            .get(&owner)
            .filter(|account| account.first.is_none());
        admitted
            .and_then(|account| account.failure)
            .is_some_and(|failure| failure.cause == Cause::TimedOut)
    }

    /// The memory that all claims need, in bytes.
    pub(super) fn cost(&self) -> usize {
        self.claimed.1 + self.claimed.0 * JOB_COST
    }

    /// The part of the claims that fits into `limit` bytes.
    pub(super) fn within(&self, limit: usize) -> Size {
        self.part_within(self.claimed, limit)
    }

    fn part_within(&self, claimed: Size, limit: usize) -> Size {
        let cost = self.cost();
        let part = |all: usize| (all as u128 * limit as u128 / cost as u128) as usize;
        match cost <= limit {
            true => claimed,
            false => (part(claimed.0), part(claimed.1)),
        }
    }

    /// Describes the failing keys, for a reserve of `limit` bytes.
    pub(crate) fn failing(&self, now: Duration, limit: usize) -> Failing {
        let lasting = self.accounts.values().filter(|account| {
            account
                .failure
                .is_some_and(|failure| failure.is_lasting(now))
        });
        let open = lasting
            .clone()
            .map(|account| account.open)
            .fold((0, 0), plus);
        let claimed = lasting
            .clone()
            .map(|account| account.claimed)
            .fold((0, 0), plus);
        let keys = lasting.clone().count() as u64;
        let largest = lasting.max_by_key(|account| account.open.0);
        Failing {
            keys,
            blocked: open.0 as u64 - keys,
            cause: largest
                .and_then(|account| account.failure)
                .map(|failure| failure.cause.text()),
            outside: minus(open, self.part_within(claimed, limit)),
        }
    }
}

fn plus(one: Size, other: Size) -> Size {
    (one.0 + other.0, one.1 + other.1)
}

fn minus(one: Size, other: Size) -> Size {
    (one.0.saturating_sub(other.0), one.1.saturating_sub(other.1))
}

#[cfg(test)]
mod tests {
    use std::{iter::once, time::Duration};

    use super::{Cause, Owner, REPORT_AFTER, Reserve};

    #[test]
    fn first_failure_after_snooze_is_not_lasting() {
        let mut reserve = Reserve::default();
        let owner = Owner::Job(0);
        let woken = Duration::from_secs(60);
        reserve.fail(owner, (0, 1), Cause::Snoozed, Duration::ZERO, once(1));
        reserve.fail(owner, (0, 1), Cause::Dropped, woken, once(1));
        assert!(!reserve.keeps_failing(owner));
        assert_eq!(reserve.failing(woken, usize::MAX).keys, 0);
        assert_eq!(reserve.failing(woken + REPORT_AFTER, usize::MAX).keys, 1);
    }
}
