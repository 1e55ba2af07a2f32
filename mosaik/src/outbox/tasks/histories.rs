//! Notices from the catalog that a group was created, restored or recovered. All resting links of a node share that work.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mosaik_base::{
    compact::VecSet,
    id::{PeerId, keyed::group_name},
    rt::{self, Pace, watch},
};

use crate::groups::Groups;

/// The least time between two readings of the catalog.
const INTERVAL: Duration = Duration::from_millis(500);
/// The number of comparisons that a node runs at a time.
const MAX_COMPARISONS: usize = 8;

/// A node with its incarnation.
pub(super) type Node = (PeerId, u64);
/// A charter, and its last import or 0.
type History = ([u8; 16], u64);

pub(super) struct Histories {
    snapshots: watch::Sender<Arc<Snapshot>>,
    pub(super) pace: Pace,
}

/// The groups that live nodes announce.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub(super) version: u64,
    groups: BTreeMap<String, Announced>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Announced {
    pub(super) nodes: VecSet<Node>,
    histories: VecSet<History>,
    /// The version of the last snapshot that has brought a history. A group that returns counts too, because it may have changed unseen.
    pub(super) changed: u64,
}

impl Histories {
    pub(super) fn of(groups: &Groups) -> Arc<Self> {
        groups.singleton(|_: &Self| true, || Self::start(groups))
    }

    fn start(groups: &Groups) -> Self {
        let snapshots = watch::Sender::new(Arc::<Snapshot>::default());
        let peers = groups.peer_table().clone();
        let published = snapshots.clone();
        groups.peer_table().mesh().tasks.spawn(async move {
            let mut catalogs = peers.catalogs();
            let mut own_entry = peers.announcements();
            loop {
                own_entry.mark_unchanged();
                let catalog = catalogs.borrow_and_update().clone();
                let mut groups = BTreeMap::<String, Announced>::new();
                for node in catalog.iter().chain([peers.mesh().discovery.me()]) {
                    for info in node.groups() {
                        let history = |charter| (charter, node.import_of(charter).unwrap_or(0));
                        let group = groups.entry(info.name.clone()).or_default();
                        group.nodes.insert((node.peer(), node.boot()));
                        group.histories.extend(info.charter.map(history));
                    }
                }
                let next = published.borrow().followed_by(groups);
                if let Some(next) = next {
                    published.send_replace(Arc::new(next));
                }
                rt::sleep(INTERVAL).await;
                let changed = tokio::select! {
                    biased;
                    changed = catalogs.changed() => changed.is_ok(),
                    changed = own_entry.changed() => changed.is_ok(),
                };
                if !changed {
                    return;
                }
            }
        });
        Self {
            snapshots,
            pace: Pace::new(MAX_COMPARISONS),
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.snapshots.subscribe()
    }
}

impl Snapshot {
    pub(super) fn get(&self, group: &str) -> Option<&Announced> {
        self.groups.get(group)
    }

    /// The groups that are named like keys of a keyed group, each with its key.
    pub(super) fn keys_of(&self, family: &str) -> impl Iterator<Item = (&str, &Announced)> {
        let prefix = group_name(family, "");
        let later = self.groups.range(prefix.clone()..);
        later.map_while(move |(name, group)| Some((name.strip_prefix(&prefix)?, group)))
    }

    /// Returns `None` if nothing has changed.
    fn followed_by(&self, mut groups: BTreeMap<String, Announced>) -> Option<Self> {
        let version = self.version + 1;
        for (name, group) in &mut groups {
            let earlier = self.groups.get(name);
            let is_known =
                |earlier: &&Announced| group.histories.iter().all(|history| earlier.has(history));
            group.changed = earlier
                .filter(is_known)
                .map_or(version, |earlier| earlier.changed);
        }
        (groups != self.groups).then_some(Self { version, groups })
    }
}

impl Announced {
    pub(super) fn is_imported(&self) -> bool {
        self.histories.iter().any(|(_, import)| *import != 0)
    }

    /// A new member announces its charter before it has applied the import.
    fn has(&self, (charter, import): &History) -> bool {
        let mut known = self.histories.iter();
        known.any(|(known_charter, known_import)| {
            known_charter == charter && (*known_import == *import || *import == 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(name: &str, histories: &[(u8, u64)]) -> BTreeMap<String, Announced> {
        let histories = histories.iter();
        let group = Announced {
            histories: histories.map(|&(id, import)| ([id; 16], import)).collect(),
            ..Announced::default()
        };
        BTreeMap::from([(name.to_owned(), group)])
    }

    #[test]
    fn only_another_charter_or_import_is_a_change() {
        for (before, after, expected) in [
            (vec![(1, 0)], vec![(1, 0)], None),
            (vec![], vec![(1, 0)], Some(2)),
            (vec![(1, 0)], vec![(2, 0)], Some(2)),
            (vec![(1, 0)], vec![(1, 0), (1, 7)], Some(2)),
            (vec![(1, 7)], vec![(1, 8)], Some(2)),
            (vec![(1, 7)], vec![(1, 0), (1, 7)], Some(1)),
            (vec![(1, 7)], vec![], Some(1)),
        ] {
            let first = Snapshot::default().followed_by(groups("g", &before));
            let second = first.unwrap().followed_by(groups("g", &after));
            let changed = second.map(|snapshot| snapshot.groups["g"].changed);
            assert_eq!(changed, expected, "{before:?} {after:?}");
        }
    }

    #[test]
    fn keys_of_other_groups_are_left_out() {
        let names = ["a", "a/1", "a/2/3", "a0/1", "b/1"];
        let all = names.into_iter().flat_map(|name| groups(name, &[]));
        let snapshot = Snapshot::default().followed_by(all.collect()).unwrap();
        let keys = snapshot.keys_of("a").map(|(key, _)| key);
        assert_eq!(Vec::from_iter(keys), ["1", "2/3"]);
    }
}
