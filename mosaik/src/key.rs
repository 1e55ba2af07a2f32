//! The key of a keyed group, and its text in the name of the key's group.

use std::any::type_name;

use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::keyed,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::groups::{Ctx, DeclaredGroup, GroupClient, Lead, Leadable};

/// The longest text of a key, in bytes.
pub(crate) const MAX_KEY: usize = 128;

/// A type with `#[mosaik::group(per = …)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a keyed group",
    note = "name the type of its keys, as in `#[mosaik::group(per = u32)]`"
)]
pub trait KeyedGroup: DeclaredGroup {
    /// An integer, a `String`, or a newtype of one.
    type Key: Serialize + DeserializeOwned + Send + 'static;
    /// The client of one key.
    type Client: From<GroupClient<Self>>;
}

/// A [`Ctx`] or a [`Lead`], from which the generated function `key_of` reads the key.
pub trait KeySource {
    /// The name of the group.
    #[doc(hidden)]
    fn name_of_group(source: &Self) -> &str;
}

impl KeySource for Ctx {
    fn name_of_group(ctx: &Self) -> &str {
        ctx.assigned_name().unwrap_or_default()
    }
}

impl<M: Leadable> KeySource for Lead<M> {
    fn name_of_group(lead: &Self) -> &str {
        lead.group.name()
    }
}

/// Reads the key for the generated function `key_of`.
pub fn key_of<K: DeserializeOwned, S: KeySource>(source: &S) -> K {
    let key = keyed::split(S::name_of_group(source)).and_then(|(_, key)| parse_key(key));
    key.unwrap_or_else(|| panic!("this group has no key of type `{}`", type_name::<K>()))
}

/// Whether `text` is the text of a key of `M`.
pub fn is_key<M: KeyedGroup>(text: &str) -> bool {
    parse_key::<M::Key>(text).is_some_and(|key| key_text(&key).as_deref() == Ok(text))
}

pub(crate) fn key_text<K: Serialize>(key: &K) -> Result<String, ErrorText> {
    text_of_json(serde_json::to_string(key), type_name::<K>())
}

/// JSON shows a newtype as its content. A `Value` could not hold an integer of 128 bits.
fn text_of_json(json: serde_json::Result<String>, type_name: &str) -> Result<String, ErrorText> {
    let json = json.map_err(ErrorText::of)?;
    let text = match json
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'-')
    {
        true => json,
        false => serde_json::from_str(&json).map_err(|_| {
            format!("a key is an integer, a string, or a newtype of one, but `{type_name}` is not")
        })?,
    };
    check_key(&text).map(|()| text)
}

pub(crate) fn check_key(text: &str) -> Result<(), ErrorText> {
    match (1..=MAX_KEY).contains(&text.len()) && !text.contains(char::is_control) && text != "*" {
        true => Ok(()),
        false => Err(error_text!(
            "a key has 1 to {MAX_KEY} bytes without control characters, and is not `*`"
        )),
    }
}

pub(crate) fn parse_key<K: DeserializeOwned>(text: &str) -> Option<K> {
    serde_json::from_str(&Value::from(text).to_string())
        .or_else(|_| serde_json::from_str(text))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
    struct Id<T>(T);

    fn check<K: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(key: K, text: &str) {
        assert_eq!(key_text(&key).unwrap(), text);
        assert_eq!(parse_key(text), Some(key));
    }

    #[test]
    fn keys_are_read_back_from_their_text() {
        check(-7, "-7");
        check(Id(u128::MAX), &u128::MAX.to_string());
        for text in ["7", "BTC/€", "\"a\"", " "] {
            check(Id(text.to_owned()), text);
        }
    }

    #[test]
    fn other_values_are_no_keys() {
        let long = "x".repeat(MAX_KEY + 1);
        for text in [
            key_text(&1.0),
            key_text(&(1, 2)),
            key_text(&""),
            key_text(&"\n"),
            key_text(&long),
        ] {
            assert!(text.is_err(), "{text:?}");
        }
    }
}
