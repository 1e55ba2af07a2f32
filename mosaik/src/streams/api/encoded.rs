//! Produces messages that were encoded without their type.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::{producer::Producer, streams::Streams};
use crate::{
    declare::{DatumEncoder, EncodedDatum, KeyOf},
    id::{PeerId, TopicId},
    streams::{
        session::check::{self, ConsumedType, Judged},
        topic::Topic,
    },
    transport::ConnectError,
};

impl Streams {
    /// Lets a consumer on `peer` decode the payloads. The caller limits the time.
    pub(crate) fn check_at(
        &self,
        peer: PeerId,
        topic: TopicId,
        payloads: Vec<Bytes>,
    ) -> BoxFuture<'_, Result<Judged, ConnectError>> {
        Box::pin(check::ask(&self.node, peer, topic, payloads))
    }

    /// Creates a producer that announces a consumer's type as its own.
    pub(crate) fn produce_encoded(
        &self,
        name: &str,
        consumed: &ConsumedType,
    ) -> Producer<EncodedDatum> {
        let key_of = KeyOf::new::<EncodedDatum, str>(|datum| datum.key.as_deref().unwrap_or(""));
        let mut topic = Topic::raw(name);
        topic.schema = Some(consumed.full.schema.clone());
        topic.options.key = consumed.has_key.then_some(key_of);
        let encoder = Arc::<DatumEncoder>::default().with_key(topic.options.key.clone());
        Producer::new(self.node.guard(topic), encoder)
    }
}
