//! The turns and the recent failures of a member's leader tasks and lock tasks.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use mosaik_base::{
    compact::VecMap,
    rt::{self, Instant},
    status::{Alert, Code, Problem, Subject, suggest},
};

/// After this many failures in a row, a task keeps failing.
const TOLERATED: u32 = 3;

/// The records of all tasks of one member.
#[derive(Clone, Debug, Default)]
pub struct TaskRecords {
    /// The tasks that have failed lately, by the ids of their supervisors.
    pub failing: VecMap<u64, TaskFailures>,
    /// The ids of the tasks that run, but have lately failed at all their work on this node.
    pub unfit: BTreeSet<u64>,
    /// When this member has last ended the others' marks for each task, without having had a mark itself.
    pub presumed_outages: BTreeMap<&'static str, Instant>,
    pub turns: u64,
    pub failures: u64,
    /// The number of tasks whose futures exist.
    pub running: u64,
    /// The number of leader tasks that have a supervisor.
    pub leader_tasks: usize,
    /// Whether a shutdown has ended the leader tasks, and waits for other tasks or for answer streams.
    pub has_stopped: bool,
}

impl TaskRecords {
    /// Whether another member should lead.
    pub fn is_unfit(&self) -> bool {
        self.has_stopped
            || !self.unfit.is_empty()
            || self
                .failing
                .values()
                .any(|failures| moves_lead(failures.blamed))
    }
}

/// Whether this number of [blamed](TaskFailures::blamed) failures moves the lead.
pub fn moves_lead(blamed: u32) -> bool {
    blamed >= TOLERATED
}

/// The failures in a row of one task.
#[derive(Clone, Debug)]
pub struct TaskFailures {
    /// The kind and the name of the task.
    pub task: String,
    pub count: u32,
    /// The number of those failures that count against this node's lead.
    pub blamed: u32,
    pub retry: Retry,
    /// The latest error. It can hold the application's data, so it never leaves the node.
    pub error: Option<String>,
}

/// The run that follows a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The run begins before this time, unless the turn has gone to another node.
    Due(Instant),
    /// The run has begun, but may still fail like the earlier runs.
    Running,
    /// The run has outlasted the failed runs.
    Works,
}

impl TaskFailures {
    fn keeps_failing(&self) -> bool {
        self.count >= TOLERATED
    }

    pub fn problem(&self, group: &Subject) -> Option<Problem> {
        const REMEDY: &str = "the node's log has the error";
        let transfer = suggest("group transfer {}", &[&group.name]);
        let remedy = match moves_lead(self.blamed) {
            true => &format!("{REMEDY}; if this node still leads and others vote, run {transfer}"),
            false => REMEDY,
        };
        let has_turn = match self.retry {
            Retry::Due(latest) => rt::now() < latest,
            Retry::Running => true,
            Retry::Works => return None,
        };
        Some(match self.keeps_failing() && has_turn {
            true => group
                .fault(
                    Code::TaskFailed,
                    format!("{} keeps failing", self.task),
                    remedy,
                )
                .raising(Alert::TaskFails),
            false => group.risk(
                Code::TaskFailed,
                format!("{} has failed", self.task),
                REMEDY,
            ),
        })
    }
}

impl fmt::Display for TaskFailures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} has failed {} time(s) in a row",
            self.task, self.count
        )?;
        self.error
            .iter()
            .try_for_each(|error| write!(f, ": {error}"))
    }
}
