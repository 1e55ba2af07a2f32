//! The error of a call, and the refusal to run a call.

use std::fmt;

use mosaik_base::{id::PeerId, metrics, status::WriteError};
use serde::{Deserialize, Serialize};

use super::proto::message::{Cause, Failure, Outcome};

/// A call has no answer. The service's own errors are part of its answers instead.
///
/// Check the [`outcome`](Self::outcome) before you repeat a call that is not idempotent. A handler can return this
/// error as part of its own answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallError(Box<FailedCall>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FailedCall {
    /// The service and the method, as in `pricing.quote`.
    call: String,
    peer: Option<PeerId>,
    failure: Failure,
}

impl CallError {
    pub(super) fn new(call: &str, peer: Option<PeerId>, failure: Failure) -> Self {
        metrics::call_failed();
        let call = call.into();
        Self(Box::new(FailedCall {
            call,
            peer,
            failure,
        }))
    }

    /// Whether a handler has run, in any attempt of the call.
    pub fn outcome(&self) -> Outcome {
        self.0.failure.outcome
    }

    /// Why the last attempt failed.
    pub fn cause(&self) -> Cause {
        self.0.failure.cause
    }

    /// The cause in words. For a [`CallRefusal`], the text begins with its reason.
    pub fn reason(&self) -> &str {
        &self.0.failure.detail
    }

    /// The server of the last attempt, if there was an attempt.
    pub fn peer(&self) -> Option<PeerId> {
        self.0.peer
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FailedCall {
            call,
            peer,
            failure,
        } = &*self.0;
        write!(f, "`{call}` failed")?;
        if let Some(peer) = peer {
            write!(f, " at {}", peer.short())?;
        }
        write!(f, ", and {}: {}", failure.outcome, failure.detail)
    }
}

impl std::error::Error for CallError {}

impl From<CallError> for WriteError {
    fn from(error: CallError) -> Self {
        Self::new(error.outcome(), error)
    }
}

/// The decision of a hook or a handler not to run a call. The caller gets a [`CallError`] with the reason.
///
/// The call counts as [`Outcome::DidNotRun`], even if it is not idempotent. So refuse only before the first effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallRefusal(Failure);

impl CallRefusal {
    /// Fails the call with [`Cause::Refused`]. No other server is asked.
    pub fn new(reason: impl fmt::Display) -> Self {
        Self(Failure::not_run(Cause::Refused, reason))
    }

    /// Sends the call to another server. The call fails with [`Cause::Unavailable`] if no other server may take it, or
    /// if the refusal is from a client's hook.
    pub fn unavailable(reason: impl fmt::Display) -> Self {
        Self(Failure::not_run(Cause::Unavailable, reason))
    }

    pub(super) fn into_failure(self) -> Failure {
        self.0
    }
}

impl fmt::Display for CallRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.detail)
    }
}

impl std::error::Error for CallRefusal {}
