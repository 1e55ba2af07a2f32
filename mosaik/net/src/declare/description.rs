//! The facts about a declaration that people need and schemas lack, such as the names of arguments.
//!
//! A node makes a description when a peer asks. It travels as JSON, and enters no fingerprint and no log.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    schema::{
        Dialect, Dropped, Forms, FullSchema, JsonText, Schema, Style, Transcoder, leaf::Outline,
    },
    wire,
};
use serde::{Deserialize, Serialize};

use super::topic::TopicOptions;

/// The kind of a described name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Described {
    /// A group, a store, or one key of a keyed group.
    Group,
    Service,
    /// A durable topic, or else a volatile topic. Any peer may ask, so the answer has only empty defaults.
    Topic,
    /// A topic with all its defaults, for a peer that has the topic's key and tickets.
    TopicInput,
}

/// The use of a type in a declaration. Each text is the name of a method.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Place {
    Datum,
    State,
    Event,
    Takes(String),
    Returns(String),
}

/// The default adds nothing to a schema.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Description {
    /// The Rust name of a topic's field with `#[key]`.
    pub key_field: Option<String>,
    /// The commands and queries of a group.
    pub methods: VecMap<String, Arguments>,
    /// The methods of a service that have a `timeout` of their own.
    pub timeouts: VecMap<String, Duration>,
    forms: Vec<(Place, Arc<Forms>)>,
    /// The encoded schema of a topic's type, with the names of aliases.
    datum: Option<Vec<u8>>,
    /// The encoded schema of a group's events.
    event: Option<Vec<u8>>,
    /// The type of the messages or the events as an encoded [`FullSchema`], with its defaults. [`Described::Topic`] lacks it.
    with_defaults: Option<Vec<u8>>,
    /// The request of each method of a service as an encoded [`FullSchema`], with its defaults.
    requests: VecMap<String, Vec<u8>>,
    /// The methods of a service whose answer is a `Result` that travels as JSON.
    json_results: Vec<String>,
    /// The encoded [`Outline`] of each type that travels as JSON.
    outlines: Vec<(Place, Vec<u8>)>,
    #[serde(skip)]
    dialect: Dialect,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Arguments {
    pub names: Vec<String>,
    /// The argument that is the whole key of `once = table[…]`.
    pub once: Option<String>,
}

impl Description {
    /// Chooses the JSON of the schemas from [`apply`](Self::apply).
    pub fn in_dialect(self, dialect: Dialect) -> Self {
        Self { dialect, ..self }
    }

    pub fn is_empty(&self) -> bool {
        self.forms.is_empty()
            && self.methods.is_empty()
            && self.datum.is_none()
            && self.outlines.is_empty()
    }

    /// Returns an equal schema that converts JSON with this description. It may belong to another version of the type.
    pub fn apply(&self, place: &Place, schema: &Schema) -> Schema {
        let found = self.forms.iter().find(|(known, _)| known == place);
        let forms = found.map(|(_, forms)| forms.clone()).unwrap_or_default();
        let arguments = match place {
            Place::Takes(method) => self.methods.get(method),
            _ => None,
        };
        let names = arguments.map(|arguments| arguments.names.clone());
        let mut style = Style::new(forms, names, self.dialect);
        style.is_json_result =
            matches!(place, Place::Returns(method) if self.json_results.contains(method));
        let outline = self.outlines.iter().find(|(known, _)| known == place);
        // Without a valid outline, the JSON passes unchanged.
        let outline = outline.and_then(|(_, bytes)| Outline::decode(bytes).ok());
        schema.with_style(style).with_outline(outline.map(Arc::new))
    }

    /// The declared type of a topic, unless the node has sent no valid schema.
    pub fn datum(&self) -> Option<Schema> {
        let schema = Schema::decode(self.datum.as_ref()?).ok()?;
        Some(self.apply(&Place::Datum, &schema))
    }

    /// Lets a portable client show all messages or all events in the declared type, whichever version has written them.
    pub fn converter(&self, place: &Place) -> Option<Converter> {
        if self.dialect != Dialect::Portable {
            return None;
        }
        let encoded = self.with_defaults.as_ref()?;
        let full: FullSchema = wire::decode(encoded).ok()?;
        Some(Converter {
            described: self.apply(place, &full.schema),
            full: full.into(),
        })
    }

    /// The type of the request of a service's method, with the defaults of its arguments.
    pub fn request_defaults(&self, method: &str) -> Option<FullSchema> {
        wire::decode(self.requests.get(method)?).ok()
    }

    pub fn has_events(&self) -> bool {
        self.event.is_some()
    }

    /// The declared type of a group's events.
    pub fn event(&self) -> Option<Schema> {
        let schema = Schema::decode(self.event.as_ref()?).ok()?;
        Some(self.apply(&Place::Event, &schema))
    }

    pub fn to_json(&self) -> serde_json::Value {
        serde_json::json!({ "key_field": self.key_field, "methods": self.methods, "forms": self.forms })
    }
}

/// See [`Description::converter`].
pub struct Converter {
    pub full: Arc<FullSchema>,
    described: Schema,
}

impl Converter {
    /// Returns `None` if the written type is the declared type, or does not fit it.
    pub fn conversion_from(&self, written: &Arc<FullSchema>) -> Option<Transcoder> {
        let differs = written.differs_from(&self.full);
        differs.then(|| {
            Transcoder::new(written, &self.full)
                .and_then(Transcoder::without_renames)
                .ok()
        })?
    }

    /// Returns `None` for a value that keeps its own type, such as one with a variant that the declared type lacks.
    pub fn to_json(&self, conversion: &Transcoder, bytes: &[u8]) -> Option<JsonText> {
        let converted = conversion.convert(bytes, Dropped::Ignored).ok()?;
        self.described.to_large_json(&converted).ok()
    }
}

/// A value that was encoded without its type.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Unchecked {
    pub place: Place,
    pub written: FullSchema,
    pub bytes: Bytes,
}

/// The parts of a description that a node has at hand.
#[derive(Clone, Debug, Default)]
pub struct Draft {
    pub key_field: Option<String>,
    pub methods: VecMap<String, Arguments>,
    pub timeouts: VecMap<String, Duration>,
    pub types: Vec<(Place, Schema)>,
    pub json_results: Vec<String>,
}

pub type MakeDraft = fn() -> Option<Draft>;

impl Draft {
    pub fn of_topic(message: Schema, options: &TopicOptions) -> Self {
        let key = options.key.as_ref().filter(|key| !key.field.is_empty());
        Self {
            key_field: key.map(|key| key.field.trim_start_matches("r#").into()),
            types: vec![(Place::Datum, message)],
            ..Self::default()
        }
    }

    /// See [`Schema::rejection`].
    pub fn rejection(&self, value: &Unchecked) -> Result<Option<String>, ErrorText> {
        let found = self.types.iter().find(|(place, _)| *place == value.place);
        let (_, schema) = found.ok_or("it lacks the method")?;
        let arguments = match &value.place {
            Place::Takes(method) => self.methods.get(method),
            _ => None,
        };
        let names = arguments.map_or(&[][..], |arguments| &arguments.names);
        schema.rejection(&value.written.schema, &value.bytes, names)
    }

    /// Traces each type again, which is too slow for an async task.
    pub fn finish(self, kind: Described) -> Description {
        let mut description = Description {
            key_field: self.key_field,
            methods: self.methods,
            timeouts: self.timeouts,
            json_results: self.json_results,
            ..Description::default()
        };
        for (place, schema) in self.types {
            match place {
                Place::Datum => description.datum = Some(schema.with_aliases().encode()),
                Place::Event => description.event = Some(schema.with_aliases().encode()),
                _ => {}
            }
            if kind == Described::TopicInput || place == Place::Event {
                let full = schema.with_defaults();
                description.with_defaults = full.and_then(|full| wire::encode(&full).ok());
            }
            if let (Described::Service, Place::Takes(method)) = (kind, &place)
                && let Some(full) = schema.with_defaults()
                && let Ok(encoded) = wire::encode(&full)
            {
                description.requests.insert(method.clone(), encoded);
            }
            if let Some(outline) = schema.outline() {
                description
                    .outlines
                    .push((place.clone(), outline.encode_with_decimals()));
            }
            if let Some(mut forms) = schema.forms() {
                if kind == Described::Topic {
                    forms = forms.with_empty_defaults().unwrap_or(forms);
                }
                description.forms.push((place, Arc::new(forms)));
            }
        }
        description
    }
}
