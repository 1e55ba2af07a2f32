//! The groups in which this node may vote, and whether the node is drained.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik_base::{
    compact::VecMap,
    id::{GroupId, PeerId},
    rt::{self, Instant, lock},
};

use crate::common::{hooks::Responder, keys::GroupKeys};

/// How long a drain by another node counts as in flight while this node waits for the next order.
const BETWEEN_ORDERS: Duration = Duration::from_secs(10);

/// Lists a group from `join` until the node has given up its place, even while no replica runs.
#[derive(Debug, Default)]
pub struct Writers(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    names: VecMap<GroupId, String>,
    /// The number of drains in flight.
    drains: usize,
    /// The number of those drains whose requester has proved a credential.
    proved_drains: usize,
    /// The last requester of a drain that has proved a credential, until the drain is undone.
    drainer: Option<PeerId>,
    /// The groups in which this node would be a writer without a drain.
    drained: VecMap<GroupId, String>,
    client_keys: Vec<Weak<ClientKey>>,
    /// Whether a drain has completed. The node then only observes the groups that it joins.
    is_drained: bool,
    /// Whether a completed drain has retired a writer. Even without a credential, that drain covers the open groups joined later.
    has_retired: bool,
    /// When this node has last completed an order of a drain by another node.
    ordered: Option<Instant>,
    /// Whether a shutdown has stopped a member, which then cannot retire.
    is_shut_down: bool,
    directory: Option<Weak<dyn DataDirectory>>,
    /// Answers the operators that delete stored groups.
    deleter: Option<Weak<dyn Responder>>,
}

/// Gives access to the logs on disk, which a higher layer owns.
pub(crate) trait DataDirectory: Send + Sync {
    /// Opens the logs if the program has not, and lists them.
    fn stored(self: Arc<Self>) -> BoxFuture<'static, Stored>;
}

/// The groups for which the data directory holds the log of a voter or a learner.
#[derive(Debug, Default)]
pub struct Stored {
    /// A log from before 0.1.2 has no name.
    pub groups: Vec<(GroupId, Option<String>)>,
    /// The groups that the program has left without losing its vote. They are not in `groups`.
    pub left: Vec<(GroupId, Option<String>)>,
    /// The id of the charter whose log is stored, for the groups that have a log.
    pub charters: Vec<(GroupId, [u8; 16])>,
    /// Why the lists may lack groups.
    pub gap: Option<String>,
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
pub struct Draining<'a> {
    writers: &'a Writers,
    is_proved: bool,
}

/// The derived key of a client. While this value lives, that key is a credential for a drain.
pub(crate) struct ClientKey(GroupKeys);

impl Writers {
    pub(crate) fn set_directory(&self, directory: Weak<dyn DataDirectory>) {
        lock(&self.0).directory = Some(directory);
    }

    pub fn set_deleter(&self, deleter: Weak<dyn Responder>) {
        lock(&self.0).deleter = Some(deleter);
    }

    pub fn deleter(&self) -> Option<Arc<dyn Responder>> {
        lock(&self.0).deleter.as_ref()?.upgrade()
    }

    /// The groups in which this node may vote according to its disk, whether or not the program has joined them.
    pub async fn stored(&self) -> Stored {
        let directory = lock(&self.0).directory.as_ref().and_then(Weak::upgrade);
        match directory {
            Some(directory) => directory.stored().await,
            None => Stored::unreadable("the node does not run"),
        }
    }

    /// Records how the program has entered a group.
    pub fn enter(&self, name: &str, is_writer: bool, is_guarded: bool) {
        let mut state = lock(&self.0);
        let group = GroupId::from_name(name);
        let is_drained = state.is_drained || (state.has_retired && !is_guarded);
        match is_writer && is_drained {
            true => state.drained.insert(group, name.into()),
            false => state.drained.remove(&group),
        };
        match is_writer && !is_drained {
            true => state.names.insert(group, name.into()),
            false => state.names.remove(&group),
        };
    }

    /// Forgets a group that the program has left.
    pub fn remove(&self, group: &GroupId) {
        let mut state = lock(&self.0);
        state.names.remove(group);
        state.drained.remove(group);
    }

    pub fn retire(&self, group: &GroupId) {
        lock(&self.0).names.remove(group);
    }

    pub fn has(&self, group: &GroupId) -> bool {
        lock(&self.0).names.contains_key(group)
    }

    pub fn names(&self) -> Vec<String> {
        lock(&self.0).names.values().cloned().collect()
    }

    pub(crate) fn note_shutdown(&self) {
        lock(&self.0).is_shut_down = true;
    }

    pub fn is_shut_down(&self) -> bool {
        lock(&self.0).is_shut_down
    }

    pub(crate) fn note_client(&self, keys: GroupKeys) -> Arc<ClientKey> {
        let key = Arc::new(ClientKey(keys));
        let mut state = lock(&self.0);
        state.client_keys.retain(|keys| keys.strong_count() > 0);
        state.client_keys.push(Arc::downgrade(&key));
        key
    }

    pub fn has_client_key(&self, fits: impl Fn(&[u8; 32]) -> bool) -> bool {
        let keys = lock(&self.0).client_keys.clone();
        keys.iter()
            .filter_map(Weak::upgrade)
            .any(|keys| keys.0.find(&fits).is_some())
    }

    /// A proof in one group also counts for the requester's orders in groups without a key.
    pub fn begin_drain(&self, by: PeerId, is_proved: bool) -> Draining<'_> {
        let mut state = lock(&self.0);
        let is_proved = is_proved || state.drainer == Some(by);
        state.drains += 1;
        if is_proved {
            state.proved_drains += 1;
            state.drainer = Some(by);
        }
        Draining {
            writers: self,
            is_proved,
        }
    }

    pub fn drainer(&self) -> Option<PeerId> {
        lock(&self.0).drainer
    }

    /// Records that a drain retires this node from a group, if the node is a writer there.
    pub fn note_drained(&self, group: GroupId) {
        let mut state = lock(&self.0);
        if let Some(name) = state.names.get(&group).cloned() {
            state.drained.insert(group, name);
        }
    }

    /// Removes the mark of a drain, and returns the drained groups. Returns `None` while a drain is in flight.
    pub fn unseal(&self) -> Option<Vec<String>> {
        let mut state = lock(&self.0);
        (state.drains == 0).then(|| {
            (state.is_drained, state.has_retired, state.ordered) = (false, false, None);
            state.drained.values().cloned().collect()
        })
    }

    /// Lets the next driver of a drained group start as a writer, unless another drain has completed.
    pub fn reinstate(&self, group: &GroupId) {
        let mut state = lock(&self.0);
        if let Some(name) = state
            .drained
            .get(group)
            .filter(|_| !state.is_sealed())
            .cloned()
        {
            state.names.insert(*group, name);
        }
    }

    /// Completes the reversal of a drain, unless another drain has begun.
    pub fn forget_drain(&self) {
        let mut state = lock(&self.0);
        if state.drains == 0 && !state.is_sealed() {
            (state.drainer, state.drained) = (None, VecMap::new());
        }
    }

    pub fn is_drained(&self) -> bool {
        lock(&self.0).is_drained
    }

    pub fn is_draining(&self) -> bool {
        self.is_out_of_service() || lock(&self.0).drains > 0
    }

    /// Whether a drain keeps the node from being ready.
    pub fn is_out_of_service(&self) -> bool {
        let state = lock(&self.0);
        let awaits_order = state
            .ordered
            .is_some_and(|ordered| ordered.elapsed() < BETWEEN_ORDERS);
        state.is_drained || state.proved_drains > 0 || awaits_order
    }
}

impl State {
    fn is_sealed(&self) -> bool {
        self.is_drained || self.has_retired
    }
}

impl Draining<'_> {
    /// Keeps the node draining until the operator's next order is due.
    pub fn await_order(self) {
        if self.is_proved {
            lock(&self.writers.0).ordered = Some(rt::now());
        }
    }

    /// Marks the node as drained, unless it may still vote. Returns the names of the groups that prevent the mark.
    pub fn seal(&self) -> Vec<String> {
        let mut state = lock(&self.writers.0);
        if state.names.is_empty() {
            state.is_drained |= self.is_proved;
            state.has_retired |= !state.drained.is_empty();
        }
        state.names.values().cloned().collect()
    }
}

impl Drop for Draining<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.writers.0);
        state.drains -= 1;
        state.proved_drains -= usize::from(self.is_proved);
        // A drain without an effect must not make the undo of a later drain need a credential.
        let has_effect = state.is_drained || state.ordered.is_some() || !state.drained.is_empty();
        if state.drains == 0 && !has_effect {
            state.drainer = None;
        }
    }
}
