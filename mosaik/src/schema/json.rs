//! Converts a postcard datum to JSON using only its schema.
//!
//! Both the schema and the bytes may come from a faulty peer. Every value, string and key counts
//! against a memory budget. A depth limit bounds the stack.

use serde::Deserialize;
use serde_json::{Map, Number, Value};

use super::{
    SchemaError, Type,
    format::Format,
    forms::{Dialect, Guide, Style},
    leaf::Node,
    model::{Body, OR, Ref, Table},
};

/// Memory that one datum may take as JSON, in bytes, roughly: 64 MiB.
const MAX_JSON: usize = 64 * 1024 * 1024;

/// The further memory that a large datum may take for each of its bytes.
const JSON_PER_BYTE: usize = 256;

/// Memory that a large datum may take as JSON, in bytes, roughly: 2 GiB.
const MAX_LARGE_JSON: usize = 2 * 1024 * 1024 * 1024;

/// The same limit for [`Dialect::Portable`], whose reader serves many callers at once: 128 MiB.
const MAX_PORTABLE_JSON: usize = 128 * 1024 * 1024;

/// How deep values may nest.
const MAX_DEPTH: usize = 128;

/// The memory overhead of a value, excluding its text, in bytes.
const VALUE_COST: usize = 32;

/// Decodes the datum that fills `bytes`.
pub(super) fn to_json(
    table: &Table,
    style: Option<&Style>,
    bytes: &[u8],
) -> Result<Value, SchemaError> {
    decode(table, style, bytes, MAX_JSON, false)
}

/// Like `to_json`, with a budget that grows with the datum. A float that JSON lacks becomes `"NaN"`, `"inf"` or `"-inf"`.
/// A field or variant with aliases gets one of its names.
pub(super) fn to_large_json(
    table: &Table,
    style: Option<&Style>,
    bytes: &[u8],
) -> Result<Value, SchemaError> {
    let limit = MAX_JSON.saturating_add(bytes.len().saturating_mul(JSON_PER_BYTE));
    let most = match style.map(|style| style.dialect) {
        Some(Dialect::Portable) => MAX_PORTABLE_JSON,
        _ => MAX_LARGE_JSON,
    };
    decode(table, style, bytes, limit.min(most), true)
}

fn decode(
    table: &Table,
    style: Option<&Style>,
    bytes: &[u8],
    limit: usize,
    is_readable: bool,
) -> Result<Value, SchemaError> {
    let style = style.filter(|style| style.dialect != Dialect::Plain);
    let mut reader = Reader {
        table,
        rest: bytes,
        limit,
        budget: limit,
        is_readable: is_readable || style.is_some(),
        uses_formats: style.is_some(),
        is_portable: style.is_some_and(|style| style.dialect == Dialect::Portable),
        guide: Guide::default(),
    };
    let guide = style.map(Style::guide).unwrap_or_default();
    let value = reader.guided(guide, Table::ROOT, 0)?;
    match reader.rest.len() {
        0 => Ok(value),
        extra => Err(SchemaError::Datum(format!("{extra} bytes follow it"))),
    }
}

/// Picks a member's primary name, or else its first name. A name that was itself
/// written with " or " stays whole if its first part fits a sibling too.
pub(super) fn shown_name<'n>(
    guide: Guide<'_>,
    names: &'n str,
    siblings: impl Iterator<Item = &'n String>,
) -> &'n str {
    if let Some(primary) = guide.primary(names) {
        return primary;
    }
    let Some((first, _)) = names.split_once(OR) else {
        return names;
    };
    let fitting = siblings.filter(|sibling| sibling.split(OR).any(|name| name == first));
    if fitting.count() == 1 { first } else { names }
}

struct Reader<'a> {
    table: &'a Table,
    rest: &'a [u8],
    limit: usize,
    /// The unspent part of `limit`.
    budget: usize,
    /// Whether floats and aliases take a form that can be read again. The released form has `null` and `"a or b"`.
    is_readable: bool,
    uses_formats: bool,
    /// Whether integers of 64 bits or more are strings.
    is_portable: bool,
    /// The forms of the current value.
    guide: Guide<'a>,
}

impl<'a> Reader<'a> {
    fn float<F>(&mut self) -> Result<Value, SchemaError>
    where
        F: Deserialize<'a> + Copy + Into<f64> + Into<Value>,
    {
        let float: F = self.take()?;
        let wide: f64 = float.into();
        Ok(if wide.is_finite() {
            float.into()
        } else if self.is_readable {
            wide.to_string().into()
        } else {
            Value::Null
        })
    }

    /// Reads a value whose forms are at `guide`.
    fn guided(&mut self, guide: Guide<'a>, at: Ref, depth: usize) -> Result<Value, SchemaError> {
        let outer = std::mem::replace(&mut self.guide, guide);
        let plain = self.value(at, depth)?;
        self.guide = outer;
        let is_hex = self.uses_formats && *self.table.get(at) == Type::Bytes;
        let text = match guide.format() {
            Some(format) => format.show(&plain),
            None if is_hex => Format::Hex.show(&plain),
            None => None,
        };
        Ok(text.map_or(plain, Value::String))
    }

    fn item(&mut self, index: usize, at: Ref, depth: usize) -> Result<Value, SchemaError> {
        self.guided(self.guide.item(index), at, depth + 1)
    }

    fn value(&mut self, at: Ref, depth: usize) -> Result<Value, SchemaError> {
        self.spend(VALUE_COST)?;
        if depth > MAX_DEPTH {
            return Err(SchemaError::Datum(format!(
                "it nests deeper than {MAX_DEPTH} levels"
            )));
        }
        let table = self.table;
        match table.get(at) {
            Type::Option(item) => match self.take::<u8>()? {
                0 => Ok(Value::Null),
                1 => self.item(0, *item, depth),
                _ => Err(SchemaError::Datum("an option is neither 0 nor 1".into())),
            },
            Type::Seq(item) => {
                let len = self.take::<usize>()?;
                self.repeat(*item, len, depth)
            }
            Type::Array { item, len } => self.repeat(*item, *len as usize, depth),
            Type::Tuple(items) => self.tuple(items, depth),
            Type::Map { key, value } => self.map(*key, *value, depth),
            ty if ty.is_json() => self.json_leaf(),
            Type::Struct { body, .. } => self.body(body, depth),
            Type::Enum { variants, .. } => {
                let index = self.take::<u32>()?;
                let variant = usize::try_from(index).ok().and_then(|at| variants.get(at));
                let variant = variant
                    .ok_or_else(|| SchemaError::Datum(format!("there is no variant {index}")))?;
                let name = self.name(&variant.name, variants.iter().map(|sibling| &sibling.name));
                if variant.body == Body::Unit {
                    return self.text(name);
                }
                let key = self.key(name)?;
                self.guide = self.guide.member(&variant.name);
                let value = self.body(&variant.body, depth)?;
                Ok(Value::Object(Map::from_iter([(key, value)])))
            }
            leaf => self.leaf(leaf),
        }
    }

    fn json_leaf(&mut self) -> Result<Value, SchemaError> {
        let text = self.take::<&'a str>()?;
        // One of these signs precedes each nested value, which is held twice for a moment.
        let values = text.matches(['[', '{', ',', ':']).count();
        self.spend(
            values
                .saturating_mul(4 * VALUE_COST)
                .saturating_add(text.len()),
        )?;
        // A program that takes the leaf for a string can write any text.
        Ok(Node::parse(text).map_or_else(|_| text.into(), |node| node.to_value()))
    }

    fn leaf(&mut self, ty: &Type) -> Result<Value, SchemaError> {
        Ok(match ty {
            Type::I64 if self.is_portable => self.take::<i64>()?.to_string().into(),
            Type::I128 if self.is_portable => self.take::<i128>()?.to_string().into(),
            Type::U64 if self.is_portable => self.take::<u64>()?.to_string().into(),
            Type::U128 if self.is_portable => self.take::<u128>()?.to_string().into(),
            Type::Bool => Value::Bool(self.take()?),
            Type::I8 => self.take::<i8>()?.into(),
            Type::I16 => self.take::<i16>()?.into(),
            Type::I32 => self.take::<i32>()?.into(),
            Type::I64 => self.take::<i64>()?.into(),
            Type::I128 => {
                let value = self.take::<i128>()?;
                Number::from_i128(value).map_or_else(|| value.to_string().into(), Value::Number)
            }
            Type::U8 => self.take::<u8>()?.into(),
            Type::U16 => self.take::<u16>()?.into(),
            Type::U32 => self.take::<u32>()?.into(),
            Type::U64 => self.take::<u64>()?.into(),
            Type::U128 => {
                let value = self.take::<u128>()?;
                Number::from_u128(value).map_or_else(|| value.to_string().into(), Value::Number)
            }
            Type::F32 => self.float::<f32>()?,
            Type::F64 => self.float::<f64>()?,
            Type::Char => self.take::<char>()?.to_string().into(),
            Type::Str => {
                let text = self.take::<&'a str>()?;
                return self.text(text);
            }
            Type::Bytes => {
                let bytes = self.take::<&'a [u8]>()?;
                self.spend(bytes.len().saturating_mul(VALUE_COST))?;
                bytes.iter().copied().map(Value::from).collect()
            }
            _ => Value::Null,
        })
    }

    fn body(&mut self, body: &Body, depth: usize) -> Result<Value, SchemaError> {
        match body {
            Body::Unit => Ok(Value::Null),
            Body::NewType(item) => self.guided(self.guide, *item, depth + 1),
            Body::Tuple(items) => self.tuple(items, depth),
            Body::Struct(fields) => {
                let mut object = Map::new();
                for field in fields {
                    let name = self.name(&field.name, fields.iter().map(|sibling| &sibling.name));
                    let key = self.key(name)?;
                    let guide = self.guide.member(&field.name);
                    object.insert(key, self.guided(guide, field.ty, depth + 1)?);
                }
                Ok(Value::Object(object))
            }
        }
    }

    fn tuple(&mut self, items: &[Ref], depth: usize) -> Result<Value, SchemaError> {
        let items = items.iter().enumerate();
        items
            .map(|(index, at)| self.item(index, *at, depth))
            .collect()
    }

    fn repeat(&mut self, item: Ref, len: usize, depth: usize) -> Result<Value, SchemaError> {
        let mut items = Vec::new();
        for index in 0..len {
            items.push(self.item(index, item, depth)?);
        }
        Ok(Value::Array(items))
    }

    fn map(&mut self, key: Ref, value: Ref, depth: usize) -> Result<Value, SchemaError> {
        let mut object = Map::new();
        for _ in 0..self.take::<usize>()? {
            let key = match self.item(0, key, depth)? {
                Value::String(text) => text,
                other => other.to_string(),
            };
            self.spend(key.len())?;
            object.insert(key, self.item(1, value, depth)?);
        }
        Ok(Value::Object(object))
    }

    fn name<'n>(&self, names: &'n str, siblings: impl Iterator<Item = &'n String>) -> &'n str {
        match self.is_readable {
            true => shown_name(self.guide, names, siblings),
            false => names,
        }
    }

    fn text(&mut self, text: &str) -> Result<Value, SchemaError> {
        self.key(text).map(Value::String)
    }

    fn key(&mut self, text: &str) -> Result<String, SchemaError> {
        self.spend(VALUE_COST.saturating_add(text.len()))?;
        Ok(text.to_owned())
    }

    fn take<T: Deserialize<'a>>(&mut self) -> Result<T, SchemaError> {
        let (value, rest) = postcard::take_from_bytes(self.rest)
            .map_err(|error| SchemaError::Datum(error.to_string()))?;
        self.rest = rest;
        Ok(value)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), SchemaError> {
        self.budget = self.budget.checked_sub(bytes).ok_or_else(|| {
            SchemaError::Datum(format!("it takes more than {} bytes as JSON", self.limit))
        })?;
        Ok(())
    }
}
