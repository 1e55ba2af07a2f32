//! Appends encoded messages to a topic whose type this program lacks.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use mosaik_base::{
    rt,
    schema::{FullSchema, Schema},
};
use mosaik_net::declare::{EncodedMessage, Verdict};
use mosaik_streams::Key;

use super::{checks::Checks, connection::Connection, view::OperatorError};
use crate::topics::{
    client::{
        batcher::{Batcher, OnceKey, Queued},
        codec::Codec,
        writer::Writer,
    },
    error::AppendError,
    message::Request,
    sent::Sent,
    state::{
        append::Append,
        block::{Layout, MAX_DATUM, Record},
        once::{AppendOnce, KeyUse},
        position::{Hash, TopicPosition, shortened},
    },
};

pub(crate) struct RawProducer {
    checks: Checks,
    batcher: Arc<Batcher>,
    /// Serves `append_together`. The batcher asks its own writer whether its batch is overdue, so no other batch may
    /// pass through that writer.
    direct: Writer,
    pub(crate) schema: Schema,
}

impl RawProducer {
    /// Writes the `declared` type if a storing node has that type, and otherwise the type of the newest message.
    pub(crate) async fn open(
        topic: Connection,
        declared: Option<Arc<FullSchema>>,
    ) -> Result<Self, OperatorError> {
        let summary = topic.summary().await?;
        let newest = summary.newest_layout();
        let mut declared_layout = None;
        if let Some(declared) = &declared {
            // During a deployment, the member that answers may declare another type.
            let is_declared = |layout: &Layout| {
                layout
                    .decode()
                    .is_ok_and(|schema| !schema.differs_from(declared))
            };
            declared_layout = Some(checked_layout(&topic, None).await?).filter(is_declared);
        }
        let (layout, declared) = match declared_layout {
            Some(layout) => (layout, declared),
            None => (checked_layout(&topic, newest).await?, None),
        };
        let schema = layout
            .decode()
            .map_err(|why| OperatorError::Refused(why.into()))?
            .schema;
        let checks = Checks::start(&topic, layout.clone());
        let codec = || Codec::untyped(layout.clone(), declared.clone());
        Ok(Self {
            checks,
            batcher: Batcher::new(topic.0.caller.clone(), codec(), summary.limits),
            direct: Writer::new(topic.0.caller.clone(), codec()),
            schema,
        })
    }

    pub(crate) fn has_key(&self) -> bool {
        self.batcher.writer.codec.layout.has_key
    }

    pub(crate) async fn check(&self, payloads: Vec<Bytes>) -> Result<Verdict, OperatorError> {
        self.checks.check(payloads).await
    }

    /// See [`Batcher::push`].
    pub(crate) fn push(
        &self,
        message: &EncodedMessage,
        once: Option<OnceKey<'_>>,
        follows: Option<&Queued>,
    ) -> Result<Queued, AppendError> {
        self.batcher.push(self.record(message)?, once, follows)
    }

    /// Stores all messages with one command, or none of them. With `once`, a repetition of the whole batch stores
    /// nothing, and returns the first positions.
    pub(crate) async fn append_together(
        &self,
        messages: &[EncodedMessage],
        once: Option<OnceKey<'_>>,
    ) -> Result<Sent<Vec<TopicPosition>>, AppendError> {
        let mut records = Vec::new();
        for message in messages {
            self.record(message)?.write(&mut records);
        }
        if records.len() > MAX_DATUM {
            return Err(AppendError::Encode(format!(
                "the batch has {} bytes, and the limit is {MAX_DATUM}: send it in parts",
                records.len()
            )));
        }
        let indices = 0..messages.len() as u32;
        let key_of = |index| Some((index, key_in_batch(once?.key, index)));
        let batch = Append {
            records: records.into(),
            once: indices.clone().filter_map(key_of).collect(),
            ..Append::default()
        };
        // Each key gets the digest of the whole batch, so a longer or a shorter batch is another request.
        let payloads = messages.iter().map(|message| &*message.payload);
        let request = once.map(|once| self.direct.request_digest(once.principal, payloads));
        let batch = AppendOnce {
            requests: request.map_or_default(|request| vec![request; messages.len()]),
            is_atomic: true,
            ..batch.into()
        };

        // The writer waits for as long as a command is in flight. It reports a busy topic after one timeout.
        let writer = &self.direct;
        let limit = writer.caller.timeout.saturating_mul(2);
        let mut appended = Box::pin(writer.append(batch));
        let stored = loop {
            if let Ok(stored) = rt::timeout(limit, &mut appended).await {
                break stored?;
            }
            // While the topic is online, the batch is only waiting for a slow link.
            if let Some(why) = writer.outage() {
                return Err(AppendError::InDoubt(why));
            }
        };
        let key_use = if !stored.reused.is_empty() {
            KeyUse::Reused
        } else if indices
            .clone()
            .all(|index| stored.appended.is_repeat(index))
        {
            KeyUse::Repeated
        } else {
            KeyUse::New
        };
        let positions = indices.map(|index| stored.appended.position(index));
        Sent::new(positions.collect(), key_use)
    }

    fn record<'a>(&self, message: &'a EncodedMessage) -> Result<Record<'a>, AppendError> {
        let key = message.key.as_deref().filter(|_| self.has_key());
        if self.has_key() && key.is_none() {
            let why = "the topic's messages have keys, but the storing node's type has no `#[key]`";
            return Err(AppendError::Refused(why.into()));
        }
        Ok(Record {
            key: key.map(Key::of),
            payload: &message.payload,
        })
    }
}

/// Returns the idempotency key of one message in a batch, because a topic knows only the keys of single messages.
///
/// The first message has the key that `send_once` would give it. The context keeps the other keys apart from any such key.
fn key_in_batch(once: &str, index: u32) -> Hash {
    if index == 0 {
        return shortened(blake3::hash(once.as_bytes()));
    }
    let key = format!("{index} {once}");
    shortened(blake3::derive_key("mosaik message in a batch", key.as_bytes()).into())
}

/// Asks for a layout whose messages a member can check.
async fn checked_layout(
    topic: &Connection,
    newest: Option<Layout>,
) -> Result<Layout, OperatorError> {
    let request = &Request::Layout(newest);
    let mut answers = FuturesUnordered::new();
    for peer in topic.0.hosts() {
        answers.push(topic.ask::<Layout>(peer, request));
    }
    while let Some(answer) = answers.next().await {
        if let Ok(layout) = answer {
            return Ok(layout);
        }
    }
    // No member has answered at once. This request retries, and reports the cause.
    topic.ask_any(request).await
}
