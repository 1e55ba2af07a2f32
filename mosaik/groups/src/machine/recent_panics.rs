//! Remembers which commands have panicked on a replica, for the node's status.

use std::{sync::Mutex, time::Duration};

use mosaik_base::{
    compact::VecMap,
    rt::{self, Instant, lock},
    status::CommandPanic,
};

/// How long a status lists a method after its latest panic.
const RECENT: Duration = Duration::from_secs(3600);

/// The number of panics and the time of the latest, with at most one item for each method of the program.
#[derive(Debug, Default)]
pub(crate) struct RecentPanics(Mutex<VecMap<Option<&'static str>, (u64, Instant)>>);

impl RecentPanics {
    pub(super) fn record(&self, method: Option<&'static str>) {
        let mut methods = lock(&self.0);
        let earlier = methods.get(&method).map_or(0, |(count, _)| *count);
        methods.insert(method, (earlier + 1, rt::now()));
    }

    pub(crate) fn list(&self, group: &str) -> Vec<CommandPanic> {
        lock(&self.0)
            .iter()
            .filter(|(_, (_, latest))| latest.elapsed() < RECENT)
            .map(|(method, (count, latest))| CommandPanic {
                group: group.into(),
                method: method.map(String::from),
                count: *count,
                age_secs: latest.elapsed().as_secs(),
                non_exhaustive: (),
            })
            .collect()
    }
}
