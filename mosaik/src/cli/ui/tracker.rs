//! The recent statuses of each node, and the rates that follow from their counters.

use std::collections::{BTreeSet, VecDeque};

use mosaik_base::{
    compact::VecMap,
    id::{PeerId, PeerNames, keyed::family_of_directory},
    status::{Calls, Consumer, KeyedNames, Kind, Missing, Role, Status, line_name},
};
use serde::Serialize;

use crate::insight::{Node, Survey};

/// The number of statuses that a rate spans.
const WINDOW: usize = 4;

/// Remembers each node that is live or a voter, in the latest survey or in the survey before.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// Has the voters that died before the first survey.
    remembered: PeerNames,
    nodes: VecMap<PeerId, Known>,
    /// The live nodes and the voters of the latest survey.
    present: BTreeSet<PeerId>,
}

/// A node that has answered at least once.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// The name in the survey, which is unique.
    pub(super) name: String,
    /// The name that the node has given itself.
    pub(super) own_name: String,
    pub(super) program: String,
    /// The uptime in milliseconds and the readings of the last statuses, the oldest first.
    samples: VecDeque<(u64, Readings)>,
}

/// A node's relation to a topic, a service or a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verb {
    Produces,
    Consumes,
    Calls,
    Serves,
    /// Calls a group, without a replica.
    Uses,
    Replicates,
    /// Takes jobs from the group of a durable topic.
    Works,
    /// A group sends to another group through an outbox. No node has this relation.
    Sends,
}

/// The readings of a node, for each verb and the name of its object.
pub(super) type Readings = VecMap<(Verb, String), Reading>;

/// The state of all handles of one node that have the same verb and object.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    count: u64,
    /// Messages, calls or log entries per second.
    pub(super) rate: Option<f64>,
    /// The messages, calls or log entries that wait at this node.
    pub(super) lag: u64,
    pub(super) missing: Option<Missing>,
}

impl Tracker {
    /// Adds a survey, and gives its silent nodes their last known names.
    pub(super) fn update(&mut self, survey: &mut Survey) {
        let groups = survey.groups();
        let voters = groups.values().flat_map(|group| &group.voters);
        let mut present: BTreeSet<_> = voters.map(|voter| voter.peer).collect();
        present.extend(survey.nodes.iter().map(|node| node.peer));
        self.nodes
            .retain(|peer, _| present.contains(peer) || self.present.contains(peer));
        self.present = present;
        self.remembered = survey.names();
        for node in &mut survey.nodes {
            if let Some(status) = &node.status {
                let known = self.nodes.entry(node.peer).or_default();
                known.name.clone_from(&node.name);
                known.add(status);
            } else if let Some(known) = self.nodes.get(&node.peer) {
                node.name.clone_from(&known.name);
            }
        }
    }

    pub(super) fn known(&self, peer: PeerId) -> Option<&Known> {
        self.nodes.get(&peer)
    }

    /// The name of a known node, or else its short id.
    pub(super) fn name_of(&self, peer: PeerId) -> String {
        self.known(peer)
            .map_or_else(|| self.remembered.label(peer), |known| known.name.clone())
    }

    /// The name of the node with this short id.
    pub(super) fn label_of(&self, id: &str) -> Option<String> {
        match self.nodes.iter().find(|(peer, _)| peer.short() == id) {
            Some((_, known)) => Some(known.name.clone()),
            None => self.remembered.label_of(id),
        }
    }

    /// A silent node has empty readings, for the handles in its last status or else for its offers.
    pub(super) fn readings(&self, node: &Node) -> Readings {
        let last = self.known(node.peer).and_then(|known| known.samples.back());
        let mut keyed = KeyedNames::default();
        keyed.add_announced(&node.offers.groups, &node.offers.kinds);
        let keys: Vec<_> = match last {
            Some((_, readings)) if node.status.is_some() => return readings.clone(),
            Some((_, readings)) => readings.keys().cloned().collect(),
            None => [
                (Verb::Produces, &node.offers.produces),
                (Verb::Consumes, &node.offers.consumes),
                (Verb::Serves, &node.offers.services),
                (Verb::Replicates, &node.offers.groups),
            ]
            .into_iter()
            .flat_map(|(verb, names)| names.iter().map(move |name| (verb, name.clone())))
            .map(|(verb, name)| match verb {
                Verb::Replicates => (verb, hub_name(&keyed, &name)),
                _ => (verb, name),
            })
            .collect(),
        };
        let empty = |key| (key, Reading::default());
        keys.into_iter().map(empty).collect()
    }
}

impl Known {
    fn add(&mut self, status: &Status) {
        self.own_name.clone_from(&status.name);
        self.program.clone_from(&status.program);
        let now = status.uptime_ms;
        if self.samples.back().is_some_and(|(last, _)| *last > now) {
            // The node has restarted with the same key.
            self.samples.clear();
        }
        if self.samples.len() == WINDOW {
            self.samples.pop_front();
        }
        let mut readings = read(status);
        for (key, reading) in &mut readings {
            // A counter falls when its handle is replaced.
            reading.rate = self.samples.iter().find_map(|(then, before)| {
                let count = reading.count.checked_sub(before.get(key)?.count)?;
                (now > *then).then(|| count as f64 * 1000.0 / (now - then) as f64)
            });
        }
        self.samples.push_back((now, readings));
    }
}

impl Verb {
    /// The kind of the verb's object.
    pub(super) fn kind(self) -> Kind {
        match self {
            Self::Produces | Self::Consumes => Kind::Topic,
            Self::Calls | Self::Serves => Kind::Service,
            Self::Uses | Self::Replicates | Self::Works | Self::Sends => Kind::Group,
        }
    }

    /// Whether data flows from the node to the object.
    pub(super) fn sends(self) -> bool {
        matches!(self, Self::Produces | Self::Calls | Self::Uses)
    }

    /// Whether the object exists because of the node.
    pub(super) fn provides(self) -> bool {
        matches!(self, Self::Produces | Self::Serves | Self::Replicates)
    }
}

/// The name of a group's box. The keys and the directory of a keyed group share one box.
pub(super) fn hub_name(keyed: &KeyedNames, group: &str) -> String {
    let family = family_of_directory(group).filter(|family| keyed.families.contains(*family));
    family.map_or_else(|| keyed.line(group), line_name)
}

fn read(status: &Status) -> Readings {
    let mut readings = Readings::new();
    let mut add = |verb, name: &str, count: u64, lag: u64, missing: Option<&Missing>| {
        let reading = readings.entry((verb, name.to_owned())).or_default();
        reading.count = reading.count.saturating_add(count);
        reading.lag = reading.lag.max(lag);
        reading.missing = reading.missing.take().or_else(|| missing.cloned());
    };
    for producer in &status.producers {
        add(
            Verb::Produces,
            &producer.topic,
            producer.datums,
            0,
            producer.waits.as_ref(),
        );
    }
    for consumer in &status.consumers {
        let refused = consumer
            .channels
            .iter()
            .find_map(|channel| channel.missing.as_ref());
        let missing = consumer.waits.as_ref().or(refused);
        add(
            Verb::Consumes,
            &consumer.topic,
            consumer.datums,
            unread(consumer),
            missing,
        );
    }
    for client in &status.clients {
        let count = calls(&client.methods);
        add(
            Verb::Calls,
            &client.service,
            count,
            0,
            client.waits.as_ref(),
        );
    }
    for server in &status.servers {
        let count = calls(&server.methods);
        add(
            Verb::Serves,
            &server.service,
            count,
            server.queued as u64,
            None,
        );
    }
    let keyed = status.keyed_names();
    for group in status
        .lines()
        .filter(|group| hub_name(&keyed, &group.name) == group.name)
    {
        let (verb, count) = match group.role {
            Role::Client => (Verb::Uses, calls([&group.commands, &group.queries])),
            _ => (Verb::Replicates, group.applied.unwrap_or(0)),
        };
        add(verb, &group.name, count, group.behind, group.waits.as_ref());
        for worker in &group.workers {
            add(
                Verb::Works,
                &group.name,
                worker.datums,
                0,
                worker.waits.as_ref(),
            );
        }
    }
    readings
}

/// Estimates the messages that the program has not read, from their bytes and the mean size of a message.
fn unread(consumer: &Consumer) -> u64 {
    let bytes = consumer.channels.iter().map(|channel| channel.lag);
    let size = consumer.bytes.checked_div(consumer.datums).unwrap_or(0);
    bytes.fold(0, u64::saturating_add) / size.max(1)
}

fn calls<'a>(methods: impl IntoIterator<Item = &'a Calls>) -> u64 {
    let counts = methods
        .into_iter()
        .flat_map(|calls| calls.outcomes.values());
    counts.copied().fold(0, u64::saturating_add)
}
