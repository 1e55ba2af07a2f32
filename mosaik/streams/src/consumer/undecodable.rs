//! Remembers that a consumer has failed to decode a message, for the node's health.

use std::{sync::Mutex, time::Duration};

use mosaik_base::{
    rt::{self, Instant, lock},
    status::{Code, Problem, Subject},
};

use crate::proto::subscription::reason;

/// How long a failure counts after later messages were decoded. A monitor thus sees it even if only some messages fail.
const LINGER: Duration = Duration::from_secs(60);

/// The last failure of one consumer.
#[derive(Debug, Default)]
pub struct Undecodable(Mutex<Option<Failure>>);

#[derive(Debug)]
struct Failure {
    reason: String,
    at: Instant,
    /// Whether no message was decoded since. On a quiet topic, time alone doesn't show that the cause is gone.
    is_latest: bool,
}

impl Undecodable {
    pub fn note_failure(&self, error: &str) {
        *lock(&self.0) = Some(Failure {
            reason: reason(error),
            at: rt::now(),
            is_latest: true,
        });
    }

    pub fn note_success(&self) {
        if let Some(failure) = &mut *lock(&self.0) {
            failure.is_latest = false;
        }
    }

    /// The reason of the last failure, while it counts.
    pub fn current(&self) -> Option<String> {
        let failure = lock(&self.0);
        let failure = failure.as_ref()?;
        let counts = failure.is_latest || rt::now() < failure.at + LINGER;
        counts.then(|| failure.reason.clone())
    }

    /// The fault of a consumer of `topic` that has failed for this reason.
    pub fn fault(topic: &Subject, reason: &str) -> Problem {
        let cause = format!("the consumer cannot decode messages: {reason}");
        let remedy = "deploy a consumer whose type reads them, or roll back their producer";
        topic.fault(Code::DatumsUndecodable, cause, remedy)
    }
}
