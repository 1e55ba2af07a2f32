//! The forms in which people write a type: the formats of its leaves, its primary names and its defaults.
//!
//! Forms lie beside a schema, and enter no fingerprint and no log. A conversion walks both together, and matches members
//! by name. So the forms of today's type also serve messages of older types. Forms may come from a faulty peer.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    format::Format,
    leaf::Outline,
    model::{OR, Type},
};
use crate::error_text::ErrorText;

/// The forms of a type and of its nested types. The first is the root. Newtypes are left out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Forms(pub(super) Vec<Form>);

/// The defaults that no clock and no random number gives.
const EMPTY: [&str; 7] = ["null", "false", "0", "0.0", r#""""#, "[]", "{}"];

impl Forms {
    /// Keeps only the defaults that are empty or zero. Returns `None` if there are no others.
    pub fn with_empty_defaults(&self) -> Option<Self> {
        let is_other = |text: &String| !EMPTY.contains(&text.as_str());
        let has_other = |form: &Form| match form {
            Form::Members(members) => members
                .iter()
                .flat_map(|member| &member.default)
                .any(is_other),
            _ => false,
        };
        let mut forms = self.0.iter().any(has_other).then(|| self.clone())?;
        for form in &mut forms.0 {
            let Form::Members(members) = form else {
                continue;
            };
            for member in members {
                member.default.take_if(|text| is_other(text));
            }
        }
        Some(forms)
    }
}

/// The form of one type. Each number is a position in [`Forms`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Form {
    Plain,
    Leaf(Format),
    /// The item of an option, a sequence or an array.
    Each(usize),
    /// The items of a tuple, or the key and the value of a map.
    Items(Vec<usize>),
    Members(Vec<Member>),
    /// A JSON leaf inside a postcard value.
    Json(Content),
}

/// The outline of the `T` in a `Json<T>`, or of a field with `#[serde(with = "mosaik::json")]`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "Bytes", into = "Bytes")]
pub(super) struct Content(pub(super) Arc<Outline>);

impl From<Content> for Bytes {
    fn from(content: Content) -> Self {
        content.0.encode_with_decimals().into()
    }
}

impl TryFrom<Bytes> for Content {
    type Error = ErrorText;

    fn try_from(bytes: Bytes) -> Result<Self, ErrorText> {
        Ok(Self(Outline::decode(&bytes)?.into()))
    }
}

/// A named field, or a variant.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Member {
    /// All names, as in a schema.
    pub(super) names: String,
    /// The name that the type writes, if the member has aliases.
    pub(super) primary: Option<String>,
    /// The text of the default, as plain JSON.
    pub(super) default: Option<String>,
    /// Whether this is an `Option` whose absence the type does not take for `None`.
    #[serde(default)]
    pub(super) has_other_default: bool,
    pub(super) form: usize,
}

/// The JSON that stands for a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Output is as `serde_json` writes a value. Input may use the forms.
    #[default]
    Plain,
    /// Output uses the forms too, and has decimals and integers of 64 bits or more as strings.
    Readable,
    /// Each value has one form, which a [JSON Schema](super::json_schema) describes and JavaScript does not round.
    Portable,
}

/// The way in which one schema converts to and from JSON.
#[derive(Clone, Debug, Default)]
pub struct Style {
    forms: Arc<Forms>,
    /// The position of the schema's root in `forms`.
    root: Option<usize>,
    /// The names of the root's items, if these are the arguments of a group's method.
    pub(super) arguments: Option<Vec<String>>,
    pub(super) dialect: Dialect,
    /// Whether the root is a `Result` that travels as JSON, where the schema does not show that.
    pub is_json_result: bool,
}

impl Style {
    pub fn new(forms: Arc<Forms>, arguments: Option<Vec<String>>, dialect: Dialect) -> Self {
        Self {
            forms,
            root: Some(0),
            arguments,
            dialect,
            is_json_result: false,
        }
    }

    pub(super) fn with_empty_defaults(&self) -> Option<Self> {
        Some(Self {
            forms: Arc::new(self.forms.with_empty_defaults()?),
            ..self.clone()
        })
    }

    pub(super) fn guide(&self) -> Guide<'_> {
        Guide {
            forms: &self.forms.0,
            at: self.root,
        }
    }

    /// The style of a nested type. Each step selects an item.
    pub(super) fn part(&self, path: &[usize]) -> Self {
        Self {
            root: path.iter().copied().fold(self.guide(), Guide::item).at,
            arguments: None,
            ..self.clone()
        }
    }
}

/// A position in forms. The default knows nothing.
#[derive(Clone, Copy, Default)]
pub(super) struct Guide<'a> {
    forms: &'a [Form],
    at: Option<usize>,
}

impl<'a> Guide<'a> {
    /// Tells two uses of one type apart, if their forms differ.
    pub(super) fn position(self) -> Option<usize> {
        self.at
    }

    pub(super) fn format(self) -> Option<Format> {
        match self.form()? {
            Form::Leaf(format) => Some(*format),
            _ => None,
        }
    }

    /// The content of a JSON leaf.
    pub(super) fn outline(self) -> Option<&'a Outline> {
        match self.form()? {
            Form::Json(content) => Some(&content.0),
            _ => None,
        }
    }

    pub(super) fn item(self, index: usize) -> Self {
        let at = match self.form() {
            Some(Form::Each(item)) => Some(*item),
            Some(Form::Items(items)) => items.get(index).copied(),
            _ => None,
        };
        Self { at, ..self }
    }

    pub(super) fn member(self, names: &str) -> Self {
        let at = self.find(names).map(|member| member.form);
        Self { at, ..self }
    }

    /// A field of a struct, or a named item of a tuple.
    pub(super) fn field(self, index: usize, names: &str) -> Self {
        match self.form() {
            Some(Form::Members(_)) => self.member(names),
            _ => self.item(index),
        }
    }

    /// Picks the primary name from a member's `names`.
    pub(super) fn primary(self, names: &str) -> Option<&str> {
        let primary = self.find(names)?.primary.as_deref()?;
        names.split(OR).chain([names]).find(|name| *name == primary)
    }

    pub(super) fn default_of(self, names: &str) -> Option<&'a str> {
        self.find(names)?.default.as_deref()
    }

    /// Whether a field of the type `ty` is `None` if it is left out.
    pub(super) fn defaults_to_none(self, names: &str, ty: &Type) -> bool {
        matches!(ty, Type::Option(_))
            && self
                .find(names)
                .is_none_or(|member| !member.has_other_default)
    }

    fn find(self, names: &str) -> Option<&'a Member> {
        let Form::Members(members) = self.form()? else {
            return None;
        };
        let is_wanted = |name: &str| names.split(OR).any(|wanted| wanted == name);
        let shares_name = |member: &&Member| member.names.split(OR).any(is_wanted);
        let same = members.iter().find(|member| member.names == names);
        same.or_else(|| members.iter().find(shares_name))
    }

    fn form(self) -> Option<&'a Form> {
        self.forms.get(self.at?)
    }
}
