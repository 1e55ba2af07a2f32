//! The storage engine trait, implemented in memory and on disk.

use std::{fmt, ops::Range, path::Path};

use mosaik_base::id::GroupId;
use serde::{Deserialize, Serialize};

use super::{
    error::{Failure, Refusal, RewriteError},
    record::Record,
    state::{GroupState, Op},
};
use crate::proto::log_size_index::LogSizeIndex;

/// Stores the logs of all groups of a node. Calls may block if [`blocks`](Self::blocks) is true.
///
/// After the first [`Failure`], every call returns that same failure.
pub(crate) trait LogEngine: fmt::Debug + Send + Sync + 'static {
    /// Whether calls wait for a disk.
    fn blocks(&self) -> bool;

    /// The location of the logs, for error messages.
    fn path(&self) -> &Path;

    /// Applies `changes` in order and waits until they are as durable as the engine can make them.
    ///
    /// Returns one result per change. A rejected change does not affect the other changes.
    fn commit(&self, changes: &[&Change]) -> Result<Vec<ChangeResult>, Failure>;

    /// Syncs the record of the latest commit, so that a lost commit is also noticed after a power cut.
    fn mark(&self) -> Result<(), Failure>;

    /// Returns `None` if the group's log was never opened.
    fn state(&self, group: GroupId) -> Result<Option<GroupState>, Failure>;

    /// All groups that have a log.
    fn groups(&self) -> Result<Vec<GroupId>, Failure>;

    /// Reads the existing entries in `range`, in order. Stops after the entry that brings the total
    /// size to `max_bytes` or more.
    fn read(
        &self,
        group: GroupId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Record>, Failure>;

    /// Estimates the sizes of a group's entries without decoding them.
    ///
    /// `first` is the index of the first entry, or of the next entry if the log is empty.
    fn sizes(&self, group: GroupId, first: u64) -> Result<LogSizeIndex, Failure>;

    /// Takes one step towards files without removed entries, and returns whether that goal is reached. Commits may run meanwhile.
    fn rewrite(&self) -> Result<bool, RewriteError> {
        Ok(true)
    }

    /// Closes the engine without undoing any commit.
    fn close(&self);
}

/// A request to open or modify a group's log.
/// The WAL stores this type, so new variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Starts the next incarnation of the log, and fences the previous incarnation.
    Open {
        group: GroupId,
        /// The member incarnation to store if the group has no log yet.
        boot: u64,
    },
    /// An atomic write.
    Write {
        group: GroupId,
        /// The log incarnation that issued the write.
        incarnation: u64,
        ops: Vec<Op>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ChangeResult {
    Opened(GroupState),
    Written,
    /// The write came from an outdated log incarnation.
    Fenced {
        /// The incarnation that may write.
        current: u64,
    },
    /// The write would violate a log invariant.
    Refused(Refusal),
}

impl ChangeResult {
    pub(super) fn is_accepted(&self) -> bool {
        matches!(self, Self::Opened(_) | Self::Written)
    }
}

impl Change {
    pub(super) fn ops(&self) -> &[Op] {
        match self {
            Self::Open { .. } => &[],
            Self::Write { ops, .. } => ops,
        }
    }

    pub(super) fn group(&self) -> GroupId {
        match self {
            Self::Open { group, .. } | Self::Write { group, .. } => *group,
        }
    }

    /// Applies the change to `state` only. The engine updates the entries separately.
    pub(super) fn apply(&self, state: &mut Option<GroupState>) -> ChangeResult {
        match self {
            Self::Open { boot, .. } => {
                let state = state.get_or_insert_with(|| GroupState::new(*boot));
                state.incarnation += 1;
                ChangeResult::Opened(state.clone())
            }
            Self::Write {
                incarnation, ops, ..
            } => {
                let current = state.as_ref().map_or(0, |state| state.incarnation);
                let Some(state) = state.as_mut().filter(|_| current == *incarnation) else {
                    return ChangeResult::Fenced { current };
                };
                match state.apply(ops) {
                    Ok(()) => ChangeResult::Written,
                    Err(refusal) => ChangeResult::Refused(refusal),
                }
            }
        }
    }
}
