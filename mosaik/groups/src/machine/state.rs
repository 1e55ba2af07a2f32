//! The metadata that is replicated alongside the user's state.

use std::collections::VecDeque;

use bytes::Bytes;
use mosaik_base::{
    error_text::ErrorText,
    wire::{self, DecodeError, EncodeError, Window},
};
use serde::{Deserialize, Serialize};

use super::{
    captured::ReadBack, entry::Check, erased_state::Replace, error::RestoreError, import::Imports,
    replica_machine::RestoreIn, used_commands::UsedCommands,
};
use crate::{
    machine::FatalError,
    proto::{
        founding::charter::Charter,
        group_time::MAX_TIME,
        level::Level,
        log_id::{LogId, MAX_INDEX},
        session::Sessions,
    },
    schema::SchemaState,
    snapshot::format::Header,
};

/// The number of entries between two saved reply digests.
pub(crate) const DIGEST_EVERY: u64 = 1024;
/// The number of saved digests.
const DIGESTS: usize = 4;

/// The first byte of a snapshot at format level 4 that begins with a [`SchemaState`]. Other snapshots of that level begin
/// with 0 or 1. Above level 4, the first byte is the level.
const HAS_SCHEMA: u8 = 2;
const UNSOUND: &str = "the snapshot contradicts itself";

/// The metadata that is replicated alongside the user's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    /// The last entry that was applied.
    pub(super) last: Option<LogId>,
    /// The last applied membership in its log encoding, or empty if there is none.
    pub(super) membership: Bytes,
    /// The entry that holds `membership`.
    pub(super) membership_at: Option<LogId>,
    /// The time that commands see, in milliseconds since 1970.
    pub(super) now: u64,
    pub(super) sessions: Sessions,
    pub(super) digests: Digests,
    /// Whether a command was ever applied.
    pub(super) commands: bool,
    pub(super) superseded: Option<Superseded>,
    pub(super) used: UsedCommands,
    pub(super) imports: Imports,
    /// A snapshot holds this record in front of the other fields, unless it is the default.
    #[serde(skip)]
    pub(super) schema: SchemaState,
    /// Whether an operator has made the timers and the leader tasks wait. From level 6 on, a snapshot holds this flag after `schema`.
    #[serde(skip)]
    pub(super) is_paused: bool,
}

/// Records that the charter has ended in favour of another charter, so the state no longer changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Superseded {
    pub(crate) winner: Charter,
    /// Whether this state holds commands, which the winner lacks. If not, the charter can dissolve.
    pub(crate) commands: bool,
}

impl Superseded {
    /// Whether the members join the winner, which they do if they lose no commands.
    pub(crate) fn moves_on(&self) -> bool {
        !self.commands
    }
}

/// The running digest of all replies, and its saved values at recent entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Digests {
    running: [u8; 32],
    /// Part of the layout of snapshots. No decision depends on these values.
    remembered: VecDeque<Check>,
}

/// Accumulates the replies of one entry.
#[derive(Debug)]
pub(super) struct Digest {
    index: u64,
    hasher: blake3::Hasher,
}

impl Digest {
    /// Adds the next encoded reply. The caller must strip panic messages, which may differ between
    /// builds.
    pub(super) fn add(&mut self, answer: &[u8]) {
        self.hasher.update(answer);
    }
}

impl State {
    /// Encodes the part of a snapshot that precedes the user's state.
    pub(super) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        match self.schema.level {
            Level::V4 if self.schema == SchemaState::default() => wire::encode(self),
            Level::V4 => wire::encode(&(HAS_SCHEMA, &self.schema, self)),
            Level::V5 => wire::encode(&(Level::V5.number(), &self.schema, self)),
            level => wire::encode(&(level.number(), &self.schema, self.is_paused, self)),
        }
    }

    /// Decodes the content of a snapshot: first the metadata, then the user's state.
    pub(super) fn restore(
        content: &mut Window<'_>,
        restore: RestoreIn,
    ) -> Result<(Self, Replace), FatalError> {
        let state = Self::read(content).map_err(|why| FatalError::restore(&why))?;
        let replace =
            restore(&state.schema, content).map_err(|error| FatalError::restore(&error))?;
        Ok((state, replace))
    }

    /// Extends the check of the user's state to the whole content of a snapshot.
    pub(super) fn read_back(user_state: ReadBack) -> ReadBack {
        Box::new(move |window| {
            Self::read(window)?;
            user_state(window)
        })
    }

    /// Decodes and checks the metadata at the front of a snapshot.
    pub(super) fn read(window: &mut Window<'_>) -> Result<Self, ErrorText> {
        let mut first_byte = 0;
        window.part(1, |bytes, _| {
            first_byte = bytes.first().copied().unwrap_or_default();
            Ok(0)
        })?;
        if first_byte > Level::CURRENT.number() {
            let later = RestoreError::Level {
                found: first_byte,
                allowed: Level::CURRENT,
            };
            return Err(ErrorText::of(later));
        }
        let mut found = None;
        window.advance(std::any::type_name::<Self>(), &mut |bytes| {
            let (state, rest) = Self::decode(bytes)?;
            found = Some(state);
            Ok(rest)
        })?;
        found.filter(Self::is_sound).ok_or_else(|| UNSOUND.into())
    }

    pub(super) fn decode(content: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let (schema, content) = match content {
            [HAS_SCHEMA, rest @ ..] => wire::decode_first(rest)?,
            [number, rest @ ..] if let Some(level) = Level::stated(*number) => {
                let (mut schema, rest) = wire::decode_first::<SchemaState>(rest)?;
                schema.level = level;
                (schema, rest)
            }
            _ => (SchemaState::default(), content),
        };
        let (is_paused, content) = match schema.level >= Level::V6 {
            true => wire::decode_first(content)?,
            false => (false, content),
        };
        let (stored, rest) = wire::decode_first(content)?;
        let state = Self {
            schema,
            is_paused,
            ..stored
        };
        Ok((state, rest))
    }

    pub(super) fn matches_header(&self, header: &Header) -> bool {
        self.last == Some(header.last)
            && self.membership == header.membership
            && self.membership_at == header.membership_at
    }

    /// Checks the invariants that applying later entries relies on.
    fn is_sound(&self) -> bool {
        self.last.is_none_or(|last| last.index < MAX_INDEX)
            && self.now <= MAX_TIME
            && self.sessions.is_sound()
            && self.digests.remembered.len() <= DIGESTS
            && self.used.is_sound()
            && self.imports.is_sound()
    }
}

impl Digests {
    pub(super) fn begin(&self, index: u64) -> Digest {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.running);
        hasher.update(&index.to_le_bytes());
        Digest { index, hasher }
    }

    /// Completes the digest of an entry after all its replies were added.
    pub(super) fn end(&mut self, Digest { index, hasher }: Digest) {
        self.running = *hasher.finalize().as_bytes();
        if index.is_multiple_of(DIGEST_EVERY) {
            if self.remembered.len() == DIGESTS {
                self.remembered.pop_front();
            }
            self.remembered.push_back(Check {
                at: index,
                digest: self.running,
            });
            debug_assert!(
                self.remembered.len() <= DIGESTS,
                "a restore would reject these digests"
            );
        }
    }

    /// The first bytes of the running digest.
    pub(super) fn short(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.running;
        u64::from_le_bytes([a, b, c, d, e, f, g, h])
    }
}
