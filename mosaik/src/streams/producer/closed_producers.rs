//! Closed producers that consumers may still resume from.
//!
//! After its last handle is dropped, a `TopicProducer` serves each consumer until that consumer
//! catches up or its slot is released. Then only the sequence length is kept, so that a late
//! consumer learns how many datums it missed. A producer with open jobs stays until workers have done them.

use std::{collections::VecDeque, sync::Arc};

use super::topic_producer::TopicProducer;
use crate::{
    id::TopicId,
    streams::{
        proto::{share::AbandonReason, subscription::Position},
        topic::Topic,
    },
};

/// Maximum number of closed producers that keep datums while no consumer is connected. The oldest
/// is evicted first.
const MAX_KEPT: usize = 64;
/// Maximum number of closed producers with open jobs. The oldest one without a worker abandons its jobs first.
const MAX_WITH_JOBS: usize = 256;
/// Maximum number of remembered sequence lengths. The oldest is evicted first.
const MAX_LENGTHS: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct ClosedProducers {
    /// Closed producers that still have a connected consumer or a reserved slot.
    topic_producers: Vec<Arc<TopicProducer>>,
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
pub(crate) enum ProducerLookup {
    Serving(Arc<TopicProducer>),
    /// The epoch that the consumer wants to resume has ended, and its datums are gone.
    EpochEnded {
        /// Sequence number after the last datum.
        next: u64,
    },
    Nothing,
}

impl ClosedProducers {
    /// Adds a producer whose last handle was dropped.
    pub(crate) fn push(&mut self, topic_producer: Arc<TopicProducer>) {
        self.topic_producers.push(topic_producer);
        self.sweep();
    }

    pub(crate) fn topic_producers(&self) -> &[Arc<TopicProducer>] {
        &self.topic_producers
    }

    /// The producers with open jobs, oldest first.
    pub(crate) fn with_jobs(&self) -> impl Iterator<Item = &Arc<TopicProducer>> {
        self.topic_producers.iter().filter(|it| it.has_jobs(None))
    }

    /// Takes and reopens a producer with open jobs, if it can stand for a new producer of `topic` with these `shares`.
    pub(crate) fn reopen(
        &mut self,
        topic: &Topic,
        shares: &[String],
    ) -> Option<Arc<TopicProducer>> {
        let is_same = |old: &Topic| {
            (old.id, old.fence, old.fingerprint()) == (topic.id, topic.fence, topic.fingerprint())
                && old.options == topic.options
                && old.compare_lengths(topic.lengths()).is_ok()
        };
        let mut producers = self.topic_producers.iter();
        let has_shares = |it: &TopicProducer| it.state().shares.names() == shares;
        let at = producers.rposition(|it| is_same(it.topic()) && has_shares(it) && it.reopen())?;
        Some(self.topic_producers.remove(at))
    }

    /// Drops the producers that no consumer needs, keeping only their sequence lengths.
    pub(crate) fn sweep(&mut self) {
        let excess = self.with_jobs().count().saturating_sub(MAX_WITH_JOBS);
        for oldest in self.with_jobs().filter(|it| it.is_idle()).take(excess) {
            oldest.abandon_jobs(&AbandonReason::NoWorker);
        }
        let may_evict = |it: &TopicProducer| it.is_idle() && !it.is_empty() && !it.has_jobs(None);
        let kept = self.topic_producers.iter().filter(|it| may_evict(it));
        let mut excess = kept.count().saturating_sub(MAX_KEPT);
        let lengths = &mut self.lengths;
        self.topic_producers.retain(|topic_producer| {
            let mut needed = !topic_producer.is_empty();
            if excess > 0 && may_evict(topic_producer) {
                excess -= 1;
                needed = false;
            }
            if !needed {
                topic_producer.state().shares.log_abandoned();
            }
            if !needed && topic_producer.next() > 0 {
                if lengths.len() == MAX_LENGTHS {
                    lengths.pop_front();
                }
                lengths.push_back(Length {
                    topic: topic_producer.topic().id,
                    epoch: topic_producer.epoch(),
                    next: topic_producer.next(),
                });
            }
            needed
        });
    }

    /// Finds the remaining datums, or the final length, for a consumer resuming at `resume`.
    pub(crate) fn find(&self, topic: &TopicId, resume: Position) -> ProducerLookup {
        let asked = |id: &TopicId, epoch: u64| id == topic && epoch == resume.epoch;
        let mut topic_producers = self.topic_producers.iter();
        if let Some(topic_producer) = topic_producers
            .find(|topic_producer| asked(&topic_producer.topic().id, topic_producer.epoch()))
        {
            return ProducerLookup::Serving(topic_producer.clone());
        }
        let mut lengths = self.lengths.iter();
        match lengths.find(|length| asked(&length.topic, length.epoch)) {
            Some(length) if length.next > resume.next => {
                ProducerLookup::EpochEnded { next: length.next }
            }
            _ => ProducerLookup::Nothing,
        }
    }
}
