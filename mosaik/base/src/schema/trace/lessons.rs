//! Infers the rules for writing a type by serializing samples of it.
//!
//! `Deserialize` creates a sample, and `Serialize` writes it again. For most types the output
//! equals the input. If serde attributes make the two disagree, the samples show how. A variant may
//! have a different index for readers. A field may be only written, only read, or omitted.
//!
//! If samples differ, more samples are written with the inferred rules and read back. If any sample
//! fails to round-trip or cannot be written, the rules are partial, and every value must be read back.

#[cfg(test)]
mod tests;

use std::{collections::HashMap, ops::Range};

use serde::Serialize;

use super::{
    Effort, Key, MAX_DEPTH, MemberNames, Named, Search, Traced, Tracer,
    samples::{Choice, ODD, PLACE_BITS},
};
use crate::{
    compact::{Order as _, VecMap, VecSet},
    rt,
    schema::{
        model::{Body, Type},
        reader::{Names, TraceError, Writable},
    },
    wire::{
        self, AdaptedFields, Field, Numbering, Rules, SampleParts, Sent, Tuple, Unwritable, Written,
    },
};

/// A field as readers identify it: the name list of its type, and its index.
pub(super) type FieldId = (Names, usize);

/// Pairs of an enum and a variant index.
type Variants = Vec<(Key, u32)>;

/// Traces `ty`, and infers the rules for writing it.
pub(in crate::schema) fn trace_written(
    ty: Writable<'_>,
    effort: Effort,
) -> (Result<Traced, TraceError>, Rules) {
    let (traced, tracer) = super::trace_with_tracer(ty.readable, effort);
    let mut lessons = Lessons::default();
    if traced.is_ok() {
        // The comparison uses separate traces, so it cannot affect the schema.
        lessons.are_complete = lessons.compare(ty, &tracer);
    }
    let differs = lessons.differs;
    // A type that refuses all guesses may also refuse a value that its own program has made.
    let is_checked = tracer.search.as_ref().is_some_and(Search::needs_given);
    let is_unproven = is_checked || lessons.refused || lessons.omits_empty_text;
    let (traced, rules) = lessons.conclude(&tracer, traced);
    if traced.is_err() || rules.is_partial() {
        return (traced, rules);
    }
    let proof = match &tracer.search {
        _ if !differs => Proof::Complete,
        // A search gives some members only one value, which cannot reveal swapped fields.
        Some(_) => Proof::Failed,
        None => round_trip_samples(ty, &rules),
    };
    let rules = match proof {
        Proof::Complete if !is_unproven => rules,
        Proof::Complete | Proof::Incomplete => rules.reading_back(),
        Proof::Failed => rules.partial(),
    };
    (traced, rules)
}

/// How far the samples show that values round-trip.
enum Proof {
    Complete,
    /// Some samples cannot be written, and so prove nothing about their other fields.
    Incomplete,
    Failed,
}

/// Writes and reads the samples of `ty` under `rules`. Any two positions in a value hold different
/// samples in at least one trace, which detects swapped fields.
fn round_trip_samples(ty: Writable<'_>, rules: &Rules) -> Proof {
    let mut are_written = true;
    let all_arrive = (0..PLACE_BITS).all(|bit| {
        let mut tracer = Tracer::comparing(Choice::Bit(bit), usize::MAX);
        let mut arrive = true;
        let traced = rt::caught(|| {
            let run = tracer.run(ty.read, &mut |sample, _: &Read| {
                let mut bytes = Vec::new();
                let original =
                    |rules: &Rules, out: &mut Vec<u8>| wire::write_erased(&**sample, rules, out);
                let Ok(remarks) = original(rules, &mut bytes) else {
                    are_written = false;
                    return;
                };
                let sent = Sent {
                    bytes: &bytes,
                    units: remarks.units,
                    original: Some(&original),
                };
                arrive &= (ty.read_back)(sent, rules).is_ok();
            });
            run.is_ok()
        });
        arrive && matches!(traced, Ok(true))
    });
    match (all_arrive, are_written) {
        (true, true) => Proof::Complete,
        (true, false) => Proof::Incomplete,
        (false, _) => Proof::Failed,
    }
}

/// The bytes, variants and fields that a sample was read from.
#[derive(Default)]
pub(super) struct Read {
    /// The bytes, without the indices of variants.
    bytes: Vec<u8>,
    /// The enums, each with the index of its variant, in the order in which they were read.
    variants: Variants,
    /// The named fields, each before its nested fields.
    fields: Vec<ReadField>,
    /// The offset in `bytes` of the last string.
    last_text: Option<usize>,
    /// Whether a visitor has made `None` of that string.
    is_text_folded: bool,
}

/// The code that reads a named field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldReader {
    Derived,
    /// A function of the attribute `with` or `deserialize_with`.
    Own,
    /// Such a function that has asked for an option, and has got `Some`.
    OwnOption,
}

/// The input that a named field was read from.
struct ReadField {
    place: FieldId,
    /// The field's start offset in `Read::bytes`.
    start: usize,
    /// The field's range in `Read::variants`.
    variants: Range<usize>,
    /// The index of the next field that is not nested in this field.
    next: usize,
    /// Whether a single zero byte decodes to the same value.
    is_zero: bool,
    /// Whether the field's own reader has got `Some("")`.
    is_empty_text: bool,
    /// Whether that reader was seen to make `None` of the string.
    is_folded: bool,
    reader: FieldReader,
    /// The number of bytes, with one byte for each variant.
    len: usize,
}

impl ReadField {
    /// Whether the field's own reader took another number of bytes than are `written`. Empty values do not count.
    fn is_resized(&self, written: &[u8]) -> bool {
        self.reader != FieldReader::Derived
            && !matches!(written, [] | [0])
            && written.len() != self.len
    }
}

impl Read {
    pub(super) fn put<P: Serialize>(&mut self, part: &P) {
        wire::encode_onto(part, &mut self.bytes).expect("parts are of types that postcard has");
    }

    pub(super) fn begin_text(&mut self) {
        self.last_text = Some(self.bytes.len());
        self.is_text_folded = false;
    }

    pub(super) fn fold_text(&mut self) {
        self.is_text_folded = true;
    }

    pub(super) fn put_variant(&mut self, key: Key, index: u32) {
        self.variants.push((key, index));
    }

    /// Starts a named field and returns its index for `end_field`.
    pub(super) fn begin_field(&mut self, place: FieldId) -> usize {
        let variants = self.variants.len();
        self.fields.push(ReadField {
            place,
            start: self.bytes.len(),
            variants: variants..variants,
            next: 0,
            is_zero: false,
            is_empty_text: false,
            is_folded: false,
            reader: FieldReader::Derived,
            len: 0,
        });
        self.fields.len() - 1
    }

    pub(super) fn end_field(&mut self, number: usize, reader: FieldReader) {
        let next = self.fields.len();
        let field = &mut self.fields[number];
        field.next = next;
        field.variants.end = self.variants.len();
        let variants = &self.variants[field.variants.clone()];
        field.is_zero = matches!(
            (&self.bytes[field.start..], variants),
            ([0], []) | ([], [(_, 0)])
        );
        field.reader = reader;
        field.len = self.bytes.len() - field.start + variants.len();
        field.is_empty_text = reader == FieldReader::OwnOption
            && self.bytes[field.start..] == [1, 0]
            && self.last_text == Some(field.start + 1);
        field.is_folded = field.is_empty_text && self.is_text_folded;
    }

    /// Whether the fields and variants were read and written with the same names.
    fn has_names_of(&self, parts: &SampleParts) -> bool {
        let fields = self.fields.iter().map(|field| {
            let (names, place) = field.place;
            names.get(place).copied()
        });
        let variants = self.variants.iter().map(|(key, index)| match key.members {
            MemberNames::Variants(names) => (key.name, names.get(*index as usize).copied()),
            MemberNames::Fields(_) | MemberNames::Unnamed(_) => (key.name, None),
        });
        let written = parts.variants.iter();
        fields.eq(parts.fields.iter().map(|(.., field)| Some(*field)))
            && variants.eq(written.map(|(name, _, variant)| (*name, Some(*variant))))
    }

    /// Pairs each written or omitted field with the field that was read. Also returns the variants
    /// outside omitted fields. Returns `None` if the fields do not match.
    fn matched(&self, parts: &SampleParts) -> Option<(Vec<&ReadField>, Variants)> {
        let mut fields = Vec::new();
        let mut variants = Vec::new();
        let mut next = 0;
        let mut from = 0;
        for place in 0..parts.fields.len() {
            let field = self.fields.get(next)?;
            fields.push(field);
            next += 1;
            if parts.is_left_out(place) {
                variants.extend_from_slice(&self.variants[from..field.variants.start]);
                from = field.variants.end;
                next = field.next;
            }
        }
        variants.extend_from_slice(&self.variants[from..]);
        (next == self.fields.len()).then_some((fields, variants))
    }
}

/// The facts learned about a type from the samples so far.
#[derive(Default)]
struct Lessons {
    /// For each variant that was written, the indices that it was read by.
    variants: HashMap<Key, VecMap<(u32, &'static str), VecSet<u32>>>,
    /// Fields that were written, or left out.
    fields: VecSet<Field>,
    /// The first value seen in each field.
    first: HashMap<Field, Vec<u8>>,
    /// Fields that are empty or whose value varied. These fields are read, perhaps under another
    /// name, because an unread field always has the same value.
    varied: VecSet<Field>,
    /// Fields that were omitted when their value was encoded as a zero.
    omissible: VecSet<Field>,
    /// The `omissible` fields as readers identify them.
    left_out: VecSet<FieldId>,
    /// Fields that were omitted with a nonzero value, or written with a zero value. If such a field
    /// is omitted, its value is unknown.
    required: VecSet<Field>,
    /// Fields that were omitted for a value that is either `None` or `Some("")`.
    doubtful: VecSet<Field>,
    /// Fields that were omitted when their value was not encoded as a zero.
    omitted_when_filled: VecSet<Field>,
    adapted: AdaptedFields,
    /// Tuple structs and tuple variants that were written.
    tuples: VecSet<Tuple>,
    /// Variants that were written without a field, or with one that has no name.
    short: VecSet<Tuple>,
    /// The entries of `tuples` and `short` seen in samples that round-tripped.
    even: VecSet<Tuple>,
    /// Structs and struct variants seen in samples that did not round-trip.
    uneven: VecSet<(&'static str, &'static str)>,
    /// Whether any sample was written with different bytes or names than it was read with.
    differs: bool,
    /// Whether there are samples that `Serialize` refuses.
    refused: bool,
    /// Whether a field is omitted after it was read from `Some("")`. A sender may still hold that value.
    omits_empty_text: bool,
    /// Whether there was a sample of every variant.
    are_complete: bool,
}

impl Lessons {
    /// Compares samples of `ty` with their serialized form. Returns whether every variant was
    /// sampled.
    fn compare(&mut self, ty: Writable<'_>, schema: &Tracer) -> bool {
        let mut tracers = Vec::new();
        let mut learn = |choice, most_nested| {
            let tracer = Tracer::comparing(choice, most_nested).searching(schema.search.clone());
            let (tracer, is_cut) = compare(ty, tracer, |read, written| self.learn(read, written));
            tracers.push(tracer);
            is_cut
        };
        learn(Choice::First, usize::MAX);
        // Fields are omitted when empty. In one of these traces, each field is empty while its
        // containers are not.
        for most_nested in 0..MAX_DEPTH {
            if !learn(Choice::Second, most_nested) {
                break;
            }
        }
        if !self.left_out.is_empty() {
            self.try_odd_values(ty, schema);
        }
        let is_sampled = |key: &Key, index: u32| {
            let mut tracers = tracers.iter();
            tracers.any(|tracer| tracer.has_sampled(key, index))
        };
        schema.named.iter().all(|(key, named)| {
            let variants = named.variants.as_ref();
            let count = variants.map_or(0, |variants| variants.bodies.len() as u32);
            (0..count).all(|index| is_sampled(key, index))
        })
    }

    /// Checks whether fields that are omitted when empty are also omitted for other values. If so,
    /// the value of an omitted field is unknown.
    fn try_odd_values(&mut self, ty: Writable<'_>, schema: &Tracer) {
        for place in 0..ODD {
            let mut tracer =
                Tracer::comparing(Choice::Odd(place), usize::MAX).searching(schema.search.clone());
            tracer.omissible.clone_from(&self.left_out);
            tracer.most_values /= ODD;
            compare(ty, tracer, |read, written| {
                if let Ok(Written { parts, .. }) = written {
                    let matched = read.matched(&parts);
                    let fields = matched.map(|(fields, _)| fields);
                    self.learn_left_out(&fields.unwrap_or_default(), &parts);
                }
            });
        }
    }

    fn learn(&mut self, read: &Read, written: Result<Written, Unwritable>) {
        let Ok(Written { bytes, parts }) = written else {
            self.refused = true;
            return;
        };
        let matched = read.matched(&parts);
        let (fields, variants) = matched.unwrap_or_else(|| (Vec::new(), read.variants.clone()));
        self.learn_left_out(&fields, &parts);
        self.learn_adapted(&fields, &parts);
        let is_even = bytes == read.bytes && read.variants.len() == parts.variants.len();
        let mut is_alike = is_even;
        self.differs |= !read.has_names_of(&parts);
        if variants.len() == parts.variants.len() {
            for ((key, read), (name, index, variant)) in variants.iter().zip(parts.variants) {
                if key.name == name {
                    let variants = self.variants.entry(*key).or_default();
                    let indices = variants.entry((index, variant)).or_default();
                    indices.insert(*read);
                    // If one written index maps to several read indices, a different field was
                    // written here.
                    is_alike &= indices.len() == 1;
                }
            }
        }
        self.differs |= !is_alike;
        if is_even {
            self.even
                .extend(parts.tuples.iter().chain(&parts.short).copied());
        }
        if !is_alike {
            let types = parts
                .fields
                .iter()
                .map(|(name, variant, _)| (*name, *variant));
            self.uneven.extend(types);
        }
        for (field, value) in parts.fields.iter().zip(parts.values) {
            let is_empty = value.is_empty();
            if is_empty || *self.first.entry(*field).or_insert_with(|| value.clone()) != value {
                self.varied.insert(*field);
            }
        }
        self.fields.extend(parts.fields);
        self.tuples.extend(parts.tuples);
        self.short.extend(parts.short);
    }

    fn learn_adapted(&mut self, fields: &[&ReadField], parts: &SampleParts) {
        for ((read, field), written) in fields.iter().zip(&parts.fields).zip(&parts.values) {
            if read.len == 0 {
                self.adapted.empty.insert(*field);
            } else if read.reader != FieldReader::Derived && !written.is_empty() {
                self.adapted.filled.insert(*field);
            }
            if read.is_resized(written) {
                self.adapted.resized.insert(*field);
            }
        }
        for (place, is_empty) in &parts.adapted {
            let is_ever_empty = self.adapted.unnamed.entry(*place).or_default();
            *is_ever_empty |= is_empty;
        }
    }

    /// Records for which values fields are omitted. `fields` holds the values that were read.
    fn learn_left_out(&mut self, fields: &[&ReadField], parts: &SampleParts) {
        for (place, field) in parts.fields.iter().enumerate() {
            match (parts.is_left_out(place), fields.get(place)) {
                (true, Some(read)) if read.is_zero => {
                    self.omissible.insert(*field);
                    self.left_out.insert(read.place);
                }
                // `rust_decimal::serde::str_option` reads in this way.
                (true, Some(read)) if read.is_folded => self.omits_empty_text = true,
                // The reader may have made `None` of the string, or the predicate may omit `Some("")`. serde shows
                // no difference.
                (true, Some(read)) if read.is_empty_text => {
                    self.omits_empty_text = true;
                    self.doubtful.insert(*field);
                }
                (true, Some(_)) => {
                    self.required.insert(*field);
                    self.omitted_when_filled.insert(*field);
                }
                (false, read) if !read.is_some_and(|read| read.is_zero) => {}
                _ => {
                    self.required.insert(*field);
                }
            }
        }
    }

    /// Derives the rules. A type that writes different fields than it reads is rejected.
    fn conclude(
        self,
        tracer: &Tracer,
        traced: Result<Traced, TraceError>,
    ) -> (Result<Traced, TraceError>, Rules) {
        let expected = Expected::of(&tracer.types);
        let mut named: Vec<_> = tracer.named.iter().collect();
        named.order_by_key(|(_, named)| named.at);
        let enums = named.into_iter();
        let enums = enums.filter_map(|(key, named)| self.numbering(key, named));
        let tuples = self.tuples.iter().copied();
        let tuples = tuples.filter(|tuple| self.is_whole(tuple, &expected));
        let omissible = self.omissible.iter().copied().collect();
        let rules = Rules::new(enums.collect(), tuples.collect(), omissible);
        let filled = self.omitted_when_filled.iter().copied();
        let ambiguous = filled.filter(|field| self.omissible.contains(field));
        let rules = rules
            .requiring(self.required.iter().copied())
            .doubting(self.doubtful.clone())
            .with_ambiguous(ambiguous.collect())
            .with_adapted(self.adapted.clone());
        if !self.are_complete {
            return (traced, rules.partial());
        }
        let mismatch = self.lacking_tuple(&expected);
        match mismatch.or_else(|| self.one_sided_field(&expected)) {
            Some(words) => (Err(TraceError::Mismatched(words)), rules),
            None => (traced, rules),
        }
    }

    fn numbering(&self, key: &Key, named: &Named) -> Option<Numbering> {
        let MemberNames::Variants(accepted) = key.members else {
            return None;
        };
        let variants = named.variants.as_ref()?;
        let sampled = self.variants.get(key).into_iter().flatten();
        let sampled = sampled.filter_map(|((index, variant), read)| {
            // Several indices may decode to one variant. Prefer the index that `Serialize` uses.
            let read = if read.contains(index) {
                index
            } else {
                read.first()?
            };
            Some((*index, *variant, *read))
        });
        Some(Numbering {
            name: key.name,
            sampled: sampled.collect(),
            accepted,
            aliased: variants.aliased,
        })
    }

    /// Whether a tuple has as many fields as readers expect.
    fn is_whole(&self, tuple: &Tuple, expected: &Expected<'_>) -> bool {
        self.even.contains(tuple) || expected.tuples.contains(tuple)
    }

    /// Describes the first tuple that is never written with all its fields.
    fn lacking_tuple(&self, expected: &Expected<'_>) -> Option<String> {
        let written = || self.tuples.iter().chain(&self.short);
        written().find_map(|(name, variant, fields)| {
            let is_same = |other: &&(&str, &str, usize)| (other.0, other.1) == (*name, *variant);
            let (.., read) = expected.tuples.iter().find(is_same)?;
            let mut alike = written().filter(|other| (other.0, other.1) == (*name, *variant));
            if alike.any(|tuple| self.is_whole(tuple, expected)) {
                return None;
            }
            let of = if variant.is_empty() { "" } else { "::" };
            Some(format!(
                "it writes {fields} of the fields of `{name}{of}{variant}` and reads {read}: put \
                 `#[serde(skip)]` on a field in place of `skip_serializing` or `skip_deserializing`"
            ))
        })
    }

    /// Describes the first named field that is only written or only read.
    fn one_sided_field(&self, expected: &Expected<'_>) -> Option<String> {
        self.uneven.iter().find_map(|(name, variant)| {
            let read = expected.fields.get(&(*name, *variant))?;
            let written = self.fields.iter();
            let written = written.filter(|field| (field.0, field.1) == (*name, *variant));
            let written: VecSet<&str> = written.map(|(.., field)| *field).collect();
            // Fields with aliases have no names in a schema.
            if read.contains("0") {
                let written = written.len();
                let read = read.len();
                let words = format!("it writes {written} fields of `{name}`, and reads {read}");
                return (written != read).then_some(words);
            }
            let more = written.len() > read.len();
            let less = written.len() < read.len();
            let is_renamed = |field| !more && self.varied.contains(&(*name, *variant, field));
            let mut unread = written.iter().filter(|field| !read.contains(**field));
            let unread = unread.find(|field| !is_renamed(**field));
            let unwritten = if less {
                read.iter().find(|field| !written.contains(**field))
            } else {
                None
            };
            let words = |field: &str, does, does_not, attribute| {
                format!(
                    "it {does} the field `{field}` of `{name}` and does not {does_not} it: put \
                     `#[serde(skip)]` on the field in place of `{attribute}`"
                )
            };
            match (unread, unwritten) {
                (Some(field), _) => Some(words(field, "writes", "read", "skip_deserializing")),
                // The field may be in samples that `Serialize` refuses.
                (None, Some(_)) if self.refused => None,
                (None, Some(field)) => Some(words(field, "reads", "write", "skip_serializing")),
                (None, None) => None,
            }
        })
    }
}

/// Calls `learn` with each sample as read and as written. Returns the tracer, and whether the
/// nesting limit truncated any sample.
fn compare(
    ty: Writable<'_>,
    mut tracer: Tracer,
    mut learn: impl FnMut(&Read, Result<Written, Unwritable>),
) -> (Tracer, bool) {
    let mut is_writing = false;
    // A type may reject a later sample or panic. The results of earlier samples remain valid.
    let compared = rt::caught(|| {
        drop(tracer.run(ty.read, &mut |sample, read: &Read| {
            is_writing = true;
            learn(read, Written::new(&**sample));
            is_writing = false;
        }));
    });
    if is_writing {
        let panicked = Unwritable::new("`Serialize` has panicked");
        learn(&Read::default(), Err(panicked));
    }
    let is_cut = compared.is_ok() && tracer.is_cut;
    (tracer, is_cut)
}

/// The fields that readers expect.
struct Expected<'a> {
    /// Named fields, by type name and variant name (empty for a struct).
    fields: HashMap<(&'a str, &'a str), VecSet<&'a str>>,
    /// The type name, variant name and number of unnamed fields.
    tuples: VecSet<(&'a str, &'a str, usize)>,
}

impl<'a> Expected<'a> {
    fn of(types: &'a [Type]) -> Self {
        let mut expected = Self {
            fields: HashMap::new(),
            tuples: VecSet::new(),
        };
        for ty in types {
            match ty {
                Type::Struct { name, body } => expected.add(name, "", body),
                Type::Enum { name, variants } => {
                    for variant in variants {
                        expected.add(name, &variant.name, &variant.body);
                    }
                }
                _ => {}
            }
        }
        expected
    }

    fn add(&mut self, name: &'a str, variant: &'a str, body: &'a Body) {
        let count = match body {
            Body::Unit => 0,
            Body::NewType(_) => 1,
            Body::Tuple(items) => items.len(),
            Body::Struct(fields) => {
                let known = self.fields.entry((name, variant)).or_default();
                known.extend(fields.iter().map(|field| field.name.as_str()));
                return;
            }
        };
        self.tuples.insert((name, variant, count));
    }
}
