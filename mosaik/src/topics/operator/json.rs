//! Reads as JSON the messages of a topic whose type this program lacks.

use std::sync::Arc;

use data_encoding::HEXLOWER;
use mosaik_base::{
    compact::{VecMap, VecSet},
    error_text::ErrorText,
    schema::{JsonText, Schema, Transcoder},
};
use mosaik_net::declare::{Converter, Description, Place};
use serde_json::{Value, json};
use tracing::warn;

use crate::topics::state::block::Layout;

/// The stored schemas, by the ids of their layouts.
#[derive(Default)]
pub(crate) struct Schemas {
    /// Applies to the layouts that are learned later.
    pub(crate) description: Description,
    known: VecMap<u64, Result<Schema, ErrorText>>,
    converter: Option<Converter>,
    /// The conversion of each layout that differs from the declared type, and fits it.
    conversions: VecMap<u64, Transcoder>,
    warned: VecSet<u64>,
}

impl Schemas {
    pub(crate) fn new(description: Description) -> Self {
        Self {
            converter: description.converter(&Place::Datum),
            description,
            ..Self::default()
        }
    }

    pub(crate) fn learn(&mut self, layouts: Vec<Layout>) {
        for layout in layouts {
            let stored = layout.decode().map(Arc::new);
            if let (Ok(stored), Some(converter)) = (&stored, &self.converter)
                && let Some(conversion) = converter.conversion_from(stored)
            {
                self.conversions.insert(layout.id(), conversion);
            }
            let schema = stored.map(|full| self.description.apply(&Place::Datum, &full.schema));
            self.known.insert(layout.id(), schema);
        }
    }

    pub(crate) fn decode(&mut self, layout: u64, payload: &[u8]) -> Value {
        let (Ok(text) | Err(text)) = self.try_decode(layout, payload);
        text.to_value()
    }

    /// The error is the JSON that stands for a message which its schema does not describe.
    pub(crate) fn try_decode(&mut self, layout: u64, payload: &[u8]) -> Result<JsonText, JsonText> {
        if let (Some(converter), Some(conversion)) =
            (&self.converter, self.conversions.get(&layout))
            && let Some(value) = converter.to_json(conversion, payload)
        {
            return Ok(value);
        }
        let why = match self.known.get(&layout) {
            Some(Ok(schema)) => match schema.to_large_json(payload) {
                Ok(value) => return Ok(value),
                Err(error) => ErrorText::of(error),
            },
            Some(Err(why)) => why.clone(),
            None => "its schema is not known".into(),
        };
        if self.warned.insert(layout) {
            warn!(?why, "a message cannot be decoded");
        }
        Err(json!({ "undecoded": HEXLOWER.encode(payload) }).into())
    }
}
