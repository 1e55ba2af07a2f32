//! The recent failures of a member's leader tasks and lock tasks.

use std::{fmt, time::Duration};

use crate::{
    rt::Instant,
    status::{Problem, Subject},
};

/// After this many failures in a row, a task keeps failing.
const TOLERATED: u32 = 3;
/// How long a task that keeps failing is a fault after each failure. Longer than any back-off.
const ACUTE: Duration = Duration::from_secs(30);

/// The failures in a row of one task.
#[derive(Clone, Debug)]
pub(crate) struct TaskFailures {
    /// The kind and the name of the task.
    pub(crate) task: String,
    /// Whether the task runs under the group's lead, rather than under a lock.
    pub(crate) leads: bool,
    pub(crate) count: u32,
    pub(crate) latest: Instant,
    /// The latest error. It can hold the application's data, so it never leaves the node.
    pub(crate) error: Option<String>,
}

impl TaskFailures {
    pub(crate) fn keeps_failing(&self) -> bool {
        self.count >= TOLERATED
    }

    pub(crate) fn problem(&self, group: &Subject) -> Problem {
        const REMEDY: &str = "the node's log has the error";
        let remedy = match self.leads {
            true => "the node's log has the error, and `mosaik group transfer` tries another voter",
            false => REMEDY,
        };
        match self.keeps_failing() && self.latest.elapsed() < ACUTE {
            true => group.fault(format!("{} keeps failing", self.task), remedy),
            false => group.risk(format!("{} has failed", self.task), REMEDY),
        }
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
