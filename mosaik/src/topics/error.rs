//! The errors of producers, consumers and workers.

use mosaik_base::status::{Outcome, WriteError};
use serde::{Deserialize, Serialize};

use super::state::position::TopicPosition;
use crate::groups::GroupError;

/// Why a message is not acknowledged. Check the [`outcome`](Self::outcome) before you send it again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The topic has no room. The text names the consumer, the share, the disk or the limit of delayed messages.
    #[error("the topic is full: {0}")]
    Full(String),
    /// The topic has taken no messages for its `command_timeout`. Try again.
    #[error("the message was not stored: {0}")]
    Unavailable(String),
    /// The answer is missing. Repeat the message only with `send_once`.
    #[error("the message may have been stored: {0}")]
    InDoubt(String),
    /// The producer's options or its type do not fit the topic.
    #[error("the producer was refused: {0}")]
    Refused(String),
    /// The message cannot be encoded, or is larger than [`MAX_DATUM`](super::MAX_DATUM).
    #[error("the message cannot be sent: {0}")]
    Encode(String),
    /// The idempotency key has already stored another message, or a message of another client of a gateway. This message was
    /// not stored.
    ///
    /// The [`outcome`](Self::outcome) is still [`Outcome::MayHaveRun`], because the first message may be your own earlier
    /// attempt, with a timestamp that has changed since. Find out what that message was, before you send this one under a new key.
    #[error(
        "the idempotency key has already run with another message or for another client, so this one was not stored; give a new message a new key"
    )]
    KeyReused,
    /// The network has shut down.
    #[error("the producer is closed: its network is shut down")]
    Closed {
        /// Whether the message was in flight, so that the topic may have stored it.
        may_be_applied: bool,
    },
}

impl AppendError {
    /// Whether the topic has stored the message.
    ///
    /// After [`Outcome::DidNotRun`], this attempt has not stored the message and never will. After
    /// [`Outcome::MayHaveRun`], sending it again can store it twice, unless both attempts use
    /// [`send_once`](super::DurableProducer::send_once) with the same idempotency key.
    ///
    /// `send_all` and `flush` cover many messages. Their error describes only the message that failed, and earlier
    /// messages may be stored whatever its outcome is.
    ///
    /// To pass the error on from a service's handler, convert it into a [`WriteError`].
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Full(_)
            | Self::Unavailable(_)
            | Self::Refused(_)
            | Self::Encode(_)
            | Self::Closed {
                may_be_applied: false,
            } => Outcome::DidNotRun,
            Self::InDoubt(_)
            | Self::KeyReused
            | Self::Closed {
                may_be_applied: true,
            } => Outcome::MayHaveRun,
        }
    }

    pub(super) fn of_group(error: GroupError) -> Self {
        match error {
            GroupError::Closed { may_be_applied } => Self::Closed { may_be_applied },
            GroupError::Refused(why) => Self::Refused(why.to_string()),
            _ if error.is_transient() => Self::Unavailable(error.to_string()),
            GroupError::Unavailable(_) | GroupError::Unsupported(_) => {
                Self::Refused(error.to_string())
            }
            _ => Self::InDoubt(error.to_string()),
        }
    }
}

impl From<AppendError> for WriteError {
    fn from(error: AppendError) -> Self {
        Self::new(error.outcome(), error)
    }
}

/// Why a consumer cannot return its next message. The consumer stays in its place, so the next `recv` tries again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ReadError {
    /// Retention has dropped the next message.
    #[error("retention has dropped the messages through offset {}; `skip_gap` continues after them", through.offset())]
    Dropped {
        /// The last message that is gone.
        through: TopicPosition,
    },
    /// No disk has the next message, and an operator has accepted that loss.
    #[error("the messages through offset {} are lost with their segment; `skip_gap` continues after them", through.offset())]
    Lost {
        /// The last message that is gone.
        through: TopicPosition,
    },
    /// No member that answers has a sound file with the next message.
    #[error(
        "no member that answers has the segment with offsets {first} to {last}; see `mosaik status`"
    )]
    Missing {
        /// The offset of the segment's first message.
        first: u64,
        /// The offset of its last message.
        last: u64,
    },
    /// The position or the mark belongs to another topic, or to messages that a restore has undone.
    #[error(
        "the position belongs to another history of the topic, such as the one before a restore; choose a new start"
    )]
    OtherHistory,
    /// The consumer's type cannot read the next message.
    #[error("the message at offset {} cannot be read: {why}; deploy a type that reads it, or give up this message with `skip_gap`", position.offset())]
    Unreadable {
        /// The position of that message.
        position: TopicPosition,
        /// The difference between the types.
        why: String,
    },
    /// A later consumer holds the name, an operator has changed or removed the name, or the topic was restored or deleted.
    #[error(
        "this handle has lost its name to a later consumer, an operator or a restore, or the topic was deleted"
    )]
    Replaced,
    /// The options or the type do not fit the topic.
    #[error("the consumer was refused: {0}")]
    Refused(String),
    /// The network has shut down, or the worker is drained.
    #[error("the consumer is closed")]
    Closed,
}

impl ReadError {
    pub(super) fn of_group(error: GroupError) -> Self {
        match error {
            GroupError::Closed { .. } => Self::Closed,
            GroupError::Refused(why) => Self::Refused(why.to_string()),
            _ => Self::Refused(error.to_string()),
        }
    }

    /// The last of the messages that will never come.
    pub(super) fn gap_end(&self) -> Option<TopicPosition> {
        match self {
            Self::Dropped { through } | Self::Lost { through } => Some(*through),
            _ => None,
        }
    }
}

/// A [drained](super::DurableWorker::drain) worker has acknowledged jobs that the topic may not have recorded as done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no leader has confirmed the worker's last acknowledgements, so those jobs may run again")]
#[non_exhaustive]
pub struct DrainError;

/// Why a position is not known to be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// Only a consumer with a name can commit.
    #[error("the consumer has no name: give it one with `name`")]
    Unnamed,
    /// The position lies ahead of the consumer, or belongs to another topic.
    #[error("this consumer has not received that position")]
    NotReceived,
    /// See [`ReadError::Replaced`].
    #[error("{}", ReadError::Replaced)]
    Replaced,
    /// The topic has not answered. It is safe to commit again.
    #[error("the position may not be stored: {0}")]
    Unavailable(String),
}

impl CommitError {
    /// Whether the topic has stored the position. A commit is idempotent, so you can repeat it after any outcome.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Unnamed | Self::NotReceived | Self::Replaced => Outcome::DidNotRun,
            Self::Unavailable(_) => Outcome::MayHaveRun,
        }
    }
}

impl From<CommitError> for WriteError {
    fn from(error: CommitError) -> Self {
        Self::new(error.outcome(), error)
    }
}
