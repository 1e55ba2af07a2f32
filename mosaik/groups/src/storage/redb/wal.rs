//! The write-ahead log (WAL): makes a small commit durable with one write and one sync.
//!
//! The file has a fixed size and is filled with zeros when it is created, so a sync writes no file
//! system metadata. Each commit is one frame. After a checkpoint, new frames overwrite the file
//! from its start. Sequence numbers distinguish the new frames from the stale frames.
//!
//! Like redb, the WAL assumes that a torn write changes no bytes outside its own range.
//!
//! Gain in `bench groups`, row "durable, one after another, leader, p50": 448 µs with the WAL,
//! 734 µs without.
//!
//! # Frame
//! | bytes | content; numbers are little-endian |
//! |---|---|
//! | 8 | the random id of the database, which marks the start of a frame |
//! | 8 | the sequence number of the commit |
//! | 8 | the length of the body |
//! | any | the body: a list of [`Change`]s in postcard |
//! | 32 | the BLAKE3 hash of all of the above |

#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../../harnesses/wal.rs"]
mod fuzz;

use std::{
    io,
    path::{Path, PathBuf},
};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt::fs::{self, File},
    wire,
};

use crate::storage::{engine::Change, error::OpenError};

/// The size of the file: 256 KiB, which bounds the pause of a checkpoint. Unit tests use a small
/// file, so that their crashes also hit checkpoints.
const CAPACITY: usize = if cfg!(test) { 8 * 1024 } else { 256 * 1024 };
/// Each frame starts at a multiple of this, so that recovery finds frames behind a damaged frame.
const ALIGNMENT: usize = 64;
const HEADER_LEN: usize = 24;

#[derive(Debug)]
pub(super) struct Wal {
    path: PathBuf,
    file: File,
    database_id: u64,
    /// The offset of the next frame.
    next: usize,
}

impl Wal {
    pub(super) fn create(dir: &Path, path: &Path) -> io::Result<()> {
        fs::store(dir, path, &vec![0; CAPACITY])
    }

    /// Opens the file and returns its commits after the sequence number `checkpoint`, in order.
    ///
    /// The WAL accepts no frame until [`reset`](Self::reset) is called.
    pub(super) fn open(
        path: &Path,
        database_id: u64,
        checkpoint: u64,
    ) -> Result<(Self, Vec<Vec<Change>>), OpenError> {
        let bytes = fs::read(path).map_err(|error| OpenError::io(path, &error))?;
        if bytes.len() < CAPACITY {
            return Err(OpenError::damaged(path, "the file is truncated"));
        }
        let commits = recover(&bytes, database_id, checkpoint)
            .map_err(|reason| OpenError::damaged(path, reason))?;
        let wal = Self {
            path: path.into(),
            file: File::open(path).map_err(|error| OpenError::io(path, &error))?,
            database_id,
            next: CAPACITY,
        };
        Ok((wal, commits))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Makes a commit durable. If the commit does not fit, writes nothing and returns `false`.
    pub(super) fn append(&mut self, sequence: u64, changes: &[Change]) -> io::Result<bool> {
        let free = CAPACITY - self.next;
        // The estimate avoids encoding a large commit in vain.
        let ops = changes.iter().flat_map(Change::ops);
        if ops.map(|op| op.size()).sum::<usize>() > free {
            return Ok(false);
        }
        let frame = encode(self.database_id, sequence, changes).map_err(io::Error::other)?;
        if frame.len() > free {
            return Ok(false);
        }
        debug_assert!(
            self.next.is_multiple_of(ALIGNMENT),
            "recovery would miss this frame"
        );
        self.file.write_at(self.next as u64, &frame)?;
        self.file.sync_data()?;
        self.next += frame.len().next_multiple_of(ALIGNMENT);
        Ok(true)
    }

    /// Overwrites all frames. Their commits must be durable in the database.
    pub(super) fn wipe(&mut self) -> io::Result<()> {
        self.file.write_at(0, &vec![0; CAPACITY])?;
        self.file.sync_data()
    }

    /// Frees the whole file. All of its commits must be durable in the database.
    pub(super) fn reset(&mut self) {
        self.next = 0;
    }
}

fn encode(id: u64, sequence: u64, changes: &[Change]) -> Result<Vec<u8>, wire::EncodeError> {
    let body = wire::encode(changes)?;
    let header = [id, sequence, body.len() as u64].map(u64::to_le_bytes);
    let mut frame = [header.as_flattened(), &body].concat();
    let hash = blake3::hash(&frame);
    frame.extend_from_slice(hash.as_bytes());
    Ok(frame)
}

/// Returns the sequence number and the body, if `bytes` start with an intact frame of the database.
fn decode(bytes: &[u8], id: u64) -> Option<(u64, &[u8])> {
    let rest = bytes.strip_prefix(&id.to_le_bytes())?;
    let (sequence, rest) = rest.split_first_chunk()?;
    let (len, rest) = rest.split_first_chunk()?;
    let len = usize::try_from(u64::from_le_bytes(*len)).ok()?;
    let (body, rest) = rest.split_at_checked(len)?;
    let hash = blake3::hash(&bytes[..HEADER_LEN + len]);
    rest.starts_with(hash.as_bytes())
        .then_some((u64::from_le_bytes(*sequence), body))
}

/// Finds the commits after `checkpoint`. A crash tears only the last frame, so a gap is damage.
fn recover(bytes: &[u8], id: u64, checkpoint: u64) -> Result<Vec<Vec<Change>>, ErrorText> {
    (0..bytes.len())
        .step_by(ALIGNMENT)
        .filter_map(|offset| decode(&bytes[offset..], id))
        .filter(|(sequence, _)| *sequence > checkpoint)
        .zip(checkpoint + 1..)
        .map(|((sequence, body), expected)| {
            if sequence != expected {
                return Err(error_text!(
                    "the file has commit {sequence}, but commit {expected} is neither here nor in the database"
                ));
            }
            wire::decode(body).map_err(|error| error_text!("commit {sequence}: {error}"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use mosaik_base::id::{GroupId, MemberId, PeerId};

    use super::*;
    use crate::storage::{Kind, LogId, Op, Record, Vote};

    const ID: u64 = 77;
    const GROUP: GroupId = GroupId::from_bytes([1; 32]);
    const FRAME_LEN: usize = 2 * ALIGNMENT;

    fn commit(boot: u64) -> Vec<Change> {
        vec![Change::Open { group: GROUP, boot }]
    }

    fn file(sequences: &[u64]) -> Vec<u8> {
        let frame = |sequence: &u64| {
            let mut frame = encode(ID, *sequence, &commit(*sequence)).unwrap();
            frame.resize(FRAME_LEN, 0);
            frame
        };
        sequences.iter().flat_map(frame).collect()
    }

    #[test]
    fn stale_and_foreign_frames_are_ignored() {
        let bytes = file(&[8, 9, 6, 7]);
        assert_eq!(recover(&bytes, ID, 7), Ok(vec![commit(8), commit(9)]));
        assert_eq!(recover(&bytes, ID, 9), Ok(vec![]));
        assert_eq!(recover(&bytes, ID + 1, 7), Ok(vec![]));
    }

    #[test]
    fn only_last_frame_may_be_torn() {
        for offset in 0..encode(ID, 1, &commit(1)).unwrap().len() {
            let damaged = |frame: usize| {
                let mut bytes = file(&[1, 2]);
                bytes[frame * FRAME_LEN + offset] ^= 0x80;
                recover(&bytes, ID, 0)
            };
            assert!(damaged(0).is_err(), "{offset}");
            assert_eq!(damaged(1), Ok(vec![commit(1)]), "{offset}");
        }
    }

    #[test]
    fn frame_format_is_stable() {
        let id = LogId { term: 2, index: 3 };
        let record = Record {
            id,
            kind: Kind::Commands { format: 1 },
            payload: vec![9].into(),
        };
        let vote = Vote {
            term: 2,
            candidate: MemberId {
                peer: PeerId::from_bytes([4; 32]),
                boot: 5,
            },
            committed: true,
        };
        let mut changes = commit(5);
        changes.push(Change::Write {
            group: GROUP,
            incarnation: 6,
            ops: vec![
                Op::Append(vec![record]),
                Op::Truncate(None),
                Op::Purge(id),
                Op::Vote(vote),
                Op::Committed(id),
                Op::SetMetadata(7, Some(vec![8].into())),
                Op::Erase { boot: 9 },
            ],
        });
        let parts: [&[u8]; 10] = [
            &ID.to_le_bytes(),
            &4_u64.to_le_bytes(),
            &129_u64.to_le_bytes(),
            &[2, 0],
            &[1; 32],
            &[5, 1],
            &[1; 32],
            &[6, 7, 0, 1, 2, 3, 1, 1, 1, 9, 1, 0, 2, 2, 3, 3, 2],
            &[4; 32],
            &[5, 1, 4, 2, 3, 5, 7, 1, 1, 8, 6, 9],
        ];
        let mut frame = parts.concat();
        frame.extend(*blake3::hash(&frame).as_bytes());
        assert_eq!(encode(ID, 4, &changes).unwrap(), frame);
        assert_eq!(recover(&frame, ID, 3), Ok(vec![changes]));
    }
}
