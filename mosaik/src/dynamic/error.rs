//! One error for all subsystems, with the two facts that a caller decides on.

use std::fmt;

use mosaik_base::compact::Order as _;
use mosaik_services::{CallError, Cause, Outcome};
use mosaik_streams::SendError;

use crate::{
    groups::{GroupError, Refusal},
    topics::{AppendError, operator::OperatorError},
};

pub(super) const REJECTED: &str =
    "the program rejects a value in the arguments, and the method did not run";

/// Why an operation has failed. The text may quote peers, so escape it for a terminal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    kind: ErrorKind,
    outcome: Outcome,
    text: String,
}

/// The cause of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// No live peer has the name, or the field, the item or the events do not exist.
    NotFound,
    /// The group or the service has no such method.
    NoMethod,
    /// The JSON does not fit the schema, or the operation does not fit its subject.
    Invalid,
    /// The JSON fits the schema, but the declared type rejects the value.
    Rejected,
    /// The contents of the collection do not allow the write.
    Conflict,
    /// The idempotency key has already run with other content, or for another client.
    KeyReused,
    /// The lease of a write has expired, or was revoked.
    LeaseEnded,
    /// A key, a ticket, a hook or an option keeps this node out.
    Refused,
    /// The other nodes are busy, full or out of reach. A later attempt may succeed.
    Unavailable,
    /// A voter's binary lacks the command or the new types, so that voter needs an update first.
    Outdated,
    /// A watcher has fallen behind too often.
    Lagged,
    /// A value cannot be converted to JSON.
    Unreadable,
    /// Any other failure, such as a panic or a shutdown.
    Failed,
}

impl ErrorKind {
    /// The error of an operation that has had no effect.
    pub(super) fn because(self, text: impl fmt::Display) -> Error {
        Error {
            kind: self,
            outcome: Outcome::DidNotRun,
            text: text.to_string(),
        }
    }
}

impl Error {
    /// The cause.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether the call, the write or the message has taken effect. After `DidNotRun`, a repetition is safe.
    pub fn outcome(&self) -> Outcome {
        self.outcome
    }

    pub(super) fn with_outcome(self, outcome: Outcome) -> Self {
        Self { outcome, ..self }
    }

    pub(super) fn context(self, context: impl fmt::Display) -> Self {
        let text = format!("{context}: {}", self.text);
        Self { text, ..self }
    }

    pub(super) fn unreadable(why: impl fmt::Display) -> Self {
        ErrorKind::Unreadable.because(why)
    }

    /// For a request that changes nothing.
    pub(super) fn of_group(error: GroupError) -> Self {
        let kind = match error {
            _ if error.is_transient() => ErrorKind::Unavailable,
            GroupError::Timeout(_) | GroupError::SessionExpired => ErrorKind::Unavailable,
            GroupError::Unavailable(_) | GroupError::Refused(_) => ErrorKind::Refused,
            GroupError::Unsupported(_) => ErrorKind::Outdated,
            GroupError::TooLarge { .. }
            | GroupError::LeaseFull { .. }
            | GroupError::ArgumentEncoding(_) => ErrorKind::Invalid,
            GroupError::LeaseEnded => ErrorKind::LeaseEnded,
            GroupError::ResultEncoding(_) => ErrorKind::Unreadable,
            GroupError::UnknownKey(_) => ErrorKind::NotFound,
            GroupError::KeyReused { .. } => ErrorKind::KeyReused,
            _ => ErrorKind::Failed,
        };
        kind.because(error)
    }

    pub(super) fn of_method(error: GroupError, is_command: bool) -> Self {
        match error {
            GroupError::Refused(Refusal::Machine) => ErrorKind::Rejected.because(REJECTED),
            error if is_command => {
                let outcome = error.outcome();
                Self::of_group(error).with_outcome(outcome)
            }
            error => Self::of_group(error),
        }
    }

    pub(super) fn of_call(error: CallError) -> Self {
        let kind = match error.cause() {
            Cause::NoServer
            | Cause::Busy
            | Cause::Closing
            | Cause::TimedOut
            | Cause::Disconnected
            | Cause::Unavailable => ErrorKind::Unavailable,
            Cause::Refused => ErrorKind::Refused,
            Cause::Undecodable if error.outcome() == Outcome::DidNotRun => ErrorKind::Rejected,
            Cause::TooLarge if error.outcome() == Outcome::DidNotRun => ErrorKind::Invalid,
            _ => ErrorKind::Failed,
        };
        kind.because(&error).with_outcome(error.outcome())
    }

    /// For a request that changes nothing.
    pub(super) fn of_topic(error: OperatorError) -> Self {
        let kind = match error {
            OperatorError::Refused(_) => ErrorKind::Refused,
            OperatorError::Unavailable(_) | OperatorError::InDoubt(_) => ErrorKind::Unavailable,
        };
        kind.because(error)
    }

    pub(super) fn of_append(error: AppendError) -> Self {
        let kind = match error {
            AppendError::Full(_) | AppendError::Unavailable(_) | AppendError::InDoubt(_) => {
                ErrorKind::Unavailable
            }
            AppendError::Refused(_) => ErrorKind::Refused,
            AppendError::Encode(_) => ErrorKind::Invalid,
            AppendError::KeyReused => ErrorKind::KeyReused,
            AppendError::Closed { .. } => ErrorKind::Failed,
        };
        kind.because(&error).with_outcome(error.outcome())
    }

    pub(super) fn of_send(error: SendError) -> Self {
        let kind = match error {
            SendError::Refused(_) | SendError::Fenced => ErrorKind::Refused,
            SendError::Encode(_) => ErrorKind::Invalid,
            SendError::Undelivered(_) | SendError::Unacknowledged(_) | SendError::NoWorker(_) => {
                ErrorKind::Unavailable
            }
            _ => ErrorKind::Failed,
        };
        kind.because(error)
    }
}

/// Lists names for an error, in order.
pub(super) fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut names: Vec<_> = names.map(|name| format!("`{name}`")).collect();
    names.order();
    match names.is_empty() {
        true => "none".into(),
        false => names.join(", "),
    }
}
