//! JSON as text, for programs that pass values on without looking into them.

use std::fmt;

use serde_json::Value;

use super::{
    from_json::{entries, items},
    leaf,
};

/// One valid JSON value, as text on one line.
///
/// A [`Value`] sorts the keys of a map as text, so that a price of 100 comes before 99, and it can take forty times the
/// memory of its text. So `dynamic` returns this type, in which the entries of a map keep their order.
/// To look inside a value, call [`to_value`](Self::to_value).
///
/// ```
/// use mosaik::dynamic::JsonText;
/// use serde_json::json;
///
/// let asks = JsonText::object([("99", json!(1).into()), ("100", json!(2).into())]);
/// assert_eq!(asks.as_str(), r#"{"99":1,"100":2}"#);
/// assert_eq!(asks.to_value()["100"], 2);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonText(pub(super) String);

impl JsonText {
    /// Takes the output of a JSON serializer.
    #[doc(hidden)]
    pub fn of_serialized(json: String) -> Self {
        Self(json)
    }

    /// Makes an object with these members, in this order.
    pub fn object<'a>(members: impl IntoIterator<Item = (&'a str, Self)>) -> Self {
        let members = members.into_iter();
        let members = members.map(|(name, value)| format!("{}:{value}", Value::from(name)));
        Self(format!("{{{}}}", Vec::from_iter(members).join(",")))
    }

    /// Makes an array with these items.
    pub fn array(items: impl IntoIterator<Item = Self>) -> Self {
        let items: Vec<_> = items.into_iter().map(String::from).collect();
        Self(format!("[{}]", items.join(",")))
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns a copy of the member with this name, if the value is an object and has one. Each call reads the whole text.
    pub fn get(&self, name: &str) -> Option<Self> {
        let members = entries("", &self.0).ok()?;
        let (_, value) = members.into_iter().find(|(key, _)| key == name)?;
        Some(Self(value.into()))
    }

    /// Returns the items, if the value is an array.
    #[doc(hidden)]
    pub fn items(&self) -> Option<Vec<Self>> {
        let items = items("", &self.0).ok()?;
        Some(items.into_iter().map(|item| Self(item.into())).collect())
    }

    /// Parses the text.
    pub fn to_value(&self) -> Value {
        leaf::to_value(&self.0)
    }

    /// Whether the value is an object whose only member has this name, as a variant of an enum is.
    #[doc(hidden)]
    pub fn is_variant(&self, name: &str) -> bool {
        self.0.starts_with(&format!("{{\"{name}\":"))
            && entries("", &self.0).is_ok_and(|members| members.len() == 1)
    }
}

impl From<Value> for JsonText {
    fn from(value: Value) -> Self {
        Self(value.to_string())
    }
}

impl From<JsonText> for String {
    fn from(text: JsonText) -> Self {
        text.0
    }
}

/// With `{:#}`, the text is indented.
impl fmt::Display for JsonText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate()
            && let Ok(node) = leaf::Node::parse(&self.0)
            && let Ok(indented) = serde_json::to_string_pretty(&node)
        {
            return f.write_str(&indented);
        }
        f.write_str(&self.0)
    }
}
