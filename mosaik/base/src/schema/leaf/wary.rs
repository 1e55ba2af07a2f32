//! Like [`exact`](super::exact), for a type that may lack `Serialize`.
//!
//! The source refuses what the type skips or rounds in its sight. For each value that serde buffers, a trial shows
//! whether the type looks at that value, and which kind of number it expects.

use std::{borrow::Cow, cell::RefCell};

use super::{
    codec::text_of,
    log::locate,
    numbers::{fits_f32, fits_f64, normal_form, rounded},
    source::Mode,
    tree::{Content, Node, quoted},
    trials::{ODD_VALUE, Outcome, Subject, Trials, unknown},
};
use crate::{
    compact::Order as _,
    error_text::ErrorText,
    schema::reader::{Read, ReadError, Source},
};

const REMEDY: &str = "send less at once, or declare the consumer's type with `#[mosaik::stream]`";
/// The type that a `serde_json::Value` expects, in its own words.
const ANY_VALUE: &str = "any valid JSON value";
/// The most items of a tuple in serde.
const MAX_TUPLE: usize = 16;
/// The most objects at one depth whose fields are tried all at once. Such trials are never shared.
const MAX_LARGE_OBJECTS: usize = 16;

/// Fails if the type rejects a message that consists of one leaf, ignores a field, or changes a number.
pub(crate) fn check_read_message(bytes: &[u8], read: Read<()>) -> Result<(), ErrorText> {
    let text = text_of(bytes)?;
    let given = Node::parse(text)?;
    let buffered = RefCell::default();
    let rejection = |source: &mut dyn Source<'_>| read(source).err().map(ReadError::into_text);
    if let Some(error) = rejection(&mut *given.source_in(Mode::Wary(&buffered))) {
        return Err(locate(text, error, &rejection));
    }
    let mut buffered = buffered.into_inner();
    if buffered.is_empty() {
        return Ok(());
    }
    buffered.order();
    let accepts = |source: &mut dyn Source<'_>| read(source).is_ok();
    let trials = Trials::new(&given, &accepts, REMEDY);
    let mut check = Check {
        trials,
        buffered,
        large_bytes: text.len() / MAX_LARGE_OBJECTS,
    };
    check.item("", &given, 0)
}

type Entry<'t> = (Cow<'t, str>, Node<'t>);

struct Check<'t> {
    trials: Trials<'t>,
    /// The sorted addresses of the values that serde has buffered.
    buffered: Vec<usize>,
    /// The length from which the fields of an object are tried all at once.
    large_bytes: usize,
}

impl<'t> Check<'t> {
    /// Checks a value without a name.
    fn item(&mut self, path: &str, given: &'t Node<'t>, position: usize) -> Result<(), ErrorText> {
        let is_container = matches!(given.content, Content::Array(..) | Content::Object(_));
        if !self.is_buffered(given) || !(is_container || may_be_rounded(given)) {
            return self.members(path, given);
        }
        let outcome = self.spoil(path, given, position)?;
        self.buffered_value(path, given, &outcome)
    }

    fn field(&mut self, path: &str, given: &'t Node<'t>) -> Result<(), ErrorText> {
        if !self.is_buffered(given) {
            return self.members(path, given);
        }
        let outcome = self.spoil(path, given, 0)?;
        // A flattened `Option` and an `untagged` enum hide the error of a field, which then adds to the count.
        if outcome.is_accepted && outcome.rejections.all.len() <= self.trials.hidden_errors().len()
        {
            return Err(unknown(path).into());
        }
        if outcome.is_accepted && self.involves_passed_variant(&outcome) {
            return Err(undecided(path, "dropped").into());
        }
        self.buffered_value(path, given, &outcome)
    }

    fn buffered_value(
        &mut self,
        path: &str,
        given: &'t Node<'t>,
        outcome: &Outcome,
    ) -> Result<(), ErrorText> {
        // A `Value` keeps all that the buffer holds, and the source has checked the numbers of the buffer.
        if expects_any_value(outcome) {
            return Ok(());
        }
        if !may_be_rounded(given) {
            return self.members(path, given);
        }
        let expected = &outcome.rejections.expected;
        if is_rounded(given.text, expected) {
            return Err(rounded(given.text).into());
        }
        // The first type that takes the number may belong to a variant that has failed elsewhere.
        let any_rounds = expected.chunks(1).any(|name| is_rounded(given.text, name));
        if any_rounds && self.involves_passed_variant(outcome) {
            return Err(undecided(path, "rounded").into());
        }
        Ok(())
    }

    /// Whether a variant that the type does not choose may have seen the spoiled value, and so has failed in another way.
    fn involves_passed_variant(&self, outcome: &Outcome) -> bool {
        let mut errors = outcome.rejections.all.iter();
        let mut hidden = self.trials.hidden_errors().iter();
        !hidden.all(|before| errors.any(|error| error == before))
    }

    fn members(&mut self, path: &str, given: &'t Node<'t>) -> Result<(), ErrorText> {
        match &given.content {
            Content::Array(items, _) => {
                let path = format!("{path}[]");
                let may_be_tuple = items.len() <= MAX_TUPLE;
                for (index, item) in items.iter().enumerate() {
                    let position = if may_be_tuple { index } else { 0 };
                    self.item(&path, item, position)?;
                }
            }
            Content::Object(entries) => {
                let keeps_buffered = self.keeps_buffered_fields(given, entries)?;
                self.trials.enter(path, given);
                for (field, value) in entries {
                    if !(keeps_buffered && self.is_buffered(value)) {
                        self.field(&format!("{path}.{field:.100}"), value)?;
                    }
                }
                self.trials.leave();
            }
            Content::Word | Content::String(_) => {}
        }
        Ok(())
    }

    fn is_buffered(&self, value: &Node<'_>) -> bool {
        self.buffered.binary_search(&value.address()).is_ok()
    }

    fn spoil(
        &mut self,
        path: &str,
        value: &Node<'_>,
        position: usize,
    ) -> Result<Outcome, ErrorText> {
        let subject = Subject::Buffered { position };
        self.trials
            .run(path, subject, &|trials| trials.spoil(value))
    }

    /// Whether two trials show that each buffered field of a large object ends in a `Value`, as under `flatten`.
    fn keeps_buffered_fields(
        &mut self,
        object: &Node<'_>,
        entries: &[Entry<'_>],
    ) -> Result<bool, ErrorText> {
        const NEW_FIELD: &str = r#"{"\u0000":"#;
        let buffered = entries.iter().filter(|(_, value)| self.is_buffered(value));
        if buffered.count() <= 2 || object.text.len() < self.large_bytes {
            return Ok(false);
        }
        let mut other = format!("{NEW_FIELD}0");
        for (field, value) in entries {
            let text = match self.is_buffered(value) {
                true => ODD_VALUE,
                false => value.text,
            };
            other += &format!(",{}:{text}", quoted(field));
        }
        other.push('}');
        let (text, start) = self.trials.replace(object, &other);
        // The odd values may nest too deeply.
        let Ok(changed) = Node::parse(&text) else {
            return Ok(false);
        };
        // A field with a narrower type than `Value` rejects its odd value.
        self.trials.count_trial()?;
        let plain = self.trials.read(&changed, Mode::Plain);
        if !plain.is_accepted || !plain.rejections.all.is_empty() {
            return Ok(false);
        }
        // If a `Value` takes even the new field, the type ignores no field.
        self.trials.count_trial()?;
        let mode = Mode::spoiling(text.as_ptr().addr() + start + NEW_FIELD.len());
        Ok(expects_any_value(&self.trials.read(&changed, mode)))
    }
}

fn undecided(path: &str, fate: &str) -> String {
    let subject = match path.trim_start_matches('.') {
        "" => "the value".into(),
        field => format!("`{field}`"),
    };
    format!(
        "{subject} may be {fate} by an `untagged` enum: declare the consumer's type with `#[mosaik::stream]`"
    )
}

fn expects_any_value(outcome: &Outcome) -> bool {
    outcome.rejections.expected == [ANY_VALUE]
}

fn may_be_rounded(value: &Node<'_>) -> bool {
    matches!(value.content, Content::Word)
        && normal_form(value.text).is_some()
        && !fits_f32(value.text)
}

/// The variants of an `untagged` enum reject the newtype in their order, and the first that can takes the number.
fn is_rounded(number: &str, expected: &[String]) -> bool {
    for name in expected {
        match name.as_str() {
            "f32" => return true,
            "f64" => return !fits_f64(number),
            "u32" if number.parse::<u32>().is_ok() => break,
            "i32" if number.parse::<i32>().is_ok() => break,
            "u64" | "usize" if number.parse::<u64>().is_ok() => break,
            "i64" | "isize" if number.parse::<i64>().is_ok() => break,
            _ => {}
        }
    }
    false
}
