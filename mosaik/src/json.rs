//! Carries types that need a self-describing format, as JSON inside postcard.
//!
//! Examples are `serde_json::Value`, and types with the serde attributes `flatten`, `tag` or `untagged`. A message,
//! request or answer with such a part travels as JSON by itself, and peers still compare its other fields. Mark the
//! part, and the rest of the type keeps the speed of postcard.
//!
//! Groups and stores need the wrapper [`Json`]. Streams, durable topics and services also take
//! `#[serde(with = "mosaik::json")]`.
//!
//! ```
//! use mosaik::json::Json;
//! use serde_json::{Value, json};
//!
//! #[mosaik::stream]
//! struct Webhook {
//!     headers: Json<Value>,
//!     #[serde(with = "mosaik::json")]
//!     body: Value,
//! }
//!
//! let headers = Json::new(&json!({ "retry": 2, "host": "a" }))?;
//! assert_eq!(headers.text(), r#"{"host":"a","retry":2}"#);
//! assert_eq!(headers.get()?["retry"], 2);
//! # Ok::<(), mosaik::json::JsonError>(())
//! ```
//!
//! A value means what serde_json makes of it, except that floats are read exactly. So nested `untagged` variants that
//! serialize alike arrive as the first. An omitted field arrives as its default, so a `skip_serializing_if` that matches
//! several values loses them. In both cases, the sender may get no error. The sender refuses:
//!
//! - a float that is not finite;
//! - a `Some` that is written as `null`;
//! - more than 127 nested arrays and objects;
//! - a value that is not read back, or is then written differently;
//! - an `untagged` variant that it sees being read back as another variant.
//!
//! serde hides the variant of a nested value. Variants that write the same types are told apart only in a whole
//! message, in a marked part, or in a field of a declared message. That field may also be an `Option` or a `Vec`.
//!
//! To trace a field with the attribute, mosaik makes up a value for it. If the field's type accepts none, the whole
//! message travels as JSON. The wrapper needs no such value.

pub use mosaik_base::json::{Json, JsonError, deserialize, serialize};
