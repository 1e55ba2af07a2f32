//! Measures the present round trip on a connection, with pings that all groups share.
//!
//! A ping passes through the tasks of both nodes, so a starved machine counts like a slow link. A late
//! answer counts too. The result is the median of three pings, which ignores a single pause.

use std::time::Duration;

use mosaik_base::rt::{self, Instant};

/// The shortest time between two pings while the round trip is steady.
const PACE: Duration = Duration::from_millis(500);
/// How long a ping may take, besides two round trips, before the peer counts as not answering.
const OVERDUE: Duration = Duration::from_secs(1);
/// A ping that differs from the median by more than this is repeated at once.
const SURPRISE: Duration = Duration::from_millis(50);

/// The last round trips on one connection.
#[derive(Debug, Default)]
pub(super) struct RoundTrips {
    samples: [Option<Duration>; 3],
    sent: Option<Instant>,
    /// The number of the ping in flight.
    question: Option<u64>,
    is_repeat: bool,
}

impl RoundTrips {
    /// Returns `None` until two pings are answered, and while a ping is overdue.
    pub(super) fn current(&self) -> Option<Duration> {
        let median = self.median()?;
        let sent = self.sent?;
        (self.question.is_none() || sent.elapsed() <= OVERDUE + median * 2).then_some(median)
    }

    /// The shortest of the last pings. A slow link delays each ping, but a busy machine answers some in time.
    pub(super) fn fastest(&self) -> Option<Duration> {
        self.current().and(self.samples.into_iter().flatten().min())
    }

    pub(super) fn is_due(&self) -> bool {
        self.question.is_none() && self.sent.is_none_or(|at| at.elapsed() >= PACE)
    }

    pub(super) fn on_sent(&mut self, question: u64) {
        (self.question, self.sent) = (Some(question), Some(rt::now()));
    }

    /// Returns whether another ping must confirm a change.
    pub(super) fn on_answer(&mut self, question: u64) -> bool {
        let answered = self.question.take_if(|asked| *asked == question);
        let Some(took) = answered.and(self.sent).map(|at| at.elapsed()) else {
            return false;
        };
        self.samples = [Some(took), self.samples[0], self.samples[1]];
        self.is_repeat = !self.is_repeat
            && self
                .median()
                .is_none_or(|median| median.abs_diff(took) > SURPRISE);
        self.is_repeat
    }

    fn median(&self) -> Option<Duration> {
        let [a, b, c] = self.samples;
        c.clamp(a.min(b), a.max(b))
    }
}
