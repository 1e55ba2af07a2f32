//! The part of a node's status that describes producers and consumers.

use std::collections::{BTreeMap, BTreeSet};

use mosaik_base::{
    id::PeerId,
    status::{Channel, Consumer, Obstacle, Producer, Share},
};

use super::{
    facts::{ConsumerFacts, Facts, ProducerFacts},
    info::{ChannelInfo, ChannelState, ShareInfo},
    producer::channels::Blocker,
};

/// The producers and consumers of a node.
#[derive(Debug, Default)]
pub struct Report {
    pub producers: BTreeMap<String, Producer>,
    pub consumers: BTreeMap<(String, Option<String>), Consumer>,
    /// The topics for which this node has refused a handle of its own program, each with the reason.
    pub refused: Vec<(String, String)>,
    /// The peers with which a subscription uses TCP.
    pub over_tcp: BTreeSet<PeerId>,
}

impl Report {
    pub(super) fn new(facts: Facts) -> Self {
        let mut report = Self {
            refused: facts.refused_handles,
            ..Self::default()
        };
        for producer in facts.producers {
            report.add_producer(producer);
        }
        for consumer in facts
            .consumers
            .into_iter()
            .filter(|consumer| !consumer.is_closed)
        {
            report.add_consumer(consumer);
        }
        report
    }

    /// Adds a producer. Of several producers of one topic, the first gives the counters.
    fn add_producer(&mut self, producer: ProducerFacts) {
        let blocker = producer.held_back_by;
        let slowest = producer.slowest;
        self.note_tcp(&producer.channels);
        let channel = |info: ChannelInfo| Channel {
            peer: info.peer,
            is_connected: info.state == ChannelState::Connected,
            missing: info.state.missing(info.peer, Obstacle::Other),
            datums: info.datums,
            lag: info.lag,
            holds_back: blocker == Some(Blocker::Ring) && slowest.contains(&info.peer),
            behind_ms: 0,
            non_exhaustive: (),
        };
        let all = self
            .producers
            .entry(producer.topic.clone())
            .or_insert_with(|| Producer {
                topic: producer.topic,
                datums: producer.datums,
                bytes: producer.bytes,
                waits: producer.waits,
                ..Producer::default()
            });
        all.channels
            .extend(producer.channels.into_iter().map(channel));
        for info in producer.shares {
            match all.shares.iter_mut().find(|share| share.name == info.name) {
                Some(known) => {
                    known.open += info.open;
                    known.failing_keys += info.failing_keys;
                    known.blocked += info.blocked;
                    known.is_full_of_failures |= info.is_full_of_failures;
                    known.failure = known.failure.take().or(info.failure);
                }
                None => all.shares.push(share(info)),
            }
        }
        let beside_reserve = |share: &&mut Share| match share.is_full_of_failures {
            true => share.open,
            false => share
                .open
                .saturating_sub(share.failing_keys + share.blocked),
        };
        if let Some(fullest) = all.shares.iter_mut().max_by_key(beside_reserve) {
            fullest.holds_back |= blocker == Some(Blocker::Share);
        }
    }

    fn add_consumer(&mut self, consumer: ConsumerFacts) {
        self.note_tcp(&consumer.channels);
        let topic = consumer.topic;
        let share = consumer.share;
        let all = self
            .consumers
            .entry((topic.clone(), share.clone()))
            .or_insert_with(|| Consumer {
                topic,
                share,
                datums: consumer.datums,
                bytes: consumer.bytes,
                missed: consumer.missed,
                ..Consumer::default()
            });
        all.waits = all.waits.take().or(consumer.waits);
        all.undecodable = all.undecodable.take().or(consumer.undecodable);
        all.channels.extend(consumer.active_channels);
    }

    fn note_tcp(&mut self, channels: &[ChannelInfo]) {
        let over_tcp = channels.iter().filter(|channel| channel.is_tcp);
        self.over_tcp.extend(over_tcp.map(|channel| channel.peer));
    }
}

fn share(info: ShareInfo) -> Share {
    Share {
        name: info.name,
        workers: info.workers,
        failing_workers: info.failing_workers,
        is_unattended: info.is_unattended,
        open: info.open,
        abandoned: info.abandoned,
        failing_keys: info.failing_keys,
        blocked: info.blocked,
        failure: info.failure,
        is_full_of_failures: info.is_full_of_failures,
        // Once its sends fail, no writer waits that could show the cause.
        holds_back: info.is_unattended && info.is_full,
        non_exhaustive: (),
    }
}
