//! Decides which job of a dropped batch uses up a try, for in-memory shares and durable queues alike.
//!
//! A worker's own loop may hold many jobs, and drop them all when one of them fails. Nothing says which of them have run.
//! The first job to end is the likeliest cause, so only that job uses up a try, and the others go back as unseen.
//!
//! That guess can be wrong, for example if the loop acknowledges nothing until the whole batch has succeeded. So the guess
//! never uses up a last try. The job then runs once more, alone, and that run decides.

use super::receipt::Outcome;

/// Tracks a worker's loop since it last took a job, to decide whether a job that it drops has used up a try.
#[derive(Debug, Default)]
pub struct Blame {
    /// Whether the loop held no other job when it took that job.
    is_alone: bool,
    /// Whether a job has failed or was postponed, which explains why the loop drops its other jobs.
    has_cause: bool,
}

impl Blame {
    /// Records that the loop takes a job while it holds `held` others.
    pub fn note_take(&mut self, held: usize) {
        self.is_alone = held == 0;
        self.has_cause = false;
    }

    /// Returns the outcome to report for a job that ends without an acknowledgement.
    pub fn judge(&mut self, outcome: Outcome, is_last_try: bool) -> Outcome {
        let judged = match outcome {
            Outcome::Unseen | Outcome::Unreadable | Outcome::Fenced => return outcome,
            Outcome::Dropped | Outcome::TimedOut if self.has_cause => Outcome::Unseen,
            Outcome::Dropped | Outcome::TimedOut if is_last_try && !self.is_alone => {
                Outcome::Suspected
            }
            _ => outcome,
        };
        self.has_cause = true;
        judged
    }
}
