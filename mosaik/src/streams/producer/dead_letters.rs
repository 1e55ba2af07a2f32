//! The jobs that shares have abandoned, on their way back to the producer's application.

use std::{collections::VecDeque, fmt, sync::Arc};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream, Fuse},
};
use serde::de::DeserializeOwned;
use tracing::warn;

use super::topic_producer::TopicProducer;
use crate::{
    declare::TopicOptions,
    rt::wrapped_stream,
    streams::proto::share::{AbandonReason, Abandoned},
    wire::{self, HEADER_LEN},
};

/// A job that a share has given up on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter<T> {
    /// The datum as it was sent.
    pub datum: T,
    /// The name of the share.
    pub share: String,
    /// Why the share has given up.
    pub reason: AbandonReason,
    /// The number of tries that have failed.
    pub failures: u32,
}

/// A [`Stream`](futures::Stream) of abandoned jobs. Returned by [`Producer::abandoned`](crate::streams::Producer::abandoned).
///
/// The stream ends once the producer is closed and has no open job.
#[must_use = "a stream does nothing unless polled"]
pub struct DeadLetters<T> {
    inner: Fuse<BoxStream<'static, DeadLetter<T>>>,
    topic_producer: Arc<TopicProducer>,
}

impl<T: DeserializeOwned + Send + 'static> DeadLetters<T> {
    pub(crate) fn new(topic_producer: Arc<TopicProducer>) -> Self {
        let letters = stream::unfold(topic_producer.clone(), |topic_producer| async move {
            loop {
                let (share, job) = topic_producer.next_dead_letter().await?;
                match wire::decode(&job.record[HEADER_LEN..]) {
                    Ok(datum) => {
                        let letter = DeadLetter {
                            datum,
                            share,
                            reason: job.reason,
                            failures: job.failures,
                        };
                        return Some((letter, topic_producer));
                    }
                    Err(error) => {
                        warn!(share, %error, "the producer cannot decode an abandoned job");
                        topic_producer.state().shares.letters.missed += 1;
                    }
                }
            }
        });
        Self {
            inner: letters.boxed().fuse(),
            topic_producer,
        }
    }
}

impl<T> DeadLetters<T> {
    /// The number of abandoned jobs that were dropped unread. The producer keeps as many as the topic's
    /// `capacity` and `capacity_bytes` allow, and drops the oldest.
    pub fn missed(&self) -> u64 {
        self.topic_producer.state().shares.letters.missed
    }
}

wrapped_stream!(DeadLetters<T>, DeadLetter<T>);

impl<T> fmt::Debug for DeadLetters<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadLetters")
            .field("topic", &self.topic_producer.topic().name)
            .finish_non_exhaustive()
    }
}

/// The unread dead letters of a producer, each with the name of its share.
#[derive(Debug)]
pub(super) struct Letters {
    queue: VecDeque<(String, Abandoned)>,
    bytes: usize,
    /// The maximum number of letters, and of their bytes.
    limits: (usize, usize),
    missed: u64,
    /// The value of `missed` at the last warning. `None` until the application reads letters.
    logged: Option<u64>,
}

impl Letters {
    pub(crate) fn new(options: &TopicOptions) -> Self {
        Self {
            queue: VecDeque::new(),
            bytes: 0,
            limits: (options.capacity, options.capacity_bytes),
            missed: 0,
            logged: None,
        }
    }

    pub(crate) fn push(&mut self, share: &str, job: Abandoned) {
        while (self.queue.len() >= self.limits.0 || self.bytes >= self.limits.1)
            && self.pop_front().is_some()
        {
            self.missed += 1;
        }
        self.bytes += job.record.len();
        self.queue.push_back((share.into(), job));
    }

    pub(crate) fn read(&mut self) -> Option<(String, Abandoned)> {
        self.logged.get_or_insert(0);
        self.pop_front()
    }

    pub(super) fn log_missed(&mut self, topic: &str) {
        if let Some(logged) = self.logged.as_mut().filter(|it| **it < self.missed) {
            let jobs = self.missed - std::mem::replace(logged, self.missed);
            warn!(
                topic,
                jobs, "abandoned jobs were dropped before the application read them"
            );
        }
    }

    fn pop_front(&mut self) -> Option<(String, Abandoned)> {
        let letter = self.queue.pop_front()?;
        self.bytes -= letter.1.record.len();
        Some(letter)
    }
}
