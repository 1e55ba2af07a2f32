//! Changes one value of a text at a time, to learn what a type does with that value.

use std::{cell::OnceCell, collections::BTreeMap};

use super::{
    source::Mode,
    strict::leniently,
    tree::{Content, Node},
};
use crate::{
    error_text::{ErrorText, error_text},
    schema::reader::{Rejections, Source},
};

/// A value that a field rejects or keeps, unless the type ignores that field.
pub(super) const ODD_VALUE: &str = r#"[{"\u0000":[]},-0.5]"#;
/// The bytes that trials read before similar values share a trial: 256 KiB. Each trial reads the whole text.
const SEPARATE_BYTES: usize = 256 * 1024;
/// The most bytes that all trials of a text read: 64 MiB. The trials block a thread of the runtime.
const MAX_BYTES: usize = 64 * 1024 * 1024;

/// Reads a value, and returns whether the type has accepted it.
pub(super) type Accepts<'t> = &'t dyn Fn(&mut dyn Source<'_>) -> bool;

pub(super) struct Trials<'t> {
    given: &'t Node<'t>,
    accepts: Accepts<'t>,
    read_bytes: usize,
    hidden_errors: OnceCell<Vec<String>>,
    /// The objects around the current value, outermost first.
    open: Vec<Object<'t>>,
    /// The number of each variant, by the number of a broader variant and the text that narrows it.
    variants: BTreeMap<(usize, String), usize>,
    shared: BTreeMap<Similarity, Outcome>,
}

struct Object<'t> {
    path: String,
    node: &'t Node<'t>,
    /// The number that stands for the keys and tags of this object and of the objects around it.
    variant: Option<usize>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Similarity {
    variant: usize,
    path: String,
    subject: Subject,
}

/// The value that a trial changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// A field that the type does not write back.
    Unwritten { is_empty: bool, written: usize },
    /// A string that may select a variant.
    Tag,
}

#[derive(Clone, Default)]
pub(super) struct Outcome {
    pub(super) is_accepted: bool,
    pub(super) rejections: Rejections,
}

impl<'t> Trials<'t> {
    pub(super) fn new(given: &'t Node<'t>, accepts: Accepts<'t>) -> Self {
        Self {
            given,
            accepts,
            read_bytes: 0,
            hidden_errors: OnceCell::new(),
            open: Vec::new(),
            variants: BTreeMap::new(),
            shared: BTreeMap::new(),
        }
    }

    /// Until [`leave`](Self::leave), values share a trial only within the variant of this object.
    pub(super) fn enter(&mut self, path: &str, node: &'t Node<'t>) {
        self.open.push(Object {
            path: path.into(),
            node,
            variant: None,
        });
    }

    pub(super) fn leave(&mut self) {
        self.open.pop();
    }

    /// The errors that the type gets over in the given text, as an `untagged` enum does for each variant that it passes.
    pub(super) fn hidden_errors(&self) -> &[String] {
        self.hidden_errors
            .get_or_init(|| self.read(self.given, Mode::Plain).rejections.all)
    }

    /// Runs `trial`, unless an earlier trial stands for it.
    pub(super) fn run(
        &mut self,
        path: &str,
        subject: Subject,
        trial: &dyn Fn(&Self) -> Outcome,
    ) -> Result<Outcome, ErrorText> {
        // Variants of an `untagged` enum may have the same keys. Without a hidden error, each value has the first variant.
        if self.read_bytes < SEPARATE_BYTES || !self.hidden_errors().is_empty() {
            self.count_trial()?;
            return Ok(trial(self));
        }
        let similarity = Similarity {
            variant: self.variant()?,
            path: path.into(),
            subject,
        };
        self.run_once(similarity, trial)
    }

    fn run_once(
        &mut self,
        similarity: Similarity,
        trial: &dyn Fn(&Self) -> Outcome,
    ) -> Result<Outcome, ErrorText> {
        if let Some(outcome) = self.shared.get(&similarity) {
            return Ok(outcome.clone());
        }
        self.count_trial()?;
        let outcome = trial(self);
        self.shared.insert(similarity, outcome.clone());
        Ok(outcome)
    }

    /// Fails if another trial would exceed [`MAX_BYTES`].
    pub(super) fn count_trial(&mut self) -> Result<(), ErrorText> {
        self.read_bytes += self.given.text.len();
        match self.read_bytes <= MAX_BYTES {
            true => Ok(()),
            false => Err(error_text!(
                "too many fields need a check for a text of this size: use the primary names of fields, leave out \
                 defaults, or send less at once"
            )),
        }
    }

    /// The variant of the innermost object. Tags take trials to find, so this happens only on demand.
    fn variant(&mut self) -> Result<usize, ErrorText> {
        let mut variant = 0;
        for depth in 0..self.open.len() {
            variant = match self.open[depth].variant {
                Some(known) => known,
                None => self.variant_at(depth, variant)?,
            };
            self.open[depth].variant = Some(variant);
        }
        Ok(variant)
    }

    fn variant_at(&mut self, depth: usize, outer: usize) -> Result<usize, ErrorText> {
        let node = self.open[depth].node;
        let Content::Object(entries) = &node.content else {
            return Ok(outer);
        };
        let keys: Vec<&str> = entries.iter().map(|(key, _)| &**key).collect();
        let mut variant = self.narrow(outer, format!("{}{keys:?}", self.open[depth].path));
        for (key, value) in entries {
            let Content::String(text) = &value.content else {
                continue;
            };
            let similarity = Similarity {
                variant,
                path: key.to_string(),
                subject: Subject::Tag,
            };
            let outcome = self.run_once(similarity, &|trials| trials.spoil(value))?;
            let expected = &outcome.rejections.expected;
            if expected.iter().any(|name| is_tag(name)) {
                variant = self.narrow(variant, format!("{key:?}:{text}"));
            }
        }
        Ok(variant)
    }

    fn narrow(&mut self, variant: usize, detail: String) -> usize {
        let next = self.variants.len() + 1;
        *self.variants.entry((variant, detail)).or_insert(next)
    }

    /// Reads the given text with a newtype in the place of `value`.
    pub(super) fn spoil(&self, value: &Node<'_>) -> Outcome {
        self.read(self.given, Mode::spoiling(value.address()))
    }

    pub(super) fn read<'de>(&self, node: &'de Node<'de>, mode: Mode<'de>) -> Outcome {
        let (is_accepted, rejections) =
            leniently(|| Rejections::during(|| (self.accepts)(&mut *node.source_in(mode))));
        Outcome {
            is_accepted,
            rejections,
        }
    }

    /// Returns the given text with `other` in the place of `value`, and the offset of `other`.
    pub(super) fn replace(&self, value: &Node<'_>, other: &str) -> (String, usize) {
        let start = value.address() - self.given.address();
        let mut text = self.given.text.to_owned();
        text.replace_range(start..start + value.text.len(), other);
        (text, start)
    }
}

/// Whether derived code may expect this type for a tag.
fn is_tag(expected: &str) -> bool {
    // serde's buffer says "string or map" for the tag of `content`, but also for any other enum.
    matches!(expected, "variant identifier" | "string or map") || expected.ends_with("::__Field")
}

pub(super) fn unknown(path: &str) -> String {
    let field = path.trim_start_matches('.');
    format!("`{field}` is unknown: correct its name, or leave it out")
}
