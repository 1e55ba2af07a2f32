//! The data that the tasks of a comparison share with each other and with the driver.

use std::{
    fmt,
    sync::{Arc, Mutex},
};

use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    id::{MemberId, PeerId},
    rt::{Instant, lock, watch},
};
use mosaik_net::transport::Connection;
use tokio::sync::{Notify, oneshot};

use crate::{
    common::orders::{Order, OrderQueue},
    leader::drafts::Drafts,
    machine::{Machine, applied_index::AppliedIndex, recorder::Recorder},
    proto::{membership::Membership, seal::Build},
    snapshot::{format::Snapshot, store::SnapshotStore},
    storage::GroupLog,
};

/// The dependencies of a [`Comparison`].
pub(crate) struct ComparisonParts {
    pub(crate) group: Box<str>,
    pub(crate) me: MemberId,
    pub(crate) build: Build,
    pub(crate) recorder: Arc<Recorder>,
    /// Shares the replica's state.
    pub(crate) checker: Arc<Machine>,
    pub(crate) log: GroupLog,
    pub(crate) store: SnapshotStore,
    pub(crate) progress: Arc<AppliedIndex>,
    /// Returns the name of a command's number.
    pub(crate) names: Box<dyn Fn(u64) -> String + Send + Sync>,
    /// Lists the connected members and observers.
    pub(crate) peers: Box<dyn Fn() -> Vec<(MemberId, Connection)> + Send + Sync>,
}

/// The comparison of one running replica.
pub struct Comparison {
    pub(super) parts: ComparisonParts,
    pub(super) drafts: Arc<Drafts>,
    pub(super) finding: watch::Sender<Finding>,
    pub(super) view: Mutex<View>,
    /// A committed state that this member holds, but does not show yet.
    pub(super) offered: watch::Sender<Option<Snapshot>>,
    /// When each member of another build has last asked for a copy.
    pub(super) copiers: Mutex<VecMap<MemberId, Instant>>,
    /// Asks the leader's marker for a mark.
    pub(super) mark_wanted: Arc<Notify>,
    /// The orders of operators who have chosen this replica as the right one.
    pub(super) choices: OrderQueue<Choice, Result<(), ErrorText>>,
    pub(super) has_choice: Notify,
    /// The orders for the driver.
    repairs: OrderQueue<PeerId, Result<(), ErrorText>>,
    /// Held during a comparison on request.
    pub(super) verifying: tokio::sync::Mutex<()>,
}

/// The driver's view of the group.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) membership: Option<Membership>,
    pub(super) leader: Option<MemberId>,
}

/// An operator's order to accept the local outcomes as right.
#[derive(Debug)]
pub(super) struct Choice {
    /// Whether finished effects may run again.
    pub(super) runs_effects: bool,
}

/// An operator's order to replace the local state with the state of the requested peer.
pub(crate) type RepairOrder = Order<PeerId, Result<(), ErrorText>>;

/// The result of the comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Finding {
    /// Why the replica cannot answer.
    pub(crate) withheld: Option<String>,
    /// Whether the state is wrong, so that the replica must restart from a peer's snapshot.
    pub(crate) is_wrong: bool,
    /// Describes an entry that this member cannot pass, and for which no peer has given it a copy.
    pub(crate) stuck: Option<String>,
    /// Whether another member should lead.
    pub(crate) avoids_lead: bool,
    /// Lines for `explain()`.
    pub(crate) notes: Vec<String>,
    /// The number of differences, and the text of the last.
    pub(crate) alarms: (u32, String),
    /// Like `alarms`, for the differences within one build. Those between builds are part of a deployment.
    pub(crate) harmful: (u32, String),
}

impl Comparison {
    pub(crate) fn new(parts: ComparisonParts) -> Arc<Self> {
        Arc::new(Self {
            parts,
            drafts: Arc::default(),
            finding: watch::Sender::default(),
            view: Mutex::default(),
            offered: watch::Sender::default(),
            copiers: Mutex::default(),
            mark_wanted: Arc::default(),
            choices: OrderQueue::default(),
            has_choice: Notify::new(),
            repairs: OrderQueue::default(),
            verifying: tokio::sync::Mutex::new(()),
        })
    }

    pub fn recorder(&self) -> &Recorder {
        &self.parts.recorder
    }

    pub fn build(&self) -> Build {
        self.parts.build
    }

    pub(crate) fn drafts(&self) -> &Arc<Drafts> {
        &self.drafts
    }

    pub(crate) fn mark_wanted(&self) -> &Arc<Notify> {
        &self.mark_wanted
    }

    pub(crate) fn finding(&self) -> watch::Receiver<Finding> {
        self.finding.subscribe()
    }

    /// Watches for a committed state that this member can send, although its replica does not show that state.
    pub fn offered(&self) -> watch::Receiver<Option<Snapshot>> {
        self.offered.subscribe()
    }

    pub(crate) fn set_view(&self, membership: Option<Membership>, leader: Option<MemberId>) {
        *lock(&self.view) = View { membership, leader };
    }

    /// Makes the local state a copy of the state of `from`. If `from` is this member, accepts the
    /// local state as right. The receiver fails if the replica stops first.
    pub fn repair(&self, from: PeerId) -> oneshot::Receiver<Result<(), ErrorText>> {
        if from == self.parts.me.peer {
            return self.accept(false);
        }
        let result = self.repairs.submit(from);
        // This wakes the driver.
        self.finding.send_modify(|_| {});
        result
    }

    /// Lets the replica ignore the seals so far. Without `runs_effects`, fails if a finished effect could run again.
    pub fn accept(&self, runs_effects: bool) -> oneshot::Receiver<Result<(), ErrorText>> {
        let result = self.choices.submit(Choice { runs_effects });
        self.has_choice.notify_one();
        result
    }

    pub(crate) fn next_order(&self) -> Option<RepairOrder> {
        // A repair restarts the replica, which fails all other orders. So the operator's latest choice of a source wins.
        self.repairs.take_newest()
    }
}

impl fmt::Debug for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Comparison").field(&self.parts.me).finish()
    }
}
