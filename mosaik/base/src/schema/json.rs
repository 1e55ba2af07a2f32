//! Converts a postcard message to JSON using only its schema.
//!
//! Both the schema and the bytes may come from a faulty peer. Every value, string and key counts
//! against a memory budget, which also covers a caller that makes a tree of the text. A depth limit bounds the stack.
//!
//! The entries of a map keep their order. The fields of a struct are sorted by name, which scripts may rely on.

use std::ops::Range;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use super::{
    JsonText, SchemaError, Type,
    forms::{Dialect, Guide, Style},
    leaf::{self, Outline},
    model::{Body, Field, OR, Ref, Table},
};
use crate::compact::Order as _;

/// Memory that one message may take as JSON, in bytes, roughly: 64 MiB.
const MAX_JSON: usize = 64 * 1024 * 1024;

/// The further memory that a large message may take for each of its bytes.
const JSON_PER_BYTE: usize = 256;

/// Memory that a large message may take as JSON, in bytes, roughly: 2 GiB.
const MAX_LARGE_JSON: usize = 2 * 1024 * 1024 * 1024;

/// The same limit for [`Dialect::Portable`], whose reader serves many callers at once: 128 MiB.
const MAX_PORTABLE_JSON: usize = 128 * 1024 * 1024;

/// How deep values may nest.
const MAX_DEPTH: usize = 128;

/// The memory overhead of a value, excluding its text, in bytes.
const VALUE_COST: usize = 32;

/// Decodes the message that fills `bytes`.
///
/// The output can be given back as input. So a float that JSON lacks becomes `"NaN"`, `"inf"` or `"-inf"`,
/// and a field or variant with aliases gets one of its names.
pub(super) fn to_json(
    table: &Table,
    style: Option<&Style>,
    outline: Option<&Outline>,
    bytes: &[u8],
) -> Result<JsonText, SchemaError> {
    whole(decode(table, style, outline, bytes, MAX_JSON)?)
}

/// Like `to_json`, with a budget that grows with the message.
pub(super) fn to_large_json(
    table: &Table,
    style: Option<&Style>,
    outline: Option<&Outline>,
    bytes: &[u8],
) -> Result<JsonText, SchemaError> {
    whole(first_to_json(table, style, outline, bytes)?)
}

/// Like `to_large_json`, for the first of several values. Also returns the number of bytes after that value.
pub(super) fn first_to_json(
    table: &Table,
    style: Option<&Style>,
    outline: Option<&Outline>,
    bytes: &[u8],
) -> Result<(JsonText, usize), SchemaError> {
    let limit = MAX_JSON.saturating_add(bytes.len().saturating_mul(JSON_PER_BYTE));
    let most = match style.map(|style| style.dialect) {
        Some(Dialect::Portable) => MAX_PORTABLE_JSON,
        _ => MAX_LARGE_JSON,
    };
    decode(table, style, outline, bytes, limit.min(most))
}

fn decode(
    table: &Table,
    style: Option<&Style>,
    outline: Option<&Outline>,
    bytes: &[u8],
    limit: usize,
) -> Result<(JsonText, usize), SchemaError> {
    let style = style.filter(|style| style.dialect != Dialect::Plain);
    let mut reader = Reader {
        table,
        rest: bytes,
        out: Vec::new(),
        outline: outline.filter(|_| style.is_some()),
        limit,
        budget: limit,
        uses_formats: style.is_some(),
        guide: Guide::default(),
    };
    let guide = style.map(Style::guide).unwrap_or_default();
    reader.guided(guide, Table::ROOT, 0)?;
    Ok((JsonText(reader.take_from(0)), reader.rest.len()))
}

fn whole((json, extra): (JsonText, usize)) -> Result<JsonText, SchemaError> {
    match extra {
        0 => Ok(json),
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
    out: Vec<u8>,
    /// The content of a message that travels as JSON, if its wide integers and decimals become strings.
    outline: Option<&'a Outline>,
    limit: usize,
    /// The unspent part of `limit`.
    budget: usize,
    /// Whether values have their text forms, and integers of 64 bits or more are strings.
    uses_formats: bool,
    /// The forms of the current value.
    guide: Guide<'a>,
}

type Written = Result<(), SchemaError>;

impl<'a> Reader<'a> {
    /// Converts a value whose forms are at `guide`.
    fn guided(&mut self, guide: Guide<'a>, at: Ref, depth: usize) -> Written {
        let start = self.out.len();
        let outer = std::mem::replace(&mut self.guide, guide);
        self.value(at, depth)?;
        self.guide = outer;
        let Some(format) = guide.format() else {
            return Ok(());
        };
        let plain = self.take_from(start);
        match format.show(&leaf::to_value(&plain)) {
            Some(text) => self.put(&text),
            None => self.put_raw(&plain),
        }
    }

    fn item(&mut self, index: usize, at: Ref, depth: usize) -> Written {
        self.guided(self.guide.item(index), at, depth + 1)
    }

    fn value(&mut self, at: Ref, depth: usize) -> Written {
        self.spend(VALUE_COST)?;
        if depth > MAX_DEPTH {
            return Err(SchemaError::Datum(format!(
                "it nests deeper than {MAX_DEPTH} levels"
            )));
        }
        let table = self.table;
        match table.get(at) {
            Type::Option(item) => match self.take::<u8>()? {
                0 => self.put(&()),
                1 => self.item(0, *item, depth),
                _ => Err(SchemaError::Datum("an option is neither 0 nor 1".into())),
            },
            Type::Seq(item) => {
                let len = self.take::<usize>()?;
                self.array((0..len).map(|_| *item), depth)
            }
            Type::Array { item, len } => self.array((0..*len).map(|_| *item), depth),
            Type::Tuple(items) => self.array(items.iter().copied(), depth),
            Type::Map { key, value } => self.map(*key, *value, depth),
            ty if ty.is_json() => self.json_leaf(),
            Type::Struct { body, .. } => self.body(body, depth),
            Type::Enum { variants, .. } => {
                let index = self.take::<u32>()?;
                let variant = usize::try_from(index).ok().and_then(|at| variants.get(at));
                let variant = variant
                    .ok_or_else(|| SchemaError::Datum(format!("there is no variant {index}")))?;
                let siblings = variants.iter().map(|sibling| &sibling.name);
                let name = shown_name(self.guide, &variant.name, siblings);
                if variant.body == Body::Unit {
                    return self.text(name);
                }
                self.out.push(b'{');
                self.text(name)?;
                self.out.push(b':');
                self.guide = self.guide.member(&variant.name);
                self.body(&variant.body, depth)?;
                self.put_raw("}")
            }
            leaf => self.leaf(leaf),
        }
    }

    fn json_leaf(&mut self) -> Written {
        let text = self.take::<&'a str>()?;
        // One of these signs precedes each nested value.
        let values = text.matches(['[', '{', ',', ':']).count();
        self.spend(values.saturating_mul(VALUE_COST).saturating_add(text.len()))?;
        let uses_formats = self.uses_formats;
        let quote = |scalar: &str, ty: Option<&Type>| {
            let is_number = scalar.starts_with(|sign: char| sign == '-' || sign.is_ascii_digit());
            let quoted = || format!("\"{scalar}\"");
            match ty {
                // The only opaque type that an outline reports is a decimal.
                Some(ty) if is_number && (ty.is_wide() || ty.is_json()) => Some(quoted()),
                // The type rounds the number itself.
                Some(Type::F32 | Type::F64) if is_number => None,
                _ if uses_formats => leaf::mark(scalar),
                // A number that no `Value` can hold is a string, as it is outside a leaf.
                _ => (is_number && leaf::to_value(scalar).is_string()).then(quoted),
            }
        };
        let start = self.out.len();
        let outline = self.outline.or(self.guide.outline());
        if leaf::copy(text, outline, &quote, &mut self.out).is_err() {
            // A program that takes the leaf for a string can write any text.
            self.out.truncate(start);
            return self.put(&text);
        }
        Ok(())
    }

    fn leaf(&mut self, ty: &Type) -> Written {
        match ty {
            Type::Bool => self.copy::<bool>(),
            Type::I8 => self.copy::<i8>(),
            Type::I16 => self.copy::<i16>(),
            Type::I32 => self.copy::<i32>(),
            Type::I64 => self.wide::<i64>(|number| Some(number.into())),
            Type::I128 => self.wide(Number::from_i128),
            Type::U8 => self.copy::<u8>(),
            Type::U16 => self.copy::<u16>(),
            Type::U32 => self.copy::<u32>(),
            Type::U64 => self.wide::<u64>(|number| Some(number.into())),
            Type::U128 => self.wide(Number::from_u128),
            Type::F32 => self.float::<f32>(),
            Type::F64 => self.float::<f64>(),
            Type::Char => self.copy::<char>(),
            Type::Str => {
                let text = self.take::<&'a str>()?;
                self.text(text)
            }
            Type::Bytes => {
                let bytes = self.take::<&'a [u8]>()?;
                if self.uses_formats && self.guide.format().is_none() {
                    return self.text(&format!("0x{}", HEXLOWER.encode(bytes)));
                }
                self.spend(bytes.len().saturating_mul(VALUE_COST))?;
                self.put(&bytes)
            }
            _ => self.put(&()),
        }
    }

    fn copy<T: Deserialize<'a> + Serialize>(&mut self) -> Written {
        let value: T = self.take()?;
        self.put(&value)
    }

    /// `as_number` returns `None` for an integer that a `Value` cannot hold.
    fn wide<I>(&mut self, as_number: fn(I) -> Option<Number>) -> Written
    where
        I: Deserialize<'a> + Copy + ToString,
    {
        let integer: I = self.take()?;
        match as_number(integer) {
            Some(number) if !self.uses_formats => self.put(&number),
            _ => self.put(&integer.to_string()),
        }
    }

    fn float<F>(&mut self) -> Written
    where
        F: Deserialize<'a> + Serialize + Copy + Into<f64>,
    {
        let float: F = self.take()?;
        let wide: f64 = float.into();
        // serde_json would write `null`, which loses the value.
        if !wide.is_finite() {
            return self.put(&wide.to_string());
        }
        self.put(&float)
    }

    fn body(&mut self, body: &Body, depth: usize) -> Written {
        match body {
            Body::Unit => self.put(&()),
            Body::NewType(item) => self.guided(self.guide, *item, depth + 1),
            Body::Tuple(items) => self.array(items.iter().copied(), depth),
            Body::Struct(fields) => self.fields(fields, depth),
        }
    }

    fn fields(&mut self, fields: &[Field], depth: usize) -> Written {
        self.out.push(b'{');
        let start = self.out.len();
        // The name of each field, and its range after `start`.
        let mut members: Vec<(&str, Range<usize>)> = Vec::with_capacity(fields.len());
        for field in fields {
            let begin = self.out.len() - start;
            let siblings = fields.iter().map(|sibling| &sibling.name);
            let name = shown_name(self.guide, &field.name, siblings);
            self.text(name)?;
            self.out.push(b':');
            self.guided(self.guide.member(&field.name), field.ty, depth + 1)?;
            members.push((name, begin..self.out.len() - start));
        }
        members.order_by(|one, other| one.0.cmp(other.0));
        let unsorted = self.out.split_off(start);
        for (index, (_, range)) in members.into_iter().enumerate() {
            self.separate(index);
            self.out.extend_from_slice(&unsorted[range]);
        }
        self.put_raw("}")
    }

    fn array(&mut self, items: impl Iterator<Item = Ref>, depth: usize) -> Written {
        self.out.push(b'[');
        for (index, at) in items.enumerate() {
            self.separate(index);
            self.item(index, at, depth)?;
        }
        self.put_raw("]")
    }

    fn map(&mut self, key: Ref, value: Ref, depth: usize) -> Written {
        self.out.push(b'{');
        for index in 0..self.take::<usize>()? {
            self.separate(index);
            let start = self.out.len();
            self.item(0, key, depth)?;
            // A key that is no string is written as JSON inside a string.
            if self.out[start] != b'"' {
                let json = self.take_from(start);
                self.spend(json.len())?;
                self.put(&json)?;
            }
            self.out.push(b':');
            self.item(1, value, depth)?;
        }
        self.put_raw("}")
    }

    fn text(&mut self, text: &str) -> Written {
        self.spend(VALUE_COST.saturating_add(text.len()))?;
        self.put(&text)
    }

    fn separate(&mut self, index: usize) {
        if index > 0 {
            self.out.push(b',');
        }
    }

    fn put(&mut self, value: &impl Serialize) -> Written {
        serde_json::to_writer(&mut self.out, value)
            .map_err(|error| SchemaError::Datum(error.to_string()))
    }

    fn put_raw(&mut self, json: &str) -> Written {
        self.out.extend_from_slice(json.as_bytes());
        Ok(())
    }

    /// Removes and returns the text from `start` on.
    fn take_from(&mut self, start: usize) -> String {
        let text = match start {
            0 => std::mem::take(&mut self.out),
            _ => self.out.split_off(start),
        };
        String::from_utf8(text).expect("only whole strings are written")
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
