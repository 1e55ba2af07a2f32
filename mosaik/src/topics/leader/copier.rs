//! Copies the few open jobs that keep retention from dropping a queue's oldest segment.
//!
//! A topic drops whole segments, oldest first. So one job that is postponed for a day would keep all later segments too,
//! and fill the topic with finished jobs. The leader therefore reads such a job, and stores a copy in the state. The queue
//! then no longer needs the segment, and runs the job from its copy.
//!
//! A queue that is merely behind gets no copies, which would send its whole backlog through the log again. So the leader
//! copies only while the oldest open job stays the same, and only if no job of the segment just waits for a worker.
//!
//! Copies may take half the room of the queue's dead letters. Beyond that, the topic fills up.

use std::{sync::Arc, time::Duration};

use mosaik_base::rt::{self, Instant};

use crate::topics::{
    member::queues::{Queue, READ_TIME},
    proto::orders::JobState,
    state::{
        append::BATCH_BYTES,
        limits::Capacity,
        log::{Log, Segment},
        share::{Share, StoredJob},
    },
};

/// The pause after an attempt that has copied nothing.
pub(super) const PAUSE: Duration = Duration::from_secs(1);
/// How long a share's oldest open job must have stayed the same.
const STANDSTILL: Duration = Duration::from_secs(1);

/// Watches the oldest open job of a share, which may be a copy.
#[derive(Clone, Copy)]
pub(super) struct Standstill {
    oldest: u64,
    since: Instant,
}

impl Standstill {
    pub(super) fn new() -> Self {
        Self {
            oldest: 0,
            since: rt::now(),
        }
    }

    pub(super) fn is_long(&mut self, share: &Share) -> bool {
        let oldest = share.open_jobs(1, u64::MAX).next().unwrap_or(0);
        if std::mem::replace(&mut self.oldest, oldest) != oldest {
            self.since = rt::now();
        }
        self.since.elapsed() >= STANDSTILL
    }
}

/// The last offset of the oldest messages that the share needs, if retention wants to drop them, and if the share has
/// already finished a later job.
pub(super) fn pinned_through(log: &Log, share: &Share) -> Option<u64> {
    let position = share.finished_from(0);
    let passed = share.last_finished();
    // A topic that drops the oldest messages never fills up.
    if passed == position || !log.limits.keeps_unread {
        return None;
    }
    let expired = log.clock.older_than(log.limits.retain_millis);
    let Some(oldest) = log.segments_after(position).next() else {
        // The job is in the open blocks, which only age can drop.
        return (expired > position).then(|| expired.min(passed));
    };
    // Begin at half the limit, so that the copies are stored before the topic is full.
    let mut needed = 0;
    let is_pressing = |segment: &Segment| {
        needed += segment.bytes;
        needed > log.limits.retain_bytes / 2
    };
    let end = oldest.id.end.offset;
    let is_pinned =
        passed >= end && (expired > position || log.segments_after(position).any(is_pressing));
    is_pinned.then_some(end)
}

/// The open jobs through an offset, if their number fits into `room`, and if none of them is about to run.
pub(super) fn choose(queue: &Queue, share: &Share, through: u64, room: Capacity) -> Vec<u64> {
    let free = room.count.saturating_sub(share.queued.len() as u64) as usize;
    let first = share.finished_from(0) + 1;
    let jobs =
        queue.change(|dispatcher| dispatcher.describe(share, first, through, None, free + 1));
    // Copies of only some jobs would free no segment.
    if jobs.len() > free || jobs.iter().any(|job| job.state == JobState::Waiting) {
        return Vec::new();
    }
    jobs.iter().map(|job| job.offset).collect()
}

/// Reads the first of these jobs, as far as they fit into one command and, beside the `used` room, into `room`.
pub(super) async fn read(
    queue: &Queue,
    offsets: &[u64],
    mut used: Capacity,
    room: Capacity,
) -> Vec<StoredJob> {
    let deadline = rt::now() + READ_TIME;
    let mut page = Arc::default();
    let mut jobs = Vec::new();
    let mut bytes = 0;
    for offset in offsets {
        let job = queue.load(*offset, &mut page, deadline).await;
        let Some(job) = job.filter(|job| room.admits(used, job.payload.len())) else {
            break;
        };
        used.count += 1;
        used.bytes += job.payload.len() as u64;
        bytes += job.payload.len() + size_of::<StoredJob>();
        jobs.push(job);
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    jobs
}
