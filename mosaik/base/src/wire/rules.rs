//! Encoding rules for types whose derived `Serialize` and `Deserialize` disagree.
//!
//! `Serialize` numbers all variants of an enum, but `Deserialize` numbers only the variants that
//! are not skipped. So postcard writes an index in one numbering and reads it in the other. Also,
//! `Serialize` may omit a field, but postcard reads every field.
//!
//! [`Rules`] record these mismatches, which are found when a type's schema is traced. If the
//! samples do not prove that the rules suffice, values are also read back: see
//! `read_back`.

use super::read_back::{ReadBack, Sent, WriteOriginal};
use crate::compact::{VecMap, VecSet};

/// A named field: (type name, variant name or `""`, field name).
pub(crate) type Field = (&'static str, &'static str, &'static str);

/// A tuple struct or tuple variant: (type name, variant name or `""`, number of fields).
pub(crate) type Tuple = (&'static str, &'static str, usize);

/// A field without a name: (type name, variant name or `""`, index).
pub(crate) type Unnamed = (&'static str, &'static str, usize);

/// Number of hash buckets for names. Names that collide may need a slower lookup.
const BUCKETS: usize = 64;
/// Marks a bucket whose tuples may have any number of fields.
const ANY: u32 = u32::MAX;
/// Marks a bucket in which the number of fields must be looked up.
const MIXED: u32 = u32::MAX - 1;

/// Hashes a name to its bucket. Derived code passes literal names, so the compiler computes this at
/// compile time.
#[inline]
fn bucket(name: &str) -> usize {
    match name.as_bytes() {
        [] => 0,
        [first, .., last] => {
            (name.len() * 5 + usize::from(*first) * 3 + usize::from(*last)) % BUCKETS
        }
        [only] => usize::from(*only) % BUCKETS,
    }
}

#[inline]
fn tuple_bucket((name, variant, _): &Tuple) -> usize {
    (bucket(name) + bucket(variant)) % BUCKETS
}

/// Corrections and checks for encoding a set of types. The default makes no corrections, like plain
/// postcard.
#[derive(Clone, Debug)]
pub struct Rules {
    /// For each [`bucket`] of enum names, the variant index below which `Serialize` and readers
    /// agree.
    plain: [u32; BUCKETS],
    /// The field count of the tuples in each [`bucket`]; [`ANY`] if there are no tuples, [`MIXED`]
    /// if the counts differ.
    arity: [u32; BUCKETS],
    enums: Vec<Numbering>,
    tuples: Vec<Tuple>,
    /// Fields that are omitted when they are empty.
    omissible: VecSet<Field>,
    /// Fields that `Serialize` may omit even if they are not empty. Omitting them is an error.
    required: VecSet<Field>,
    /// Fields that `Serialize` may also omit if they are `Some("")`. Omitting them is an error too.
    doubtful: VecSet<Field>,
    /// Fields that `Serialize` omits for several samples. No format can tell those values apart.
    ambiguous: VecSet<Field>,
    adapted: AdaptedFields,
    /// Whether the samples fail to prove that values round-trip under these rules.
    partial: bool,
    /// Enums of types with partial rules: they may have variants that are not listed.
    open: VecSet<&'static str>,
    /// Whether an omitted field is encoded as no bytes, as in the data of version 0.1.0.
    omits: bool,
    /// The round-trip checks, keyed by a number that the caller assigns to each type that needs
    /// one.
    read_back: VecMap<u64, ReadBack>,
    /// The same checks for the other types, whose values need them only if they have written a unit.
    unit_checks: VecMap<u64, ReadBack>,
}

/// The facts about fields with the attribute `with` or `deserialize_with`.
#[derive(Clone, Debug, Default)]
pub(crate) struct AdaptedFields {
    /// Fields whose readers expect at least one byte.
    pub(crate) filled: VecSet<Field>,
    /// Fields that are read from no bytes. A field of a generic type may also be `filled`.
    pub(crate) empty: VecSet<Field>,
    /// Fields of which a sample was written with another length than it was read with.
    pub(crate) resized: VecSet<Field>,
    /// For each field without a name, whether a sample has written no bytes.
    pub(crate) unnamed: VecMap<Unnamed, bool>,
}

/// How readers number the variants of an enum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Numbering {
    pub(crate) name: &'static str,
    /// The sampled variants, as (index from `Serialize`, name from `Serialize`, index that readers
    /// use).
    pub(crate) sampled: Vec<(u32, &'static str, u32)>,
    /// The names that `Deserialize` accepts, in the order of their indices.
    pub(crate) accepted: &'static [&'static str],
    /// Whether `accepted` contains aliases, so that positions in it are not variant indices.
    pub(crate) aliased: bool,
}

impl Rules {
    /// Creates rules from enums, tuples, and the fields that are omitted only when empty.
    pub(crate) fn new(enums: Vec<Numbering>, tuples: Vec<Tuple>, omissible: Vec<Field>) -> Self {
        let mut rules = Self {
            enums,
            tuples,
            omissible: omissible.into_iter().collect(),
            ..Self::default()
        };
        rules.summarize();
        rules
    }

    /// Rules without a fast path, so that every variant and tuple is checked.
    pub(super) const fn strict() -> Self {
        Self {
            plain: [0; BUCKETS],
            arity: [MIXED; BUCKETS],
            enums: Vec::new(),
            tuples: Vec::new(),
            omissible: VecSet::new(),
            required: VecSet::new(),
            doubtful: VecSet::new(),
            ambiguous: VecSet::new(),
            adapted: AdaptedFields {
                filled: VecSet::new(),
                empty: VecSet::new(),
                resized: VecSet::new(),
                unnamed: VecMap::new(),
            },
            partial: true,
            open: VecSet::new(),
            omits: false,
            read_back: VecMap::new(),
            unit_checks: VecMap::new(),
        }
    }

    /// Rules that encode exactly like plain postcard. Readers may decode a different value.
    pub(super) const fn none() -> Self {
        let mut none = Self::strict();
        none.plain = [u32::MAX; BUCKETS];
        none.arity = [ANY; BUCKETS];
        none.omits = true;
        none
    }

    /// Makes it an error to omit any of `fields`.
    pub(crate) fn requiring(mut self, fields: impl IntoIterator<Item = Field>) -> Self {
        self.required.extend(fields);
        self
    }

    pub(crate) fn doubting(self, doubtful: VecSet<Field>) -> Self {
        Self { doubtful, ..self }
    }

    pub(crate) fn with_ambiguous(self, ambiguous: VecSet<Field>) -> Self {
        Self { ambiguous, ..self }
    }

    /// Whether the field may be omitted for several values.
    #[doc(hidden)]
    pub fn is_ambiguous(&self, field: &Field) -> bool {
        self.ambiguous.contains(field) || self.doubtful.contains(field)
    }

    /// Rules that write each omitted doubtful field as `None`, if there are such fields. Only `==` can tell whether
    /// readers then get the sender's value.
    #[doc(hidden)]
    pub fn without_doubts(&self) -> Option<Self> {
        (!self.doubtful.is_empty()).then(|| self.clone().doubting(VecSet::new()))
    }

    pub(crate) fn with_adapted(self, adapted: AdaptedFields) -> Self {
        Self { adapted, ..self }
    }

    pub(super) fn expects_bytes(&self, field: &Field) -> bool {
        self.adapted.filled.contains(field) && !self.adapted.empty.contains(field)
    }

    pub(super) fn expects_unnamed_bytes(&self, field: &Unnamed) -> bool {
        self.adapted.unnamed.get(field) == Some(&false)
    }

    /// Whether a variant with an unknown name may be written.
    pub(super) fn has_open_enums(&self) -> bool {
        !self.open.is_empty()
    }

    /// The error of a failed round trip, with the fields that may have caused it.
    pub(super) fn misread(&self, reason: &str) -> Unwritable {
        let mut text = reason.to_owned();
        for (name, _, field) in &self.adapted.resized {
            text += &format!(
                "; check the field `{field}` of `{name}`, which is written in another form than it is read"
            );
        }
        Unwritable::new(text)
    }

    /// Marks the rules as incomplete, so that values of the type must be read back.
    pub(crate) fn partial(mut self) -> Self {
        // If each variant of the readers has a sample, they would take a further variant for one of those.
        let open = self
            .enums
            .iter()
            .filter(|known| known.sampled.len() < known.accepted.len());
        self.open.extend(open.map(|known| known.name));
        self.reading_back()
    }

    /// Makes values of the type be read back, although all its variants are known.
    pub(crate) fn reading_back(mut self) -> Self {
        self.partial = true;
        self
    }

    /// Lists the fields that are omitted when empty, and whether they are omitted only then.
    pub(crate) fn omitted(&self) -> impl Iterator<Item = (Field, bool)> {
        self.omissible
            .iter()
            .map(|field| (*field, !self.is_required(field)))
    }

    fn is_required(&self, field: &Field) -> bool {
        self.required.contains(field) || self.doubtful.contains(field)
    }

    /// Whether values of the type must be read back.
    #[doc(hidden)]
    pub fn is_partial(&self) -> bool {
        self.partial
    }

    /// Merges the rules for further types. The `partial` flag of `other` is not copied.
    #[doc(hidden)]
    pub fn add(&mut self, other: Self) {
        add_new(&mut self.enums, other.enums);
        add_new(&mut self.tuples, other.tuples);
        self.omissible.extend(other.omissible);
        self.required.extend(other.required);
        self.doubtful.extend(other.doubtful);
        self.ambiguous.extend(other.ambiguous);
        self.adapted.filled.extend(other.adapted.filled);
        self.adapted.empty.extend(other.adapted.empty);
        self.adapted.resized.extend(other.adapted.resized);
        for (field, is_empty) in other.adapted.unnamed {
            *self.adapted.unnamed.entry(field).or_default() |= is_empty;
        }
        self.open.extend(other.open);
        self.read_back.extend(other.read_back);
        self.unit_checks.extend(other.unit_checks);
        self.summarize();
    }

    /// Registers a round-trip check for the type of these rules, under this number.
    #[doc(hidden)]
    pub fn add_read_back(&mut self, number: u64, read_back: ReadBack) {
        match self.partial {
            true => self.read_back.insert(number, read_back),
            false => self.unit_checks.insert(number, read_back),
        };
    }

    /// Whether all values of any type are read back.
    #[doc(hidden)]
    #[inline]
    pub fn reads_back(&self) -> bool {
        !self.read_back.is_empty()
    }

    /// Whether a value of the type with this number is read back, after it has written this number of units.
    #[doc(hidden)]
    pub fn reads_back_type(&self, number: u64, units: u32) -> bool {
        self.read_back.contains_key(&number) || units > 0 && self.unit_checks.contains_key(&number)
    }

    /// Runs the round-trip check on `bytes`, if the value needs it.
    #[doc(hidden)]
    pub fn check_written(
        &self,
        number: u64,
        bytes: &[u8],
        units: u32,
        original: WriteOriginal<'_>,
    ) -> Result<(), Unwritable> {
        let sent = |original| Sent {
            bytes,
            units,
            original,
        };
        if let Some(read_back) = self.read_back.get(&number) {
            return read_back(sent(Some(original)), self);
        }
        if units > 0
            && let Some(read_back) = self.unit_checks.get(&number)
        {
            return read_back(sent(None), self);
        }
        Ok(())
    }

    /// Rebuilds the bucket tables that let most variants and tuples skip the lookup.
    fn summarize(&mut self) {
        self.plain = [u32::MAX; BUCKETS];
        for known in &self.enums {
            let plain = &mut self.plain[bucket(known.name)];
            *plain = known.plain().min(*plain);
        }
        self.arity = [ANY; BUCKETS];
        for tuple in &self.tuples {
            let arity = &mut self.arity[tuple_bucket(tuple)];
            let fields = tuple.2 as u32;
            *arity = match *arity {
                ANY => fields,
                same if same == fields => fields,
                _ => MIXED,
            };
        }
    }

    /// Fast check that readers use the same variant index as `Serialize`. May give false negatives.
    #[inline]
    pub(super) fn is_plain(&self, name: &str, index: u32) -> bool {
        index < self.plain[bucket(name)]
    }

    /// Fast check that a tuple has all its fields. May give false negatives.
    #[inline]
    pub(super) fn is_whole(&self, tuple: &Tuple) -> bool {
        let arity = self.arity[tuple_bucket(tuple)];
        arity == ANY || arity as usize == tuple.2
    }

    /// Maps a variant's index and name from `Serialize` to the index that readers expect.
    pub(super) fn index(&self, name: &str, index: u32, variant: &str) -> Result<u32, Unwritable> {
        if self.is_plain(name, index) {
            return Ok(index);
        }
        let enums = || self.enums.iter().filter(|known| known.name == name);
        let sampled = agreed(enums().filter_map(|known| known.sampled(index, variant)));
        let found =
            sampled.or_else(|| agreed(enums().filter_map(|known| known.named(index, variant))));
        match found {
            Some(Some(index)) => Ok(index),
            Some(None) => Err(Unwritable::new(format!(
                "readers number `{name}::{variant}` in two ways, as there are two enums of this name: give one of them \
                 another name with `#[serde(rename = \"…\")]`"
            ))),
            None if self.open.contains(name) || enums().next().is_none() => Ok(index),
            None => Err(Unwritable::new(format!(
                "readers do not know the variant `{name}::{variant}`: remove `skip_deserializing` from it"
            ))),
        }
    }

    /// Checks that a tuple is written with all its fields.
    pub(super) fn check_tuple(&self, tuple: Tuple) -> Result<(), Unwritable> {
        let mut known = self.tuples.iter();
        if known.any(|known| known.2 == tuple.2 && *known == tuple) {
            return Ok(());
        }
        let (name, variant, fields) = tuple;
        let mut known = self.tuples.iter();
        let Some(first) = known.find(|known| (known.0, known.1) == (name, variant)) else {
            return Ok(());
        };
        let path = path(name, variant);
        Err(Unwritable::new(format!(
            "`{path}` is written with {fields} of its {} fields, and readers expect all of them: remove \
             `skip_serializing_if`",
            first.2
        )))
    }

    /// Checks that an omitted field is known to be empty. Returns whether to write an empty value
    /// for it.
    pub(super) fn check_omitted(&self, field: Field) -> Result<bool, Unwritable> {
        if self.omits || (self.omissible.contains(&field) && !self.is_required(&field)) {
            return Ok(!self.omits);
        }
        let remedy = if self.ambiguous.contains(&field) {
            "or use a predicate that matches only one value, such as `Option::is_none`"
        } else if self.doubtful.contains(&field) {
            "or derive `PartialEq` for a `#[mosaik::stream]` type, which can then omit `None`"
        } else {
            "and also a `with` that writes nothing for this value"
        };
        let (name, _, field) = field;
        Err(Unwritable::new(format!(
            "the field `{field}` of `{name}` is left out, and readers expect it: remove `skip_serializing_if` from it, \
             {remedy}"
        )))
    }
}

impl Default for Rules {
    fn default() -> Self {
        let mut rules = Self::none();
        rules.partial = false;
        rules.omits = false;
        rules
    }
}

impl Numbering {
    /// Number of leading variants that have the same index for `Serialize` and for readers.
    fn plain(&self) -> u32 {
        let is_plain = |index: &u32| {
            let mut sampled = self.sampled.iter();
            sampled.any(|(written, _, read)| written == index && read == index)
        };
        (0..).take_while(is_plain).count() as u32
    }

    fn sampled(&self, index: u32, variant: &str) -> Option<u32> {
        let mut sampled = self.sampled.iter();
        let found = sampled.find(|(written, name, _)| *written == index && *name == variant);
        found.map(|(.., read)| *read)
    }

    /// Finds a variant's index by name. Used for variants without a sample.
    fn named(&self, index: u32, variant: &str) -> Option<u32> {
        let position = self.accepted.iter().position(|name| *name == variant)?;
        // Skipped variants only lower the readers' index, so a higher position must include
        // aliases.
        match u32::try_from(position) {
            Ok(position) if position <= index && !self.aliased => Some(position),
            _ => Some(index),
        }
    }
}

/// The name of a struct, or of an enum's variant.
pub(super) fn path(name: &str, variant: &str) -> String {
    match variant {
        "" => name.to_owned(),
        variant => format!("{name}::{variant}"),
    }
}

/// Appends the elements of `others` that `all` does not contain yet.
fn add_new<T: PartialEq>(all: &mut Vec<T>, others: Vec<T>) {
    for other in others {
        if !all.contains(&other) {
            all.push(other);
        }
    }
}

/// Returns the common index, `Some(None)` if the indices differ, or `None` if there are none.
fn agreed(mut indices: impl Iterator<Item = u32>) -> Option<Option<u32>> {
    let first = indices.next()?;
    Some(indices.all(|index| index == first).then_some(first))
}

/// An encoding error whose message says how to fix the type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unwritable(Box<str>);

impl Unwritable {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into().into())
    }
}

impl From<postcard::Error> for Unwritable {
    fn from(error: postcard::Error) -> Self {
        Self::new(error.to_string())
    }
}

impl serde::ser::Error for Unwritable {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self::new(message.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `enum Side { Buy, #[serde(skip)] Internal, Sell, Cancel }`
    fn side() -> Numbering {
        Numbering {
            name: "Side",
            sampled: vec![(0, "Buy", 0), (2, "Sell", 1), (3, "Cancel", 2)],
            accepted: &["Buy", "Sell", "Cancel"],
            aliased: false,
        }
    }

    fn unsampled(accepted: &'static [&'static str], aliased: bool) -> Numbering {
        Numbering {
            name: "Side",
            sampled: Vec::new(),
            accepted,
            aliased,
        }
    }

    #[track_caller]
    fn check(enums: &[Numbering], (index, variant): (u32, &str), expected: Result<u32, &str>) {
        let rules = Rules::new(enums.to_vec(), Vec::new(), Vec::new());
        let found = rules.index("Side", index, variant);
        match expected {
            Ok(expected) => assert_eq!(found, Ok(expected)),
            Err(words) => {
                let error = found.unwrap_err().to_string();
                assert!(error.contains(words), "{error}");
            }
        }
    }

    #[test]
    fn variants_get_the_index_that_readers_use() {
        check(&[side()], (0, "Buy"), Ok(0));
        check(&[side()], (2, "Sell"), Ok(1));
        check(&[side()], (3, "Cancel"), Ok(2));
        check(&[side()], (1, "Internal"), Err("`Side::Internal`"));
        check(&[], (7, "Sell"), Ok(7));
        assert!(Rules::default().is_plain("Side", 7));
        let large = Numbering {
            name: "Large",
            sampled: vec![(0, "A", 0), (1, "B", 1), (2, "C", 2)],
            accepted: &["A", "B", "C"],
            aliased: false,
        };
        let rules = Rules::new(vec![side(), large], vec![], vec![]);
        let plain = |name| (0..4).filter(|index| rules.is_plain(name, *index)).count();
        // Enums of different lengths do not push each other off the fast path.
        assert_eq!([plain("Large"), plain("Side"), plain("Other")], [3, 1, 4]);
        let partial = Rules::new(vec![side()], vec![], vec![]).partial();
        assert!(partial.index("Side", 1, "Internal").is_err());
        let partial = Rules::new(vec![unsampled(&["Buy"], false)], vec![], vec![]).partial();
        assert_eq!(partial.index("Side", 1, "Internal"), Ok(1));
    }

    #[test]
    fn variants_without_a_sample_are_found_by_name() {
        let accepted = &["Buy", "Sell"];
        check(&[unsampled(accepted, false)], (3, "Sell"), Ok(1));
        check(
            &[unsampled(accepted, false)],
            (3, "Hold"),
            Err("`Side::Hold`"),
        );
        // An alias cannot be mapped to its variant.
        check(&[unsampled(accepted, true)], (3, "Sell"), Ok(3));
        check(&[unsampled(accepted, false)], (0, "Sell"), Ok(0));
    }

    #[test]
    fn same_named_enums_are_distinguished_or_refused() {
        let other = Numbering {
            sampled: vec![(0, "Ask", 0), (1, "Sell", 1)],
            ..unsampled(&["Ask", "Sell"], false)
        };
        let both = [side(), other];
        check(&both, (1, "Sell"), Ok(1));
        check(&both, (2, "Sell"), Ok(1));
        let shifted = Numbering {
            sampled: vec![(2, "Sell", 0)],
            ..unsampled(&["Sell"], false)
        };
        check(
            &[side(), shifted],
            (2, "Sell"),
            Err("two enums of this name"),
        );
    }

    #[test]
    fn incomplete_tuples_and_structs_are_refused() {
        let tuples = vec![("Pair", "", 2), ("Side", "Limit", 3)];
        let mut rules = Rules::new(Vec::new(), tuples, vec![("Client", "", "desk")]);
        assert_eq!(rules.check_tuple(("Pair", "", 2)), Ok(()));
        assert_eq!(rules.check_tuple(("Unknown", "", 1)), Ok(()));
        let error = rules.check_tuple(("Side", "Limit", 2)).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("`Side::Limit` is written with 2")
        );
        assert_eq!(rules.check_omitted(("Client", "", "desk")), Ok(true));
        let error = rules.check_omitted(("Client", "", "fee")).unwrap_err();
        assert!(error.to_string().contains("the field `fee` of `Client`"));
        rules.add(Rules::new(
            Vec::new(),
            Vec::new(),
            vec![("Client", "", "fee")],
        ));
        assert_eq!(rules.check_omitted(("Client", "", "fee")), Ok(true));
        // Another type of this name leaves the field out for another reason.
        rules.add(Rules::default().requiring([("Client", "", "fee")]));
        assert!(rules.check_omitted(("Client", "", "fee")).is_err());
        assert_eq!(rules.check_omitted(("Client", "", "desk")), Ok(true));
    }

    #[test]
    fn tuples_of_different_lengths_are_not_looked_up() {
        let tuples = vec![("Pair", "", 2), ("Side", "Limit", 3)];
        let rules = Rules::new(Vec::new(), tuples, Vec::new());
        assert!(rules.is_whole(&("Pair", "", 2)) && rules.is_whole(&("Side", "Limit", 3)));
        assert!(!rules.is_whole(&("Pair", "", 1)));
    }

    #[test]
    fn only_registered_types_are_read_back() {
        let mut rules = Rules::default().partial();
        rules.add_read_back(1, |_, _| Ok(()));
        assert!(rules.reads_back_type(1, 0));
        assert!(!rules.reads_back_type(2, 1));

        let mut proved = Rules::default();
        proved.add_read_back(1, |_, _| Ok(()));
        assert!(!proved.reads_back_type(1, 0));
        assert!(proved.reads_back_type(1, 1));
    }
}
