//! Finds a renamed field in the parts of a type that cannot be traced.
//!
//! For an enum with `tag`, or a struct with `flatten`, serde first copies the JSON into a private buffer, so a trace
//! never sees which fields the type asks for. But the type can read a sample with only its required fields, and write
//! it again. The further fields in the written text are those that have a default.
//!
//! This shows less than a trace. It misses aliases, the content of a value that the sample leaves empty, and a
//! field that `skip_serializing_if` leaves out of a struct with `flatten`.

use serde::{Deserialize, Serialize};

use super::model::{Cursor, Outline};
use crate::{
    compact::{VecMap, VecSet},
    schema::{
        leaf::{
            content::Rewrite,
            tree::{Content, Node},
            writer::showing_skipped,
        },
        model::{Table, Type},
    },
};

/// The objects that a type has written for its untraced parts.
///
/// Each is listed under its path, in which a tag tells the variants of an enum apart: `value.event[type=Fill]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shapes(VecMap<String, Shape>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Shape {
    written: VecSet<String>,
    /// The written fields that the type has added to a sample.
    defaulted: VecSet<String>,
}

/// A field that the reader ignores, beside a field for which it would take the default.
pub(super) struct Replacement<'a> {
    pub(super) path: &'a str,
    pub(super) written: &'a str,
    pub(super) read: &'a str,
}

/// One value of a sample, as the type has read it and as it has written it.
struct Rewritten<'a> {
    given: &'a Node<'a>,
    written: &'a Node<'a>,
    /// The value's place in the outline, or `None` if its type could not be traced.
    traced: Option<Cursor<'a>>,
}

impl Shapes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Lets a type write its `samples` again. A string among the names of `variants` is taken for a tag.
    pub(super) fn of(
        outline: &Outline,
        samples: &[String],
        variants: &VecSet<&str>,
        rewrite: Rewrite,
    ) -> Self {
        let mut shapes = Self::default();
        for given in samples.iter().filter_map(|sample| Node::parse(sample).ok()) {
            if let Some(Ok(text)) = showing_skipped(|| rewrite(&mut *given.source()))
                && let Ok(written) = Node::parse(&text.json)
            {
                let value = Rewritten {
                    given: &given,
                    written: &written,
                    traced: outline.cursor(Table::ROOT),
                };
                shapes.learn("value", &value, variants);
            }
        }
        shapes
    }

    /// Records the untraced objects in `value`.
    ///
    /// It enters only the values that the sample has. A default may be a map, whose keys are no fields.
    fn learn(&mut self, path: &str, value: &Rewritten<'_>, variants: &VecSet<&str>) {
        let entries = match (&value.given.content, &value.written.content) {
            (Content::Object(_), Content::Object(entries)) => entries,
            (Content::Array(given, _), Content::Array(written, _)) => {
                for (index, (given, written)) in given.iter().zip(written).enumerate() {
                    let traced = value.traced.and_then(|cursor| cursor.item(index));
                    self.learn(
                        &format!("{path}[{index}]"),
                        &Rewritten {
                            given,
                            written,
                            traced,
                        },
                        variants,
                    );
                }
                return;
            }
            _ => return,
        };

        let mut path = path.to_owned();
        if !value.traced.is_some_and(Cursor::lists_all_members) {
            // A tag looks like a field that holds a plain enum, so each of these becomes a part of the path.
            for (key, written) in entries {
                if let Content::String(name) = &written.content
                    && value.given_member(key).is_some()
                    && variants.iter().any(|variant| variant == name)
                {
                    path += &format!("[{key}={name}]");
                }
            }
            let is_map = value
                .traced
                .is_some_and(|cursor| matches!(cursor.ty(), Type::Map { .. }));
            for (key, _) in entries {
                let is_defaulted = value.given_member(key).is_none();
                // A struct with `flatten` and without required fields looks like a map, whose sample has an invented key.
                if is_map && !is_defaulted {
                    continue;
                }
                let shape = self.0.entry(path.clone()).or_default();
                shape.written.insert(key.to_string());
                if is_defaulted {
                    shape.defaulted.insert(key.to_string());
                }
            }
        }
        for (key, written) in entries {
            if let Some(given) = value.given_member(key) {
                let traced = value.traced.and_then(|cursor| cursor.member(key));
                self.learn(
                    &format!("{path}.{key}"),
                    &Rewritten {
                        given,
                        written,
                        traced,
                    },
                    variants,
                );
            }
        }
    }

    /// Lists the objects of this type in which `reader` seems to have renamed a field.
    pub(super) fn replacements<'a>(
        &'a self,
        reader: &'a Self,
    ) -> impl Iterator<Item = Replacement<'a>> {
        self.0.iter().filter_map(|(path, own)| {
            let other = reader.0.get(path)?;
            let written = own
                .written
                .iter()
                .find(|name| !other.written.contains(*name))?;
            let read = other
                .defaulted
                .iter()
                .find(|name| !own.written.contains(*name))?;
            Some(Replacement {
                path,
                written,
                read,
            })
        })
    }
}

impl<'a> Rewritten<'a> {
    fn given_member(&self, key: &str) -> Option<&'a Node<'a>> {
        let Content::Object(entries) = &self.given.content else {
            return None;
        };
        let (_, value) = entries.iter().find(|(name, _)| name == key)?;
        Some(value)
    }
}

#[cfg(feature = "test-support")]
crate::fuzz::formats::pin_types!("schemas/shapes of untraced JSON": Shapes);
