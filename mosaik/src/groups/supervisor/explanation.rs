//! Selects the [facts](super::facts) that `explain()` shows.

use super::facts::{GroupFacts, NodeFacts};
use crate::{
    discovery::Discovery,
    groups::{
        client::group_inner::GroupInner,
        common::status::{GroupExplanation, Phase},
    },
    id::PeerNames,
};

impl NodeFacts {
    /// Describes every group, in a form that other nodes may read.
    pub(crate) fn into_explanations(self) -> Vec<GroupExplanation> {
        // Online clients are left out, as they have nothing to report.
        let clients = self.clients.into_iter().filter(|it| !it.status.online);
        let explained = self.joined.into_iter().chain(clients);
        explained
            .map(|facts| render(facts, PeerNames::default()).without_task_errors())
            .collect()
    }
}

/// Describes one group to the program that holds its handle.
pub(crate) fn of_handle(shared: &GroupInner) -> GroupExplanation {
    let names = shared.discovery().map(Discovery::names).unwrap_or_default();
    render(GroupFacts::of_handle(shared), names)
}

fn render(facts: GroupFacts, names: PeerNames) -> GroupExplanation {
    let is_over = matches!(facts.status.phase, Phase::Ended(_) | Phase::Superseded);
    GroupExplanation {
        name: facts.name,
        id: facts.id,
        names,
        version: facts.version,
        obstacle: facts.obstacle.filter(|_| !is_over),
        status: facts.status,
        outboxes: facts.outboxes,
        topic: facts.topic,
        tasks: facts.tasks.failing.into_values().collect(),
    }
}
