//! The workers that belong to a topic's shares although they are not connected.
//!
//! A worker is expected if it has lost its connection, or if its producer has closed. The node's next producer
//! of the topic begins the shares of these workers at once, so that no datum passes them by.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    discovery::{Discovery, Entry},
    id::{PeerId, TopicId},
    rt::{self, Instant},
};

/// How long a worker is expected although the catalog does not list it. Its subscription may be faster than its entry.
const UNLISTED_FOR: Duration = Duration::from_secs(1);

/// The workers by their share and node.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExpectedWorkers(BTreeMap<(String, PeerId), Worker>);

#[derive(Clone, Debug)]
struct Worker {
    last_connected: Instant,
    /// The incarnation of the worker's node.
    boot: u64,
}

impl ExpectedWorkers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The share of each worker.
    pub(crate) fn shares(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(|(share, _)| share.as_str())
    }

    /// Adds a worker that has been connected until now.
    pub(crate) fn insert(&mut self, share: &str, peer: PeerId, boot: u64) {
        let worker = Worker {
            last_connected: rt::now(),
            boot,
        };
        self.0.insert((share.into(), peer), worker);
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(crate) fn remove(&mut self, share: &str, peer: PeerId) {
        self.0.remove(&(share.into(), peer));
    }

    pub(super) fn remove_share(&mut self, share: &str) {
        self.0.retain(|(other, _), _| other != share);
    }

    /// Removes the workers of a node that has left in good order.
    pub(crate) fn remove_peer(&mut self, peer: PeerId) {
        self.0.retain(|(_, other), _| *other != peer);
    }

    /// Removes the workers that have ended. Returns the share of each worker that was lost with its node.
    pub(crate) fn sweep(&mut self, topic: &str, discovery: &Discovery) -> Vec<String> {
        let mut lost = Vec::new();
        self.0.retain(|(share, peer), worker| {
            let own = Some(discovery.me()).filter(|me| me.peer() == *peer);
            let entry = own.or_else(|| discovery.catalog().get(peer));
            let boot = entry.as_ref().map(Entry::boot);
            let is_expected = entry.is_some_and(|it| may_have_worker(&it, topic, share))
                || worker.last_connected.elapsed() < UNLISTED_FOR;
            if !is_expected && boot != Some(worker.boot) {
                lost.push(share.clone());
            }
            is_expected
        });
        lost
    }
}

/// A node of version 0.1.1 announces a worker as a plain consumer.
fn may_have_worker(entry: &Entry, topic: &str, share: &str) -> bool {
    entry.has_worker(topic, share)
        || entry.is_before_0_1_2() && entry.consumes(TopicId::from_name(topic)).is_some()
}
