//! The workers that belong to a topic's shares although they are not connected.
//!
//! A worker is expected if it has lost its connection, or if its producer has closed. The node's next producer
//! of the topic begins the shares of these workers at once, so that no datum passes them by.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    discovery::Discovery,
    id::PeerId,
    rt::{self, Instant},
};

/// How long a worker is expected although the catalog does not list it. Its subscription may be faster than its entry.
const UNLISTED_FOR: Duration = Duration::from_secs(1);

/// The time at which each worker was last connected, by its share and node.
#[derive(Clone, Debug, Default)]
pub(super) struct ExpectedWorkers(BTreeMap<(String, PeerId), Instant>);

impl ExpectedWorkers {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The share of each worker.
    pub(super) fn shares(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(|(share, _)| share.as_str())
    }

    /// Adds a worker that has been connected until now.
    pub(super) fn insert(&mut self, share: &str, peer: PeerId) {
        self.0.insert((share.into(), peer), rt::now());
    }

    pub(super) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(super) fn remove(&mut self, share: &str, peer: PeerId) {
        self.0.remove(&(share.into(), peer));
    }

    pub(super) fn remove_share(&mut self, share: &str) {
        self.0.retain(|(other, _), _| other != share);
    }

    /// Removes the workers that have ended.
    pub(super) fn sweep(&mut self, topic: &str, discovery: &Discovery) {
        self.0.retain(|(share, peer), connected| {
            let own = Some(discovery.me()).filter(|me| me.peer() == *peer);
            let entry = own.or_else(|| discovery.catalog().get(peer));
            entry.is_some_and(|it| it.has_worker(topic, share))
                || connected.elapsed() < UNLISTED_FOR
        });
    }
}
