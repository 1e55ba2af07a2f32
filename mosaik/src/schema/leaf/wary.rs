//! Like [`exact`](super::exact), for a type that may lack `Serialize`.
//!
//! The source refuses what the type skips or rounds in its sight. For each value that serde buffers, a trial shows
//! whether the type looks at that value, and which kind of number it expects.

use std::cell::RefCell;

use super::{
    codec::text_of,
    numbers::{fits_f32, fits_f64, normal_form, rounded},
    source::Mode,
    strict::leniently,
    tree::{Content, Node},
    trials::{ODD_VALUE, Trials, unknown},
};
use crate::{
    compact::Order as _,
    schema::reader::{ODD_TEXT, Read, Rejections},
};

/// Fails if the type rejects a datum that consists of one leaf, ignores a field, or changes a number.
pub(crate) fn check_read_datum(bytes: &[u8], read: Read<()>) -> Result<(), String> {
    let text = text_of(bytes)?;
    let given = Node::parse(text)?;
    let buffered = RefCell::default();
    let (result, rejections) =
        Rejections::during(|| read(&mut *given.source_in(Mode::Wary(&buffered))));
    result.map_err(|error| error.into_text())?;
    let mut buffered = buffered.into_inner();
    if buffered.is_empty() {
        return Ok(());
    }
    buffered.order();
    let mut check = Check {
        read,
        trials: Trials::new(text),
        buffered,
        hides_errors: rejections.has_any,
    };
    leniently(|| check.value("", &given))
}

struct Check<'t> {
    read: Read<()>,
    trials: Trials<'t>,
    /// The sorted addresses of the values that serde has buffered.
    buffered: Vec<usize>,
    /// Whether the type has got over an error in the given text, as an `untagged` enum does.
    hides_errors: bool,
}

impl Check<'_> {
    fn value(&mut self, path: &str, given: &Node<'_>) -> Result<(), String> {
        match &given.content {
            Content::Array(items, _) => {
                let path = format!("{path}[]");
                for item in items {
                    self.value(&path, item)?;
                }
            }
            Content::Object(entries) => {
                for (field, value) in entries {
                    let path = format!("{path}.{field:.100}");
                    if self.is_buffered(value) && self.is_ignored(&path, value, entries.len())? {
                        return Err(unknown(&path));
                    }
                    self.value(&path, value)?;
                }
            }
            Content::Word if self.is_buffered(given) && self.is_rounded(path, given)? => {
                return Err(rounded(given.text));
            }
            Content::Word | Content::String(_) => {}
        }
        Ok(())
    }

    fn is_buffered(&self, value: &Node<'_>) -> bool {
        self.buffered.binary_search(&value.address()).is_ok()
    }

    fn is_ignored(
        &mut self,
        path: &str,
        value: &Node<'_>,
        neighbours: usize,
    ) -> Result<bool, String> {
        let similarity = (path.into(), neighbours, 0);
        let Some(trial) = self.trials.replace(value, ODD_VALUE, similarity)? else {
            return Ok(false);
        };
        let Ok(changed) = Node::parse(&trial.text) else {
            return Err(format!("`{path}` nests too deeply for a check"));
        };
        let innermost = trial.start + ODD_VALUE.rfind('[').unwrap_or_default();
        let mode = Mode::Spoiling(trial.text.as_ptr().addr() + innermost);
        let (result, rejections) =
            Rejections::during(|| (self.read)(&mut *changed.source_in(mode)));
        // A flattened `Option` hides the error of its field. Among other hidden errors, an error proves nothing,
        // because it may come from a variant that is not chosen.
        Ok(result.is_ok() && (self.hides_errors || !rejections.has_any))
    }

    fn is_rounded(&mut self, path: &str, word: &Node<'_>) -> Result<bool, String> {
        let number = word.text;
        if normal_form(number).is_none() || fits_f32(number) {
            return Ok(false);
        }
        let similarity = (path.into(), fits_f64(number).into(), 1);
        let odd = serde_json::Value::from(ODD_TEXT).to_string();
        let Some(trial) = self.trials.replace(word, &odd, similarity)? else {
            return Ok(false);
        };
        let changed = Node::parse(&trial.text)?;
        let (_, rejections) = Rejections::during(|| (self.read)(&mut *changed.source()));
        // The variants of an `untagged` enum reject the string in their order, and the first that can takes the number.
        for expected in &rejections.expected {
            match expected.as_str() {
                "f32" => return Ok(true),
                "f64" => return Ok(!fits_f64(number)),
                "u32" if number.parse::<u32>().is_ok() => break,
                "i32" if number.parse::<i32>().is_ok() => break,
                "u64" | "usize" if number.parse::<u64>().is_ok() => break,
                "i64" | "isize" if number.parse::<i64>().is_ok() => break,
                _ => {}
            }
        }
        Ok(false)
    }
}
