//! Copies the few open jobs that keep retention from dropping a queue's oldest segment.
//!
//! A topic drops whole segments, oldest first. So one job that is postponed for a day would keep all later segments too,
//! and fill the topic with finished jobs. The leader therefore reads such a job, and stores a copy in the state. The queue
//! then no longer needs the segment, and runs the job from its copy.
//!
//! Copies may take half the room of the queue's dead letters. Beyond that, the topic fills up.

use std::{sync::Arc, time::Duration};

use crate::{
    rt,
    topics::{
        member::queues::{Queue, READ_TIME},
        state::{
            append::BATCH_BYTES,
            limits::Capacity,
            log::Log,
            share::{Share, StoredJob},
        },
    },
};

/// The pause after an attempt that has copied nothing.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

/// The last offset of the oldest messages that the share needs, if retention wants to drop them, and if the share has
/// already finished a later job. A share that is merely behind gets no copies, because it needs all later segments too.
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
    let is_pressing = log.segments_after(position).any(|segment| {
        needed += segment.bytes;
        needed > log.limits.retain_bytes / 2
    });
    let end = oldest.id.end.offset;
    (passed >= end && (is_pressing || expired > position)).then_some(end)
}

/// The open jobs through an offset, if their number fits into `room`.
pub(super) fn choose(share: &Share, through: u64, room: Capacity) -> Vec<u64> {
    let free = room.count.saturating_sub(share.queued.len() as u64) as usize;
    let offsets = share.unfinished(1, through).take(free + 1);
    let offsets = Vec::from_iter(offsets);
    // Copies of only some jobs would free no segment.
    if offsets.len() > free {
        Vec::new()
    } else {
        offsets
    }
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
