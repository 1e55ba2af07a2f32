//! The catalog of a network: a state-based CRDT of signed entries.
//!
//! For each peer, the entry with the highest [precedence](Record::precedence) wins. Merging is
//! therefore commutative, associative and idempotent (Shapiro et al., *A comprehensive study of
//! convergent and commutative replicated data types*, 2011). A departure is an entry too: a signed
//! tombstone.
//!
//! The age of an entry is the time since its *birth*, when its version last increased. Ages are
//! sent with the entries, so clocks are never compared. An entry that is no longer refreshed
//! reaches [`EXPIRE`] on all nodes at about the same time, and stops circulating.
//!
//! A peer that expires or fails a probe is *declared dead* and gets a local, unsigned tombstone.
//! Late copies of its last version are then refused, but a newer version is accepted.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use mosaik_base::id::PeerId;

use super::{
    Time,
    entry::{Record, Version},
    millis,
    pages::{Page, PageId},
    tombstones::Tombstones,
};

/// Age at which an entry is dropped: 5 minutes without a newer version.
pub(crate) const EXPIRE: Duration = Duration::from_secs(300);
/// Maximum number of entries in a catalog, tombstones included.
pub(crate) const MAX_ENTRIES: usize = 65_536;
/// Maximum total size of the signed entries in a catalog, tombstones included: 256 MiB.
pub(crate) const MAX_BYTES: usize = 256 * 1024 * 1024;
/// How far ahead of ours a peer's clock may be before it is reported.
pub(crate) const SKEW_ALLOWANCE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    Received {
        record: Arc<Record>,
        /// How long ago the entry's version increased, according to the sender.
        age: Duration,
        /// Whether the entry came directly from its owner. That proves the peer alive, even if it
        /// was declared dead.
        first_hand: bool,
        /// Our wall clock, milliseconds since 1970.
        unix_millis: u64,
    },
    /// Pages of a peer's entry arrived.
    Pages { peer: PeerId, pages: Vec<Arc<Page>> },
    /// The failure detector declared an incarnation dead.
    Died { peer: PeerId, boot: u64 },
    /// This node signed a new version of its own entry.
    Signed(Arc<Record>),
    /// Time has passed.
    Tick,
}

/// Actions and notifications for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Discovered(Arc<Record>),
    /// A peer signed a newer entry, whether or not the content changed.
    Renewed {
        peer: PeerId,
        version: Version,
    },
    /// The content of a peer's entry changed.
    Updated(Arc<Record>),
    /// A peer has a new incarnation, so connections to the previous incarnation are dead.
    Restarted {
        peer: PeerId,
        /// The new incarnation.
        boot: u64,
    },
    Departed {
        peer: PeerId,
        reason: DepartReason,
    },
    /// A peer's clock is ahead of ours. Reported once per peer.
    ClockSkewed {
        peer: PeerId,
        /// A lower bound of the skew.
        ahead: Duration,
    },
    /// Another node holds a newer entry with our peer id. Sign an entry above this version.
    Supersede(Version),
    /// The catalog is full.
    Overflowed(PeerId),
}

/// Why a peer is gone from the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum DepartReason {
    /// The peer left gracefully.
    Left,
    /// The peer did not answer a probe of this node, or the probes of other nodes.
    Unreachable,
    /// No new version of the peer's entry arrived for five minutes.
    Expired,
}

/// The catalog of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Catalog {
    me: PeerId,
    own: Option<Arc<Record>>,
    slots: BTreeMap<PeerId, Slot>,
    births: BTreeSet<(Time, PeerId)>,
    tombstones: Tombstones,
    live: usize,
    bytes: usize,
    max_bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Slot {
    record: Arc<Record>,
    born: Time,
    skewed: bool,
}

impl Catalog {
    pub(crate) fn new(me: PeerId) -> Self {
        Self {
            me,
            own: None,
            slots: BTreeMap::new(),
            births: BTreeSet::new(),
            tombstones: Tombstones::default(),
            live: 0,
            bytes: 0,
            max_bytes: MAX_BYTES,
        }
    }

    pub(crate) fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Received {
                record,
                age,
                first_hand,
                unix_millis,
            } => {
                if record.peer() == self.me {
                    self.on_own(&record, out);
                } else if age < EXPIRE {
                    let born = Time(now.0.saturating_sub(millis(age)));
                    self.on_entry(record, born, first_hand, unix_millis, out);
                }
            }
            Input::Pages { peer, pages } => self.on_pages(peer, &pages, out),
            Input::Died { peer, boot } => {
                let died = self
                    .record(&peer)
                    .is_some_and(|record| record.body().boot == boot && !record.body().departed);
                if died {
                    self.declare_dead(peer, now, DepartReason::Unreachable, out);
                }
            }
            Input::Signed(record) => self.own = Some(record),
            Input::Tick => self.on_tick(now, out),
        }
    }

    /// Returns when the next [`Input::Tick`] is due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let expiry = self.births.first().map(|(born, _)| born.after(EXPIRE));
        expiry.into_iter().chain(self.tombstones.deadline()).min()
    }

    /// The entry of another peer, tombstones included.
    pub(crate) fn record(&self, peer: &PeerId) -> Option<&Arc<Record>> {
        self.slots.get(peer).map(|slot| &slot.record)
    }

    /// The entry of another peer, unless it has departed.
    pub(crate) fn live(&self, peer: &PeerId) -> Option<&Arc<Record>> {
        self.record(peer).filter(|record| !record.body().departed)
    }

    /// The live peers, excluding this node.
    pub(crate) fn iter_live(&self) -> impl Iterator<Item = &Arc<Record>> {
        let records = self.slots.values().map(|slot| &slot.record);
        records.filter(|record| !record.body().departed)
    }

    /// The live peers in the order of their ids, read as a ring that begins after `start` and leaves it out.
    pub(crate) fn ring(&self, start: PeerId) -> impl DoubleEndedIterator<Item = &Arc<Record>> {
        let slots = self.slots.range(start..).chain(self.slots.range(..start));
        slots
            .map(|(_, slot)| &slot.record)
            .filter(move |record| record.peer() != start && !record.body().departed)
    }

    /// Number of live peers, excluding this node.
    pub(crate) fn live_len(&self) -> usize {
        self.live
    }

    /// All entries that exchanges share, including our own, each with its birth time.
    pub(crate) fn shared(&self, now: Time) -> impl Iterator<Item = (&Arc<Record>, Time)> {
        let others = self.slots.values().map(|slot| (&slot.record, slot.born));
        others.chain(self.own.iter().map(move |own| (own, now)))
    }

    /// The entry of any peer, including this node, with its birth time.
    pub(crate) fn lookup(&self, peer: &PeerId, now: Time) -> Option<(&Arc<Record>, Time)> {
        let own = self.own.as_ref().filter(|_| *peer == self.me);
        let other = self.slots.get(peer).map(|slot| (&slot.record, slot.born));
        own.map(|own| (own, now)).or(other)
    }

    /// Finds a page in any entry.
    pub(crate) fn page(&self, id: &PageId) -> Option<&Arc<Page>> {
        let records = self.slots.values().map(|slot| &slot.record);
        let mut pages = records.chain(&self.own).flat_map(|record| record.pages());
        pages.find(|page| page.id() == id)
    }

    /// The peers that this node recently declared dead.
    pub(crate) fn tombstones(&self) -> &Tombstones {
        &self.tombstones
    }

    /// Handles a received entry with our peer id. If it is newer than ours, it must be superseded.
    fn on_own(&self, theirs: &Arc<Record>, out: &mut Vec<Output>) {
        let superseded = self
            .own
            .as_ref()
            .is_some_and(|own| own != theirs && theirs.version() >= own.version());
        // After our own departure, the tombstone on other nodes is correct.
        if superseded && self.own.as_ref().is_some_and(|own| !own.body().departed) {
            out.push(Output::Supersede(theirs.version()));
        }
    }

    fn on_entry(
        &mut self,
        record: Arc<Record>,
        born: Time,
        first_hand: bool,
        unix_millis: u64,
        out: &mut Vec<Output>,
    ) {
        let peer = record.peer();
        if let Some(version) = self.tombstones.version(&peer)
            && record.version() <= version
            && !(first_hand && record.version() == version)
        {
            return;
        }
        let Some(slot) = self.slots.get(&peer) else {
            if self.slots.len() >= MAX_ENTRIES || !self.has_room(&record, 0) {
                out.push(Output::Overflowed(peer));
                return;
            }
            return self.insert(record, born, unix_millis, out);
        };
        let old = slot.record.clone();
        match record.precedence(&old) {
            std::cmp::Ordering::Less => return,
            std::cmp::Ordering::Equal => {
                // For the same version, the earlier birth time is more accurate.
                return self.rebirth(&peer, born.min(slot.born));
            }
            std::cmp::Ordering::Greater => {}
        }
        // Most pages can be reused from the previous entry.
        let record = match record.missing().is_empty() {
            true => record,
            false => Arc::new(record.with_pages(old.pages())),
        };
        if !self.has_room(&record, old.size()) {
            out.push(Output::Overflowed(peer));
            return;
        }
        self.replace(record.clone(), born);
        let version = record.version();
        out.push(Output::Renewed { peer, version });
        let was = !old.body().departed;
        let is = !record.body().departed;
        if was && is && old.body().boot != record.body().boot {
            let boot = record.body().boot;
            out.push(Output::Restarted { peer, boot });
        }
        match (was, is) {
            (true, false) => {
                self.live -= 1;
                let reason = DepartReason::Left;
                out.push(Output::Departed { peer, reason });
            }
            (false, true) => {
                self.live += 1;
                out.push(Output::Discovered(record.clone()));
            }
            (true, true) if !old.body().same_content(record.body()) => {
                out.push(Output::Updated(record.clone()));
            }
            _ => {}
        }
        self.report_skew(&record, unix_millis, out);
    }

    fn on_pages(&mut self, peer: PeerId, pages: &[Arc<Page>], out: &mut Vec<Output>) {
        let Some(slot) = self.slots.get(&peer) else {
            return;
        };
        let old = slot.record.clone();
        let born = slot.born;
        let record = Arc::new(old.with_pages(pages));
        if record.missing().len() == old.missing().len() {
            return;
        }
        if !self.has_room(&record, old.size()) {
            out.push(Output::Overflowed(peer));
            return;
        }
        self.replace(record.clone(), born);
        out.push(Output::Updated(record));
    }

    fn insert(&mut self, record: Arc<Record>, born: Time, unix_millis: u64, out: &mut Vec<Output>) {
        let peer = record.peer();
        self.tombstones.forget(&peer);
        self.bytes += record.size();
        self.births.insert((born, peer));
        let slot = Slot {
            record: record.clone(),
            born,
            skewed: false,
        };
        self.slots.insert(peer, slot);
        if !record.body().departed {
            self.live += 1;
            out.push(Output::Discovered(record.clone()));
            self.report_skew(&record, unix_millis, out);
        }
    }

    fn replace(&mut self, record: Arc<Record>, born: Time) {
        let peer = record.peer();
        self.rebirth(&peer, born);
        if let Some(slot) = self.slots.get_mut(&peer) {
            self.bytes = self.bytes + record.size() - slot.record.size();
            slot.record = record;
        }
    }

    /// Whether `record` fits if it replaces `instead` bytes. A tombstone is small, so it may always
    /// replace an entry.
    fn has_room(&self, record: &Record, instead: usize) -> bool {
        let grown = self.bytes.saturating_sub(instead) + record.size();
        grown <= self.max_bytes || (record.body().departed && instead > 0)
    }

    fn rebirth(&mut self, peer: &PeerId, born: Time) {
        if let Some(slot) = self.slots.get_mut(peer) {
            self.births.remove(&(slot.born, *peer));
            slot.born = born;
            self.births.insert((born, *peer));
        }
    }

    fn report_skew(&mut self, record: &Record, unix_millis: u64, out: &mut Vec<Output>) {
        let peer = record.peer();
        let ahead = record.version().started.saturating_sub(unix_millis);
        let Some(slot) = self.slots.get_mut(&peer) else {
            return;
        };
        if ahead > millis(SKEW_ALLOWANCE) && !slot.skewed {
            slot.skewed = true;
            let ahead = Duration::from_millis(ahead);
            out.push(Output::ClockSkewed { peer, ahead });
        }
    }

    fn on_tick(&mut self, now: Time, out: &mut Vec<Output>) {
        while let Some((born, peer)) = self.births.first().copied() {
            if now < born.after(EXPIRE) {
                break;
            }
            self.declare_dead(peer, now, DepartReason::Expired, out);
        }
        self.tombstones.tick(now);
    }

    fn declare_dead(
        &mut self,
        peer: PeerId,
        now: Time,
        reason: DepartReason,
        out: &mut Vec<Output>,
    ) {
        let Some(slot) = self.slots.remove(&peer) else {
            return;
        };
        self.births.remove(&(slot.born, peer));
        if !slot.record.body().departed {
            self.live -= 1;
            out.push(Output::Departed { peer, reason });
        }
        self.bytes -= slot.record.size();
        self.tombstones.declare_dead(slot.record, now);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::{
        super::{EPOCH, entry::tests::*},
        *,
    };

    const NOW: Time = Time(1_000_000);

    fn received(record: Record) -> Input {
        Input::Received {
            record: Arc::new(record),
            age: Duration::ZERO,
            first_hand: false,
            unix_millis: 1_000,
        }
    }

    /// Returns the outputs of `input` except `Renewed`, which almost every input causes.
    fn run(catalog: &mut Catalog, now: Time, input: Input) -> Vec<Output> {
        let mut out = Vec::new();
        catalog.handle(now, input, &mut out);
        out.retain(|output| !matches!(output, Output::Renewed { .. }));
        out
    }

    fn catalog() -> Catalog {
        Catalog::new(key(0).peer())
    }

    #[test]
    fn latest_version_wins() {
        let mut catalog = catalog();
        let out = run(&mut catalog, NOW, received(record(1, 5, 1, false)));
        assert_matches!(out[..], [Output::Discovered(_)]);
        assert!(run(&mut catalog, NOW, received(record(1, 5, 0, false))).is_empty());
        let out = run(&mut catalog, NOW, received(record(1, 5, 2, false)));
        assert_matches!(out[..], [Output::Updated(_)]);
        let out = run(&mut catalog, NOW, received(record(1, 6, 0, false)));
        assert_matches!(
            out[..],
            [Output::Restarted { boot: 6, .. }, Output::Updated(_)]
        );
        assert_eq!(catalog.live_len(), 1);
    }

    #[test]
    fn refresh_is_not_an_update() {
        let mut catalog = catalog();
        let first = record(1, 5, 1, false);
        let mut body = first.body().clone();
        body.version.update = 9;
        run(&mut catalog, NOW, received(first));
        let refreshed = Record::sign(body, &key(1)).unwrap();
        let peer = refreshed.peer();
        let version = refreshed.version();
        let mut out = Vec::new();
        catalog.handle(NOW, received(refreshed), &mut out);
        // `Renewed` is still emitted, because a refresh refutes a suspicion.
        assert_eq!(out, [Output::Renewed { peer, version }]);
    }

    #[test]
    fn expired_peer_returns_only_with_newer_version() {
        let mut catalog = catalog();
        run(&mut catalog, NOW, received(record(1, 5, 1, false)));
        let due = catalog.deadline().unwrap();
        assert_eq!(due, NOW.after(EXPIRE));
        let out = run(&mut catalog, due, Input::Tick);
        let peer = key(1).peer();
        let reason = DepartReason::Expired;
        assert_eq!(out, [Output::Departed { peer, reason }]);
        assert!(run(&mut catalog, due, received(record(1, 5, 1, false))).is_empty());
        let buried = catalog.tombstones().version(&peer);
        assert_eq!(buried, Some(record(1, 5, 1, false).version()));
        assert_eq!(
            run(&mut catalog, due, received(record(1, 5, 2, false))).len(),
            1
        );
        assert_eq!(catalog.tombstones().version(&peer), None);
    }

    #[test]
    fn dead_peer_entry_is_accepted_only_first_hand() {
        let mut catalog = catalog();
        let alive = record(1, 5, 1, false);
        let peer = alive.peer();
        let boot = alive.body().boot;
        run(&mut catalog, NOW, received(alive.clone()));
        assert!(
            run(
                &mut catalog,
                NOW,
                Input::Died {
                    peer,
                    boot: boot + 1
                }
            )
            .is_empty()
        );
        assert_eq!(run(&mut catalog, NOW, Input::Died { peer, boot }).len(), 1);
        assert!(run(&mut catalog, NOW, received(alive.clone())).is_empty());
        let first_hand = Input::Received {
            record: Arc::new(alive),
            age: Duration::ZERO,
            first_hand: true,
            unix_millis: 1_000,
        };
        assert_eq!(run(&mut catalog, NOW, first_hand).len(), 1);
    }

    #[test]
    fn received_age_counts_towards_expiry() {
        let mut catalog = catalog();
        let aged = |age| Input::Received {
            record: Arc::new(record(1, 5, 1, false)),
            age,
            first_hand: false,
            unix_millis: 1_000,
        };
        assert!(run(&mut catalog, NOW, aged(EXPIRE)).is_empty());
        let most = EXPIRE - Duration::from_secs(1);
        assert_eq!(run(&mut catalog, NOW, aged(most)).len(), 1);
        // Receiving the same version with a lower age does not delay the expiry.
        run(&mut catalog, NOW, aged(Duration::ZERO));
        let due = NOW.after(Duration::from_secs(1));
        assert_eq!(catalog.deadline(), Some(due));
    }

    #[test]
    fn newly_started_node_preserves_entry_age() {
        let mut catalog = catalog();
        let now = EPOCH.after(Duration::from_secs(2));
        let old = Input::Received {
            record: Arc::new(record(1, 5, 1, false)),
            age: Duration::from_secs(290),
            first_hand: false,
            unix_millis: 1_000,
        };
        assert_eq!(run(&mut catalog, now, old).len(), 1);
        let due = now.after(Duration::from_secs(10));
        assert_eq!(catalog.deadline(), Some(due));
        assert_eq!(run(&mut catalog, due, Input::Tick).len(), 1);
    }

    #[test]
    fn bytes_are_bounded_and_departures_always_fit() {
        let mut catalog = catalog();
        let first = record(1, 5, 1, false);
        let second = record(2, 5, 1, false);
        catalog.max_bytes = first.signed().len() + 10;
        assert_eq!(run(&mut catalog, NOW, received(first.clone())).len(), 1);
        let out = run(&mut catalog, NOW, received(second.clone()));
        assert_eq!(out, [Output::Overflowed(second.peer())]);
        let mut grown = first.body().clone();
        grown.version.update += 1;
        grown.tags.insert("x".repeat(20));
        let grown = Record::sign(grown, &key(1)).unwrap();
        let out = run(&mut catalog, NOW, received(grown));
        assert_eq!(out, [Output::Overflowed(first.peer())]);
        catalog.max_bytes = 0;
        let out = run(&mut catalog, NOW, received(record(1, 5, 9, true)));
        assert_matches!(out[..], [Output::Departed { .. }]);
        let due = catalog.deadline().unwrap();
        run(&mut catalog, due, Input::Tick);
        assert_eq!(catalog.bytes, 0);
    }

    #[test]
    fn newer_entry_with_own_id_is_superseded() {
        let mut catalog = catalog();
        let own = Arc::new(record(0, 5, 1, false));
        run(&mut catalog, NOW, Input::Signed(own));
        assert!(run(&mut catalog, NOW, received(record(0, 5, 0, false))).is_empty());
        assert!(run(&mut catalog, NOW, received(record(0, 5, 1, false))).is_empty());
        for newer in [record(0, 9, 3, false), record(0, 5, 1, true)] {
            let version = newer.version();
            let out = run(&mut catalog, NOW, received(newer));
            assert_eq!(out, [Output::Supersede(version)]);
        }
    }

    #[test]
    fn clock_skew_is_tolerated_and_reported_once() {
        let mut catalog = catalog();
        let out = run(&mut catalog, NOW, received(record(1, 60_000, 0, false)));
        let [Output::Discovered(_), Output::ClockSkewed { ahead, .. }] = &out[..] else {
            panic!("{out:?}");
        };
        assert_eq!(*ahead, Duration::from_secs(59));
        let again = run(&mut catalog, NOW, received(record(1, 60_000, 1, false)));
        assert_matches!(again[..], [Output::Updated(_)]);
    }

    /// Generates `(peer, started, update, departed)`. The ranges are small to provoke collisions.
    fn entries() -> impl Strategy<Value = Vec<(u8, u64, u64, bool)>> {
        proptest::collection::vec((1u8..4, 1u64..3, 0u64..4, proptest::bool::ANY), 1..12)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn any_order_and_repetition_converges(
            (given, shuffled) in entries().prop_flat_map(|given| {
                let twice: Vec<_> = given.iter().chain(&given).copied().collect();
                (Just(given), Just(twice).prop_shuffle())
            }),
        ) {
            let mut a = catalog();
            let mut b = catalog();
            for (peer, started, update, departed) in given {
                run(&mut a, NOW, received(record(peer, started, update, departed)));
            }
            for (peer, started, update, departed) in shuffled {
                run(&mut b, NOW, received(record(peer, started, update, departed)));
            }
            for slot in a.slots.values_mut().chain(b.slots.values_mut()) {
                slot.skewed = false;
            }
            prop_assert_eq!(a, b);
        }

        #[test]
        fn older_entries_do_not_undo_departure(given in entries()) {
            let mut catalog = catalog();
            run(&mut catalog, NOW, received(record(1, 2, 9, true)));
            for (peer, started, update, departed) in given {
                run(&mut catalog, NOW, received(record(peer, started, update, departed)));
            }
            prop_assert!(catalog.live(&key(1).peer()).is_none());
        }
    }
}
