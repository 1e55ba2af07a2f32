//! Puts the names of peers into texts.
//!
//! Protocols and errors know only ids. So a text gets its names where it leaves the library. Peers of all versions send
//! finished texts, so `bare_ids` is the one reader of the ids in them.

use std::{collections::BTreeMap, fmt, sync::Arc};

use super::{PeerId, SHORT_LEN};

/// The names of some peers, by their short ids. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct PeerNames(Arc<BTreeMap<String, (PeerId, String)>>);

impl PeerNames {
    /// Escapes the name if it has control characters.
    pub(crate) fn insert(&mut self, peer: PeerId, name: &str) {
        let name = match name.contains(char::is_control) {
            true => name.escape_debug().to_string(),
            false => name.into(),
        };
        Arc::make_mut(&mut self.0).insert(peer.short(), (peer, name));
    }

    pub(crate) fn remove(&mut self, peer: PeerId) {
        Arc::make_mut(&mut self.0).remove(&peer.short());
    }

    pub(crate) fn get(&self, peer: PeerId) -> Option<&str> {
        self.0.get(&peer.short()).map(|(_, name)| name.as_str())
    }

    /// Returns `name#id`, or only the short id of an unknown peer.
    pub(crate) fn label(&self, peer: PeerId) -> String {
        self.apply(&peer.short())
    }

    /// Turns each known short id in `text` into `name#id`. Names need not be unique, so the id stays.
    pub(crate) fn apply(&self, text: &str) -> String {
        Self::replace_ids(text, &|id| {
            self.0.get(id).map(|(_, name)| format!("{name}#{id}"))
        })
    }

    /// Replaces each short id in `text` that has a label.
    pub(crate) fn replace_ids(text: &str, label: &dyn Fn(&str) -> Option<String>) -> String {
        let mut named = String::new();
        let mut copied = 0;
        for (at, id) in bare_ids(text) {
            if let Some(label) = label(id) {
                named.extend([&text[copied..at], &label]);
                copied = at + id.len();
            }
        }
        named + &text[copied..]
    }

    /// Writes a text with names.
    pub(crate) fn write(
        &self,
        f: &mut fmt::Formatter<'_>,
        text: &dyn Fn(&mut fmt::Formatter<'_>) -> fmt::Result,
    ) -> fmt::Result {
        struct Text<'a>(&'a dyn Fn(&mut fmt::Formatter<'_>) -> fmt::Result);
        impl fmt::Display for Text<'_> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0(f)
            }
        }
        f.write_str(&self.apply(&Text(text).to_string()))
    }

    /// One item for each short id in `text`: its peer, or `None` if the id is unknown.
    pub(crate) fn mentioned(&self, text: &str) -> Vec<Option<PeerId>> {
        bare_ids(text)
            .map(|(_, id)| self.0.get(id).map(|(peer, _)| *peer))
            .collect()
    }
}

impl fmt::Debug for PeerNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} name(s)", self.0.len())
    }
}

/// The short ids that stand as words, with their offsets. Leaves out the ids in labels, paths, options and backticks.
fn bare_ids(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let starts = text
        .match_indices([' ', '\n', '(', '['])
        .map(|(at, _)| at + 1);
    [0].into_iter().chain(starts).filter_map(move |at| {
        let (id, rest) = text[at..].split_at_checked(SHORT_LEN)?;
        let is_id = id.bytes().all(|it| it.is_ascii_hexdigit())
            && !rest.starts_with(|it: char| it.is_alphanumeric() || it == '#');
        let is_option = || {
            text[..at]
                .rsplit(' ')
                .nth(1)
                .is_some_and(|it| it.trim_start_matches('`').starts_with("--"))
        };
        // Backticks hold a user's name or a command, and neither may change.
        let is_quoted = || text[..at].matches('`').count() % 2 == 1 && rest.contains('`');
        (is_id && !is_option() && !is_quoted()).then_some((at, id))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bare_known_ids_get_names() {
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
            let [text, expected] = [text, expected].map(|it| it.replace("ID", "ababababab"));
            assert_eq!(names.apply(&text), expected);
            assert_eq!(names.apply(&expected), expected);
        }
    }
}
