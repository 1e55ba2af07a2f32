//! The samples of a type, and the search for further ones inside serde's buffer.
//!
//! The first sample of a variant has only its required fields. To see the fields of a struct in one of its options,
//! that option needs a value. serde reads a buffered value out of our sight, but it still makes its errors with our
//! error type, and these name the missing fields. An `untagged` enum makes one error for each variant that it tries.

use std::{cell::Cell, collections::VecDeque, iter, ops::Range};

use crate::{
    compact::VecSet,
    schema::{
        leaf::{
            content::Rewrite,
            guess::{self, MAX_VARIANTS, Variants},
            log::Outcome,
            tree::{Node, quoted},
            writer::sampling,
        },
        reader::{Names, Rejections, Wanted},
        trace::json_samples,
    },
};

/// A name that no field and no variant has.
pub(super) const UNKNOWN: &str = "\0";
/// The most texts that the search for one sample tries.
pub(super) const MAX_GUESSES: usize = 1024;
/// The most texts that are tried for the variants of one type, and again for the first visits of its fields.
pub(super) const MAX_TYPE_GUESSES: usize = 128 * 1024;
/// The most texts that are tried for all repeated places of one type. A recursive type would take any number.
const MAX_REPEATED_GUESSES: usize = 4096;
/// Values that are nested more deeply count as opaque, and get no samples.
pub(super) const MAX_DEPTH: usize = 32;
/// No search goes deeper than a text that has caused more errors. If two variants of an `untagged` enum recurse through
/// the same field, each level of nesting doubles the errors, and the time that serde needs.
const MAX_ERRORS: usize = 128;

/// The text around one value, which leads the type to that value.
#[derive(Default)]
pub(super) struct Place {
    pub(super) before: String,
    after: String,
    pub(super) depth: usize,
}

impl Place {
    pub(super) fn inside(&self, before: &str, after: &str) -> Self {
        Self {
            before: format!("{}{before}", self.before),
            after: format!("{after}{}", self.after),
            depth: self.depth + 1,
        }
    }

    pub(super) fn member(&self, name: &str) -> Self {
        self.inside(&format!("{{{}:", quoted(name)), "}")
    }

    /// The whole text, with `json` at this place.
    pub(super) fn around(&self, json: &str) -> String {
        format!("{}{json}{}", self.before, self.after)
    }
}

/// Texts that together hold each struct and variant of a type.
pub(super) struct Samples {
    pub(super) texts: VecDeque<String>,
    /// The names of the variants in opaque parts.
    pub(super) variants: VecSet<&'static str>,
    /// The rest of [`MAX_TYPE_GUESSES`].
    first_guesses: Cell<usize>,
    /// The rest of [`MAX_REPEATED_GUESSES`].
    repeated_guesses: Cell<usize>,
}

/// Whether a search has been at such a place before.
///
/// A type has only so many fields, so their first visits have a large budget of their own. That way, a recursive part of
/// the type cannot use up the guesses of another part.
#[derive(Clone, Copy)]
pub(super) enum Visit {
    First,
    Repeated,
}

impl Samples {
    pub(super) fn new(texts: Vec<String>, variants: VecSet<&'static str>) -> Self {
        Self {
            texts: texts.into(),
            variants,
            first_guesses: Cell::new(MAX_TYPE_GUESSES),
            repeated_guesses: Cell::new(MAX_REPEATED_GUESSES),
        }
    }

    /// Whether the limits allow a further search at `place`.
    pub(super) fn may_search(&self, place: &Place, visit: Visit) -> bool {
        self.budget(visit).get() > 0 && place.depth <= MAX_DEPTH
    }

    fn budget(&self, visit: Visit) -> &Cell<usize> {
        match visit {
            Visit::First => &self.first_guesses,
            Visit::Repeated => &self.repeated_guesses,
        }
    }

    /// Adds a sample for each variant of an `untagged` enum at `place`, or one that fills the place if it `is_empty`.
    ///
    /// The type must accept the text around the place, and should read the place last.
    pub(super) fn fill(&mut self, place: &Place, is_empty: bool, visit: Visit, rewrite: Rewrite) {
        let attempts = attempts_at(place, rewrite);
        if attempts.len() == 1 && !is_empty {
            return;
        }
        for attempt in attempts {
            let texts = self.search(&|json| Some(place.around(json)), attempt, visit, rewrite);
            self.texts.extend(texts);
        }
    }

    /// Adds a sample with one entry for the empty map at `place`.
    pub(super) fn fill_map(&mut self, place: &Place, visit: Visit, rewrite: Rewrite) {
        let (_, errors) = read(&place.member(UNKNOWN).around("null"), rewrite);
        let variants = errors.wanted.values().find_map(|wanted| match wanted {
            Wanted::Variant(names) => Some(*names),
            Wanted::Field(_) => None,
        });
        // Behind a key that the type rejects, it makes no attempt to read the value.
        let is_reached = |entry: &Place| !attempts_at(entry, rewrite).is_empty();
        let entry = map_keys(variants.unwrap_or_default(), &json_samples())
            .map(|key| place.member(key))
            .find(is_reached);
        if let Some(entry) = entry {
            self.fill(&entry, true, visit, rewrite);
        }
    }

    /// Adds a sample for each variant of the enum at `place`, whose `tag` takes any name because of `#[serde(other)]`.
    ///
    /// No error names these variants, but serde also selects them by number.
    pub(super) fn number_variants(
        &mut self,
        place: &Place,
        tag: &str,
        visit: Visit,
        rewrite: Rewrite,
    ) {
        let attempt = attempts_at(place, rewrite).start;
        let key = format!("{}:", quoted(tag));
        let unknown = format!(r#"{key}"""#);
        let search = |samples: &mut Self, number: usize| {
            let whole = |json: &str| match json.split_once(&unknown) {
                Some((before, after)) => {
                    Some(place.around(&format!("{before}{key}{number}{after}")))
                }
                // Any other tag would select another variant, and so hide that this one has no sample.
                None if json.contains(&key) => None,
                None => Some(place.around(json)),
            };
            let texts = samples.search(&whole, attempt, visit, rewrite);
            let written = texts.first().and_then(|text| rewritten(text, rewrite));
            samples.texts.extend(texts);
            written
        };
        // All numbers beyond the last variant give the same value, which is that variant.
        let Some(last) = search(self, MAX_VARIANTS) else {
            return;
        };
        for number in 0..MAX_VARIANTS {
            if search(self, number).as_ref() == Some(&last) {
                return;
            }
        }
    }

    /// Returns the `whole` texts of the objects and arrays that the type accepts in one of its [attempts](attempts_at).
    fn search(
        &mut self,
        whole: &dyn Fn(&str) -> Option<String>,
        attempt: usize,
        visit: Visit,
        rewrite: Rewrite,
    ) -> Vec<String> {
        let outcome = |json: &str, trail: &Trail| {
            let (is_accepted, errors) = read(&whole(json).ok_or(None)?, rewrite);
            // Any other number of errors means that another variant has taken the value.
            match is_accepted && errors.all.len() == attempt + trail.skipped && json != "null" {
                true => Ok(()),
                false => Err(trail.wanted_by(&errors, attempt)),
            }
        };
        let found = search_variants(&outcome, self.budget(visit));
        self.variants.extend(found.variants);
        let values = found.texts.iter();
        let containers = values.filter(|json| json.starts_with(['{', '[']));
        containers.filter_map(|json| whole(json)).collect()
    }
}

/// Searches for a text of each variant that `read` meets, and takes the guesses from `budget`.
pub(super) fn search_variants(
    read: &dyn Fn(&str, &Trail) -> Outcome,
    budget: &Cell<usize>,
) -> Variants {
    let mut all = Variants::default();
    Trail::find_map(|trail| {
        let found = guess::search_variants(&|json| read(json, trail), MAX_GUESSES, budget);
        all.texts.extend(found.texts);
        all.variants.extend(found.variants);
        (!found.has_gap).then_some(())
    });
    all
}

/// The variant of an `untagged` enum that a search follows.
///
/// Such an enum makes one error for each variant, and each error asks for other fields. A search follows the first
/// variant, and is repeated with the next one if it finds no sample.
pub(super) struct Trail {
    /// The number of variants before this one.
    skipped: usize,
    /// Whether the search has met an enum with a later variant.
    has_later: Cell<bool>,
}

impl Trail {
    /// Runs `search` along one trail after the other, until it finds something.
    pub(super) fn find_map<T>(mut search: impl FnMut(&Self) -> Option<T>) -> Option<T> {
        for skipped in 0..MAX_ERRORS {
            let has_later = Cell::new(false);
            let trail = Self { skipped, has_later };
            let found = search(&trail);
            if found.is_some() || !trail.has_later.get() {
                return found;
            }
        }
        None
    }

    /// The member with which a search should continue. The errors before `first` come from other places.
    pub(super) fn wanted_by(&self, errors: &Rejections, first: usize) -> Option<Wanted> {
        if errors.all.len() > MAX_ERRORS {
            return None;
        }
        let index = first + self.skipped;
        // Behind the errors of its variants, the enum makes one of its own.
        if errors.all.len() > index + 2 {
            self.has_later.set(true);
        }
        // With fewer errors, the text has not reached the enum yet.
        let index = if index < errors.all.len() {
            index
        } else {
            first
        };
        errors.wanted.get(&index).copied()
    }
}

/// The keys to try in a map. `variants` are those of its key, if that is an enum.
pub(super) fn map_keys(variants: Names, scalars: &[String]) -> impl Iterator<Item = &str> {
    let scalars = scalars.iter().map(|json| json.trim_matches('"'));
    let usual = variants.iter().copied().chain(["0"]);
    usual.chain(scalars).chain(["true"])
}

/// The text that the type writes for a sample, or `None` if it rejects the sample.
pub(super) fn rewritten(sample: &str, rewrite: Rewrite) -> Option<String> {
    let given = Node::parse(sample).ok()?;
    let written = sampling(|| rewrite(&mut *given.source()))?.ok()?;
    Some(written.json)
}

/// Finds the type's attempts to read the value at `place`, each as the number of errors that precede it.
///
/// Only an `untagged` enum makes more than one. The errors that two different values share come from other places.
fn attempts_at(place: &Place, rewrite: Rewrite) -> Range<usize> {
    let (_, for_flag) = read(&place.around("true"), rewrite);
    if for_flag.all.len() > MAX_ERRORS {
        return Range::default();
    }
    let (is_accepted, for_object) = read(&place.around("{}"), rewrite);
    let is_shared = |(one, other): &(&String, &String)| one == other;
    let earlier = iter::zip(&for_flag.all, &for_object.all)
        .take_while(is_shared)
        .count();
    let later = iter::zip(
        for_flag.all[earlier..].iter().rev(),
        for_object.all[earlier..].iter().rev(),
    )
    .take_while(is_shared)
    .count();
    earlier..for_object.all.len() - later + usize::from(is_accepted)
}

/// Returns whether the type accepts `text`, and all errors that it has made on the way.
fn read(text: &str, rewrite: Rewrite) -> (bool, Rejections) {
    Rejections::during(|| rewritten(text, rewrite).is_some())
}
