//! Makes up a value for a field with `#[serde(with = "mosaik::json")]`, so that a trace gets past that field.
//!
//! The text grows at its end, by the fields and variants that the type's errors name. If no text is found, the whole
//! message falls back to JSON. So a change of this search changes schemas.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    sync::Mutex,
};

use serde::de::DeserializeOwned;

use super::{
    codec::read,
    log::Outcome,
    tree::{Node, quoted},
};
use crate::{
    compact::VecMap,
    rt,
    schema::reader::{Names, Readable, Wanted},
};

/// The most texts to try.
const MAX_ATTEMPTS: usize = 4096;
/// The most fields and variants of a text, which bounds the recursion.
const MAX_MEMBERS: usize = 128;
/// The most variants of one value for which a text is sought.
pub(super) const MAX_VARIANTS: usize = 512;

/// Opens an object, to which later steps add fields.
const OBJECT: &str = "{";
const VALUES: [&str; 15] = [
    "null",
    "0",
    r#""""#,
    "false",
    "[]",
    OBJECT,
    "1",
    "[0,0]",
    r#""0""#,
    r#""0x0""#,
    r#""0x0000000000000000000000000000000000000000""#,
    r#""0x0000000000000000000000000000000000000000000000000000000000000000""#,
    r#""00000000-0000-0000-0000-000000000000""#,
    r#""1970-01-01T00:00:00Z""#,
    r#""1970-01-01""#,
];

/// The accepted text for each Rust name.
static FOUND: Mutex<VecMap<&str, String>> = Mutex::new(VecMap::new());

pub(crate) fn guess<T: DeserializeOwned>() -> Option<T> {
    read(&accepted_text(Readable::of::<T>())?).ok()
}

/// The text from which [`guess`] has read the type.
pub(crate) fn guessed(rust_name: &'static str) -> Option<String> {
    rt::lock(&FOUND).get(&rust_name).cloned()
}

/// Searches for a text that `read` accepts, and gives up after that many attempts.
pub(super) fn search(read: &dyn Fn(&str) -> Outcome, attempts_left: usize) -> Option<String> {
    let mut search = Search {
        read,
        values: &VALUES,
        attempts_left,
    };
    search.add_value(&Draft::default())
}

/// Texts that together hold each variant of the enums that a value requires.
#[derive(Default)]
pub(super) struct Variants {
    /// The first text is the one that was found without a demand for any variant.
    pub(super) texts: Vec<String>,
    pub(super) variants: Vec<&'static str>,
    /// Whether one of the searches has found no text.
    pub(super) has_gap: bool,
}

/// Repeats the [`search`] for each variant that the type's errors name. All searches together try at most `budget` texts.
pub(super) fn search_variants(
    read: &dyn Fn(&str) -> Outcome,
    attempts: usize,
    budget: &Cell<usize>,
) -> Variants {
    // Inside serde's buffer, a tag also takes the number of a variant. Only a string makes it name the variants.
    // Likewise a struct also takes an array, which shows no names.
    let mut values = VALUES;
    values.sort_by_key(|value| (*value != r#""""#, value.starts_with('[')));
    let mut found = Variants::default();
    let mut known: Vec<Names> = Vec::new();
    // Each search is restricted to one variant of each enum on the way to the newest one.
    let mut restrictions = VecDeque::from([Vec::<(Names, usize)>::new()]);
    while let Some(chosen) = restrictions.pop_front() {
        let met = RefCell::new(Vec::new());
        let restricted = |text: &str| {
            budget.update(|left| left - 1);
            let outcome = read(text);
            let Err(Some(Wanted::Variant(names))) = outcome else {
                return outcome;
            };
            met.borrow_mut().push(names);
            match chosen.iter().find(|(of, _)| *of == names) {
                // Inside a recursive variant, another variant must end the recursion.
                Some(&(_, index)) if !text.contains(&quoted(names[index])) => {
                    Err(Some(Wanted::Variant(&names[index..=index])))
                }
                _ => outcome,
            }
        };
        let mut search = Search {
            read: &restricted,
            values: &values,
            attempts_left: attempts.min(budget.get()),
        };
        match search.add_value(&Draft::default()) {
            Some(text) => found.texts.push(text),
            None => found.has_gap = true,
        }
        for names in met.into_inner() {
            if !known.contains(&names) && found.variants.len() + names.len() <= MAX_VARIANTS {
                known.push(names);
                found.variants.extend(names);
                let with_variant = |index| [&chosen[..], &[(names, index)]].concat();
                restrictions.extend((0..names.len()).map(with_variant));
            }
        }
    }
    found
}

fn accepted_text(ty: Readable) -> Option<String> {
    let read = |text: &str| {
        let node = Node::parse(text).or(Err(None))?;
        let result = rt::caught(|| (ty.read)(&mut *node.source())).or(Err(None))?;
        result.map_err(|error| error.wanted())
    };
    let mut search = Search {
        read: &read,
        values: &VALUES,
        attempts_left: MAX_ATTEMPTS,
    };
    let empty = Draft::default();
    // Two types can have one name, so a known text is tried again.
    let known = guessed(ty.rust_name).and_then(|text| search.attempt(&empty, &text, false));
    let text = known.or_else(|| search.add_value(&empty))?;
    rt::lock(&FOUND).insert(ty.rust_name, text.clone());
    Some(text)
}

/// The start of a text.
#[derive(Default)]
struct Draft {
    text: String,
    open_objects: usize,
    /// The names of the fields and variants so far.
    members: Vec<&'static str>,
}

impl Draft {
    fn with_value(&self, value: &str) -> Self {
        Self {
            text: format!("{}{value}", self.text),
            open_objects: self.open_objects + usize::from(value == OBJECT),
            members: self.members.clone(),
        }
    }

    fn closing(&self, objects: usize) -> Self {
        Self {
            open_objects: self.open_objects - objects,
            ..self.with_value(&"}".repeat(objects))
        }
    }

    fn with_key(mut self, name: &'static str) -> Self {
        let comma = if self.text.ends_with(OBJECT) { "" } else { "," };
        self.members.push(name);
        self.with_value(&format!("{comma}{name:?}:"))
    }
}

struct Search<'a> {
    read: &'a dyn Fn(&str) -> Outcome,
    /// The values to try, in this order.
    values: &'a [&'a str],
    attempts_left: usize,
}

impl Search<'_> {
    /// Completes a draft that ends before a value.
    fn add_value(&mut self, draft: &Draft) -> Option<String> {
        if draft.members.len() > MAX_MEMBERS {
            return None;
        }
        self.values
            .iter()
            .find_map(|value| self.attempt(draft, value, true))
    }

    fn attempt(&mut self, before: &Draft, value: &str, may_be_replaced: bool) -> Option<String> {
        self.attempts_left = self.attempts_left.checked_sub(1)?;
        let draft = before.with_value(value);
        let text = draft.closing(draft.open_objects).text;
        let Err(wanted) = (self.read)(&text) else {
            return Some(text);
        };
        match wanted? {
            Wanted::Field(name) => {
                // If the innermost object has just got that field, an outer object lacks it.
                let first = usize::from(draft.members.last() == Some(&name));
                (first..draft.open_objects)
                    .find_map(|closed| self.add_value(&draft.closing(closed).with_key(name)))
            }
            Wanted::Variant(names) if may_be_replaced => names.iter().find_map(|name| {
                self.attempt(before, &format!("{name:?}"), false)
                    .or_else(|| self.add_value(&before.with_value(OBJECT).with_key(name)))
            }),
            Wanted::Variant(_) => None,
        }
    }
}
