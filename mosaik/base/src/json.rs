//! JSON inside postcard, for types that need a self-describing format. `mosaik::json` has the guide.

use std::{fmt, marker::PhantomData, sync::Arc};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _, MapAccess, Visitor},
    ser::Error as _,
};
use serde_json::Value;

use crate::{
    error_text::ErrorText,
    schema::leaf::{self, Node, PARSED, WRAPPED},
};

/// A `T` that is held as JSON text.
///
/// Replicas store and compare the text, so a member with an older `T` drops no field, and a text that it cannot read
/// never stops it. In a human-readable format, the wrapper appears as `T` does.
///
/// A service takes no request in which a field that `T` lacks has a value, because its handler would overlook that
/// field. To pass any JSON through a service, use a `Json<Value>`.
///
/// Two versions of `T` may write one value differently. So a `Json` cannot be a key, and has no `Hash` or `Ord`.
pub struct Json<T> {
    text: Arc<str>,
    value: PhantomData<fn() -> T>,
}

/// A value cannot be written as JSON, or a text cannot be read as the type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct JsonError(ErrorText);

impl<T> Json<T> {
    /// Writes a value, with sorted keys.
    ///
    /// # Errors
    /// Fails if [readers would not get that value](self), or if an object has a key twice.
    pub fn new(value: &T) -> Result<Self, JsonError>
    where
        T: Serialize + DeserializeOwned,
    {
        let text = leaf::to_text(value)
            .and_then(|text| text.sorted())
            .and_then(|text| leaf::verified(text, leaf::rewrite::<T>));
        Ok(Self::of_text(text.map_err(JsonError)?.into()))
    }

    /// Parses the text, at each call.
    ///
    /// If a command calls this, a change of `T` changes what that command does.
    ///
    /// # Errors
    /// Fails if another program has written a text that `T` does not accept.
    pub fn get(&self) -> Result<T, JsonError>
    where
        T: DeserializeOwned,
    {
        leaf::read(&self.text).map_err(JsonError)
    }

    /// The text, as its writer made it.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Outside a check any text passes, because a replica stops at a value that it cannot decode.
    fn received(text: String) -> Result<Self, ErrorText>
    where
        T: Serialize + DeserializeOwned,
    {
        leaf::check_leaf(&text, leaf::rewrite::<T>)?;
        Ok(Self::of_text(text.into()))
    }

    fn of_text(text: Arc<str>) -> Self {
        Self {
            text,
            value: PhantomData,
        }
    }
}

impl<T: Default + Serialize + DeserializeOwned> Default for Json<T> {
    /// # Panics
    /// Panics if [`Json::new`] refuses the default of `T`.
    fn default() -> Self {
        Self::new(&T::default()).expect("the default value must be writable as JSON")
    }
}

impl<T> Clone for Json<T> {
    fn clone(&self) -> Self {
        Self::of_text(self.text.clone())
    }
}

impl<T> PartialEq for Json<T> {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl<T> Eq for Json<T> {}

impl<T> fmt::Debug for Json<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Json({})", self.text)
    }
}

impl<T> Serialize for Json<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_newtype_struct(WRAPPED, &Text(&self.text))
    }
}

impl<'de, T: Serialize + DeserializeOwned> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if !from.is_human_readable() {
            leaf::set_content(leaf::rewrite::<T>);
        }
        from.deserialize_newtype_struct(WRAPPED, WrappedVisitor(PhantomData))
    }
}

/// Writes a field with `#[serde(with = "mosaik::json")]`.
///
/// # Errors
/// Fails if [readers would not get that value](self).
pub fn serialize<T: Serialize + DeserializeOwned, S: Serializer>(
    value: &T,
    to: S,
) -> Result<S::Ok, S::Error> {
    if to.is_human_readable() {
        return value.serialize(to);
    }
    let text = leaf::to_text(value).and_then(|text| leaf::verified(text, leaf::rewrite::<T>));
    to.serialize_newtype_struct(PARSED, &text.map_err(S::Error::custom)?)
}

/// Reads a field with `#[serde(with = "mosaik::json")]`.
///
/// # Errors
/// Fails if `T` does not accept the JSON.
pub fn deserialize<'de, T: Serialize + DeserializeOwned, D: Deserializer<'de>>(
    from: D,
) -> Result<T, D::Error> {
    if from.is_human_readable() {
        return T::deserialize(from);
    }
    leaf::set_content(leaf::rewrite::<T>);
    from.deserialize_newtype_struct(PARSED, ParsedVisitor(PhantomData))
}

struct Text<'a>(&'a str);

impl Serialize for Text<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match to.is_human_readable() {
            true => Node::parse(self.0).map_err(S::Error::custom)?.serialize(to),
            false => to.serialize_str(self.0),
        }
    }
}

struct WrappedVisitor<T>(PhantomData<T>);

impl<'de, T: Serialize + DeserializeOwned> Visitor<'de> for WrappedVisitor<T> {
    type Value = Json<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> Result<Json<T>, D::Error> {
        if from.is_human_readable() && leaf::is_in_leaf() {
            // A detour through an older `T` would drop the newer fields.
            let text = Value::deserialize(from)?.to_string();
            return Json::received(text).map_err(D::Error::custom);
        }
        if from.is_human_readable() {
            return Json::new(&T::deserialize(from)?).map_err(D::Error::custom);
        }
        Json::received(String::deserialize(from)?).map_err(D::Error::custom)
    }

    /// Inside another leaf, the text arrives as the only entry of a map.
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Json<T>, A::Error> {
        match entries.next_entry::<String, String>()? {
            Some((name, text)) if name == WRAPPED => Json::received(text).map_err(A::Error::custom),
            _ => Err(A::Error::custom("the format has no newtypes")),
        }
    }
}

struct ParsedVisitor<T>(PhantomData<T>);

impl<'de, T: Serialize + DeserializeOwned> Visitor<'de> for ParsedVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> Result<T, D::Error> {
        let text = String::deserialize(from)?;
        leaf::check_leaf(&text, leaf::rewrite::<T>).map_err(D::Error::custom)?;
        leaf::read(&text).map_err(D::Error::custom)
    }

    /// A trace asks for a sample with a map, which no postcard bytes can do.
    fn visit_map<A: MapAccess<'de>>(self, _: A) -> Result<T, A::Error> {
        leaf::guess().ok_or_else(|| A::Error::custom("the type accepts no sample of JSON"))
    }
}
