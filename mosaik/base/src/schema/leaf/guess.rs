//! Makes up a value for a field with `#[serde(with = "mosaik::json")]`, so that a trace gets past that field.
//!
//! The text grows at its end, by the fields and variants that the type's errors name. If no text is found, the whole
//! message falls back to JSON. So a change of this search changes schemas.

use std::sync::Mutex;

use serde::de::DeserializeOwned;

use super::{codec::read, log::Outcome, tree::Node};
use crate::{
    compact::VecMap,
    rt,
    schema::reader::{Readable, Wanted},
};

/// The most texts to try.
const MAX_ATTEMPTS: usize = 4096;
/// The most fields and variants of a text, which bounds the recursion.
const MAX_MEMBERS: usize = 128;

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
        attempts_left,
    };
    search.add_value(&Draft::default())
}

fn accepted_text(ty: Readable) -> Option<String> {
    let read = |text: &str| {
        let node = Node::parse(text).or(Err(None))?;
        let result = rt::caught(|| (ty.read)(&mut *node.source())).or(Err(None))?;
        result.map_err(|error| error.wanted())
    };
    let mut search = Search {
        read: &read,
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
    attempts_left: usize,
}

impl Search<'_> {
    /// Completes a draft that ends before a value.
    fn add_value(&mut self, draft: &Draft) -> Option<String> {
        if draft.members.len() > MAX_MEMBERS {
            return None;
        }
        VALUES
            .into_iter()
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
