//! The state that a member's supervised tasks share with the rest of the node. It outlasts their turns and restarts.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64},
    },
};

use mosaik_base::rt::watch;

use super::{outside_calls::OutsideCalls, task_failures::TaskRecords};

/// The shared state of all tasks of one group on this node.
pub struct TaskState {
    pub records: Mutex<TaskRecords>,
    /// The number of open steps of all leader tasks.
    pub leader_steps: watch::Sender<usize>,
    pub outside_calls: OutsideCalls,
    /// The tasks for which a leader, on this node or another, has seen the end of an outage since their last turn here.
    pub outage_ends: watch::Sender<BTreeSet<String>>,
    /// Whether the leader tasks must outlast the jobs of a node that stops. It is set before the first task starts.
    pub serves_jobs: AtomicBool,
    /// The index of a periodic entry that a leader task adds to an idle log. No further work is likely to follow that
    /// entry, so the group quiesces again without waiting for `quiesce_after`.
    pub idle_entry: AtomicU64,
}

impl Default for TaskState {
    fn default() -> Self {
        Self {
            records: Mutex::default(),
            leader_steps: watch::Sender::default(),
            outside_calls: OutsideCalls::default(),
            outage_ends: watch::Sender::default(),
            serves_jobs: AtomicBool::new(false),
            // No entry has this index.
            idle_entry: AtomicU64::new(u64::MAX),
        }
    }
}
