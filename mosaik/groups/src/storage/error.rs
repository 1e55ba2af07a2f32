//! Storage errors.

use std::{
    io,
    path::{Path, PathBuf},
};

use mosaik_base::{id::GroupId, rt};

use super::record::LogId;

/// Formats an operating system error, and adds advice if the disk is full.
fn describe_io_error(kind: io::ErrorKind, reason: &str) -> String {
    match is_full(kind) {
        true => format!("the disk is full, free some space ({reason})"),
        false => reason.into(),
    }
}

/// Whether `kind` means that the disk or the quota is full.
pub(crate) fn is_full(kind: io::ErrorKind) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(kind, StorageFull | QuotaExceeded)
}

/// Why the logs in a directory cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum OpenError {
    /// Check the disk and the permissions, then restart.
    #[error("cannot use {}: {}", path.display(), describe_io_error(*kind, reason))]
    Io {
        path: PathBuf,
        kind: io::ErrorKind,
        reason: String,
    },
    /// The file was altered or partly lost. Restore the whole directory from a backup that includes
    /// the last write. Alternatively, remove the directory, and the node joins its groups as a new
    /// member.
    #[error("{} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// A file is missing. Recover as for `Damaged`.
    #[error("{} is missing, although {} is there", path.display(), other.display())]
    Missing {
        path: PathBuf,
        /// The file whose presence shows that `path` should exist.
        other: PathBuf,
    },
    /// The file lacks acknowledged writes. Recover as for `Damaged`.
    #[error("{} ends at commit {found}, but commit {expected} was on the disk", path.display())]
    RolledBack {
        path: PathBuf,
        /// The last commit in the file.
        found: u64,
        /// A commit that was acknowledged.
        expected: u64,
    },
    /// A checksum shows that the format number is intact, so this is no damage, and the files must stay as they are.
    #[error(
        "{} has format {found}, this version knows {supported}; run the version that wrote it",
        path.display()
    )]
    Format {
        path: PathBuf,
        found: u64,
        supported: u64,
    },
}

impl OpenError {
    pub(crate) fn io(path: &Path, error: &io::Error) -> Self {
        Self::Io {
            path: path.into(),
            kind: error.kind(),
            reason: error.to_string(),
        }
    }

    pub(crate) fn format(path: &Path, found: u8, supported: u8) -> Self {
        Self::Format {
            path: path.into(),
            found: found.into(),
            supported: supported.into(),
        }
    }

    /// Whether the files have lost data, so that trying again is of no use.
    pub(crate) fn is_damage(&self) -> bool {
        !matches!(self, Self::Io { .. } | Self::Format { .. })
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { kind, .. } if is_full(*kind))
    }

    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::Io { kind, .. } if rt::is_transient(&(*kind).into()))
    }

    pub(crate) fn damaged(path: &Path, reason: impl ToString) -> Self {
        Self::Damaged {
            path: path.into(),
            reason: reason.to_string(),
        }
    }
}

/// A fatal engine error. All operations fail until the storage is reopened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// The disk is full or broken. Fix the disk, then reopen the storage.
    #[error("{} failed: {}", path.display(), describe_io_error(*kind, reason))]
    Io {
        path: PathBuf,
        kind: io::ErrorKind,
        reason: String,
    },
    /// Stored data failed verification. Reopen the storage to find out how to recover.
    #[error("{} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// A bug. Reopen the storage and report the panic.
    #[error("storage in {} panicked: {reason}", path.display())]
    Panicked {
        path: PathBuf,
        /// The panic's message.
        reason: String,
    },
    #[error("storage is closed")]
    Closed,
}

impl Failure {
    pub fn kind(&self) -> io::ErrorKind {
        match self {
            Self::Io { kind, .. } => *kind,
            Self::Damaged { .. } => io::ErrorKind::InvalidData,
            Self::Panicked { .. } => io::ErrorKind::Other,
            Self::Closed => io::ErrorKind::NotConnected,
        }
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        is_full(self.kind())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The engine failed. The result of the write is unknown until the storage is reopened.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// A newer handle has opened the group's log. The holder of this handle must stop.
    #[error("{group:?} was opened again as incarnation {current}, this is {incarnation}")]
    Fenced {
        group: GroupId,
        /// The log incarnation that issued the write.
        incarnation: u64,
        /// The log incarnation that may write.
        current: u64,
    },
    /// A bug in the caller: the write would violate a log invariant. Nothing was written.
    #[error("refused to write: {0}")]
    Refused(#[from] Refusal),
}

impl WriteError {
    pub fn kind(&self) -> io::ErrorKind {
        match self {
            Self::Failed(failure) => failure.kind(),
            Self::Fenced { .. } => io::ErrorKind::PermissionDenied,
            Self::Refused(_) => io::ErrorKind::InvalidInput,
        }
    }
}

/// The log invariant that a write would violate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// Entries must be consecutive, without gaps or overlaps.
    #[error("entry {got} cannot follow entry {last}")]
    NotNext {
        last: LogId,
        /// The entry to be appended.
        got: LogId,
    },
    /// Committed entries are never truncated.
    #[error("cannot truncate the log after {after:?}, entry {committed} is committed")]
    Committed {
        /// The last entry that would be kept.
        after: Option<LogId>,
        committed: LogId,
    },
    /// A truncation cannot reach into the purged entries.
    #[error("cannot truncate the log after {after:?}, entry {purged} was purged")]
    Purged {
        /// The last entry that would be kept.
        after: Option<LogId>,
        /// The last purged entry.
        purged: LogId,
    },
    /// A member votes once per term, and never in an earlier term.
    #[error("a vote in term {got} cannot replace one in term {held}")]
    Vote {
        /// The term of the stored vote.
        held: u64,
        /// The term of the new vote.
        got: u64,
    },
    /// An entry's payload exceeds the limit. Both fields are in bytes.
    #[error("an entry of {len} bytes is over the limit of {limit}")]
    TooLarge { len: usize, limit: usize },
    /// Each entry needs an index for the entry after it.
    #[error("entry {0} has the highest possible index")]
    LastIndex(LogId),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The engine failed. Reopen the storage.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// Why the files of the logs still hold removed entries.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RewriteError {
    #[error("the disk has no room for a copy of the logs; free some space")]
    NoRoom,
    #[error("the logs grow faster than they are copied; try again under less load")]
    Outpaced,
    /// The running logs are not affected.
    #[error("the logs cannot be copied: {0}")]
    Copy(String),
    #[error(transparent)]
    Failed(#[from] Failure),
}
