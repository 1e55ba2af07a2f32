//! The groups in which this node may vote, and whether the node is drained.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use crate::{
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
    names: BTreeMap<GroupId, String>,
    /// The number of drains in flight.
    drains: usize,
    /// Whether a drain has completed. The node then only observes the groups that it joins.
    is_drained: bool,
    /// When this node has last completed an order of a drain by another node.
    ordered: Option<Instant>,
    /// Whether a shutdown has stopped a member, which then cannot retire.
    is_shut_down: bool,
}

/// Counts as a drain in flight until it is dropped.
pub(crate) struct Draining<'a>(&'a Writers);

impl Writers {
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
