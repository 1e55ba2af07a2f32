//! Adds the names of nodes to the output of commands.
//!
//! Operators know their nodes by name, but reports and errors hold only ids. A subcommand that has
//! the id looks it up in [`known`] while it writes its output. Errors and notes are the exception:
//! many arrive from other nodes as finished text, so [`Sentence::decode`] has to find the ids in them.

use std::{sync::OnceLock, time::Duration};

use anyhow::Context as _;
use mosaik_base::{
    id::{PeerNames, Sentence},
    rt,
};
use mosaik_net::discovery::Discovery;

use super::signal::End;
use crate::{
    groups::GroupReport,
    network::{Builder, Network},
};

/// How long a node may take to give the names that it remembers.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// The command's node. An error is printed after that node has stopped.
static NODE: OnceLock<Discovery> = OnceLock::new();

/// Starts the node of a command. Other nodes do not store its address.
pub(super) async fn start(mut builder: Builder) -> anyhow::Result<Network> {
    builder.is_command = true;
    let network = builder.build().await.context("cannot start a node")?;
    // Simulated commands share a process, and one seed must not depend on another.
    if !rt::is_simulated() {
        NODE.get_or_init(|| network.discovery().clone());
    }
    #[cfg(feature = "sim")]
    super::console::with(|attached| {
        attached.node.get_or_init(|| network.discovery().clone());
    });
    Ok(network)
}

/// Returns the names that the command's node has learned so far, or none before that node starts.
pub(super) fn known() -> PeerNames {
    #[cfg(feature = "sim")]
    if let Some(names) = super::console::with(|attached| attached.node.get().map(Discovery::names))
    {
        return names.unwrap_or_default();
    }
    NODE.get().map(Discovery::names).unwrap_or_default()
}

/// Asks for the names of the members that the catalog does not name, such as dead voters.
pub(super) async fn learn_members(network: &Network, reports: &[GroupReport]) {
    let names = known();
    let mut members = reports
        .iter()
        .flat_map(GroupReport::answers)
        .flat_map(|answer| &answer.members);
    if members.any(|member| names.get(member.peer).is_none()) {
        network.survey(ANSWER_TIME).await;
    }
}

/// Asks for the names of the unknown nodes that a command's error mentions.
pub(super) async fn learn_blamed(network: &Network, end: &anyhow::Result<End>) {
    let Err(error) = end else {
        return;
    };
    let message = Sentence::decode(&format!("{error:#}"));
    let mentions_unknown_node = known().mentioned(&message).contains(&None);
    if mentions_unknown_node {
        network.survey(ANSWER_TIME).await;
    }
}

/// Ends each line with the names of the nodes that it mentions. Scripts search the sentences, so those stay.
pub(super) fn after_lines(text: &str) -> String {
    let names = known();
    let lines = text.split('\n').map(|line| names.append_to(line));
    lines.collect::<Vec<_>>().join("\n")
}
