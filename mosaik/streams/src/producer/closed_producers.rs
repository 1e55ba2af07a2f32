//! Closed producers that consumers may still resume from.
//!
//! After its last handle is dropped, a `TopicProducer` serves each consumer until that consumer
//! catches up or its slot is released. Then only the sequence length is kept, so that a late
//! consumer learns how many messages it missed. A producer with open jobs stays until workers have done them.

use std::{collections::VecDeque, sync::Arc};

use mosaik_base::{
    compact::{Order as _, VecMap},
    id::TopicId,
    rt::Instant,
};

use super::topic_producer::{Announcement, TopicProducer};
use crate::{
    proto::{share::AbandonReason, subscription::Position, turns::Epoch},
    topic::Topic,
};

/// Maximum number of closed producers that keep messages while no consumer is connected. The oldest
/// is evicted first.
const MAX_KEPT: usize = 64;
/// Maximum number of closed producers with open jobs. The oldest one without a worker abandons its jobs first.
const MAX_WITH_JOBS: usize = 256;
/// Maximum number of remembered sequence lengths. The oldest is evicted first.
const MAX_LENGTHS: usize = 1024;
/// Maximum number of topics whose ended turn is announced. The latest turns are announced.
const MAX_ENDED_TURNS: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct ClosedProducers {
    /// Closed producers that still have a connected consumer, a reserved slot or the first messages of a turn.
    topic_producers: Vec<Arc<TopicProducer>>,
    lengths: VecDeque<Length>,
    /// The last closed turn of each topic, the oldest first.
    ended_turns: VecDeque<Announcement>,
}

/// The final length of a closed producer's sequence.
#[derive(Debug)]
struct Length {
    topic: TopicId,
    epoch: u64,
    next: u64,
    token: Option<u64>,
    issuer: Option<u64>,
    began: Instant,
    round: u64,
    starts: Vec<(Instant, u64)>,
    /// The number of messages that each share has missed: before it began, or as unserved jobs.
    shares: VecMap<String, u64>,
}

impl Length {
    fn of(producer: &TopicProducer) -> Self {
        let state = producer.state();
        Self {
            topic: producer.topic().id,
            epoch: producer.epoch(),
            next: state.ring.next(),
            token: producer.topic().fence,
            issuer: producer.topic().issuer,
            began: producer.began,
            round: state.opening.round,
            starts: state.opening.starts.clone(),
            shares: state.shares.missed(),
        }
    }

    fn listed(&self, share: Option<&str>, is_kept: bool) -> Epoch {
        let missed = share.and_then(|name| self.shares.get(name).copied());
        Epoch {
            id: self.epoch,
            token: self.token,
            issuer: self.issuer,
            round: self.round,
            starts: self
                .starts
                .iter()
                .map(|(at, first)| (at.elapsed(), *first))
                .collect(),
            has_jobs: false,
            length: Some(missed.unwrap_or(self.next)),
            is_served: is_kept && missed.is_none(),
        }
    }
}

/// The result of finding the producer for a subscription.
#[derive(Debug)]
pub(crate) enum ProducerLookup {
    Serving(Arc<TopicProducer>),
    /// The epoch that the consumer wants to resume has ended, and its messages are gone.
    EpochEnded {
        /// Sequence number after the last message.
        next: u64,
    },
    Nothing,
}

impl ClosedProducers {
    /// Adds a producer whose last handle was dropped.
    pub(crate) fn push(&mut self, topic_producer: Arc<TopicProducer>) {
        let topic = topic_producer.topic();
        if topic.fence.is_some() {
            self.ended_turns.retain(|(other, ..)| other.id != topic.id);
            if self.ended_turns.len() == MAX_ENDED_TURNS {
                self.ended_turns.pop_front();
            }
            self.ended_turns.push_back(topic_producer.announcement());
        }
        self.topic_producers.push(topic_producer);
        self.sweep();
    }

    pub(crate) fn topic_producers(&self) -> &[Arc<TopicProducer>] {
        &self.topic_producers
    }

    pub(crate) fn ended_turns(&self) -> impl Iterator<Item = &Announcement> {
        self.ended_turns.iter()
    }

    /// The epochs of a topic as a consumer or a worker of `share` needs them, the oldest first.
    pub(crate) fn epochs(
        &self,
        topic: &TopicId,
        share: Option<&str>,
        live: Option<&TopicProducer>,
    ) -> Vec<Epoch> {
        let mut epochs = Vec::new();
        for length in self.lengths.iter().filter(|length| length.topic == *topic) {
            epochs.push((length.began, length.listed(share, false)));
        }
        for kept in self
            .topic_producers
            .iter()
            .filter(|producer| producer.topic().id == *topic)
        {
            let is_kept = kept.keeps_opening() && !kept.is_fenced();
            // In this order, a job that is abandoned meanwhile is counted.
            let has_jobs = share.is_some() && kept.has_jobs(share);
            let listed = Length::of(kept).listed(share, is_kept);
            epochs.push((kept.began, Epoch { has_jobs, ..listed }));
        }
        epochs.order_by_key(|(began, _)| *began);
        let live = live.map(|live| Epoch {
            length: None,
            ..Length::of(live).listed(None, true)
        });
        epochs
            .into_iter()
            .map(|(_, epoch)| epoch)
            .chain(live)
            .collect()
    }

    /// The closed turn with whose first messages a worker asks to begin its share.
    pub(crate) fn opening_for(
        &self,
        topic: &TopicId,
        share: &str,
        resume: Position,
    ) -> Option<&Arc<TopicProducer>> {
        self.topic_producers.iter().find(|producer| {
            (producer.topic().id, producer.epoch(), 0) == (*topic, resume.epoch, resume.next)
                && producer.keeps_opening()
                && !producer.is_fenced()
                && !producer.state().shares.missed().contains_key(share)
        })
    }

    /// The producers with open jobs, oldest first.
    pub(crate) fn with_jobs(&self) -> impl Iterator<Item = &Arc<TopicProducer>> {
        self.topic_producers
            .iter()
            .filter(|producer| producer.has_jobs(None))
    }

    /// Takes and reopens a producer with open jobs, if it can stand for a new producer of `topic` with these `shares`.
    pub(crate) fn reopen(
        &mut self,
        topic: &Topic,
        shares: &[String],
    ) -> Option<Arc<TopicProducer>> {
        let is_same = |old: &Topic| {
            (old.id, old.fence, old.fingerprint()) == (topic.id, topic.fence, topic.fingerprint())
                && old.issuer == topic.issuer
                && old.options == topic.options
                && old.compare_lengths(topic.lengths()).is_ok()
        };
        let mut producers = self.topic_producers.iter();
        let has_shares = |producer: &TopicProducer| producer.state().shares.names() == shares;
        let at = producers.rposition(|producer| {
            is_same(producer.topic()) && has_shares(producer) && producer.reopen()
        })?;
        Some(self.topic_producers.remove(at))
    }

    /// Drops the producers that no consumer needs, keeping only their sequence lengths.
    pub(crate) fn sweep(&mut self) {
        let excess = self.with_jobs().count().saturating_sub(MAX_WITH_JOBS);
        for oldest in self
            .with_jobs()
            .filter(|producer| producer.is_idle())
            .take(excess)
        {
            oldest.abandon_jobs(&AbandonReason::NoWorker);
        }
        let is_needed = |producer: &TopicProducer| !producer.is_empty() || producer.keeps_opening();
        let may_evict = |producer: &TopicProducer| {
            producer.is_idle() && is_needed(producer) && !producer.has_jobs(None)
        };
        let kept = self
            .topic_producers
            .iter()
            .filter(|producer| may_evict(producer));
        let mut excess = kept.count().saturating_sub(MAX_KEPT);
        let lengths = &mut self.lengths;
        self.topic_producers.retain(|topic_producer| {
            let mut needed = is_needed(topic_producer);
            if excess > 0 && may_evict(topic_producer) {
                excess -= 1;
                needed = false;
            }
            if !needed {
                topic_producer.state().shares.log_abandoned();
            }
            if !needed && (topic_producer.next() > 0 || topic_producer.topic().fence.is_some()) {
                if lengths.len() == MAX_LENGTHS {
                    lengths.pop_front();
                }
                lengths.push_back(Length::of(topic_producer));
            }
            needed
        });
    }

    /// Finds the remaining messages, or the final length, for a consumer resuming at `resume`.
    pub(crate) fn find(&self, topic: &TopicId, resume: Position) -> ProducerLookup {
        let asked = |id: &TopicId, epoch: u64| id == topic && epoch == resume.epoch;
        let mut topic_producers = self.topic_producers.iter();
        if let Some(topic_producer) = topic_producers
            .find(|topic_producer| asked(&topic_producer.topic().id, topic_producer.epoch()))
        {
            // A turn that is kept for other consumers must not hide the next turn.
            if topic_producer.topic().fence.is_some() && resume.next >= topic_producer.next() {
                return ProducerLookup::Nothing;
            }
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
