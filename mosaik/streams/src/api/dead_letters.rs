//! The jobs that shares have abandoned, on their way back to the producer's application.

use std::{fmt, sync::Arc};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream, Fuse},
};
use mosaik_base::{rt::wrapped_stream, wire::HEADER_LEN};
use serde::de::DeserializeOwned;
use tracing::warn;

use crate::{
    producer::topic_producer::TopicProducer, proto::share::AbandonReason, topic::decode_own,
};

/// A job that a share has given up on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter<T> {
    /// The message as it was sent.
    pub datum: T,
    /// The name of the share.
    pub share: String,
    /// Why the share has given up.
    pub reason: AbandonReason,
    /// The number of tries that have failed.
    pub failures: u32,
}

/// A [`Stream`](futures::Stream) of abandoned jobs. Returned by [`Producer::abandoned`](crate::Producer::abandoned).
///
/// The stream ends once the producer is closed and has no open job.
#[doc(alias("dlq", "dead letter queue"))]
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
                match decode_own(&job.record[HEADER_LEN..], topic_producer.topic().is_json()) {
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
