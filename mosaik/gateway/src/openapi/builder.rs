//! Collects the operations of a document.

use std::collections::HashSet;

use mosaik::dynamic::{JsonSchemas, Type};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json};

use crate::{
    conditions::{IF_MATCH, IF_NONE_MATCH},
    events,
    problem::{self, Code, Problem},
    request::{IDEMPOTENCY_KEY, JSON},
};

/// Precedes the name in each reference to a type.
const SCHEMAS: &str = "#/components/schemas/";
/// The characters that a part of a path must escape.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

pub(super) struct Builder {
    schemas: JsonSchemas,
    problem: Value,
    paths: Map<String, Value>,
    ids: HashSet<String>,
}

/// One method of one path.
pub(super) struct Operation {
    /// The name of the group, the store, the service or the topic.
    name: String,
    /// Follows the name in the operation's id.
    action: String,
    fields: Value,
}

impl Builder {
    pub(super) fn new() -> Self {
        let mut schemas = JsonSchemas::new(SCHEMAS);
        let outcome = json!({ "type": "string", "enum": ["did_not_run", "ran", "unknown"] });
        let problem = object([
            ("title", text()),
            ("status", json!({ "type": "integer" })),
            ("code", text()),
            ("detail", text()),
            ("outcome", schemas.define("ProblemOutcome", outcome)),
        ]);
        Self {
            problem: schemas.define("Problem", problem),
            schemas,
            paths: Map::new(),
            ids: HashSet::new(),
        }
    }

    pub(super) fn input(&mut self, name: &str, ty: &Type) -> Result<Value, Problem> {
        self.schemas.input(ty).map_err(|why| undescribed(name, why))
    }

    pub(super) fn output(&mut self, name: &str, ty: &Type) -> Result<Value, Problem> {
        self.schemas
            .output(ty)
            .map_err(|why| undescribed(name, why))
    }

    /// Returns the schema of a method's value, and gives the operation the response for its `Err`.
    pub(super) fn unwrapped(
        &mut self,
        operation: &mut Operation,
        returns: &Type,
    ) -> Result<Value, Problem> {
        let Some((value, error)) = returns.results() else {
            return self.output(&operation.name, returns);
        };
        let error = object([("error", self.output(&operation.name, &error)?)]);
        operation.fields["responses"]["422"] = json!({
            "description": "The method has run, and has returned `Err`.",
            "content": { problem::CONTENT_TYPE: { "schema": { "allOf": [self.problem, error] } } },
        });
        self.output(&operation.name, &value)
    }

    pub(super) fn add(&mut self, verb: &str, path: &str, operation: Operation) {
        let Operation {
            name,
            action,
            mut fields,
        } = operation;
        let wanted = plain(&format!("{name}_{action}"));
        let mut id = wanted.clone();
        for number in 2.. {
            // Generators ignore the case of an id.
            if self.ids.insert(id.to_lowercase()) {
                break;
            }
            id = format!("{wanted}_{number}");
        }
        fields["operationId"] = id.into();
        fields["tags"] = json!([plain(&name)]);
        fields["responses"]["default"] = json!({
            "description": "The request has failed. `outcome` says whether this attempt has run.",
            "content": { problem::CONTENT_TYPE: { "schema": self.problem } },
        });
        self.paths.entry(path).or_insert(Value::Null)[verb] = fields;
    }

    pub(super) fn finish(self, has_tokens: bool) -> Value {
        let mut document = json!({
            "openapi": "3.1.0",
            "info": { "title": "mosaik gateway", "version": "1" },
            "paths": self.paths,
            "components": { "schemas": with_named_variants(self.schemas.into_definitions()) },
        });
        if has_tokens {
            let schemes = json!({ "token": { "type": "http", "scheme": "bearer" } });
            document["components"]["securitySchemes"] = schemes;
            document["security"] = json!([{ "token": [] }]);
        }
        document
    }
}

impl Operation {
    pub(super) fn new(name: &str, action: &str, summary: &str) -> Self {
        Self {
            name: name.into(),
            action: action.into(),
            fields: json!({ "summary": summary }),
        }
    }

    /// `place` is `path`, `query` or `header`.
    pub(super) fn parameter(self, place: &str, name: &str, schema: Value) -> Self {
        self.with(
            json!({ "in": place, "name": name, "required": place == "path", "schema": schema }),
        )
    }

    pub(super) fn required_query(self, name: &str, schema: Value) -> Self {
        self.with(json!({ "in": "query", "name": name, "required": true, "schema": schema }))
    }

    fn with(mut self, parameter: Value) -> Self {
        match &mut self.fields["parameters"] {
            Value::Array(parameters) => parameters.push(parameter),
            none => *none = json!([parameter]),
        }
        self
    }

    pub(super) fn idempotency_key(self) -> Self {
        self.parameter("header", IDEMPOTENCY_KEY, text())
    }

    pub(super) fn conditions(self) -> Self {
        self.parameter("header", IF_MATCH, text())
            .parameter("header", IF_NONE_MATCH, text())
    }

    /// For the read of a value with a version. Call this after [`answer`](Self::answer).
    pub(super) fn etag(mut self) -> Self {
        let description = "The version of the value, for `If-Match` and `If-None-Match`.";
        let responses = &mut self.fields["responses"];
        responses["200"]["headers"] =
            json!({ "ETag": { "description": description, "schema": text() } });
        responses["304"] = json!({ "description": "The value matches `If-None-Match`." });
        self.conditions()
    }

    pub(super) fn body(mut self, schema: Value) -> Self {
        self.fields["requestBody"] =
            json!({ "required": true, "content": { JSON: { "schema": schema } } });
        self
    }

    pub(super) fn answer(mut self, schema: Value) -> Self {
        self.fields["responses"]["200"] =
            json!({ "description": "The answer.", "content": { JSON: { "schema": schema } } });
        self
    }

    /// Call this after [`answer`](Self::answer).
    pub(super) fn cursor(mut self) -> Self {
        let description = "The value of `after` for the events that follow this answer.";
        self.fields["responses"]["200"]["headers"] =
            json!({ "Mosaik-Cursor": { "description": description, "schema": text() } });
        self
    }

    /// OpenAPI 3.1 cannot describe the events of a stream, so an extension has the `data` of each event without a name.
    pub(super) fn events(mut self, data: Value) -> Self {
        self.fields["responses"]["200"] = json!({
            "description": "Server-sent events.",
            "content": { events::CONTENT_TYPE: { "schema": {}, "x-data": data } },
        });
        self
    }
}

/// Defines each variant with a content under a name of its own. Otherwise openapi-python-client cannot read a recursive enum.
fn with_named_variants(mut types: Map<String, Value>) -> Map<String, Value> {
    for name in Vec::from_iter(types.keys().cloned()) {
        let mut described = types[&name].take();
        let choices = described.get_mut("oneOf").and_then(Value::as_array_mut);
        for choice in choices.into_iter().flatten() {
            let Some(variant) = choice["required"][0].as_str() else {
                continue;
            };
            let mut own_name = plain(&format!("{name}{variant}"));
            while types.contains_key(&own_name) {
                own_name += "Variant";
            }
            let reference = json!({ "$ref": format!("{SCHEMAS}{own_name}") });
            types.insert(own_name, std::mem::replace(choice, reference));
        }
        types[&name] = described;
    }
    types
}

/// A name of which generators can make an identifier.
fn plain(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

fn undescribed(name: &str, why: impl std::fmt::Display) -> Problem {
    Code::Failed.because(format!("a type of `{name}` cannot be described: {why}"))
}

/// A name as one part of a path.
pub(super) fn escaped(name: &str) -> String {
    utf8_percent_encode(name, ESCAPED).to_string()
}

pub(super) fn text() -> Value {
    json!({ "type": "string" })
}

pub(super) fn array(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

/// An object that has all these members.
pub(super) fn object<'a>(members: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    let members = Map::from_iter(
        members
            .into_iter()
            .map(|(name, value)| (name.into(), value)),
    );
    let required = Vec::from_iter(members.keys());
    json!({ "type": "object", "required": required, "properties": members })
}

/// Lets an object do without one of its members.
pub(super) fn make_optional(object: &mut Value, member: &str) {
    if let Some(Value::Array(required)) = object.get_mut("required") {
        required.retain(|name| name != member);
    }
}
