//! Stores the deletions of keys, and whether the balancing is paused, among the directory's rival generations.
//!
//! Each of these notes is an entry of [`Directory::rivals`], whose text is normally a key. The text of a
//! note begins with a control character, which no key can have. The note of a deletion is stored under
//! the deleted generation, and holds the key and the encoded [`Deletion`], with one character for each
//! byte. It counts only once that generation has a tombstone. The note on the balancing is stored under
//! generation zero.
//!
//! The encoding must stay as it is, byte for byte, because stored logs, snapshots and backups hold it, and
//! the layout of [`Directory`] is frozen. Do not imitate it for new data. A state of the library grows by
//! an annex at a higher format level, as that of a topic does in
//! `topics/state/annex.rs`.

use mosaik_base::{compact::Order as _, wire};
use serde::{Deserialize, Serialize};

use super::directory::{Change, Directory, Generation};

/// Begins each note, and follows its key. No key has a control character.
const MARK: char = '\0';
/// The place of the note on the balancing. Generations are random, so none has this value.
const BALANCING: Generation = 0;
const PAUSED: &str = "\0paused";
const RESUMED: &str = "\0";
/// The most bytes of positions that one deletion records: 1 MiB.
const MAX_ENDS: usize = 1 << 20;
/// Beyond this size of all notes, the oldest deletions lose their positions: 16 MiB.
const MAX_NOTES: usize = 16 << 20;

/// The record of one deletion. A later version may append fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deletion {
    /// In milliseconds since 1970.
    pub(crate) time: u64,
    /// Whether the key was deleted without a look at its state.
    pub(crate) is_forced: bool,
    pub(crate) has_export: bool,
    /// The final positions of the key's links, in the encoding of the outboxes. Empty if they are unknown.
    pub(crate) ends: Vec<u8>,
}

impl Deletion {
    /// The change that stores this note. The step that deletes a generation removes its earlier notes.
    pub(crate) fn noted(mut self, key: &str, generation: Generation) -> Change {
        if self.ends.len() > MAX_ENDS {
            self.ends.clear();
        }
        let bytes = wire::encode(&self).expect("postcard can encode numbers and bytes");
        let mut text = format!("{MARK}{key}{MARK}");
        text.extend(bytes.into_iter().map(char::from));
        Change::Rival(text, generation)
    }

    fn decode(text: &str) -> Option<Self> {
        let bytes = text.chars().map(|letter| u8::try_from(letter).ok());
        let bytes: Vec<u8> = bytes.collect::<Option<_>>()?;
        Some(wire::decode_first(&bytes).ok()?.0)
    }
}

/// The change that pauses or resumes the balancing.
pub(crate) fn set_balancing(is_on: bool) -> Change {
    let text = if is_on { RESUMED } else { PAUSED };
    Change::Rival(text.into(), BALANCING)
}

impl Directory {
    pub(crate) fn is_balancing(&self) -> bool {
        self.rivals
            .get(&BALANCING)
            .is_none_or(|text| text != PAUSED)
    }

    /// The record of a generation's deletion. `None` if the generation has no tombstone, or no readable note.
    pub(super) fn deletion_of(&self, generation: Generation) -> Option<Deletion> {
        let (_, text) = self.deletion_note(generation)?;
        Deletion::decode(text)
    }

    /// The final positions of each orderly deletion of a key, as far as they are known.
    pub(crate) fn final_ends(&self, key: &str) -> Vec<Vec<u8>> {
        let notes = self.deletion_notes().filter(|(_, of, _)| *of == key);
        let deletions = notes.filter_map(|(.., text)| Deletion::decode(text));
        let ends = deletions.map(|deletion| deletion.ends);
        ends.filter(|ends| !ends.is_empty()).collect()
    }

    /// Whether this version has deleted a history of the key.
    pub(crate) fn has_deleted(&self, key: &str) -> bool {
        self.deletion_notes().any(|(_, of, _)| of == key)
    }

    /// If the notes are too large, returns the changes that drop the oldest positions.
    pub(crate) fn trimming(&self) -> Vec<Change> {
        self.trimming_to(MAX_NOTES)
    }

    fn trimming_to(&self, limit: usize) -> Vec<Change> {
        let mut size: usize = self.rivals.values().map(String::len).sum();
        if size <= limit {
            return Vec::new();
        }
        let notes = self.deletion_notes();
        let mut deletions: Vec<_> = notes
            .filter_map(|(generation, key, text)| Some((generation, key, Deletion::decode(text)?)))
            .filter(|(.., deletion)| !deletion.ends.is_empty())
            .collect();
        deletions.order_by_key(|(.., deletion)| deletion.time);
        let mut changes = Vec::new();
        for (generation, key, mut deletion) in deletions {
            if size <= limit {
                break;
            }
            size = size.saturating_sub(std::mem::take(&mut deletion.ends).len());
            changes.push(deletion.noted(key, generation));
        }
        changes
    }

    /// The generation, the key and the encoded note of each deletion.
    fn deletion_notes(&self) -> impl Iterator<Item = (Generation, &str, &str)> {
        self.rivals.keys().filter_map(|generation| {
            let (key, text) = self.deletion_note(*generation)?;
            Some((*generation, key, text))
        })
    }

    fn deletion_note(&self, generation: Generation) -> Option<(&str, &str)> {
        let note = self.rivals.get(&generation)?.strip_prefix(MARK)?;
        if !self.tombstones.contains(&generation) {
            return None;
        }
        note.split_once(MARK)
    }
}

#[cfg(test)]
mod tests;
