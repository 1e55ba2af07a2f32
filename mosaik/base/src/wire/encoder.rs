//! A postcard serializer that applies [`Rules`]. Either readers decode the original value, or the
//! writer gets a descriptive error.

use std::{any::type_name, fmt::Display, io};

use postcard::ser_flavors::{Flavor, io::WriteFlavor};
use serde::{
    Serialize, Serializer,
    ser::{
        SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
        SerializeTupleStruct, SerializeTupleVariant,
    },
};

use super::rules::{Field, Rules, Tuple, Unnamed, Unwritable, path};

/// Appends a value as postcard, applying the rules for its type. On error, `bytes` may contain a
/// partial value.
#[inline]
pub fn write<T: Serialize + ?Sized>(
    value: &T,
    rules: &Rules,
    bytes: &mut Vec<u8>,
) -> Result<Remarks, Unwritable> {
    let mut encoder = Encoder::new(Tail(bytes), rules);
    encoder.part(value)?;
    Ok(encoder.checks.remarks)
}

/// The facts about a written value that its bytes do not show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Remarks {
    /// Whether plain postcard would have written different bytes.
    pub differs: bool,
    /// The number of units that may stand where readers expect bytes. A value with such a unit must be read back.
    pub units: u32,
}

/// A value whose type is erased.
pub trait Encodable {
    fn type_name(&self) -> &'static str;

    fn write_with(&self, encoder: &mut Encoder<'_, Tail<'_>>) -> Result<(), Unwritable>;
}

impl<T: Serialize> Encodable for T {
    fn type_name(&self) -> &'static str {
        type_name::<T>()
    }

    fn write_with(&self, encoder: &mut Encoder<'_, Tail<'_>>) -> Result<(), Unwritable> {
        self.serialize(encoder)
    }
}

/// Like [`write()`], for a value whose type is erased.
pub fn write_erased(
    value: &dyn Encodable,
    rules: &Rules,
    bytes: &mut Vec<u8>,
) -> Result<Remarks, Unwritable> {
    let mut encoder = Encoder::new(Tail(bytes), rules);
    value.write_with(&mut encoder)?;
    if size_of_val(value) == 0 {
        encoder.checks.remarks.units = 0;
    }
    Ok(encoder.checks.remarks)
}

/// Appends a value as plain postcard, for comparison with bytes that version 0.1.0 has stored.
/// Never decode these bytes: they may decode to a different value.
pub fn write_released(value: &dyn Encodable, bytes: &mut Vec<u8>) -> Result<(), Unwritable> {
    static NONE: Rules = Rules::none();
    write_erased(value, &NONE, bytes).map(drop)
}

/// Writes a value as postcard to `writer`, applying the rules for its type. The messages of I/O
/// errors are lost.
pub fn write_to<T: Serialize + ?Sized, W: io::Write>(
    value: &T,
    rules: &Rules,
    writer: W,
) -> Result<Remarks, Unwritable> {
    let mut encoder = Encoder::new(WriteFlavor::new(writer), rules);
    encoder.part(value)?;
    encoder.postcard.output.finalize()?;
    Ok(encoder.checks.remarks)
}

/// The output of `Serialize` for a sample, for comparison with the input that the sample was
/// deserialized from.
#[derive(Debug, Default)]
pub struct Written {
    /// The encoding without variant indices. An omitted field is a zero byte.
    pub bytes: Vec<u8>,
    pub parts: SampleParts,
}

/// The structure of a sample, in serialization order.
#[derive(Debug, Default)]
pub struct SampleParts {
    /// Enum variants, as (enum name, variant index, variant name).
    pub(crate) variants: Vec<(&'static str, u32, &'static str)>,
    /// Tuple structs and tuple variants.
    pub(crate) tuples: Vec<Tuple>,
    /// Unit variants and newtype variants.
    pub(crate) short: Vec<Tuple>,
    /// All named fields, including omitted ones.
    pub fields: Vec<Field>,
    /// The plain postcard encoding of each of `fields`; empty for an omitted field.
    pub values: Vec<Vec<u8>>,
    /// The fields that have a `with` and no name, and whether each has written nothing.
    pub(crate) adapted: Vec<(Unnamed, bool)>,
    /// The positions of omitted fields in `fields`.
    left_out: Vec<usize>,
}

impl SampleParts {
    /// Whether the field at this position in `fields` was omitted.
    pub fn is_left_out(&self, position: usize) -> bool {
        self.left_out.binary_search(&position).is_ok()
    }
}

impl Written {
    pub fn new(sample: &dyn Encodable) -> Result<Self, Unwritable> {
        static STRICT: Rules = Rules::strict();
        let mut written = Self::default();
        let mut encoder = Encoder::new(Tail(&mut written.bytes), &STRICT);
        encoder.checks.parts = Some(&mut written.parts);
        sample.write_with(&mut encoder)?;
        Ok(written)
    }
}

/// Appends to a vector. postcard's own flavors append through `Extend`, byte by byte, which costs more than the
/// encoding.
pub struct Tail<'a>(pub(super) &'a mut Vec<u8>);

impl Flavor for Tail<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        // Most lengths and many numbers take one byte. Without this case, 50,000 small structs take 1.40 ms in place of 1.24 ms.
        match bytes {
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Delegates all encoding to postcard, and checks variants, tuples and omitted fields.
pub struct Encoder<'a, F: Flavor> {
    postcard: postcard::Serializer<F>,
    checks: Checks<'a>,
}

impl<'a, F: Flavor> Encoder<'a, F> {
    fn new(output: F, rules: &'a Rules) -> Self {
        Self {
            postcard: postcard::Serializer { output },
            checks: Checks {
                rules,
                remarks: Remarks::default(),
                parts: None,
            },
        }
    }

    /// Writes the variant index that readers expect. `fields` is the field count of a unit or
    /// newtype variant.
    #[inline]
    fn variant(
        &mut self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        fields: Option<usize>,
    ) -> Result<(), Unwritable> {
        if self.checks.rules.is_plain(name, index) {
            return Ok(self.postcard.serialize_u32(index)?);
        }
        match self.checks.variant(name, index, variant, fields)? {
            Some(index) => Ok(self.postcard.serialize_u32(index)?),
            None => Ok(()),
        }
    }

    #[inline]
    fn tuple(&mut self, tuple: Tuple) -> Result<(), Unwritable> {
        if self.checks.rules.is_whole(&tuple) {
            return Ok(());
        }
        self.checks.tuple(tuple)
    }

    /// Writes a value that is no field. The units of a [constant](FieldKind::Constant) are not doubtful.
    #[inline]
    fn part<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
        let units = self.checks.remarks.units;
        let written = value.serialize(&mut *self);
        if size_of_val(value) == 0 {
            self.checks.remarks.units = units;
        }
        written
    }

    /// Writes a field of a newtype, a tuple struct or a tuple variant.
    #[inline]
    fn unnamed<T: Serialize + ?Sized>(
        &mut self,
        field: Unnamed,
        value: &T,
    ) -> Result<(), Unwritable> {
        let kind = FieldKind::of(size_of_val(value), type_name::<T>());
        if let FieldKind::Plain = kind {
            return value.serialize(self);
        }
        let units = self.checks.remarks.units;
        value.serialize(&mut *self)?;
        if self.checks.has_new_unit(kind, units) || self.checks.parts.is_some() {
            return self.checks.unnamed(field, &value);
        }
        Ok(())
    }
}

/// The non-generic checks, which are compiled only once. For a sample, they record its structure
/// instead.
struct Checks<'a> {
    rules: &'a Rules,
    remarks: Remarks,
    /// Collects the structure if the value is a sample.
    parts: Option<&'a mut SampleParts>,
}

impl Checks<'_> {
    /// Returns the variant index that readers expect, or `None` for a sample.
    fn variant(
        &mut self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        fields: Option<usize>,
    ) -> Result<Option<u32>, Unwritable> {
        let Some(parts) = &mut self.parts else {
            let read = self.rules.index(name, index, variant)?;
            self.remarks.differs |= read != index;
            return Ok(Some(read));
        };
        parts.variants.push((name, index, variant));
        let short = fields.map(|fields| (name, variant, fields));
        parts.short.extend(short);
        Ok(None)
    }

    /// Checks that a tuple struct or a tuple variant has all its fields.
    fn tuple(&mut self, tuple: Tuple) -> Result<(), Unwritable> {
        let Some(parts) = &mut self.parts else {
            return self.rules.check_tuple(tuple);
        };
        parts.tuples.push(tuple);
        Ok(())
    }

    /// Records a field of a sample.
    #[cold]
    fn field(&mut self, field: Field, value: &dyn Encodable) -> Result<(), Unwritable> {
        let Some(parts) = &mut self.parts else {
            return Ok(());
        };
        let mut bytes = Vec::new();
        write_released(value, &mut bytes)?;
        parts.fields.push(field);
        parts.values.push(bytes);
        Ok(())
    }

    /// Ends a field that began after this number of units. Returns whether the field has written a doubtful unit.
    #[inline]
    fn has_new_unit(&mut self, kind: FieldKind, units: u32) -> bool {
        if let FieldKind::Constant = kind {
            self.remarks.units = units;
        }
        self.remarks.units != units
    }

    /// Refuses a unit in place of a field's value, as serde_with's `unwrap_or_skip` writes for `None`. No reader
    /// makes that value, so no sample shows it.
    fn field_with_unit(&self, field: Field, value: &dyn Encodable) -> Result<(), Unwritable> {
        if self.rules.expects_bytes(&field) && is_empty(value)? {
            let (name, _, field) = field;
            return Err(writes_nothing(&field, name));
        }
        Ok(())
    }

    /// Like `field_with_unit`, for a field without a name. For a sample, records the field instead.
    fn unnamed(&mut self, field: Unnamed, value: &dyn Encodable) -> Result<(), Unwritable> {
        if let Some(parts) = &mut self.parts {
            if value.type_name().contains(ADAPTER) {
                parts.adapted.push((field, is_empty(value)?));
            }
            return Ok(());
        }
        if self.rules.expects_unnamed_bytes(&field) && is_empty(value)? {
            let (name, variant, index) = field;
            return Err(writes_nothing(&index, &path(name, variant)));
        }
        Ok(())
    }

    /// Checks that an omitted field is known to be empty. Returns whether to write an empty value
    /// for it.
    fn left_out(&mut self, field: Field) -> Result<bool, Unwritable> {
        self.remarks.differs = true;
        let Some(parts) = &mut self.parts else {
            return self.rules.check_omitted(field);
        };
        parts.left_out.push(parts.fields.len());
        parts.fields.push(field);
        parts.values.push(Vec::new());
        Ok(true)
    }
}

fn is_empty(value: &dyn Encodable) -> Result<bool, Unwritable> {
    let mut bytes = Vec::new();
    write_released(value, &mut bytes)?;
    Ok(bytes.is_empty())
}

fn writes_nothing(field: &dyn Display, owner: &str) -> Unwritable {
    Unwritable::new(format!(
        "the field `{field}` of `{owner}` writes nothing for this value, and readers expect it: remove its `with`"
    ))
}

macro_rules! leaves {
    ($($method:ident($($value:ident: $type:ty)?);)+) => {$(
        #[inline]
        fn $method(self $(, $value: $type)?) -> Result<(), Unwritable> {
            Ok(self.postcard.$method($($value)?)?)
        }
    )+};
}

impl<'b, 'a, F: Flavor> Serializer for &'b mut Encoder<'a, F> {
    type Ok = ();
    type Error = Unwritable;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = UnnamedFields<'b, 'a, F>;
    type SerializeTupleVariant = UnnamedFields<'b, 'a, F>;
    type SerializeMap = Self;
    type SerializeStruct = Fields<'b, 'a, F>;
    type SerializeStructVariant = Fields<'b, 'a, F>;

    leaves! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_i64(value: i64);
        serialize_i128(value: i128);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_u64(value: u64);
        serialize_u128(value: u128);
        serialize_f32(value: f32);
        serialize_f64(value: f64);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_bytes(value: &[u8]);
        serialize_none();
    }

    #[inline]
    fn serialize_unit(self) -> Result<(), Unwritable> {
        self.checks.remarks.units = self.checks.remarks.units.saturating_add(1);
        Ok(())
    }

    #[inline]
    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Unwritable> {
        self.serialize_unit()
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Unwritable> {
        self.postcard.serialize_u8(1)?;
        self.part(value)
    }

    #[inline]
    fn serialize_unit_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
    ) -> Result<(), Unwritable> {
        self.variant(name, index, variant, Some(0))
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Unwritable> {
        self.unnamed((name, "", 0), value)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Unwritable> {
        self.variant(name, index, variant, Some(1))?;
        self.unnamed((name, variant, 0), value)
    }

    #[inline]
    fn serialize_seq(self, len: Option<usize>) -> Result<Self, Unwritable> {
        self.postcard.serialize_seq(len)?;
        Ok(self)
    }

    #[inline]
    fn serialize_tuple(self, _: usize) -> Result<Self, Unwritable> {
        Ok(self)
    }

    #[inline]
    fn serialize_tuple_struct(
        self,
        name: &'static str,
        len: usize,
    ) -> Result<UnnamedFields<'b, 'a, F>, Unwritable> {
        self.tuple((name, "", len))?;
        Ok(UnnamedFields {
            encoder: self,
            next: (name, "", 0),
        })
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<UnnamedFields<'b, 'a, F>, Unwritable> {
        self.variant(name, index, variant, None)?;
        self.tuple((name, variant, len))?;
        Ok(UnnamedFields {
            encoder: self,
            next: (name, variant, 0),
        })
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Self, Unwritable> {
        self.postcard.serialize_map(len)?;
        Ok(self)
    }

    #[inline]
    fn serialize_struct(
        self,
        name: &'static str,
        _: usize,
    ) -> Result<Fields<'b, 'a, F>, Unwritable> {
        Ok(Fields {
            encoder: self,
            name,
            variant: "",
        })
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Fields<'b, 'a, F>, Unwritable> {
        self.variant(name, index, variant, None)?;
        Ok(Fields {
            encoder: self,
            name,
            variant,
        })
    }

    #[inline]
    fn collect_str<T: Display + ?Sized>(self, value: &T) -> Result<(), Unwritable> {
        Ok(self.postcard.collect_str(value)?)
    }

    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<F: Flavor> SerializeSeq for &mut Encoder<'_, F> {
    type Ok = ();
    type Error = Unwritable;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
        value.serialize(&mut **self)
    }

    #[inline]
    fn end(self) -> Result<(), Unwritable> {
        Ok(())
    }
}

impl<F: Flavor> SerializeTuple for &mut Encoder<'_, F> {
    type Ok = ();
    type Error = Unwritable;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
        self.part(value)
    }

    #[inline]
    fn end(self) -> Result<(), Unwritable> {
        Ok(())
    }
}

impl<F: Flavor> SerializeMap for &mut Encoder<'_, F> {
    type Ok = ();
    type Error = Unwritable;

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Unwritable> {
        key.serialize(&mut **self)
    }

    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
        // A map that serves as a set has no doubtful unit.
        if let b"&()" = type_name::<T>().as_bytes() {
            return Ok(());
        }
        self.part(value)
    }

    #[inline]
    fn end(self) -> Result<(), Unwritable> {
        Ok(())
    }
}

/// A tuple struct or a tuple variant that is being written.
pub struct UnnamedFields<'b, 'a, F: Flavor> {
    encoder: &'b mut Encoder<'a, F>,
    next: Unnamed,
}

macro_rules! unnamed_fields {
    ($($compound:ident)+) => {$(
        impl<F: Flavor> $compound for UnnamedFields<'_, '_, F> {
            type Ok = ();
            type Error = Unwritable;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
                let field = self.next;
                self.next.2 += 1;
                self.encoder.unnamed(field, value)
            }

            #[inline]
            fn end(self) -> Result<(), Unwritable> {
                Ok(())
            }
        }
    )+};
}

unnamed_fields!(SerializeTupleStruct SerializeTupleVariant);

/// A struct, or a variant with named fields, that is being written.
pub struct Fields<'b, 'a, F: Flavor> {
    encoder: &'b mut Encoder<'a, F>,
    /// The name of the type.
    name: &'static str,
    /// The name of the variant; empty for a struct.
    variant: &'static str,
}

/// The name of the type that serde derives for a field with `with`.
const ADAPTER: &str = "__SerializeWith";

/// Decides whether a field is tested for units.
///
/// The compiler evaluates this, so plain fields need no test. With that test on all fields, the `send` of a
/// message with 800 small fields takes 4.5 µs in place of 4.0 µs.
#[derive(Clone, Copy)]
enum FieldKind {
    Plain,
    /// The type has only one value, as `()` and `PhantomData` have. The samples have shown that value.
    Constant,
    /// The type may be serde's adapter for `with`, which holds one reference.
    Adapter,
}

impl FieldKind {
    #[inline]
    fn of(size: usize, name: &str) -> Self {
        if size == 0 {
            Self::Constant
        } else if size == size_of::<&()>() && name.len() > ADAPTER.len() {
            Self::Adapter
        } else {
            Self::Plain
        }
    }
}

macro_rules! fields {
    ($($compound:ident)+) => {$(
        impl<F: Flavor> $compound for Fields<'_, '_, F> {
            type Ok = ();
            type Error = Unwritable;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                field: &'static str,
                value: &T,
            ) -> Result<(), Unwritable> {
                if self.encoder.checks.parts.is_some() {
                    let field = (self.name, self.variant, field);
                    self.encoder.checks.field(field, &value)?;
                }
                let kind = FieldKind::of(size_of_val(value), type_name::<T>());
                if let FieldKind::Plain = kind {
                    return value.serialize(&mut *self.encoder);
                }
                let units = self.encoder.checks.remarks.units;
                value.serialize(&mut *self.encoder)?;
                if self.encoder.checks.has_new_unit(kind, units) {
                    let field = (self.name, self.variant, field);
                    return self.encoder.checks.field_with_unit(field, &value);
                }
                Ok(())
            }

            fn skip_field(&mut self, field: &'static str) -> Result<(), Unwritable> {
                let field = (self.name, self.variant, field);
                if self.encoder.checks.left_out(field)? {
                    // `None`, an empty string, an empty sequence and the number 0 all encode as a
                    // zero byte.
                    self.encoder.postcard.serialize_u8(0)?;
                }
                Ok(())
            }

            #[inline]
            fn end(self) -> Result<(), Unwritable> {
                Ok(())
            }
        }
    )+};
}

fields!(SerializeStruct SerializeStructVariant);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;
    use crate::wire::Numbering;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Side {
        Buy,
        #[serde(skip)]
        Internal,
        Sell(u8, String),
        Limit {
            price: Option<u64>,
        },
        Cancel(Box<Self>),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Client {
        id: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        desk: Option<u8>,
        fee: u8,
    }

    fn rules() -> Rules {
        let side = Numbering {
            name: "Side",
            sampled: vec![
                (0, "Buy", 0),
                (2, "Sell", 1),
                (3, "Limit", 2),
                (4, "Cancel", 3),
            ],
            accepted: &["Buy", "Sell", "Limit", "Cancel"],
            aliased: false,
        };
        Rules::new(
            vec![side],
            vec![("Side", "Sell", 2)],
            vec![("Client", "", "desk")],
        )
    }

    fn written<T: Serialize>(value: &T, rules: &Rules) -> Result<Vec<u8>, Unwritable> {
        let mut bytes = vec![9];
        write(value, rules, &mut bytes)?;
        let mut streamed = vec![9];
        write_to(value, rules, &mut streamed)?;
        assert_eq!(bytes, streamed);
        Ok(bytes.split_off(1))
    }

    #[test]
    fn default_rules_match_postcard() {
        fn check<T: Serialize>(value: &T) {
            let expected = postcard::to_stdvec(value).unwrap();
            assert_eq!(written(value, &Rules::default()), Ok(expected));
        }
        check(&(true, -1_i8, -300_i16, i32::MIN, i64::MAX, i128::MIN));
        check(&(255_u8, 300_u16, u32::MAX, u64::MAX, u128::MAX));
        check(&(1.5_f32, -0.0_f64, '\u{df}', "text", ()));
        check(&(Some(1_u8), None::<u8>, vec![1_u16, 300], [7_u8; 3]));
        check(&BTreeMap::from([(
            "a",
            vec![Ok::<u8, String>(1), Err("no".into())],
        )]));
        check(&bytes::Bytes::from_static(b"\x00\xff"));
        check(&std::net::IpAddr::from([127, 0, 0, 1]));
        check(&std::time::Duration::from_millis(1500));
        check(&format_args!("{}-{}", 1, 2));
        check(&[
            Side::Buy,
            Side::Sell(1, "x".into()),
            Side::Limit { price: None },
        ]);
    }

    #[test]
    fn released_encoding_matches_postcard() {
        fn check<T: Serialize>(value: &T, differs: bool) {
            let mut bytes = Vec::new();
            let mut released = Vec::new();
            let remarks = write_erased(value, &rules(), &mut bytes).unwrap();
            assert_eq!(remarks.differs, differs);
            write_released(value, &mut released).unwrap();
            assert_eq!(released, postcard::to_stdvec(value).unwrap());
            assert_eq!(bytes != released, differs);
        }
        check(&Side::Buy, false);
        check(&Side::Sell(1, "x".into()), true);
        let client = |desk| Client {
            id: 1,
            desk,
            fee: 3,
        };
        check(&client(Some(2)), false);
        check(&client(None), true);
    }

    #[test]
    fn common_units_need_no_reading_back() {
        #[derive(Serialize)]
        struct Marked {
            marker: std::marker::PhantomData<u8>,
            result: Result<(), u8>,
            set: BTreeMap<u8, ()>,
        }
        let marked = Marked {
            marker: std::marker::PhantomData,
            result: Ok(()),
            set: [(1, ())].into(),
        };
        let values: [&dyn Encodable; 4] = [&marked, &(), &Some(()), &(1_u8, ())];
        for value in values {
            let remarks = write_erased(value, &rules(), &mut Vec::new()).unwrap();
            assert_eq!(remarks.units, 0, "{}", value.type_name());
        }
    }

    #[test]
    fn renumbered_variants_round_trip() {
        let sides = vec![
            Side::Buy,
            Side::Sell(1, "x".into()),
            Side::Limit { price: Some(3) },
            Side::Cancel(Box::new(Side::Sell(2, "y".into()))),
        ];
        let bytes = written(&sides, &rules()).unwrap();
        assert_eq!(postcard::from_bytes(&bytes), Ok(sides));
    }

    #[test]
    fn omitted_field_is_written_empty_or_refused() {
        let client = Client {
            id: 1,
            desk: None,
            fee: 3,
        };
        let bytes = written(&client, &rules()).unwrap();
        assert_eq!(postcard::from_bytes(&bytes), Ok(client));
        let client = Client {
            id: 1,
            desk: None,
            fee: 3,
        };
        let error = written(&client, &Rules::default()).unwrap_err().to_string();
        assert!(error.contains("the field `desk` of `Client`"), "{error}");
    }

    #[test]
    fn serialize_error_message_is_kept() {
        let error = written(&Side::Internal, &rules()).unwrap_err().to_string();
        assert!(
            error.contains("Side::Internal cannot be serialized"),
            "{error}"
        );
    }

    #[test]
    fn sample_structure_is_recorded() {
        let sample = (
            Side::Sell(1, String::new()),
            Client {
                id: 5,
                desk: None,
                fee: 7,
            },
        );
        let Written { bytes, parts } = Written::new(&sample).unwrap();
        assert_eq!(bytes, [1, 0, 5, 0, 7]);
        assert_eq!(parts.variants, [("Side", 2, "Sell")]);
        assert_eq!(parts.tuples, [("Side", "Sell", 2)]);
        assert!(parts.short.is_empty());
        let fields = ["id", "desk", "fee"].map(|field| ("Client", "", field));
        assert_eq!(parts.fields, fields);
        assert_eq!(parts.left_out, [1]);
    }
}
