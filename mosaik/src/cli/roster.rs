//! The nodes that `mosaik ui` and `mosaik top` know, which include those that have vanished.
//!
//! The catalog drops a dead node within seconds, and later surveys know nothing of it. A picture of those surveys alone
//! would look better with each crash, so the roster keeps every node that has not said goodbye.

use std::collections::BTreeSet;

use futures::FutureExt as _;
use mosaik_base::{compact::VecMap, id::PeerId};
use mosaik_net::discovery::{DepartReason, Event, Events};
use tokio::task::coop::unconstrained;

use crate::{
    insight::{Node, Silence, Survey},
    network::Network,
};

/// How long a vanished node stays listed, in milliseconds: ten minutes.
pub(super) const KEPT_MS: u64 = 600_000;

#[derive(Debug, Default)]
pub(super) struct Roster {
    nodes: VecMap<PeerId, Listed>,
}

/// All times are those of surveys, in milliseconds since 1970.
#[derive(Debug)]
struct Listed {
    /// The node as a survey shows it while it is silent.
    silent: Node,
    joined_at: u64,
    /// The time of the last survey that had the node.
    surveyed_at: u64,
    answer: Option<Answer>,
    /// Whether the latest survey lacks the node.
    is_absent: bool,
    has_said_goodbye: bool,
    /// Whether the node has taken the place of a vanished one, which it can do only once.
    is_successor: bool,
}

/// A node's last answer.
#[derive(Debug)]
struct Answer {
    at: u64,
    /// The name that the node has given itself, without the id that makes it unique.
    own_name: String,
}

impl Roster {
    /// Adds a survey and the goodbyes that have arrived since the survey before. Returns the nodes that have left in good order.
    pub(super) fn update(&mut self, survey: &Survey, goodbyes: &[PeerId], at: u64) -> Vec<PeerId> {
        for listed in self.nodes.values_mut() {
            listed.is_absent = true;
        }
        for node in &survey.nodes {
            self.add(node, at);
        }
        // A node may have answered this survey just before its goodbye, which then counts at the next survey.
        for peer in goodbyes {
            if let Some(listed) = self.nodes.get_mut(peer) {
                listed.has_said_goodbye = true;
            }
        }
        let mut left = Vec::new();
        self.nodes.retain(|peer, listed| {
            if listed.is_absent && listed.has_said_goodbye {
                left.push(*peer);
                return false;
            }
            // A total outage keeps its last nodes for as long as it lasts.
            survey.nodes.is_empty() || at.saturating_sub(listed.surveyed_at) < KEPT_MS
        });
        self.forget_replaced();
        left
    }

    /// Like [`update`](Self::update), but returns the survey with the vanished nodes as silent ones.
    pub(super) fn complete(&mut self, survey: &Survey, goodbyes: &[PeerId], at: u64) -> Survey {
        self.update(survey, goodbyes, at);
        let mut complete = survey.clone();
        complete.nodes.extend(self.vanished().cloned());
        tell_names_apart(&mut complete.nodes, survey.nodes.len());
        complete
    }

    /// The nodes that have left the catalog without a goodbye, in the form of silent nodes.
    pub(super) fn vanished(&self) -> impl Iterator<Item = &Node> {
        let absent = self.nodes.values().filter(|listed| listed.is_absent);
        absent.map(|listed| &listed.silent)
    }

    pub(super) fn has_vanished(&self, peer: PeerId) -> bool {
        self.nodes.get(&peer).is_some_and(|listed| listed.is_absent)
    }

    /// The time of the last survey that the node has answered.
    pub(super) fn answered_at(&self, peer: PeerId) -> Option<u64> {
        Some(self.nodes.get(&peer)?.answer.as_ref()?.at)
    }

    fn add(&mut self, node: &Node, at: u64) {
        let silent = Node {
            peer: node.peer,
            name: node.name.clone(),
            software: node.software.clone(),
            offers: node.offers.clone(),
            status: None,
            silence: Some(Silence::TimedOut),
        };
        let listed = self.nodes.entry(node.peer).or_insert_with(|| Listed {
            silent: silent.clone(),
            joined_at: at,
            surveyed_at: at,
            answer: None,
            is_absent: false,
            has_said_goodbye: false,
            is_successor: false,
        });
        listed.silent = silent;
        listed.surveyed_at = at;
        listed.is_absent = false;
        listed.has_said_goodbye = false;
        if let Some(status) = &node.status {
            let own_name = status.name.clone();
            listed.answer = Some(Answer { at, own_name });
        }
    }

    /// A node without a data directory restarts with a new id. Its former self is then no longer missed.
    fn forget_replaced(&mut self) {
        let vanished: Vec<_> = self.vanished().map(|node| node.peer).collect();
        for peer in vanished {
            let former = &self.nodes[&peer];
            let found = self.nodes.values().find(|listed| listed.replaces(former));
            let successor = found.map(|listed| listed.silent.peer);
            if let Some(successor) = successor.and_then(|peer| self.nodes.get_mut(&peer)) {
                successor.is_successor = true;
                self.nodes.remove(&peer);
            }
        }
    }
}

impl Listed {
    /// The name alone is not enough, because all commands on one host have the same default name.
    fn replaces(&self, former: &Self) -> bool {
        let Some(own) = &self.answer else {
            return false;
        };
        let Some(last) = &former.answer else {
            return false;
        };
        !self.is_absent
            && !self.is_successor
            && self.joined_at > last.at
            && own.own_name == last.own_name
            && self.silent.offers == former.silent.offers
    }
}

/// Reads all waiting events, and returns the peers that have announced their departure.
pub(super) fn take_goodbyes(
    network: &Network,
    events: &mut Events,
    survey: &Survey,
) -> Vec<PeerId> {
    let mut peers = Vec::new();
    while let Some(Some(event)) = unconstrained(events.next()).now_or_never() {
        if let Event::Departed {
            peer,
            reason: DepartReason::Left,
        } = event
        {
            peers.push(peer);
        }
    }
    if survey.nodes.is_empty() {
        // A survey omits the other commands once no node is left beside them. They have not vanished.
        let catalog = network.discovery().catalog();
        peers.extend(catalog.iter().map(|entry| entry.peer()));
    }
    peers
}

/// A survey's names are unique only among its own nodes. Adds the id to each later node whose name is taken.
pub(super) fn tell_names_apart(nodes: &mut [Node], surveyed: usize) {
    let mut taken = BTreeSet::new();
    for (index, node) in nodes.iter_mut().enumerate() {
        if !taken.insert(node.name.clone()) && index >= surveyed {
            node.name = format!("{}#{}", node.name, node.peer.short());
        }
    }
}
