//! Reads as JSON the datums of a topic whose type this program lacks.

use data_encoding::HEXLOWER;
use serde_json::{Value, json};
use tracing::warn;

use crate::{
    compact::{VecMap, VecSet},
    declare::{Description, Place},
    schema::Schema,
    topics::state::block::Layout,
};

/// The stored schemas, by the ids of their layouts.
#[derive(Default)]
pub(crate) struct Schemas {
    /// Applies to the layouts that are learned later.
    pub(crate) description: Description,
    known: VecMap<u64, Result<Schema, String>>,
    warned: VecSet<u64>,
}

impl Schemas {
    pub(crate) fn new(description: Description) -> Self {
        Self {
            description,
            ..Self::default()
        }
    }

    pub(crate) fn learn(&mut self, layouts: Vec<Layout>) {
        for layout in layouts {
            let schema = layout
                .decode()
                .map(|full| self.description.apply(&Place::Datum, &full.schema));
            self.known.insert(layout.id(), schema);
        }
    }

    pub(crate) fn decode(&mut self, layout: u64, payload: &[u8]) -> Value {
        let why = match self.known.get(&layout) {
            Some(Ok(schema)) => match schema.to_large_json(payload) {
                Ok(value) => return value,
                Err(error) => error.to_string(),
            },
            Some(Err(why)) => why.clone(),
            None => "its schema is not known".into(),
        };
        if self.warned.insert(layout) {
            warn!(why, "a datum cannot be decoded");
        }
        json!({ "undecoded": HEXLOWER.encode(payload) })
    }
}
