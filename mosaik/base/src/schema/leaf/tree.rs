//! Parsed JSON that keeps the text of each value, so that no number is rounded and no key is lost.

use std::{borrow::Cow, cell::OnceCell};

use serde::{Serialize, Serializer, de::IgnoredAny, ser::Error as _};
use serde_json::{Number, Value};

use crate::{
    compact::Order as _,
    error_text::{ErrorText, error_text},
    wire::{digest_bytes, mix},
};

/// The name of the newtype around a text that readers keep. No Rust name has a colon.
pub(crate) const WRAPPED: &str = "mosaik::json::Json";
/// The name of the newtype around a text that readers parse while they decode it.
pub(crate) const PARSED: &str = "mosaik::json";
/// The name by which serde_json's `RawValue` exchanges its text.
pub(super) const RAW_VALUE: &str = "$serde_json::private::RawValue";
/// The name by which serde_json's `Number` exchanges its text, with the feature `arbitrary_precision`.
pub(super) const RAW_NUMBER: &str = "$serde_json::private::Number";

/// The most arrays and objects around a value, as in serde_json.
pub(super) const MAX_DEPTH: usize = 127;

pub(crate) struct Node<'t> {
    pub(super) text: &'t str,
    pub(super) content: Content<'t>,
}

pub(super) enum Content<'t> {
    /// A number, a boolean or `null`.
    Word,
    String(Cow<'t, str>),
    /// The cell holds the items as bytes, for a type that borrows bytes.
    Array(Vec<Node<'t>>, OnceCell<Box<[u8]>>),
    Object(Vec<(Cow<'t, str>, Node<'t>)>),
}

impl<'t> Node<'t> {
    pub(crate) fn parse(mut text: &'t str) -> Result<Self, ErrorText> {
        check_grammar(text)?;
        Self::take(&mut text, 0)
    }

    /// The part of [`Schema::content_digest`](crate::schema::Schema::content_digest) for JSON. The order of an object's
    /// members does not count, and neither does a member that is `null`.
    pub(in crate::schema) fn content_digest(&self) -> u64 {
        match &self.content {
            Content::Word => mix(1, digest_bytes(self.text.as_bytes())),
            Content::String(text) => mix(2, digest_bytes(text.as_bytes())),
            Content::Array(items, _) => items.iter().map(Self::content_digest).fold(3, mix),
            Content::Object(members) => members
                .iter()
                .filter(|(_, value)| value.text != "null")
                .map(|(name, value)| mix(digest_bytes(name.as_bytes()), value.content_digest()))
                .fold(4, u64::wrapping_add),
        }
    }

    /// Takes the next value from the rest of a valid text.
    fn take(rest: &mut &'t str, depth: usize) -> Result<Self, ErrorText> {
        skip_separators(rest);
        let start = *rest;
        let content = match start.bytes().next() {
            Some(b'[' | b'{') if depth == MAX_DEPTH => return Err(too_deep().into()),
            Some(b'[') => {
                *rest = &start[1..];
                let mut items = Vec::new();
                while !take_end(rest) {
                    items.push(Self::take(rest, depth + 1)?);
                }
                Content::Array(items, OnceCell::new())
            }
            Some(b'{') => {
                *rest = &start[1..];
                let mut entries = Vec::new();
                while !take_end(rest) {
                    let key = take_string(rest)?;
                    // With a feature, a reader's serde_json would parse the value of such a key, in place of the object.
                    if matches!(&*key, RAW_VALUE | RAW_NUMBER) {
                        return Err(error_text!("the key {key:?} is reserved"));
                    }
                    entries.push((key, Self::take(rest, depth + 1)?));
                }
                Content::Object(entries)
            }
            Some(b'"') => Content::String(take_string(rest)?),
            _ => {
                take_word(rest);
                Content::Word
            }
        };
        let text = &start[..start.len() - rest.len()];
        Ok(Self { text, content })
    }

    /// Identifies the value within its text.
    pub(super) fn address(&self) -> usize {
        self.text.as_ptr().addr()
    }

    /// The text with sorted keys and without spaces. Fails if an object has a key twice.
    pub(crate) fn sorted(&self) -> Result<String, ErrorText> {
        self.normalized(false)
    }

    pub(super) fn normalized(&self, sorts_arrays: bool) -> Result<String, ErrorText> {
        let mut parts = Vec::new();
        match &self.content {
            Content::Word => Ok(self.text.into()),
            Content::String(text) => Ok(quoted(text)),
            Content::Array(items, _) => {
                for item in items {
                    parts.push(item.normalized(sorts_arrays)?);
                }
                if sorts_arrays {
                    parts.order();
                }
                Ok(format!("[{}]", parts.join(",")))
            }
            Content::Object(entries) => {
                let mut keys: Vec<(&str, usize)> =
                    entries.iter().map(|(key, _)| &**key).zip(0..).collect();
                keys.order();
                if let Some(pair) = keys.windows(2).find(|pair| pair[0].0 == pair[1].0) {
                    return Err(error_text!("an object has the key {:?} twice", pair[0].0));
                }
                for (key, at) in keys {
                    let value = entries[at].1.normalized(sorts_arrays)?;
                    parts.push(format!("{}:{value}", quoted(key)));
                }
                Ok(format!("{{{}}}", parts.join(",")))
            }
        }
    }
}

impl Serialize for Node<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let text = self.text;
        match &self.content {
            Content::String(text) => to.serialize_str(text),
            Content::Array(items, _) => to.collect_seq(items),
            Content::Object(entries) => {
                to.collect_map(entries.iter().map(|(key, value)| (key, value)))
            }
            Content::Word if text == "null" => to.serialize_none(),
            Content::Word if text == "-0" => to.serialize_f64(-0.0),
            Content::Word if let Ok(flag) = text.parse() => to.serialize_bool(flag),
            Content::Word if let Ok(number) = text.parse() => to.serialize_u64(number),
            Content::Word if let Ok(number) = text.parse() => to.serialize_i64(number),
            Content::Word if let Ok(number) = text.parse() => to.serialize_u128(number),
            Content::Word if let Ok(number) = text.parse() => to.serialize_i128(number),
            Content::Word if let Some(number) = float(text) => to.serialize_f64(number),
            Content::Word => text
                .parse::<Number>()
                .map_err(S::Error::custom)?
                .serialize(to),
        }
    }
}

/// Whether the program has serde_json's feature `arbitrary_precision`.
pub(super) fn keeps_digits() -> bool {
    Number::from_u128(u128::MAX).is_some()
}

/// The float that is nearest to a number, unless this program keeps digits which the float would lose.
pub(super) fn float(text: &str) -> Option<f64> {
    let float = text.parse().ok()?;
    let number = Number::from_f64(float)?;
    (!keeps_digits() || number.to_string() == text).then_some(float)
}

pub(super) fn too_deep() -> String {
    format!("it nests deeper than {MAX_DEPTH} levels")
}

pub(super) fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// Checks a text without recursion. The functions below take only texts that have passed.
pub(super) fn check_grammar(text: &str) -> Result<(), ErrorText> {
    match serde_json::from_str::<IgnoredAny>(text) {
        Ok(_) => Ok(()),
        Err(error) => Err(error_text!("not JSON: {error}")),
    }
}

pub(super) fn skip_separators(rest: &mut &str) {
    *rest = rest.trim_start_matches([',', ':', ' ', '\t', '\r', '\n']);
}

/// Takes a closing bracket, if it comes next.
pub(super) fn take_end(rest: &mut &str) -> bool {
    skip_separators(rest);
    let after = rest.strip_prefix([']', '}']);
    *rest = after.unwrap_or(*rest);
    after.is_some()
}

/// Takes a number, a boolean or `null`.
pub(super) fn take_word(rest: &mut &str) {
    let is_in_word =
        |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '+' | '-' | '.');
    *rest = rest.trim_start_matches(is_in_word);
}

pub(super) fn take_string<'t>(rest: &mut &'t str) -> Result<Cow<'t, str>, ErrorText> {
    let bytes = rest.as_bytes();
    let mut end = 1;
    while bytes[end] != b'"' {
        end += if bytes[end] == b'\\' { 2 } else { 1 };
    }
    let (string, after) = rest.split_at(end + 1);
    *rest = after;
    if !string.contains('\\') {
        return Ok(Cow::Borrowed(&string[1..end]));
    }
    serde_json::from_str(string).map_err(|error| error_text!("not JSON: {error}"))
}
