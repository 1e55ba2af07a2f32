//! The node of a command that only looks at a network, and the names by which users call other nodes.

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use futures::future::OptionFuture;
use mosaik_base::{compact::Order as _, id::PeerId};
use mosaik_net::discovery::WATCHER;

use super::{
    admission,
    args::{NetworkName, Node},
    names,
    output::printable,
    peers::settled,
    signal::{End, Interrupt},
};
use crate::{
    insight::{self, Survey},
    network::{Builder, Network},
};

/// The shortest beginning of an id that stands for a node.
pub(super) const MIN_PREFIX: usize = 4;

#[derive(Debug, Args)]
pub(super) struct Watcher {
    #[command(flatten)]
    network: NetworkName,
    #[command(flatten)]
    node: Node,
}

impl Watcher {
    /// Configures a node that surveys leave out.
    pub(super) fn builder(&self) -> anyhow::Result<Builder> {
        Ok(super::node::builder(self.network(), &self.node, 0)?.tags([WATCHER]))
    }

    pub(super) fn network(&self) -> &str {
        &self.network.name
    }

    pub(super) fn verbosity(&self) -> u8 {
        self.node.verbose
    }
}

/// Starts a node and does the work. The node holds no data, so it does not wait for silent peers when it stops.
pub(super) async fn with(
    builder: Builder,
    interrupt: &Interrupt,
    work: impl AsyncFnOnce(&Network) -> anyhow::Result<End>,
) -> anyhow::Result<End> {
    let has_secret = builder.has_secret();
    let network = names::start(builder).await?;
    tokio::select! {
        biased;
        () = interrupt.raised() => Ok(End::Interrupted),
        end = admission::explained(&network, has_secret, Box::pin(work(&network))) => end,
    }
}

/// Waits for discovery, and asks each node for its status as soon as the node is found.
pub(super) async fn first_survey(network: &Network, limit: Duration) -> Survey {
    let survey = insight::survey(network.insight(), limit, Box::pin(settled(network))).await;
    unless_only_commands(network, survey)
}

fn unless_only_commands(network: &Network, mut survey: Survey) -> Survey {
    if network.discovery().catalog().lacks_participants() {
        // Other commands alone would pass for a healthy network.
        survey.nodes.clear();
    }
    survey
}

/// Asks all nodes for their status. A node that has not answered within `limit` counts as silent.
pub(super) async fn survey(network: &Network, limit: Duration) -> Survey {
    unless_only_commands(network, network.survey(limit).await)
}

/// Finds the node that has this name, id or beginning of an id. A full id needs no live node.
pub(super) async fn resolve(
    network: &Network,
    given: &str,
    limit: Duration,
) -> anyhow::Result<PeerId> {
    if let Ok(peer) = given.parse() {
        return Ok(peer);
    }
    find(&first_survey(network, limit).await, given)
}

/// Like [`resolve`], for an option that may be absent.
pub(super) async fn resolve_any(
    network: &Network,
    given: Option<&str>,
    limit: Duration,
) -> anyhow::Result<Option<PeerId>> {
    OptionFuture::from(given.map(|given| resolve(network, given, limit)))
        .await
        .transpose()
}

/// Like [`resolve`], but refuses the name of a live node that a dead voter of `group` may have too, as after a lost volume.
pub(super) async fn resolve_member(
    network: &Network,
    group: &str,
    given: &str,
    limit: Duration,
) -> anyhow::Result<PeerId> {
    if let Ok(peer) = given.parse() {
        return Ok(peer);
    }
    let survey = first_survey(network, limit).await;
    let peer = find(&survey, given)?;
    let names = survey.names();
    let mut found = vec![peer];
    if survey.statuses().any(|(_, status)| status.name == given) {
        let voters = survey
            .groups()
            .remove(group)
            .into_iter()
            .flat_map(|group| &group.voters);
        let is_dead = |peer: &PeerId| {
            !survey
                .nodes
                .iter()
                .any(|node| node.peer == *peer && node.is_alive())
        };
        let dead = voters.map(|voter| voter.peer).filter(is_dead);
        found.extend(dead.filter(|peer| names.get(*peer).is_none_or(|name| name == given)));
    }
    only(&survey, given, found)
}

/// Also finds dead members, unless a live node has their name. Refuses a text that fits several nodes.
pub(super) fn find(survey: &Survey, given: &str) -> anyhow::Result<PeerId> {
    let mut named = with_name(survey, given);
    if named.iter().any(|peer| answers(survey, *peer)) {
        named.retain(|peer| answers(survey, *peer));
    }
    only(survey, given, [named, with_id(survey, given)].concat())
}

fn answers(survey: &Survey, peer: PeerId) -> bool {
    survey.statuses().any(|(node, _)| node.peer == peer)
}

fn with_name(survey: &Survey, given: &str) -> Vec<PeerId> {
    let listed = survey.nodes.iter().map(|node| (node.peer, &*node.name));
    let fits = |&(peer, name): &(PeerId, &str)| {
        let id = format!("#{}", peer.short());
        name.trim_end_matches(&id) == given.trim_end_matches(&id)
    };
    listed
        .chain(survey.reported_names())
        .filter(fits)
        .map(|(peer, _)| peer)
        .collect()
}

fn with_id(survey: &Survey, given: &str) -> Vec<PeerId> {
    let groups = survey.statuses().flat_map(|(_, status)| &status.groups);
    let voters = groups
        .flat_map(|group| &group.voters)
        .map(|voter| voter.peer);
    let known = survey.nodes.iter().map(|node| node.peer).chain(voters);
    let prefix = given.to_ascii_lowercase();
    known
        .chain(survey.reported_names().map(|(peer, _)| peer))
        .filter(|peer| prefix.len() >= MIN_PREFIX && peer.to_string().starts_with(&prefix))
        .collect()
}

fn only(survey: &Survey, given: &str, mut found: Vec<PeerId>) -> anyhow::Result<PeerId> {
    found.order();
    found.dedup();
    let given = printable(given);
    match found[..] {
        [peer] => Ok(peer),
        [] => bail!(
            "no node that answers is called `{given}`, and no dead member: give a name, or at least {MIN_PREFIX} digits \
             of an id, as `mosaik status` prints them"
        ),
        _ => {
            let describe = |peer: &PeerId| match answers(survey, *peer) {
                true => peer.short(),
                false => format!("{} (does not answer)", peer.short()),
            };
            let ids: Vec<_> = found.iter().map(describe).collect();
            bail!(
                "`{given}` fits several nodes: give one of {}",
                ids.join(", ")
            )
        }
    }
}
