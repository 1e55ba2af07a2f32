//! Checks that a Rust type loses nothing when it reads JSON that it has not written itself, such as hand-written input.
//! A misspelled field or a rounded number then causes an error, instead of vanishing.
//!
//! serde buffers the content of `tag`, `untagged` and `flatten`, so a deserializer cannot see what a type drops or
//! rounds. This check therefore decodes the *given* text, encodes the value again, and compares the *written* text with
//! the given one.
//!
//! The two texts can differ without a loss: an alias renames a field, a default is left out, or a set reorders its
//! items. So a field that is not written back gets a *trial*, which decodes the text with another value in that field
//! to see whether the type notices. A number that is not written back in its place is looked for in the rest of the
//! text.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    codec::{is_same, text_of},
    content::Rewrite,
    log::locate,
    numbers::{digits, fits_f64, is_float, nearest_f32, nearest_f64, normal_form, rounded},
    strict::{Demand, demand, leniently, report_unknown},
    tree::{Content, Node},
    trials::{ODD_VALUE, Outcome, Subject, Trials, unknown},
};
use crate::{
    compact::Order as _,
    error_text::{ErrorText, error_text},
    schema::reader::Source,
};

/// Checks the text of a leaf that this thread is reading, if a caller has demanded that.
pub(crate) fn check_leaf(text: &str, rewrite: Rewrite) -> Result<(), ErrorText> {
    match demand() {
        Demand::Nothing => {}
        Demand::Known => check_known(text, rewrite).unwrap_or_else(report_unknown),
        Demand::Exact => check_exact(text, rewrite)?,
    }
    Ok(())
}

/// Fails if the type rejects the text, ignores a field, or changes a number.
fn check_exact(text: &str, rewrite: Rewrite) -> Result<(), ErrorText> {
    let given = Node::parse(text)?;
    let written = rewrite(&mut *given.source())
        .map_err(|error| locate(text, error, &|source| rewrite(source).err()))?
        .json;
    compare(&given, &written, rewrite, Loss::Any)
}

/// Like [`check_exact`], for a message that travels entirely as JSON, which is a single string in postcard.
pub fn check_exact_message(bytes: &[u8], rewrite: Rewrite) -> Result<(), ErrorText> {
    check_exact(text_of(bytes)?, rewrite)
}

/// Fails if the type ignores a field that isn't `null`. Another version of the type has written the text, so this
/// finds its new fields even where no outline shows them, as in an enum with `tag`.
///
/// Even `0` and `[]` count as values, because they may stand for a `Some`, as in `limit: Some(0)`.
fn check_known(text: &str, rewrite: Rewrite) -> Result<(), ErrorText> {
    // Whoever reads a malformed or rejected text gets the type's own reason.
    let Ok(given) = Node::parse(text) else {
        return Ok(());
    };
    let Ok(written) = rewrite(&mut *given.source()) else {
        return Ok(());
    };
    // A set that is written in another order could need more trials than are allowed.
    if is_same(text, &written.json)? {
        return Ok(());
    }
    compare(&given, &written.json, rewrite, Loss::FieldWithValue)
}

/// Like [`check_known`], for a message that travels entirely as JSON.
pub fn check_known_message(bytes: &[u8], rewrite: Rewrite) -> Result<(), ErrorText> {
    check_known(text_of(bytes)?, rewrite)
}

/// The losses that fail a check.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// An ignored field, or a changed number.
    Any,
    /// An ignored field that isn't `null`.
    FieldWithValue,
}

fn compare(given: &Node<'_>, written: &str, rewrite: Rewrite, loss: Loss) -> Result<(), ErrorText> {
    if written == given.text {
        return Ok(());
    }
    let kept = Node::parse(written)?;
    let accepts = |source: &mut dyn Source<'_>| rewrite(source).is_ok();
    let mut check = Check {
        written,
        rewrite,
        loss,
        trials: Trials::new(given, &accepts),
        matched: Vec::new(),
        missing: Vec::new(),
    };
    let root = Place {
        path: "",
        field: "",
        may_move: false,
        given,
        kept: Some(&kept),
    };
    check.value(root)?;
    match loss {
        Loss::Any => check.missing_numbers(&kept),
        Loss::FieldWithValue => Ok(()),
    }
}

/// One walk through the given text, side by side with the written text.
struct Check<'t> {
    written: &'t str,
    rewrite: Rewrite,
    loss: Loss,
    trials: Trials<'t>,
    /// The addresses of the written numbers that were given at the same place.
    matched: Vec<usize>,
    /// The given numbers that are not written at the same place.
    missing: Vec<Place<'static, 't>>,
}

/// One value of the given text.
#[derive(Clone, Copy)]
struct Place<'p, 't> {
    path: &'p str,
    /// The name of the innermost field.
    field: &'t str,
    /// Whether the value is inside an array, which may be a set that reorders its items.
    may_move: bool,
    given: &'t Node<'t>,
    /// The written value at the same place.
    kept: Option<&'t Node<'t>>,
}

/// The written numbers that no given number accounts for: each normal form, with the fields that hold it.
#[derive(Default)]
struct Spare<'t>(BTreeMap<String, Vec<&'t str>>);

impl<'t> Check<'t> {
    /// Compares a given value and its children with the written ones. An ignored field fails at once, while missing
    /// numbers are collected and judged after the walk.
    fn value(&mut self, place: Place<'_, 't>) -> Result<(), ErrorText> {
        let (kept_items, kept_entries) = match place.kept.map(|node| &node.content) {
            Some(Content::Array(items, _)) => (&items[..], &[][..]),
            Some(Content::Object(entries)) => (&[][..], &entries[..]),
            _ => (&[][..], &[][..]),
        };
        match &place.given.content {
            Content::Array(items, _) => {
                let path = format!("{}[]", place.path);
                let mut seen = BTreeSet::new();
                // A set writes a repeated item once.
                let has_shrunk = kept_items.len() < items.len();
                let items = items
                    .iter()
                    .filter(|item| !has_shrunk || seen.insert(item.text));
                for (index, given) in items.enumerate() {
                    self.value(Place {
                        path: &path,
                        field: place.field,
                        may_move: true,
                        given,
                        kept: kept_items.get(index),
                    })?;
                }
            }
            Content::Object(entries) => {
                let mut keys: Vec<(&str, usize)> = kept_entries
                    .iter()
                    .map(|(key, _)| &**key)
                    .zip(0..)
                    .collect();
                keys.order();
                self.trials.enter(place.path, place.given);
                for (field, given) in entries {
                    let path = format!("{}.{field:.100}", place.path);
                    let found = keys.binary_search_by_key(&&**field, |(key, _)| *key).ok();
                    let kept = found.map(|at| &kept_entries[keys[at].1].1);
                    if kept.is_none() && self.is_ignored(&path, given, keys.len())? {
                        return Err(unknown(&path).into());
                    }
                    self.value(Place {
                        path: &path,
                        field,
                        may_move: place.may_move,
                        given,
                        kept,
                    })?;
                }
                self.trials.leave();
            }
            Content::Word | Content::String(_) => self.scalar(place),
        }
        Ok(())
    }

    /// Whether the type ignores a field that it has not written back. `neighbours` is the number of fields that it has
    /// written in the same object.
    ///
    /// An alias or an omitted default is not written back either. To tell the cases apart, the trial puts an odd value
    /// into the field. The field is ignored only if the type accepts that text, and still writes the same as before.
    fn is_ignored(
        &mut self,
        path: &str,
        value: &Node<'_>,
        neighbours: usize,
    ) -> Result<bool, ErrorText> {
        if self.loss == Loss::FieldWithValue && value.text == "null" {
            return Ok(false);
        }
        let is_empty = matches!(value.text, "null" | "false" | "0" | "[]" | "{}" | r#""""#);
        let subject = Subject::Unwritten {
            is_empty,
            written: neighbours,
        };
        let outcome = self.trials.run(path, subject, &|trials| {
            let (text, _) = trials.replace(value, ODD_VALUE);
            let again = Node::parse(&text)
                .and_then(|node| leniently(|| (self.rewrite)(&mut *node.source())));
            Outcome {
                is_accepted: again
                    .is_ok_and(|again| is_same(&again.json, self.written) == Ok(true)),
                ..Outcome::default()
            }
        })?;
        Ok(outcome.is_accepted)
    }

    /// If the value is a number, with or without quotes, records whether it is written back in the same place.
    fn scalar(&mut self, place: Place<'_, 't>) {
        let number = digits(place.given);
        let Some(wanted) = normal_form(number) else {
            return;
        };
        let is_kept = |kept: &&Node<'_>| {
            normal_form(digits(kept)).as_ref() == Some(&wanted) || is_float(kept.text, number)
        };
        match place.kept.filter(is_kept) {
            Some(kept) => self.matched.push(kept.address()),
            None => self.missing.push(Place {
                path: "",
                field: place.field,
                may_move: place.may_move,
                given: place.given,
                kept: place.kept,
            }),
        }
    }

    /// Looks for the missing numbers elsewhere. Each written number stands for only one given number.
    fn missing_numbers(mut self, written: &'t Node<'t>) -> Result<(), ErrorText> {
        if self.missing.is_empty() {
            return Ok(());
        }
        self.matched.order();
        let mut spare = Spare::default();
        spare.collect(written, "", &self.matched);
        self.missing.retain(|place| !spare.take(place));
        match self
            .missing
            .iter()
            .find(|place| spare.shows_rounding(place))
        {
            Some(place) if place.field.is_empty() => Err(rounded(place.given.text).into()),
            Some(Place { field, given, .. }) => {
                Err(error_text!("`{field:.100}`: {}", rounded(given.text)))
            }
            None => Ok(()),
        }
    }
}

impl<'t> Spare<'t> {
    fn collect(&mut self, node: &'t Node<'t>, field: &'t str, matched: &[usize]) {
        match &node.content {
            Content::Array(items, _) => {
                for item in items {
                    self.collect(item, field, matched);
                }
            }
            Content::Object(entries) => {
                for (field, value) in entries {
                    self.collect(value, field, matched);
                }
            }
            _ if matched.binary_search(&node.address()).is_ok() => {}
            _ => {
                if let Some(number) = normal_form(digits(node)) {
                    self.0.entry(number).or_default().push(field);
                }
            }
        }
    }

    /// Takes the written number that the given number has become at another place.
    fn take(&mut self, place: &Place<'_, '_>) -> bool {
        let given = digits(place.given);
        // An alias renames its field, and a set only moves the number to another item.
        let is_reachable =
            |field: &&str| place.kept.is_none() || place.may_move && *field == place.field;
        let shortest = nearest_f64(given).filter(|_| fits_f64(given));
        for form in [Some(given), shortest.as_deref()].into_iter().flatten() {
            if let Some(fields) = normal_form(form).and_then(|number| self.0.get_mut(&number))
                && let Some(at) = fields.iter().rposition(is_reachable)
            {
                fields.swap_remove(at);
                return true;
            }
        }
        false
    }

    /// Whether a given number that is written nowhere counts as rounded. Its absence alone does not prove that, because
    /// the type may have left the number out, or written it as something other than a number.
    fn shows_rounding(&self, place: &Place<'_, '_>) -> bool {
        let given = place.given.text;
        let is_replaced = place
            .kept
            .is_some_and(|kept| normal_form(digits(kept)).is_some());
        // Another number in the same place proves a change. Without one, a number in quotes is accepted.
        if is_replaced || !matches!(place.given.content, Content::Word) {
            return is_replaced;
        }
        let is_spare = |float: String| {
            let fields = normal_form(&float).and_then(|number| self.0.get(&number));
            fields.is_some_and(|fields| !fields.is_empty())
        };
        let floats = [nearest_f32(given), nearest_f64(given)];
        let is_integer = given.parse::<u64>().is_ok() || given.parse::<i64>().is_ok();
        // The number was rounded if its nearest float is written elsewhere. If it fits neither a 64-bit integer nor an
        // `f64`, it counts as rounded anyway, because the type may have read it as a float before changing its form.
        floats.into_iter().flatten().any(is_spare) || !is_integer && !fits_f64(given)
    }
}
