//! Finds a renamed field in the parts of a type that cannot be traced.
//!
//! For an enum with `tag` or `untagged`, or a struct with `flatten`, serde first copies the JSON into a private buffer,
//! so a trace never sees which fields the type asks for. But the type can read a sample with only its required fields,
//! and write it again. The further fields in the written text are those that have a default. Each option, list and map
//! that is still empty then gets a [sample of its own](super::samples).
//!
//! This shows less than a trace. It misses aliases, a value for which no sample is found, and a field that
//! `skip_serializing_if` leaves out of a struct with `flatten`.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::{
    model::{Cursor, Outline},
    samples::{Place, Samples, Visit, rewritten},
};
use crate::{
    compact::{VecMap, VecSet},
    schema::{
        leaf::{
            content::Rewrite,
            tree::{Content, Node, quoted},
        },
        model::{Table, Type},
    },
};

/// The objects that a type has written for its untraced parts.
///
/// Each is listed under its path, in which a tag tells the variants of an enum apart: `value.event[type=Fill]`. The
/// variants of an `untagged` enum share one path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shapes(VecMap<String, Vec<Shape>>);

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

impl Shapes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Lets a type write its `samples` again, and the further samples that these lead to.
    pub(super) fn of(outline: &Outline, samples: Samples, rewrite: Rewrite) -> Self {
        let mut learner = Learner {
            shapes: Self::default(),
            samples,
            rewrite,
            filled: VecSet::new(),
            visited: VecSet::new(),
        };
        while let Some(sample) = learner.samples.texts.pop_front() {
            if let Ok(given) = Node::parse(&sample)
                && let Some(text) = rewritten(&sample, rewrite)
                && let Ok(written) = Node::parse(&text)
            {
                learner.learn(&Rewritten {
                    given: Some(&given),
                    written: &written,
                    traced: outline.cursor(Table::ROOT),
                    path: "value".into(),
                    place: Place::default(),
                    siblings: &VecSet::new(),
                    field: Field::default(),
                });
            }
        }
        learner.shapes
    }

    /// Makes the shapes smaller, by those with the longest paths.
    pub(super) fn forget_deepest(&mut self) {
        let longest = self.0.keys().map(String::len).max().unwrap_or_default();
        self.0.retain(|path, _| path.len() < longest * 3 / 4);
    }

    /// Lists the objects of this type in which `reader` seems to have renamed a field.
    pub(super) fn replacements<'a>(
        &'a self,
        reader: &'a Self,
    ) -> impl Iterator<Item = Replacement<'a>> {
        self.0.iter().filter_map(|(path, shapes)| {
            let readers = reader.0.get(path)?;
            let (written, read) = shapes
                .iter()
                .find_map(|shape| shape.replaced_in(readers, shapes))?;
            Some(Replacement {
                path,
                written,
                read,
            })
        })
    }
}

impl Shape {
    /// Compares this object with the most similar one among the `readers` that find their required fields in it.
    ///
    /// `writers` are all objects that the writer has at this path.
    fn replaced_in<'a>(
        &'a self,
        readers: &'a [Self],
        writers: &[Self],
    ) -> Option<(&'a str, &'a str)> {
        let is_written = |name: &&String| self.written.contains(*name);
        let replaced = |reader: &'a Self| {
            let mut names = self.written.iter();
            let ignored = names.find(|name| !reader.written.contains(*name))?;
            let defaulted = reader.defaulted.iter().find(|name| !is_written(name))?;
            Some((ignored.as_str(), defaulted.as_str()))
        };
        let can_read = |reader: &&Self| {
            let mut names = reader.written.iter();
            names.all(|name| is_written(&name) || reader.defaulted.contains(name))
        };
        // The types of the fields may select another variant than the names do, so a tie counts for the reader.
        let closest = readers.iter().filter(can_read).max_by_key(|reader| {
            let shared = reader.written.iter().filter(is_written).count();
            (shared, replaced(reader).is_none())
        })?;
        // If the writer has the reader's object too, this object belongs to a further variant, and nothing was renamed.
        let is_unchanged = |writer: &Self| writer.written == closest.written;
        if writers.iter().any(is_unchanged) {
            return None;
        }
        replaced(closest)
    }
}

type Entries<'a> = [(Cow<'a, str>, Node<'a>)];

/// One value of a sample, as the type has read it and as it has written it.
struct Rewritten<'a> {
    /// `None` for a field that the type has added.
    given: Option<&'a Node<'a>>,
    written: &'a Node<'a>,
    /// The value's place in the outline, or `None` if its type could not be traced.
    traced: Option<Cursor<'a>>,
    path: String,
    place: Place,
    /// The fields of the nearest untraced object around the value, which tell `untagged` variants apart.
    siblings: &'a VecSet<String>,
    field: Field,
}

/// Where a value lies in the nearest object around it.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Field {
    name: String,
    /// The number of lists and maps between the field and the value.
    nesting: usize,
}

impl Field {
    fn item(&self) -> Self {
        Self {
            name: self.name.clone(),
            nesting: self.nesting + 1,
        }
    }
}

struct Learner {
    shapes: Shapes,
    samples: Samples,
    rewrite: Rewrite,
    /// The paths and siblings of the values for which further samples were sought.
    filled: VecSet<(String, VecSet<String>)>,
    /// The same without the way that leads to each field, so that a recursive type has only so many of them.
    visited: VecSet<(Field, VecSet<String>)>,
}

impl Learner {
    /// Records the untraced objects in `value`.
    ///
    /// It enters only the values that the sample has. A default may be a map, whose keys are no fields.
    fn learn(&mut self, value: &Rewritten<'_>) {
        let Rewritten { path, place, .. } = value;
        let is_empty = value.given.is_none_or(|given| given.text == "null");
        if let Some(visit) = self.visit(value, path.clone(), value.field.clone()) {
            self.samples.fill(place, is_empty, visit, self.rewrite);
        }
        let given = value.given.map(|given| &given.content);
        match (given, &value.written.content) {
            (Some(Content::Object(_)), Content::Object(written)) if written.is_empty() => {
                if let Some(visit) = self.visit(value, format!("{path}.*"), value.field.item()) {
                    self.samples.fill_map(place, visit, self.rewrite);
                }
            }
            (Some(Content::Object(given)), Content::Object(written)) => {
                self.learn_object(value, given, written);
            }
            (Some(Content::Array(..)), Content::Array(written, _)) if written.is_empty() => {
                if let Some(visit) = self.visit(value, format!("{path}[0]"), value.field.item()) {
                    let item = place.inside("[", "]");
                    self.samples.fill(&item, true, visit, self.rewrite);
                }
            }
            (Some(Content::Array(given, _)), Content::Array(written, _)) => {
                self.learn_array(value, given, written);
            }
            _ => {}
        }
    }

    /// Decides whether to seek further samples for a place in `value`. Each untraced path gets one search.
    fn visit(&mut self, value: &Rewritten<'_>, path: String, field: Field) -> Option<Visit> {
        if value.traced.is_some() {
            return None;
        }
        self.visit_any(value, path, field)
    }

    fn visit_any(&mut self, value: &Rewritten<'_>, path: String, field: Field) -> Option<Visit> {
        if !self.filled.insert((path, value.siblings.clone())) {
            return None;
        }
        let visit = match self.visited.insert((field, value.siblings.clone())) {
            true => Visit::First,
            false => Visit::Repeated,
        };
        self.samples
            .may_search(&value.place, visit)
            .then_some(visit)
    }

    fn learn_array(&mut self, value: &Rewritten<'_>, given: &[Node<'_>], written: &[Node<'_>]) {
        for (index, (item, written)) in given.iter().zip(written).enumerate() {
            let traced = value.traced.and_then(|cursor| cursor.item(index));
            if is_traced_scalar(traced, written) {
                continue;
            }
            let earlier = given[..index].iter().flat_map(|item| [item.text, ","]);
            let later = given[index + 1..].iter().flat_map(|item| [",", item.text]);
            let before = format!("[{}", String::from_iter(earlier));
            let after = format!("{}]", String::from_iter(later));
            self.learn(&Rewritten {
                given: Some(item),
                written,
                traced,
                path: format!("{}[{index}]", value.path),
                place: value.place.inside(&before, &after),
                siblings: value.siblings,
                field: value.field.item(),
            });
        }
    }

    fn learn_object(&mut self, value: &Rewritten<'_>, given: &Entries<'_>, written: &Entries<'_>) {
        let is_traced = value.traced.is_some_and(|cursor| match cursor.ty() {
            // A struct with `flatten` and without required fields looks like a map. Only its empty sample tells them apart.
            Type::Map { .. } => !given.is_empty(),
            _ => cursor.lists_all_members(),
        });
        let mut path = value.path.clone();
        let mut fields = VecSet::new();
        if !is_traced {
            self.find_open_tags(value, given, written);
            path += &self.tags(given, written);
            fields = self.record(&path, given, written);
        }
        for (key, written) in written {
            let member = member(given, key);
            // A traced map says nothing about the default of a flattened field.
            let traced = member
                .and(value.traced)
                .and_then(|cursor| cursor.member(key));
            if (is_traced && member.is_none()) || is_traced_scalar(traced, written) {
                continue;
            }
            // The member goes last, so that no errors of other members follow its own.
            let others = given.iter().filter(|(other, _)| other != key);
            let others = others.map(|(other, json)| format!("{}:{},", quoted(other), json.text));
            let before = format!("{{{}{}:", String::from_iter(others), quoted(key));
            self.learn(&Rewritten {
                given: member,
                written,
                traced,
                path: format!("{path}.{key}"),
                place: value.place.inside(&before, "}"),
                siblings: &fields,
                field: Field {
                    name: key.to_string(),
                    nesting: 0,
                },
            });
        }
    }

    /// Seeks further samples if a tag has taken the empty name for its `#[serde(other)]` variant.
    fn find_open_tags(
        &mut self,
        value: &Rewritten<'_>,
        given: &Entries<'_>,
        written: &Entries<'_>,
    ) {
        for (key, written) in written {
            if member(given, key).is_some_and(|given| given.text == r#""""#)
                && is_name(written)
                && let path = format!("{}[{key}]", value.path)
                && let Some(visit) = self.visit_any(value, path, value.field.item())
            {
                self.samples
                    .number_variants(&value.place, key, visit, self.rewrite);
            }
        }
    }

    /// The tags of an object, as a part of its path. A field that holds a plain enum looks like a tag, and counts as one.
    fn tags(&self, given: &Entries<'_>, written: &Entries<'_>) -> String {
        let mut tags = String::new();
        for (key, written) in written {
            if let Some(given) = member(given, key)
                && let Content::String(name) = &written.content
            {
                let is_numbered = given.text.parse::<u64>().is_ok() && is_name(written);
                if is_numbered || self.samples.variants.iter().any(|variant| variant == name) {
                    tags += &format!("[{key}={name}]");
                }
            }
        }
        tags
    }

    /// Adds an object to the shapes, and returns the names of its fields.
    fn record(&mut self, path: &str, given: &Entries<'_>, written: &Entries<'_>) -> VecSet<String> {
        let written: VecSet<String> = written.iter().map(|(key, _)| key.to_string()).collect();
        let mut defaulted = written.clone();
        defaulted.retain(|key| member(given, key).is_none());
        let shapes = self.shapes.0.entry(path.into()).or_default();
        match shapes.iter_mut().find(|shape| shape.written == written) {
            Some(shape) => shape.defaulted.extend(defaulted),
            None => shapes.push(Shape {
                written: written.clone(),
                defaulted,
            }),
        }
        written
    }
}

/// Whether a value looks like the name of a variant. A decimal is also written as a string, but begins with a digit.
fn is_name(written: &Node<'_>) -> bool {
    matches!(&written.content, Content::String(text) if text.starts_with(char::is_alphabetic))
}

fn is_traced_scalar(traced: Option<Cursor<'_>>, written: &Node<'_>) -> bool {
    traced.is_some() && matches!(written.content, Content::Word | Content::String(_))
}

fn member<'a>(object: &'a Entries<'a>, key: &str) -> Option<&'a Node<'a>> {
    let (_, value) = object.iter().find(|(name, _)| name == key)?;
    Some(value)
}

#[cfg(feature = "test-support")]
crate::fuzz::formats::pin_types!("schemas/shapes of untraced JSON": Shapes);
