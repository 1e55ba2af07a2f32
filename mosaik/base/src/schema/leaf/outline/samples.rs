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
            guess,
            tree::{Node, quoted},
            writer::sampling,
        },
        reader::{Rejections, Wanted},
    },
};

/// The most texts that the search for one sample tries.
pub(super) const MAX_GUESSES: usize = 1024;
/// The most texts that are tried for the empty values of one type. A recursive type would take any number.
const MAX_FILL_GUESSES: usize = 4096;
/// Empty values that are nested more deeply stay empty.
const MAX_FILL_DEPTH: usize = 16;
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
    /// The rest of [`MAX_FILL_GUESSES`].
    guesses: Cell<usize>,
}

impl Samples {
    pub(super) fn new(texts: Vec<String>, variants: VecSet<&'static str>) -> Self {
        Self {
            texts: texts.into(),
            variants,
            guesses: Cell::new(MAX_FILL_GUESSES),
        }
    }

    /// Adds a sample for each variant of an `untagged` enum at `place`, or one that fills the place if it `is_empty`.
    ///
    /// The type must accept the text around the place, and should read the place last.
    pub(super) fn fill(&mut self, place: &Place, is_empty: bool, rewrite: Rewrite) {
        if place.depth > MAX_FILL_DEPTH || self.guesses.get() == 0 {
            return;
        }
        let attempts = attempts_at(place, rewrite);
        if attempts.len() == 1 && !is_empty {
            return;
        }
        for attempt in attempts {
            let texts = self.search(&|json| place.around(json), attempt, rewrite);
            self.texts.extend(texts);
        }
    }

    /// Adds a sample for each variant of the enum at `place`, whose `tag` takes any name because of `#[serde(other)]`.
    ///
    /// No error names these variants, but serde also selects them by number.
    pub(super) fn number_variants(&mut self, place: &Place, tag: &str, rewrite: Rewrite) {
        let attempt = attempts_at(place, rewrite).start;
        let key = format!("{}:", quoted(tag));
        let unknown = format!(r#"{key}"""#);
        let mut previous = None;
        for number in 0.. {
            let numbered = format!("{key}{number}");
            let whole = |json: &str| place.around(&json.replacen(&unknown, &numbered, 1));
            let texts = self.search(&whole, attempt, rewrite);
            // All numbers beyond the last variant give the same value.
            let written = texts.first().and_then(|text| rewritten(text, rewrite));
            if written == previous {
                return;
            }
            previous = written;
            self.texts.extend(texts);
        }
    }

    /// Returns the `whole` texts of the objects and arrays that the type accepts in one of its [attempts](attempts_at).
    fn search(
        &mut self,
        whole: &dyn Fn(&str) -> String,
        attempt: usize,
        rewrite: Rewrite,
    ) -> Vec<String> {
        let outcome = |json: &str| {
            let (is_accepted, errors) = read(&whole(json), rewrite);
            // Any other number of errors means that another variant has taken the value.
            match is_accepted && errors.all.len() == attempt && json != "null" {
                true => Ok(()),
                false => Err(wanted_by(&errors, attempt)),
            }
        };
        let found = guess::search_variants(&outcome, MAX_GUESSES, &self.guesses);
        self.variants.extend(found.variants);
        let values = found.simplest.into_iter().chain(found.texts);
        let containers = values.filter(|json| json.starts_with(['{', '[']));
        containers.map(|json| whole(&json)).collect()
    }
}

/// The text that the type writes for a sample, or `None` if it rejects the sample.
pub(super) fn rewritten(sample: &str, rewrite: Rewrite) -> Option<String> {
    let given = Node::parse(sample).ok()?;
    let written = sampling(|| rewrite(&mut *given.source()))?.ok()?;
    Some(written.json)
}

/// The member that the error at `index` asks for, and with which a search should continue.
pub(super) fn wanted_by(errors: &Rejections, index: usize) -> Option<Wanted> {
    if errors.all.len() > MAX_ERRORS {
        return None;
    }
    errors.wanted.get(&index).copied()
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
