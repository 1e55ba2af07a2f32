//! Why a recording cannot be read or replayed.

use std::{io, ops::RangeInclusive};

use super::coverage::Compared;

/// Why a `Replay` has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The recording could not be read, or the transcript could not be written.
    #[error("{0}")]
    Io(String),
    /// The file is something else, such as an export.
    #[error(
        "this is not a recording of a group; make one with the subcommand `group record` of the CLI"
    )]
    Foreign,
    /// A later version has written the file. Read it with that version.
    #[error("the recording has format {found}, which needs a later version of mosaik")]
    Format {
        /// The format number of the file.
        found: u16,
    },
    /// The file has changed since it was written.
    #[error("the recording is damaged: {0}")]
    Damaged(String),
    /// A member with this build could not have joined the group. The text names the difference.
    #[error("this build does not fit the recorded group: {0}")]
    Unfit(String),
    /// This build behaves differently from the recorded member.
    #[error(
        "the {what} differ from the recording within the entries {} to {}; this build behaves differently",
        entries.start(),
        entries.end()
    )]
    Differs {
        /// The digest that differs.
        what: Compared,
        /// The entries since that digest last agreed. One of them has caused the difference.
        entries: RangeInclusive<u64>,
    },
    /// A command or a timer has panicked, although it did not panic on the member.
    #[error("entry {index} panics in this build, and did not in the recording: {message}")]
    Panicked {
        /// The entry that holds the command.
        index: u64,
        /// The message of the panic.
        message: String,
    },
    /// The replay cannot stop at the given index or time, because the recording doesn't hold that moment.
    #[error("the recording does not hold that moment: {0}")]
    OutOfReach(String),
    /// The group was restored or recovered during the recording, and several of its charters (clusters) have the given
    /// index or time. The text lists them. Name the one that you mean with `Replay::stop_before_in`.
    #[error(
        "several charters of the recording have that place, so name the charter and the index: {0}"
    )]
    Ambiguous(String),
    /// The state could not be converted or encoded.
    #[error("the state is not available: {0}")]
    State(String),
}

impl ReplayError {
    pub(super) fn damaged(why: impl ToString) -> Self {
        Self::Damaged(why.to_string())
    }
}

impl From<io::Error> for ReplayError {
    fn from(error: io::Error) -> Self {
        Self::Io(error.to_string())
    }
}
