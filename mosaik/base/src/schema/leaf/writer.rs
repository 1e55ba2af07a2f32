//! Writes JSON as serde_json does, and refuses the values that JSON cannot tell apart.
//!
//! Each message compiles its `Serialize` for this serializer, so the generic methods only erase their argument. A second
//! mode of `wire`'s encoder would add a branch to each field of each postcard message.

use std::{
    any::type_name,
    cell::Cell,
    hash::{DefaultHasher, Hasher as _},
    mem,
};

use serde::{
    Serialize, Serializer,
    ser::{
        Error as _, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant,
        SerializeTuple, SerializeTupleStruct, SerializeTupleVariant,
    },
};

use super::tree::{self, MAX_DEPTH, RAW_NUMBER, RAW_VALUE, WRAPPED};
use crate::{
    compact::Order as _,
    error_text::{ErrorText, error_text},
    rt,
    schema::reader::Mark,
    wire::Unwritable,
};

type Written = Result<(), Unwritable>;

/// A written value.
pub struct Text {
    pub(super) json: String,
    /// A digest of the types of its scalars and structs, in any order. It tells most `untagged` variants apart.
    /// The digest also covers the variant of the value itself.
    pub(super) types: u64,
}

impl Text {
    pub(crate) fn sorted(self) -> Result<Self, ErrorText> {
        let json = tree::Node::parse(&self.json)?.sorted()?;
        Ok(Self { json, ..self })
    }
}

thread_local! {
    /// The function that writes a type can pass nothing to its writer.
    static IS_SAMPLE: Cell<bool> = const { Cell::new(false) };
}

/// Reads or writes a sample. Its tags may be numbers, and a field that `skip_serializing_if` leaves out is written as `null`.
pub(super) fn sampling<T>(write: impl FnOnce() -> T) -> Option<T> {
    IS_SAMPLE.set(true);
    let written = rt::caught(write);
    IS_SAMPLE.set(false);
    written.ok()
}

pub(super) fn is_sample() -> bool {
    IS_SAMPLE.get()
}

/// Writes a value. An error names the innermost field that has failed.
pub fn to_text<T: Serialize>(value: &T) -> Result<Text, ErrorText> {
    write(value, variant_of(value))
}

/// Identifies the variant of an enum, which an `untagged` enum does not write. Other types have one variant.
///
/// A serializer cannot ask this of a nested value, whose type may lack a size.
pub fn variant_of<T>(value: &T) -> u64 {
    significant(Mark::of(value), type_name::<T>())
}

fn significant(variant: Mark, rust_name: &str) -> u64 {
    // A borrowed value is read back as an equal, owned value.
    match rust_name.starts_with("alloc::borrow::Cow<") {
        true => 0,
        false => variant.finish(),
    }
}

fn write(value: &dyn ToJson, variant: u64) -> Result<Text, ErrorText> {
    let mut writer = Writer {
        types: variant,
        ..Writer::default()
    };
    match (value.write_json(&mut writer), writer.failed_field) {
        (Ok(()), _) => Ok(Text {
            json: String::from_utf8(writer.out).map_err(ErrorText::of)?,
            types: writer.types,
        }),
        (Err(error), None) => Err(ErrorText::of(error)),
        (Err(error), Some(field)) => Err(error_text!("in the field `{field}`, {error}")),
    }
}

/// A value whose type is erased.
trait ToJson {
    fn write_json(&self, writer: &mut Writer) -> Written;
}

impl<T: Serialize> ToJson for T {
    fn write_json(&self, writer: &mut Writer) -> Written {
        self.serialize(writer)
    }
}

#[derive(Default)]
struct Writer {
    out: Vec<u8>,
    /// The closing brackets of the open arrays and objects. A struct that stands for a text has none.
    open: Vec<&'static str>,
    /// Whether the next string is JSON already.
    is_verbatim: bool,
    failed_field: Option<&'static str>,
    types: u64,
}

impl Writer {
    fn note_type(&mut self, name: &str) {
        let mut hasher = DefaultHasher::new();
        hasher.write(name.as_bytes());
        self.types = self.types.wrapping_add(hasher.finish());
    }

    fn scalar<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.note_type(type_name::<T>());
        self.plain(value)
    }

    fn plain<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        serde_json::to_writer(&mut self.out, value)
            .map_err(|error| Unwritable::new(error.to_string()))
    }

    fn begin(&mut self, opening: &str, closing: &'static str) -> Result<&mut Self, Unwritable> {
        if self.open.len() > MAX_DEPTH {
            return Err(Unwritable::new(tree::too_deep()));
        }
        self.out.extend_from_slice(opening.as_bytes());
        self.open.push(closing);
        Ok(self)
    }

    fn begin_variant(&mut self, variant: &str) -> Result<&mut Self, Unwritable> {
        self.out.push(b'{');
        self.key(&variant)?;
        Ok(self)
    }

    fn close(&mut self) -> Written {
        let closing = self.open.pop().unwrap_or_default();
        self.out.extend_from_slice(closing.as_bytes());
        Ok(())
    }

    fn separate(&mut self) {
        if !matches!(self.out.last(), Some(b'[' | b'{')) {
            self.out.push(b',');
        }
    }

    fn item(&mut self, item: &dyn ToJson) -> Written {
        self.separate();
        item.write_json(self)
    }

    fn key(&mut self, key: &dyn ToJson) -> Written {
        self.separate();
        let start = self.out.len();
        key.write_json(self)?;
        match self.out.get(start) {
            Some(b'"') => {}
            Some(b'[' | b'{' | b'n') => {
                return Err(Unwritable::new(
                    "a key in JSON must be a string or a number: use a list of pairs",
                ));
            }
            _ => {
                self.out.insert(start, b'"');
                self.out.push(b'"');
            }
        }
        self.out.push(b':');
        Ok(())
    }

    fn value(&mut self, value: &dyn ToJson) -> Written {
        value.write_json(self)
    }

    fn field(&mut self, name: &'static str, value: &dyn ToJson) -> Written {
        if !self.is_verbatim {
            self.key(&name)?;
        }
        let written = value.write_json(self);
        if written.is_err() {
            self.failed_field.get_or_insert(name);
        }
        written
    }

    fn some(&mut self, value: &dyn ToJson) -> Written {
        let start = self.out.len();
        value.write_json(self)?;
        if self.out[start..] == *b"null" {
            return Err(Unwritable::new(
                "a `Some` is written as `null`, and would arrive as `None`",
            ));
        }
        Ok(())
    }

    fn newtype(&mut self, name: &str, value: &dyn ToJson) -> Written {
        self.note_type(name);
        self.is_verbatim = name == WRAPPED;
        value.write_json(self)
    }

    fn newtype_variant(&mut self, variant: &str, value: &dyn ToJson) -> Written {
        self.begin_variant(variant)?.begin("", "}")?.value(value)?;
        self.close()
    }

    /// Writes the items that `next` writes. A hash set is sorted, so that each replica makes the same text.
    fn collection(
        &mut self,
        rust_name: &str,
        next: &mut dyn FnMut(&mut Self) -> Option<Written>,
    ) -> Written {
        let path = rust_name.split('<').next().unwrap_or_default();
        let is_unordered = path.ends_with("HashSet");
        let start = self.begin("[", "]")?.out.len();
        let mut unordered = Vec::new();
        while let Some(written) = next(self) {
            written?;
            if is_unordered {
                unordered.push(self.out.split_off(start));
            }
        }
        unordered.order();
        self.out.extend(unordered.join(&b','));
        self.close()
    }
}

fn check_finite(float: f64) -> Written {
    match float.is_finite() {
        true => Ok(()),
        false => Err(Unwritable::new(format!(
            "the float {float} is not finite, and JSON has no such number"
        ))),
    }
}

macro_rules! scalars {
    ($($method:ident: $type:ty),+) => {$(
        fn $method(self, value: $type) -> Written {
            self.scalar(&value)
        }
    )+};
}

impl Serializer for &mut Writer {
    type Ok = ();
    type Error = Unwritable;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_bool: bool, serialize_char: char, serialize_bytes: &[u8],
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_u128: u128
    }

    fn serialize_f32(self, value: f32) -> Written {
        check_finite(value.into())?;
        // serde_json prints the same digits in another notation for an `f64`, as in `0.000001` and `1e-6`. With
        // `arbitrary_precision`, a reader takes only that notation for a float.
        let digits = serde_json::to_string(&value).unwrap_or_default();
        self.note_type(type_name::<f32>());
        self.plain(&digits.parse::<f64>().map_err(Unwritable::custom)?)
    }

    fn serialize_f64(self, value: f64) -> Written {
        check_finite(value)?;
        self.scalar(&value)
    }

    fn serialize_str(self, value: &str) -> Written {
        if !mem::take(&mut self.is_verbatim) {
            return self.scalar(value);
        }
        // A `Json` from a peer can hold any text, which must not change the structure around it.
        let node = tree::Node::parse(value).map_err(Unwritable::new)?;
        self.out.extend_from_slice(node.text.as_bytes());
        Ok(())
    }

    fn serialize_none(self) -> Written {
        self.scalar(&())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        self.some(&value)
    }

    fn serialize_unit(self) -> Written {
        self.scalar(&())
    }

    fn serialize_unit_struct(self, name: &'static str) -> Written {
        self.note_type(name);
        self.scalar(&())
    }

    fn serialize_unit_variant(self, name: &'static str, _: u32, variant: &'static str) -> Written {
        self.note_type(name);
        self.scalar(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Written {
        self.newtype(name, &value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Written {
        self.note_type(name);
        self.newtype_variant(variant, &value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Unwritable> {
        self.begin("[", "]")
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Unwritable> {
        self.begin("[", "]")
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Self, Unwritable> {
        self.note_type(name);
        self.begin("[", "]")
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, Unwritable> {
        self.note_type(name);
        self.begin_variant(variant)?.begin("[", "]}")
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Unwritable> {
        self.begin("{", "}")
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Self, Unwritable> {
        self.note_type(name);
        self.is_verbatim = matches!(name, RAW_VALUE | RAW_NUMBER);
        match self.is_verbatim {
            true => self.begin("", ""),
            false => self.begin("{", "}"),
        }
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, Unwritable> {
        self.note_type(name);
        self.begin_variant(variant)?.begin("{", "}}")
    }

    fn collect_seq<I>(self, items: I) -> Written
    where
        I: IntoIterator,
        I::Item: Serialize,
    {
        let mut items = items.into_iter();
        self.collection(type_name::<I>(), &mut |writer| {
            Some(writer.item(&items.next()?))
        })
    }

    fn is_human_readable(&self) -> bool {
        // A `Json` gives its text only to a binary format.
        !self.is_verbatim
    }
}

macro_rules! compounds {
    ($($compound:ident: $($method:ident($($name:ident)?) => $erased:ident),+ $(| $skip:ident)?;)+) => {$(
        impl $compound for &mut Writer {
            type Ok = ();
            type Error = Unwritable;

            $(
                fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Written {
                    self.$erased($($name,)? &value)
                }
            )+

            $(
                fn $skip(&mut self, name: &'static str) -> Written {
                    match IS_SAMPLE.get() {
                        true => self.field(name, &()),
                        false => Ok(()),
                    }
                }
            )?

            fn end(self) -> Written {
                self.close()
            }
        }
    )+};
}

compounds! {
    SerializeSeq: serialize_element() => item;
    SerializeTuple: serialize_element() => item;
    SerializeTupleStruct: serialize_field() => item;
    SerializeTupleVariant: serialize_field() => item;
    SerializeMap: serialize_key() => key, serialize_value() => value;
    SerializeStruct: serialize_field(name) => field | skip_field;
    SerializeStructVariant: serialize_field(name) => field | skip_field;
}
