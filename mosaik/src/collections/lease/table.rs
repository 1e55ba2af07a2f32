//! The replicated table of a store's leases, with the lease clock and the queues of the locks.
//!
//! A lease must end when its holder has died, but not because the store was down. So leases count their own clock:
//!
//! - Each command advances the clock by the group's uptime since the last command. The leader sends a command at least
//!   once in each [interval](Leases::interval), so a longer gap is an outage, and counts as two intervals.
//! - Group time that the clock has skipped is added to each lease as grace, so that its holder can reconnect.
//!
//! Uptime never runs faster than real time, and both rules only delay an end. A holder that counts from before it has
//! sent a renewal therefore stops trusting its lease before the store ends that lease.

use std::ops::Bound::Included;

use mosaik_base::id::PeerId;
use serde::{Deserialize, Serialize};

use crate::collections::state::{
    leased::{LeaseId, Standing},
    stamp::Moment,
    table::{Sorted, range},
    ttl::recording_interval,
};

/// The most open leases of a store, including those that wait for a lock. It is low in tests, so that they reach it.
pub(super) const MAX_LEASES: usize = if cfg!(test) { 1 << 12 } else { 1 << 20 };
/// The part of that room which only the holders and waiters of locks may use, so that leaked leases block no lock.
pub(super) const KEPT_FOR_LOCKS: usize = MAX_LEASES / 16;
/// The most keys that one lease covers. One command removes them all.
pub(super) const MAX_KEYS: usize = 4096;
/// The most grace that a lease gains between two renewals, in milliseconds. So elections cannot keep a dead lease open.
const MAX_GRACE: u64 = 10_000;
/// A shorter skip, in milliseconds, is the jitter between the group's time and its uptime, and gives no grace.
const MIN_GRACE: u64 = 50;

/// The milliseconds that a renewal gives a lease while it waits for a lock. The upper bound limits the delay that dead
/// waiters cause, and the lower bound keeps the place of a waiter whose lease is too short for a renewal.
pub(super) fn waiting_term(millis: u64) -> u64 {
    millis.clamp(1_000, 5_000)
}

/// The open leases of a store. Cloning takes constant time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    clock: Clock,
    records: Sorted<LeaseId, Record>,
    by_end: Sorted<(u64, LeaseId), ()>,
    /// The leases of each lock, by its index and their places. The first one holds the lock, or is the next to get it.
    queues: Sorted<(usize, u64), LeaseId>,
}

/// The lease clock. It has its default value while no lease is open, so that nothing needs to be stored.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Clock {
    /// In milliseconds.
    now: u64,
    /// The group's time and uptime at the last command. `None` after an import, which brings other clocks.
    last: Option<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    /// The duration that the holder has asked for.
    millis: u64,
    /// The end on the lease clock.
    end: u64,
    /// The milliseconds that the lease has gained since its last renewal.
    grace: u64,
    pub(super) queued: Option<Queued>,
    /// An upper bound of the number of its keys. It may differ between replicas, and only saves counting them.
    #[serde(skip)]
    most_keys: usize,
}

/// The place of a lease in the queue of a lock.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Queued {
    /// The index of the lock in its store.
    pub(super) lock: usize,
    place: u64,
    pub(super) peer: PeerId,
    /// Set once the lease holds the lock.
    pub(super) token: Option<u64>,
}

impl Record {
    fn standing(&self) -> Standing {
        match self.queued {
            None => Standing::Open(self.millis),
            Some(queued) => queued.token.map_or(Standing::Waiting, Standing::Holds),
        }
    }

    /// The milliseconds that a renewal gives.
    fn term(&self) -> u64 {
        match self.standing() {
            Standing::Waiting => waiting_term(self.millis),
            _ => self.millis,
        }
    }
}

impl Leases {
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn standing(&self, id: LeaseId) -> Standing {
        self.records
            .get(&id)
            .map_or(Standing::Ended, Record::standing)
    }

    /// Opens a lease, at the end of a queue if `wanted` has a lock and a peer. Returns `false` if the table is full, or
    /// has the id already.
    pub(super) fn grant(
        &mut self,
        id: LeaseId,
        millis: u64,
        wanted: Option<(usize, PeerId)>,
        now: Moment,
    ) -> bool {
        let limit = match wanted {
            Some(_) => MAX_LEASES,
            None => MAX_LEASES - KEPT_FOR_LOCKS,
        };
        if self.records.len() >= limit || self.records.contains_key(&id) {
            return false;
        }
        let queued = wanted.map(|(lock, peer)| {
            let last = self.queue(lock).next_back();
            Queued {
                lock,
                place: last.map_or(0, |(place, _)| place.saturating_add(1)),
                peer,
                token: None,
            }
        });
        let mut record = Record {
            millis,
            end: 0,
            grace: 0,
            queued,
            most_keys: 0,
        };
        record.end = self.clock.now.saturating_add(record.term());
        self.clock.last = Some((now.clock, now.uptime));
        self.put(id, record);
        true
    }

    /// Starts the lease's term again, if the lease is open.
    pub(super) fn renew(&mut self, id: LeaseId) -> Option<Record> {
        let mut record = *self.records.get(&id)?;
        record.end = self.clock.now.saturating_add(record.term());
        record.grace = 0;
        self.put(id, record);
        Some(record)
    }

    pub(super) fn remove(&mut self, id: LeaseId) -> Option<Record> {
        let record = self.records.remove(&id)?;
        self.by_end.remove(&(record.end, id));
        if let Some(queued) = record.queued {
            self.queues.remove(&(queued.lock, queued.place));
        }
        if self.is_empty() {
            self.clock = Clock::default();
        }
        Some(record)
    }

    /// The upper bound of the number of keys that an open lease covers.
    pub(super) fn most_keys(&mut self, id: LeaseId) -> Option<&mut usize> {
        Some(&mut self.records.get_mut(&id)?.most_keys)
    }

    /// The lease that holds a lock, or else is the next to get it.
    pub(super) fn first_in_queue(&self, lock: usize) -> Option<(LeaseId, Queued)> {
        let (_, id) = self.queue(lock).next()?;
        Some((id, self.records.get(&id)?.queued?))
    }

    /// Records that a queued lease holds its lock. Its end stays, so a dead waiter keeps the lock only briefly.
    pub(super) fn set_token(&mut self, id: LeaseId, token: u64) {
        if let Some(record) = self.records.get_mut(&id)
            && let Some(queued) = &mut record.queued
        {
            queued.token = Some(token);
        }
    }

    /// Advances the lease clock to the time of a command.
    pub(super) fn advance(&mut self, now: Moment) {
        let Some(interval) = self.interval() else {
            return;
        };
        let Some((clock, uptime)) = self.clock.last.replace((now.clock, now.uptime)) else {
            return;
        };
        // A leader that keeps its term through a pause reports that pause as uptime.
        let reported = now.uptime.saturating_sub(uptime);
        let counted = reported.min(interval.saturating_mul(2));
        self.clock.now = self.clock.now.saturating_add(counted);

        let skipped = now.clock.saturating_sub(clock).saturating_sub(counted);
        if skipped >= MIN_GRACE {
            for (id, mut record) in self.records() {
                let gained = skipped.min(MAX_GRACE.saturating_sub(record.grace));
                record.grace += gained;
                record.end = record.end.saturating_add(gained);
                self.put(id, record);
            }
        }
    }

    /// The lease that has been due for the longest time.
    pub(super) fn due(&self) -> Option<LeaseId> {
        let (id, left) = self.next_end()?;
        (left == 0).then_some(id)
    }

    /// The milliseconds after which the leader must send a command, if no other command comes.
    pub(crate) fn next_command(&self) -> Option<u64> {
        let (_, left) = self.next_end()?;
        Some(left.min(self.interval()?))
    }

    /// Starts each term again, on clocks that the next command sets.
    pub(super) fn restart(&mut self) {
        self.clock.last = None;
        for (id, _) in self.records() {
            self.renew(id);
        }
    }

    pub(super) fn clock(&self) -> Clock {
        self.clock
    }

    /// Copies the records, by ascending id.
    pub(super) fn records(&self) -> Vec<(LeaseId, Record)> {
        let records = self.records.iter();
        records.map(|(id, record)| (*id, *record)).collect()
    }

    /// Rebuilds a saved table. Returns `None` if two leases have one id, or one place in a queue.
    pub(super) fn restored(clock: Clock, records: &[(LeaseId, Record)]) -> Option<Self> {
        let mut leases = Self {
            clock,
            ..Self::default()
        };
        for (id, record) in records {
            leases.put(*id, *record);
        }
        let queued = records.iter().filter(|(_, record)| record.queued.is_some());
        let is_sound =
            leases.records.len() == records.len() && leases.queues.len() == queued.count();
        is_sound.then_some(leases)
    }

    /// The longest time between two commands of a working leader, in milliseconds.
    fn interval(&self) -> Option<u64> {
        let (id, left) = self.next_end()?;
        Some(recording_interval(left, self.records.get(&id)?.term()))
    }

    /// The lease that ends first, and the milliseconds that it has left.
    fn next_end(&self) -> Option<(LeaseId, u64)> {
        let ((end, id), ()) = self.by_end.get_min()?;
        Some((*id, end.saturating_sub(self.clock.now)))
    }

    /// The places in the queue of a lock, with their leases.
    fn queue(&self, lock: usize) -> impl DoubleEndedIterator<Item = (u64, LeaseId)> {
        let first = (lock, 0);
        let last = (lock, u64::MAX);
        let queue = range(&self.queues, (Included(&first), Included(&last)));
        queue.map(|((_, place), id)| (*place, *id))
    }

    fn put(&mut self, id: LeaseId, record: Record) {
        match self.records.insert(id, record) {
            Some(before) => {
                self.by_end.remove(&(before.end, id));
            }
            None => {
                if let Some(queued) = record.queued {
                    self.queues.insert((queued.lock, queued.place), id);
                }
            }
        }
        self.by_end.insert((record.end, id), ());
    }
}
