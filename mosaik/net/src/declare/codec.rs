//! Chooses between postcard and JSON for a message, a request or an answer.

use mosaik_base::schema::{Schema, SchemaError};

/// The encoding of a topic's messages, or of a method's requests and answers. Both sides must choose alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Codec {
    /// postcard, or JSON if the trace finds that the type needs a self-describing format.
    #[default]
    Automatic,
    /// [JSON](mosaik_base::json), for a type of which postcard carries only some values.
    Json,
}

impl Codec {
    #[doc(hidden)]
    pub fn traced(self, trace: fn() -> Result<Schema, SchemaError>) -> Result<Schema, SchemaError> {
        match self {
            Self::Automatic => Schema::or_json(trace()),
            Self::Json => Ok(Schema::json(None)),
        }
    }

    #[doc(hidden)]
    pub fn stated(
        self,
        name: &str,
        version: &str,
        check: fn() -> Result<(), SchemaError>,
    ) -> Result<Schema, SchemaError> {
        match (self, check()) {
            (Self::Json, _) | (_, Err(SchemaError::NeedsJson { .. })) => {
                Ok(Schema::json(Some(version)))
            }
            (_, checked) => checked.map(|()| Schema::stated(name, version)),
        }
    }
}
