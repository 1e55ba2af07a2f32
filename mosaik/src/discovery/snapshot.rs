//! Immutable snapshots of the catalog.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use super::{
    Entry,
    proto::{entry::Record, rtt::Rtt},
};
use crate::{
    id::{GroupId, GroupKind, PeerId},
    rt,
    wire::Protocol,
};

/// The other live peers of the network at one moment; this peer itself is not among them.
///
/// A catalog is immutable and cheap to clone. Only round-trip times are read at the time of the
/// query.
#[derive(Clone)]
pub struct Catalog {
    entries: Arc<BTreeMap<PeerId, Arc<Record>>>,
    rtts: Rtts,
}

impl Catalog {
    /// Whether some peer takes part in a group of this name and kind.
    pub(crate) fn has_group(&self, name: &str, kind: GroupKind) -> bool {
        self.iter().any(|entry| entry.kind_of(name) == Some(kind))
    }

    pub(super) fn new(entries: BTreeMap<PeerId, Arc<Record>>, rtts: Rtts) -> Self {
        Self {
            entries: Arc::new(entries),
            rtts,
        }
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
    pub(crate) fn lacks_participants(&self) -> bool {
        self.iter()
            .all(|entry| entry.is_command() && entry.topics().next().is_none())
    }

    /// The peers that announce the group, with or without a state.
    pub(crate) fn participants(&self, group: GroupId) -> impl Iterator<Item = PeerId> {
        self.iter()
            .filter_map(move |entry| entry.group(group).map(|_| entry.peer()))
    }

    /// Whether a peer that announces the group has a lower protocol number than `protocol`.
    pub(crate) fn has_member_below(&self, group: GroupId, protocol: Protocol) -> bool {
        self.iter()
            .any(|entry| entry.group(group).is_some() && entry.protocol() < protocol)
    }

    /// The charter of each holder of the group.
    pub(crate) fn charters(&self, group: GroupId) -> impl Iterator<Item = [u8; 16]> {
        self.iter()
            .filter_map(move |entry| entry.group(group)?.charter)
    }

    /// The peers that announce a state of the group.
    pub(crate) fn holders(&self, group: GroupId) -> impl Iterator<Item = PeerId> {
        self.iter()
            .filter_map(move |it| it.group(group)?.charter.map(|_| it.peer()))
    }

    /// Whether any peer announces a state of the group.
    pub(crate) fn has_holder(&self, group: GroupId) -> bool {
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

    fn entry(&self, record: &Arc<Record>) -> Entry {
        Entry::new(record.clone(), self.rtts.get(&record.peer()))
    }
}

impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.entries.keys()).finish()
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
