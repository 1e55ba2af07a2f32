//! Closed producers that consumers may still resume from.
//!
//! After its last handle is dropped, a `TopicProducer` serves each consumer until that consumer
//! catches up or its slot is released. Then only the sequence length is kept, so that a late
//! consumer learns how many datums it missed.

use std::{collections::VecDeque, sync::Arc};

use super::{proto::subscription::Position, topic_producer::TopicProducer};
use crate::id::TopicId;

/// Maximum number of closed producers that keep datums while no consumer is connected. The oldest
/// is evicted first.
const MAX_KEPT: usize = 64;
/// Maximum number of remembered sequence lengths. The oldest is evicted first.
const MAX_LENGTHS: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct ClosedProducers {
    /// Closed producers that still have a connected consumer or a reserved slot.
    hubs: Vec<Arc<TopicProducer>>,
    lengths: VecDeque<Length>,
}

/// The final length of a closed producer's sequence.
#[derive(Debug)]
struct Length {
    topic: TopicId,
    epoch: u64,
    next: u64,
}

/// The result of finding the producer for a subscription.
#[derive(Debug)]
pub(super) enum Found {
    Hub(Arc<TopicProducer>),
    /// The epoch that the consumer wants to resume has ended, and its datums are gone.
    Over {
        /// Sequence number after the last datum.
        next: u64,
    },
    Nothing,
}

impl ClosedProducers {
    /// Adds a producer whose last handle was dropped.
    pub(super) fn push(&mut self, hub: Arc<TopicProducer>) {
        self.hubs.push(hub);
        self.sweep();
    }

    pub(super) fn hubs(&self) -> &[Arc<TopicProducer>] {
        &self.hubs
    }

    /// Drops the producers that no consumer needs, keeping only their sequence lengths.
    pub(super) fn sweep(&mut self) {
        let kept = self
            .hubs
            .iter()
            .filter(|hub| hub.is_idle() && !hub.is_empty());
        let mut excess = kept.count().saturating_sub(MAX_KEPT);
        let lengths = &mut self.lengths;
        self.hubs.retain(|hub| {
            let mut needed = !hub.is_empty();
            if needed && excess > 0 && hub.is_idle() {
                excess -= 1;
                needed = false;
            }
            if !needed && hub.next() > 0 {
                if lengths.len() == MAX_LENGTHS {
                    lengths.pop_front();
                }
                lengths.push_back(Length {
                    topic: hub.topic().id,
                    epoch: hub.epoch(),
                    next: hub.next(),
                });
            }
            needed
        });
    }

    /// Finds the remaining datums, or the final length, for a consumer resuming at `resume`.
    pub(super) fn find(&self, topic: &TopicId, resume: Position) -> Found {
        let asked = |id: &TopicId, epoch: u64| id == topic && epoch == resume.epoch;
        let mut hubs = self.hubs.iter();
        if let Some(hub) = hubs.find(|hub| asked(&hub.topic().id, hub.epoch())) {
            return Found::Hub(hub.clone());
        }
        let mut lengths = self.lengths.iter();
        match lengths.find(|length| asked(&length.topic, length.epoch)) {
            Some(length) if length.next > resume.next => Found::Over { next: length.next },
            _ => Found::Nothing,
        }
    }
}
