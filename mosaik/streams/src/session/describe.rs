//! Requests a topic's name and schema from a peer that produces it.

use std::time::Duration;

use mosaik_base::{
    id::{PeerId, TopicId},
    rt,
    schema::{Schema, SchemaError},
};
use mosaik_net::transport::{CloseCode, ConnectError, Connection, Link, LinkError};
use tracing::debug;

use crate::{
    node::Node,
    proto::subscription::{ConsumerMessage, MAX_MESSAGE, ProducerMessage},
};

/// How long a producer may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A topic's name and schema, returned by [`Streams::describe`](crate::Streams::describe).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Description {
    /// The topic's name.
    pub name: String,
    /// The schema of its messages. Each producer has one.
    pub schema: Option<Schema>,
}

pub(crate) async fn ask(
    node: &Node,
    peer: PeerId,
    topic: TopicId,
) -> Result<Description, DescribeError> {
    if peer == node.peer() {
        let topic_producer = node
            .topic_producer(&topic)
            .ok_or(DescribeError::NotProduced)?;
        return Ok(Description {
            name: topic_producer.topic().name.clone(),
            schema: topic_producer.topic().schema.clone(),
        });
    }
    if !node.mesh().is_live(&peer) {
        return Err(DescribeError::UnknownPeer);
    }
    let connection = node.mesh().connect(&peer).await?;
    request(&connection, topic, false).await
}

/// Fetches a producer's schema in the form whose fingerprint it announces.
pub(super) async fn announced_schema(
    connection: &Connection,
    topic: TopicId,
) -> Result<Option<Schema>, DescribeError> {
    let described = request(connection, topic, true).await?;
    Ok(described.schema)
}

async fn request(
    connection: &Connection,
    topic: TopicId,
    with_aliases: bool,
) -> Result<Description, DescribeError> {
    let request = ConsumerMessage::Describe {
        topic,
        with_aliases,
    };
    let ask = async {
        let mut link = Link::request(connection, MAX_MESSAGE, &request).await?;
        let answer = link.rx.recv().await?;
        if let Err(error) = link.tx.finish().await {
            debug!(%error, "the producer has answered and closed its side");
        }
        Ok::<_, LinkError>(answer)
    };
    let answer = rt::timeout(ANSWER_TIMEOUT, ask)
        .await
        .map_err(|_| DescribeError::Connect(ConnectError::TimedOut))?
        .map_err(|error| DescribeError::Connect(error.into()))?;
    match answer {
        Some(ProducerMessage::Description { name, schema }) => Ok(Description {
            name,
            schema: schema.as_deref().map(Schema::decode).transpose()?,
        }),
        Some(ProducerMessage::Refuse { code, .. })
            if CloseCode::from_code(code) == CloseCode::NotFound =>
        {
            Err(DescribeError::NotProduced)
        }
        Some(ProducerMessage::Refuse { code, reason }) => {
            let code = CloseCode::from_code(code);
            Err(ConnectError::Refused { code, reason }.into())
        }
        Some(
            ProducerMessage::Accept(_)
            | ProducerMessage::EpochEnded { .. }
            | ProducerMessage::Listing(_)
            | ProducerMessage::Outdated,
        )
        | None => Err(DescribeError::OutOfPlace),
    }
}

/// Why a topic could not be described.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DescribeError {
    /// The peer is not in the catalog. Wait until it is discovered.
    #[error("the peer is not in the catalog")]
    UnknownPeer,
    /// The peer does not produce the topic. Ask a peer whose entry lists the topic as produced.
    #[error("the peer does not produce that topic (any more)")]
    NotProduced,
    /// The peer sent an unexpected response, so it is faulty.
    #[error("the peer sent an unexpected response")]
    OutOfPlace,
    /// The peer was unreachable or refused the request.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The peer sent an invalid schema, so it is faulty.
    #[error(transparent)]
    Schema(#[from] SchemaError),
}
