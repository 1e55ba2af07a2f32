//! The errors of a [`Machine`](super::Machine).

use mosaik_base::{error_text::ErrorText, wire::DecodeError};

use super::{
    application::{Unencodable, Unknown},
    entry::MAX_COMMANDS,
};
use crate::{common::status::TimerPanic, proto::level::Level};

/// Why a machine did not switch. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SwitchError {
    /// This program cannot follow the switch, although other members may.
    #[error("{0}")]
    Unfit(ErrorText),
    /// The state cannot be converted on any member.
    #[error("{0}")]
    Failed(ErrorText),
}

/// Why a batch was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// Nothing was applied.
    #[error(transparent)]
    Unknown(#[from] CheckError),
    /// The state is torn.
    #[error("command {command} of a batch panicked: {message}")]
    Panicked {
        /// The command's position in the batch.
        command: u32,
        /// The panic message, truncated to 1 KiB.
        message: String,
        /// Whether the library has refused the command or its output, so that no other build would succeed.
        is_refused: bool,
    },
    /// The command at this position has not run. The state is torn, unless that is the first command.
    #[error("another request has used the idempotency key of command {command}")]
    KeyReused { command: u32 },
}

/// Why the due timers were not fired.
#[derive(Debug, thiserror::Error)]
pub enum FireError {
    /// No timer has run.
    #[error(transparent)]
    Unknown(#[from] CheckError),
    /// The state is torn.
    #[error("{}", panic.message)]
    Panicked {
        /// The timer's position in the firing.
        command: u32,
        panic: TimerPanic,
    },
}

/// Why a batch is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// The commands are sound, but the user's code in one of them panics.
    #[error("a key panics: {message}")]
    Probe { message: String },
    /// The sender knows commands that this version does not, or is faulty: update this member.
    #[error("not a command of this version: {0}")]
    Unknown(#[from] Unknown),
    /// The sender is faulty.
    #[error("{extra} bytes follow the commands of a batch")]
    Trailing { extra: usize },
    /// Split the commands into several batches.
    #[error("{count} commands are more than the {MAX_COMMANDS} of a batch")]
    TooMany { count: u32 },
    /// The commands cannot be converted to this program's types.
    #[error("{0}")]
    Schema(ErrorText),
    /// The command type's `Deserialize` implementation has a bug.
    #[error("decoding a command panicked: {message}")]
    Panicked { message: String },
}

/// Why a query has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// The sender knows queries that this version does not, or is faulty.
    #[error("not a query of this version: {0}")]
    Unknown(#[source] Unknown),
    /// A panicked command is being undone. Retry afterwards.
    #[error("the state is being restored")]
    Restoring,
    /// The query has a bug. The state is unaffected.
    #[error("the query panicked: {message}")]
    Panicked { message: String },
    /// Use types that postcard supports.
    #[error("no answer: {0}")]
    Answer(#[source] Unencodable),
}

/// Why a state was not restored. The previous state is left in place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The snapshot comes from a version that this one cannot read: update this member.
    #[error("not a snapshot of this version: {}", .0.for_member())]
    Unknown(#[from] DecodeError),
    /// The state cannot be converted to this program's types.
    #[error("{0}")]
    Schema(ErrorText),
    /// The state comes from a later version, or from a group whose format level has risen further.
    #[error(
        "the state has format level {found}, but this member's version of mosaik or its group has only level {allowed}"
    )]
    Level { found: u8, allowed: Level },
    /// The state's restore function or `Default` implementation has a bug.
    #[error("restoring the state panicked: {message}")]
    Panicked { message: String },
}
