//! The errors of operations on keys.

use mosaik_base::{
    id::keyed::{MAX_HOSTED, MAX_KEYS},
    status::{Outcome, WriteError},
};

use super::proto::{
    directory::{Denial, MAX_TOMBSTONES},
    placement::Shortage,
};
use crate::groups::{GroupError, Refusal};

/// Why an operation on the keys of a keyed group has failed. Each operation is safe to repeat.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The directory has not answered, or refuses the request. Existing keys work without it.
    #[error("{}", directory_failure(.0))]
    Directory(GroupError),
    /// The request cannot succeed as it is. The text says why.
    #[error("{0}")]
    Invalid(String),
    /// The directory does not list the key.
    #[error("the key does not exist")]
    Unknown,
    /// The key has been deleted. See [`Operator::forget`](super::Operator::forget).
    #[error("the key has been deleted; to free its name, forget the key")]
    Deleted,
    /// The keyed group has 1,000 keys, or has had 100,000 deletions.
    #[error(
        "a keyed group has at most {MAX_KEYS} keys, and {MAX_TOMBSTONES} deleted keys; delete a key, or put several objects under one key"
    )]
    TooManyKeys,
    /// Too few live hosts can take the key. Start another host.
    #[error(
        "the key needs {need} host(s), but {have} can take it, and {full} other(s) are at the limit of {MAX_HOSTED} keys; start another host"
    )]
    TooFewHosts {
        /// The number of hosts that can take the key.
        have: usize,
        /// The number of hosts that the key needs.
        need: usize,
        /// The number of live hosts that have 256 keys.
        full: usize,
    },
    /// A backup has held the list of keys for the whole `command_timeout`.
    #[error("a backup is capturing the keys; try again")]
    Held,
    /// A host has keys that this directory may not know. See [`Operator::adopt`](super::Operator::adopt).
    #[error("a host has keys of another directory; start all hosts, and adopt those keys")]
    OtherDirectory,
    /// The key was not deleted, because its outboxes are not known to be empty.
    #[error(
        "the key is not deleted, because {0}; `discard` or the option `--force` drops its messages"
    )]
    Undelivered(String),
    /// The operation has not completed within the `command_timeout`, and may still take effect.
    #[error("the operation is not confirmed, and is safe to repeat: {0}")]
    Unconfirmed(String),
}

fn directory_failure(error: &GroupError) -> String {
    match error {
        GroupError::Refused(Refusal::Operator { .. }) => error.to_string(),
        _ => format!("the directory of the keys has not answered: {error}"),
    }
}

impl KeyError {
    /// Whether the operation has created, deleted or moved its key.
    ///
    /// These operations take several steps, and the hosts finish one that has begun even if its caller gives up. So the
    /// result is [`Outcome::DidNotRun`] only if the deciding step was rejected: by a limit, a lack of hosts, a backup
    /// or undelivered messages. Each other error can also occur in a later step, and gives [`Outcome::MayHaveRun`].
    /// For the same reason, don't rely on the outcome of the error inside [`Directory`](Self::Directory).
    ///
    /// The operations are idempotent, so you can repeat them after any outcome. To pass the error on from a service's
    /// handler, convert it into a [`WriteError`].
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::TooManyKeys | Self::TooFewHosts { .. } | Self::Held | Self::Undelivered(_) => {
                Outcome::DidNotRun
            }
            Self::Directory(_)
            | Self::Invalid(_)
            | Self::Unknown
            | Self::Deleted
            | Self::OtherDirectory
            | Self::Unconfirmed(_) => Outcome::MayHaveRun,
        }
    }

    /// Whether the same operation may succeed later without an operator.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Directory(error) => {
                error.is_transient() || matches!(error, GroupError::Timeout(_))
            }
            Self::TooFewHosts { have, need, full } => have + full < *need,
            Self::Held | Self::Undelivered(_) | Self::Unconfirmed(_) => true,
            _ => false,
        }
    }

    pub(super) fn denied(denial: Denial) -> Self {
        match denial {
            Denial::Stale => Self::Unconfirmed("the key has changed meanwhile".into()),
            Denial::Held => Self::Held,
            Denial::Deleted => Self::Deleted,
            Denial::TooManyKeys => Self::TooManyKeys,
            Denial::OtherDirectory => Self::OtherDirectory,
            Denial::Short(Shortage { have, need, full }) => Self::TooFewHosts { have, need, full },
        }
    }
}

impl From<KeyError> for WriteError {
    fn from(error: KeyError) -> Self {
        Self::new(error.outcome(), error)
    }
}
