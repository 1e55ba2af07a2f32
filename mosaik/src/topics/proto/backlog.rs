//! The open jobs that a leader knows, without their payloads, and the order within each key.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::exchange::{Lane, Try};

/// Milliseconds since the start of the leader's turn. A `Duration` would take twice the room.
pub(super) type Millis = u64;

pub(super) fn millis(time: Duration) -> Millis {
    time.as_millis().try_into().unwrap_or(Millis::MAX)
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub(super) jobs: BTreeMap<u64, Job>,
    /// The jobs with a key that are `Waiting` or `Closing`.
    lanes: BTreeSet<(Lane, u64)>,
    holds: BTreeMap<Lane, Hold>,
    /// The jobs to route. Such a list may be outdated, so [`ready`](Self::ready) decides.
    pub(super) pool: BTreeSet<u64>,
    /// The jobs to route at a later time.
    pub(super) timers: BTreeSet<(Millis, u64)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Job {
    pub(super) lane: Option<Lane>,
    pub(super) due: Millis,
    pub(super) failures: u32,
    pub(super) place: Place,
    pub(super) origin: Origin,
    /// Whether the job goes to the least busy worker, whatever its key.
    pub(super) is_moving: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Waiting,
    /// A worker has the job, or its end is not stored yet. Until then, a new leader could repeat the job, so its key stays.
    Held,
    /// The job has ended without a worker, which is not stored yet.
    Closing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// Only a worker or an operator has named the job, so earlier jobs of its key may be unknown.
    Greeting,
    Log,
    Letter,
}

/// The one worker that has jobs of a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    pub(super) worker: u64,
    /// The held jobs, including those whose ends are not stored yet.
    pub(super) jobs: u32,
    /// The held jobs that the worker has not ended.
    pub(super) unended: u32,
    /// Whether further jobs wait for the end of the hold.
    is_halted: bool,
}

impl Backlog {
    /// Returns a job, which is added if it is unknown.
    pub(super) fn know(&mut self, job: Try) -> &mut Job {
        self.jobs.entry(job.offset).or_insert_with(|| {
            self.lanes.extend(job.lane.map(|lane| (lane, job.offset)));
            Job {
                lane: job.lane,
                due: 0,
                failures: job.failures,
                place: Place::Waiting,
                origin: Origin::Greeting,
                is_moving: false,
            }
        })
    }

    pub(super) fn place_of(&self, offset: u64) -> Option<Place> {
        self.jobs.get(&offset).map(|job| job.place)
    }

    pub(super) fn update(&mut self, offset: u64, change: impl FnOnce(&mut Job)) {
        self.jobs.entry(offset).and_modify(change);
    }

    /// Returns a job that waits, and is the next of its key.
    pub(super) fn next_in_lane(&self, offset: u64) -> Option<Job> {
        let job = self.jobs.get(&offset)?;
        let is_next = job.lane.is_none_or(|lane| self.head(lane) == Some(offset));
        (is_next && job.place == Place::Waiting && job.origin != Origin::Greeting).then_some(*job)
    }

    /// Returns a job that a worker may get now. Any other job returns to the pool when its obstacle ends.
    pub(super) fn ready(&mut self, offset: u64, now: Millis) -> Option<Job> {
        let job = self.next_in_lane(offset)?;
        if job.due > now {
            self.timers.insert((job.due, offset));
            return None;
        }
        let is_halted = self.hold_of(&job).is_some_and(|hold| hold.is_halted);
        (!is_halted).then_some(job)
    }

    pub(super) fn offer(&mut self, offset: u64, now: Millis) {
        if self.ready(offset, now).is_some() {
            self.pool.insert(offset);
        }
    }

    pub(super) fn offer_due(&mut self, now: Millis) {
        while let Some(&(_, offset)) = self.timers.first().filter(|(due, _)| *due <= now) {
            self.timers.pop_first();
            self.offer(offset, now);
        }
    }

    /// The jobs of a key that wait after this offset.
    pub(super) fn behind(&self, lane: Lane, offset: u64) -> impl Iterator<Item = u64> {
        let later = (lane, offset.saturating_add(1))..=(lane, u64::MAX);
        self.lanes.range(later).map(|(_, offset)| *offset)
    }

    pub(super) fn hold_of(&self, job: &Job) -> Option<Hold> {
        self.holds.get(&job.lane?).copied()
    }

    /// Marks a job as held. Returns `false` unless the job was waiting.
    pub(super) fn hold(&mut self, offset: u64, worker: u64, now: Millis) -> bool {
        let job = self.jobs.get_mut(&offset);
        let Some(job) = job.filter(|job| job.place == Place::Waiting) else {
            return false;
        };
        job.place = Place::Held;
        self.pool.remove(&offset);
        if let Some(lane) = job.lane {
            let was_listed = self.lanes.remove(&(lane, offset));
            debug_assert!(
                was_listed,
                "job {offset} has waited outside its key's order"
            );
            let hold = self.holds.entry(lane).or_insert(Hold {
                worker,
                jobs: 0,
                unended: 0,
                is_halted: false,
            });
            hold.jobs += 1;
            hold.unended += 1;
            // Two workers may greet a new leader with jobs of one key. The key then waits for both.
            hold.is_halted |= hold.worker != worker;
            self.offer_head(lane, now);
        }
        true
    }

    /// Records that a worker has ended a held job, and returns the job's key.
    pub(super) fn note_end(&mut self, offset: u64) -> Option<Lane> {
        let lane = self.jobs.get(&offset)?.lane?;
        self.holds.get_mut(&lane)?.unended -= 1;
        Some(lane)
    }

    /// Whether an earlier job of this job's key is still open.
    pub(super) fn is_behind_key(&self, offset: u64, job: &Job) -> bool {
        job.lane
            .is_some_and(|lane| self.holds.contains_key(&lane) || self.head(lane) != Some(offset))
    }

    pub(super) fn end_delay(&mut self, offset: u64, now: Millis) {
        if let Some(job) = self.jobs.get_mut(&offset) {
            self.timers.remove(&(job.due, offset));
            job.due = job.due.min(now);
            self.offer(offset, now);
        }
    }

    pub(super) fn halt(&mut self, lane: Lane) {
        self.holds
            .entry(lane)
            .and_modify(|hold| hold.is_halted = true);
    }

    /// Makes a job wait again.
    pub(super) fn put_back(&mut self, offset: u64, now: Millis) {
        let Some(job) = self.jobs.get_mut(&offset) else {
            return;
        };
        let place = std::mem::replace(&mut job.place, Place::Waiting);
        match job.lane {
            Some(lane) => {
                self.lanes.insert((lane, offset));
                self.leave(lane, place, now);
            }
            None => self.offer(offset, now),
        }
    }

    pub(super) fn remove(&mut self, offset: u64, now: Millis) {
        let Some(job) = self.jobs.remove(&offset) else {
            return;
        };
        self.pool.remove(&offset);
        self.timers.remove(&(job.due, offset));
        if let Some(lane) = job.lane {
            self.lanes.remove(&(lane, offset));
            self.leave(lane, job.place, now);
        }
    }

    #[cfg(test)]
    pub(super) fn entry_bytes(&self) -> usize {
        self.jobs.len() * size_of::<(u64, Job)>()
            + self.lanes.len() * size_of::<(Lane, u64)>()
            + self.holds.len() * size_of::<(Lane, Hold)>()
            + self.pool.len() * size_of::<u64>()
            + self.timers.len() * size_of::<(Millis, u64)>()
    }

    fn leave(&mut self, lane: Lane, place: Place, now: Millis) {
        debug_assert!(
            place != Place::Held || self.holds.contains_key(&lane),
            "a key was free while one of its jobs was held"
        );
        if place == Place::Held
            && let Some(hold) = self.holds.get_mut(&lane)
        {
            hold.jobs -= 1;
            if hold.jobs > 0 {
                return;
            }
            self.holds.remove(&lane);
        }
        self.offer_head(lane, now);
    }

    pub(super) fn offer_head(&mut self, lane: Lane, now: Millis) {
        if let Some(head) = self.head(lane) {
            self.offer(head, now);
        }
    }

    fn head(&self, lane: Lane) -> Option<u64> {
        let (found, offset) = self.lanes.range((lane, 0)..).next()?;
        (*found == lane).then_some(*offset)
    }
}
