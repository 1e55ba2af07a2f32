//! Converts JSON to a postcard message using only a schema. This is the inverse of `json`.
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
    Kind, Schema, SchemaError, Type,
    format::Format,
    forms::{Guide, Style},
    leaf::{self, MAX_EXACT, Node, Outline, PARSED},
    lengths,
    model::{Body, Field, Ref, Table, Variant, is_named},
    render,
};
use crate::{
    error_text::{ErrorText, error_text},
    wire,
};

/// How deep values may nest.
const MAX_DEPTH: usize = 128;
/// More arguments than any method has. A faulty schema can claim billions.
const MAX_ARGUMENTS: usize = 1024;
/// The longest excerpt of a value in an error, in characters.
const MAX_EXCERPT: usize = 60;

/// The number of characters before a syntax error that its message quotes.
const SYNTAX_CONTEXT: usize = 20;
/// Many tools on Windows begin each text with this character.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// The floats that JSON has no number for.
pub(super) const NOT_FINITE: [&str; 3] = ["NaN", "inf", "-inf"];

const AMBIGUOUS: &str =
    "the object fits both the argument and the list of arguments: give all fields";

impl Schema {
    /// Encodes one JSON value, which errors call `name`. A field may be left out if it has a described default, or is a plain `Option`.
    #[doc(hidden)]
    pub fn encode_json(&self, name: &str, json: &str) -> Result<Vec<u8>, ErrorText> {
        let json = checked(name, json)?;
        self.write(|writer| writer.root(name, json))
    }

    /// Like `encode_json`, but a string needs no quotes.
    #[doc(hidden)]
    pub fn encode_word(&self, name: &str, word: &str) -> Result<Vec<u8>, ErrorText> {
        let quoted = serde_json::Value::from(word).to_string();
        self.encode_json(name, word).or_else(|error| {
            let is_json = checked(name, word).is_ok();
            let is_meant_as_json = is_json || is_bracketed(word);
            // A leaf would take broken JSON for a string.
            if self.has_json() && is_bracketed(word) {
                return Err(error);
            }
            let as_text = self.encode_json(name, &quoted);
            as_text.map_err(|other| if is_meant_as_json { error } else { other })
        })
    }

    /// Like `encode_word`, but takes the text for a string wherever the type has one.
    #[doc(hidden)]
    pub fn encode_text(&self, name: &str, text: &str) -> Result<Vec<u8>, ErrorText> {
        let quoted = serde_json::Value::from(text).to_string();
        self.encode_json(name, &quoted).or_else(|error| {
            let json = checked(name, text).map_err(|_| error)?;
            self.encode_json(name, json)
        })
    }

    /// Encodes a variant of an enum from one JSON value for each of its unnamed fields. Errors call the enum `name`.
    #[doc(hidden)]
    pub fn encode_variant(
        &self,
        name: &str,
        variant: &str,
        fields: &[String],
    ) -> Result<Vec<u8>, ErrorText> {
        let path = member(name, variant);
        let fields = fields.iter().map(|json| checked(&path, json));
        let fields = fields.collect::<Result<Vec<_>, _>>()?;
        self.write(|writer| writer.root_variant(variant, &path, &fields))
    }

    /// Encodes a tuple or a struct from one object with the names of its members.
    #[doc(hidden)]
    pub fn encode_named(&self, object: &str) -> Result<Vec<u8>, ErrorText> {
        let object = checked("arguments", object)?;
        if !object.starts_with('{') {
            return Err(misfit("an object", "arguments", object));
        }
        match self.root() {
            Some(Type::Struct {
                body: Body::Unit, ..
            }) => self.write(|writer| writer.fields(&[], "", object)),
            _ => self.write(|writer| writer.root("", object)),
        }
    }

    /// Encodes a tuple or a struct from one JSON value for each member. Members with names may also be given
    /// as a single object.
    #[doc(hidden)]
    pub fn encode_arguments(&self, arguments: &[String]) -> Result<Vec<u8>, ErrorText> {
        let by_position = self.write(|writer| writer.arguments(arguments));
        let by_name = match arguments {
            [object] if self.names_arguments(object) => self.encode_json("", object),
            _ => return by_position,
        };
        match (by_position, by_name) {
            // A leaf fits any object, so its fit means nothing.
            (_, Ok(bytes)) if self.has_json() => Ok(bytes),
            // Input that is valid without a description keeps that meaning.
            (Ok(one), Ok(other)) if one != other && self.style.is_some() => {
                let plain = Self {
                    style: None,
                    ..self.clone()
                };
                plain
                    .encode_arguments(arguments)
                    .map_err(|_| AMBIGUOUS.into())
            }
            (Ok(bytes), _) => Ok(bytes),
            (Err(_), by_name) => by_name,
        }
    }

    /// Whether `json` is an object that stands for all arguments, and not for the only argument.
    fn names_arguments(&self, json: &str) -> bool {
        let Ok(given) = checked("", json).and_then(|json| entries("", json)) else {
            return false;
        };
        let named = self.named_arguments();
        let fields = match (&named, self.root()) {
            (Some(fields), _)
            | (
                _,
                Some(Type::Struct {
                    body: Body::Struct(fields),
                    ..
                }),
            ) => fields,
            (None, root) => return matches!(root, Some(Type::Struct { .. })),
        };
        match &fields[..] {
            [only] => given.iter().any(|(key, _)| is_named(&only.name, key)),
            _ => true,
        }
    }

    /// The arguments of a group's method, if a description has named them all.
    pub(super) fn named_arguments(&self) -> Option<Vec<Field>> {
        argument_fields(self.root()?, self.style.as_ref()?.arguments.as_ref()?)
    }

    fn write(&self, steps: impl Fn(&mut Writer<'_>) -> Written) -> Result<Vec<u8>, ErrorText> {
        let Kind::Traced(table) = &self.kind else {
            return Err(ErrorText::of(SchemaError::Opaque));
        };
        let style = self.style.as_deref();
        let mut writer = Writer {
            guide: style.map(Style::guide).unwrap_or_default(),
            argument_names: style.and_then(|style| style.arguments.as_deref()),
            table,
            outline: self.outline(),
            out: Vec::new(),
            depth: 0,
            is_portable: self.is_portable(),
            checks_lengths: false,
            quoted_keys: VecDeque::new(),
        };
        steps(&mut writer)?;
        let bytes = std::mem::take(&mut writer.out);
        // Only the second table knows the fixed lengths.
        if let Some(lengths) = self.lengths() {
            writer.table = lengths.table();
            writer.checks_lengths = true;
            steps(&mut writer)?;
        }
        Ok(bytes)
    }
}

type Written = Result<(), ErrorText>;

/// Takes only JSON texts that are valid and trimmed.
struct Writer<'a> {
    table: &'a Table,
    /// The content of a message that travels as JSON.
    outline: Option<&'a Outline>,
    /// The forms of the current value.
    guide: Guide<'a>,
    argument_names: Option<&'a [String]>,
    out: Vec<u8>,
    depth: usize,
    /// Whether each value must have the form of [`Dialect::Portable`](super::Dialect::Portable).
    is_portable: bool,
    /// Whether this is the second pass, whose output lacks the values of a fixed length.
    checks_lengths: bool,
    /// For each map key, whether the first pass took the key as a string.
    quoted_keys: VecDeque<bool>,
}

impl<'a> Writer<'a> {
    fn root(&mut self, path: &str, json: &str) -> Written {
        let root = self.table.get(Table::ROOT);
        if json.starts_with('{')
            && let Some(names) = self.argument_names
            && let Some(fields) = argument_fields(root, names)
        {
            // A method's arguments are a tuple, but the caller has given them by name.
            return self.fields(&fields, path, json);
        }
        self.guided(self.guide, Table::ROOT, path, json)
    }

    fn root_variant(&mut self, name: &str, path: &str, fields: &[&str]) -> Written {
        let unknown = || format!("`{path}` is no variant with {} field(s)", fields.len());
        let Type::Enum { variants, .. } = self.table.get(Table::ROOT) else {
            return Err(unknown().into());
        };
        let index = variants
            .iter()
            .position(|variant| is_named(&variant.name, name))
            .ok_or_else(unknown)?;
        self.put(&index)?;

        let variant = &variants[index];
        let guide = self.guide.member(&variant.name);
        // The enum itself is the first level of nesting.
        self.depth = 1;
        match (&variant.body, fields) {
            (Body::Unit, []) => Ok(()),
            (Body::NewType(ty), [json]) => self.guided(guide, *ty, path, json),
            (Body::Tuple(types), _) if types.len() == fields.len() => {
                for (at, (ty, json)) in types.iter().zip(fields).enumerate() {
                    self.guided(guide.item(at), *ty, &format!("{path}[{at}]"), json)?;
                }
                Ok(())
            }
            _ => Err(unknown().into()),
        }
    }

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
            } => fields
                .iter()
                .map(|field| (field.name.clone(), field.ty))
                .collect(),
            _ => numbered(&[Table::ROOT]),
        };
        // A broken object that names all arguments looks like too few arguments.
        if let [object] = given
            && wanted.len() != 1
            && is_bracketed(object)
        {
            checked("arguments", object)?;
        }
        if let Some((name, ty)) = wanted.get(given.len()) {
            let ty = render::expression(self.table, *ty);
            return Err(error_text!(
                "`{name}` is missing: give a value of type {ty}"
            ));
        }
        if given.len() > wanted.len() {
            let count = wanted.len();
            return Err(error_text!(
                "`argument {}` is too many: the method takes {count}",
                count + 1
            ));
        }
        for (index, ((name, ty), json)) in wanted.iter().zip(given).enumerate() {
            let guide = match *ty {
                Table::ROOT => self.guide,
                _ => self.guide.field(index, name),
            };
            self.guided(guide, *ty, name, checked(name, json)?)?;
        }
        Ok(())
    }

    /// Writes a value whose forms are at `guide`.
    fn guided(&mut self, guide: Guide<'a>, at: Ref, path: &str, json: &str) -> Written {
        let is_integer =
            self.table.get(at).is_integer() || matches!(guide.format(), Some(Format::Integer(_)));
        let whole = is_integer.then(|| leaf::whole_number(json, MAX_EXACT));
        let whole = whole.flatten();
        let json = whole.as_deref().unwrap_or(json);
        if self.is_portable {
            check_portable(guide, self.table.get(at), path, json)?;
        }
        let plain = self.plain_form(guide, at, path, json)?;
        let outer = std::mem::replace(&mut self.guide, guide);
        let written = match &plain {
            Some(plain) => self.plainly(|writer| writer.value(at, path, plain)),
            None => self.value(at, path, json),
        };
        self.guide = outer;
        written
    }

    /// Writes JSON that this program or a description has made, and which is plain in any dialect.
    fn plainly(&mut self, steps: impl FnOnce(&mut Self) -> Written) -> Written {
        let is_portable = std::mem::take(&mut self.is_portable);
        let written = steps(self);
        self.is_portable = is_portable;
        written
    }

    /// Converts the text form of a value, such as `"0x01"`, to its plain JSON.
    fn plain_form(
        &self,
        guide: Guide<'_>,
        at: Ref,
        path: &str,
        json: &str,
    ) -> Result<Option<String>, ErrorText> {
        if json.starts_with(['[', '{']) {
            return Ok(None);
        }
        let ty = self.table.get(at);
        let is_byte = |item: &Ref| *self.table.get(*item) == Type::U8;
        let is_bytes = match ty {
            Type::Bytes => true,
            Type::Seq(item) | Type::Array { item, .. } => is_byte(item),
            Type::Tuple(items) => items.iter().all(is_byte),
            Type::Enum { .. } => false,
            _ if lengths::fixed_len(ty).is_some() => false,
            // Text has its own meaning here, or the content decides.
            _ => return Ok(None),
        };
        let is_hex = is_bytes && json.starts_with('"');
        // Portable JSON has a `Vec<u8>` only as an array. The second pass sees no difference between that and bytes.
        let is_hex = is_hex && (!self.is_portable || self.checks_lengths || *ty == Type::Bytes);
        let format = match guide.format() {
            Some(format) => format,
            None if is_hex => Format::Hex,
            None => return Ok(None),
        };
        let text = serde_json::from_str::<String>(json);
        let is_enum = matches!(ty, Type::Enum { .. });
        match format.parse(text.as_deref().unwrap_or(json), is_enum) {
            Some(plain) => Ok(Some(plain.to_string())),
            None => Err(misfit(format.wanted(), path, json)),
        }
    }

    fn item(&mut self, index: usize, at: Ref, path: &str, json: &str) -> Written {
        self.guided(self.guide.item(index), at, path, json)
    }

    fn value(&mut self, at: Ref, path: &str, json: &str) -> Written {
        if self.depth == MAX_DEPTH {
            return Err(error_text!("`{path}` nests deeper than {MAX_DEPTH} levels"));
        }
        self.depth += 1;
        let written = match self.table.get(at) {
            Type::Option(_) if json == "null" => self.put(&0_u8),
            Type::Option(item) => self
                .put(&1_u8)
                .and_then(|()| self.item(0, *item, path, json)),
            Type::Seq(item) => self.sequence(*item, path, json),
            Type::Array { item, len } => self.tuple((0..*len).map(|_| *item), path, json),
            Type::Tuple(items) => self.tuple(items.iter().copied(), path, json),
            Type::Map { key, value } => self.map(*key, *value, path, json),
            ty if let Some(len) = lengths::fixed_len(ty) => check_len(len, path, json),
            ty if ty.is_json() => self.json_leaf(ty, path, json),
            Type::Struct { body, .. } => self.body(body, path, json),
            Type::Enum { variants, .. } => self.variant(variants, path, json),
            leaf => self.leaf(leaf, path, json),
        };
        self.depth -= 1;
        written
    }

    fn json_leaf(&mut self, ty: &Type, path: &str, json: &str) -> Written {
        let unsendable = |why| format!("`{path}` cannot be sent: {why}");
        let mut plain = Vec::new();
        let outline = self.outline.or(self.guide.outline());
        let respell = |scalar: &str, ty: Option<&Type>| {
            leaf::unmark(scalar).or_else(|| plain_integer(scalar, ty))
        };
        leaf::copy(json, outline, &respell, &mut plain).map_err(unsendable)?;
        let json = str::from_utf8(&plain).expect("only whole strings are copied");
        let sorted = Node::parse(json).and_then(|node| node.sorted());
        let sorted = sorted.map_err(unsendable)?;
        // Only the text of a wrapper is compared. Elsewhere the order of keys may have a meaning.
        match ty.name() {
            Some(PARSED) => self.put(&json),
            _ => self.put(&sorted),
        }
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
            Type::F32 if let Some(number) = not_finite(json) => self.put(&(number as f32)),
            Type::F64 if let Some(number) = not_finite(json) => self.put(&number),
            Type::F32 => self.put(&float::<f32>(path, json, self.is_portable)?),
            Type::F64 => self.put(&float::<f64>(path, json, self.is_portable)?),
            Type::Char => self.put(&parsed::<char>("one character in quotes", path, json)?),
            Type::Str => self.put(&parsed::<String>("a string", path, json)?),
            Type::Bytes => self.put(&parsed::<Vec<u8>>("an array of bytes", path, json)?),
            _ => parsed("`null`", path, json),
        }
    }

    fn body(&mut self, body: &Body, path: &str, json: &str) -> Written {
        match body {
            Body::Unit => parsed("`null`", path, json),
            Body::NewType(item) => self.guided(self.guide, *item, path, json),
            Body::Tuple(items) => self.tuple(items.iter().copied(), path, json),
            Body::Struct(fields) => self.fields(fields, path, json),
        }
    }

    fn fields(&mut self, fields: &[Field], path: &str, json: &str) -> Written {
        let mut values = vec![None; fields.len()];
        for (key, value) in entries(path, json)? {
            let Some(at) = fields.iter().position(|field| is_named(&field.name, &key)) else {
                let known = listed(fields.iter().map(|field| &field.name));
                let path = member(path, &key);
                return Err(error_text!("`{path}` is unknown: the fields are {known}"));
            };
            if values[at].replace(value).is_some() {
                return Err(error_text!("`{}` is given twice", member(path, &key)));
            }
        }
        for (index, (field, value)) in fields.iter().zip(values).enumerate() {
            let path = member(path, &field.name);
            let is_none = self
                .guide
                .defaults_to_none(&field.name, self.table.get(field.ty));
            let value = value.or(is_none.then_some("null"));
            match (value, self.guide.default_of(&field.name)) {
                (Some(value), _) => {
                    self.guided(self.guide.field(index, &field.name), field.ty, &path, value)?;
                }
                (None, Some(default)) => {
                    let default = checked(&path, default)?;
                    // A default is complete, so a faulty peer's defaults cannot multiply.
                    self.plainly(|writer| {
                        writer.guided(Guide::default(), field.ty, &path, default)
                    })?;
                }
                (None, None) => return Err(error_text!("`{path}` is missing")),
            }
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
            let index = variants
                .iter()
                .position(|variant| is_named(&variant.name, &name))?;
            Some((index, member(path, &name), body))
        });
        let Some((index, path, body)) = found else {
            let known = listed(variants.iter().map(|variant| &variant.name));
            return Err(misfit(format_args!("one of {known}"), path, json));
        };
        self.put(&index)?;
        self.guide = self.guide.member(&variants[index].name);
        match (&variants[index].body, body) {
            (Body::Unit, None) => Ok(()),
            (_, None) => Err(error_text!("`{path}` lacks its value: write {{{json}: …}}")),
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
        both.try_for_each(|(at, (ty, item))| self.item(at, ty, &format!("{path}[{at}]"), item))
    }

    /// A key that is no string is written as JSON inside a string.
    fn map(&mut self, key_type: Ref, value_type: Ref, path: &str, json: &str) -> Written {
        let entries = entries(path, json)?;
        let mut seen = BTreeSet::new();
        self.put(&entries.len())?;
        for (key, value) in entries {
            // Each nested value copies the path, so a long key must not be part of it.
            let path = member(path, &excerpt(&key));
            let start = self.out.len();
            self.key(key_type, &path, &key)?;
            if !self.checks_lengths && !seen.insert(self.out[start..].to_vec()) {
                return Err(error_text!("`{path}` is given twice"));
            }
            self.item(1, value_type, &path, value)?;
        }
        Ok(())
    }

    fn key(&mut self, ty: Ref, path: &str, key: &str) -> Written {
        let quoted = serde_json::Value::from(key).to_string();
        let start = self.out.len();
        if self.checks_lengths {
            return match self.quoted_keys.pop_front() {
                Some(false) => self.item(0, ty, path, checked(path, key)?),
                _ => self.item(0, ty, path, &quoted),
            };
        }
        let as_text = self.item(0, ty, path, &quoted);
        self.quoted_keys.push_back(as_text.is_ok());
        as_text.or_else(|error| {
            self.out.truncate(start);
            self.item(0, ty, path, checked(path, key).or(Err(error))?)
        })
    }

    fn put(&mut self, value: &impl Serialize) -> Written {
        wire::encode_onto(value, &mut self.out).map_err(ErrorText::of)
    }
}

/// Rewrites an integer in the only form that a type reads from JSON. The type itself rejects all other misfits.
fn plain_integer(scalar: &str, ty: Option<&Type>) -> Option<String> {
    let ty = ty.filter(|ty| ty.is_integer())?;
    let Some(digits) = scalar.strip_prefix('"').filter(|_| ty.is_wide()) else {
        return leaf::whole_number(scalar, MAX_EXACT);
    };
    let digits = digits.strip_suffix('"')?;
    let signed = digits.parse::<i128>().map(|number| number.to_string());
    let unsigned = digits.parse::<u128>().map(|number| number.to_string());
    signed.or(unsigned).ok()
}

/// Refuses the forms that only the other dialects take, and each number that its sender may have rounded.
fn check_portable(guide: Guide<'_>, ty: &Type, path: &str, json: &str) -> Written {
    let text = json
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let digits = text.unwrap_or(json).trim_start_matches('-');
    let is_exact = text.is_some() || digits.parse().is_ok_and(|number: u64| number <= MAX_EXACT);
    let format = match guide.format() {
        None if *ty == Type::Bytes => Some(Format::Hex),
        format => format,
    };
    let is_decimal = digits.bytes().all(|byte| byte.is_ascii_digit());
    let wanted = match format {
        Some(Format::Integer(_)) if is_exact => return Ok(()),
        None if !ty.is_wide() || (is_exact && is_decimal) => return Ok(()),
        Some(Format::Integer(_)) | None => "an integer, in a string from 2^53 on".into(),
        Some(_) if text.is_some() => return Ok(()),
        Some(Format::Hex) => "\"0x…\" with two digits a byte".into(),
        Some(format) => format.wanted(),
    };
    Err(misfit(wanted, path, json))
}

/// Pairs the items of a tuple with their names, unless the numbers differ.
fn argument_fields(tuple: &Type, names: &[String]) -> Option<Vec<Field>> {
    let types = match tuple {
        Type::Unit if names.is_empty() => Vec::new(),
        Type::Tuple(types) if types.len() == names.len() => types.clone(),
        Type::Array { item, len } if *len as usize == names.len() => vec![*item; names.len()],
        _ => return None,
    };
    let pairs = names.iter().cloned().zip(types);
    Some(pairs.map(|(name, ty)| Field { name, ty }).collect())
}

/// Returns the trimmed text of one valid JSON value.
fn checked<'a>(name: &str, json: &'a str) -> Result<&'a str, ErrorText> {
    let json = json.strip_prefix(BYTE_ORDER_MARK).unwrap_or(json);
    let Err(error) = serde_json::from_str::<IgnoredAny>(json) else {
        return Ok(json.trim());
    };
    if !is_bracketed(json) {
        return Err(error_text!(
            "`{name}` is not JSON: {error}; a string needs double quotes, as in '\"text\"'"
        ));
    }
    // A column alone is hard to find in a long line.
    let line = json.split('\n').nth(error.line().saturating_sub(1));
    let line = line.unwrap_or_default();
    let before = &line[..line.ceil_char_boundary(error.column())];
    let start = before.char_indices().rev().take(SYNTAX_CONTEXT).last();
    let place = &before[start.map_or(0, |(index, _)| index)..];
    Err(error_text!("`{name}` is not JSON: {error}, near `{place}`"))
}

/// Whether a text begins as an object, an array or a string does.
fn is_bracketed(text: &str) -> bool {
    let text = text.trim_start_matches(BYTE_ORDER_MARK).trim_start();
    text.starts_with(['{', '[', '"'])
}

fn parsed<'a, T: serde::Deserialize<'a>>(
    wanted: &str,
    path: &str,
    json: &'a str,
) -> Result<T, ErrorText> {
    serde_json::from_str(json).map_err(|_| misfit(wanted, path, json))
}

/// An integer of 64 bits or more may be in quotes, because many tools would round it otherwise. It may then be hexadecimal.
fn integer<T: FromStr + fmt::Display>(
    min: T,
    max: T,
    path: &str,
    json: &str,
) -> Result<T, ErrorText> {
    let digits = match size_of::<T>() >= size_of::<u64>() {
        true => json.trim_matches('"'),
        false => json,
    };
    let wrong = |_| misfit(format_args!("an integer from {min} to {max}"), path, json);
    let hex = digits
        .strip_prefix("0x")
        .filter(|hex| !hex.starts_with('+'));
    match hex.and_then(|hex| u128::from_str_radix(hex, 16).ok()) {
        Some(number) => number.to_string().parse().map_err(wrong),
        None => digits.parse().map_err(wrong),
    }
}

/// Reads the text with which the output spells a float that JSON has no number for.
fn not_finite(json: &str) -> Option<f64> {
    let text = json.strip_prefix('"')?.strip_suffix('"')?;
    match NOT_FINITE.contains(&text) {
        true => text.parse().ok(),
        false => None,
    }
}

/// A fraction is rounded, but not to zero or infinity. An integer is never rounded,
/// except in portable JSON, because JavaScript writes large floats as rounded integers.
fn float<T: FromStr + Copy + Into<f64>>(
    path: &str,
    json: &str,
    is_portable: bool,
) -> Result<T, ErrorText> {
    let is_integer = !is_portable && !json.contains(['.', 'e', 'E']);
    let mut mantissa = json.chars().take_while(|c| !matches!(c, 'e' | 'E'));
    let is_zero = !mantissa.any(|c| matches!(c, '1'..='9'));
    let fits = |number: f64| match is_integer {
        true => format!("{number:.0}") == json,
        false => number.is_finite() && (is_zero || number != 0.0),
    };
    let number = json
        .parse::<T>()
        .ok()
        .filter(|number| fits((*number).into()));
    let bits = 8 * size_of::<T>();
    number.ok_or_else(|| misfit(format_args!("a number that fits f{bits}"), path, json))
}

/// Checks the length of hexadecimal text or of an array of bytes.
fn check_len(len: usize, path: &str, json: &str) -> Written {
    let given = match serde_json::from_str::<String>(json) {
        Ok(text) => match text.strip_prefix("0x").unwrap_or(&text).len() {
            digits if digits.is_multiple_of(2) => digits / 2,
            _ => {
                return Err(misfit(
                    format_args!("{len} bytes of two digits each"),
                    path,
                    json,
                ));
            }
        },
        Err(_) => items(path, json)?.len(),
    };
    match given == len {
        true => Ok(()),
        false => Err(error_text!(
            "`{path}` must have {len} bytes, and has {given}"
        )),
    }
}

pub(super) fn items<'a>(path: &str, json: &'a str) -> Result<Vec<&'a str>, ErrorText> {
    let items = json.strip_prefix('[').map(split);
    items.ok_or_else(|| misfit("an array", path, json))
}

pub(super) fn entries<'a>(path: &str, json: &'a str) -> Result<Vec<(String, &'a str)>, ErrorText> {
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

fn misfit(wanted: impl fmt::Display, path: &str, json: &str) -> ErrorText {
    error_text!("`{path}` must be {wanted}, and is {}", excerpt(json))
}

fn excerpt(text: &str) -> String {
    let mut start: String = text.chars().take(MAX_EXCERPT).collect();
    if start.len() < text.len() {
        start.push('…');
    }
    start
}

#[cfg(test)]
mod tests;
