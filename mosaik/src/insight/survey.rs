//! The statuses of all nodes of a network, and what follows from them together.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::{
    id::{PeerId, PeerNames},
    status::{Group, Kind, Problem, Role, Status, Subject, Voter, peer_text},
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
    /// The node's offers in the catalog. A silent node has them too.
    pub offers: Offers,
    /// The node's report, unless it is silent.
    pub status: Option<Status>,
    /// Why the node has given no report.
    pub silence: Option<Silence>,
}

/// The names that a node announces in the catalog. Each list is sorted.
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

    /// The name of a node. A node outside the survey is `name#id` if another node remembers it, or else its short id.
    pub fn name_of(&self, peer: PeerId) -> String {
        let node = self.nodes.iter().find(|node| node.peer == peer);
        node.map_or_else(|| self.names().label(peer), |node| node.name.clone())
    }

    /// The nodes' own names, and then the names that they remember. A peer can appear several times.
    pub(crate) fn reported_names(&self) -> impl Iterator<Item = (PeerId, &str)> {
        let own = self.statuses().map(|(_, it)| (it.peer, &*it.name));
        let remembered = self.statuses().flat_map(|(_, it)| &it.names);
        // A node may have restarted under another name.
        let answering: crate::compact::VecSet<_> = self.statuses().map(|(it, _)| it.peer).collect();
        let remembered = remembered.filter(move |it| !answering.contains(&it.peer));
        own.chain(remembered.map(|it| (it.peer, &*it.name)))
    }

    pub(crate) fn names(&self) -> PeerNames {
        let mut names = PeerNames::default();
        for (peer, name) in self.reported_names() {
            if names.get(peer).is_none() {
                names.insert(peer, name);
            }
        }
        names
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
        for group in self.groups().into_values().filter(|it| it.is_online) {
            // The members notice the loss of their quorum only after a while.
            let (working, all) = (self.working_voters(group), group.voters.len());
            if all > 0 && working <= all / 2 {
                let cause = format!("no quorum: only {working} of {all} voters answer");
                let fault = Subject::new(Kind::Group, &group.name)
                    .fault(cause, "bring the missing voters back");
                let holders = self
                    .nodes
                    .iter()
                    .filter(|it| it.group(&group.name).is_some());
                found.insert(fault, holders.map(|node| node.peer).collect());
            }
        }
        let names: Vec<_> = self
            .statuses()
            .map(|(node, _)| (node.peer.short(), &node.name))
            .collect();
        let remembered = self.names();
        let finding = |(mut problem, nodes): (Problem, _)| {
            for (id, name) in &names {
                if problem.cause.contains(id) {
                    problem.cause = problem.cause.replace(id, name);
                }
            }
            problem.cause = remembered.apply(&problem.cause);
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

    /// The number of voters that a member's view counts as working, and that are alive in this survey.
    pub(crate) fn working_voters(&self, group: &Group) -> usize {
        let is_alive = |peer| self.nodes.iter().any(|it| it.peer == peer && it.is_alive());
        let voters = group.voters.iter();
        voters
            .filter(|it| it.missing.is_none() && is_alive(it.peer))
            .count()
    }

    /// The reasons why the node must not stop now. An empty list means that the node may stop.
    pub fn needed_for(&self, peer: PeerId) -> Vec<String> {
        self.needs(|node| node.peer == peer)
            .remove(&peer)
            .unwrap_or_default()
    }

    /// Like [`needed_for`](Self::needed_for), for many nodes at once.
    pub(crate) fn needs(&self, is_wanted: impl Fn(&Node) -> bool) -> BTreeMap<PeerId, Vec<String>> {
        let best = self.groups();
        let nodes: BTreeMap<_, _> = self.nodes.iter().map(|node| (node.peer, node)).collect();
        let reasons = |node: &Node| {
            let own = node.status.iter().flat_map(|status| &status.groups);
            let own = own.filter(|group| !matches!(group.role, Role::Client | Role::Ended));
            let names: BTreeSet<_> = node
                .offers
                .groups
                .iter()
                .chain(own.map(|it| &it.name))
                .collect();
            let groups = names.into_iter().filter_map(|name| {
                // The node's own view counts too, because the node may hold another charter than the best view.
                let views = best
                    .get(name.as_str())
                    .copied()
                    .into_iter()
                    .chain(node.group(name));
                let mut views = views.filter(|view| !view.voters.is_empty()).peekable();
                if views.peek().is_none() {
                    return Some(format!("the voters of group `{name}` are unknown"));
                }
                let is_needed = views.any(|view| !keeps_quorum(view, node.peer, &nodes));
                is_needed.then(|| format!("group `{name}` needs this node for its quorum"))
            });
            let services = node.offers.services.iter().filter(|name| {
                let mut others = self
                    .nodes
                    .iter()
                    .filter(|it| it.peer != node.peer && it.is_alive());
                !others.any(|other| other.offers.services.contains(name))
            });
            groups
                .chain(services.map(|name| format!("service `{name}` has no other server")))
                .collect()
        };
        let wanted = self.nodes.iter().filter(|node| is_wanted(node));
        wanted.map(|node| (node.peer, reasons(node))).collect()
    }
}

/// Whether the group has a majority of working voters without the peer, or the peer does not vote.
fn keeps_quorum(group: &Group, peer: PeerId, nodes: &BTreeMap<PeerId, &Node>) -> bool {
    let Some(own) = group.voters.iter().find(|voter| voter.peer == peer) else {
        return true;
    };
    // A leader notices a dead voter only after a while, so the voter must have answered too.
    let works = |voter: &&Voter| {
        voter.missing.is_none()
            && nodes
                .get(&voter.peer)
                .is_some_and(|it| it.works_in(&group.name))
    };
    let others = group
        .voters
        .iter()
        .filter(|voter| voter.peer != peer)
        .filter(works);
    // While the voters change, only `spare` covers both the old and the new majority.
    let is_last = own.missing.is_none() && group.spare == Some(0);
    !is_last && others.count() > group.voters.len() / 2
}

impl Node {
    /// Whether the node has answered, or runs a version that cannot answer.
    pub fn is_alive(&self) -> bool {
        matches!(self.silence, None | Some(Silence::OldVersion))
    }

    /// The node's own view of a group.
    pub(crate) fn group(&self, name: &str) -> Option<&Group> {
        let groups = &self.status.as_ref()?.groups;
        groups.get(
            groups
                .binary_search_by(|it| it.name.as_str().cmp(name))
                .ok()?,
        )
    }

    fn works_in(&self, group: &str) -> bool {
        match self.status {
            Some(_) => self.group(group).is_some_and(|it| it.is_online),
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
