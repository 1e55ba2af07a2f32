//! Gathers the state of producers and consumers, from which `explanation` and `status` are rendered.

use std::sync::atomic::Ordering;

use mosaik_base::{
    id::PeerId,
    status::{Channel, Missing},
};

use super::{
    consumer::receive_queue::ReceiveQueue,
    info::{ChannelInfo, ShareInfo},
    node::{Node, Refused},
    producer::{channels::Blocker, topic_producer::TopicProducer},
};

/// A snapshot of all handles of a node, or of one handle.
#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    /// The live producers come before the closed producers.
    pub(super) producers: Vec<ProducerFacts>,
    pub(super) consumers: Vec<ConsumerFacts>,
    pub(super) refusals: Vec<Refused>,
    /// The topic and the reason for each refused handle that still exists.
    pub(super) refused_handles: Vec<(String, String)>,
    /// Why the latest topics are not announced.
    pub(super) unannounced: Option<String>,
}

impl Facts {
    pub(super) fn of_node(node: &Node) -> Self {
        let mut producers = node.producers();
        let consumers = node.consumers();
        producers.retain(|producer| {
            !(producer.is_closing() && producer.is_empty() && producer.keeps_opening())
        });
        let producers = producers
            .iter()
            .map(|producer| ProducerFacts::new(node, producer));
        let consumers = consumers
            .iter()
            .map(|(queue, _)| ConsumerFacts::new(node, queue));
        Self {
            producers: producers.collect(),
            consumers: consumers.collect(),
            refusals: node.refusals(),
            refused_handles: node.refused_handles(),
            unannounced: node.unannounced(),
        }
    }

    pub(super) fn of_producer(node: &Node, producer: &TopicProducer) -> Self {
        Self {
            producers: vec![ProducerFacts::new(node, producer)],
            refusals: Vec::from_iter(node.refusal_on(&producer.topic().name)),
            ..Self::default()
        }
    }

    pub(super) fn of_consumer(node: &Node, queue: &ReceiveQueue) -> Self {
        Self {
            consumers: vec![ConsumerFacts::new(node, queue)],
            ..Self::default()
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct ProducerFacts {
    pub(super) topic: String,
    pub(super) is_json: bool,
    pub(super) waits: Option<Missing>,
    pub(super) online_when: usize,
    pub(super) is_online: bool,
    pub(super) is_closing: bool,
    pub(super) is_fenced: bool,
    pub(super) datums: u64,
    pub(super) bytes: u64,
    pub(super) dropped_keys: u64,
    pub(super) held_back_by: Option<Blocker>,
    /// The consumers that are furthest behind.
    pub(super) slowest: Vec<PeerId>,
    pub(super) shares: Vec<ShareInfo>,
    pub(super) channels: Vec<ChannelInfo>,
}

impl ProducerFacts {
    fn new(node: &Node, producer: &TopicProducer) -> Self {
        // These reads take locks of their own, so they come before the producer's lock.
        let waits = node.why_producer_waits(producer);
        let is_online = producer.status().borrow().online;
        let is_closing = producer.is_closing();
        let is_fenced = producer.is_fenced();
        let topic = producer.topic();
        let state = producer.state();
        Self {
            topic: topic.name.clone(),
            is_json: topic.is_json(),
            waits,
            online_when: topic.options.online_when,
            is_online,
            is_closing,
            is_fenced,
            datums: state.ring.next(),
            bytes: state.pushed_bytes,
            dropped_keys: state.dropped_keys(),
            held_back_by: state.held_back_by(),
            slowest: state.slowest(),
            shares: state.shares.infos(),
            channels: state.infos(),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct ConsumerFacts {
    pub(super) topic: String,
    pub(super) share: Option<String>,
    pub(super) is_json: bool,
    pub(super) waits: Option<Missing>,
    /// Why a recent message could not be decoded.
    pub(super) undecodable: Option<String>,
    pub(super) is_closed: bool,
    /// The greatest known fencing token, and the number of messages that were dropped for a smaller one.
    pub(super) fenced: (u64, u64),
    /// Like `bytes` and `missed`, a total of all consumers of this topic and share.
    pub(super) datums: u64,
    pub(super) bytes: u64,
    pub(super) missed: u64,
    pub(super) channels: Vec<ChannelInfo>,
    /// The channels that have not ended or have unread messages, with their obstacles and delays.
    pub(super) active_channels: Vec<Channel>,
}

impl ConsumerFacts {
    fn new(node: &Node, queue: &ReceiveQueue) -> Self {
        let topic = queue.topic();
        let totals = &queue.totals;
        Self {
            topic: topic.name.clone(),
            share: queue.share().map(Into::into),
            is_json: topic.is_json(),
            waits: node.why_consumer_waits(queue),
            undecodable: queue.undecodable.current(),
            is_closed: queue.is_closed(),
            fenced: (queue.fence(), queue.fenced()),
            datums: totals.received.datums(),
            bytes: totals.received.bytes(),
            missed: totals.missed.load(Ordering::Relaxed),
            channels: queue.channels(),
            active_channels: queue.report(),
        }
    }
}
