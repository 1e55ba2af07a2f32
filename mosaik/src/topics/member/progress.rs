//! Follows the progress of named consumers by their heartbeats. Nothing here reads a clock.

use std::{collections::BTreeMap, time::Duration};

use mosaik_base::{rt::Instant, status::Stall};

use crate::topics::{
    message::{Blocker, HEARTBEAT, Heartbeat},
    state::log::Log,
};

/// A consumer counts as connected for this time after a heartbeat.
const CONNECTED: Duration = HEARTBEAT.saturating_mul(3);

/// Has at most one record for each name that the topic stores.
#[derive(Default)]
pub(super) struct Progress(BTreeMap<String, Record>);

struct Record {
    heartbeat: Heartbeat,
    received_at: Instant,
    committed: u64,
    /// The first heartbeat that has found the consumer in this place, with messages to read.
    due_since: Option<Instant>,
}

impl Progress {
    pub(super) fn record(&mut self, log: &Log, heartbeat: Heartbeat, now: Instant) {
        let Some(named) = log.consumers.get(&heartbeat.name) else {
            return;
        };
        let committed = named.position.offset;
        let is_holder = named
            .holder
            .is_some_and(|(number, _)| number == heartbeat.holder);
        // A program may replace its consumer at each error, before the heartbeat with that error arrives.
        let has_just_failed = heartbeat.is_last && heartbeat.blocker.is_some();
        if !is_holder && !has_just_failed {
            return;
        }
        let unmoved = self
            .current(log, &heartbeat.name, now)
            .filter(|earlier| earlier.heartbeat.offset == heartbeat.offset);
        let since = unmoved.and_then(|earlier| earlier.due_since).unwrap_or(now);
        let is_due = heartbeat.offset.max(committed) < log.end.offset;
        let record = Record {
            heartbeat,
            received_at: now,
            committed,
            due_since: is_due.then_some(since),
        };
        if self
            .0
            .insert(record.heartbeat.name.clone(), record)
            .is_none()
        {
            self.0.retain(|name, _| log.consumers.contains_key(name));
        }
    }

    pub(super) fn stall(&self, log: &Log, name: &str, now: Instant) -> Option<Stall> {
        let record = self.current(log, name, now)?;
        let cause = record.heartbeat.blocker.map(|blocker| match blocker {
            Blocker::Unreadable(offset) => Stall::Unreadable { offset },
            Blocker::Gap => Stall::Gap,
            Blocker::MissingSegment => Stall::MissingSegment,
            Blocker::OtherHistory => Stall::OtherHistory,
        });
        // The consumer may have moved or stopped since its last heartbeat.
        let waited = record.due_since.map(|since| record.received_at - since);
        Stall::judge(cause, waited.unwrap_or_default())
    }

    /// The record of a connected consumer, unless a commit or an operator has moved the name since.
    fn current(&self, log: &Log, name: &str, now: Instant) -> Option<&Record> {
        let named = log.consumers.get(name)?;
        self.0.get(name).filter(|record| {
            now < record.received_at + CONNECTED
                && named.holder.is_some()
                && named.position.offset == record.committed
        })
    }
}
