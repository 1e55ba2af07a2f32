//! The statuses of all nodes of a network, and what follows from them together.

use std::collections::BTreeMap;

use mosaik_base::{
    compact::{VecMap, VecSet},
    id::{GroupKind, Labeller, PeerId, PeerNames},
    status::{
        Alert, Code, Group, KeyedNames, Kind, Problem, Role, Severity, Status, Subject, Voter,
        peer_text,
    },
};
use serde::Serialize;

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
    /// The kind of each of `groups`.
    #[serde(skip)]
    pub(crate) kinds: Vec<Option<GroupKind>>,
}

/// Why a node has given no report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Silence {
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
        let own = self
            .statuses()
            .map(|(_, status)| (status.peer, &*status.name));
        let remembered = self.statuses().flat_map(|(_, status)| &status.names);
        // A node may have restarted under another name.
        let answering: VecSet<_> = self.statuses().map(|(node, _)| node.peer).collect();
        let remembered = remembered.filter(move |named| !answering.contains(&named.peer));
        own.chain(remembered.map(|named| (named.peer, &*named.name)))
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
    /// So does a kind of problem that more than three keys of a keyed group have.
    pub fn problems(&self) -> Vec<Finding> {
        self.problems_with(&|_| None)
    }

    /// Like [`problems`](Self::problems). `fallback` names the peers that no node remembers.
    pub(crate) fn problems_with(&self, fallback: Labeller<'_>) -> Vec<Finding> {
        let mut found: BTreeMap<Problem, Vec<PeerId>> = BTreeMap::new();
        for node in &self.nodes {
            let own = node
                .status
                .iter()
                .flat_map(|status| status.health.problems.clone());
            let own = own.filter(|problem| !self.follows_from_disks(node, problem));
            for problem in own.chain(node.silence_problem()) {
                found.entry(problem).or_default().push(node.peer);
            }
        }
        let keyed = self.keyed_names();
        let has_failed_disk = self
            .statuses()
            .any(|(_, status)| status.health.raises(Alert::DiskFailed));
        // With working disks, an offline key that no host reports is just being created.
        let is_new = |group: &Group| {
            !group.is_online && !has_failed_disk && keyed.family(&group.name).is_some()
        };
        for group in self.groups().into_values().filter(|group| !is_new(group)) {
            if let Some(fault) = self.unreported(group, &found) {
                let holders = self
                    .nodes
                    .iter()
                    .filter(|node| node.group(&group.name).is_some());
                found.insert(fault, holders.map(|node| node.peer).collect());
            }
        }
        let names: VecMap<_, _> = self
            .statuses()
            .map(|(node, _)| (node.peer.short(), node.name.clone()))
            .collect();
        let remembered = self.names();
        let finding = |(mut problem, nodes): (Problem, _)| {
            problem.name_peers(&|id| {
                let known = names.get(id).cloned().or_else(|| remembered.label_of(id));
                known.or_else(|| fallback(id))
            });
            Finding { problem, nodes }
        };
        fold(&keyed, found).into_iter().map(finding).collect()
    }

    pub(crate) fn keyed_names(&self) -> KeyedNames {
        let mut names = KeyedNames::of(self.statuses().flat_map(|(_, status)| &status.keyed));
        for node in self.nodes.iter().filter(|node| !node.is_alive()) {
            names.add_announced(&node.offers.groups, &node.offers.kinds);
        }
        names.without_plain(self.statuses().flat_map(|(_, status)| &status.groups))
    }

    /// Like [`groups`](Self::groups), but with one line for all keys of a keyed group.
    #[cfg(feature = "cli")]
    pub(crate) fn lines(&self) -> VecMap<String, Group> {
        let names = self.keyed_names();
        let mut lines = VecMap::new();
        for mut line in names.families.iter().map(|family| Group::line(family)) {
            let mut views = self.statuses().flat_map(|(_, status)| &status.keyed);
            line.is_online = views.any(|view| view.name == line.name && view.role != Role::Client);
            lines.insert(line.name.clone(), line);
        }
        for (name, group) in self.groups() {
            match lines.get_mut(&names.line(name)) {
                Some(line) => {
                    line.add_key(group);
                    let lags = group.voters.iter().filter_map(|voter| voter.behind);
                    line.behind = lags.fold(line.behind, u64::max);
                    // A key without voters may be just being created.
                    line.is_online &= group.is_online || group.voters.is_empty();
                }
                None => _ = lines.insert(name.to_owned(), group.clone()),
            }
        }
        lines
    }

    /// The best view of each group: that of the latest leader, or else that of the most advanced member.
    pub fn groups(&self) -> BTreeMap<&str, &Group> {
        let weight = |group: &Group| {
            let leads = match group.role {
                Role::Leader => group.term,
                _ => None,
            };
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

    /// The leader in a member's view, unless that leader is gone and the member is offline.
    #[cfg(feature = "cli")]
    pub(crate) fn leader_of(&self, group: &Group) -> Option<PeerId> {
        (group.leader)
            .filter(|peer| group.is_online || self.nodes.iter().any(|node| node.peer == *peer))
    }

    /// The number of voters that a member's view counts as working, and that are alive in this survey.
    pub(crate) fn working_voters(&self, group: &Group) -> usize {
        let is_alive = |peer| {
            self.nodes
                .iter()
                .any(|node| node.peer == peer && node.is_alive())
        };
        let voters = group.voters.iter();
        voters
            .filter(|voter| voter.missing.is_none() && is_alive(voter.peer))
            .count()
    }

    /// Whether a node's problem only says that voters are missing, and each of those voters reports its failed disk.
    fn follows_from_disks(&self, node: &Node, problem: &Problem) -> bool {
        let has_failed = |voter: &Voter| {
            let mut statuses = self.statuses();
            statuses.any(|(_, status)| {
                status.peer == voter.peer && status.health.raises(Alert::DiskFailed)
            })
        };
        let voters = node
            .group(&problem.subject.name)
            .into_iter()
            .flat_map(|group| &group.voters);
        let mut missing = voters.filter(|voter| voter.missing.is_some()).peekable();
        matches!(problem.alert, Alert::NoVoterToSpare | Alert::VoterMissing)
            && missing.peek().is_some()
            && missing.all(has_failed)
    }

    /// The fault of a group that does not work, if no member reports that.
    fn unreported(
        &self,
        group: &Group,
        reported: &BTreeMap<Problem, Vec<PeerId>>,
    ) -> Option<Problem> {
        let subject = Subject::new(Kind::Group, &group.name);
        let fault = if group.is_online {
            // The members notice the loss of their quorum only after a while.
            let working = self.working_voters(group);
            let all = group.voters.len();
            let cause = format!("no quorum: only {working} of {all} voters answer");
            (all > 0 && working <= all / 2)
                .then(|| subject.fault(Code::NoQuorum, cause, "bring the missing voters back"))
        } else {
            // A member whose disk has failed reports only its disk.
            let is_known = (reported.keys())
                .any(|problem| problem.subject == subject && problem.severity == Severity::Fault);
            (!is_known).then(|| {
                subject.fault(
                    Code::GroupOffline,
                    "no member is online",
                    "see the problems of its nodes",
                )
            })
        };
        Some(fault?.raising(Alert::GroupOffline))
    }
}

fn fold(
    names: &KeyedNames,
    found: BTreeMap<Problem, Vec<PeerId>>,
) -> BTreeMap<Problem, Vec<PeerId>> {
    let mut found = Vec::from_iter(found);
    names.fold(found.iter_mut().map(|(problem, _)| problem));
    let mut folded: BTreeMap<Problem, Vec<PeerId>> = BTreeMap::new();
    for (problem, mut nodes) in found {
        let known = folded.entry(problem).or_default();
        nodes.retain(|peer| !known.contains(peer));
        known.extend(nodes);
    }
    folded
}

impl Node {
    /// Whether the node has answered.
    pub fn is_alive(&self) -> bool {
        self.silence.is_none()
    }

    /// The node's own view of a group.
    pub(crate) fn group(&self, name: &str) -> Option<&Group> {
        let groups = &self.status.as_ref()?.groups;
        groups.get(
            groups
                .binary_search_by(|group| group.name.as_str().cmp(name))
                .ok()?,
        )
    }

    fn silence_problem(&self) -> Option<Problem> {
        let silence = self.silence.as_ref()?;
        let node = Subject::new(Kind::Node, &self.name);
        Some(node.fault(
            Code::NodeSilent,
            silence.to_string(),
            "check its process, its load and its network",
        ))
    }
}
