//! The finished jobs, the failed tries and the dead letters of one share. A job is known by the offset of its message.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use mosaik_base::id::PeerId;
use mosaik_streams::Key;
use serde::{Deserialize, Serialize};

use super::limits::Capacity;

/// The number of worker nodes that a share remembers. A forgotten node registers again.
const MAX_WORKERS: usize = 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Share {
    /// Distinguishes the share from an earlier share of its name.
    pub(crate) id: u64,
    /// The `tries` of the latest worker.
    pub(crate) tries: u32,
    /// The nodes that have claimed the share, the latest first.
    pub(crate) workers: VecDeque<PeerId>,
    /// The first and last offset of each run of finished jobs. No two runs touch.
    finished: BTreeMap<u64, u64>,
    /// The failed tries of open jobs, and the leader's [notes](super::queue_notes).
    pub(crate) failures: BTreeMap<u64, u32>,
    pub(crate) letters: BTreeMap<u64, Letter>,
    letter_bytes: u64,
    /// The letters that are open jobs: those that an operator has queued again, and the leader's [copies](Self::keep_copy).
    pub(crate) queued: BTreeSet<u64>,
    /// The number of jobs that were dropped or lost while they were open.
    pub(crate) missed: u64,
    /// `missed` at the last tick that saw it grow, and the time of that tick in milliseconds since 1970.
    pub(crate) missed_at: (u64, u64),
    /// The number of leaders in a row that have vanished together with a worker, soon after their first job.
    pub(crate) takeovers: u32,
}

/// A message on its way to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredJob {
    pub(crate) offset: u64,
    pub(crate) layout: u64,
    pub(crate) key: Option<Key>,
    pub(crate) payload: Bytes,
}

impl StoredJob {
    /// Copies the payload, which would otherwise keep its whole page in memory.
    pub(crate) fn detached(&self) -> Self {
        Self {
            payload: Bytes::copy_from_slice(&self.payload),
            ..*self
        }
    }
}

/// A job that workers have given up. It has a copy of the message, so it does not hold back retention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Letter {
    pub(crate) job: StoredJob,
    /// Can hold the application's data, so no status shows it.
    pub(crate) reason: String,
    pub(crate) failures: u32,
    /// In milliseconds since 1970.
    pub(crate) time: u64,
}

impl Share {
    pub(super) fn new(id: u64, after: u64) -> Self {
        let mut share = Self {
            id,
            ..Self::default()
        };
        share.finish(1, after);
        share
    }

    pub(super) fn add_worker(&mut self, peer: PeerId) {
        self.workers.retain(|worker| *worker != peer);
        self.workers.push_front(peer);
        self.workers.truncate(MAX_WORKERS);
    }

    /// The offset before the first open job after `offset`.
    pub(crate) fn finished_from(&self, offset: u64) -> u64 {
        let run = self.finished.range(..=offset.saturating_add(1)).next_back();
        run.map_or(offset, |(_, last)| offset.max(*last))
    }

    /// Whether the share no longer needs the message. A dead letter has its own copy.
    pub(crate) fn is_finished(&self, offset: u64) -> bool {
        self.finished_from(offset.saturating_sub(1)) >= offset
    }

    pub(crate) fn is_open(&self, offset: u64) -> bool {
        !self.is_finished(offset) || self.queued.contains(&offset)
    }

    /// The number of open jobs in a topic whose last offset is `end`.
    pub(crate) fn open(&self, end: u64) -> u64 {
        let finished: u64 = self
            .finished
            .iter()
            .map(|(first, last)| last - first + 1)
            .sum();
        end.saturating_sub(finished) + self.queued.len() as u64
    }

    /// The last offset that the share no longer needs, whatever lies before it.
    pub(crate) fn last_finished(&self) -> u64 {
        self.finished.values().next_back().copied().unwrap_or(0)
    }

    /// The offsets from `first` to `last` whose messages the share still needs.
    fn unfinished(&self, first: u64, last: u64) -> impl Iterator<Item = u64> {
        let after = |offset: u64| self.finished_from(offset).checked_add(1);
        let all =
            std::iter::successors(after(first.saturating_sub(1)), move |offset| after(*offset));
        all.take_while(move |offset| *offset <= last)
    }

    /// The offsets of the open jobs from `first` to `last`, in order.
    pub(crate) fn open_jobs(&self, first: u64, last: u64) -> impl Iterator<Item = u64> {
        let queued = self.queued.range(first..).copied();
        let mut queued = queued.take_while(move |offset| *offset <= last).peekable();
        let mut unfinished = self.unfinished(first, last).peekable();
        std::iter::from_fn(move || {
            let next = unfinished.peek().copied().unwrap_or(u64::MAX);
            queued
                .next_if(|offset| *offset < next)
                .or_else(|| unfinished.next())
        })
    }

    /// Whether the dead letters have reached their limit, so that the share takes no new jobs. Open jobs do not count.
    pub(crate) fn has_too_many_letters(&self, limit: Capacity) -> bool {
        let mut letters = Capacity {
            count: self.letters.len() as u64,
            bytes: self.letter_bytes,
        };
        if !limit.is_reached_by(letters) {
            return false;
        }
        let queued = self.queued_size();
        letters.count -= queued.count;
        letters.bytes -= queued.bytes;
        limit.is_reached_by(letters)
    }

    /// The room that the open jobs take among the letters.
    pub(crate) fn queued_size(&self) -> Capacity {
        let mut size = Capacity::default();
        for letter in self
            .queued
            .iter()
            .filter_map(|offset| self.letters.get(offset))
        {
            size.count += 1;
            size.bytes += letter.job.payload.len() as u64;
        }
        size
    }

    /// Keeps a copy of the oldest job that needs its segment. The copy is stored as a requeued letter, which already means
    /// an open job whose payload lies beside the log. The job keeps its failures and its due time.
    ///
    /// Any other job is skipped. If it has finished, it must not run again. And if an earlier job has no copy, a new
    /// leader could start this job first, although the two may have one key.
    pub(super) fn keep_copy(&mut self, job: StoredJob, time: u64) {
        let offset = job.offset;
        if offset != self.finished_from(0) + 1 {
            return;
        }
        self.queued.insert(offset);
        self.finish(offset, offset);
        self.letter_bytes += job.payload.len() as u64;
        let letter = Letter {
            job,
            reason: String::new(),
            failures: 0,
            time,
        };
        self.letters.insert(offset, letter);
    }

    pub(super) fn acknowledge(&mut self, first: u64, last: u64) {
        self.finish(first, last);
        while let Some(&offset) = self
            .queued
            .range(first..)
            .next()
            .filter(|offset| **offset <= last)
        {
            self.remove_letter(offset);
        }
    }

    pub(super) fn fail(&mut self, offset: u64, failures: u32) {
        if self.is_open(offset) {
            self.failures.insert(offset, failures);
        }
    }

    pub(super) fn bury(&mut self, letter: Letter) {
        let offset = letter.job.offset;
        self.finish(offset, offset);
        self.remove_letter(offset);
        self.letter_bytes += letter.job.payload.len() as u64;
        self.letters.insert(offset, letter);
    }

    pub(super) fn remove_letter(&mut self, offset: u64) {
        self.queued.remove(&offset);
        self.failures.remove(&offset);
        self.letter_bytes -= self
            .letters
            .remove(&offset)
            .map_or(0, |letter| letter.job.payload.len() as u64);
    }

    /// Gives up the open jobs whose messages are gone.
    pub(super) fn miss(&mut self, first: u64, last: u64) {
        self.missed += self.finish(first, last);
    }

    /// Returns the number of the jobs that were open.
    fn finish(&mut self, mut first: u64, mut last: u64) -> u64 {
        if first > last {
            return 0;
        }
        self.failures
            .extract_if(first..=last, |offset, _| !self.queued.contains(offset))
            .for_each(drop);
        let mut known = 0;
        while let Some((&from, &to)) = self.finished.range(..=last + 1).next_back()
            && to + 1 >= first
        {
            self.finished.remove(&from);
            first = first.min(from);
            last = last.max(to);
            known += to - from + 1;
        }
        self.finished.insert(first, last);
        last - first + 1 - known
    }
}
