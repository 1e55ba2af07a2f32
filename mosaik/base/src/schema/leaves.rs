//! The [JSON leaves](super::leaf) of a schema, and the messages that are one such leaf.

use std::sync::Arc;

use super::{
    Kind, Schema, SchemaError,
    leaf::{self, Outline, PARSED, Rewrite},
    lengths::pairs,
    model::{Body, Ref, Table, Type},
    render,
};
use crate::{compact::VecSet, error_text::ErrorText};

/// Stands for a place outside all structs and enums.
const WHOLE: &str = "value";
/// The name of [`Schema::any_bytes`].
const ANY_BYTES: &str = "mosaik::any_bytes";

impl Schema {
    /// The schema of a message that travels as JSON. A version meets the same version only in that codec.
    #[doc(hidden)]
    pub fn json(stated: Option<&str>) -> Self {
        if let Some(version) = stated {
            return Self::stated(PARSED, version);
        }
        let types = [Type::parsed_json(1), Type::Str];
        Self::of_kind(Kind::Traced(Table::canonical(&types, Table::ROOT)))
    }

    /// The schema with which a consumer of raw bytes accepts JSON. A consumer without a schema expects postcard.
    #[doc(hidden)]
    pub fn any_bytes() -> Self {
        Self::stated(ANY_BYTES, "1")
    }

    #[doc(hidden)]
    pub fn is_any_bytes(&self) -> bool {
        matches!(&self.kind, Kind::Stated { name, .. } if name == ANY_BYTES)
    }

    /// Falls back to JSON if the trace has failed for want of a self-describing format.
    #[doc(hidden)]
    pub fn or_json(traced: Result<Self, SchemaError>) -> Result<Self, SchemaError> {
        match traced {
            Err(SchemaError::NeedsJson { .. }) => Ok(Self::json(None)),
            traced => traced,
        }
    }

    /// Whether the whole message travels as JSON.
    #[doc(hidden)]
    pub fn is_json(&self) -> bool {
        match &self.kind {
            Kind::Traced(table) => table.get(Table::ROOT).name() == Some(PARSED),
            Kind::Stated { name, .. } => name == PARSED,
        }
    }

    /// Whether the whole message travels as JSON, and may be a `Result`. Only a portable schema knows for sure.
    #[doc(hidden)]
    pub fn may_be_json_result(&self) -> bool {
        let is_described = self
            .style
            .as_ref()
            .is_some_and(|style| style.is_json_result);
        self.is_json() && (is_described || !self.is_portable())
    }

    /// The fields and variants that hold a leaf.
    #[doc(hidden)]
    pub fn json_places(&self) -> Vec<String> {
        self.places(Type::is_json)
    }

    /// Whether a value can hold a leaf.
    #[doc(hidden)]
    pub fn has_json(&self) -> bool {
        matches!(&self.kind, Kind::Traced(table) if table.iter().any(Type::is_json))
    }

    /// Names the type for [`check_exact`](Self::check_exact), and traces its [outline](Self::outline).
    #[doc(hidden)]
    pub fn with_rewrite(self, rewrite: Rewrite) -> Self {
        let outline = self
            .may_have_outline()
            .then(|| Outline::of_written(rewrite));
        Self {
            rewrite: self.is_json().then_some(rewrite),
            outline: outline.flatten(),
            ..self
        }
    }

    /// Adds the outline that a peer has described.
    #[doc(hidden)]
    pub fn with_outline(self, outline: Option<Arc<Outline>>) -> Self {
        Self {
            outline: outline.filter(|_| self.may_have_outline()),
            ..self
        }
    }

    /// The content of a message that travels as JSON, if it is known.
    #[doc(hidden)]
    pub fn outline(&self) -> Option<&Outline> {
        self.outline.as_deref()
    }

    /// With a stated version, the author vouches for the content.
    fn may_have_outline(&self) -> bool {
        self.is_json() && !self.is_stated()
    }

    /// Like `Display`, but a message that travels as JSON also shows its outline.
    #[doc(hidden)]
    pub fn outlined(&self) -> String {
        match self.outline() {
            Some(outline) if outline.name() != Some(PARSED) => {
                format!("{self} with {}", render::definitions(&outline.table))
            }
            _ => self.to_string(),
        }
    }

    /// If the whole message travels as JSON, checks that its type keeps all of it.
    #[doc(hidden)]
    pub fn check_exact(&self, bytes: &[u8]) -> Result<(), ErrorText> {
        match self.rewrite {
            Some(rewrite) => leaf::check_exact_message(bytes, rewrite),
            None => Ok(()),
        }
    }

    /// Why this program's type, or the `T` of a `Json<T>` in it, rejects a value. Fails if the type cannot read that schema.
    ///
    /// The reason names the rejected field. If the value holds the arguments of a group's method, give their names.
    #[doc(hidden)]
    pub fn rejection(
        &self,
        written: &Self,
        bytes: &[u8],
        arguments: &[String],
    ) -> Result<Option<String>, ErrorText> {
        if let Some(rewrite) = self.rewrite
            && written.is_json()
        {
            return Ok(
                leaf::strictly(&mut || leaf::check_exact_message(bytes, rewrite))
                    .err()
                    .map(String::from),
            );
        }
        let ty = self.origin.as_ref().ok_or("it lacks the type")?.readable;
        let plan = self.resolve_readable(ty, written)?;
        Ok(
            leaf::strictly(&mut || plan.check(bytes, ty.read, arguments))
                .err()
                .map(String::from),
        )
    }

    /// Replaces the `error` of a decoding by one with the field and the type's own reason, both of which postcard drops.
    #[doc(hidden)]
    pub fn explain_rejection(&self, written: &Self, bytes: &[u8], error: ErrorText) -> ErrorText {
        match self.rejection(written, bytes, &[]) {
            Ok(Some(reason)) => reason.into(),
            Ok(None) | Err(_) => error,
        }
    }

    /// A field with `#[serde(with = "mosaik::json")]`.
    #[doc(hidden)]
    pub fn parsed_json_place(&self) -> Option<String> {
        self.places(|ty| ty.name() == Some(PARSED)).pop()
    }

    /// The places that hold a string here, and a leaf in `next`.
    pub(super) fn strings_turned_json(&self, next: &Self) -> Vec<String> {
        let Some(old) = self.with_closed_leaves() else {
            return Vec::new();
        };
        let Some(new) = next.with_closed_leaves() else {
            return Vec::new();
        };
        pairs(&old, &new)
            .filter(|(_, before, after)| **before == Type::Str && after.is_json())
            .map(|(member, ..)| member.unwrap_or_else(|| WHOLE.into()))
            .collect()
    }

    /// The table in which no walk finds the string inside a leaf.
    fn with_closed_leaves(&self) -> Option<Table> {
        let Kind::Traced(table) = self.with_aliases().kind else {
            return None;
        };
        let mut types: Vec<_> = table.iter().cloned().collect();
        for ty in types.iter_mut().filter(|ty| ty.is_json()) {
            if let Type::Struct { body, .. } = ty {
                *body = Body::Unit;
            }
        }
        Some(Table::canonical(&types, Table::ROOT))
    }

    fn places(&self, is_wanted: fn(&Type) -> bool) -> Vec<String> {
        match self.with_aliases().kind {
            Kind::Traced(table) => places(&table, is_wanted),
            Kind::Stated { .. } => Vec::new(),
        }
    }
}

impl Outline {
    /// The fields, variants and types whose content is not known, or only in part.
    pub fn opaque_places(&self) -> Vec<String> {
        let mut opaque = places(&self.table, Type::is_json);
        opaque.extend(self.partial_types().map(|name| format!("{name}.*")));
        opaque
    }
}

fn places(table: &Table, is_wanted: fn(&Type) -> bool) -> Vec<String> {
    let mut places = Vec::new();
    let mut search = |owner: &str, body: &Body| {
        for (index, ty) in body.types().enumerate() {
            if holds(table, ty, is_wanted) {
                places.push(match body {
                    Body::Struct(fields) => format!("{owner}.{}", fields[index].name),
                    _ => owner.to_owned(),
                });
            }
        }
    };
    search(WHOLE, &Body::NewType(Table::ROOT));
    for ty in table.iter() {
        match ty {
            Type::Struct { name, body } => search(name, body),
            Type::Enum { name, variants } => {
                for variant in variants {
                    search(&format!("{name}::{}", variant.name), &variant.body);
                }
            }
            _ => {}
        }
    }
    places
}

/// Whether a wanted type is at `start`, or inside its options, collections and tuples.
fn holds(table: &Table, start: Ref, is_wanted: fn(&Type) -> bool) -> bool {
    let mut seen = VecSet::new();
    let mut unseen = vec![start];
    while let Some(at) = unseen.pop() {
        let ty = table.get(at);
        if is_wanted(ty) {
            return true;
        }
        if ty.name().is_none() && seen.insert(at) {
            ty.clone().for_each_ref(|inner| unseen.push(*inner));
        }
    }
    false
}
