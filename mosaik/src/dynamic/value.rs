//! The JSON that goes in and comes out.

use bytes::Bytes;
use mosaik_base::{
    error_text::{ErrorText, error_text},
    schema::{JsonText, Schema, SchemaError},
};
use mosaik_net::declare::{Description, EncodedMessage, Verdict};
use mosaik_services::Outcome;
use serde_json::{Value, json};

use super::error::{Error, ErrorKind};

/// One JSON value, from a [`Value`] or from text. Only text keeps all digits of a number beyond 64 bits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    pub(super) text: String,
    quoting: Quoting,
}

/// Whether a string needs its quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quoting {
    Needed,
    Optional,
    /// Quotes would be part of the string.
    Never,
}

impl Input {
    /// Takes JSON text, which is checked when it is used.
    pub fn json(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            quoting: Quoting::Needed,
        }
    }

    /// Like [`json`](Self::json), but a string needs no quotes. That holds for all inputs except the arguments of a method.
    pub fn word(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            quoting: Quoting::Optional,
        }
    }

    /// Like [`word`](Self::word), but any text is a string if the type has one, even `"a"` or `null`. Suits a part of a URL.
    pub fn text(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            quoting: Quoting::Never,
        }
    }

    /// Errors call the value `name`.
    pub(super) fn encode(&self, schema: &Schema, name: &str) -> Result<Bytes, Error> {
        let encoded = match self.quoting {
            Quoting::Needed => schema.encode_json(name, &self.text),
            Quoting::Optional => schema.encode_word(name, &self.text),
            Quoting::Never => schema.encode_text(name, &self.text),
        };
        encoded
            .map(Bytes::from)
            .map_err(|why| ErrorKind::Invalid.because(why))
    }

    /// Returns one valid JSON value that fits the schema, for use inside a larger value.
    pub(super) fn fitted(&self, schema: &Schema, name: &str) -> Result<String, Error> {
        self.encode(schema, name)?;
        if self.quoting == Quoting::Needed {
            return Ok(self.text.clone());
        }
        let fits = |json: &str| schema.encode_json(name, json).is_ok();
        let quoted = json!(self.text).to_string();
        let is_string = match self.quoting {
            Quoting::Never => fits(&quoted),
            _ => !fits(&self.text),
        };
        Ok(if is_string { quoted } else { self.text.clone() })
    }
}

impl From<Value> for Input {
    fn from(value: Value) -> Self {
        Self::json(value.to_string())
    }
}

/// The result of a method, or one item of its stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer {
    /// A `Result` appears as `{"Ok":…}` or `{"Err":…}`.
    pub value: JsonText,
    /// Whether the method returns a `Result`, and has returned `Err`.
    pub is_err: bool,
    is_ok: bool,
}

impl Answer {
    /// Returns the contents of `Ok` or `Err`. The answer of a method without a `Result` counts as `Ok`.
    ///
    /// # Errors
    /// The method's own `Err`.
    pub fn into_result(self) -> Result<JsonText, JsonText> {
        match (self.is_ok, self.is_err) {
            (true, _) if let Some(value) = self.value.get("Ok") => Ok(value),
            (_, true) if let Some(error) = self.value.get("Err") => Err(error),
            _ => Ok(self.value),
        }
    }

    pub(super) fn decode(schema: &Schema, bytes: &[u8]) -> Result<Self, Error> {
        let value = schema.to_large_json(bytes).map_err(|error| {
            Error::unreadable(error)
                .context("the method ran, but its result cannot be shown")
                .with_outcome(Outcome::Ran)
        })?;
        // A schema does not see inside JSON, where only the form reveals a `Result`.
        let is_json = schema.may_be_json_result();
        Ok(Self {
            is_err: (is_json || schema.name() == Some("Result")) && value.is_variant("Err"),
            is_ok: (is_json || schema.is_result()) && value.is_variant("Ok"),
            value,
        })
    }
}

/// The types of a method of a group or a service.
pub(super) struct Signature<'a> {
    pub(super) name: &'a str,
    /// Whether each member of the request is one argument.
    pub(super) is_list: bool,
    pub(super) returns: &'a Schema,
}

impl Signature<'_> {
    pub(super) fn encode(&self, takes: &Schema, arguments: &[Input]) -> Result<Bytes, Error> {
        let name = self.name;
        let texts: Vec<_> = arguments.iter().map(|input| input.text.clone()).collect();
        let encoded = match &texts[..] {
            _ if self.returns.is_stated() => Err(ErrorText::of(SchemaError::Opaque)),
            [object] if self.is_list && takes.is_portable() => takes.encode_named(object),
            arguments if self.is_list => takes.encode_arguments(arguments),
            [] => (takes.encode_json("request", "null"))
                .or(Err(error_text!("`request` is missing: give {takes}"))),
            [request] => takes.encode_json("request", request),
            _ => Err("the method takes one JSON value".into()),
        };
        encoded.map(Bytes::from).map_err(|why| {
            ErrorKind::Invalid.because(format!("nothing was sent to `{name}`: {why}"))
        })
    }
}

pub(super) fn describe_topic(schema: &Schema, description: &Description) -> Value {
    json!({ "datum": schema.outlined(), "declaration": description.to_json() })
}

/// The messages of some inputs, up to the first input that fails.
pub(crate) struct Batch {
    pub(crate) datums: Vec<EncodedMessage>,
    pub(crate) failure: Option<Error>,
}

impl Batch {
    /// `limit` is the size of the largest message, in bytes.
    pub(super) fn encode(schema: &Schema, inputs: &[Input], limit: usize) -> Self {
        let mut datums = Vec::new();
        let encoded: Result<(), Error> = inputs.iter().try_for_each(|input| {
            let payload = input.encode(schema, "datum")?;
            let len = payload.len();
            if len > limit {
                let why = format!("it has {len} bytes, and the limit is {limit}: send it in parts");
                return Err(ErrorKind::Invalid.because(why));
            }
            datums.push(EncodedMessage { key: None, payload });
            Ok(())
        });
        let failure = encoded
            .err()
            .map(|error| error.context("the message cannot be sent"));
        Self { datums, failure }
    }

    pub(super) fn payloads(&self) -> Vec<Bytes> {
        self.datums
            .iter()
            .map(|message| message.payload.clone())
            .collect()
    }

    /// Keeps only the messages that the declared type has accepted, and gives them their keys.
    pub(super) fn apply(&mut self, verdict: Result<Verdict, Error>) {
        let (keys, failure) = match verdict {
            Ok(Verdict { keys, rejection }) => {
                let why = format!("the declared type rejects the message: {rejection}");
                (keys, ErrorKind::Rejected.because(why))
            }
            Err(error) => (Vec::new(), error),
        };
        if keys.len() < self.datums.len() {
            self.datums.truncate(keys.len());
            self.failure = Some(failure);
        }
        for (message, key) in self.datums.iter_mut().zip(keys) {
            message.key = key;
        }
    }

    /// The message of a batch with one input.
    pub(super) fn only(mut self) -> Result<EncodedMessage, Error> {
        match self.failure {
            Some(failure) => Err(failure),
            None => Ok(self.datums.remove(0)),
        }
    }
}
