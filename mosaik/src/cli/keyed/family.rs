//! Tells keyed groups from plain groups, and runs a command on all keys.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, bail, ensure};
use futures::{StreamExt as _, future::LocalBoxFuture, stream};
use mosaik_base::{
    id::{
        GroupId, GroupKind,
        keyed::{directory_name, group_name, split},
    },
    rt,
    status::suggest,
};

use crate::{
    cli::output::{note, printable},
    groups::Options,
    insight,
    keyed::{
        KeyError, Operator,
        kinds::{Listing, listing},
    },
    network::Network,
};

/// The number of keys on which a command works at a time.
pub(in crate::cli) const CONCURRENT_KEYS: usize = 16;
/// The pause between two checks for the deletion of a key.
const POLL: Duration = Duration::from_secs(2);

/// One keyed group.
pub(in crate::cli) struct Family<'a> {
    network: &'a Network,
    pub(in crate::cli) name: &'a str,
    pub(in crate::cli) operator: Operator,
}

/// The groups that are named like the keys of one keyed group.
#[derive(Default)]
pub(in crate::cli) struct Named {
    /// The keys that exist, with or without hosts.
    pub(in crate::cli) keys: BTreeSet<String>,
    /// The announced groups for which the directory does not account.
    pub(in crate::cli) plain: BTreeSet<String>,
}

impl<'a> Family<'a> {
    pub(in crate::cli) fn new(
        network: &'a Network,
        name: &'a str,
        key: Option<&str>,
        timeout: Option<Duration>,
    ) -> Self {
        let mut options = Options::default();
        options.key = key.map(Into::into);
        options.command_timeout = timeout.unwrap_or(options.command_timeout);
        Self {
            network,
            name,
            operator: Operator::new(network.groups(), name, options),
        }
    }

    pub(in crate::cli) async fn groups(&self) -> Result<Named, KeyError> {
        let mut groups = Named::default();
        let mut unlisted = self.announced();
        for info in self.operator.list().await? {
            let group = group_name(self.name, &info.key);
            unlisted.remove(&group);
            if info.exists {
                groups.keys.insert(group);
            }
        }
        for group in unlisted {
            let report = self.network.groups().report(&group).await;
            if is_plain(self.network, &group).await {
                groups.plain.insert(group);
            } else if report.is_ok_and(|report| report.has_leader_with_quorum()) {
                // An older directory has yet to adopt this key.
                groups.keys.insert(group);
            } else if let Some((_, key)) = split(&group)
                && matches!(listing(&self.operator, key).await?, Listing::Unknown)
            {
                // No deletion explains the silence, so a backup must not pass over this group.
                groups.plain.insert(group);
            }
        }
        Ok(groups)
    }

    /// The groups that live nodes hold under the names of keys. This needs no directory.
    pub(in crate::cli) fn announced(&self) -> BTreeSet<String> {
        let mut groups = BTreeSet::new();
        for entry in self.network.discovery().catalog().iter() {
            let names = entry
                .groups()
                .iter()
                .filter(|group| group.charter.is_some())
                .map(|group| &group.name);
            groups.extend(
                names
                    .filter(|group| split(group).is_some_and(|(family, _)| family == self.name))
                    .cloned(),
            );
        }
        groups
    }

    pub(in crate::cli) fn unlisted(&self) -> String {
        format!("cannot list the keys of `{}`", printable(self.name))
    }

    /// Works on all these groups, and names each failure. A key that is deleted meanwhile does not count.
    pub(in crate::cli) async fn each<'g>(
        &self,
        groups: &'g BTreeSet<String>,
        work: &dyn Fn(&'g str) -> LocalBoxFuture<'g, anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let runs = stream::iter(groups).map(|group| async move {
            let deleted = async {
                rt::sleep(POLL).await;
                while is_hosted(self.network, group) || !self.is_deleted(group).await {
                    rt::sleep(POLL).await;
                }
            };
            tokio::select! {
                biased;
                result = work(group) => (group, result),
                () = deleted => (group, Ok(())),
            }
        });
        let mut results: Vec<_> = runs.buffer_unordered(CONCURRENT_KEYS).collect().await;
        results.retain(|(_, result)| result.is_err());
        // An empty list can take one `POLL` longer, because it waits for silent hosts.
        if !results.is_empty()
            && let Ok(Ok(left)) = rt::timeout(2 * POLL, self.groups()).await
        {
            results.retain(|(group, _)| left.keys.contains(*group) || split(group).is_none());
        }
        for (group, result) in &results {
            if let Err(error) = result {
                note(printable(&format!("`{group}`: {error:#}")));
            }
        }
        let all = groups.len();
        let name = printable(self.name);
        ensure!(
            results.is_empty(),
            "failed for {} of the {all} group(s) of `{name}`",
            results.len()
        );
        note(format_args!("done for all {all} group(s) of `{name}`"));
        Ok(())
    }

    /// The groups of the keys, or an error for the user.
    pub(in crate::cli) async fn listed(&self) -> anyhow::Result<BTreeSet<String>> {
        Ok(self.groups().await.with_context(|| self.unlisted())?.keys)
    }

    async fn is_deleted(&self, group: &str) -> bool {
        split(group).is_some()
            && self
                .listed()
                .await
                .is_ok_and(|groups| !groups.contains(group))
    }
}

/// Whether a live node has the directory of this name.
pub(in crate::cli) fn is_keyed(network: &Network, name: &str) -> bool {
    let catalog = network.discovery().catalog();
    catalog.has_group(&directory_name(name), GroupKind::Directory)
}

/// Whether a live member says that its group is no key. If none answers, their entries decide.
pub(in crate::cli) async fn is_plain(network: &Network, group: &str) -> bool {
    let catalog = network.discovery().catalog();
    let members = catalog
        .iter()
        .filter(|entry| entry.group(GroupId::from_name(group)).is_some());
    for member in members {
        if let Ok(inventory) = insight::inventory_of(network.insight(), &member).await {
            return inventory.used.iter().any(|name| name == group);
        }
    }
    catalog.has_group(group, GroupKind::Plain) && !catalog.has_group(group, GroupKind::Key)
}

/// Works on the named group, or on the directory and all keys of the named keyed group.
pub(in crate::cli) async fn each_group<'a>(
    network: &Network,
    name: &str,
    key: Option<&str>,
    work: &dyn Fn(String) -> LocalBoxFuture<'a, anyhow::Result<()>>,
) -> anyhow::Result<()> {
    if !means_all_keys(network, name) {
        return work(name.to_owned()).await;
    }
    let family = Family::new(network, name, key, None);
    let mut groups = family.listed().await?;
    groups.insert(directory_name(name));
    family.each(&groups, &|group| work(group.to_owned())).await
}

/// Whether the name is that of a keyed group, and of no plain group.
pub(in crate::cli) fn means_all_keys(network: &Network, name: &str) -> bool {
    !has_nodes(network, name) && is_keyed(network, name)
}

/// For a command on one group, refuses the bare name of a keyed group, and a key without a live host.
pub(in crate::cli) fn check_name(network: &Network, group: &str) -> anyhow::Result<()> {
    let family = split(group).map_or(group, |(family, _)| family);
    if has_nodes(network, group) || !is_keyed(network, family) {
        return Ok(());
    }
    let list = suggest("keyed list {}", &[family]);
    let group = printable(group);
    let family = printable(family);
    let problem = match group == family {
        true => format!("`{family}` is a keyed group, so name one key, as in `{family}/KEY`"),
        false => format!("the key `{group}` does not exist, or all its hosts are down"),
    };
    bail!("{problem}; {list} lists the keys")
}

/// Begins a line about `group`, if the given name stands for several groups.
pub(in crate::cli) fn prefix(given: &str, group: &str) -> String {
    match given == group {
        true => String::new(),
        false => format!("{}  ", printable(group)),
    }
}

/// Whether a live node holds a state of the group.
pub(in crate::cli) fn is_hosted(network: &Network, group: &str) -> bool {
    network
        .discovery()
        .catalog()
        .has_holder(GroupId::from_name(group))
}

fn has_nodes(network: &Network, group: &str) -> bool {
    let catalog = network.discovery().catalog();
    let id = GroupId::from_name(group);
    catalog.iter().any(|entry| entry.group(id).is_some())
}
