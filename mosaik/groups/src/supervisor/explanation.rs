//! Selects the [facts](super::facts) that `explain()` shows.

use mosaik_base::id::PeerNames;
use mosaik_net::discovery::Discovery;

use super::facts::GroupFacts;
use crate::{
    client::local_group::LocalGroup,
    common::{explanation::GroupExplanation, status::Phase},
};

/// Describes one group to the program that holds its handle.
pub fn of_handle(shared: &LocalGroup) -> GroupExplanation {
    let names = shared.discovery().map(Discovery::names).unwrap_or_default();
    GroupFacts::of_handle(shared).explain(names)
}

impl GroupFacts {
    pub fn explain(self, names: PeerNames) -> GroupExplanation {
        let is_over = matches!(self.status.phase, Phase::Ended(_) | Phase::Superseded);
        GroupExplanation {
            note: None,
            name: self.name,
            id: self.id,
            names,
            version: self.version,
            obstacle: self.obstacle.filter(|_| !is_over),
            status: self.status,
            layers: self.layers,
            tasks: self.tasks.failing.into_values().collect(),
        }
    }
}
