//! Converts JSON to a postcard datum using only a schema. This is the inverse of `json`.
//!
//! The conversion works on the JSON text, because a parsed value has already rounded large integers
//! and dropped repeated fields. Each error names the path of the value that does not fit.

use std::{
    collections::{BTreeSet, VecDeque},
    fmt,
    str::FromStr,
};

use serde::{Serialize, de::IgnoredAny};

use super::{
    Kind, Schema, SchemaError, Type, lengths,
    model::{Body, Field, OR, Ref, Table, Variant},
    render,
};
use crate::wire;

/// How deep values may nest.
const MAX_DEPTH: usize = 128;
/// More arguments than any method has. A faulty schema can claim billions.
const MAX_ARGUMENTS: usize = 1024;
/// The longest excerpt of a value in an error, in characters.
const MAX_EXCERPT: usize = 60;

impl Schema {
    /// Encodes one JSON value, which errors call `name`. A field that is an `Option` may be left out.
    pub(crate) fn encode_json(&self, name: &str, json: &str) -> Result<Vec<u8>, String> {
        let json = checked(name, json)?;
        self.write(|writer| writer.value(Table::ROOT, name, json))
    }

    /// Like `encode_json`, but a string needs no quotes.
    pub(crate) fn encode_word(&self, name: &str, word: &str) -> Result<Vec<u8>, String> {
        let quoted = serde_json::Value::from(word).to_string();
        self.encode_json(name, word).or_else(|error| {
            let is_json = checked(name, word).is_ok();
            let as_text = self.encode_json(name, &quoted);
            as_text.map_err(|other| if is_json { error } else { other })
        })
    }

    /// Encodes a tuple or a struct from one JSON value for each member. A struct may also be given
    /// as a single object.
    pub(crate) fn encode_arguments(&self, arguments: &[String]) -> Result<Vec<u8>, String> {
        let by_position = self.write(|writer| writer.arguments(arguments));
        match (&by_position, arguments) {
            (Err(_), [object]) if self.names_arguments(object) => self.encode_json("", object),
            _ => by_position,
        }
    }

    /// Whether `json` is an object that stands for all arguments, and not for the only argument.
    fn names_arguments(&self, json: &str) -> bool {
        let (Some(Type::Struct { body, .. }), Ok(json)) = (self.root(), checked("", json)) else {
            return false;
        };
        match (body, entries("", json)) {
            (Body::Struct(fields), Ok(given)) if let [only] = &fields[..] => {
                given.iter().any(|(key, _)| is_named(&only.name, key))
            }
            (_, given) => given.is_ok(),
        }
    }

    fn write(&self, steps: impl Fn(&mut Writer<'_>) -> Written) -> Result<Vec<u8>, String> {
        let Kind::Traced(table) = &self.kind else {
            return Err(SchemaError::Opaque.to_string());
        };
        let mut writer = Writer {
            table,
            out: Vec::new(),
            depth: 0,
            checks_lengths: false,
            quoted_keys: VecDeque::new(),
        };
        steps(&mut writer)?;
        let bytes = std::mem::take(&mut writer.out);
        // Only the second table knows the fixed lengths.
        if let Some(lengths) = self.lengths() {
            (writer.table, writer.checks_lengths) = (lengths.table(), true);
            steps(&mut writer)?;
        }
        Ok(bytes)
    }
}

type Written = Result<(), String>;

/// Takes only JSON texts that are valid and trimmed.
struct Writer<'a> {
    table: &'a Table,
    out: Vec<u8>,
    depth: usize,
    /// Whether this is the second pass, whose output lacks the values of a fixed length.
    checks_lengths: bool,
    /// For each map key, whether the first pass took the key as a string.
    quoted_keys: VecDeque<bool>,
}

impl Writer<'_> {
    fn arguments(&mut self, given: &[String]) -> Written {
        let numbered = |types: &[Ref]| {
            let types = types.iter().zip(1..);
            types
                .map(|(ty, n)| (format!("argument {n}"), *ty))
                .collect()
        };
        let wanted: Vec<(String, Ref)> = match self.table.get(Table::ROOT) {
            Type::Unit => Vec::new(),
            Type::Tuple(types) => numbered(types),
            Type::Array { item, len } => numbered(&vec![*item; MAX_ARGUMENTS.min(*len as usize)]),
            Type::Struct {
                body: Body::Struct(fields),
                ..
            } => fields.iter().map(|it| (it.name.clone(), it.ty)).collect(),
            _ => numbered(&[Table::ROOT]),
        };
        if let Some((name, ty)) = wanted.get(given.len()) {
            let ty = render::expression(self.table, *ty);
            return Err(format!("`{name}` is missing: give a value of type {ty}"));
        }
        if given.len() > wanted.len() {
            let count = wanted.len();
            return Err(format!(
                "`argument {}` is too many: the method takes {count}",
                count + 1
            ));
        }
        let mut both = wanted.iter().zip(given);
        both.try_for_each(|((name, ty), json)| self.value(*ty, name, checked(name, json)?))
    }

    fn value(&mut self, at: Ref, path: &str, json: &str) -> Written {
        if self.depth == MAX_DEPTH {
            return Err(format!("`{path}` nests deeper than {MAX_DEPTH} levels"));
        }
        self.depth += 1;
        let written = match self.table.get(at) {
            Type::Option(_) if json == "null" => self.put(&0_u8),
            Type::Option(item) => self.put(&1_u8).and_then(|()| self.value(*item, path, json)),
            Type::Seq(item) => self.sequence(*item, path, json),
            Type::Array { item, len } => self.tuple((0..*len).map(|_| *item), path, json),
            Type::Tuple(items) => self.tuple(items.iter().copied(), path, json),
            Type::Map { key, value } => self.map(*key, *value, path, json),
            ty if let Some(len) = lengths::fixed_len(ty) => check_len(len, path, json),
            Type::Struct { body, .. } => self.body(body, path, json),
            Type::Enum { variants, .. } => self.variant(variants, path, json),
            leaf => self.leaf(leaf, path, json),
        };
        self.depth -= 1;
        written
    }

    fn leaf(&mut self, ty: &Type, path: &str, json: &str) -> Written {
        match ty {
            Type::Bool => self.put(&parsed::<bool>("`true` or `false`", path, json)?),
            Type::I8 => self.put(&integer(i8::MIN, i8::MAX, path, json)?),
            Type::I16 => self.put(&integer(i16::MIN, i16::MAX, path, json)?),
            Type::I32 => self.put(&integer(i32::MIN, i32::MAX, path, json)?),
            Type::I64 => self.put(&integer(i64::MIN, i64::MAX, path, json)?),
            Type::I128 => self.put(&integer(i128::MIN, i128::MAX, path, json)?),
            Type::U8 => self.put(&integer(0, u8::MAX, path, json)?),
            Type::U16 => self.put(&integer(0, u16::MAX, path, json)?),
            Type::U32 => self.put(&integer(0, u32::MAX, path, json)?),
            Type::U64 => self.put(&integer(0, u64::MAX, path, json)?),
            Type::U128 => self.put(&integer(0, u128::MAX, path, json)?),
            Type::F32 => self.put(&float::<f32>(path, json)?),
            Type::F64 => self.put(&float::<f64>(path, json)?),
            Type::Char => self.put(&parsed::<char>("one character in quotes", path, json)?),
            Type::Str => self.put(&parsed::<String>("a string", path, json)?),
            Type::Bytes => self.put(&parsed::<Vec<u8>>("an array of bytes", path, json)?),
            _ => parsed("`null`", path, json),
        }
    }

    fn body(&mut self, body: &Body, path: &str, json: &str) -> Written {
        match body {
            Body::Unit => parsed("`null`", path, json),
            Body::NewType(item) => self.value(*item, path, json),
            Body::Tuple(items) => self.tuple(items.iter().copied(), path, json),
            Body::Struct(fields) => self.fields(fields, path, json),
        }
    }

    fn fields(&mut self, fields: &[Field], path: &str, json: &str) -> Written {
        let mut values = vec![None; fields.len()];
        for (key, value) in entries(path, json)? {
            let Some(at) = fields.iter().position(|it| is_named(&it.name, &key)) else {
                let known = listed(fields.iter().map(|it| &it.name));
                let path = member(path, &key);
                return Err(format!("`{path}` is unknown: the fields are {known}"));
            };
            if values[at].replace(value).is_some() {
                return Err(format!("`{}` is given twice", member(path, &key)));
            }
        }
        for (field, value) in fields.iter().zip(values) {
            let path = member(path, &field.name);
            let is_optional = matches!(self.table.get(field.ty), Type::Option(_));
            let value = value.or(is_optional.then_some("null"));
            let value = value.ok_or_else(|| format!("`{path}` is missing"))?;
            self.value(field.ty, &path, value)?;
        }
        Ok(())
    }

    fn variant(&mut self, variants: &[Variant], path: &str, json: &str) -> Written {
        let given = match serde_json::from_str::<String>(json) {
            Ok(name) => Some((name, None)),
            Err(_) => match entries(path, json).as_deref() {
                Ok([(name, body)]) => Some((name.clone(), Some(*body))),
                _ => None,
            },
        };
        let found = given.and_then(|(name, body)| {
            let index = variants.iter().position(|it| is_named(&it.name, &name))?;
            Some((index, member(path, &name), body))
        });
        let Some((index, path, body)) = found else {
            let known = listed(variants.iter().map(|it| &it.name));
            return Err(misfit(format_args!("one of {known}"), path, json));
        };
        self.put(&index)?;
        match (&variants[index].body, body) {
            (Body::Unit, None) => Ok(()),
            (_, None) => Err(format!("`{path}` lacks its value: write {{{json}: …}}")),
            (wanted, Some(body)) => self.body(wanted, &path, body),
        }
    }

    fn sequence(&mut self, item: Ref, path: &str, json: &str) -> Written {
        let len = items(path, json)?.len();
        self.put(&len)?;
        self.tuple((0..len).map(|_| item), path, json)
    }

    fn tuple(
        &mut self,
        types: impl ExactSizeIterator<Item = Ref>,
        path: &str,
        json: &str,
    ) -> Written {
        let items = items(path, json)?;
        if items.len() != types.len() {
            let wanted = format_args!("an array of {} items", types.len());
            return Err(misfit(wanted, path, json));
        }
        let mut both = types.zip(items).enumerate();
        both.try_for_each(|(at, (ty, item))| self.value(ty, &format!("{path}[{at}]"), item))
    }

    /// A key that is no string is written as JSON inside a string.
    fn map(&mut self, key_type: Ref, value_type: Ref, path: &str, json: &str) -> Written {
        let (entries, mut seen) = (entries(path, json)?, BTreeSet::new());
        self.put(&entries.len())?;
        for (key, value) in entries {
            let (path, start) = (member(path, &key), self.out.len());
            self.key(key_type, &path, &key)?;
            if !self.checks_lengths && !seen.insert(self.out[start..].to_vec()) {
                return Err(format!("`{path}` is given twice"));
            }
            self.value(value_type, &path, value)?;
        }
        Ok(())
    }

    fn key(&mut self, ty: Ref, path: &str, key: &str) -> Written {
        let (quoted, start) = (serde_json::Value::from(key).to_string(), self.out.len());
        if self.checks_lengths {
            return match self.quoted_keys.pop_front() {
                Some(false) => self.value(ty, path, checked(path, key)?),
                _ => self.value(ty, path, &quoted),
            };
        }
        let as_text = self.value(ty, path, &quoted);
        self.quoted_keys.push_back(as_text.is_ok());
        as_text.or_else(|error| {
            self.out.truncate(start);
            self.value(ty, path, checked(path, key).or(Err(error))?)
        })
    }

    fn put(&mut self, value: &impl Serialize) -> Written {
        wire::encode_onto(value, &mut self.out).map_err(|error| error.to_string())
    }
}

/// Returns the trimmed text of one valid JSON value.
fn checked<'a>(name: &str, json: &'a str) -> Result<&'a str, String> {
    match serde_json::from_str::<IgnoredAny>(json) {
        Ok(_) => Ok(json.trim()),
        Err(error) => Err(format!(
            "`{name}` is not JSON: {error}; a string needs double quotes, as in '\"text\"'"
        )),
    }
}

fn parsed<'a, T: serde::Deserialize<'a>>(
    wanted: &str,
    path: &str,
    json: &'a str,
) -> Result<T, String> {
    serde_json::from_str(json).map_err(|_| misfit(wanted, path, json))
}

/// An integer of 64 bits or more may be in quotes, because many tools would round it otherwise.
fn integer<T: FromStr + fmt::Display>(min: T, max: T, path: &str, json: &str) -> Result<T, String> {
    let digits = match size_of::<T>() >= size_of::<u64>() {
        true => json.trim_matches('"'),
        false => json,
    };
    let wrong = |_| misfit(format_args!("an integer from {min} to {max}"), path, json);
    digits.parse().map_err(wrong)
}

/// A fraction is rounded, but not to zero or infinity. An integer is never rounded.
fn float<T: FromStr + Copy + Into<f64>>(path: &str, json: &str) -> Result<T, String> {
    let is_integer = !json.contains(['.', 'e', 'E']);
    let mut mantissa = json.chars().take_while(|it| !matches!(it, 'e' | 'E'));
    let is_zero = !mantissa.any(|it| matches!(it, '1'..='9'));
    let fits = |number: f64| match is_integer {
        true => format!("{number:.0}") == json,
        false => number.is_finite() && (is_zero || number != 0.0),
    };
    let number = json.parse::<T>().ok().filter(|it| fits((*it).into()));
    let bits = 8 * size_of::<T>();
    number.ok_or_else(|| misfit(format_args!("a number that fits f{bits}"), path, json))
}

/// Checks the length of a string or of an array of bytes.
fn check_len(len: usize, path: &str, json: &str) -> Written {
    let given = match serde_json::from_str::<String>(json) {
        Ok(text) => text.len(),
        Err(_) => items(path, json)?.len(),
    };
    match given == len {
        true => Ok(()),
        false => Err(format!("`{path}` must have {len} bytes, and has {given}")),
    }
}

fn items<'a>(path: &str, json: &'a str) -> Result<Vec<&'a str>, String> {
    let items = json.strip_prefix('[').map(split);
    items.ok_or_else(|| misfit("an array", path, json))
}

fn entries<'a>(path: &str, json: &'a str) -> Result<Vec<(String, &'a str)>, String> {
    let parts = json.strip_prefix('{').map(split);
    let parts = parts.ok_or_else(|| misfit("an object", path, json))?;
    let pairs = parts.as_chunks().0.iter();
    pairs
        .map(|[key, value]| Ok((parsed("a string", path, key)?, *value)))
        .collect()
}

/// Splits the text after an opening bracket into the values and keys before the closing bracket.
fn split(mut rest: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    loop {
        rest = rest.trim_start_matches([',', ':', ' ', '\t', '\r', '\n']);
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        let Some(Ok(_)) = values.next() else {
            return parts;
        };
        let (part, after) = rest.split_at(values.byte_offset());
        parts.push(part);
        rest = after;
    }
}

/// Whether `given` is a name of the member, or the list of all its names that a schema shows.
fn is_named(names: &str, given: &str) -> bool {
    names == given || names.split(OR).any(|name| name == given)
}

fn member(path: &str, name: &str) -> String {
    match path {
        "" => name.into(),
        _ => format!("{path}.{name}"),
    }
}

fn listed<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names: Vec<_> = names.map(|name| format!("`{name}`")).collect();
    names.join(", ")
}

fn misfit(wanted: impl fmt::Display, path: &str, json: &str) -> String {
    let excerpt: String = json.chars().take(MAX_EXCERPT).collect();
    let cut = if excerpt.len() < json.len() {
        "…"
    } else {
        ""
    };
    format!("`{path}` must be {wanted}, and is {excerpt}{cut}")
}

#[cfg(test)]
mod tests;
