//! The handle that appends datums.

use std::{collections::VecDeque, fmt, marker::PhantomData, pin::pin, sync::Arc};

use futures::{Stream, StreamExt as _, future::OptionFuture};
use serde::Serialize;

use crate::{
    groups::{GroupExplanation, When},
    topics::{
        client::{
            access::Access,
            batcher::{Batcher, Queued},
            codec::Codec,
            writer::Writer,
        },
        error::AppendError,
        state::{block::Record, limits::Limits, position::TopicPosition},
    },
};

/// The most batches that `send_all` has open.
const PIPELINE: usize = 3;

/// Appends datums to a durable topic.
///
/// Clones are one producer. Its datums are stored in the order in which their futures were first polled. Datums that are sent
/// concurrently share a sync. If a batch fails, the datums that wait behind it fail too.
pub struct DurableProducer<T> {
    access: Arc<Access>,
    batcher: Arc<Batcher>,
    datum: PhantomData<fn(T)>,
}

impl<T: Serialize + 'static> DurableProducer<T> {
    pub(super) fn new(access: Access, codec: Codec, limits: Limits) -> Self {
        let batcher = Batcher::new(Writer::new(access.caller.clone(), codec), limits);
        Self {
            access: Arc::new(access),
            batcher,
            datum: PhantomData,
        }
    }

    /// Appends a datum, and returns its position once a majority of the voters has synced it. A cancelled call may store the datum.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub async fn send(&self, datum: T) -> Result<TopicPosition, AppendError> {
        self.push(datum, None, None)?.stored().await
    }

    /// Like [`send`](Self::send). If the topic knows the key from any producer, stores nothing, and returns the first position.
    ///
    /// A topic knows each key for the time of its option `remember`, by default 2 minutes. It knows its latest 100,000 keys at any age.
    ///
    /// # Errors
    /// See [`AppendError`]. It is safe to repeat the call after any error.
    pub async fn send_once(
        &self,
        key: impl fmt::Display,
        datum: T,
    ) -> Result<TopicPosition, AppendError> {
        self.push(datum, Some(&key.to_string()), None)?
            .stored()
            .await
    }

    /// Appends all datums of a stream in batches, and waits until they are synced.
    ///
    /// # Errors
    /// Stops at the first error. The topic then has the start of the stream, without a gap.
    pub async fn send_all(&self, datums: impl Stream<Item = T>) -> Result<(), AppendError> {
        let (mut datums, mut open) = (pin!(datums), VecDeque::<Queued>::new());
        let ended = loop {
            tokio::select! {
                biased;
                datum = datums.next(), if open.len() < PIPELINE => match datum.map(|it| self.push(it, None, open.back())) {
                    Some(Ok(queued)) if open.back().is_some_and(|it| it.shares_batch(&queued)) => {}
                    Some(Ok(queued)) => open.push_back(queued),
                    Some(Err(error)) => break Err(error),
                    None => break Ok(()),
                },
                Some(stored) = OptionFuture::from(open.front().cloned().map(Queued::stored)) => {
                    stored?;
                    open.pop_front();
                }
            }
        };
        for batch in open {
            batch.stored().await?;
        }
        ended
    }

    fn push(
        &self,
        datum: T,
        once: Option<&str>,
        follows: Option<&Queued>,
    ) -> Result<Queued, AppendError> {
        let (key, payload) = self
            .batcher
            .writer
            .codec
            .encode(&datum)
            .map_err(AppendError::Encode)?;
        self.batcher.push(
            Record {
                key,
                payload: &payload,
            },
            once,
            follows,
        )
    }
}

impl<T> DurableProducer<T> {
    /// Waits for the datums that are in flight. A datum whose `send` has returned needs no flush.
    ///
    /// # Errors
    /// Fails if one of those datums fails.
    pub async fn flush(&self) -> Result<(), AppendError> {
        OptionFuture::from(self.batcher.last().map(Queued::stored))
            .await
            .transpose()
            .map(drop)
    }

    /// Builds conditions that wait for a state of the topic's group.
    pub fn when(&self) -> When {
        self.access.group().when()
    }

    /// Whether the topic's group is online. A producer needs no consumer.
    pub fn is_online(&self) -> bool {
        self.access.group().is_online()
    }

    /// Describes the topic's group and, if it is not online, what the producer is waiting for.
    pub fn explain(&self) -> GroupExplanation {
        self.batcher
            .writer
            .codec
            .explain(self.access.group().explain())
    }

    /// The name of the topic.
    pub fn topic(&self) -> &str {
        self.access.topic()
    }
}

impl<T> Clone for DurableProducer<T> {
    fn clone(&self) -> Self {
        Self {
            access: self.access.clone(),
            batcher: self.batcher.clone(),
            datum: PhantomData,
        }
    }
}

impl<T> fmt::Debug for DurableProducer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableProducer")
            .field("topic", &self.topic())
            .finish_non_exhaustive()
    }
}
