//! Accounts for the jobs of failing keys, so that they leave the share's capacity to the other keys.
//!
//! A key that has recovered keeps its room in the reserve, and that room shrinks with its backlog. Otherwise, the
//! backlog would fill the share at the moment of the recovery.

use std::{collections::BTreeMap, time::Duration};

use crate::streams::proto::key::Key;

/// The memory of a job beside its record, in bytes.
const JOB_COST: usize = 256;
/// A key is reported once it has failed for this long.
const REPORT_AFTER: Duration = Duration::from_secs(2);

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
}

#[derive(Debug, Default)]
struct Account {
    open: Size,
    claimed: Size,
    /// `None` after a recovery.
    failure: Option<Failure>,
}

#[derive(Clone, Copy, Debug)]
struct Failure {
    since: Duration,
    is_repeated: bool,
    cause: &'static str,
}

/// The keys that have failed for a while.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Failing {
    pub(crate) keys: u64,
    /// The jobs behind the first job of each key.
    pub(crate) blocked: u64,
    /// The last failure of the key with the most jobs.
    pub(crate) cause: Option<&'static str>,
}

impl Reserve {
    /// Records a failed try. `open` lists the length of each open job of the owner.
    pub(super) fn fail(
        &mut self,
        owner: Owner,
        cause: &'static str,
        now: Duration,
        open: impl Iterator<Item = usize>,
    ) {
        self.accounts.entry(owner).or_insert_with(|| Account {
            open: open.fold((0, 0), |(jobs, bytes), len| (jobs + 1, bytes + len)),
            ..Account::default()
        });
        self.update(owner, |account| {
            account.failure = Some(Failure {
                since: account.failure.map_or(now, |it| it.since),
                is_repeated: account.failure.is_some(),
                cause,
            });
        });
    }

    pub(super) fn recover(&mut self, owner: Owner) {
        self.update(owner, |account| account.failure = None);
    }

    pub(super) fn add(&mut self, owner: Owner, len: usize) {
        self.update(owner, |it| it.open = (it.open.0 + 1, it.open.1 + len));
    }

    pub(super) fn remove(&mut self, owner: Owner, len: usize) {
        self.update(owner, |it| it.open = (it.open.0 - 1, it.open.1 - len));
    }

    fn update(&mut self, owner: Owner, change: impl FnOnce(&mut Account)) {
        let Some(account) = self.accounts.get_mut(&owner) else {
            return;
        };
        change(account);
        let (open, before) = (account.open, account.claimed);
        account.claimed = match account.failure {
            Some(_) => open,
            None => (open.0.min(before.0), open.1.min(before.1)),
        };
        self.claimed.0 = self.claimed.0 - before.0 + account.claimed.0;
        self.claimed.1 = self.claimed.1 - before.1 + account.claimed.1;
        if open.0 == 0 {
            self.accounts.remove(&owner);
        }
    }

    pub(super) fn contains(&self, owner: Owner) -> bool {
        self.accounts.contains_key(&owner)
    }

    pub(super) fn keeps_failing(&self, owner: Owner) -> bool {
        let failure = self.accounts.get(&owner).and_then(|it| it.failure);
        failure.is_some_and(|it| it.is_repeated)
    }

    /// The memory that all claims need, in bytes.
    pub(crate) fn cost(&self) -> usize {
        self.claimed.1 + self.claimed.0 * JOB_COST
    }

    /// The part of the claims that fits into `limit` bytes.
    pub(super) fn within(&self, limit: usize) -> Size {
        let cost = self.cost();
        let part = |all: usize| (all as u128 * limit as u128 / cost as u128) as usize;
        match cost <= limit {
            true => self.claimed,
            false => (part(self.claimed.0), part(self.claimed.1)),
        }
    }

    pub(crate) fn failing(&self, now: Duration) -> Failing {
        let lasting = self.accounts.values().filter_map(|account| {
            let failure = account
                .failure
                .filter(|it| it.since + REPORT_AFTER <= now)?;
            Some((account.open.0 as u64 - 1, failure.cause))
        });
        Failing {
            keys: lasting.clone().count() as u64,
            blocked: lasting.clone().map(|(blocked, _)| blocked).sum(),
            cause: lasting.max().map(|(_, cause)| cause),
        }
    }
}
