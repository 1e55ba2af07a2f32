//! The groups that a node knows to exist, even while none of their members runs. A backup must not miss them.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use mosaik_base::{
    id::{GroupId, GroupKind, PeerId, keyed},
    rt::{self, Instant, lock},
    status::KeyedNames,
};
use mosaik_net::discovery::{Catalog, Discovery, check_name};
use serde::{Deserialize, Serialize};

use super::facts::Sources;
#[cfg(feature = "groups")]
use super::groups::facts::AllGroups;

/// The shortest interval between two readings of the catalog.
const PACE: Duration = Duration::from_secs(1);
/// A node that shuts down withdraws its groups first. If it still runs after this time, it has left them.
const SHUTDOWN: Duration = Duration::from_secs(60);
/// The number of groups that a node remembers.
const MAX_SIGHTINGS: usize = 16_384;

/// One node's evidence of groups.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Inventory {
    /// The groups for which the program has a handle, such as a client that waits. A directory stands for its keys.
    pub(crate) used: Vec<String>,
    /// The groups whose handles show that they are no keys.
    pub(crate) plain: Vec<String>,
    /// The groups with a member's log in the data directory. A log from before 0.1.2 has no name.
    pub(crate) stored: Vec<(GroupId, Option<String>)>,
    /// Those of `stored` that have a host's record. `None` without a data directory.
    pub(crate) stored_keys: Option<Vec<String>>,
    /// The groups whose last member has stopped since this node's start.
    pub(crate) vanished: Vec<String>,
    /// Like `vanished`, for the keys. Only their directory knows whether they still exist.
    pub(crate) vanished_from_hosts: Vec<String>,
    /// Why these lists may lack groups.
    pub(crate) gap: Option<String>,
    /// Whether the cause of `gap` is a log that cannot be read.
    #[serde(default)]
    pub(crate) has_unread_logs: bool,
}

#[cfg(feature = "groups")]
impl Inventory {
    /// Whether the program has a handle for the group. A directory stands for its keys.
    pub(super) fn has_handle(sources: &Sources, group: &str) -> bool {
        let facts = AllGroups::of(&sources.groups, &sources.keys);
        let held = facts.report().groups;
        let names = KeyedNames::of(&facts.keyed(&held, &mut Vec::new()));
        held.values().any(|handle| handle.name == group)
            || names
                .families
                .iter()
                .any(|family| keyed::directory_name(family) == group)
    }

    pub(super) async fn take(sources: &Sources, sightings: &Mutex<Sightings>) -> Self {
        let groups = &sources.groups;
        let stored = groups.peer_table().own_writers().stored().await;
        let names = stored.groups.iter().filter_map(|(_, name)| name.clone());
        let stored_keys = recorded_keys(sources, names.collect()).await;
        let facts = AllGroups::of(groups, &sources.keys);
        let held = facts.report().groups;
        let names =
            KeyedNames::of(&facts.keyed(&held, &mut Vec::new())).without_plain(held.values());
        let directories = names
            .families
            .iter()
            .map(|family| keyed::directory_name(family))
            .filter(|directory| !held.contains_key(directory));
        let used = held
            .keys()
            .filter(|name| names.family(name).is_none())
            .cloned()
            .chain(directories);
        // A group with a bad name exists only if it is stored.
        let used = used.filter(|name| check_name(name).is_ok()).collect();
        let plain = held.values().filter(|group| group.is_key == Some(false));
        let mut sightings = lock(sightings);
        sightings.read(&groups.peer_table().catalog());
        Self {
            used,
            plain: plain.map(|group| group.name.clone()).collect(),
            stored_keys,
            stored: stored.groups,
            vanished: sightings.vanished(),
            vanished_from_hosts: sightings.stopped(true),
            has_unread_logs: stored.gap.is_some(),
            gap: stored.gap.or(sightings.gap()),
        }
    }
}

/// Reads the disk, because the node may no longer be a host, or not yet.
async fn recorded_keys(sources: &Sources, names: Vec<String>) -> Option<Vec<String>> {
    let dir = sources.data_dir.clone()?;
    let has_record = move |name: &String| {
        keyed::split(name).is_some_and(|(family, key)| {
            let path = keyed::record_path(&keyed::records_dir(&dir, family), key);
            // In doubt the log may be that of a plain group, which a backup then demands.
            matches!(rt::fs::exists(&path), Ok(true))
        })
    };
    Some(rt::blocking(move || names.into_iter().filter(has_record).collect()).await)
}

/// The founded groups that the catalog has listed, by name.
#[derive(Debug, Default)]
pub(super) struct Sightings(BTreeMap<String, Sighting>);

#[derive(Clone, Copy, Debug)]
struct Sighting {
    /// The last node that has announced the state, with its incarnation. `None` once that process has stopped.
    holder: Option<(PeerId, u64)>,
    /// Since when no node announces the state.
    withdrawn: Option<Instant>,
    /// Whether a node has announced the group as a key.
    is_key: bool,
}

impl Sightings {
    /// Follows the catalog until the network stops.
    pub(super) async fn keep(sightings: &Mutex<Self>, discovery: &Discovery) {
        let mut catalogs = discovery.snapshots();
        loop {
            let catalog = catalogs.borrow_and_update().clone();
            let is_settled = lock(sightings).read(&catalog);
            if !catalog.is_empty() {
                rt::sleep(PACE).await;
            }
            if is_settled && catalogs.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns `false` while it is unknown whether some node has left a group or is shutting down.
    fn read(&mut self, catalog: &Catalog) -> bool {
        let now = rt::now();
        for sighting in self.0.values_mut() {
            let runs = |(peer, boot): &(PeerId, u64)| {
                catalog.get(peer).is_some_and(|entry| entry.boot() == *boot)
            };
            sighting.holder = sighting.holder.filter(runs);
            sighting.withdrawn.get_or_insert(now);
        }
        for entry in catalog.iter() {
            for group in entry
                .groups()
                .iter()
                .filter(|group| group.charter.is_some())
            {
                let sighting = Sighting {
                    holder: Some((entry.peer(), entry.boot())),
                    withdrawn: None,
                    is_key: entry.kind_of(&group.name) == Some(GroupKind::Key),
                };
                if let Some(known) = self.0.get_mut(&group.name) {
                    *known = sighting;
                } else if self.0.len() < MAX_SIGHTINGS {
                    self.0.insert(group.name.clone(), sighting);
                }
            }
        }
        // A node that withdraws a group and keeps running has left it on purpose, so the group is forgotten.
        // A stopping node withdraws its groups too, which is why the decision waits for `SHUTDOWN`.
        let leaving = |sighting: &Sighting| match sighting.holder {
            Some(_) => sighting.withdrawn,
            None => None,
        };
        self.0
            .retain(|_, sighting| leaving(sighting).is_none_or(|since| now - since < SHUTDOWN));
        self.0.values().all(|sighting| leaving(sighting).is_none())
    }

    /// Why groups may be missing here.
    fn gap(&self) -> Option<String> {
        let is_full = self.0.len() >= MAX_SIGHTINGS;
        is_full.then(|| format!("it remembers only {MAX_SIGHTINGS} groups"))
    }

    pub(super) fn has(&self, group: &str) -> bool {
        self.0.contains_key(group)
    }

    /// Forgets a deleted group. A directory takes its keys along.
    pub(super) fn forget(&mut self, group: &str) {
        self.0.remove(group);
        if let Some(family) = keyed::family_of_directory(group) {
            let keys = keyed::group_name(family, "");
            self.0
                .retain(|name, sighting| !(sighting.is_key && name.starts_with(&keys)));
        }
    }

    /// The groups whose last member has stopped, and that are no keys.
    pub(super) fn vanished(&self) -> Vec<String> {
        self.stopped(false)
    }

    fn stopped(&self, is_key: bool) -> Vec<String> {
        let vanished = self
            .0
            .iter()
            .filter(|(_, sighting)| sighting.holder.is_none() && sighting.is_key == is_key);
        vanished.map(|(name, _)| name.clone()).collect()
    }
}
