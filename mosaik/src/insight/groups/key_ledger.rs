//! A node's memory of its keyed groups, which outlasts the members and clients of single keys.

use std::sync::{Arc, atomic::Ordering::Acquire};

use mosaik_base::{
    compact::{VecMap, VecSet},
    id::keyed,
    rt::{self, Instant, lock},
    status::Group,
};

use crate::groups::facts::{CloseReason, LocalGroup};

#[derive(Debug)]
pub(crate) struct KeyLedger {
    pub(super) began: Instant,
    /// The keyed groups for which this host has been ready.
    pub(super) started: VecSet<String>,
    open: Vec<Arc<LocalGroup>>,
    /// For each keyed group, the counters of the handles that have ended.
    ended: VecMap<String, Group>,
}

impl KeyLedger {
    pub(super) fn new() -> Self {
        Self {
            began: rt::now(),
            started: VecSet::new(),
            open: Vec::new(),
            ended: VecMap::new(),
        }
    }

    /// Adds the member or a client of a key.
    pub(super) fn add(&mut self, shared: &Arc<LocalGroup>) {
        self.sweep();
        self.open.push(shared.clone());
    }

    /// Releases the handles that have ended.
    pub(super) fn sweep(&mut self) {
        let has_ended = |group: &mut Arc<LocalGroup>| match &*group.routes().borrow() {
            Err(why) => *why != CloseReason::Superseded,
            Ok(_) => false,
        };
        for shared in self.open.extract_if(.., has_ended) {
            count(&mut self.ended, &shared);
        }
    }

    /// For each keyed group, a line with the counters of all handles since the node's start.
    pub(super) fn totals(&mut self) -> VecMap<String, Group> {
        self.sweep();
        let mut totals = self.ended.clone();
        self.open.iter().for_each(|group| count(&mut totals, group));
        totals
    }
}

fn count(totals: &mut VecMap<String, Group>, shared: &LocalGroup) {
    if shared.as_client.is_internal.load(Acquire) {
        return;
    }
    let Some((family, _)) = keyed::split(shared.name()) else {
        return;
    };
    let line = totals
        .entry(family.into())
        .or_insert_with(|| Group::line(family));
    let (commands, queries) = shared.calls();
    line.commands.add(&commands);
    line.queries.add(&queries);
    line.timer_lateness.add(&shared.alarm.lateness.read());
    let tasks = lock(&shared.task_state.records);
    line.task_turns += tasks.turns;
    line.task_failures += tasks.failures;
}
