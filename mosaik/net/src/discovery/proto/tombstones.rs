//! Local tombstones: the last versions and addresses of peers that were removed from the catalog.
//!
//! The version is kept until every copy of the entry has expired, so that late copies do not
//! resurrect the peer. A peer that did not leave gracefully is *lost*, and its whole entry is kept
//! for longer. If both sides of a partition have declared each other dead, the addresses in these
//! entries reconnect them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use mosaik_base::id::PeerId;

use super::{
    Time,
    catalog::EXPIRE,
    entry::{Record, Version},
};

/// How long a tombstone is kept: until every copy of the entry has expired.
pub(crate) const TOMBSTONE_TTL: Duration = EXPIRE;
/// Maximum number of tombstones. The oldest is evicted first.
pub(crate) const MAX_TOMBSTONES: usize = 65_536;
/// How long the entries of peers that were lost are remembered: an hour.
pub(crate) const LOST_FOR: Duration = Duration::from_secs(3600);
/// Maximum number of entries of lost peers. The oldest is evicted first.
pub(crate) const MAX_LOST: usize = 4096;
/// Maximum total size of the entries of lost peers: 16 MiB.
pub(crate) const MAX_LOST_BYTES: usize = 16 * 1024 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tombstones {
    buried: BTreeMap<PeerId, (Version, Time)>,
    tombstones: BTreeSet<(Time, PeerId)>,
    lost: BTreeMap<PeerId, (Arc<Record>, Time)>,
    losses: BTreeSet<(Time, PeerId)>,
    lost_bytes: usize,
}

impl Tombstones {
    /// Adds a tombstone for `record`. The peer also counts as lost, unless it left gracefully.
    pub(crate) fn declare_dead(&mut self, record: Arc<Record>, now: Time) {
        let peer = record.peer();
        self.forget(&peer);
        if self.tombstones.len() >= MAX_TOMBSTONES
            && let Some((_, oldest)) = self.tombstones.first().copied()
        {
            self.forget(&oldest);
        }
        self.buried.insert(peer, (record.version(), now));
        self.tombstones.insert((now, peer));
        if record.body().departed {
            return;
        }
        self.lost_bytes += record.size();
        self.lost.insert(peer, (record, now));
        self.losses.insert((now, peer));
        while self.lost.len() > MAX_LOST || self.lost_bytes > MAX_LOST_BYTES {
            let Some((_, oldest)) = self.losses.first().copied() else {
                break;
            };
            self.forget_lost(&oldest);
        }
    }

    /// Removes all state of a peer that has returned or is evicted.
    pub(crate) fn forget(&mut self, peer: &PeerId) {
        if let Some((_, at)) = self.buried.remove(peer) {
            self.tombstones.remove(&(at, *peer));
        }
        self.forget_lost(peer);
    }

    /// Removes expired tombstones and entries.
    pub(crate) fn tick(&mut self, now: Time) {
        while let Some((at, peer)) = self.tombstones.first().copied() {
            if now < at.after(TOMBSTONE_TTL) {
                break;
            }
            self.tombstones.pop_first();
            self.buried.remove(&peer);
        }
        while let Some((at, peer)) = self.losses.first().copied() {
            if now < at.after(LOST_FOR) {
                break;
            }
            self.forget_lost(&peer);
        }
    }

    /// Returns the time of the next expiry.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let burial = self
            .tombstones
            .first()
            .map(|(at, _)| at.after(TOMBSTONE_TTL));
        let loss = self.losses.first().map(|(at, _)| at.after(LOST_FOR));
        burial.into_iter().chain(loss).min()
    }

    /// The version in the peer's tombstone.
    pub(crate) fn version(&self, peer: &PeerId) -> Option<Version> {
        self.buried.get(peer).map(|(version, _)| *version)
    }

    /// The last entry of a lost peer that still has a tombstone. The peer can refute this entry.
    pub(crate) fn refutable(&self, peer: &PeerId) -> Option<&Arc<Record>> {
        let (record, _) = self.lost.get(peer)?;
        self.buried.contains_key(peer).then_some(record)
    }

    /// The last entry of a peer that was lost.
    pub(crate) fn lost(&self, peer: &PeerId) -> Option<&Arc<Record>> {
        self.lost.get(peer).map(|(record, _)| record)
    }

    pub(crate) fn lost_len(&self) -> usize {
        self.lost.len()
    }

    /// The last entries of the peers that were lost.
    pub(crate) fn iter_lost(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.lost.values().map(|(record, _)| record)
    }

    /// The lost peers that still have a tombstone, the latest first, with their versions.
    pub(crate) fn iter_latest(&self) -> impl Iterator<Item = (PeerId, Version)> {
        self.latest_losses()
            .filter_map(|peer| Some((peer, self.refutable(&peer)?.version())))
    }

    /// All lost peers, the latest first.
    pub(crate) fn latest_losses(&self) -> impl Iterator<Item = PeerId> {
        self.losses.iter().rev().map(|(_, peer)| *peer)
    }

    fn forget_lost(&mut self, peer: &PeerId) {
        if let Some((record, at)) = self.lost.remove(peer) {
            self.losses.remove(&(at, *peer));
            self.lost_bytes -= record.size();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::entry::tests::*, *};

    #[test]
    fn only_lost_peer_addresses_outlive_tombstone() {
        let now = Time(1000);
        let mut tombstones = Tombstones::default();
        let lost = record(1, 1, 1, false);
        let left = record(2, 1, 1, true);
        tombstones.declare_dead(Arc::new(lost.clone()), now);
        tombstones.declare_dead(Arc::new(left.clone()), now);
        assert_eq!(tombstones.version(&left.peer()), Some(left.version()));
        assert!(tombstones.refutable(&lost.peer()).is_some());
        assert_eq!(tombstones.lost_len(), 1);
        assert_eq!(tombstones.deadline(), Some(now.after(TOMBSTONE_TTL)));
        tombstones.tick(now.after(TOMBSTONE_TTL));
        assert_eq!(tombstones.version(&lost.peer()), None);
        assert!(tombstones.refutable(&lost.peer()).is_none());
        assert!(tombstones.lost(&lost.peer()).is_some());
        assert_eq!(tombstones.deadline(), Some(now.after(LOST_FOR)));
        tombstones.tick(now.after(LOST_FOR));
        assert_eq!(tombstones, Tombstones::default());
    }
}
