//! Tells a broken worker from a sound one, for volatile shares and durable queues alike.
//!
//! A broken worker, such as one that has lost its database, fails each job at once. It always has room, so it would take
//! most jobs, and use up their tries. A worker that fails most of its jobs is therefore *sick*, and gets one job at a time,
//! with a rest after each failure.
//!
//! But the fault may also lie in the jobs. So a sick worker is throttled only while a sound worker
//! [can take over](Standing::can_relieve).

use std::time::Duration;

/// A worker is sick from this surplus of failed over acknowledged jobs, until the surplus is gone.
const SICK_FROM: u8 = 4;
/// The surplus stops growing here, so that a repaired worker recovers soon.
const MAX_SURPLUS: u8 = 8;
/// How long a throttled worker gets no job after a failure.
const REST: Duration = Duration::from_secs(1);

/// The recent results of one worker. All times are on the dispatcher's clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct Standing {
    surplus: u8,
    is_sick: bool,
    rests_until: Duration,
    last_success: Option<Duration>,
}

impl Standing {
    pub fn count_success(&mut self, now: Duration) {
        self.surplus = self.surplus.saturating_sub(1);
        self.is_sick &= self.surplus > 0;
        self.last_success = Some(now);
    }

    pub fn count_failure(&mut self, now: Duration) {
        self.surplus = (self.surplus + 1).min(MAX_SURPLUS);
        self.is_sick |= self.surplus >= SICK_FROM;
        if self.is_sick {
            self.rests_until = now + REST;
        }
    }

    pub fn is_sick(&self) -> bool {
        self.is_sick
    }

    /// The time before which a throttled worker gets no job.
    pub fn rests_until(&self) -> Duration {
        self.rests_until
    }

    /// Whether this worker does better with the jobs that a sick worker would get.
    ///
    /// Under a backlog no worker has room for long. So a worker also counts if it has just finished a job, because it will
    /// have room again soon. A worker that is stuck in long jobs does not count.
    pub fn can_relieve(&self, has_room: bool, now: Duration) -> bool {
        let makes_progress = self.last_success.is_some_and(|time| now < time + REST);
        !self.is_sick && (has_room || makes_progress)
    }
}
