//! The frames of a recording, and the order in which they may follow each other.
//!
//! A recording begins with a [`Start`] and the chunks of its snapshot. Pages of entries follow, with
//! digests and changed types between them. A further `Start` marks a gap. The encodings are part of
//! the protocol and of the file format.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use mosaik_base::wire::{self, Window};
use serde::{Deserialize, Serialize};

use super::error::ReplayError;
use crate::{
    machine::{state::State, unsealed::Panic},
    proto::{
        founding::charter::CharterId,
        log_id::{LogId, MAX_INDEX},
        seal::Point,
    },
    schema::GroupSchema,
    storage::{Kind, Record},
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Frame {
    Start(Box<Start>),
    /// The next bytes of the snapshot that the last `Start` has announced.
    Chunk(Bytes),
    /// Replaces the types, after a switch or when another member continues the recording.
    Types(Types),
    /// The next entries. An empty page only shows that the member is alive.
    Entries(Vec<Logged>),
    /// The member's digests after the last entry.
    Digests(Point),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    pub group: String,
    /// Seeds the random numbers of commands.
    pub charter: CharterId,
    /// The epoch of the fencing tokens, which an export must carry.
    pub epoch: u64,
    /// Whether commands can ask for the group's name, from which they derive their key.
    pub is_placed: bool,
    pub types: Types,
    /// The size of the snapshot in bytes. It is 0 for a young group, whose log begins at the empty state.
    pub snapshot_len: u64,
}

/// The types of the group, as the recorded member knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Types {
    pub base: Arc<GroupSchema>,
    /// The schema of the member's program, which may have further commands.
    pub program: Arc<GroupSchema>,
    /// The program's [`Description`](mosaik_net::declare::Description) as JSON, with the names of the arguments.
    pub description: String,
    /// Whether the member is a debug build. A group imports only the exports of its own build profile.
    pub checks_overflow: bool,
}

/// An entry, with the facts that members keep beside the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Logged {
    pub record: Record,
    /// The commands and timers that have panicked, if the entry has no seal that says so.
    pub panics: Vec<Panic>,
    /// The digest of all results through this entry. Only recordings from before the seals have it.
    pub results: Option<u64>,
}

impl Logged {
    /// The leader's time in this entry, in milliseconds since 1970. Raft's own entries have none.
    pub(super) fn time(&self) -> Option<u64> {
        // The time is the first field of an entry.
        let (time, _) = wire::decode_first(&self.record.payload).ok()?;
        matches!(self.record.kind, Kind::Commands { .. }).then_some(time)
    }
}

/// The place at which a recording ends, and from which a member continues it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub charter: CharterId,
    pub last: Option<LogId>,
}

impl Position {
    /// The index of the next entry.
    pub fn next(self) -> u64 {
        LogId::next_index(self.last)
    }
}

/// A place at which a recording lacks entries, and continues from a new snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The index of the first entry that is missing.
    pub begins_at: u64,
    /// The index of the first entry after the gap.
    pub resumes_at: u64,
    /// Whether the group has another charter (cluster id) after the gap, so that the indexes may repeat.
    pub is_new_charter: bool,
    /// The id of the charter after the gap.
    pub charter: [u8; 16],
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the recording has a gap from entry {}, and resumes at entry {}",
            self.begins_at, self.resumes_at
        )?;
        if self.is_new_charter {
            let charter = CharterId::from_bytes(self.charter);
            write!(f, " of another charter, {charter}")?;
        }
        Ok(())
    }
}

/// A frame whose order is checked, or a [`Start`] together with its chunks.
#[derive(Debug)]
pub enum Part {
    Beginning(Box<Beginning>),
    Types(Types),
    Entries(Vec<Logged>),
    Digests(Point),
}

/// The state from which the following entries continue.
#[derive(Debug)]
pub struct Beginning {
    pub start: Start,
    /// `None` at the beginning of the whole recording.
    pub gap: Option<Gap>,
    /// The sessions, the time and the other metadata in the snapshot.
    pub(super) metadata: State,
    /// The whole snapshot, if the assembler keeps states.
    pub(super) snapshot: Vec<u8>,
}

impl Beginning {
    /// The index of the first entry after the snapshot.
    pub fn next(&self) -> u64 {
        LogId::next_index(self.metadata.last)
    }
}

/// Turns frames into [`Part`]s.
#[derive(Debug, Default)]
pub struct Assembler {
    /// Without this, only the metadata at the front of a snapshot is held in memory.
    keeps_states: bool,
    position: Option<Position>,
    incoming: Option<Incoming>,
    /// The last types and digests, which a member repeats whenever it continues a recording.
    types: Option<Types>,
    digests: Option<Point>,
}

/// A snapshot whose chunks are still arriving.
#[derive(Debug)]
struct Incoming {
    start: Start,
    missing: u64,
    content: Vec<u8>,
    metadata: Option<State>,
    /// The length of the content at which the metadata is looked for again.
    next_attempt: usize,
}

impl Assembler {
    pub(super) fn keeping_states() -> Self {
        Self {
            keeps_states: true,
            ..Self::default()
        }
    }

    /// Returns `None` until the first snapshot is complete.
    pub fn position(&self) -> Option<Position> {
        self.position
    }

    pub(super) fn is_within_snapshot(&self) -> bool {
        self.incoming.is_some()
    }

    /// Takes the next frame. Returns `None` within a snapshot, and for a frame that says nothing new.
    pub fn add(&mut self, frame: Frame) -> Result<Option<Part>, ReplayError> {
        // Any frame but a chunk abandons an unfinished snapshot, whose sender was interrupted.
        let incoming = self.incoming.take();
        match (frame, &mut self.position) {
            (Frame::Start(start), _) => self.receive(Incoming::new(*start), &[]),
            (Frame::Chunk(chunk), _) => match incoming {
                Some(incoming) => self.receive(incoming, &chunk),
                None => Err(ReplayError::damaged("a chunk belongs to no snapshot")),
            },
            (_, None) => Err(ReplayError::damaged("its beginning is missing")),
            (Frame::Types(types), Some(_)) => {
                let known = self.types.replace(types.clone());
                Ok((known != self.types).then_some(Part::Types(types)))
            }
            (Frame::Digests(point), Some(position)) => {
                if position.last.map(|last| last.index) != Some(point.index) {
                    return Err(ReplayError::damaged("a digest belongs to another entry"));
                }
                let known = self.digests.replace(point);
                Ok((known != self.digests).then_some(Part::Digests(point)))
            }
            (Frame::Entries(entries), Some(position)) => {
                for entry in &entries {
                    let expected = position.next();
                    if entry.record.id.index != expected {
                        return Err(ReplayError::Damaged(format!("entry {expected} is missing")));
                    }
                    if expected >= MAX_INDEX {
                        return Err(ReplayError::damaged("an index is too large"));
                    }
                    position.last = Some(entry.record.id);
                }
                Ok((!entries.is_empty()).then_some(Part::Entries(entries)))
            }
        }
    }

    fn receive(
        &mut self,
        mut incoming: Incoming,
        chunk: &[u8],
    ) -> Result<Option<Part>, ReplayError> {
        let missing = incoming.missing.checked_sub(chunk.len() as u64);
        incoming.missing = missing.ok_or_else(|| ReplayError::damaged("a snapshot is too long"))?;
        if self.keeps_states || incoming.metadata.is_none() {
            incoming.content.extend_from_slice(chunk);
        }
        if incoming.missing > 0 {
            // The metadata has no length prefix. Doubling keeps the attempts to decode it linear in its size.
            if incoming.metadata.is_none() && incoming.content.len() >= incoming.next_attempt {
                incoming.next_attempt = 2 * incoming.content.len();
                incoming.metadata = State::read(&mut Window::of(&incoming.content)).ok();
            }
            self.incoming = Some(incoming);
            return Ok(None);
        }

        let metadata = match incoming.metadata {
            Some(metadata) => metadata,
            None if incoming.content.is_empty() => State::default(),
            None => State::read(&mut Window::of(&incoming.content))
                .map_err(|why| ReplayError::Damaged(why.into()))?,
        };
        let position = Position {
            charter: incoming.start.charter,
            last: metadata.last,
        };
        let gap = self.position.replace(position).map(|before| Gap {
            begins_at: before.next(),
            resumes_at: position.next(),
            is_new_charter: before.charter != position.charter,
            charter: *position.charter.as_bytes(),
        });
        self.types = Some(incoming.start.types.clone());
        self.digests = None;
        Ok(Some(Part::Beginning(Box::new(Beginning {
            start: incoming.start,
            gap,
            metadata,
            snapshot: incoming.content,
        }))))
    }
}

impl Incoming {
    fn new(start: Start) -> Self {
        Self {
            missing: start.snapshot_len,
            start,
            content: Vec::new(),
            metadata: None,
            next_attempt: 1,
        }
    }
}
