//! Appends JSON to a topic whose type this program lacks.

use std::sync::Arc;

use super::{connection::Connection, view::OperatorError};
use crate::{
    schema::FullSchema,
    streams::Key,
    topics::{
        client::{
            batcher::{Batcher, Queued},
            codec::Codec,
            writer::Writer,
        },
        error::AppendError,
        state::block::Record,
    },
};

/// Appends datums in the schema of the topic's newest datum. After a failure, no later datum is stored.
pub(crate) struct JsonProducer {
    batcher: Arc<Batcher>,
    written: FullSchema,
    last: Option<Queued>,
}

impl JsonProducer {
    pub(super) async fn open(topic: Connection) -> Result<Self, OperatorError> {
        let summary = topic.summary().await?;
        let mut codec = Codec::default();
        let Some((layout, _)) = summary.layouts.into_iter().max_by_key(|it| it.1) else {
            return Err(OperatorError::Refused(
                "the topic has no schema yet: a program must send its first datum".into(),
            ));
        };
        let written = layout.decode().map_err(OperatorError::Refused)?;
        codec.layout = layout;
        Ok(Self {
            batcher: Batcher::new(Writer::new(topic.0.caller, codec), summary.limits),
            written,
            last: None,
        })
    }

    pub(crate) fn has_key(&self) -> bool {
        self.batcher.writer.codec.layout.has_key
    }

    pub(crate) fn push(&mut self, json: &str, key: Option<&str>) -> Result<Queued, AppendError> {
        let payload = self
            .written
            .schema
            .encode_json("datum", json)
            .map_err(AppendError::Encode)?;
        let record = Record {
            key: key.map(Key::of),
            payload: &payload,
        };
        let queued = self.batcher.push(record, None, self.last.as_ref())?;
        Ok(self.last.insert(queued).clone())
    }
}
