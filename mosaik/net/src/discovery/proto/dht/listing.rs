//! Schedules a node's reads and writes of its network's DHT slots.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::{
    compact::{Order as _, VecMap},
    id::{PeerAddr, PeerId},
};

use super::record::{MAX_RECORDS, Page, Record, Slot};
use crate::discovery::proto::Time;

/// Delay before the first lookup if no peer is known: 3 s.
pub(crate) const FIRST_LOOKUP: Duration = Duration::from_secs(3);
/// Delay before the first lookup if a peer is known: 60 s.
pub(crate) const FIRST_LOOKUP_WITH_PEERS: Duration = Duration::from_secs(60);
/// Time between lookups during the first minute without peers: 5 s.
pub(crate) const EAGER: Duration = Duration::from_secs(5);
/// How long a node without peers uses the `EAGER` interval: 60 s.
pub(crate) const EAGER_FOR: Duration = Duration::from_secs(60);
/// The intervals after `EAGER_FOR`. The last interval repeats.
const ALONE: [Duration; 3] = [
    Duration::from_secs(30),
    Duration::from_secs(120),
    Duration::from_secs(300),
];
/// Maximum time between lookups if peers are known: 10 minutes. These lookups reconnect a
/// partitioned network.
pub(crate) const WITH_PEERS: Duration = Duration::from_secs(600);
/// Maximum jitter subtracted from `WITH_PEERS`, to desynchronize the nodes: 2 minutes.
const SPREAD: Duration = Duration::from_secs(120);
/// Minimum time from a write to the lookup that confirms it: 200 ms.
const CONFIRM: Duration = Duration::from_millis(200);
/// Maximum jitter added to `CONFIRM`, so that colliding writers do not collide again: 1.3 s.
const CONFIRM_SPREAD: Duration = Duration::from_millis(1300);
/// Maximum number of consecutive writes that a node tries to confirm. The node then returns to the
/// normal lookup interval.
const MAX_ATTEMPTS: u32 = 8;
/// Initial back-off after an unanswered lookup: 5 s, doubled up to 5 minutes.
const FIRST_RETRY: Duration = Duration::from_secs(5);
const MAX_RETRY: Duration = Duration::from_secs(300);
/// A node does not write if this many peers of its catalog are listed.
pub(crate) const ENOUGH: usize = 8;
/// Maximum age, in minutes, of a record that counts towards `ENOUGH`. The age is below the expiry,
/// so that replacements are listed in time.
const COUNTED: u64 = 20;
/// Age in minutes at which a node renews its record.
const RENEW: u64 = 5;

/// The DHT schedule of one node.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    me: PeerId,
    started: Time,
    /// When the next lookup is due.
    due: Time,
    /// Whether a lookup has happened, or a caller is waiting for the first lookup.
    begun: bool,
    /// The start of the current period without peers.
    alone_since: Option<Time>,
    /// Number of lookups since the eager phase ended.
    rare: usize,
    retry: Duration,
    /// Number of consecutive unconfirmed writes.
    attempts: u32,
    /// The listed peers that are in the catalog.
    live: BTreeSet<PeerId>,
    /// The listed peers that have left the catalog, each with the renewal time of its obsolete
    /// record.
    departed: VecMap<PeerId, Option<u64>>,
}

/// The node's local state at the time of a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadContext<'a> {
    /// The monotonic clock.
    pub(crate) now: Time,
    /// The wall clock, in minutes since 1970.
    pub(crate) minute: u64,
    /// The addresses to publish in this node's record.
    pub(crate) addr: &'a PeerAddr,
    /// Randomness for jitter.
    pub(crate) random: u64,
}

/// A new version of a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) slot: Slot,
    /// The sequence number of the new version.
    pub(crate) seq: i64,
    /// The sequence number of the replaced version. A DHT node that holds a different version
    /// refuses the write.
    pub(crate) previous: Option<i64>,
    /// The records, the most important first.
    pub(crate) records: Vec<Record>,
}

impl Listing {
    pub(crate) fn new(me: PeerId, now: Time) -> Self {
        Self {
            me,
            started: now,
            due: now.after(FIRST_LOOKUP),
            begun: false,
            alone_since: None,
            rare: 0,
            retry: FIRST_RETRY,
            attempts: 0,
            live: BTreeSet::new(),
            departed: VecMap::new(),
        }
    }

    /// When to ask [`is_due`](Self::is_due) next.
    pub(crate) fn deadline(&self) -> Time {
        self.due
    }

    /// Whether a lookup is due. If another source has already found a peer, the first lookup is
    /// postponed.
    pub(crate) fn is_due(&mut self, now: Time, is_alone: bool) -> bool {
        let later = self.started.after(FIRST_LOOKUP_WITH_PEERS);
        if !self.begun && !is_alone && now < later {
            self.due = later;
        }
        now >= self.due
    }

    /// Makes the first lookup due now, because a caller is waiting for it.
    pub(crate) fn hurry(&mut self, now: Time) {
        self.begun = true;
        self.due = self.due.min(now);
    }

    /// Schedules a lookup after this node's addresses changed. Its record is stale, and the DHT may
    /// have become reachable.
    pub(crate) fn on_moved(&mut self, now: Time) {
        if self.begun {
            self.retry = FIRST_RETRY;
            self.due = self.due.min(now.after(EAGER));
        }
    }

    /// Handles a change of the catalog.
    pub(crate) fn on_catalog(
        &mut self,
        now: Time,
        is_alone: bool,
        is_live: impl Fn(&PeerId) -> bool,
    ) {
        let lost = self.live.extract_if(.., |peer| !is_live(peer));
        self.departed.extend(lost.map(|peer| (peer, None)));
        self.departed.retain(|peer, _| !is_live(peer));
        if !is_alone {
            self.alone_since = None;
        } else if self.alone_since.is_none() && now >= self.started.after(FIRST_LOOKUP) {
            (self.alone_since, self.rare) = (Some(now), 0);
            self.due = self.due.min(now.after(EAGER));
        }
    }

    /// Backs off after a lookup that no DHT node answered.
    pub(crate) fn on_failed(&mut self, now: Time) {
        self.begun = true;
        self.due = now.after(self.retry);
        self.retry = (self.retry * 2).min(MAX_RETRY);
    }

    /// Handles the slots that a lookup has read, and schedules the next lookup. Returns the write to perform before it.
    pub(crate) fn on_read(
        &mut self,
        context: ReadContext<'_>,
        pages: &VecMap<Slot, Page>,
        is_live: impl Fn(&PeerId) -> bool,
        is_alone: bool,
    ) -> Option<Write> {
        (self.begun, self.retry) = (true, FIRST_RETRY);
        self.due = context.now.after(self.pause(context, is_alone));
        let is_listed = |peer: &PeerId| pages.values().any(|page| page.records.contains_key(peer));
        self.departed.retain(|peer, _| is_listed(peer));
        let minute = context.minute;
        let records = pages.values().flat_map(|page| &page.records);
        let others: VecMap<PeerId, &Record> = records
            .filter(|(_, record)| record.is_of_other(&self.me, minute))
            .map(|(peer, record)| (*peer, record))
            .collect();
        self.live = others.keys().copied().filter(is_live).collect();
        let counted = others.iter().filter(|(peer, record)| {
            self.live.contains(*peer) && record.renewed + COUNTED >= minute
        });
        let is_needed = counted.count() < ENOUGH && !context.addr.is_empty();
        let slot = Slot::of(&self.me, minute);
        // A slot that could not be read is not written either: that would drop the records in it.
        let page = pages.get(&slot).filter(|_| is_needed);
        let write = page.and_then(|page| self.write(context, slot, page));
        if write.is_none() {
            self.attempts = 0;
        }
        write
    }

    /// Schedules an early lookup to confirm the write that has just finished.
    pub(crate) fn on_written(&mut self, now: Time, random: u64) {
        self.attempts += 1;
        if self.attempts <= MAX_ATTEMPTS {
            self.due = now.after(CONFIRM + part(CONFIRM_SPREAD, random));
        }
    }

    /// Returns the records to keep in a new version: fresh records of peers that are not known to
    /// be dead.
    fn valid<'a>(&mut self, page: &'a Page, minute: u64) -> Vec<&'a Record> {
        let fresh = page.records.values().filter(|r| r.is_fresh(minute));
        let valid = fresh.filter(|record| {
            // A record from before the peer left the catalog is obsolete. A later record shows that
            // the peer is alive elsewhere.
            let departed = self.departed.get_mut(&record.addr.peer);
            departed.is_none_or(|void| *void.get_or_insert(record.renewed) < record.renewed)
        });
        valid.collect()
    }

    /// Returns a write that adds our record to the slot, unless a current record is already there.
    fn write(&mut self, context: ReadContext<'_>, slot: Slot, page: &Page) -> Option<Write> {
        let is_good =
            |own: &Record| own.addr == *context.addr && own.renewed + RENEW > context.minute;
        if page.records.get(&self.me).is_some_and(is_good) {
            return None;
        }
        let mut others = self.valid(page, context.minute);
        others.retain(|record| record.addr.peer != self.me);
        others.order_by_key(|record| std::cmp::Reverse(record.renewed));
        let own = Record {
            addr: context.addr.clone(),
            renewed: context.minute,
        };
        let records = std::iter::once(own).chain(others.into_iter().cloned());
        Some(Write {
            slot,
            seq: page.seq.map_or(Some(1), |seq| seq.checked_add(1))?,
            previous: page.seq,
            records: records.take(MAX_RECORDS).collect(),
        })
    }

    /// Returns the delay after a lookup that leaves no write to confirm.
    fn pause(&mut self, context: ReadContext<'_>, is_alone: bool) -> Duration {
        if !is_alone {
            self.alone_since = None;
            return WITH_PEERS - part(SPREAD, context.random);
        }
        let since = *self.alone_since.get_or_insert_with(|| {
            self.rare = 0;
            context.now
        });
        if context.now.since(since) < EAGER_FOR {
            return EAGER;
        }
        self.rare += 1;
        ALONE[self.rare.min(ALONE.len()) - 1]
    }
}

/// A random fraction of `whole`.
pub(super) fn part(whole: Duration, random: u64) -> Duration {
    let millis = u64::try_from(whole.as_millis()).unwrap_or(u64::MAX);
    Duration::from_millis(random % millis.max(1))
}
