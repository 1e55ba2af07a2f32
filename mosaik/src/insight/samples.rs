//! Made-up statuses for tests.

#![cfg(any(test, fuzzing))]

use mosaik_base::id::PeerId;

use super::{Channel, Group, Health, Node, Offers, Producer, Role, Status, Voter};

pub(crate) fn peer(number: u8) -> PeerId {
    PeerId::from_bytes([number; 32])
}

/// A ready node that has run for a second, after `edit` has changed its status.
pub(crate) fn node(number: u8, edit: impl FnOnce(&mut Status)) -> Node {
    let mut status = Status {
        peer: peer(number),
        name: format!("node-{number}"),
        program: "sample".into(),
        version: "0.1.2".into(),
        network: "0123abcd".into(),
        tags: Vec::new(),
        zone: None,
        uptime_ms: 1000,
        health: Health {
            is_ready: true,
            problems: Vec::new(),
            non_exhaustive: (),
        },
        peers: 0,
        producers: Vec::new(),
        consumers: Vec::new(),
        servers: Vec::new(),
        clients: Vec::new(),
        groups: Vec::new(),
        keyed: Vec::new(),
        links: Vec::new(),
        disk: None,
        names: Vec::new(),
        panics: Vec::new(),
        non_exhaustive: (),
    };
    edit(&mut status);
    Node {
        peer: status.peer,
        name: status.name.clone(),
        software: "mosaik/0.1.2".into(),
        offers: Offers {
            produces: status
                .producers
                .iter()
                .map(|producer| producer.topic.clone())
                .collect(),
            groups: status
                .groups
                .iter()
                .map(|group| group.name.clone())
                .collect(),
            ..Offers::default()
        },
        status: Some(status),
        silence: None,
    }
}

/// A producer with one consumer.
pub(crate) fn producer(topic: &str, datums: u64, lag: u64) -> Producer {
    let channel = Channel {
        peer: peer(9),
        is_connected: true,
        missing: None,
        datums,
        lag,
        holds_back: false,
        behind_ms: 0,
        non_exhaustive: (),
    };
    Producer {
        topic: topic.into(),
        datums,
        channels: vec![channel],
        ..Producer::default()
    }
}

/// A member's view of the group `bank`, which the nodes 1 to 3 vote in and node 1 leads.
pub(crate) fn bank(me: u8) -> Group {
    let voter = |number| Voter {
        peer: peer(number),
        missing: None,
        behind: (me == 1).then_some(0),
        non_exhaustive: (),
    };
    Group {
        name: "bank".into(),
        role: if me == 1 { Role::Leader } else { Role::Voter },
        is_online: true,
        leader: Some(peer(1)),
        term: Some(1),
        voters: [1, 2, 3].map(voter).into(),
        spare: Some(1),
        ..Group::default()
    }
}
