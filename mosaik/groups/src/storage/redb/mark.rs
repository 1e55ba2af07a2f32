//! The commit mark: the sequence number of a durable commit, stored outside the database.
//!
//! The mark is written after each commit and before its acknowledgement, but synced only from time
//! to time. It therefore covers every acknowledged commit after the death of a process, and all but
//! the last commits after a power cut.
//!
//! Unsynced writes reuse one of two slots, and the slots change only after a sync. So a power cut
//! tears at most one slot. The valid slot with the highest sequence number wins.

use std::{
    io,
    path::{Path, PathBuf},
};

use mosaik_base::rt::fs::{self, File};

use crate::storage::error::OpenError;

/// The format of the file.
const FORMAT: u64 = 1;
/// The format that versions 0.1.2 to 0.1.5 have written while founding was forbidden. Only the number differs, and
/// a separate [marker](super::aside::MARKER) holds the ban.
const NO_FOUNDING_FORMAT: u64 = 2;
/// Byte offsets of the slots, far enough apart to lie in separate sectors.
const SLOTS: [u64; 2] = [0, 4096];
const SLOT_LEN: usize = 40;

#[derive(Debug)]
pub(super) struct CommitMark {
    path: PathBuf,
    file: File,
    /// The id of the database that the mark belongs to.
    id: u64,
    sequence: u64,
    /// The slot that is written next.
    next: usize,
    /// Whether the slot `next` was written since the last sync.
    is_unsynced: bool,
}

impl CommitMark {
    /// Creates the mark file for a database that has not acknowledged any write.
    pub(super) fn create(dir: &Path, path: &Path, id: u64) -> io::Result<()> {
        store(dir, path, &encode(FORMAT, id, 0))
    }

    pub(super) fn open(path: &Path) -> Result<Self, OpenError> {
        let file = File::open(path).map_err(|error| OpenError::io(path, &error))?;
        let mut best = None;
        let mut other_format = None;
        for (n, at) in SLOTS.into_iter().enumerate() {
            let mut bytes = [0; SLOT_LEN];
            match file.read_at(at, &mut bytes) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => continue,
                Err(error) => return Err(OpenError::io(path, &error)),
            }
            let Some((format, id, sequence)) = decode(&bytes) else {
                continue;
            };
            if ![FORMAT, NO_FOUNDING_FORMAT].contains(&format) {
                other_format = Some(format);
            } else if best.is_none_or(|(_, _, held)| held < sequence) {
                best = Some((n, id, sequence));
            }
        }
        if let Some(found) = other_format {
            return Err(OpenError::Format {
                path: path.into(),
                found,
                supported: NO_FOUNDING_FORMAT,
            });
        }
        let (slot, id, sequence) =
            best.ok_or_else(|| OpenError::damaged(path, "no slot has a valid checksum"))?;
        Ok(Self {
            path: path.into(),
            file,
            id,
            sequence,
            next: 1 - slot,
            is_unsynced: false,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The id of the database that the mark belongs to.
    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// The sequence number of a durable commit, or zero if no write was acknowledged.
    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Records that commit `sequence` is durable, without a sync.
    pub(super) fn write(&mut self, sequence: u64) -> io::Result<()> {
        if sequence > self.sequence {
            let slot = encode(FORMAT, self.id, sequence);
            self.file.write_at(SLOTS[self.next], &slot)?;
            self.sequence = sequence;
            self.is_unsynced = true;
        }
        Ok(())
    }

    /// Makes the last write durable.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        if self.is_unsynced {
            self.file.sync_data()?;
            self.next = 1 - self.next;
            self.is_unsynced = false;
        }
        Ok(())
    }
}

/// Atomically writes a file with `slot` in both places.
fn store(dir: &Path, path: &Path, slot: &[u8; SLOT_LEN]) -> io::Result<()> {
    let mut bytes = vec![0; 4096 + SLOT_LEN];
    for at in SLOTS {
        let at = usize::try_from(at).unwrap_or_default();
        bytes[at..at + SLOT_LEN].copy_from_slice(slot);
    }
    fs::store(dir, path, &bytes)
}

fn encode(format: u64, id: u64, sequence: u64) -> [u8; SLOT_LEN] {
    let mut slot = [0; SLOT_LEN];
    slot[..8].copy_from_slice(&format.to_le_bytes());
    slot[8..16].copy_from_slice(&id.to_le_bytes());
    slot[16..24].copy_from_slice(&sequence.to_le_bytes());
    let check = check(&slot[..24]);
    slot[24..].copy_from_slice(&check);
    slot
}

/// Returns the format, database id and sequence number, if the slot's checksum is valid.
fn decode(slot: &[u8; SLOT_LEN]) -> Option<(u64, u64, u64)> {
    if slot[24..] != check(&slot[..24]) {
        return None;
    }
    let number = |at: usize| {
        let bytes = slot.get(at..at + 8)?.try_into().ok()?;
        Some(u64::from_le_bytes(bytes))
    };
    Some((number(0)?, number(8)?, number(16)?))
}

fn check(bytes: &[u8]) -> [u8; 16] {
    let mut check = [0; 16];
    check.copy_from_slice(&blake3::hash(bytes).as_bytes()[..16]);
    check
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_layouts!("storage/commit mark": || encode(FORMAT, 77, 5).into());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_with_the_format_of_a_ban_opens_and_advances() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("groups.mark");
        // Format 2, database 77 and commit 5, each as a little-endian `u64`.
        let numbers = b"\x02\0\0\0\0\0\0\0\x4d\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0";
        let slot = [&numbers[..], &blake3::hash(numbers).as_bytes()[..16]].concat();
        store(dir.path(), &path, &slot.try_into().unwrap()).unwrap();

        let mut mark = CommitMark::open(&path).unwrap();
        assert_eq!((mark.id(), mark.sequence()), (77, 5));
        mark.write(6).unwrap();
        mark.sync().unwrap();
        assert_eq!(CommitMark::open(&path).unwrap().sequence(), 6);
    }
}
