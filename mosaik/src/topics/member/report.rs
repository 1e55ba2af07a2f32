//! Describes a member's replica and files for the node's status.

use mosaik_base::{
    compact::Order as _,
    rt,
    status::{Attendance, QueueAbsence, Stall, TopicFiles, TopicReader, TopicStatus},
};

use super::{queue_record::is_removed, replica::TopicReplica};
use crate::topics::{
    proto::dispatcher::{MAX_JOBS, QueueReport},
    state::{
        append::{Declined, check_pace},
        consumer::MAX_SHARES,
        delayed::Times,
        log::Log,
    },
};

/// The most named consumers that a status lists.
const MAX_CONSUMERS: usize = 32;
/// A missed job is a problem for this many milliseconds.
const LATELY: u64 = 3_600_000;
/// A delayed message is overdue after this many milliseconds. A change of the leader takes less.
const OVERDUE: u64 = 5_000;

/// Returns `None` while the state is being restored.
pub(super) fn status(replica: &TopicReplica) -> Option<TopicStatus> {
    let now = replica.times();
    let status = replica.group.peek(|log| describe(log, replica, now))?;
    let holdings = replica.holdings.borrow();
    Some(TopicStatus {
        name: replica.access.topic().into(),
        files: TopicFiles {
            is_complete: holdings.is_complete,
            missing: holdings.missing as u64,
            nowhere: holdings.nowhere.len() as u64,
            damaged: holdings.damaged,
            foreign: holdings.foreign as u64,
            trouble: holdings.trouble.clone(),
            non_exhaustive: (),
        },
        ..status
    })
}

fn describe(log: &Log, replica: &TopicReplica, now: Times) -> TopicStatus {
    let delayed = &log.annex.delayed;
    let program = replica.program;
    let limits = log.declared.map_or(program, |_| log.limits);
    let unneeded = log.slowest().map_or(u64::MAX, |(offset, ..)| offset);
    let needed_bytes = sizes(log)
        .take_while(|(last, _)| *last > unneeded)
        .last()
        .map_or(0, |(_, bytes)| bytes);
    let lower = [
        ("retain", program.retain_millis < limits.retain_millis),
        ("retain_bytes", program.retain_bytes < limits.retain_bytes),
        ("remember", program.remember_millis < limits.remember_millis),
        ("lag", !program.keeps_unread && limits.keeps_unread),
    ];
    TopicStatus {
        first: log.start.offset + 1,
        last: log.end.offset,
        bytes: log.bytes,
        needed_bytes,
        retain_bytes: limits.retain_bytes,
        retain_millis: limits.retain_millis,
        drops_oldest: !limits.keeps_unread,
        declared_lower: lower
            .iter()
            .filter(|(_, is_lower)| *is_lower)
            .map(|&(name, _)| name.into())
            .collect(),
        segments: log.segments.len() as u64,
        is_full: limits.keeps_unread
            && needed_bytes.min(log.refused_bytes) > 0
            && needed_bytes + log.refused_bytes > limits.retain_bytes,
        stall: log.stall.clone(),
        throttle: match check_pace(log, true) {
            Err(Declined::Later(why)) if log.declared.is_some() => Some(why),
            _ => None,
        },
        delayed: delayed.size().count,
        delayed_bytes: delayed.size().bytes,
        is_full_of_delayed: delayed.is_full(),
        overdue: delayed.due_by(now.earlier_by(OVERDUE)).count() as u64,
        consumers: log.consumers.len() as u64,
        readers: readers(log, replica),
        absent_queues: absent_queues(log, replica),
        ..TopicStatus::default()
    }
}

fn absent_queues(log: &Log, replica: &TopicReplica) -> Vec<(String, QueueAbsence)> {
    let absence = |name: &str| {
        if log.shares.contains_key(name) {
            None
        } else if is_removed(replica, log, name) {
            Some(QueueAbsence::Removed)
        } else {
            (log.shares.len() >= MAX_SHARES).then_some(QueueAbsence::NoRoom)
        }
    };
    let names = replica.queue_options.names.iter();
    names
        .filter_map(|name| absence(name).map(|cause| (name.clone(), cause)))
        .collect()
}

/// The open blocks and the segments, the latest first. Each comes as its last offset, and the bytes from its start to the topic's end.
fn sizes(log: &Log) -> impl Iterator<Item = (u64, u64)> {
    let sealed = log
        .segments
        .back()
        .map_or(0, |segment| segment.id.end.offset);
    let blocks = log.tail.sizes().into_iter();
    let segments = log
        .segments
        .iter()
        .rev()
        .map(|segment| (segment.id.end.offset, segment.bytes));
    blocks
        .take_while(move |(last, _)| *last > sealed)
        .chain(segments)
        .scan(0, |sum, (last, bytes)| {
            *sum += bytes;
            Some((last, *sum))
        })
}

fn readers(log: &Log, replica: &TopicReplica) -> Vec<TopicReader> {
    let limits = log.limits;
    let end = log.end.offset;
    let far = sizes(log)
        .find(|(_, bytes)| *bytes > limits.retain_bytes / 2)
        .map_or(0, |(last, _)| last);
    let old = log
        .clock
        .older_than(limits.retain_millis / if limits.keeps_unread { 1 } else { 2 });
    let reader = |name: &str, offset| TopicReader {
        name: name.into(),
        offset,
        lags_by_bytes: offset < far,
        lags_by_age: offset < old,
        ..TopicReader::default()
    };
    let lost: Vec<_> = log
        .lost()
        .map(|id| (id.first - 1, id.end.offset))
        .chain([(0, log.start.offset)])
        .collect();
    let now = rt::now();
    let stall = |name: &str| rt::lock(&replica.consumers).stall(log, name, now);
    let mut consumers: Vec<_> = log
        .consumers
        .iter()
        .map(|(name, consumer)| (consumer.position.offset, name))
        .collect();
    consumers.order();
    // The slowest consumer stays listed, since it may fill the topic.
    if let Some(others) = consumers.get_mut(1..) {
        others.order_by_key(|(offset, name)| (stall(name).is_none(), *offset));
    }
    let consumers = consumers
        .into_iter()
        .take(MAX_CONSUMERS)
        .map(|(offset, name)| TopicReader {
            backlog: end.saturating_sub(offset),
            missed: lost
                .iter()
                .map(|(after, last)| last.saturating_sub(offset.max(*after)))
                .sum(),
            stall: stall(name),
            ..reader(name, offset)
        });
    let shares = log.shares.iter().map(|(name, share)| {
        let stored = TopicReader {
            is_share: true,
            backlog: share.open(end),
            missed: share.missed,
            has_missed_lately: share.missed > share.missed_at.0
                || (share.missed > 0 && rt::unix_millis().abs_diff(share.missed_at.1) < LATELY),
            dead_letters: share.letters.len().saturating_sub(share.queued.len()) as u64,
            is_paused: share.has_too_many_letters(replica.queue_options.letters),
            is_paused_by_operator: log.annex.paused.contains(name),
            ..reader(name, share.finished_from(0))
        };
        with_queue(stored, replica)
    });
    let mut readers: Vec<_> = consumers.chain(shares).collect();
    readers.order_by_key(|reader| reader.offset);
    readers
}

/// Adds the facts that only the leader has.
fn with_queue(share: TopicReader, replica: &TopicReplica) -> TopicReader {
    let Some(queue) = replica.queues.report(&share.name) else {
        return share;
    };
    let is_paused = share.is_paused || share.is_paused_by_operator;
    TopicReader {
        suspects: queue.suspects,
        workers: Some(queue.workers),
        // A pause and a lack of workers are problems of their own.
        stall: stall_of(&queue).filter(|_| queue.workers > 0 && !is_paused),
        attendance: Attendance {
            is_deserted: queue.is_deserted,
            failing_workers: queue.failing_workers,
            failing_keys: queue.failing_keys,
            blocked: queue.blocked,
        },
        ..share
    }
}

fn stall_of(queue: &QueueReport) -> Option<Stall> {
    let cause = if let Some(first) = queue.first_unreadable {
        let count = queue.unreadable;
        Some(Stall::UnreadableJobs { count, first })
    } else if queue.read_error.is_some() {
        Some(Stall::MissingSegment)
    } else {
        queue.is_full.then_some(Stall::Crowded(MAX_JOBS))
    };
    Stall::judge(cause, queue.stalled_for)
}
