//! Describes the [portable](super::Dialect::Portable) JSON of a schema as JSON Schema 2020-12.
//!
//! This walk must agree with `json` and `from_json`. Schemas come from peers, so both its depth and its work are limited.

use serde_json::{Map, Value, json};

use super::{
    Kind, Schema, SchemaError, Type,
    format::Format,
    forms::{Guide, Style},
    from_json::NOT_FINITE,
    json::shown_name,
    leaf::{MAX_EXACT, Outline, Owner},
    model::{Body, Field, Ref, Table, Variant},
};
use crate::{compact::VecMap, error_text::ErrorText};

/// How deep types may nest.
const MAX_DEPTH: usize = 128;
/// The most types that the walks of one schema visit.
const MAX_WORK: usize = 1 << 20;

/// Whether the JSON is given to a program, or comes from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Input,
    Output,
}

/// The part of a schema to describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    Whole,
    /// The members of a request, as one object.
    Arguments,
    /// The content of a variant of a `Result`.
    Variant(usize),
}

/// The named types of any number of schemas. Equal types share a name, and other types with that name get a number.
#[derive(Debug)]
pub struct Definitions {
    /// Precedes the name in each reference.
    prefix: String,
    /// The name for each self-contained description of a type.
    names: VecMap<String, String>,
    pub defined: Map<String, Value>,
}

impl Definitions {
    pub fn new(prefix: &str) -> Self {
        Self {
            prefix: prefix.into(),
            names: VecMap::new(),
            defined: Map::new(),
        }
    }

    /// Returns the description of a schema, and defines its named types.
    pub fn describe(
        &mut self,
        schema: &Schema,
        selection: Selection,
        direction: Direction,
    ) -> Result<Value, ErrorText> {
        let Kind::Traced(table) = &schema.kind else {
            return Err(ErrorText::of(SchemaError::Opaque));
        };
        let outline = schema.outline().filter(|_| schema.is_portable());
        let table = outline.map_or(table, |outline| &outline.table);
        let guide = schema
            .style
            .as_deref()
            .map(Style::guide)
            .unwrap_or_default();
        let mut walk = Walk {
            definitions: self,
            table,
            outline,
            direction,
            inlined: None,
            depth: 0,
            work: 0,
        };
        let root = (Table::ROOT, None);
        match (selection, table.get(Table::ROOT)) {
            (Selection::Arguments, _) if let Some(fields) = schema.named_arguments() => {
                walk.fields(root, &fields, guide)
            }
            (Selection::Arguments, Type::Struct { body, .. }) => match body {
                Body::Unit => walk.fields(root, &[], guide),
                body => walk.body(root, body, guide),
            },
            (Selection::Variant(index), Type::Enum { variants, .. }) => {
                let variant = variants.get(index).ok_or("the type is no `Result`")?;
                let owner = (Table::ROOT, Some(index));
                walk.body(owner, &variant.body, guide.member(&variant.name))
            }
            _ => walk.value(Table::ROOT, guide),
        }
    }

    /// Defines a finished description, and returns the reference to it.
    pub fn define(&mut self, name: &str, described: Value) -> Value {
        let (reference, new) = self.reserve(format!("{name} {described}"), name);
        self.defined.extend(new.map(|name| (name, described)));
        reference
    }

    /// Returns a reference to the type with this signature, and its name if the type has yet to be defined.
    fn reserve(&mut self, signature: String, wanted: &str) -> (Value, Option<String>) {
        let mut new = None;
        let name = self.names.entry(signature).or_insert_with(|| {
            // OpenAPI allows only these characters in the name of a component.
            let plain = wanted.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            let mut name = plain.clone();
            for number in 2.. {
                if !self.defined.contains_key(&name) {
                    break;
                }
                name = format!("{plain}{number}");
            }
            self.defined.insert(name.clone(), Value::Null);
            new = Some(name.clone());
            name
        });
        (json!({ "$ref": format!("{}{name}", self.prefix) }), new)
    }
}

type Described = Result<Value, ErrorText>;

struct Walk<'a> {
    definitions: &'a mut Definitions,
    table: &'a Table,
    /// Set if the value travels as JSON. `table` is then the table of this outline.
    outline: Option<&'a Outline>,
    direction: Direction,
    /// While the walk makes a signature, the named types that it has met.
    inlined: Option<Vec<(Ref, Option<usize>)>>,
    depth: usize,
    work: usize,
}

impl Walk<'_> {
    fn value(&mut self, at: Ref, guide: Guide<'_>) -> Described {
        self.work += 1;
        if self.depth == MAX_DEPTH || self.work > MAX_WORK {
            return Err("the type is too large for a JSON Schema".into());
        }
        if let Some(format) = guide.format() {
            return Ok(self.formatted(format));
        }
        self.depth += 1;
        let described = match self.table.get(at) {
            ty if ty.is_json() => self.json_leaf(at, guide),
            Type::Struct { name, .. } | Type::Enum { name, .. } => self.named(name, at, guide),
            _ => self.contents(at, guide),
        };
        self.depth -= 1;
        described
    }

    /// A JSON leaf inside a postcard value, or an opaque part of an outline.
    fn json_leaf(&mut self, at: Ref, guide: Guide<'_>) -> Described {
        if self.outline.is_some_and(|outline| outline.is_decimal(at)) {
            return Ok(match self.direction {
                Direction::Input => {
                    json!({ "anyOf": [{ "type": "string" }, { "type": "number" }] })
                }
                Direction::Output => json!({ "type": "string" }),
            });
        }
        let Some(outline) = guide.outline() else {
            return Ok(json!({}));
        };
        let mut inner = Walk {
            definitions: &mut *self.definitions,
            table: &outline.table,
            outline: Some(outline),
            direction: self.direction,
            // The types that were met belong to the outer table.
            inlined: self.inlined.is_some().then(Vec::new),
            depth: self.depth,
            work: self.work,
        };
        let described = inner.value(Table::ROOT, Guide::default());
        self.work = inner.work;
        described
    }

    fn named(&mut self, name: &str, at: Ref, guide: Guide<'_>) -> Described {
        if let Some(met) = &mut self.inlined {
            let identity = (at, guide.position());
            if let Some(index) = met.iter().position(|known| *known == identity) {
                return Ok(json!({ "again": index }));
            }
            met.push(identity);
            return Ok(json!({ name: self.contents(at, guide)? }));
        }
        let signature = self.signature(name, at, guide, self.direction)?;
        let wanted = match signature == self.signature(name, at, guide, Direction::Output)? {
            true => name.to_owned(),
            false => format!("{name}Input"),
        };
        let (reference, new) = self.definitions.reserve(signature, &wanted);
        if let Some(name) = new {
            let contents = self.contents(at, guide)?;
            self.definitions.defined.insert(name, contents);
        }
        Ok(reference)
    }

    /// A text that two types share only if they have the same names and the same JSON.
    fn signature(
        &mut self,
        name: &str,
        at: Ref,
        guide: Guide<'_>,
        direction: Direction,
    ) -> Result<String, ErrorText> {
        let outer = std::mem::replace(&mut self.direction, direction);
        self.inlined = Some(Vec::new());
        let signature = self.named(name, at, guide);
        self.inlined = None;
        self.direction = outer;
        Ok(signature?.to_string())
    }

    fn contents(&mut self, at: Ref, guide: Guide<'_>) -> Described {
        Ok(match self.table.get(at) {
            Type::Unit => json!({ "type": "null" }),
            Type::Bool => json!({ "type": "boolean" }),
            Type::I8 => integer(i8::MIN.into(), i8::MAX.into()),
            Type::I16 => integer(i16::MIN.into(), i16::MAX.into()),
            Type::I32 => integer(i32::MIN.into(), i32::MAX.into()),
            Type::U8 => integer(0, u8::MAX.into()),
            Type::U16 => integer(0, u16::MAX.into()),
            Type::U32 => integer(0, u32::MAX.into()),
            Type::I64 | Type::I128 => self.native("^-?[0-9]+$", -MAX_EXACT.cast_signed()),
            Type::U64 | Type::U128 => self.native("^[0-9]+$", 0),
            // A type that travels as JSON cannot send a float that is not finite.
            Type::F32 | Type::F64 if self.outline.is_some() => json!({ "type": "number" }),
            Type::F32 | Type::F64 => json!({ "anyOf": [{ "type": "number" }, self.not_finite()] }),
            Type::Char => json!({ "type": "string", "minLength": 1, "maxLength": 1 }),
            Type::Str => json!({ "type": "string" }),
            Type::Bytes => self.formatted(Format::Hex),
            Type::Option(item) => {
                json!({ "anyOf": [self.value(*item, guide.item(0))?, { "type": "null" }] })
            }
            Type::Seq(item) => {
                json!({ "type": "array", "items": self.value(*item, guide.item(0))? })
            }
            // The items of a short array may be those of a tuple, and differ in their formats.
            Type::Array { item, len } if guide.item(0).position() != guide.item(1).position() => {
                self.tuple(&vec![*item; MAX_DEPTH.min(*len as usize)], guide)?
            }
            Type::Array { item, len } => {
                let items = self.value(*item, guide.item(0))?;
                json!({ "type": "array", "items": items, "minItems": len, "maxItems": len })
            }
            Type::Tuple(items) => self.tuple(items, guide)?,
            Type::Map { value, .. } => {
                let values = self.value(*value, guide.item(1))?;
                json!({ "type": "object", "additionalProperties": values })
            }
            Type::Struct { body, .. } => self.body((at, None), body, guide)?,
            Type::Enum { variants, .. } => self.variants(at, variants, guide)?,
        })
    }

    fn body(&mut self, owner: Owner, body: &Body, guide: Guide<'_>) -> Described {
        match body {
            Body::Unit => Ok(json!({ "type": "null" })),
            Body::NewType(item) => self.value(*item, guide),
            Body::Tuple(items) => self.tuple(items, guide),
            Body::Struct(fields) => self.fields(owner, fields, guide),
        }
    }

    /// Both bounds take the place of `"items": false`, which openapi-python-client cannot read.
    fn tuple(&mut self, items: &[Ref], guide: Guide<'_>) -> Described {
        let mut described = Vec::new();
        for (index, item) in items.iter().enumerate() {
            described.push(self.value(*item, guide.item(index))?);
        }
        let len = items.len();
        Ok(match len {
            0 => json!({ "type": "array", "items": {}, "maxItems": 0 }),
            _ => json!({
                "type": "array", "prefixItems": described, "minItems": len, "maxItems": len,
            }),
        })
    }

    fn fields(&mut self, owner: Owner, fields: &[Field], guide: Guide<'_>) -> Described {
        let members = self.outline.map(|outline| outline.members_of(owner));
        let mut properties = Map::new();
        let mut required = Vec::new();
        for (index, field) in fields.iter().enumerate() {
            let (name, is_required) = match &members {
                // JSON is passed on as it is, so its output may lack the same fields as its input.
                Some(members) => {
                    let names = members.spellings(&field.name);
                    (
                        names[0],
                        names.len() == 1 && members.required.contains(&index),
                    )
                }
                None => {
                    let siblings = fields.iter().map(|sibling| &sibling.name);
                    let has_default = guide.defaults_to_none(&field.name, self.table.get(field.ty))
                        || guide.default_of(&field.name).is_some();
                    let is_required = self.direction == Direction::Output || !has_default;
                    (shown_name(guide, &field.name, siblings), is_required)
                }
            };
            let described = self.value(field.ty, guide.field(index, &field.name))?;
            properties.insert(name.into(), described);
            if is_required {
                required.push(name);
            }
        }
        let mut object =
            json!({ "type": "object", "properties": properties, "required": required });
        // The output of a later version may have more fields.
        if self.direction == Direction::Input && !members.is_some_and(|known| known.is_partial) {
            object["additionalProperties"] = false.into();
        }
        Ok(object)
    }

    fn variants(&mut self, at: Ref, variants: &[Variant], guide: Guide<'_>) -> Described {
        let members = self.outline.map(|outline| outline.members_of((at, None)));
        let mut words = Vec::new();
        let mut choices = Vec::new();
        for (index, variant) in variants.iter().enumerate() {
            let siblings = variants.iter().map(|sibling| &sibling.name);
            let name = match &members {
                Some(members) => members.spellings(&variant.name)[0],
                None => shown_name(guide, &variant.name, siblings),
            };
            if variant.body == Body::Unit {
                words.push(name);
                continue;
            }
            let owner = (at, Some(index));
            let content = self.body(owner, &variant.body, guide.member(&variant.name))?;
            choices.push(json!({
                "type": "object",
                "properties": { name: content },
                "required": [name],
                "additionalProperties": false,
            }));
        }
        if !words.is_empty() {
            choices.insert(0, json!({ "type": "string", "enum": words }));
        }
        Ok(match choices.len() {
            0 => json!({ "not": {} }),
            1 => choices.remove(0),
            _ => json!({ "oneOf": choices }),
        })
    }

    fn formatted(&self, format: Format) -> Value {
        match format {
            Format::Hex => json!({ "type": "string", "pattern": "^0x([0-9a-fA-F]{2})*$" }),
            Format::Uuid => json!({ "type": "string", "format": "uuid" }),
            Format::Integer(_) => {
                self.wide("^-?([0-9]+|0x[0-9a-fA-F]+)$", -MAX_EXACT.cast_signed())
            }
            Format::Ip | Format::Socket | Format::Peer => {
                json!({ "type": "string", "description": format.wanted() })
            }
        }
    }

    /// One of Rust's own integers of 64 bits or more. In JSON, its input may be a number of any size.
    fn native(&self, pattern: &str, least: i64) -> Value {
        if self.outline.is_none() || self.direction == Direction::Output {
            return self.wide(pattern, least);
        }
        let text = json!({ "type": "string", "pattern": pattern });
        let number = match least {
            0 => json!({ "type": "integer", "minimum": 0 }),
            _ => json!({ "type": "integer" }),
        };
        json!({ "anyOf": [text, number] })
    }

    /// An integer of 64 bits or more.
    fn wide(&self, pattern: &str, least: i64) -> Value {
        let text = json!({ "type": "string", "pattern": pattern });
        match self.direction {
            Direction::Input => json!({ "anyOf": [text, integer(least, MAX_EXACT.cast_signed())] }),
            Direction::Output => text,
        }
    }

    /// Has a name, because a generator would otherwise make an enum for each float.
    fn not_finite(&mut self) -> Value {
        let described = json!({ "type": "string", "enum": NOT_FINITE });
        self.definitions.define("NotFinite", described)
    }
}

fn integer(least: i64, most: i64) -> Value {
    json!({ "type": "integer", "minimum": least, "maximum": most })
}

#[cfg(test)]
mod tests;
