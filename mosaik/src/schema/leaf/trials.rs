//! Changes one value of a text at a time, to learn what a type does with that value.

use super::tree::Node;
use crate::compact::VecSet;

/// A value that a field rejects or keeps, unless the type ignores that field.
pub(super) const ODD_VALUE: &str = r#"[{"\u0000":[]},-0.5]"#;
/// The bytes that trials read before similar values share a trial: 256 KiB. Each trial reads the whole text.
const SEPARATE_BYTES: usize = 256 * 1024;
/// The most trials after that.
const MAX_SHARED: usize = 256;

/// The path of a value, and two numbers that describe the value and its surroundings.
pub(super) type Similarity = (String, usize, usize);

pub(super) struct Trials<'t> {
    text: &'t str,
    read_bytes: usize,
    shared: VecSet<Similarity>,
}

/// A text with one other value.
pub(super) struct Trial {
    pub(super) text: String,
    /// The offset of that value.
    pub(super) start: usize,
}

impl<'t> Trials<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Self {
            text,
            read_bytes: 0,
            shared: VecSet::new(),
        }
    }

    /// Puts `other` in the place of `value`. Returns `None` if an earlier trial stands for this trial.
    pub(super) fn replace(
        &mut self,
        value: &Node<'_>,
        other: &str,
        similarity: Similarity,
    ) -> Result<Option<Trial>, String> {
        // Items of an array may be different variants, so they share a trial only if the text is too large.
        if self.read_bytes >= SEPARATE_BYTES && !self.shared.insert(similarity) {
            return Ok(None);
        }
        if self.shared.len() > MAX_SHARED {
            return Err(format!(
                "over {MAX_SHARED} fields need a check: use their primary names, leave out defaults, or send less at once"
            ));
        }
        self.read_bytes += self.text.len();
        let start = value.address() - self.text.as_ptr().addr();
        let mut text = self.text.to_owned();
        text.replace_range(start..start + value.text.len(), other);
        Ok(Some(Trial { text, start }))
    }
}

pub(super) fn unknown(path: &str) -> String {
    let field = path.trim_start_matches('.');
    format!("`{field}` is unknown: correct its name, or leave it out")
}
