//! The shares of closed producers.
//!
//! The node's next producer of a topic begins these shares at once, so that no datum passes their workers by.

use std::collections::BTreeMap;

use tracing::warn;

use super::topic_producer::TopicProducer;
use crate::rt::{self, Instant};

/// Maximum number of topics whose shares are kept. The topic that was closed first gives way.
const MAX_TOPICS: usize = 16_384;

/// The names of the shares and the time of closing, by the topic's name.
#[derive(Debug, Default)]
pub(crate) struct FormerShares(BTreeMap<String, (Vec<String>, Instant)>);

impl FormerShares {
    /// Keeps the shares of a producer that is no longer the topic's live producer.
    pub(crate) fn keep(&mut self, producer: &TopicProducer) {
        let shares = producer.state().shares.names();
        if shares.is_empty() {
            return;
        }
        (self.0).insert(producer.topic().name.clone(), (shares, rt::now()));
        if self.0.len() > MAX_TOPICS
            && let Some((topic, _)) = self.0.iter().min_by_key(|(_, (_, closed))| closed)
        {
            warn!(topic, "the node forgets the shares of a closed producer");
            self.0.remove(&topic.clone());
        }
    }

    /// Begins the kept shares in the topic's new producer.
    pub(crate) fn hand_to(&mut self, producer: &TopicProducer) {
        if let Some((shares, _)) = self.0.remove(&producer.topic().name) {
            let mut state = producer.state();
            shares.iter().for_each(|name| state.begin_share(name));
        }
    }
}
