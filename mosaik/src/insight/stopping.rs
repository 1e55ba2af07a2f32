//! Decides whether a node may stop. Only a node's own answer counts as evidence, so each doubt is a reason against.

use std::collections::{BTreeMap, BTreeSet};

use mosaik_base::{
    compact::VecMap,
    id::{PeerId, keyed},
    status::{Code, Group, Kind, Recent, Role, Server, Severity, Status, Voter, line_name},
};

use super::survey::{Node, Survey};

/// A voter that lacks more committed entries than this does not count. Under load, some entries are always in flight.
const MAX_LAG: u64 = 256;

/// One node's view of a group.
type View<'a> = (&'a Status, &'a Group);

impl Survey {
    /// The reasons why the node must not stop now. An empty list means that the node may stop.
    ///
    /// A node that has given no status always has a reason. The answer holds for one node at a time.
    pub fn needed_for(&self, peer: PeerId) -> Vec<String> {
        self.needs(|node| node.peer == peer)
            .remove(&peer)
            .unwrap_or_else(|| vec!["it is down or cut off, so its work is unknown".into()])
    }

    /// Like [`needed_for`](Self::needed_for), for many nodes at once.
    pub(crate) fn needs(&self, is_wanted: impl Fn(&Node) -> bool) -> BTreeMap<PeerId, Vec<String>> {
        let mut groups: VecMap<&str, Vec<View<'_>>> = VecMap::new();
        for (_, status) in self.statuses() {
            let held = status.groups.iter();
            for group in held.filter(|group| !matches!(group.role, Role::Client | Role::Ended)) {
                groups.entry(&group.name).or_default().push((status, group));
            }
        }
        let unfounded = Unfounded::of(self);
        groups.retain(|name, _| !unfounded.0.contains(*name));
        let keyed = self.keyed_names();
        let reasons = |node: &Node| {
            if let Some(silence) = &node.silence {
                return vec![format!("its work is unknown, because {silence}")];
            }
            let mut alike: VecMap<_, Vec<&str>> = VecMap::new();
            for (name, views) in &groups {
                let why =
                    objection(views, node.peer, &unfounded).or_else(|| rollback(views, node.peer));
                if let Some(why) = why {
                    alike.entry((keyed.line(name), why)).or_default().push(name);
                }
            }
            let groups = alike.iter().map(|((_, why), names)| match names.len() - 1 {
                0 => format!("group `{}` {why}", names[0]),
                more => format!("group `{}`, like {more} more key(s), {why}", names[0]),
            });
            let servers = node.status.iter().flat_map(|status| &status.servers);
            let services =
                servers.filter_map(|server| service_objection(self, node.peer, server, &unfounded));
            groups.chain(services).collect()
        };
        let wanted = self.nodes.iter().filter(|node| is_wanted(node));
        wanted.map(|node| (node.peer, reasons(node))).collect()
    }
}

/// The names of the groups whose members all wait for further founders.
///
/// A release that adds a group leaves it in this state until enough nodes are replaced. Such a group has nothing to lose,
/// and only the rest of the deployment can found it. So it must not keep any node from stopping.
struct Unfounded(BTreeSet<String>);

impl Unfounded {
    fn of(survey: &Survey) -> Self {
        let groups = survey.statuses().flat_map(|(_, status)| &status.groups);
        let members = groups.filter(|group| group.role != Role::Client);
        // No release adds a key. A member of a key that waits is replacing a lost one.
        let (waiting, others): (Vec<_>, Vec<_>) =
            members.partition(|group| group.awaits_founders && group.is_key != Some(true));
        // These include the members that have stopped, which may hold data.
        let founded: BTreeSet<_> = others.iter().map(|group| &group.name).collect();
        let mut names = BTreeSet::new();
        for group in waiting {
            if !founded.contains(&group.name) {
                names.insert(group.name.clone());
                // A host that waits for its key directory reports that under the name of all its keys.
                names.extend(keyed::family_of_directory(&group.name).map(line_name));
            }
        }
        Self(names)
    }

    /// Whether the node is ready, or would be without these groups.
    fn is_otherwise_ready(&self, status: &Status) -> bool {
        let problems = status.health.problems.iter();
        let mut blocking = problems
            .filter(|problem| problem.blocks_readiness)
            .peekable();
        if blocking.peek().is_none() {
            return status.health.is_ready;
        }
        blocking.all(|problem| {
            problem.subject.kind == Kind::Group && self.0.contains(&problem.subject.name)
        })
    }
}

/// Why a service needs the peer's server.
fn service_objection(
    survey: &Survey,
    peer: PeerId,
    own: &Server,
    unfounded: &Unfounded,
) -> Option<String> {
    let name = &own.service;
    let others = survey.statuses().filter(|(node, status)| {
        node.peer != peer
            && node.offers.services.contains(name)
            && unfounded.is_otherwise_ready(status)
            && serves(survey, status, name)
    });
    let others: Vec<_> = others.collect();
    if others.is_empty() {
        return Some(format!("service `{name}` has no other server that works"));
    }
    let is_served = |method: &str| {
        let mut servers = others.iter().flat_map(|(_, status)| &status.servers);
        servers.any(|server| {
            server.service == *name && server.methods.iter().any(|calls| calls.method == method)
        })
    };
    // A deployment may remove a method that no running client has called.
    let is_called = |method: &str| {
        let clients = survey
            .statuses()
            .filter(|(node, _)| node.peer != peer)
            .flat_map(|(_, status)| &status.clients);
        let mut calls = clients
            .filter(|client| client.service == *name)
            .flat_map(|client| &client.methods);
        calls.any(|calls| calls.method == method && calls.latency.count() > 0)
    };
    let mut methods = own.methods.iter().map(|calls| &calls.method);
    let only = methods.find(|method| !is_served(method) && is_called(method))?;
    Some(format!(
        "method `{name}.{only}` has no other server that works"
    ))
}

/// Whether neither the server nor any client sees one of its methods fail.
fn serves(survey: &Survey, server: &Status, service: &str) -> bool {
    let own = server
        .servers
        .iter()
        .filter(|server| server.service == service);
    let clients = survey.statuses().flat_map(|(_, status)| &status.clients);
    let clients = clients.filter(|client| client.service == service);
    let mut recent = own
        .flat_map(|server| &server.recent)
        .chain(clients.flat_map(|client| &client.recent));
    let fails =
        |recent: &Recent| recent.has_last_failed || recent.severity == Some(Severity::Fault);
    !recent.any(|recent| recent.server == server.peer && fails(recent))
}

/// Why a group needs the peer, as the rest of a sentence.
fn objection(views: &[View<'_>], peer: PeerId, unfounded: &Unfounded) -> Option<&'static str> {
    let own = view_of(views, peer).map(|(_, group)| group);
    let groups = views.iter().map(|(_, group)| *group);
    // A voter that has just started may not have joined yet.
    if own.is_none() && !groups.clone().any(|group| votes(group, peer)) {
        return None;
    }
    let mut leaders = groups.clone().filter(|group| group.role == Role::Leader);
    let Some(led) = leaders.next() else {
        return Some("has no leader that answers and has a quorum");
    };
    if leaders.next().is_some() {
        return Some("has several leaders");
    }
    // Such a member serves nobody, and a restart with the sealing build is the remedy. Any other may have the only copy.
    if groups.clone().any(|group| group.differs) && !own.is_some_and(|own| own.differs) {
        return Some(
            "has a member that cannot reproduce an entry, so first restart or repair that member",
        );
    }
    if led.is_changing
        || own.is_some_and(|own| !own.voters.is_empty() && !has_same_voters(own, led))
    {
        return Some("is changing its members");
    }
    // A learner or a drained node may have the last copy too.
    let lacks = |(status, group): &View<'_>| {
        group.is_incomplete && status.peer != peer && votes(led, status.peer)
    };
    // Two members with full disks must not wait for each other.
    let complete = views.iter().filter(|(status, group)| {
        group.is_online && !group.is_incomplete && votes(led, status.peer)
    });
    let may_give_way =
        own.is_some_and(|own| own.is_incomplete) && complete.count() > led.voters.len() / 2;
    if views.iter().any(lacks) && !may_give_way {
        return Some("has another voter that still lacks segments");
    }
    if !votes(led, peer) {
        // The second voter is needed as soon as it is promoted.
        let may_be_next =
            own.is_some_and(|own| own.role != Role::Observer) && led.voters.len() == 1;
        return may_be_next.then_some("may be about to make this node its second voter");
    }
    if led.voters.len() == 1 {
        return Some("has no other voter");
    }
    (!keeps_quorum(views, led, peer, unfounded)).then_some("needs this node for its quorum")
}

/// Objects if the peer's working replica would not start with the newer program.
fn rollback(views: &[View<'_>], peer: PeerId) -> Option<&'static str> {
    let is_online = view_of(views, peer).is_some_and(|(_, group)| group.is_online);
    let has_retired_items = views.iter().any(|(status, group)| {
        status.health.problems.iter().any(|problem| {
            problem.code == Code::SwitchFailed
                && problem.severity == Severity::Fault
                && problem.subject.name == group.name
        })
    });
    (is_online && has_retired_items)
        .then_some("has items in a retired collection, so stop this node only to roll it back")
}

/// Whether a majority of the voters works without the peer. `led` is the leader's view.
fn keeps_quorum(views: &[View<'_>], led: &Group, peer: PeerId, unfounded: &Unfounded) -> bool {
    let counted = led.voters.iter().filter(|voter| voter.missing.is_none());
    let others = counted.clone().filter(|voter| voter.peer != peer);
    let working: Vec<_> = others
        .filter_map(|voter| {
            view_of(views, voter.peer).filter(|view| works(*view, voter, led, unfounded))
        })
        .collect();
    // The peer may be the only voter that reaches all others.
    let is_cut = |voter: &Voter| voter.missing.is_some() && view_of(&working, voter.peer).is_some();
    let linked = working
        .iter()
        .filter(|(_, group)| !group.voters.iter().any(is_cut));
    // During a change of the voters, the leader's `spare` covers both majorities.
    let lost = counted.count() - linked.count();
    led.spare.is_some_and(|spare| lost <= spare)
}

/// A leader notices a failure only after a while, so the voter must agree. A node that stops or drains is not ready.
fn works((status, own): View<'_>, voter: &Voter, led: &Group, unfounded: &Unfounded) -> bool {
    let has_log = own.role == Role::Leader || voter.behind.is_some_and(|behind| behind <= MAX_LAG);
    unfounded.is_otherwise_ready(status)
        && own.is_online
        && has_log
        && !own.is_catching_up
        && matches!(own.role, Role::Leader | Role::Voter)
        && (own.leader, own.term) == (led.leader, led.term)
        && has_same_voters(own, led)
}

fn view_of<'a>(views: &[View<'a>], peer: PeerId) -> Option<View<'a>> {
    views
        .iter()
        .copied()
        .find(|(status, _)| status.peer == peer)
}

fn votes(group: &Group, peer: PeerId) -> bool {
    group.voters.iter().any(|voter| voter.peer == peer)
}

fn has_same_voters(a: &Group, b: &Group) -> bool {
    let peer = |voter: &Voter| voter.peer;
    a.voters.iter().map(peer).eq(b.voters.iter().map(peer))
}
