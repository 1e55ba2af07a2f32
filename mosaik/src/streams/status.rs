//! The part of a node's status that describes producers and consumers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
};

use super::{
    consumer::receive_queue::ReceiveQueue,
    info::{ChannelInfo, ChannelState, ShareInfo},
    producer::{channels::Blocker, topic_producer::TopicProducer},
};
use crate::{
    id::PeerId,
    status::{Channel, Consumer, Missing, Obstacle, Producer, Share},
};

/// The producers and consumers of a node.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) producers: BTreeMap<String, Producer>,
    pub(crate) consumers: BTreeMap<(String, Option<String>), Consumer>,
    /// The topics for which this node has refused a handle of its own program, each with the reason.
    pub(crate) refused: Vec<(String, String)>,
    /// The peers with which a subscription uses TCP.
    pub(crate) over_tcp: BTreeSet<PeerId>,
}

impl Report {
    /// Adds a producer. Of several producers of one topic, the first gives the counters.
    pub(super) fn add_producer(&mut self, producer: &TopicProducer, waits: Option<Missing>) {
        let (topic, state) = (&producer.topic().name, producer.state());
        let (infos, blocker, slowest) = (state.infos(), state.held_back_by(), state.slowest());
        self.note_tcp(&infos);
        let channel = |info: ChannelInfo| Channel {
            peer: info.peer,
            is_connected: info.state == ChannelState::Connected,
            missing: info.state.missing(info.peer, Obstacle::Other),
            datums: info.datums,
            lag: info.lag,
            holds_back: blocker == Some(Blocker::Ring) && slowest.contains(&info.peer),
            behind_ms: 0,
        };
        let all = self
            .producers
            .entry(topic.clone())
            .or_insert_with(|| Producer {
                topic: topic.clone(),
                datums: state.ring.next(),
                bytes: state.pushed_bytes,
                waits,
                ..Producer::default()
            });
        all.channels.extend(infos.into_iter().map(channel));
        for info in state.shares.infos() {
            match all.shares.iter_mut().find(|share| share.name == info.name) {
                Some(known) => known.open += info.open,
                None => all.shares.push(share(info)),
            }
        }
        if let Some(fullest) = all.shares.iter_mut().max_by_key(|share| share.open) {
            fullest.holds_back |= blocker == Some(Blocker::Share);
        }
    }

    pub(super) fn add_consumer(&mut self, queue: &ReceiveQueue, waits: Option<Missing>) {
        self.note_tcp(&queue.channels());
        let (topic, share) = (queue.topic().name.clone(), queue.share().map(str::to_owned));
        let all = self
            .consumers
            .entry((topic.clone(), share.clone()))
            .or_insert_with(|| Consumer {
                topic,
                share,
                datums: queue.totals.received.datums(),
                bytes: queue.totals.received.bytes(),
                missed: queue.totals.missed.load(Ordering::Relaxed),
                ..Consumer::default()
            });
        all.waits = all.waits.take().or(waits);
        all.channels.extend(queue.report());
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
        holds_back: false,
    }
}
