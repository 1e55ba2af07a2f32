//! A producer with one share, whose jobs are stored elsewhere. It serves a durable topic's workers of mosaik 0.1.3.
//!
//! A feed reports the result of each job. A job that cannot run soon goes back to its store.

use std::{sync::Arc, time::Duration};

use serde::de::DeserializeOwned;

use super::streams::Streams;
use crate::{
    declare::{Codec, TopicOptions},
    rt,
    streams::{
        node::ProducerGuard,
        proto::{
            key::Key,
            record,
            share::{AbandonReason, Appetite, JobResult},
        },
        topic::Topic,
    },
};

/// The interval at which a feed looks for changes that no receipt has caused, such as the end of a lease.
const RECHECK: Duration = Duration::from_millis(250);
/// The same interval for a feed without workers and jobs, which has no leases. That is the feed of nearly every queue.
const IDLE_RECHECK: Duration = Duration::from_secs(10);

pub(crate) struct Feed {
    guard: Arc<ProducerGuard>,
    share: String,
}

impl Streams {
    /// Begins a fenced feed whose payloads are values of `T`.
    pub(crate) fn feed<T: DeserializeOwned + 'static>(
        &self,
        topic: &str,
        share: &str,
        options: TopicOptions,
        token: u64,
    ) -> Result<Feed, String> {
        let guard = self.node.guard(Topic {
            options: TopicOptions {
                is_feed: true,
                ..options
            },
            fence: Some(token),
            ..Topic::undeclared::<T>(topic, Codec::Automatic)
        });
        let producer = guard.topic_producer();
        producer.refused().map_or(Ok(()), Err)?;
        let next = producer.next();
        producer.state().shares.begin_feed(share, next);
        Ok(Feed {
            guard,
            share: share.into(),
        })
    }
}

impl Feed {
    pub(crate) fn appetite(&self) -> Appetite {
        let shares = &mut self.guard.topic_producer().state().shares;
        let share = shares.fed(&self.share);
        let mut appetite = share.map(|share| share.appetite()).unwrap_or_default();
        if !shares.has_room_in(&self.share) {
            appetite.room = 0;
        }
        appetite
    }

    /// Adds a job that has had `failures` already. Returns its sequence number.
    pub(crate) fn push(
        &self,
        key: Option<Key>,
        payload: &[u8],
        failures: u32,
    ) -> Result<u64, &'static str> {
        let record = record::of_payload(payload);
        self.guard
            .topic_producer()
            .state()
            .push_job(&self.share, key, record, failures)
            .ok_or("the feed of a share has ended")
    }

    /// Turns the jobs that cannot run soon into results. `has_others` says whether the store has other workers.
    pub(crate) fn shed(&self, has_others: bool) {
        let mut state = self.guard.topic_producer().state();
        state.shares.shed(&self.share, has_others);
    }

    /// Whether a producer with a greater token has replaced the feed.
    pub(crate) fn is_fenced(&self) -> bool {
        self.guard.topic_producer().is_fenced()
    }

    /// Waits for a result, for another appetite, or until it is time for a recheck.
    pub(crate) async fn changed(&self, known: &Appetite, has_jobs: bool) {
        let producer = self.guard.topic_producer();
        let has_results = || {
            let mut state = producer.state();
            let results = state
                .shares
                .fed(&self.share)
                .and_then(|share| share.results.as_ref());
            results.is_some_and(|results| !results.is_empty())
        };
        let changed =
            producer.until(|| has_results() || self.appetite() != *known || self.is_fenced());
        let is_idle = known.workers.is_empty() && !has_jobs;
        _ = rt::timeout(if is_idle { IDLE_RECHECK } else { RECHECK }, changed).await;
    }

    /// The results since the last call, each with its job's sequence number.
    pub(crate) fn take_results(&self) -> Vec<(u64, JobResult)> {
        let mut state = self.guard.topic_producer().state();
        state
            .shares
            .fed(&self.share)
            .and_then(|share| share.results.replace(Vec::new()))
            .unwrap_or_default()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        // The next feed reads the open jobs from their store.
        self.guard
            .topic_producer()
            .abandon_jobs(&AbandonReason::Fenced);
        self.take_results();
    }
}
