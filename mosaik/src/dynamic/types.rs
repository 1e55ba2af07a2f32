//! The types of other programs, as JSON Schema.

use mosaik_base::schema::{Definitions, Direction, Schema, Selection};
use serde_json::{Map, Value};

use super::error::Error;

/// The type of a value that a handle takes or returns. [`JsonSchemas`] describes it.
#[derive(Clone, Debug)]
pub struct Type {
    schema: Schema,
    selection: Selection,
}

impl Type {
    pub(super) fn of(schema: &Schema) -> Self {
        Self {
            schema: schema.clone(),
            selection: Selection::Whole,
        }
    }

    /// `is_list` says whether each member of the request is one argument.
    pub(super) fn of_request(schema: &Schema, is_list: bool) -> Self {
        match is_list {
            true => Self::of(schema).selected(Selection::Arguments),
            false => Self::of(schema),
        }
    }

    /// The contents of `Ok` and `Err`, if an [`Answer`](super::Answer) of this type can be a `Result`.
    pub fn results(&self) -> Option<(Self, Self)> {
        // Each JSON value fits a type that travels as JSON, and so do its contents.
        let is_result = self.schema.is_result() || self.schema.may_be_json_result();
        let [ok, err] = [0, 1].map(|index| self.clone().selected(Selection::Variant(index)));
        is_result.then_some((ok, err))
    }

    fn selected(self, selection: Selection) -> Self {
        Self { selection, ..self }
    }
}

/// Describes the JSON of a [portable](super::Client::portable) client as JSON Schema 2020-12, as OpenAPI 3.1 uses it.
///
/// Each struct and enum is defined once, under its name. A type whose input differs from its output gets a second name that
/// ends with `Input`. Other types with the same name get a number.
#[derive(Debug)]
pub struct JsonSchemas(Definitions);

impl JsonSchemas {
    /// `prefix` precedes the name in each `$ref`, as `#/$defs/` does.
    pub fn new(prefix: &str) -> Self {
        Self(Definitions::new(prefix))
    }

    /// Describes the JSON that a handle takes. A type may reject further values, such as a text that is no date.
    ///
    /// # Errors
    /// Fails if the schema is stated by hand.
    pub fn input(&mut self, ty: &Type) -> Result<Value, Error> {
        self.describe(ty, Direction::Input)
    }

    /// Describes the JSON that a handle returns.
    ///
    /// # Errors
    /// Fails if the schema is stated by hand.
    pub fn output(&mut self, ty: &Type) -> Result<Value, Error> {
        self.describe(ty, Direction::Output)
    }

    /// Adds a definition of the caller's own, and returns the reference to it. Other types leave its name alone.
    pub fn define(&mut self, name: &str, schema: Value) -> Value {
        self.0.define(name, schema)
    }

    /// The named types to which the descriptions refer.
    pub fn into_definitions(self) -> Map<String, Value> {
        self.0.defined
    }

    fn describe(&mut self, ty: &Type, direction: Direction) -> Result<Value, Error> {
        let described = self.0.describe(&ty.schema, ty.selection, direction);
        described.map_err(Error::unreadable)
    }
}
