//! Immutable snapshots of the catalog.
//!
//! Snapshots are persistent maps that share their unchanged parts. So a change costs one entry to
//! publish, and a watcher finds it without walking the other entries.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use imbl::{OrdMap, ordmap::DiffItem};
use mosaik_base::{
    id::{GroupId, GroupKind, PeerId},
    rt,
};

use super::{
    Entry,
    proto::{entry::Record, rtt::Rtt},
};

/// The other live peers of the network at one moment; this peer itself is not among them.
///
/// A catalog is immutable and cheap to clone. Only round-trip times are read at the time of the
/// query.
#[derive(Clone)]
pub struct Catalog {
    entries: Arc<OrdMap<PeerId, Listed>>,
    rtts: Rtts,
}

/// A record that compares by identity, because equal records can differ in the pages that have arrived.
#[derive(Clone)]
struct Listed(Arc<Record>);

impl PartialEq for Listed {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The entries of one peer in two snapshots.
pub(crate) struct Change {
    pub(crate) peer: PeerId,
    pub(crate) old: Option<Entry>,
    pub(crate) new: Option<Entry>,
}

impl Catalog {
    /// Whether some peer takes part in a group of this name and kind.
    #[doc(hidden)]
    pub fn has_group(&self, name: &str, kind: GroupKind) -> bool {
        self.iter().any(|entry| entry.kind_of(name) == Some(kind))
    }

    pub(super) fn new(rtts: Rtts) -> Self {
        Self {
            entries: Arc::default(),
            rtts,
        }
    }

    /// Replaces or removes the entry of `peer`. Clones of this snapshot stay as they are.
    pub(super) fn set(&mut self, peer: PeerId, record: Option<&Arc<Record>>) {
        let entries = Arc::make_mut(&mut self.entries);
        match record {
            Some(record) => entries.insert(peer, Listed(record.clone())),
            None => entries.remove(&peer),
        };
    }

    /// Number of peers.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no other peer is known.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether no peer takes part in the network. A command without a stream only looks for the network, or at it.
    #[doc(hidden)]
    pub fn lacks_participants(&self) -> bool {
        self.iter()
            .all(|entry| entry.is_command() && entry.topics().next().is_none())
    }

    /// The peers that announce the group, with or without a state.
    #[doc(hidden)]
    pub fn participants(&self, group: GroupId) -> impl Iterator<Item = PeerId> {
        self.iter()
            .filter_map(move |entry| entry.group(group).map(|_| entry.peer()))
    }

    /// The charter of each holder of the group.
    #[doc(hidden)]
    pub fn charters(&self, group: GroupId) -> impl Iterator<Item = [u8; 16]> {
        self.iter()
            .filter_map(move |entry| entry.group(group)?.charter)
    }

    /// The peers that announce a state of the group.
    #[doc(hidden)]
    pub fn holders(&self, group: GroupId) -> impl Iterator<Item = PeerId> {
        self.iter()
            .filter_map(move |entry| entry.group(group)?.charter.map(|_| entry.peer()))
    }

    /// Whether any peer announces a state of the group.
    #[doc(hidden)]
    pub fn has_holder(&self, group: GroupId) -> bool {
        self.holders(group).next().is_some()
    }

    /// The peers, in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = Entry> {
        self.entries.values().map(|record| self.entry(record))
    }

    /// Returns the entry of `peer`, or `None` if it is not in this snapshot.
    pub fn get(&self, peer: &PeerId) -> Option<Entry> {
        self.entries.get(peer).map(|record| self.entry(record))
    }

    /// Whether `peer` is in this snapshot.
    pub fn contains(&self, peer: &PeerId) -> bool {
        self.entries.contains_key(peer)
    }

    /// The peers that carry a tag.
    pub fn with_tag(&self, tag: impl AsRef<str>) -> impl Iterator<Item = Entry> {
        self.iter().filter(move |entry| entry.has_tag(tag.as_ref()))
    }

    fn entry(&self, Listed(record): &Listed) -> Entry {
        Entry::new(record.clone(), self.rtts.get(&record.peer()))
    }
}

impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.entries.keys()).finish()
    }
}

/// Remembers the snapshot that a watcher has seen last.
#[derive(Debug, Default)]
pub(crate) struct Cursor(Option<Catalog>);

impl Cursor {
    /// Returns what has changed since the previous call. At the first call, all entries are new.
    pub(crate) fn advance(&mut self, catalog: &Catalog) -> Vec<Change> {
        let seen = self.0.replace(catalog.clone());
        let seen = seen.unwrap_or_else(|| Catalog::new(catalog.rtts.clone()));
        let differences = seen.entries.diff(&catalog.entries);
        let changes = differences.map(|difference| {
            let (DiffItem::Add(peer, _)
            | DiffItem::Remove(peer, _)
            | DiffItem::Update { new: (peer, _), .. }) = difference;
            Change {
                peer: *peer,
                old: seen.get(peer),
                new: catalog.get(peer),
            }
        });
        changes.collect()
    }
}

/// The part of the catalog that concerns one watcher, such as the producers of a topic.
#[derive(Debug, Default)]
pub struct Subset {
    cursor: Cursor,
    matching: Option<Catalog>,
}

impl Subset {
    /// Returns the entries of `catalog` that match. Only changed entries are tested, so `matches`
    /// must give the same result for an entry in each call.
    pub fn of(&mut self, catalog: &Catalog, matches: impl Fn(&Entry) -> bool) -> &Catalog {
        let matching = self
            .matching
            .get_or_insert_with(|| Catalog::new(catalog.rtts.clone()));
        for Change { peer, new, .. } in self.cursor.advance(catalog) {
            let listed = new.filter(&matches).and(catalog.entries.get(&peer));
            matching.set(peer, listed.map(|Listed(record)| record));
        }
        matching
    }
}

/// Smoothed round-trip times, shared between the driver and the snapshots.
#[derive(Clone, Debug, Default)]
pub(super) struct Rtts {
    table: Arc<Mutex<BTreeMap<PeerId, Rtt>>>,
}

impl Rtts {
    pub(super) fn get(&self, peer: &PeerId) -> Option<Duration> {
        let table = rt::lock(&self.table);
        table.get(peer).map(|rtt| rtt.smoothed())
    }

    pub(super) fn observe(&self, peer: PeerId, sample: Duration) {
        let mut table = rt::lock(&self.table);
        table
            .entry(peer)
            .and_modify(|rtt| rtt.observe(sample))
            .or_insert(Rtt::new(sample));
    }

    pub(super) fn retain(&self, mut wanted: impl FnMut(&PeerId) -> bool) {
        let mut table = rt::lock(&self.table);
        table.retain(|peer, _| wanted(peer));
    }

    pub(super) fn forget(&self, peer: &PeerId) {
        let mut table = rt::lock(&self.table);
        table.remove(peer);
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeSet};

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::discovery::proto::entry::tests::record;

    #[test]
    fn subset_tests_exactly_the_changed_entries() {
        let records = [record(1, 1, 0, false), record(1, 2, 0, false)];
        let is_even = |entry: &Entry| entry.boot().is_multiple_of(2);
        let mut random = StdRng::seed_from_u64(1);
        let peers: Vec<_> = (0..600)
            .map(|_| PeerId::from_bytes(random.random()))
            .collect();
        let mut catalog = Catalog::new(Rtts::default());
        let mut subset = Subset::default();
        for _ in 0..400 {
            let mut changed = BTreeSet::new();
            for _ in 0..random.random_range(0..12) {
                let peer = peers[random.random_range(0..peers.len())];
                // One change in three is a removal. An equal record counts too, as when its pages arrive.
                let record = records.get(random.random_range(0..3)).cloned();
                catalog.set(peer, record.map(Arc::new).as_ref());
                changed.insert(peer);
            }
            let tested = Cell::new(0);
            let matching = subset.of(&catalog, |entry| {
                tested.set(tested.get() + 1);
                is_even(entry)
            });
            changed.retain(|peer| catalog.contains(peer));
            assert_eq!(tested.get(), changed.len());
            let expected = catalog
                .entries
                .iter()
                .filter(|(_, listed)| is_even(&catalog.entry(listed)));
            assert!(matching.entries.iter().eq(expected));
        }
    }
}
