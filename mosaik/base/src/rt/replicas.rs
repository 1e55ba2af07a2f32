//! The replicas of a simulated machine, so that the simulator can compare them at the end of a run.

use std::sync::Mutex;

use futures::future::BoxFuture;

use super::{lock, machine::Process};

/// Compares a replica with its peers. Returns `None` once the replica has stopped.
pub(crate) type Compare = Box<dyn Fn() -> Option<BoxFuture<'static, ()>> + Send>;

/// The replicas of one machine, and the first difference that any of them has reported.
#[derive(Default)]
pub struct Replicas {
    running: Mutex<Vec<Compare>>,
    difference: Mutex<Option<String>>,
}

impl Replicas {
    /// Registers a replica, if the caller runs on a simulated machine.
    pub fn register(compare: Compare) {
        if let Some(process) = Process::current() {
            let mut running = lock(&process.machine().replicas().running);
            running.retain(|compare| compare().is_some());
            running.push(compare);
        }
    }

    /// Records a difference, if the caller runs on a simulated machine.
    pub fn report(text: &str) {
        if let Some(process) = Process::current() {
            lock(&process.machine().replicas().difference).get_or_insert_with(|| text.into());
        }
    }

    /// Returns a comparison for each running replica. The comparisons must run on this machine.
    pub fn comparisons(&self) -> Vec<BoxFuture<'static, ()>> {
        let running = lock(&self.running);
        running.iter().filter_map(|compare| compare()).collect()
    }

    pub fn difference(&self) -> Option<String> {
        lock(&self.difference).clone()
    }
}
