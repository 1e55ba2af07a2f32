//! Selects the [facts](super::facts) that `explain()` shows.

use super::facts::GroupFacts;
use crate::{
    discovery::Discovery,
    groups::{
        client::local_group::LocalGroup,
        common::{explanation::GroupExplanation, status::Phase},
    },
    id::PeerNames,
};

/// Describes one group to the program that holds its handle.
pub(crate) fn of_handle(shared: &LocalGroup) -> GroupExplanation {
    let names = shared.discovery().map(Discovery::names).unwrap_or_default();
    GroupFacts::of_handle(shared).explain(names)
}

impl GroupFacts {
    pub(crate) fn explain(self, names: PeerNames) -> GroupExplanation {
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
