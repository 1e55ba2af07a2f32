//! The rule for readers that are connected, have due work, and make no progress.

use std::{fmt, time::Duration};

/// Without a known cause, a named consumer, a queue or an outbox is a problem after its work has waited this long.
pub const STALL_AFTER: Duration = Duration::from_secs(60);

/// Why a named consumer or a queue makes no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stall {
    Unreadable {
        offset: u64,
    },
    Gap,
    MissingSegment,
    OtherHistory,
    /// No connected worker reads these jobs.
    UnreadableJobs {
        count: u64,
        first: u64,
    },
    /// This number of waiting jobs hides the later jobs.
    Crowded(usize),
    Unexplained,
}

impl Stall {
    /// `waited` is the time for which due work has made no progress. A known cause counts at once.
    pub fn judge(cause: Option<Self>, waited: Duration) -> Option<Self> {
        match cause {
            None if waited >= STALL_AFTER => Some(Self::Unexplained),
            cause => cause,
        }
    }
}

/// Completes a sentence about the reader.
impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable { offset } => {
                write!(
                    f,
                    "cannot read the message at offset {offset} with its type"
                )
            }
            Self::Gap => f.write_str("has stopped before messages that were dropped or lost"),
            Self::MissingSegment => f.write_str("gets its next messages from no member"),
            Self::OtherHistory => {
                f.write_str("has a position of another history, such as the one before a recovery")
            }
            Self::UnreadableJobs { count, first } => write!(
                f,
                "has {count} job(s) that no worker can read, the first at offset {first}"
            ),
            Self::Crowded(jobs) => write!(
                f,
                "waits, because it cannot look past {jobs} jobs that are postponed or behind their keys"
            ),
            Self::Unexplained => write!(
                f,
                "is connected, but has taken none of its due messages for over {} s",
                STALL_AFTER.as_secs()
            ),
        }
    }
}
