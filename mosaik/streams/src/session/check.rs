//! Lends a consumer's type to a producer that has only JSON.
//!
//! The producer sends `Check`, and the consumer's node agrees with a `Description`. One larger frame follows in each
//! direction: the payloads, and then the type with its verdict.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mosaik_base::{
    id::{PeerId, TopicId},
    schema::{FullSchema, Schema},
    wire::MAX_FRAME,
};
use mosaik_net::{
    declare::{Verdict, traced},
    mesh::Denied,
    transport::{CloseCode, ConnectError, Connection, Link, LinkError, within},
};
use serde::{Deserialize, Serialize};

use crate::{
    node::Node,
    proto::subscription::{ConsumerMessage, MAX_MESSAGE, ProducerMessage},
    topic::{DecodeAny, Topic},
};

/// The time for the largest payloads on a slow link.
const TRANSFER: Duration = Duration::from_secs(60);

/// The type of a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumedType {
    pub full: FullSchema,
    pub has_key: bool,
    /// Whether the type reads the messages of a producer of strings.
    pub reads_text: bool,
}

pub type Judged = (ConsumedType, Verdict);

pub(crate) async fn ask(
    node: &Node,
    peer: PeerId,
    topic: TopicId,
    payloads: Vec<Bytes>,
) -> Result<Judged, ConnectError> {
    let connection = node.mesh().connect(&peer).await?;
    let request = ConsumerMessage::Check { topic };
    let mut link = Link::<_, ProducerMessage>::request(&connection, MAX_MESSAGE, &request).await?;
    if let ProducerMessage::Refuse { code, reason } = link.rx.answer().await? {
        let code = CloseCode::from_code(code);
        return Err(ConnectError::Refused { code, reason });
    }
    let mut link = Link::<Vec<Bytes>, Judged>::resume(link.into_halves(), MAX_FRAME);
    link.tx.send(&payloads).await?;
    Ok(link.rx.answer().await?)
}

/// A local consumer whose schema describes its messages.
pub(super) struct Judge {
    topic: Arc<Topic>,
    schema: Schema,
    consumed: ConsumedType,
    decode: DecodeAny,
}

impl Judge {
    /// Only a peer that may produce the topic can make this node decode its messages.
    pub(super) async fn find(
        node: &Node,
        connection: &Connection,
        topic: TopicId,
    ) -> Result<Self, Denied> {
        let found = node
            .consumers()
            .iter()
            .find_map(|(queue, _)| Self::of(queue.topic(), topic));
        let Some(judge) = found else {
            let why = "this peer has no consumer of that topic with a traced schema";
            return Err((CloseCode::NotFound, why.into()));
        };
        let options = &judge.topic.options;
        node.mesh()
            .admit(connection, &options.tickets, &options.consumer_requires)
            .await?;
        Ok(judge)
    }

    fn of(topic: &Arc<Topic>, wanted: TopicId) -> Option<Self> {
        if topic.id != wanted || topic.is_stated() {
            return None;
        }
        let schema = topic.schema.as_ref()?;
        let resolve = topic.resolve?;
        let consumed = ConsumedType {
            full: FullSchema::bare(schema),
            has_key: topic.options.key.is_some(),
            reads_text: !schema.is_json()
                && traced::<String>().is_ok_and(|text| resolve(schema, &text).is_ok()),
        };
        Some(Self {
            topic: topic.clone(),
            schema: schema.clone().with_origin(topic.origin?),
            consumed,
            decode: topic.decode?,
        })
    }

    pub(super) async fn serve(
        self,
        mut link: Link<ProducerMessage, ConsumerMessage>,
    ) -> Result<(), LinkError> {
        let agreement = ProducerMessage::Description {
            name: self.topic.name.clone(),
            schema: None,
        };
        within(TRANSFER, link.tx.send(&agreement)).await?;
        let mut link = Link::<Judged, Vec<Bytes>>::resume(link.into_halves(), MAX_FRAME);
        let payloads = within(TRANSFER, link.rx.answer()).await?;
        let verdict = Verdict::of(&payloads, self.topic.options.key.as_ref(), &|bytes| {
            self.schema.check_exact(bytes)?;
            (self.decode)(bytes, self.topic.is_json())
                .map_err(|error| self.schema.explain_rejection(&self.schema, bytes, error))
        });
        within(TRANSFER, link.tx.reply(&(self.consumed, verdict))).await
    }
}
