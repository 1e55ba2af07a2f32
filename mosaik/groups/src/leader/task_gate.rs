//! Holds a leader's timers back until its leader tasks have started, so that the tasks see the timers' events.

use std::sync::Arc;

use mosaik_base::{compact::VecMap, rt::watch};

use super::permit::Permit;

/// The stage of each leader task of one member. Clones share the stages.
#[derive(Clone, Debug, Default)]
pub struct TaskGate(watch::Sender<VecMap<u64, Stage>>);

/// How far a leader task has come.
#[derive(Debug)]
pub enum Stage {
    /// The task has had no turn.
    Absent,
    /// The task waits until its node has loaded all replicas. Timers wait with it, however long that takes.
    Loading,
    /// The task has first yielded, or has returned, in the turn with this permit.
    Started(Arc<Permit>),
    /// The task has failed in this term. Timers do not wait for its back-off.
    Failed(u64),
    /// The node shuts down. The next leader's task shall get the timers' events.
    Stopping,
}

impl TaskGate {
    pub fn add(&self, task: u64) {
        self.0
            .send_modify(|all| drop(all.insert(task, Stage::Absent)));
    }

    /// Does nothing if the task has been removed, or is stopping.
    pub fn set(&self, task: u64, stage: Stage) {
        self.0.send_if_modified(|all| {
            all.get_mut(&task)
                .filter(|current| !matches!(current, Stage::Stopping))
                .map(|current| *current = stage)
                .is_some()
        });
    }

    pub fn remove(&self, task: u64) {
        self.0.send_if_modified(|all| all.remove(&task).is_some());
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.0
            .borrow()
            .values()
            .any(|stage| matches!(stage, Stage::Stopping))
    }

    pub(super) fn is_loading(&self) -> bool {
        self.0
            .borrow()
            .values()
            .any(|stage| matches!(stage, Stage::Loading))
    }

    /// Waits until each task has started or failed in `term`.
    pub(super) async fn opened(&self, term: u64) {
        let is_ready = |stage: &Stage| match stage {
            Stage::Absent | Stage::Loading | Stage::Stopping => false,
            Stage::Started(permit) => permit.term == term && !permit.revoked.is_cancelled(),
            Stage::Failed(failed) => *failed == term,
        };
        // `self` owns the sender, so the channel stays open.
        drop(
            self.0
                .subscribe()
                .wait_for(|all| all.values().all(is_ready))
                .await,
        );
    }
}
