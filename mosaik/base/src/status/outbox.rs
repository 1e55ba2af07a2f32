//! The status of a group's outboxes.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::health::Severity;

/// One outbox, as the leader of its group sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutboxStatus {
    /// The name that the field had at its first message.
    pub name: String,
    /// The receiving group. `None` if the outbox runs an effect.
    pub to: Option<String>,
    /// Whether the messages move.
    pub flow: OutboxFlow,
    /// Why the messages do not move or are late, as the end of a sentence about the outbox. The text may change.
    pub cause: Option<String>,
    /// Set if health lists a problem for the outbox. A short outage is no problem.
    pub severity: Option<Severity>,
    /// The number of messages that were ever queued.
    pub sent: u64,
    /// The number of messages that the outbox still holds.
    pub backlog: u64,
    /// The encoded size of the backlog, in bytes.
    pub backlog_bytes: u64,
    /// The age of the oldest message in the backlog, in milliseconds.
    pub oldest_millis: u64,
    #[doc(hidden)]
    #[serde(skip)]
    pub non_exhaustive: (),
}

impl OutboxStatus {
    /// Names the worst of the `late` lanes. Other versions read the lane from the cause, so its form is part of the wire format.
    #[doc(hidden)]
    pub fn blame_lane(&mut self, late: usize, lane: &str, cause: &str) {
        self.cause = Some(format!("has {late} late lane(s); `{lane}` {cause}"));
    }

    /// The cause that [`blame_lane`](Self::blame_lane) has given for this lane.
    #[doc(hidden)]
    pub fn cause_of_lane(&self, lane: &str) -> Option<&str> {
        let (_, blamed) = self.cause.as_ref()?.split_once("; `")?;
        blamed.strip_prefix(lane)?.strip_prefix("` ")
    }
}

/// Whether the messages of an outbox move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OutboxFlow {
    /// The messages move, or there are none.
    #[default]
    Flowing,
    /// A backup or a restore holds the outbox.
    Held,
    /// The receiver's own outboxes are full.
    Refused,
    /// The sender or the receiver has gone back in time. An operator must resume the link.
    Waiting,
    /// A message has caused a panic. An operator must retry or skip the message.
    Blocked,
    /// The receiver does not take the messages, or the effect fails. The leader keeps trying.
    #[serde(other)]
    Down,
}

impl fmt::Display for OutboxStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "outbox `{}`", self.name)?;
        if let Some(to) = &self.to {
            write!(f, " to `{to}`")?;
        }
        write!(f, " {}", self.cause.as_deref().unwrap_or("flows"))?;
        match self.backlog {
            0 => Ok(()),
            count => write!(
                f,
                "; the oldest of {count} message(s) is {} s old",
                self.oldest_millis / 1000
            ),
        }
    }
}

impl fmt::Display for OutboxFlow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Flowing => "flowing",
            Self::Held => "held",
            Self::Refused => "refused",
            Self::Waiting => "waiting",
            Self::Blocked => "blocked",
            Self::Down => "down",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blamed_lane_is_found_in_the_cause() {
        let mut status = OutboxStatus::default();
        status.blame_lane(2, "a/12", "fails; `a/1` too");
        assert_eq!(status.cause_of_lane("a/12"), Some("fails; `a/1` too"));
        assert_eq!(status.cause_of_lane("a/1"), None);
        assert_eq!(
            status.cause.unwrap(),
            "has 2 late lane(s); `a/12` fails; `a/1` too"
        );
    }
}
