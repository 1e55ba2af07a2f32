//! Why a replica stops.

use crate::proto::{level::Level, log_id::LogId};

/// An error that stops a replica. A replica never skips an entry, because its state would diverge.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FatalError {
    /// The group's format level has risen beyond this version. The member keeps its log.
    #[error(
        "entry {index} has format {found}, this version knows the formats up to level {known}; update mosaik on this member"
    )]
    Format { index: u64, found: u8, known: Level },
    /// The leader is faulty or runs another version: see which versions the members run.
    #[error("entry {index} cannot be decoded: {reason}")]
    Malformed { index: u64, reason: String },
    /// The leader runs a version with commands that this version lacks. Update this member.
    #[error(
        "entry {index} holds a command that this version does not know; update this member: {reason}"
    )]
    Unknown { index: u64, reason: String },
    /// The group has switched to types that this program cannot read. Update this member.
    #[error("this program cannot follow the switch in entry {index}; update this member: {reason}")]
    Switch { index: u64, reason: String },
    /// An entry arrived out of order. This is a bug and should be reported.
    #[error("entry {got} cannot be applied after {last:?}")]
    Order {
        /// The last entry that was applied.
        last: Option<LogId>,
        got: LogId,
    },
    /// This is a bug and should be reported. The member recovers its state on restart.
    #[error("a command that panicked cannot be undone: the log has no entry {index}")]
    Missing { index: u64 },
    /// The snapshot is from a newer version or is unreadable. Update this member or check the disk.
    #[error("the state cannot be restored: {reason}")]
    Restore { reason: String },
    /// The snapshot file is damaged, and no sound state is in memory. A peer must send the state.
    #[error("the state cannot be restored: {reason}")]
    Damaged { reason: String },
    /// The disk has failed.
    #[error("the log cannot be read: {reason}")]
    Log { reason: String },
}

impl FatalError {
    pub(super) fn malformed(index: u64, reason: &impl ToString) -> Self {
        let reason = reason.to_string();
        Self::Malformed { index, reason }
    }

    pub(crate) fn restore(reason: &impl ToString) -> Self {
        let reason = reason.to_string();
        Self::Restore { reason }
    }
}
