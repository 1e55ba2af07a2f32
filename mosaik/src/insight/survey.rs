//! The statuses of all nodes of a network, and what follows from them together.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::{
    id::PeerId,
    status::{Group, Kind, Problem, Role, Status, Subject, peer_text},
};

/// The statuses of all live nodes, returned by [`Network::survey`](crate::Network::survey).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Survey {
    /// The nodes, sorted by name and id.
    pub nodes: Vec<Node>,
}

/// One node in a [`Survey`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Node {
    /// The node's id.
    #[serde(with = "peer_text")]
    pub peer: PeerId,
    /// The node's name. Its short id is appended if several nodes have the name, and stands alone if the name is unknown.
    pub name: String,
    /// The node's version of mosaik, as the catalog has it.
    pub software: String,
    /// What the catalog says about the node. A silent node has this too.
    pub offers: Offers,
    /// The node's report, unless it is silent.
    pub status: Option<Status>,
    /// Why the node has given no report.
    pub silence: Option<Silence>,
}

/// The names that a node announces in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Offers {
    /// The topics that it produces.
    pub produces: Vec<String>,
    /// The topics that it consumes.
    pub consumes: Vec<String>,
    /// The services that it serves.
    pub services: Vec<String>,
    /// The groups that it takes part in.
    pub groups: Vec<String>,
}

/// Why a node has given no report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Silence {
    /// The node runs a version without reports. That is no problem.
    #[error("its version of mosaik gives no status")]
    OldVersion,
    /// The node is overloaded, cut off or dead.
    #[error("it does not answer in time")]
    TimedOut,
    /// The request failed for the given reason.
    #[error("it gives no status: {0}")]
    Failed(String),
}

/// A problem, with the nodes that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The problem. Its cause calls nodes by their names.
    #[serde(flatten)]
    pub problem: Problem,
    /// The nodes that report the problem, or the silent node.
    #[serde(with = "peer_text")]
    pub nodes: Vec<PeerId>,
}

impl Survey {
    /// The nodes that have answered, with their reports.
    pub fn statuses(&self) -> impl Iterator<Item = (&Node, &Status)> {
        (self.nodes.iter()).filter_map(|node| Some((node, node.status.as_ref()?)))
    }

    /// The name of a node, or its short id if it is not in the survey.
    pub fn name_of(&self, peer: PeerId) -> String {
        let node = self.nodes.iter().find(|node| node.peer == peer);
        node.map_or_else(|| peer.short(), |node| node.name.clone())
    }

    /// The problems of all nodes, the faults first. A problem that several nodes report appears once.
    pub fn problems(&self) -> Vec<Finding> {
        let mut found: BTreeMap<Problem, Vec<PeerId>> = BTreeMap::new();
        for node in &self.nodes {
            let reported = node.status.iter().flat_map(|it| it.health.problems.clone());
            for problem in reported.chain(node.silence_problem()) {
                found.entry(problem).or_default().push(node.peer);
            }
        }
        let names: Vec<_> = self
            .statuses()
            .map(|(node, _)| (node.peer.short(), &node.name))
            .collect();
        let finding = |(mut problem, nodes): (Problem, _)| {
            for (id, name) in &names {
                if problem.cause.contains(id) {
                    problem.cause = problem.cause.replace(id, name);
                }
            }
            Finding { problem, nodes }
        };
        found.into_iter().map(finding).collect()
    }

    /// The best view of each group: that of the latest leader, or else that of the most advanced member.
    pub fn groups(&self) -> BTreeMap<&str, &Group> {
        let weight = |group: &Group| {
            let leads = group.term.filter(|_| group.role == Role::Leader);
            (
                leads,
                !group.voters.is_empty(),
                group.is_online,
                group.applied,
            )
        };
        let mut best: BTreeMap<&str, &Group> = BTreeMap::new();
        for group in self.statuses().flat_map(|(_, status)| &status.groups) {
            let known = best.entry(&group.name).or_insert(group);
            if weight(group) > weight(known) {
                *known = group;
            }
        }
        best
    }

    /// What would fail if the node stopped now. An empty list means that the node may stop.
    pub fn needed_for(&self, peer: PeerId) -> Vec<String> {
        let Some(node) = self.nodes.iter().find(|node| node.peer == peer) else {
            return Vec::new();
        };
        let groups = self.groups();
        let mut reasons = Vec::new();
        for name in &node.offers.groups {
            match groups
                .get(name.as_str())
                .filter(|group| !group.voters.is_empty())
            {
                Some(group) if self.keeps_quorum(group, peer) => {}
                Some(_) => reasons.push(format!("group `{name}` needs this node for its quorum")),
                None => reasons.push(format!("the voters of group `{name}` are unknown")),
            }
        }
        for name in &node.offers.services {
            let mut others = self
                .nodes
                .iter()
                .filter(|it| it.peer != peer && it.is_alive());
            if !others.any(|other| other.offers.services.contains(name)) {
                reasons.push(format!("service `{name}` has no other server"));
            }
        }
        reasons
    }

    /// Whether the group has a majority of working voters without the peer, or the peer does not vote.
    fn keeps_quorum(&self, group: &Group, peer: PeerId) -> bool {
        // A leader notices a dead voter only after a while, so the voter must have answered too.
        let works = |peer| {
            self.nodes
                .iter()
                .any(|it| it.peer == peer && it.works_in(&group.name))
        };
        let others = group.voters.iter().filter(|voter| voter.peer != peer);
        let working = others
            .clone()
            .filter(|it| it.missing.is_none() && works(it.peer));
        others.count() == group.voters.len() || working.count() > group.voters.len() / 2
    }
}

impl Node {
    /// Whether the node has answered, or runs a version that cannot answer.
    pub fn is_alive(&self) -> bool {
        matches!(self.silence, None | Some(Silence::OldVersion))
    }

    fn works_in(&self, group: &str) -> bool {
        match &self.status {
            Some(status) => status
                .groups
                .iter()
                .any(|it| it.name == group && it.is_online),
            None => self.is_alive(),
        }
    }

    fn silence_problem(&self) -> Option<Problem> {
        let silence = self.silence.as_ref().filter(|_| !self.is_alive())?;
        let node = Subject::new(Kind::Node, &self.name);
        Some(node.fault(
            silence.to_string(),
            "check its process, its load and its network",
        ))
    }
}
