//! Finds out whether the topic of `mosaik pub` or `mosaik sub` is durable, and if so, gets the secret of its group.
//!
//! Unless an option says that the topic is durable, both subcommands start on a volatile topic. They change over if a
//! durable topic of that name appears in the catalog.

use std::{cell::Cell, pin::pin};

use anyhow::ensure;
use clap::{Args, FromArgMatches as _};
use mosaik_base::id::GroupId;
use mosaik_net::discovery::Catalog;

use crate::{
    cli::{
        node,
        output::note,
        secrets::{GROUP_KEY_TIP, GroupKey, removed},
        variables::{Credential, doubts, without_blanks},
    },
    dynamic::Client,
    network::{Network, values::read_secret},
    topics::{backup::is_topic, operator::GROUP_PREFIX},
};

pub(super) const HEADING: &str = "Durable topics";

#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = HEADING, arg = removed("group-key", GROUP_KEY_TIP))]
pub(super) struct TopicAccess {
    /// Never use a volatile topic of this name; all options of this section imply that
    #[arg(long)]
    durable: bool,
    /// File with the key of the topic's group; by default the key comes from `MOSAIK_GROUP_KEY` or `MOSAIK_GROUP_KEY_FILE`
    #[arg(long, value_name = "FILE", value_parser = Credential(read_secret))]
    group_key_file: Option<String>,
}

impl TopicAccess {
    /// Waits for a node that stores the topic.
    pub(super) async fn client(&self, network: &Network, topic: &str) -> anyhow::Result<Client> {
        let key = match &self.group_key_file {
            Some(key) => Some(key.clone()),
            None => key_of_variables()?,
        };
        node::wait(
            network,
            format!("a node that stores `{topic}`"),
            stored(network, topic),
        )
        .await;
        Ok(Client::new(network).key(key.as_deref()))
    }
}

/// Runs `volatile`, the subcommand's work for a volatile topic. Cancels it and returns `None` if the topic turns out to
/// be durable, so that the caller can start again on the durable topic.
///
/// `volatile` sets the flag in its argument before it reads input or prints a message. From then on, a durable topic
/// causes an error, because changing over would hide that the earlier messages were not stored.
pub(in crate::cli) async fn unless_durable<T>(
    network: &Network,
    topic: &str,
    volatile: impl AsyncFnOnce(&Cell<bool>) -> anyhow::Result<T>,
) -> anyhow::Result<Option<T>> {
    let has_begun = Cell::new(false);
    let mut volatile = pin!(volatile(&has_begun));
    let mut catalogs = network.discovery().watch();
    loop {
        let catalog = tokio::select! {
            biased;
            Some(catalog) = catalogs.next() => catalog,
            end = &mut volatile => return end.map(Some),
        };
        // `volatile` is not polled during this check. Otherwise it could report success although nothing was stored.
        if is_stored(network, &catalog, topic).await {
            break;
        }
    }
    ensure!(
        !has_begun.get(),
        "a durable topic `{topic}` has appeared; the messages so far went through a volatile topic, and are not stored"
    );
    note(format_args!("`{topic}` is a durable topic"));
    Ok(None)
}

/// Waits until the catalog shows a node that stores the topic.
async fn stored(network: &Network, topic: &str) {
    let mut catalogs = network.discovery().watch();
    while let Some(catalog) = catalogs.next().await {
        if is_stored(network, &catalog, topic).await {
            return;
        }
    }
    std::future::pending().await
}

/// Whether a node announces the group of this durable topic. Any group can have such a name, so its members are asked.
/// If none answers, the group counts as a topic unless it is announced as a plain group.
async fn is_stored(network: &Network, catalog: &Catalog, topic: &str) -> bool {
    let group = format!("{GROUP_PREFIX}{topic}");
    let id = GroupId::from_name(&group);
    catalog.iter().any(|entry| entry.group(id).is_some())
        && Box::pin(is_topic(network.groups(), &group)).await != Some(false)
}

/// Reads the group's secret from the environment. This happens only once the topic is known to be durable, so that a
/// mistake in the variables does not affect a volatile topic.
fn key_of_variables() -> Result<Option<String>, clap::Error> {
    let mut command = without_blanks(GroupKey::augment_args(clap::Command::new("mosaik")));
    let matches = command.try_get_matches_from_mut(["mosaik"])?;
    for doubt in doubts(&command, &matches)? {
        note(format_args!("warning: {doubt}"));
    }
    Ok(GroupKey::from_arg_matches(&matches)?
        .get()
        .map(str::to_owned))
}
