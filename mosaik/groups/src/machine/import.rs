//! Imports a state in steps through the log. The last step replaces the current state.
//!
//! Each step is an ordinary item, so an import is as safe as a command. Despite leader changes, all
//! replicas act at the same entry, and a majority holds every acknowledged step. Steps are
//! idempotent, so the importer can retry them without a session. A partial import is replicated and
//! included in snapshots. It is dropped after [`EXPIRY`] without a new chunk.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::proto::fencing;

/// Maximum size of an imported state: 32 GiB. That is half the limit of a snapshot, which holds the
/// partial import beside the current state.
pub const MAX_IMPORT: u64 = 32 << 30;
/// Maximum size of an imported state that starts with [`Step::Begin`]: 1 GiB.
const MAX_SMALL_IMPORT: u64 = 1 << 30;
/// How long a stalled import is kept, in milliseconds of group uptime.
const EXPIRY: u64 = 10 * 60 * 1000;

/// A random id shared by the steps of one import.
pub type ImportId = [u8; 16];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Like `BeginLarge`, with the limit [`MAX_SMALL_IMPORT`]. Only logs up to version 0.1.5 hold this step.
    Begin {
        id: ImportId,
        /// The size of the encoded state in bytes.
        length: u64,
        /// The BLAKE3 digest of the encoded state.
        digest: [u8; 32],
        /// Whether the import may overwrite a state that commands have written.
        replace: bool,
    },
    /// Carries a part of the encoded state.
    Chunk {
        id: ImportId,
        /// The byte offset of this chunk.
        at: u64,
        bytes: Bytes,
    },
    /// Replaces the current state with the imported state.
    Finish { id: ImportId },
    /// Discards the chunks received so far.
    Abandon { id: ImportId },
    /// Begins an import of at most [`MAX_IMPORT`] bytes, replacing any unfinished import.
    BeginLarge {
        id: ImportId,
        length: u64,
        digest: [u8; 32],
        replace: bool,
    },
    /// Like `Finish`, and also pauses the group, so that no timer or leader task ever runs on the imported state.
    FinishPaused { id: ImportId },
}

impl Step {
    /// Whether this step replaces the state.
    pub fn is_finish(&self) -> bool {
        matches!(self, Self::Finish { .. } | Self::FinishPaused { .. })
    }

    /// The payload size in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Chunk { bytes, .. } => bytes.len(),
            Self::Begin { .. }
            | Self::BeginLarge { .. }
            | Self::Finish { .. }
            | Self::FinishPaused { .. }
            | Self::Abandon { .. } => 0,
        }
    }
}

/// The result of an import step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportReply {
    /// The number of bytes received. The importer continues from this offset.
    Upto(u64),
    /// The import completed, now or earlier.
    Imported,
    /// The import is unknown. It was replaced, has expired or was abandoned.
    Unknown,
    /// Commands have written the current state, and `replace` is not set.
    HasCommands,
    /// The state exceeds the limit of the step that began the import.
    TooLarge,
    /// The bytes do not match the announced length or digest.
    Damaged,
    /// The bytes do not decode as a state of this machine.
    Unreadable,
    /// The charter has ended.
    Superseded,
}

/// A partially received state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Incoming {
    id: ImportId,
    length: u64,
    digest: [u8; 32],
    replace: bool,
    chunks: Vec<Bytes>,
    received: u64,
    /// The group uptime when the last chunk arrived.
    touched: u64,
}

/// The replicated import state of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Imports {
    incoming: Option<Box<Incoming>>,
    /// The last completed import.
    done: Option<ImportId>,
}

/// Facts about the replica at the time a step is applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct ImportContext {
    /// Whether a command was ever applied.
    pub(super) commands: bool,
    /// Whether the charter has ended.
    pub(super) superseded: bool,
    /// The group's uptime, in milliseconds.
    pub(super) uptime: u64,
}

impl Imports {
    /// The last completed import.
    pub(super) fn done(&self) -> Option<ImportId> {
        self.done
    }

    /// Raises the floor of fencing tokens, which the id of the last import holds.
    pub(super) fn raise_floor(&mut self, floor: u64) {
        let id = self.done.unwrap_or_default();
        self.done = Some(fencing::import_id(floor.max(fencing::floor(id)), id));
    }

    /// Drops the partial import.
    pub(super) fn abandon(&mut self) {
        self.incoming = None;
    }

    /// Drops the partial import if it has expired.
    pub(super) fn elapse(&mut self, uptime: u64) {
        self.incoming
            .take_if(|incoming| uptime.saturating_sub(incoming.touched) > EXPIRY);
    }

    /// Applies a step. `restore` replaces the current state with an encoded state, and returns
    /// whether it succeeded.
    pub(super) fn take(
        &mut self,
        step: Step,
        context: ImportContext,
        restore: impl FnOnce(&[u8]) -> bool,
    ) -> ImportReply {
        let (Step::Begin { id, .. }
        | Step::BeginLarge { id, .. }
        | Step::Chunk { id, .. }
        | Step::Finish { id }
        | Step::FinishPaused { id }
        | Step::Abandon { id }) = step;
        // The importer may have missed the reply, and its retry must not replace the state again.
        if self.done == Some(id) {
            return ImportReply::Imported;
        }
        if context.superseded {
            return ImportReply::Superseded;
        }
        let limit = match step {
            Step::BeginLarge { .. } => MAX_IMPORT,
            _ => MAX_SMALL_IMPORT,
        };
        let known = self.incoming.as_deref_mut().filter(|known| known.id == id);
        match (step, known) {
            (Step::Begin { .. } | Step::BeginLarge { .. }, Some(known)) => {
                ImportReply::Upto(known.received)
            }
            (
                Step::Begin {
                    length,
                    digest,
                    replace,
                    ..
                }
                | Step::BeginLarge {
                    length,
                    digest,
                    replace,
                    ..
                },
                None,
            ) => {
                let incoming = Incoming {
                    id,
                    length,
                    digest,
                    replace,
                    chunks: Vec::new(),
                    received: 0,
                    touched: context.uptime,
                };
                self.begin(incoming, context, limit)
            }
            (Step::Chunk { at, bytes, .. }, Some(known)) => {
                let taken = known.add(at, bytes, context.uptime);
                if taken == ImportReply::Damaged {
                    self.incoming = None;
                }
                taken
            }
            (Step::Finish { .. } | Step::FinishPaused { .. }, Some(known))
                if known.received < known.length =>
            {
                ImportReply::Upto(known.received)
            }
            (Step::Finish { .. } | Step::FinishPaused { .. }, Some(_)) => {
                self.finish(context, restore)
            }
            (Step::Abandon { .. }, Some(_)) => {
                self.incoming = None;
                ImportReply::Unknown
            }
            (_, None) => ImportReply::Unknown,
        }
    }

    fn begin(&mut self, incoming: Incoming, context: ImportContext, limit: u64) -> ImportReply {
        if context.commands && !incoming.replace {
            return ImportReply::HasCommands;
        }
        if incoming.length > limit {
            return ImportReply::TooLarge;
        }
        self.incoming = Some(Box::new(incoming));
        ImportReply::Upto(0)
    }

    fn finish(
        &mut self,
        context: ImportContext,
        restore: impl FnOnce(&[u8]) -> bool,
    ) -> ImportReply {
        let Some(incoming) = self.incoming.take() else {
            return ImportReply::Unknown;
        };
        // A command may have been applied since the import began.
        if context.commands && !incoming.replace {
            return ImportReply::HasCommands;
        }
        let bytes = incoming.chunks.concat();
        if *blake3::hash(&bytes).as_bytes() != incoming.digest {
            return ImportReply::Damaged;
        }
        drop(incoming.chunks);
        if !restore(&bytes) {
            return ImportReply::Unreadable;
        }
        self.done = Some(incoming.id);
        ImportReply::Imported
    }

    /// Checks the invariants that later steps rely on.
    pub(super) fn is_sound(&self) -> bool {
        self.incoming.as_ref().is_none_or(|incoming| {
            let held: u64 = incoming.chunks.iter().map(|bytes| bytes.len() as u64).sum();
            held == incoming.received
                && incoming.received <= incoming.length
                && incoming.length <= MAX_IMPORT
        })
    }
}

impl Incoming {
    /// Appends the next chunk. A chunk at any other offset is ignored.
    fn add(&mut self, at: u64, bytes: Bytes, uptime: u64) -> ImportReply {
        self.touched = uptime;
        if at != self.received || bytes.is_empty() {
            return ImportReply::Upto(self.received);
        }
        let received = at.saturating_add(bytes.len() as u64);
        if received > self.length {
            return ImportReply::Damaged;
        }
        self.received = received;
        self.chunks.push(bytes);
        ImportReply::Upto(received)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRESH: ImportContext = ImportContext {
        commands: false,
        superseded: false,
        uptime: 0,
    };
    const USED: ImportContext = ImportContext {
        commands: true,
        ..FRESH
    };
    const STATE: &[u8] = b"some state";

    fn begin(n: u8, replace: bool) -> Step {
        Step::Begin {
            id: [n; 16],
            length: STATE.len() as u64,
            digest: *blake3::hash(STATE).as_bytes(),
            replace,
        }
    }

    fn chunk(n: u8, at: usize, bytes: &'static [u8]) -> Step {
        Step::Chunk {
            id: [n; 16],
            at: at as u64,
            bytes: Bytes::from_static(bytes),
        }
    }

    fn finish(n: u8) -> Step {
        Step::Finish { id: [n; 16] }
    }

    /// Applies the steps and checks each result. Returns the restored states.
    #[track_caller]
    fn check(
        imports: &mut Imports,
        steps: Vec<(Step, ImportContext, ImportReply)>,
    ) -> Vec<Vec<u8>> {
        let mut restored = Vec::new();
        for (step, context, expected) in steps {
            let said = format!("{step:?}");
            let taken = imports.take(step, context, |bytes| {
                restored.push(bytes.to_vec());
                true
            });
            assert_eq!(taken, expected, "{said}");
            assert!(imports.is_sound());
        }
        restored
    }

    #[test]
    fn repeated_steps_are_idempotent() {
        let steps = vec![
            (begin(1, false), FRESH, ImportReply::Upto(0)),
            (begin(1, false), FRESH, ImportReply::Upto(0)),
            (finish(1), FRESH, ImportReply::Upto(0)),
            (chunk(1, 0, &STATE[..4]), FRESH, ImportReply::Upto(4)),
            (chunk(1, 0, &STATE[..4]), FRESH, ImportReply::Upto(4)),
            (chunk(1, 8, &STATE[8..]), FRESH, ImportReply::Upto(4)),
            (chunk(1, 4, &STATE[4..]), FRESH, ImportReply::Upto(10)),
            (begin(1, false), FRESH, ImportReply::Upto(10)),
            (finish(1), FRESH, ImportReply::Imported),
            // A completed import is still recognized after later commands.
            (finish(1), USED, ImportReply::Imported),
            (begin(1, false), USED, ImportReply::Imported),
            (chunk(1, 0, &STATE[..4]), USED, ImportReply::Imported),
        ];
        assert_eq!(check(&mut Imports::default(), steps), [STATE]);
    }

    #[test]
    fn overwriting_used_state_requires_replace() {
        let steps = vec![
            (begin(1, false), USED, ImportReply::HasCommands),
            (chunk(1, 0, STATE), USED, ImportReply::Unknown),
            // A command is applied during the import.
            (begin(2, false), FRESH, ImportReply::Upto(0)),
            (chunk(2, 0, STATE), FRESH, ImportReply::Upto(10)),
            (finish(2), USED, ImportReply::HasCommands),
            (finish(2), USED, ImportReply::Unknown),
        ];
        assert!(check(&mut Imports::default(), steps).is_empty());
        let steps = vec![
            (begin(3, true), USED, ImportReply::Upto(0)),
            (chunk(3, 0, STATE), USED, ImportReply::Upto(10)),
            (finish(3), USED, ImportReply::Imported),
        ];
        assert_eq!(check(&mut Imports::default(), steps), [STATE]);
    }

    #[test]
    fn invalid_import_is_refused() {
        let begun = || (begin(1, false), FRESH, ImportReply::Upto(0));
        let large = Step::Begin {
            id: [1; 16],
            length: MAX_SMALL_IMPORT + 1,
            digest: [0; 32],
            replace: false,
        };
        let superseded = ImportContext {
            superseded: true,
            ..FRESH
        };
        for steps in [
            vec![(large, FRESH, ImportReply::TooLarge)],
            vec![
                begun(),
                (chunk(1, 0, b"other bytes"), FRESH, ImportReply::Damaged),
                (finish(1), FRESH, ImportReply::Unknown),
            ],
            vec![
                begun(),
                (chunk(1, 0, b"same count"), FRESH, ImportReply::Upto(10)),
                (finish(1), FRESH, ImportReply::Damaged),
            ],
            vec![
                begun(),
                (chunk(1, 0, STATE), FRESH, ImportReply::Upto(10)),
                (finish(1), superseded, ImportReply::Superseded),
            ],
            // The import is replaced or abandoned.
            vec![
                begun(),
                (begin(2, false), FRESH, ImportReply::Upto(0)),
                (chunk(1, 0, STATE), FRESH, ImportReply::Unknown),
            ],
            vec![
                begun(),
                (Step::Abandon { id: [1; 16] }, FRESH, ImportReply::Unknown),
                (finish(1), FRESH, ImportReply::Unknown),
            ],
        ] {
            assert!(check(&mut Imports::default(), steps).is_empty());
        }
        let mut imports = Imports::default();
        imports.take(begin(1, false), FRESH, |_| true);
        imports.take(chunk(1, 0, STATE), FRESH, |_| true);
        let taken = imports.take(finish(1), FRESH, |_| false);
        assert_eq!(taken, ImportReply::Unreadable);
        assert_eq!(imports, Imports::default());
    }

    #[test]
    fn each_first_step_keeps_its_stored_tag_and_limit() {
        for (tag, length, expected) in [
            (0, 1 << 30, ImportReply::Upto(0)),
            (0, (1 << 30) + 1, ImportReply::TooLarge),
            (4, MAX_IMPORT, ImportReply::Upto(0)),
            (4, MAX_IMPORT + 1, ImportReply::TooLarge),
        ] {
            // The tag is followed by the id, the length, the digest and `replace`.
            let length = mosaik_base::wire::encode(&length).unwrap();
            let stored = [&[tag][..], &[1; 16], &length, &[0; 32], &[0]].concat();
            let step: Step = mosaik_base::wire::decode(&stored).unwrap();
            check(&mut Imports::default(), vec![(step, FRESH, expected)]);
        }
    }

    #[test]
    fn stalled_import_expires() {
        let mut imports = Imports::default();
        let at = |uptime| ImportContext { uptime, ..FRESH };
        imports.take(begin(1, false), at(5), |_| true);
        imports.elapse(5 + EXPIRY);
        let taken = imports.take(chunk(1, 0, STATE), at(5 + EXPIRY), |_| true);
        assert_eq!(taken, ImportReply::Upto(10));
        imports.elapse(5 + 2 * EXPIRY);
        assert_ne!(imports, Imports::default());
        imports.elapse(6 + 2 * EXPIRY);
        assert_eq!(imports, Imports::default());
    }
}
