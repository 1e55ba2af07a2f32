//! Digests of values, such that equal values have equal digests.
//!
//! Two equal hash maps encode their entries in different orders, so their bytes cannot be compared.
//! This serializer adds up the digests of the entries of a map or a set, and a sum has no order.
//!
//! Nodes compare these digests, so the function is part of the protocol. Peers are trusted, so it
//! only has to withstand accidents.

use std::any::type_name;

use serde::{
    Serialize, Serializer,
    ser::{
        SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
        SerializeTupleStruct, SerializeTupleVariant,
    },
};

use super::rules::Unwritable;

/// Types that serialize as their content.
const WRAPPERS: [&str; 7] = ["Arc", "Rc", "Box", "Cow", "Mutex", "RwLock", "RefCell"];

/// The purpose of a digest, which decides what counts as equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestKind {
    /// Nodes compare these digests. The order counts in all sequences but the known sets and heaps.
    Replica,
    /// A process compares a value with its decoded copy. The order counts in no sequence and no text, because an unknown
    /// type may list its items in any order.
    RoundTrip,
}

/// Returns the digest of a value without the `ignored` fields, which are given as `Type.field` or
/// `Type::Variant.field`.
pub fn digest<T: Serialize + ?Sized>(value: &T, ignored: &[String]) -> Result<u64, Unwritable> {
    digest_of_kind(value, ignored, DigestKind::Replica)
}

/// Like [`digest`], for either purpose.
pub fn digest_of_kind<T: Serialize + ?Sized>(
    value: &T,
    ignored: &[String],
    kind: DigestKind,
) -> Result<u64, Unwritable> {
    run(value, ignored, kind, usize::MAX)
}

/// Like [`digest`], but gives up soon after `words` words. A word is a number, or eight bytes of a text.
pub fn digest_within<T: Serialize + ?Sized>(
    value: &T,
    ignored: &[String],
    words: usize,
) -> Option<u64> {
    run(value, ignored, DigestKind::Replica, words).ok()
}

fn run<T: Serialize + ?Sized>(
    value: &T,
    ignored: &[String],
    kind: DigestKind,
    words: usize,
) -> Result<u64, Unwritable> {
    let mut hasher = Hasher {
        state: 0,
        words_left: words,
        ignored,
        kind,
        type_name: "",
    };
    hasher.value(value)?;
    hasher.check_room(0)?;
    Ok(hasher.state)
}

/// Adds a word to a digest. The step is a bijection in each argument, so one different word always
/// changes the result.
#[inline]
pub fn mix(digest: u64, word: u64) -> u64 {
    // The constant is 2^64 divided by the golden ratio.
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let mixed = (digest.rotate_left(23) ^ word).wrapping_add(ODD);
    let mixed = mixed.wrapping_mul(ODD);
    let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(ODD);
    mixed ^ (mixed >> 29)
}

/// Digests a string of bytes. The empty one has the digest 0. These digests are stored with idempotency keys, so they must not change.
pub(crate) fn digest_bytes(bytes: &[u8]) -> u64 {
    if bytes.is_empty() {
        return 0;
    }
    let (words, rest) = bytes.as_chunks();
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    let words = words.iter().chain([&last]);
    words.fold(mix(0, bytes.len() as u64), |digest, word| {
        mix(digest, u64::from_le_bytes(*word))
    })
}

struct Hasher<'a> {
    state: u64,
    words_left: usize,
    ignored: &'a [String],
    kind: DigestKind,
    /// The Rust type of the value that is being serialized. serde does not distinguish sets from lists.
    type_name: &'static str,
}

impl<'a> Hasher<'a> {
    #[inline]
    fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
        self.type_name = type_name::<T>();
        value.serialize(self)
    }

    #[inline]
    fn word(&mut self, word: u64) {
        self.state = mix(self.state, word);
        self.words_left = self.words_left.saturating_sub(1);
    }

    #[inline]
    fn check_room(&self, words: usize) -> Result<(), Unwritable> {
        match words < self.words_left {
            true => Ok(()),
            false => Err(Unwritable::new("the value is too large for a quick digest")),
        }
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.word(bytes.len() as u64);
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.word(u64::from_le_bytes(word));
        }
    }

    fn items<'b>(&'b mut self, len: Option<usize>, is_unordered: bool) -> Items<'b, 'a> {
        self.word(len.unwrap_or(0) as u64);
        Items {
            before: self.state,
            sum: is_unordered.then_some(0),
            hasher: self,
        }
    }

    fn fields<'b>(&'b mut self, name: &'static str, variant: &'static str) -> Fields<'b, 'a> {
        Fields {
            hasher: self,
            name,
            variant,
        }
    }
}

/// Whether equal values of the named type may list their items in different orders. Ordered sets
/// count too, so that a program can change from one kind of set to another.
fn is_unordered(type_name: &str) -> bool {
    // The items of a slice are ordered, whatever their type is.
    let paths = type_name.split(['<', ',']);
    for path in paths.take_while(|path| !path.contains('[')) {
        let name = path.rsplit([':', '&']).next().unwrap_or(path);
        if !WRAPPERS.contains(&name) && !name.starts_with('\'') {
            return name.ends_with("Set") || name == "BinaryHeap";
        }
    }
    false
}

macro_rules! integers {
    ($($method:ident: $type:ty),+) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result<(), Unwritable> {
            self.word(value as u64);
            Ok(())
        }
    )+};
}

impl<'b, 'a> Serializer for &'b mut Hasher<'a> {
    type Ok = ();
    type Error = Unwritable;
    type SerializeSeq = Items<'b, 'a>;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Items<'b, 'a>;
    type SerializeStruct = Fields<'b, 'a>;
    type SerializeStructVariant = Fields<'b, 'a>;

    integers! {
        serialize_bool: bool, serialize_char: char,
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64
    }

    fn serialize_i128(self, value: i128) -> Result<(), Unwritable> {
        self.serialize_u128(value as u128)
    }

    fn serialize_u128(self, value: u128) -> Result<(), Unwritable> {
        self.word(value as u64);
        self.serialize_u64((value >> 64) as u64)
    }

    fn serialize_f32(self, value: f32) -> Result<(), Unwritable> {
        self.serialize_f64(value.into())
    }

    /// The bits of a NaN depend on the processor.
    fn serialize_f64(self, value: f64) -> Result<(), Unwritable> {
        self.serialize_u64(if value.is_nan() { !0 } else { value.to_bits() })
    }

    fn serialize_str(self, value: &str) -> Result<(), Unwritable> {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), Unwritable> {
        self.check_room(value.len() / 8)?;
        match self.kind {
            DigestKind::Replica => self.bytes(value),
            DigestKind::RoundTrip => {
                let words = value.iter().map(|byte| mix(0, u64::from(*byte)));
                self.word(words.fold(0, u64::wrapping_add));
            }
        }
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Unwritable> {
        self.serialize_u8(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Unwritable> {
        self.word(1);
        self.value(value)
    }

    fn serialize_unit(self) -> Result<(), Unwritable> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Unwritable> {
        self.serialize_unit()
    }

    /// A variant counts by its name, because a skipped variant shifts the indices.
    fn serialize_unit_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
    ) -> Result<(), Unwritable> {
        self.bytes(variant.as_bytes());
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Unwritable> {
        self.value(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Unwritable> {
        self.bytes(variant.as_bytes());
        self.value(value)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Items<'b, 'a>, Unwritable> {
        let is_unordered = len.is_none_or(|len| len > 1)
            && (self.kind == DigestKind::RoundTrip || is_unordered(self.type_name));
        Ok(self.items(len, is_unordered))
    }

    fn collect_seq<I>(self, items: I) -> Result<(), Unwritable>
    where
        I: IntoIterator<Item: Serialize>,
    {
        self.type_name = type_name::<I>();
        let mut items = items.into_iter();
        let mut sequence = self.serialize_seq(items.size_hint().1)?;
        items.try_for_each(|item| sequence.serialize_element(&item))?;
        SerializeSeq::end(sequence)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Unwritable> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Unwritable> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, Unwritable> {
        self.bytes(variant.as_bytes());
        Ok(self)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Items<'b, 'a>, Unwritable> {
        Ok(self.items(len, len.is_none_or(|len| len > 1)))
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Fields<'b, 'a>, Unwritable> {
        Ok(self.fields(name, ""))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Fields<'b, 'a>, Unwritable> {
        self.bytes(variant.as_bytes());
        Ok(self.fields(name, variant))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! tuples {
    ($($compound:ident: $item:ident),+) => {$(
        impl $compound for &mut Hasher<'_> {
            type Ok = ();
            type Error = Unwritable;

            #[inline]
            fn $item<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
                self.value(value)
            }

            fn end(self) -> Result<(), Unwritable> {
                Ok(())
            }
        }
    )+};
}

tuples! {
    SerializeTuple: serialize_element,
    SerializeTupleStruct: serialize_field,
    SerializeTupleVariant: serialize_field
}

/// The items of a sequence, or the entries of a map.
struct Items<'b, 'a> {
    hasher: &'b mut Hasher<'a>,
    /// The digest before the first item.
    before: u64,
    /// The sum of the items' digests, if their order does not count.
    sum: Option<u64>,
}

impl Items<'_, '_> {
    #[inline]
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
        self.hasher.check_room(0)?;
        self.hasher.value(value)?;
        if let Some(sum) = &mut self.sum {
            *sum = sum.wrapping_add(std::mem::replace(&mut self.hasher.state, self.before));
        }
        Ok(())
    }
}

impl SerializeSeq for Items<'_, '_> {
    type Ok = ();
    type Error = Unwritable;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
        self.item(value)
    }

    fn end(self) -> Result<(), Unwritable> {
        self.sum
            .map_or(Ok(()), |sum| self.hasher.serialize_u64(sum))
    }
}

impl SerializeMap for Items<'_, '_> {
    type Ok = ();
    type Error = Unwritable;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Unwritable> {
        self.hasher.value(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unwritable> {
        self.item(value)
    }

    fn end(self) -> Result<(), Unwritable> {
        SerializeSeq::end(self)
    }
}

/// The named fields of a struct or a variant.
struct Fields<'b, 'a> {
    hasher: &'b mut Hasher<'a>,
    name: &'static str,
    /// Empty for a struct.
    variant: &'static str,
}

impl Fields<'_, '_> {
    fn counts(&self, field: &str) -> bool {
        !self.hasher.ignored.iter().any(|path| {
            let (owner, name) = path.rsplit_once('.').unwrap_or_default();
            let owner = owner.split_once("::").unwrap_or((owner, ""));
            (owner, name) == ((self.name, self.variant), field)
        })
    }
}

macro_rules! structs {
    ($($compound:ident),+) => {$(
        impl $compound for Fields<'_, '_> {
            type Ok = ();
            type Error = Unwritable;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                field: &'static str,
                value: &T,
            ) -> Result<(), Unwritable> {
                match self.counts(field) {
                    true => self.hasher.value(value),
                    false => Ok(()),
                }
            }

            /// An omitted field counts as an empty value.
            fn skip_field(&mut self, field: &'static str) -> Result<(), Unwritable> {
                $compound::serialize_field(self, field, &0_u8)
            }

            fn end(self) -> Result<(), Unwritable> {
                Ok(())
            }
        }
    )+};
}

structs!(SerializeStruct, SerializeStructVariant);

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet},
        sync::Arc,
    };

    use super::*;

    fn of<T: Serialize>(value: &T) -> u64 {
        digest(value, &[]).unwrap()
    }

    #[test]
    fn equal_values_have_equal_digests() {
        let sets = || (0..40).map(|n| (n, (0..n).collect::<HashSet<u32>>()));
        let sorted = sets().map(|(n, set)| (n, BTreeSet::from_iter(set)));
        assert_eq!(
            of(&HashMap::<_, _>::from_iter(sets())),
            of(&BTreeMap::from_iter(sorted))
        );
        let shared = || Arc::new((0..40).collect::<HashSet<u32>>());
        assert_eq!(of(&[shared()]), of(&[shared()]));
        let heaps = [[1, 2, 3], [3, 2, 1]].map(BinaryHeap::from);
        assert_eq!(of(&heaps[0]), of(&heaps[1]));
        assert_eq!(of(&f64::NAN), of(&-f64::NAN));
    }

    #[test]
    fn different_values_have_different_digests() {
        let set = |items: &[u8]| HashSet::<u8>::from_iter(items.iter().copied());
        let digests = [
            of(&vec![1, 2]),
            of(&vec![2, 1]),
            of(&vec![set(&[1, 2]), set(&[3, 4])]),
            of(&vec![set(&[3, 4]), set(&[1, 2])]),
            of(&set(&[1, 4])),
            of(&set(&[2, 3])),
            of(&HashMap::from([(1, 2), (3, 4)])),
            of(&HashMap::from([(1, 4), (3, 2)])),
            of(&("ab", "c")),
            of(&("a", "bc")),
            of(&[None, Some(0)]),
            of(&[Some(0), None]),
        ];
        assert_eq!(BTreeSet::from(digests).len(), digests.len());
    }

    #[test]
    fn ignored_field_does_not_count() {
        #[derive(Serialize)]
        struct Order {
            size: u64,
            placed_at: Option<u64>,
        }
        let ignored = ["Order.placed_at".to_owned()];
        let order = |size, placed_at| digest(&Order { size, placed_at }, &ignored).unwrap();
        assert_eq!(order(1, None), order(1, Some(7)));
        assert_ne!(order(1, None), order(2, None));
    }

    #[test]
    fn bounded_digest_is_the_whole_digest_or_none() {
        fn check<T: Serialize>(value: &T, words: usize) {
            assert_eq!(digest_within(value, &[], words + 8), Some(of(value)));
            assert_eq!(digest_within(value, &[], words - 1), None);
        }
        check(&vec![7_u64; 100], 100);
        check(&"x".repeat(800), 100);
        check(&HashSet::<u32>::from_iter(0..100), 100);
        check(&BTreeMap::from_iter((0..50).map(|n| (n, n))), 100);
    }

    #[test]
    fn bounded_digest_gives_up_early() {
        struct Endless;
        impl Serialize for Endless {
            fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
                output.collect_seq((0..u64::MAX).inspect(|number| assert!(*number <= 100)))
            }
        }
        assert_eq!(digest_within(&Endless, &[], 100), None);
    }

    #[test]
    fn only_the_outer_type_decides_the_order() {
        for (name, expected) in [
            ("&std::collections::hash::set::HashSet<u8>", true),
            (
                "alloc::sync::Arc<imbl::hash::set::GenericHashSet<u8>>",
                true,
            ),
            ("alloc::borrow::Cow<'_, hashbrown::set::HashSet<u8>>", true),
            ("&alloc::vec::Vec<std::collections::HashSet<u8>>", false),
            ("&[std::collections::HashSet<u8>]", false),
            ("&[desk::RuleSet]", false),
        ] {
            assert_eq!(is_unordered(name), expected, "{name}");
        }
    }
}
