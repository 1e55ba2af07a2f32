//! The error of a call.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::proto::message::{Cause, Failure, Outcome};
use crate::{id::PeerId, metrics};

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
