//! Puts the names of peers into texts.
//!
//! Protocols and errors know only ids. A [`Sentence`] records where they stand, and gets its names where it leaves the library.

use std::{cmp::Ordering, collections::BTreeMap, fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{PeerId, SHORT_LEN};
use crate::compact::VecSet;

/// Returns the replacement for a short id, if its peer is known.
pub type Labeller<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A text that knows where it mentions peers. A converted string mentions none, so a user's text never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sentence {
    pub text: String,
    /// The byte offset of each short id, in ascending order.
    pub id_offsets: Vec<usize>,
}

impl<T: Into<String>> From<T> for Sentence {
    fn from(text: T) -> Self {
        Self {
            text: text.into(),
            id_offsets: Vec::new(),
        }
    }
}

impl Sentence {
    pub fn about(before: &str, peer: PeerId, after: &str) -> Self {
        Self {
            text: format!("{before}{}{after}", peer.short()),
            id_offsets: vec![before.len()],
        }
    }

    /// Reads a text that a type or message holds as a plain string. Only this function searches for ids.
    ///
    /// It leaves out the ids in labels, paths, options and backticks. A user's text elsewhere could pass for an id.
    pub fn decode(text: &str) -> Self {
        let is_id = |&at: &usize| {
            let (before, rest) = text.split_at(at);
            let Some((word, after)) = rest.split_at_checked(SHORT_LEN) else {
                return false;
            };
            let is_option = |word: &str| word.trim_start_matches('`').starts_with("--");
            let is_quoted = || before.matches('`').count() % 2 == 1 && after.contains('`');
            word.bytes().all(|byte| byte.is_ascii_hexdigit())
                && !after.starts_with(|next: char| next.is_alphanumeric() || next == '#')
                && !before.rsplit(' ').nth(1).is_some_and(is_option)
                && !is_quoted()
        };
        let gaps = text.match_indices([' ', '\n', '(', '[']);
        let starts = [0].into_iter().chain(gaps.map(|(at, _)| at + 1));
        Self {
            text: text.into(),
            id_offsets: starts.filter(is_id).collect(),
        }
    }

    /// Joins the two fields of a status.
    pub(crate) fn from_fields(text: &str, id_offsets: &[usize]) -> Self {
        Self {
            text: text.into(),
            id_offsets: id_offsets.to_vec(),
        }
    }

    pub fn then(mut self, next: impl Into<Self>) -> Self {
        let next: Self = next.into();
        let shift = |at: &usize| at.saturating_add(self.text.len());
        self.id_offsets.extend(next.id_offsets.iter().map(shift));
        self.text.push_str(&next.text);
        self
    }

    /// Replaces each short id that has a label.
    pub fn render(&self, label: Labeller<'_>) -> String {
        let mut named = String::new();
        let mut copied = 0;
        for (at, id) in self.ids() {
            if let Some(before) = self.text.get(copied..at)
                && let Some(label) = label(id)
            {
                named.extend([before, label.as_str()]);
                copied = at + id.len();
            }
        }
        named + &self.text[copied..]
    }

    fn ids(&self) -> impl Iterator<Item = (usize, &str)> {
        // The offsets may come from a peer.
        let offsets = self.id_offsets.iter();
        offsets.filter_map(move |&at| Some((at, self.text.get(at..)?.get(..SHORT_LEN)?)))
    }
}

/// The offsets of a [`Sentence`] in a status. All values are equal, because users see only the text.
#[derive(Clone, Debug, Default, Eq, Serialize, Deserialize)]
pub struct IdOffsets(pub Vec<usize>);

impl IdOffsets {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl PartialEq for IdOffsets {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl PartialOrd for IdOffsets {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for IdOffsets {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

/// The names of some peers, by their short ids. Cheap to clone.
#[derive(Clone, Default)]
pub struct PeerNames(Arc<BTreeMap<String, (PeerId, String)>>);

impl PeerNames {
    /// Escapes the name if it has control characters.
    pub fn insert(&mut self, peer: PeerId, name: &str) {
        let name = match name.contains(char::is_control) {
            true => name.escape_debug().to_string(),
            false => name.into(),
        };
        Arc::make_mut(&mut self.0).insert(peer.short(), (peer, name));
    }

    pub fn remove(&mut self, peer: PeerId) {
        Arc::make_mut(&mut self.0).remove(&peer.short());
    }

    pub fn get(&self, peer: PeerId) -> Option<&str> {
        self.0.get(&peer.short()).map(|(_, name)| name.as_str())
    }

    /// Returns `name#id`, or only the short id of an unknown peer.
    pub fn label(&self, peer: PeerId) -> String {
        self.apply(&Sentence::about("", peer, ""))
    }

    /// Returns `name#id` for a known short id. Names need not be unique, so the id stays.
    pub fn label_of(&self, id: &str) -> Option<String> {
        self.0.get(id).map(|(_, name)| format!("{name}#{id}"))
    }

    pub fn apply(&self, sentence: &Sentence) -> String {
        sentence.render(&|id| self.label_of(id))
    }

    /// Ends a finished line with the labels of its peers. The line itself stays, so it may hold a user's text.
    pub fn append_to(&self, line: &str) -> String {
        let mentioned = self.mentioned(&Sentence::decode(line));
        let peers: VecSet<_> = mentioned.into_iter().flatten().collect();
        let labels: Vec<_> = peers.iter().map(|peer| self.label(*peer)).collect();
        match labels.is_empty() {
            true => line.to_owned(),
            false => format!("{line} [{}]", labels.join(", ")),
        }
    }

    /// One item for each short id: its peer, or `None` if the id is unknown.
    pub fn mentioned(&self, sentence: &Sentence) -> Vec<Option<PeerId>> {
        let known = sentence.ids().map(|(_, id)| self.0.get(id));
        known.map(|named| named.map(|(peer, _)| *peer)).collect()
    }
}

impl fmt::Debug for PeerNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} name(s)", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mentions_get_names() {
        let peer = PeerId::from_bytes([0xab; 32]);
        let mut names = PeerNames::default();
        names.insert(peer, "a");
        let mention = Sentence::about(" on ", peer, ": panic at ababababab");
        assert_eq!(
            names.apply(&Sentence::from("`é` ababababab `").then(mention)),
            "`é` ababababab ` on a#ababababab: panic at ababababab"
        );
        assert_eq!(
            names.append_to("ababababab lags"),
            "ababababab lags [a#ababababab]"
        );
    }

    #[test]
    fn wrong_offsets_are_skipped() {
        let sent = Sentence::from_fields("é ababababab", &[1, 3, 3, 0, 9, usize::MAX]);
        let joined = Sentence::from("> ").then(sent);
        assert_eq!(joined.render(&|_| Some("a".into())), "> é a");
    }

    #[test]
    fn plain_text_mentions_only_bare_ids() {
        let mut names = PeerNames::default();
        names.insert(PeerId::from_bytes([0xab; 32]), "zü\n");
        for (text, expected) in [
            ("ID", "zü\\n#ID"),
            ("é ID, ID.1 (ID)", "é zü\\n#ID, zü\\n#ID.1 (zü\\n#ID)"),
            (
                "IDab /data/ID a#ID cdcdcdcdcd",
                "IDab /data/ID a#ID cdcdcdcdcd",
            ),
            ("`job/of ID` on ID", "`job/of ID` on zü\\n#ID"),
            ("run `recover --at ID`", "run `recover --at ID`"),
        ] {
            let [text, expected] =
                [text, expected].map(|template| template.replace("ID", "ababababab"));
            assert_eq!(names.apply(&Sentence::decode(&text)), expected);
            assert_eq!(names.apply(&Sentence::decode(&expected)), expected);
        }
    }
}
