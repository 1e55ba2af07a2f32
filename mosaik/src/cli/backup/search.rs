//! Finds the groups of a backup without names.
//!
//! The catalog lists only the groups with a running member. Each node is therefore asked for its evidence of others.

use std::{collections::BTreeSet, time::Duration};

use anyhow::ensure;
use futures::{StreamExt as _, stream};

use super::{access::RETRY, args::Backup, manifest::Gaps};
use crate::{
    cli::{
        keyed::is_keyed,
        keys::family_of,
        output::{note, printable},
    },
    compact::VecMap,
    discovery::WATCHER,
    id::{
        GroupId, PeerId,
        keyed::{directory_name, family_of_directory},
    },
    insight::{self, Inventory},
    network::Network,
    rt,
};

/// How long a node may take to answer. It waits up to ten seconds for its logs.
const ANSWER_TIME: Duration = Duration::from_secs(12);
/// The number of nodes that are asked at a time.
const MAX_ASKING: usize = 128;

/// The groups that are found so far.
pub(super) struct Search<'a> {
    network: &'a Network,
    args: &'a Backup,
    /// A group that has left the catalog stays in this map.
    announced: VecMap<GroupId, String>,
    evidence: VecMap<GroupId, Evidence>,
    /// The nodes whose entries have had all their pages once.
    fully_read: BTreeSet<PeerId>,
    asked: BTreeSet<PeerId>,
    /// The keyed groups to save. Their directories list their keys, so no evidence of a key counts.
    pub(super) families: BTreeSet<String>,
    pub(super) gaps: Gaps,
}

/// The reason to expect a group.
struct Evidence {
    name: Option<String>,
    witness: PeerId,
    fact: &'static str,
}

impl<'a> Search<'a> {
    pub(super) fn new(network: &'a Network, args: &'a Backup) -> Self {
        Self {
            network,
            args,
            announced: VecMap::new(),
            evidence: VecMap::new(),
            fully_read: BTreeSet::new(),
            asked: BTreeSet::new(),
            families: BTreeSet::new(),
            gaps: Gaps::default(),
        }
    }

    /// The groups to save, apart from `families`. A later call also returns the groups of the nodes that discovery has found meanwhile.
    ///
    /// # Errors
    /// If a group is known to exist, but no member appears within the timeout.
    pub(super) async fn wanted(&mut self) -> anyhow::Result<BTreeSet<String>> {
        if !self.args.groups.is_empty() {
            self.read_catalog();
            self.add_families(self.args.groups.clone()).await;
            let is_plain = |it: &str| {
                !self.families.contains(it) || self.announced.contains_key(&GroupId::from_name(it))
            };
            return Ok(self
                .args
                .groups
                .iter()
                .filter(|it| is_plain(it) && !self.is_of_family(it))
                .cloned()
                .collect());
        }
        let (began, mut has_waited) = (rt::now(), false);
        loop {
            let incomplete = self.read_catalog();
            self.ask_new_nodes().await;
            let kept = self
                .announced
                .iter()
                .filter(|(id, _)| self.skipped_as(**id).is_none());
            self.add_families(
                kept.filter_map(|(_, it)| family_of_directory(it))
                    .map(Into::into)
                    .collect(),
            )
            .await;
            let Some(why) = incomplete.or_else(|| self.missing()) else {
                break;
            };
            ensure!(rt::now() - began < self.args.target.timeout, why);
            if !std::mem::replace(&mut has_waited, true) {
                note(format_args!("waiting, because {why}"));
            }
            rt::sleep(RETRY).await;
        }
        let known = self.announced.keys().chain(self.evidence.keys());
        let skipped: Vec<_> = known
            .filter_map(|id| self.skipped_as(*id).cloned())
            .collect();
        self.gaps.skipped.extend(skipped);
        let wanted = (self.announced.iter())
            .filter(|(id, name)| self.skipped_as(**id).is_none() && !self.is_of_family(name));
        Ok(wanted.map(|(_, name)| name.clone()).collect())
    }

    async fn add_families(&mut self, names: Vec<String>) {
        for name in names {
            if !self.families.contains(&name) && is_keyed(self.network, &name).await {
                self.families.insert(name);
            }
        }
    }

    pub(super) fn is_of_family(&self, group: &str) -> bool {
        family_of(group).is_some_and(|it| self.families.contains(it))
    }

    /// Whether `--skip` leaves this key out, which is then noted as a gap.
    pub(super) fn skips(&mut self, group: &str) -> bool {
        let skipped = self.skipped_as(GroupId::from_name(group)).cloned();
        skipped.map(|it| self.gaps.skipped.insert(it)).is_some()
    }

    /// The value of `--skip` that stands for this group.
    fn skipped_as(&self, id: GroupId) -> Option<&String> {
        let name = |id| {
            self.announced
                .get(&id)
                .or_else(|| self.evidence.get(&id)?.name.as_ref())
        };
        let is_family = |it: &str| {
            name(id).and_then(|name| family_of(name)) == Some(it)
                && name(GroupId::from_name(&directory_name(it))).is_some()
        };
        (self.args.skip.iter())
            .find(|it| GroupId::from_name(it) == id || **it == id.short() || is_family(it))
    }

    /// Returns a reason to wait if an entry lacks pages.
    fn read_catalog(&mut self) -> Option<String> {
        let mut incomplete = None;
        for entry in self.network.discovery().catalog().iter() {
            let names = entry.groups().iter().map(|info| info.name.clone());
            (self.announced).extend(names.map(|name| (GroupId::from_name(&name), name)));
            if !entry.lacks_pages() {
                self.fully_read.insert(entry.peer());
            } else if !self.fully_read.contains(&entry.peer()) {
                incomplete = Some(entry.peer().short());
            }
        }
        incomplete.map(|node| format!("the list of groups of node {node} has not arrived in full"))
    }

    async fn ask_new_nodes(&mut self) {
        let (network, catalog) = (self.network, self.network.discovery().catalog());
        let new =
            (catalog.iter()).filter(|it| !it.has_tag(WATCHER) && self.asked.insert(it.peer()));
        let asking = new.map(|entry| async move {
            let answer = insight::inventory_of(network.insight(), &entry, ANSWER_TIME).await;
            (entry.peer(), answer)
        });
        let answers: Vec<_> = stream::iter(asking).buffered(MAX_ASKING).collect().await;
        for (peer, answer) in answers {
            let gap = match answer {
                Ok(inventory) => self.add(peer, inventory),
                Err(silence) => Some(silence.to_string()),
            };
            self.gaps
                .unchecked
                .extend(gap.map(|why| (peer.short(), why)));
        }
    }

    /// Returns why the inventory may lack groups.
    fn add(&mut self, witness: PeerId, inventory: Inventory) -> Option<String> {
        let named = |names: Vec<String>| -> Vec<_> {
            let named = |name: String| (GroupId::from_name(&name), Some(name));
            names.into_iter().map(named).collect()
        };
        for (groups, fact) in [
            (inventory.stored, "has its log on disk"),
            (named(inventory.vanished), "has seen its last member stop"),
            (named(inventory.used), "has a handle for it"),
        ] {
            for (id, name) in groups {
                if self.evidence.get(&id).is_none_or(|it| it.name.is_none()) {
                    self.evidence.insert(
                        id,
                        Evidence {
                            name,
                            witness,
                            fact,
                        },
                    );
                }
            }
        }
        inventory.gap
    }

    /// Describes the groups that are known to exist, and have no running member.
    fn missing(&self) -> Option<String> {
        let missing = (self.evidence.iter())
            .filter(|(_, it)| it.name.as_ref().is_none_or(|name| !self.is_of_family(name)))
            .filter(|(id, _)| !self.announced.contains_key(id) && self.skipped_as(**id).is_none());
        let lines = missing.map(
            |(
                id,
                Evidence {
                    name,
                    witness,
                    fact,
                },
            )| {
                let group = match name {
                    Some(name) => format!("`{}`", printable(name)),
                    None => format!("the group with the id {}", id.short()),
                };
                format!("  {group}: node {} {fact}", witness.short())
            },
        );
        let lines = lines.collect::<Vec<_>>().join("\n");
        (!lines.is_empty()).then(|| {
            format!(
                "no member of these groups runs; start the members, or pass `--skip GROUP`\n{lines}"
            )
        })
    }
}
