//! Schemas traced through `Deserialize`, their fingerprints and their differences.
//!
//! A schema describes the postcard layout of a message: its types and the names of their fields and
//! variants. Peers compare [`Fingerprint`]s before the first message. If the fingerprints differ, the
//! peers exchange schemas, and [`Schema::difference`] describes the mismatch. [`resolve`] reads
//! one schema as another.

mod describe;
mod difference;
mod format;
mod forms;
mod from_json;
mod given;
mod json;
mod json_schema;
mod json_text;
pub mod leaf;
mod leaves;
mod lengths;
mod model;
mod parts;
pub(crate) mod reader;
mod render;
mod resolve;
#[cfg(test)]
mod tests;
mod trace;
mod wide;

use std::{fmt, sync::Arc};

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    error_text::{ErrorText, error_text},
    wire::{self, Rules},
};
use difference::Purpose;
pub use forms::{Dialect, Forms, Style};
pub use given::{DeclaredSamples, Sample, add_samples};
pub use given::{sample_count, samples_setter};
pub use json_schema::{Definitions, Direction, Selection};
pub use json_text::JsonText;
pub use lengths::Lengths;
use model::Table;
use model::Type;
use reader::TraceError;
pub use reader::{Origin, Read, ReadError, Readable, Reader, Source, Writable};
pub use resolve::Resolver;
pub use resolve::{Conversion, Dropped, FullSchema, Losses, PART, Plan, Transcoder, ValueChange};
pub use trace::Effort;
use trace::Traced;

/// Largest encoded schema, in bytes: 64 KiB.
pub const MAX_SCHEMA: usize = 64 * 1024;

/// Longest name of a type, field or variant in a schema, in bytes.
const MAX_NAME: usize = 256;

/// Number of hexadecimal digits in the short form of a fingerprint.
const SHORT_LEN: usize = 10;

/// The wire layout of a message.
///
/// A schema is traced from the type. If tracing is impossible, the author states a version instead.
#[derive(Clone, Debug)]
pub struct Schema {
    /// The schema that peers announce and fingerprint.
    kind: Kind,
    /// The schema with the names of aliased members, which `kind` identifies by index.
    named: Option<Table>,
    /// The fixed lengths, which neither the encoding nor the fingerprint covers.
    lengths: Option<Arc<Lengths>>,
    /// Whether the trace needed a search.
    is_searched: bool,
    /// The type, if this program has traced it.
    origin: Option<Arc<Origin>>,
    style: Option<Arc<Style>>,
    /// The type of a message that travels as JSON, if this program has that type.
    rewrite: Option<leaf::Rewrite>,
    /// The content of a message that travels as JSON, if this program has its type or a description of it.
    outline: Option<Arc<leaf::Outline>>,
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        (&self.kind, &self.named) == (&other.kind, &other.named)
    }
}

impl Eq for Schema {}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Kind {
    Traced(Table),
    Stated { name: String, version: String },
}

impl Schema {
    /// Traces the schema of `T`, nested types included.
    ///
    /// `T` is deserialized from sample values, repeatedly, until every variant of every enum was
    /// seen; nothing is serialized.
    ///
    /// # Errors
    /// Fails if `T` needs a self-describing format (`untagged`, `tag`, `flatten`,
    /// `serde_json::Value`). Such a type travels as [JSON](crate::json). Also fails if `T` rejects all samples; in
    /// that case, put `samples(…)` on the declaration.
    pub fn trace<T: DeserializeOwned>() -> Result<Self, SchemaError> {
        Self::trace_readable(Readable::of::<T>())
    }

    /// Reports `NeedsJson` as `Untraceable` or `SelfDescribing`, which are the variants that programs match.
    fn trace_readable(ty: Readable) -> Result<Self, SchemaError> {
        Self::of_readable(ty, Effort::Search).map_err(|error| match error {
            SchemaError::NeedsJson {
                type_name,
                reason,
                is_searched: true,
            } => SchemaError::Untraceable { type_name, reason },
            SchemaError::NeedsJson { type_name, .. } => SchemaError::SelfDescribing { type_name },
            error => error,
        })
    }

    #[doc(hidden)]
    pub fn of_readable(ty: Readable, effort: Effort) -> Result<Self, SchemaError> {
        Self::traced(trace::trace(ty, effort), ty)
    }

    /// Checks that a type with a stated schema can be sent. A type that is too large to trace or
    /// rejects samples passes.
    ///
    /// # Errors
    /// Fails if postcard does not support the type.
    #[doc(hidden)]
    pub fn check_stated(ty: Readable) -> Result<(), SchemaError> {
        match Self::of_readable(ty, Effort::Stated) {
            Err(error) if error.forbids_carrying() => Err(error),
            _ => Ok(()),
        }
    }

    /// Traces the schema of `T` and infers the rules for writing its values. If the schema is
    /// stated, tries fewer samples, because the type may be too large to trace.
    #[doc(hidden)]
    pub fn trace_written<T: Serialize + DeserializeOwned>(
        is_stated: bool,
    ) -> (Result<Self, SchemaError>, Rules) {
        Self::trace_written_with::<T>(Effort::new(is_stated))
    }

    #[doc(hidden)]
    pub fn trace_written_with<T: Serialize + DeserializeOwned>(
        effort: Effort,
    ) -> (Result<Self, SchemaError>, Rules) {
        Self::of_writable(Writable::of::<T>(), effort)
    }

    #[doc(hidden)]
    pub fn of_writable(ty: Writable<'_>, effort: Effort) -> (Result<Self, SchemaError>, Rules) {
        let (traced, rules) = trace::trace_written(ty, effort);
        (Self::traced(traced, ty.readable), rules)
    }

    fn traced(traced: Result<Traced, TraceError>, ty: Readable) -> Result<Self, SchemaError> {
        let type_name = ty.rust_name;
        let traced = traced.map_err(|error| error.for_type(type_name))?;
        let schema = Self::of_table(traced.announced, type_name)?;
        let named = traced.named.filter(|table| {
            let named = Self::of_table(table.clone(), type_name);
            named.is_ok()
        });
        Ok(Self {
            named,
            lengths: traced.lengths.map(Arc::new),
            is_searched: traced.is_searched,
            origin: Some(Arc::new(ty.into())),
            ..schema
        })
    }

    fn of_table(table: Table, type_name: &'static str) -> Result<Self, SchemaError> {
        let checked = table.check();
        checked.map_err(|reason| SchemaError::Untraceable {
            type_name,
            reason: reason.into(),
        })?;
        let schema = Self::of_kind(Kind::Traced(table));
        let len = schema.encode().len();
        if len > MAX_SCHEMA {
            return Err(SchemaError::TooLarge { len });
        }
        Ok(schema)
    }

    fn of_kind(kind: Kind) -> Self {
        Self {
            kind,
            named: None,
            lengths: None,
            is_searched: false,
            origin: None,
            style: None,
            rewrite: None,
            outline: None,
        }
    }

    /// Creates a schema from a version string. The author guarantees that types with the same
    /// version are compatible.
    pub fn stated(name: &str, version: &str) -> Self {
        Self::of_kind(Kind::Stated {
            name: name.into(),
            version: version.into(),
        })
    }

    /// Returns the schema with all names of its aliased members. If there are aliases, the
    /// fingerprint changes.
    #[doc(hidden)]
    pub fn with_aliases(&self) -> Self {
        let named = self.named.clone().map(Kind::Traced);
        Self {
            kind: named.unwrap_or_else(|| self.kind.clone()),
            named: None,
            lengths: self.lengths.clone(),
            is_searched: self.is_searched,
            origin: self.origin.clone(),
            style: self.style.clone(),
            rewrite: self.rewrite,
            outline: self.outline.clone(),
        }
    }

    /// Names the type from which [`forms`](Self::forms) learns.
    #[doc(hidden)]
    pub fn with_origin(self, origin: Origin) -> Self {
        Self {
            // The trace of a type says nothing about its JSON.
            origin: (!self.is_json()).then(|| Arc::new(origin)),
            ..self
        }
    }

    #[doc(hidden)]
    pub fn with_style(&self, style: Style) -> Self {
        Self {
            style: Some(Arc::new(style)),
            ..self.clone()
        }
    }

    /// Whether output has integers of 64 bits or more as strings.
    #[doc(hidden)]
    pub fn is_readable(&self) -> bool {
        let style = self.style.as_ref();
        style.is_some_and(|style| style.dialect != Dialect::Plain)
    }

    #[doc(hidden)]
    pub fn is_portable(&self) -> bool {
        let style = self.style.as_ref();
        style.is_some_and(|style| style.dialect == Dialect::Portable)
    }

    /// The fixed lengths, if there are any and they are known.
    #[doc(hidden)]
    pub fn lengths(&self) -> Option<&Lengths> {
        self.lengths.as_deref()
    }

    /// Adds the fixed lengths that a peer has sent beside the schema.
    #[doc(hidden)]
    pub fn with_lengths(self, lengths: Option<Lengths>) -> Self {
        Self {
            lengths: lengths.map(Arc::new),
            ..self
        }
    }

    #[doc(hidden)]
    pub fn without_lengths(self) -> Self {
        Self {
            lengths: None,
            ..self
        }
    }

    /// Describes a value that has another fixed length in `other`.
    #[doc(hidden)]
    pub fn length_difference(&self, other: &Self) -> Option<String> {
        self.lengths()?.difference(other.lengths()?)
    }

    /// Checks that no value of this schema has another fixed length in `target`.
    fn keeps_lengths(&self, target: &Self) -> Result<(), ErrorText> {
        let both = self.lengths().zip(target.lengths());
        match both.and_then(|(from, to)| from.change(to)) {
            Some((label, from, to)) => Err(error_text!("{label} changes from {from} to {to}")),
            None => Ok(()),
        }
    }

    /// Whether tracing the type needs a search. Data of versions 0.1.0 and 0.1.1 has no schema of such a type.
    #[doc(hidden)]
    pub fn is_searched(&self) -> bool {
        self.is_searched
    }

    /// Whether the type is a `Result`. The encoding of an `Err` then starts with the byte 1.
    #[doc(hidden)]
    pub fn is_result(&self) -> bool {
        let Kind::Traced(table) = &self.kind else {
            return false;
        };
        matches!(table.get(Table::ROOT), Type::Enum { variants, .. } if variants.iter().map(|variant| variant.name.as_str()).eq(["Ok", "Err"]))
    }

    #[doc(hidden)]
    pub fn is_stated(&self) -> bool {
        matches!(self.kind, Kind::Stated { .. })
    }

    /// Returns the digest that peers compare. Equal schemas have equal fingerprints in every
    /// binary.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint(blake3::derive_key("mosaik/schema/1", &self.encode()))
    }

    /// The canonical encoding, which [`decode`](Self::decode) reads.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(&self.kind).expect("postcard can encode every schema")
    }

    /// Reads a schema that a peer sent.
    ///
    /// # Errors
    /// Fails if the input is longer than [`MAX_SCHEMA`] or is not a valid schema.
    pub fn decode(bytes: &[u8]) -> Result<Self, SchemaError> {
        if bytes.len() > MAX_SCHEMA {
            return Err(SchemaError::TooLarge { len: bytes.len() });
        }
        let kind: Kind =
            wire::decode(bytes).map_err(|error| SchemaError::Malformed(error.to_string()))?;
        match &kind {
            Kind::Traced(table) => table.check(),
            Kind::Stated { name, version } => {
                model::check_name(name).and_then(|()| model::check_name(version))
            }
        }
        .map_err(|why| SchemaError::Malformed(why.into()))?;
        Ok(Self::of_kind(kind))
    }

    /// Describes the first difference from `other`, or returns `None` if both describe the same
    /// data. In the text, "here" means `self` and "there" means `other`.
    pub fn difference(&self, other: &Self) -> Option<String> {
        self.differs(other, Purpose::Exchange)
    }

    /// Like `difference`, for values that were written with `written` and are only read with
    /// `self`. Enums in `self` may have appended variants.
    #[doc(hidden)]
    pub fn difference_for_reading(&self, written: &Self) -> Option<String> {
        self.differs(written, Purpose::Reading)
    }

    fn differs(&self, other: &Self, purpose: Purpose) -> Option<String> {
        match (&self.kind, &other.kind) {
            (Kind::Traced(here), Kind::Traced(there)) => {
                difference::difference(here, there, purpose)
                    .or_else(|| self.length_difference(other))
            }
            (here, there) if here == there => None,
            (here, there) => Some(format!("the schema is {here} here and {there} there")),
        }
    }

    /// The name that serde gives the type, if it is a traced struct or enum.
    #[doc(hidden)]
    pub fn root_name(&self) -> Option<&str> {
        let Kind::Traced(table) = &self.kind else {
            return None;
        };
        match table.get(Table::ROOT) {
            Type::Struct { name, .. } | Type::Enum { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Whether a message is a string or a sequence of bytes, alone or in a newtype. All of them look the same on the wire.
    #[doc(hidden)]
    pub fn is_bytes(&self) -> bool {
        let Kind::Traced(table) = &self.kind else {
            return false;
        };
        let root = match table.get(Table::ROOT) {
            root if root.is_json() => return false,
            Type::Struct {
                body: model::Body::NewType(item),
                ..
            } => table.get(*item),
            root => root,
        };
        match root {
            Type::Str | Type::Bytes => true,
            Type::Seq(item) => *table.get(*item) == Type::U8,
            _ => false,
        }
    }

    /// Decodes one message to JSON, the way `serde_json` would have written it.
    ///
    /// Bytes become arrays of numbers, as `serde_json` writes them. Integers beyond 64 bits become
    /// strings, as do map keys of other types. A float that JSON lacks becomes `"NaN"`, `"inf"` or `"-inf"`.
    /// A field or variant with `#[serde(alias)]` appears under one of its names.
    ///
    /// # Errors
    /// Fails if the bytes are not exactly one message of this schema, or exceed the depth or size
    /// limit. Also fails if the schema is stated by hand.
    pub fn to_json(&self, bytes: &[u8]) -> Result<serde_json::Value, SchemaError> {
        Ok(self.to_json_text(bytes)?.to_value())
    }

    /// Like [`Self::to_json`], without a tree of values.
    #[doc(hidden)]
    pub fn to_json_text(&self, bytes: &[u8]) -> Result<JsonText, SchemaError> {
        let style = self.style.as_deref();
        match &self.kind {
            Kind::Traced(table) => {
                // `table` has numbers in place of the names of members with aliases.
                let named = self.named.as_ref().unwrap_or(table);
                json::to_json(named, style, self.outline(), bytes)
            }
            Kind::Stated { .. } => Err(SchemaError::Opaque),
        }
    }

    /// Like [`Self::to_large_json`], for the first of several values. Also returns the remaining bytes.
    #[doc(hidden)]
    pub fn first_to_json<'a>(&self, bytes: &'a [u8]) -> Result<(JsonText, &'a [u8]), SchemaError> {
        let Kind::Traced(table) = &self.kind else {
            return Err(SchemaError::Opaque);
        };
        let (json, extra) =
            json::first_to_json(table, self.style.as_deref(), self.outline(), bytes)?;
        Ok((json, &bytes[bytes.len() - extra..]))
    }

    /// Like [`Self::to_json_text`], with a size limit that grows with the message.
    #[doc(hidden)]
    pub fn to_large_json(&self, bytes: &[u8]) -> Result<JsonText, SchemaError> {
        let style = self.style.as_deref();
        match &self.kind {
            Kind::Traced(table) => json::to_large_json(table, style, self.outline(), bytes),
            Kind::Stated { .. } => Err(SchemaError::Opaque),
        }
    }
}

pub fn find_unordered<T: DeserializeOwned>() -> Option<String> {
    trace::find_unordered(Readable::of::<T>())
}

/// Whether a clone of a `T` may share a `Mutex` or the like with the original. Each call traces the type.
pub fn has_shared_cells<T: DeserializeOwned>() -> bool {
    trace::has_shared_cells(Readable::of::<T>())
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Kind::Traced(table) => f.write_str(&render::definitions(table)),
            stated @ Kind::Stated { .. } => stated.fmt(f),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Traced(_) => f.write_str("traced"),
            Self::Stated { name, version } => write!(f, "stated as {version:?} for `{name}`"),
        }
    }
}

/// The digest of a [`Schema`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// Creates a fingerprint from a raw digest.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the raw digest.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the first ten hexadecimal digits, for display.
    pub fn short(&self) -> String {
        let mut digits = HEXLOWER.encode(&self.0);
        digits.truncate(SHORT_LEN);
        digits
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({})", self.short())
    }
}

/// A schema cannot be traced, read or used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SchemaError {
    /// The type needs a self-describing format, as `serde_json::value::RawValue` does. With
    /// postcard, its values could be sent but not decoded. See [`json`](crate::json).
    #[error(
        "`{type_name}` cannot be carried: it needs a self-describing format, as `untagged`, `tag`, `flatten` and \
         dynamic values such as `serde_json::Value` do, but the format is postcard; wrap that part as \
         `mosaik::json::Json<T>`"
    )]
    SelfDescribing {
        /// The type that was traced.
        type_name: &'static str,
    },
    /// A part of the type needs a self-describing format, in a place that does not fall back to [JSON](crate::json).
    #[error("`{type_name}` cannot be carried: {reason}")]
    #[non_exhaustive]
    NeedsJson {
        /// The type that was traced.
        type_name: &'static str,
        /// The field, and the type to wrap.
        reason: String,
        /// Whether that part follows a type which checks its values.
        is_searched: bool,
    },
    /// `Serialize` and `Deserialize` use different fields.
    /// Change the type's attributes as `reason` explains.
    #[error("`{type_name}` cannot be carried: {reason}")]
    Mismatched {
        /// The type that was traced.
        type_name: &'static str,
        /// A description of the first mismatched field.
        reason: String,
    },
    /// The type accepts none of the sample values, or is too large or too deep to trace. Add `samples(…)`, or state a
    /// version with `schema = "v1"` on the declaration, and change it whenever the type changes.
    #[error(
        "the schema of `{type_name}` cannot be traced: {reason}; as a last resort, state a version with \
         `schema = \"v1\"` on its declaration"
    )]
    Untraceable {
        /// The type that was traced.
        type_name: &'static str,
        /// Why tracing failed.
        reason: String,
    },
    /// The schema is larger than peers accept. Make the type smaller, or state a version with
    /// `schema = "v1"` on the declaration.
    #[error(
        "the schema takes {len} bytes, over the limit of {MAX_SCHEMA}; state a version with `schema = \"v1\"` on the \
         declaration"
    )]
    TooLarge {
        /// Length of its encoding, in bytes.
        len: usize,
    },
    /// The bytes are not a schema. The peer that sent them is faulty or of another version.
    #[error("not a schema: {0}")]
    Malformed(String),
    /// The schema is stated by hand and does not describe the bytes. If the type can be traced,
    /// remove `schema = "v1"` from the declaration.
    #[error("data with a schema that is stated by hand, as `schema = \"v1\"`, cannot be decoded")]
    Opaque,
    /// The bytes are not a message of the schema. Its producer is faulty.
    #[error("not a message of the schema: {0}")]
    Datum(String),
    /// A type cannot read the values of another schema. The text names the change to undo or to give
    /// a default.
    #[error("the types do not fit: {0}")]
    Incompatible(String),
    /// A node would refuse a declaration. The text names the type or the option to correct.
    #[error("a node would refuse {0}")]
    Refused(String),
}

impl SchemaError {
    /// Whether the type cannot be sent even with a stated schema.
    #[doc(hidden)]
    pub fn forbids_carrying(&self) -> bool {
        match self {
            // Such a type runs without a schema as long as its values avoid that part.
            Self::NeedsJson { is_searched, .. } => !is_searched,
            error => matches!(error, Self::SelfDescribing { .. } | Self::Mismatched { .. }),
        }
    }

    /// Adds the `remedy` for a type whose mismatched fields do no harm in JSON.
    #[doc(hidden)]
    pub fn or_with_json(mut self, remedy: &str) -> Self {
        if let Self::Mismatched { reason, .. } = &mut self {
            *reason +=
                &format!("; if the type is meant for JSON, as a struct with `tag` is, {remedy}");
        }
        self
    }
}

#[cfg(feature = "test-support")]
crate::fuzz::formats::pin_types!("schemas/schema": Kind);
