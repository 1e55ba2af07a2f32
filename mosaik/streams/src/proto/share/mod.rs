//! Divides the messages of one producer among the members of a share, until each is acknowledged or abandoned.
//!
//! `jobs` holds the life of a job: delivery, failure, retry and abandonment. `routing` chooses the member
//! for each job, and `member` is the producer's view of one worker. `takeover` moves jobs to idle members, and
//! `reserve` accounts for failing keys. `pacing` limits the jobs in flight.
//! `standing` and `suspicion` recognize broken workers and fatal jobs, and durable queues use them too.

mod jobs;
mod member;
mod pacing;
mod reserve;
mod routing;
mod standing;
mod suspicion;
mod takeover;
#[cfg(test)]
mod tests;

pub use jobs::AbandonReason;
pub(crate) use jobs::{Abandoned, Share};
pub(crate) use member::Profile;
pub use member::retry_delay;
pub(crate) use reserve::JOB_COST;
pub use standing::Standing;
pub use suspicion::Suspicion;
