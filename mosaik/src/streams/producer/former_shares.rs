//! The shares of closed producers.
//!
//! The node's next producer of a topic begins these shares at once, so that no datum passes their workers by. Its
//! `flush` also reports the abandoned jobs that no earlier `flush` has reported.

use std::collections::BTreeMap;

use tracing::warn;

use super::{shares::Inheritance, topic_producer::TopicProducer};
use crate::rt::{self, Instant};

/// Maximum number of topics whose shares are kept. The topic that was closed first gives way.
const MAX_TOPICS: usize = 16_384;

/// The shares by the topic's name.
#[derive(Debug, Default)]
pub(crate) struct FormerShares(BTreeMap<String, Kept>);

#[derive(Debug)]
struct Kept {
    shares: Inheritance,
    /// The epoch of the closed producer.
    epoch: u64,
    closed: Instant,
}

impl FormerShares {
    /// Keeps the shares of the topic's last live producer. Close that producer first, so that no further share begins.
    pub(crate) fn keep(&mut self, producer: &TopicProducer) {
        let kept = Kept {
            shares: producer.state().shares.inheritance(),
            epoch: producer.epoch(),
            closed: rt::now(),
        };
        if kept.shares.is_empty() {
            return;
        }
        self.0.insert(producer.topic().name.clone(), kept);
        if self.0.len() > MAX_TOPICS
            && let Some((topic, _)) = self.0.iter().min_by_key(|(_, kept)| kept.closed)
        {
            warn!(topic, "the node forgets the shares of a closed producer");
            self.0.remove(&topic.clone());
        }
    }

    /// Forgets a share that was removed from a closed producer, unless a later producer has taken the shares.
    pub(crate) fn forget(&mut self, producer: &TopicProducer, share: &str) {
        let kept = self.0.get_mut(&producer.topic().name);
        if let Some(kept) = kept.filter(|kept| kept.epoch == producer.epoch()) {
            kept.shares.names.retain(|name| name != share);
        }
    }

    /// Takes a topic's shares for its new producer.
    pub(crate) fn take(&mut self, topic: &str) -> Inheritance {
        self.0
            .remove(topic)
            .map(|kept| kept.shares)
            .unwrap_or_default()
    }
}
