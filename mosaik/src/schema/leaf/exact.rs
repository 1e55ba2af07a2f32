//! Checks that a type keeps all of a text that was made without that type.
//!
//! serde buffers the content of `tag`, `untagged` and `flatten`, so a deserializer cannot see what a type drops or
//! rounds. This check compares the text with what the type writes back.

use super::{
    codec::{Rewrite, is_same, text_of},
    strict::leniently,
    tree::{Content, Node},
};
use crate::compact::{Order as _, VecSet};

/// A value that a field rejects or keeps, unless the type ignores that field.
const ODD_VALUE: &str = r#"[{"\u0000":[]},-0.5]"#;
/// The most fields that are tried, because each trial reads the whole text.
const MAX_TRIALS: usize = 256;
/// The most digits that tools print for an `f64`.
const FLOAT_DIGITS: usize = 17;

/// Fails if the type rejects the text, ignores a field, or changes a number.
pub(crate) fn check_exact(text: &str, rewrite: Rewrite) -> Result<(), String> {
    let given = Node::parse(text)?;
    let written = rewrite(&mut *given.source())?.json;
    if written == text {
        return Ok(());
    }
    let kept = Node::parse(&written)?;
    let mut numbers = Vec::new();
    collect_numbers(&kept, &mut numbers);
    numbers.order();
    let mut check = Check {
        text,
        written: &written,
        rewrite,
        numbers,
        tried: VecSet::new(),
    };
    check.value("", &given, Some(&kept))
}

/// Like [`check_exact`], for a datum that consists of one leaf.
pub(crate) fn check_exact_datum(bytes: &[u8], rewrite: Rewrite) -> Result<(), String> {
    check_exact(text_of(bytes)?, rewrite)
}

struct Check<'a> {
    text: &'a str,
    written: &'a str,
    rewrite: Rewrite,
    /// All written numbers, in normal form and sorted.
    numbers: Vec<String>,
    /// The fields that were tried. Items of an array share a trial if their fields have one path, one kind of value, and
    /// as many neighbours.
    tried: VecSet<(String, bool, usize)>,
}

impl Check<'_> {
    /// `kept` is the written value at the same place.
    fn value(
        &mut self,
        path: &str,
        given: &Node<'_>,
        kept: Option<&Node<'_>>,
    ) -> Result<(), String> {
        let (kept_items, kept_entries) = match kept.map(|node| &node.content) {
            Some(Content::Array(items, _)) => (&items[..], &[][..]),
            Some(Content::Object(entries)) => (&[][..], &entries[..]),
            _ => (&[][..], &[][..]),
        };
        match &given.content {
            Content::Array(items, _) => {
                let path = format!("{path}[]");
                for (index, item) in items.iter().enumerate() {
                    self.value(&path, item, kept_items.get(index))?;
                }
            }
            Content::Object(entries) => {
                let mut keys: Vec<(&str, usize)> = kept_entries
                    .iter()
                    .map(|(key, _)| &**key)
                    .zip(0..)
                    .collect();
                keys.order();
                for (key, value) in entries {
                    let path = format!("{path}.{key:.100}");
                    let found = keys.binary_search_by_key(&&**key, |(key, _)| *key).ok();
                    let kept = found.map(|at| &kept_entries[keys[at].1].1);
                    if kept.is_none() && self.is_ignored(&path, value, keys.len())? {
                        return Err(unknown(path.trim_start_matches('.')));
                    }
                    self.value(&path, value, kept)?;
                }
            }
            _ if self.is_rounded(path, given, kept) => {
                return Err(rounded(given.text));
            }
            _ => {}
        }
        Ok(())
    }

    /// An alias or an omitted default is not written back either, but the type notices another value there.
    fn is_ignored(
        &mut self,
        path: &str,
        value: &Node<'_>,
        neighbours: usize,
    ) -> Result<bool, String> {
        let is_empty = matches!(value.text, "null" | "false" | "0" | "[]" | "{}" | r#""""#);
        if !self.tried.insert((path.into(), is_empty, neighbours)) {
            return Ok(false);
        }
        if self.tried.len() > MAX_TRIALS {
            return Err(format!(
                "over {MAX_TRIALS} fields are not written back: use their primary names, and leave out defaults"
            ));
        }
        let start = value.text.as_ptr().addr() - self.text.as_ptr().addr();
        let mut changed = self.text.to_owned();
        changed.replace_range(start..start + value.text.len(), ODD_VALUE);
        let again = Node::parse(&changed)
            .and_then(|node| leniently(|| (self.rewrite)(&mut *node.source())));
        Ok(again.is_ok_and(|again| is_same(&again.json, self.written) == Ok(true)))
    }

    fn is_rounded(&self, path: &str, given: &Node<'_>, kept: Option<&Node<'_>>) -> bool {
        let Some(wanted) = number(given) else {
            return false;
        };
        // A set reorders its items, and an alias renames its field.
        let may_move = kept.is_none() || path.contains("[]");
        if may_move && self.numbers.binary_search(&wanted).is_ok() {
            return false;
        }
        match kept.zip(kept.and_then(number)) {
            Some((kept, found)) => found != wanted && !is_float(kept.text, &wanted),
            // The number has changed its form, perhaps by way of a float.
            None => {
                let is_integer =
                    given.text.parse::<u64>().is_ok() || given.text.parse::<i64>().is_ok();
                matches!(given.content, Content::Word) && !is_integer && !fits_float(given.text)
            }
        }
    }
}

pub(super) fn unknown(field: &str) -> String {
    format!("`{field}` is unknown: correct its name, or leave it out")
}

pub(super) fn rounded(number: &str) -> String {
    format!(
        "the number {number:.60} would be rounded: write it as a string if its type takes one, or give fewer digits"
    )
}

pub(super) fn fits_float(number: &str) -> bool {
    normal_form(number).is_some_and(|wanted| is_float(number, &wanted))
}

/// Whether `wanted` is a usual way to print the `f64` in `text`.
fn is_float(text: &str, wanted: &str) -> bool {
    text.parse::<f64>().is_ok_and(|float| {
        let forms = [
            format!("{float:e}"),
            format!("{float:.*e}", FLOAT_DIGITS - 1),
        ];
        forms
            .iter()
            .any(|form| normal_form(form).as_deref() == Some(wanted))
    })
}

fn collect_numbers(node: &Node<'_>, numbers: &mut Vec<String>) {
    match &node.content {
        Content::Array(items, _) => items.iter().for_each(|item| collect_numbers(item, numbers)),
        Content::Object(entries) => entries
            .iter()
            .for_each(|(_, value)| collect_numbers(value, numbers)),
        Content::Word | Content::String(_) => numbers.extend(number(node)),
    }
}

/// The normal form of a number, which may be in quotes.
fn number(node: &Node<'_>) -> Option<String> {
    normal_form(node.text.trim_matches('"'))
}

/// Gives equal decimal numbers the same text.
fn normal_form(text: &str) -> Option<String> {
    let (sign, unsigned) = text.split_at(text.starts_with('-').into());
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let shift = whole.len() as f64 - digits.trim_end_matches('0').len() as f64;
    // A float takes an exponent of any length.
    let exponent = exponent.parse::<f64>().ok()? + shift;
    Some(match digits.trim_matches('0') {
        "" => "0".into(),
        significant => format!("{sign}{significant}e{exponent}"),
    })
}
