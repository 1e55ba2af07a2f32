//! The groups in which this node may vote, and whether the node is drained.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures::future::BoxFuture;

use crate::{
    compact::VecMap,
    id::GroupId,
    rt::{self, Instant, lock},
};

/// How long a drain by another node counts as in flight while this node waits for the next order.
const BETWEEN_ORDERS: Duration = Duration::from_secs(10);

/// Lists a group from `join` until the node has given up its place, even while no replica runs.
#[derive(Debug, Default)]
pub(crate) struct Writers(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    names: VecMap<GroupId, String>,
    /// The number of drains in flight.
    drains: usize,
    /// Whether a drain has completed. The node then only observes the groups that it joins.
    is_drained: bool,
    /// When this node has last completed an order of a drain by another node.
    ordered: Option<Instant>,
    /// Whether a shutdown has stopped a member, which then cannot retire.
    is_shut_down: bool,
    directory: Option<Weak<dyn DataDirectory>>,
}

/// Gives access to the logs on disk, which a higher layer owns.
pub(crate) trait DataDirectory: Send + Sync {
    /// Opens the logs if the program has not, and lists them.
    fn stored(self: Arc<Self>) -> BoxFuture<'static, Stored>;
}

/// The groups for which the data directory holds the log of a voter or a learner.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    /// A log from before 0.1.2 has no name.
    pub(crate) groups: Vec<(GroupId, Option<String>)>,
    /// The groups that the program has left without losing its vote. They are not in `groups`.
    pub(crate) left: Vec<(GroupId, Option<String>)>,
    /// The id of the charter whose log is stored, for the groups that have a log.
    pub(crate) charters: Vec<(GroupId, [u8; 16])>,
    /// Why the lists may lack groups.
    pub(crate) gap: Option<String>,
}

impl Stored {
    pub(crate) fn unreadable(why: &str) -> Self {
        Self {
            gap: Some(format!("its logs cannot be listed: {why}")),
            ..Self::default()
        }
    }
}

/// Counts as a drain in flight until it is dropped.
pub(crate) struct Draining<'a>(&'a Writers);

impl Writers {
    pub(crate) fn set_directory(&self, directory: Weak<dyn DataDirectory>) {
        lock(&self.0).directory = Some(directory);
    }

    /// The groups in which this node may vote according to its disk, whether or not the program has joined them.
    pub(crate) async fn stored(&self) -> Stored {
        let directory = lock(&self.0).directory.as_ref().and_then(Weak::upgrade);
        match directory {
            Some(directory) => directory.stored().await,
            None => Stored::unreadable("the node does not run"),
        }
    }

    /// Records how the program has entered a group.
    pub(crate) fn enter(&self, name: &str, is_writer: bool) {
        let (mut state, group) = (lock(&self.0), GroupId::from_name(name));
        match is_writer && !state.is_drained {
            true => state.names.insert(group, name.into()),
            false => state.names.remove(&group),
        };
    }

    pub(crate) fn remove(&self, group: &GroupId) {
        lock(&self.0).names.remove(group);
    }

    pub(crate) fn has(&self, group: &GroupId) -> bool {
        lock(&self.0).names.contains_key(group)
    }

    pub(crate) fn names(&self) -> Vec<String> {
        lock(&self.0).names.values().cloned().collect()
    }

    pub(crate) fn note_shutdown(&self) {
        lock(&self.0).is_shut_down = true;
    }

    pub(crate) fn is_shut_down(&self) -> bool {
        lock(&self.0).is_shut_down
    }

    /// Keeps the node draining until the operator's next order is due.
    pub(crate) fn await_order(&self) {
        lock(&self.0).ordered = Some(rt::now());
    }

    pub(crate) fn begin_drain(&self) -> Draining<'_> {
        lock(&self.0).drains += 1;
        Draining(self)
    }

    /// Marks the node as drained, unless it may still vote. Returns the names of the groups that prevent the mark.
    pub(crate) fn seal(&self) -> Vec<String> {
        let mut state = lock(&self.0);
        state.is_drained |= state.names.is_empty();
        state.names.values().cloned().collect()
    }

    pub(crate) fn is_drained(&self) -> bool {
        lock(&self.0).is_drained
    }

    pub(crate) fn is_draining(&self) -> bool {
        let state = lock(&self.0);
        let awaits_order = state
            .ordered
            .is_some_and(|it| it.elapsed() < BETWEEN_ORDERS);
        state.is_drained || state.drains > 0 || awaits_order
    }
}

impl Drop for Draining<'_> {
    fn drop(&mut self) {
        lock(&self.0.0).drains -= 1;
    }
}
