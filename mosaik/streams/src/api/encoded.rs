//! Produces messages that were encoded without their type.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use mosaik_base::id::{PeerId, TopicId};
use mosaik_net::{
    declare::{EncodedMessage, KeyOf, MessageEncoder},
    transport::ConnectError,
};

use super::{producer::Producer, streams::Streams};
use crate::{
    session::check::{self, ConsumedType, Judged},
    topic::Topic,
};

impl Streams {
    /// Lets a consumer on `peer` decode the payloads. The caller limits the time.
    #[doc(hidden)]
    pub fn check_at(
        &self,
        peer: PeerId,
        topic: TopicId,
        payloads: Vec<Bytes>,
    ) -> BoxFuture<'_, Result<Judged, ConnectError>> {
        Box::pin(check::ask(&self.node, peer, topic, payloads))
    }

    /// Creates a producer that announces a consumer's type as its own.
    #[doc(hidden)]
    pub fn produce_encoded(&self, name: &str, consumed: &ConsumedType) -> Producer<EncodedMessage> {
        let key_of =
            KeyOf::new::<EncodedMessage, str>(|message| message.key.as_deref().unwrap_or(""));
        let mut topic = Topic::raw(name);
        topic.schema = Some(consumed.full.schema.clone());
        topic.options.key = consumed.has_key.then_some(key_of);
        let encoder = Arc::<MessageEncoder>::default().with_key(topic.options.key.clone());
        Producer::new(self.node.guard(topic), encoder)
    }
}
