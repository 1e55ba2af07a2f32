//! A producer with one share, whose jobs are stored elsewhere. Durable topics are built on it.
//!
//! A feed reports the result of each job. It abandons no job for lack of room, of workers, or of a type that reads the job.

use std::{sync::Arc, time::Duration};

use serde::de::DeserializeOwned;

use super::streams::Streams;
use crate::{
    declare::{Codec, TopicOptions},
    rt,
    streams::{
        node::ProducerGuard,
        producer::shares::Shares,
        proto::{
            key::Key,
            record,
            share::{AbandonReason, JobResult},
        },
        topic::Topic,
    },
};

/// The interval at which a feed looks for changes that no receipt has caused, such as the end of a lease.
const RECHECK: Duration = Duration::from_millis(250);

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
    /// Waits until a worker takes jobs.
    pub(crate) async fn attended(&self) {
        self.until(|shares| {
            shares
                .fed(&self.share)
                .is_some_and(|it| it.has_active_members())
        })
        .await;
    }

    /// Waits for room, and adds a job that has had `failures` already. Returns its sequence number.
    pub(crate) async fn push(
        &self,
        key: Option<Key>,
        payload: &[u8],
        failures: u32,
    ) -> Result<u64, &'static str> {
        self.until(|shares| shares.has_room_in(&self.share)).await;
        let record = record::of_payload(payload);
        self.guard
            .topic_producer()
            .state()
            .push_job(&self.share, key, record, failures)
            .ok_or("the feed of a share has ended")
    }

    pub(crate) fn has_held_jobs(&self) -> bool {
        self.guard
            .topic_producer()
            .state()
            .shares
            .fed(&self.share)
            .is_some_and(|it| it.has_held_jobs())
    }

    /// Waits until a producer with a greater token has replaced the feed.
    pub(crate) async fn fenced(&self) {
        while !self.guard.topic_producer().is_fenced() {
            rt::sleep(RECHECK).await;
        }
    }

    /// Waits until `take_results` has a result.
    pub(crate) async fn has_results(&self) {
        self.until(|shares| {
            shares
                .fed(&self.share)
                .and_then(|it| it.results.as_ref())
                .is_some_and(|it| !it.is_empty())
        })
        .await;
    }

    /// The results since the last call, each with its job's sequence number.
    pub(crate) fn take_results(&self) -> Vec<(u64, JobResult)> {
        let mut state = self.guard.topic_producer().state();
        state
            .shares
            .fed(&self.share)
            .and_then(|it| it.results.replace(Vec::new()))
            .unwrap_or_default()
    }

    async fn until(&self, holds: impl Fn(&mut Shares) -> bool) {
        let producer = self.guard.topic_producer();
        let holds = || holds(&mut producer.state().shares);
        while !holds() {
            _ = rt::timeout(RECHECK, producer.until(&holds)).await;
        }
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
