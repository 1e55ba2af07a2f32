//! Finds the job that kills its workers, for volatile shares and durable queues alike.
//!
//! A worker holds many jobs when it dies, and most deaths have nothing to do with any of them. So a first death is only
//! noted. From the second death on, the jobs are *suspects*, and run in groups of half the size. A group without the
//! culprit finishes, and the group with it is halved again, until the culprit runs alone. Only a death in such a *trial*
//! uses up one of its tries.
//!
//! For example, if a worker with 100 jobs is killed twice, the next worker runs them as two groups of 50, and the search is
//! over. If one of them is fatal, six more deaths isolate it.

/// How strongly a job is suspected of killing its workers, which decides how many jobs may run beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspicion {
    /// One worker has died with the job, which still runs as usual.
    Noted,
    /// The job runs in a group of at most this many suspects.
    Among(u32),
    /// The job gets a trial. The trial waits only briefly for the worker's other jobs, and keeps further jobs away only
    /// briefly, so that no long job stops a worker.
    Alone,
    /// A worker has died in the job's trial while it also had other jobs. So the next trial admits no other job, however
    /// long that takes.
    Isolated,
}

impl Suspicion {
    /// The suspicion after the death of a worker that held this job and `held - 1` others.
    pub fn after_death(before: Option<Self>, held: usize) -> Self {
        let held = u32::try_from(held).unwrap_or(u32::MAX);
        let group = match before {
            None => return Self::Noted,
            Some(Self::Noted) => held,
            Some(Self::Among(limit)) => limit.min(held),
            Some(Self::Alone) if held == 1 => return Self::Alone,
            Some(Self::Alone | Self::Isolated) => return Self::Isolated,
        };
        match group.div_ceil(2) {
            ..=1 => Self::Alone,
            half => Self::Among(half),
        }
    }

    pub fn needs_trial(self) -> bool {
        matches!(self, Self::Alone | Self::Isolated)
    }
}

#[cfg(test)]
mod tests {
    use super::Suspicion::{self, Alone, Among, Isolated, Noted};

    #[test]
    fn each_death_halves_the_group() {
        for (before, held, after) in [
            (None, 100, Noted),
            (Some(Noted), 100, Among(50)),
            (Some(Noted), 1, Alone),
            (Some(Among(50)), 100, Among(25)),
            (Some(Among(50)), 3, Among(2)),
            (Some(Among(2)), 100, Alone),
            (Some(Alone), 1, Alone),
            (Some(Alone), 2, Isolated),
            (Some(Isolated), 1, Isolated),
        ] {
            let found = Suspicion::after_death(before, held);
            assert_eq!(found, after, "{before:?} with {held} held job(s)");
        }
    }
}
