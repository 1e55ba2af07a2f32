//! The faults that a lab finds in the code under test.

/// Why a step of a [`Lab`](super::Lab) has failed. The lab stays usable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LabError {
    /// A timer has panicked and is dropped, timers keep setting themselves to a past time, or an expiry has failed.
    #[error("in `{group}`, {why}")]
    Timer {
        /// The group's name.
        group: String,
        /// The cause.
        why: String,
    },
    /// A message cannot be passed on, and stays in its outbox.
    #[error("the outbox `{outbox}` of `{group}` cannot continue: {why}")]
    Outbox {
        /// The sender's name.
        group: String,
        /// The name of the outbox or lane.
        outbox: String,
        /// The cause.
        why: String,
    },
    /// A state does not survive a snapshot.
    #[error(
        "`{group}` does not survive a snapshot: {why}; look for state that serde skips or changes"
    )]
    Snapshot {
        /// The group's name.
        group: String,
        /// The first difference, or the error of the encoding.
        why: String,
    },
    /// Two replicas differ after the same log.
    #[error(
        "a second replica of `{group}` disagrees: {why}; look for clocks, randomness, statics, `HashMap` order and skipped fields"
    )]
    Differs {
        /// The group's name.
        group: String,
        /// The first difference.
        why: String,
    },
}
