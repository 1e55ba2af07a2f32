//! Finds the groups of a backup without names.
//!
//! The catalog lists only the groups with a running member. Each node is therefore asked for its evidence of others.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, stream};
use mosaik_base::{
    compact::VecMap,
    id::{
        GroupId, PeerId,
        keyed::{directory_name, family_of_directory, split},
    },
    rt,
};
use mosaik_net::discovery::WATCHER;

use super::{
    access::{Access, Failure, RETRY},
    args::Backup,
    links::warn,
    manifest::Gaps,
};
use crate::{
    cli::{
        keyed::{is_keyed, is_plain},
        keys::family_of,
        output::{note, printable},
    },
    insight::{self, Inventory},
    keyed::kinds::{Listing, listing},
    network::Network,
    operator::Patience,
};

/// The number of nodes that are asked at a time.
const MAX_ASKING: usize = 128;

/// The groups that are found so far.
pub(super) struct Search<'a> {
    network: &'a Network,
    args: &'a Backup,
    access: &'a Access,
    /// A group that has left the catalog stays in this map.
    announced: VecMap<GroupId, String>,
    evidence: VecMap<GroupId, Evidence>,
    /// The nodes whose entries have had all their pages once.
    fully_read: BTreeSet<PeerId>,
    asked: BTreeSet<PeerId>,
    /// The keyed groups to save. Their directories list their keys, so no evidence of a key counts.
    pub(super) families: BTreeSet<String>,
    /// The groups whose kind is still open, each with the strongest hint.
    undecided: VecMap<String, Hint>,
    /// The plain groups that are named like keys.
    pub(super) plain: BTreeSet<String>,
    pub(super) gaps: Gaps,
    /// The nodes that have not said which logs they hold.
    pub(super) silent: Vec<String>,
}

/// A node's knowledge of a group that is named like a key. A later variant weighs more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Hint {
    /// This node knows of the group, but not of its kind.
    Seen(PeerId),
    /// The group has had a member that is no host, or the operator has named it.
    Exists,
    /// A node has a plain handle.
    Plain,
}

/// The reason to expect a group.
struct Evidence {
    name: Option<String>,
    witness: PeerId,
    fact: &'static str,
}

impl<'a> Search<'a> {
    pub(super) fn new(network: &'a Network, args: &'a Backup, access: &'a Access) -> Self {
        Self {
            network,
            args,
            access,
            undecided: VecMap::new(),
            plain: BTreeSet::new(),
            announced: VecMap::new(),
            evidence: VecMap::new(),
            fully_read: BTreeSet::new(),
            asked: BTreeSet::new(),
            families: BTreeSet::new(),
            gaps: Gaps::default(),
            silent: Vec::new(),
        }
    }

    /// The groups to save, apart from `families`. A later call also returns the groups of the nodes that discovery has found meanwhile.
    ///
    /// # Errors
    /// If a group is known to exist, but no member appears within the timeout.
    pub(super) async fn wanted(&mut self) -> anyhow::Result<BTreeSet<String>> {
        if !self.args.groups.is_empty() {
            self.read_catalog();
            self.add_families(self.args.groups.clone());
            for group in &self.args.groups {
                if self.resembles_key(group) && is_plain(self.network, group).await {
                    self.plain.insert(group.clone());
                }
                // A group that was asked for must be saved, unless its directory accounts for it.
                self.hint(group, Hint::Exists);
            }
            self.decide_kinds().await?;
            let is_group = |name: &str| {
                !self.families.contains(name)
                    || self.announced.contains_key(&GroupId::from_name(name))
            };
            return Ok(self
                .args
                .groups
                .iter()
                .filter(|name| is_group(name) && !self.is_of_family(name))
                .cloned()
                .collect());
        }
        let patience = Patience::new(self.args.target.timeout());
        let mut has_waited = false;
        loop {
            let incomplete = self.read_catalog();
            self.ask_new_nodes().await;
            let kept = self
                .announced
                .iter()
                .filter(|(id, _)| self.skipped_as(**id).is_none());
            self.add_families(
                kept.filter_map(|(_, group)| family_of_directory(group))
                    .map(Into::into)
                    .collect(),
            );
            self.decide_kinds().await?;
            let Some(why) = incomplete.or_else(|| self.missing()) else {
                break;
            };
            ensure!(!patience.is_over(), why);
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

    fn add_families(&mut self, names: Vec<String>) {
        for name in names {
            if is_keyed(self.network, &name) {
                self.families.insert(name);
            }
        }
    }

    /// Finds the plain groups among the groups that are named like keys.
    async fn decide_kinds(&mut self) -> anyhow::Result<()> {
        for (group, hint) in std::mem::take(&mut self.undecided) {
            if !self.resembles_key(&group) {
                // Discovery may still find the directory.
                self.undecided.insert(group, hint);
                continue;
            }
            // `Family::groups` decides on the other running groups.
            if hint != Hint::Plain && self.announced.contains_key(&GroupId::from_name(&group)) {
                continue;
            }
            match (hint, self.ask_directory(&group).await?) {
                (_, Some(Listing::Listed)) => {}
                (Hint::Plain, _) | (Hint::Exists, Some(Listing::Unknown)) => {
                    self.plain.insert(group);
                }
                // A forgotten key looks the same, and must not stop all later backups.
                (Hint::Seen(witness), Some(Listing::Unknown)) => {
                    let why = self.gaps.unchecked.entry(witness.short()).or_default();
                    let separator = if why.is_empty() { "" } else { "; " };
                    why.extend([
                        separator,
                        "`",
                        &group,
                        "` has stopped, and is no listed key",
                    ]);
                }
                (_, Some(Listing::Deleted) | None) => {}
            }
        }
        Ok(())
    }

    /// Returns `None` if the backup does without the directory's list.
    async fn ask_directory(&mut self, group: &str) -> anyhow::Result<Option<Listing>> {
        let is_listed =
            |name: &str| self.families.contains(name) && !self.gaps.unlisted.contains(name);
        let Some((name, key)) = split(group).filter(|(name, _)| is_listed(name)) else {
            return Ok(None);
        };
        let family = self.access.family(self.network, name);
        match listing(&family.operator, key)
            .await
            .with_context(|| family.unlisted())
        {
            Ok(listing) => Ok(Some(listing)),
            Err(error) if self.args.allow_stale => {
                warn(&format!("{error:#}"));
                self.gaps.unlisted.insert(name.into());
                Ok(None)
            }
            Err(error) => Err(Failure::Lasting(error).into()),
        }
    }

    fn hint(&mut self, group: &str, hint: Hint) {
        let known = self.undecided.entry(group.into()).or_insert_with(|| hint);
        *known = hint.max(*known);
    }

    fn resembles_key(&self, group: &str) -> bool {
        split(group).is_some_and(|(family, _)| {
            let directory = GroupId::from_name(&directory_name(family));
            self.announced.contains_key(&directory) || self.evidence.contains_key(&directory)
        })
    }

    /// Whether a plain group has a name that a restore would take for a key or a directory.
    pub(super) fn is_lookalike(&self, group: &str) -> bool {
        match family_of_directory(group) {
            Some(name) => !self.families.contains(name) && !is_keyed(self.network, name),
            None => self.plain.contains(group),
        }
    }

    fn family<'g>(&self, group: &'g str) -> Option<&'g str> {
        if self.plain.contains(group) {
            return None;
        }
        family_of(group)
    }

    pub(super) fn is_of_family(&self, group: &str) -> bool {
        self.family(group)
            .is_some_and(|family| self.families.contains(family))
    }

    /// Whether `--skip` leaves this key out, which is then noted as a gap.
    pub(super) fn skips(&mut self, group: &str) -> bool {
        let Some(name) = self.skipped_as(GroupId::from_name(group)).cloned() else {
            return false;
        };
        self.gaps.skipped.insert(name);
        true
    }

    /// The value of `--skip` that stands for this group.
    fn skipped_as(&self, id: GroupId) -> Option<&String> {
        let name = |id| {
            self.announced
                .get(&id)
                .or_else(|| self.evidence.get(&id)?.name.as_ref())
        };
        let is_family = |skipped: &str| {
            name(id).and_then(|name| self.family(name)) == Some(skipped)
                && name(GroupId::from_name(&directory_name(skipped))).is_some()
        };
        (self.args.skip.iter()).find(|skipped| {
            GroupId::from_name(skipped) == id || **skipped == id.short() || is_family(skipped)
        })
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
        let network = self.network;
        let catalog = self.network.discovery().catalog();
        let new = (catalog.iter())
            .filter(|entry| !entry.has_tag(WATCHER) && self.asked.insert(entry.peer()));
        let asking = new.map(|entry| async move {
            let answer = insight::inventory_of(network.insight(), &entry).await;
            (entry.peer(), answer)
        });
        let answers: Vec<_> = stream::iter(asking).buffered(MAX_ASKING).collect().await;
        for (peer, answer) in answers {
            if !matches!(&answer, Ok(inventory) if !inventory.has_unread_logs) {
                self.silent.push(peer.short());
            }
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
        for group in &inventory.plain {
            self.hint(group, Hint::Plain);
        }
        for group in &inventory.vanished {
            self.hint(group, Hint::Exists);
        }
        // An operator's client of a key counts as used too.
        for group in inventory.used.iter().chain(&inventory.vanished_from_hosts) {
            self.hint(group, Hint::Seen(witness));
        }
        for group in inventory.stored.iter().flat_map(|(_, name)| name) {
            match &inventory.stored_keys {
                Some(keys) if keys.contains(group) => {}
                Some(_) => self.hint(group, Hint::Exists),
                None => self.hint(group, Hint::Seen(witness)),
            }
        }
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
                if self
                    .evidence
                    .get(&id)
                    .is_none_or(|evidence| evidence.name.is_none())
                {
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
            .filter(|(_, evidence)| {
                evidence
                    .name
                    .as_ref()
                    .is_none_or(|name| !self.is_of_family(name))
            })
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
                "no member of these groups runs; start the members, or pass `--skip GROUP`; `mosaik delete NAME` erases a group that no program declares any more, but a program must drop its own handles\n{lines}"
            )
        })
    }
}
