//! Futures that wait until a group is in a given state.

use std::sync::Arc;

use mosaik_base::{
    id::PeerId,
    rt::{Tasks, watch::Closed},
};
use mosaik_groups::{
    client::local_group::LocalGroup,
    common::status::{GroupStatus, Phase},
    common::version::Version,
    remote::Connected,
};
use mosaik_net::mesh::condition::{Wait, Watched, condition_methods};

/// Builds conditions on the state of a group. Returned by the `when()` method of a handle.
///
/// Each condition is a future that completes when its state holds, immediately if the state already
/// holds. After the network shuts down, a condition completes only if it holds in the group's final
/// state.
#[derive(Clone, Debug)]
pub struct When {
    shared: Arc<LocalGroup>,
    /// Keeps a client connected while a condition waits.
    _connected: Option<Arc<Connected>>,
    is_negated: bool,
}

impl When {
    pub(crate) fn new(shared: Arc<LocalGroup>, connected: Option<Arc<Connected>>) -> Self {
        Self {
            shared,
            _connected: connected,
            is_negated: false,
        }
    }

    /// Waits until this node no longer takes part in the group, and returns the reason.
    /// [`not`](Self::not) has no effect on this future.
    pub fn closed(&self) -> impl Future<Output = String> + Send + use<> {
        let shared = self.shared.clone();
        let ended = self.ended();
        async move {
            ended.await;
            match &shared.status().borrow().phase {
                Phase::Ended(why) => why.clone(),
                _ => String::new(),
            }
        }
    }

    pub(crate) fn ended(&self) -> Condition {
        Condition(Wait::new(self.clone(), vec![Requirement::Ended], false))
    }
}

/// A future that completes when one or more states of a group hold at the same time. The states may be
/// chained in any order.
///
/// ```no_run
/// # async fn run<M>(group: mosaik::Group<M>, peer: mosaik::PeerId) {
/// group.when().leader_is(peer).voters(3).await;
/// # }
/// ```
///
/// A condition costs nothing until it is polled, and is free to drop. A clone starts its own wait.
/// If the group is not online after 5 seconds, the cause is logged once as a warning.
#[derive(Clone, Debug)]
#[must_use = "a condition does nothing unless awaited"]
pub struct Condition(Wait<When>);

condition_methods!();

/// Generates two methods for each state: one that starts a condition, and one that extends a condition.
macro_rules! states {
    ($($(#[$doc:meta])* $name:ident($($argument:ident: $Type:ty)?) => $requirement:expr;)*) => {
        impl When {$(
            $(#[$doc])*
            pub fn $name(&self, $($argument: $Type)?) -> Condition {
                Condition(Wait::new(self.clone(), vec![$requirement], self.is_negated))
            }
        )*}

        impl Condition {$(
            #[doc = concat!("Also requires the state that [`When::", stringify!($name), "`] waits for.")]
            pub fn $name(mut self, $($argument: $Type)?) -> Self {
                self.0.wanted_mut().push($requirement);
                self
            }
        )*}
    };
}

states! {
    /// Waits until the group can apply commands and answer queries, and this node has caught up.
    ///
    /// A node has caught up when it has applied everything that was committed when it joined. This
    /// holds for members and observers, writers and readers. The node catches up again after each
    /// restart and each loss of the leader. Later commits arrive with a short delay; a query, or
    /// `refresh` on a store, waits for them.
    ///
    /// A client has no data of its own, and is online once an online member answers it.
    ///
    /// A group without a quorum of voters is never online, so the condition also waits for a
    /// quorum.
    online() => Requirement::Online(true);
    /// The opposite of [`online`](Self::online).
    offline() => Requirement::Online(false);
    /// Waits until the group has a leader.
    leader() => Requirement::Leader;
    /// Waits until `peer` is the leader.
    leader_is(peer: PeerId) => Requirement::LeaderIs(peer);
    /// Waits until the group has at least `count` voters.
    voters(count: usize) => Requirement::Voters(count);
    /// Waits until the local state is [loaded](Self::loaded), and has reached `version`.
    reaches(version: Version) => Requirement::Reaches(version);
    /// Waits until this node has the group's state. If its own files hold that state, this needs no peer.
    ///
    /// A handle is returned before it has a state. A local read cannot wait, and an empty answer could be wrong, so
    /// such a read panics until then. Await this condition before the first read:
    ///
    /// ```no_run
    /// # async fn run(network: mosaik::Network) {
    /// let halted = mosaik::collections::Cell::<bool>::writer(&network, "kill switch");
    /// halted.when().loaded().await;
    /// let may_trade = halted.get() == Some(false);
    /// # }
    /// ```
    ///
    /// The condition also holds once the handle has been [`online`](Self::online), or a command or a query on it has
    /// succeeded, and it then holds for good. The loaded state may be stale, so await `online` if you need the
    /// current one. Service handlers, leader tasks and lock tasks wait by themselves for each store and unsharded
    /// group that their node has already opened.
    ///
    /// Some nodes have nothing to load: those with a new disk or without a data directory, readers, observers, spare
    /// writers and clients. There, the condition waits until the node has been online once.
    ///
    /// While the files cannot be read, the condition doesn't hold, and the node's health says why.
    loaded() => Requirement::Loaded;
    /// Waits until the group uses the types of this program, so that calls may carry its new fields and variants.
    ///
    /// During a rolling deployment, the group keeps its old schema until all members have run the new release for
    /// `upgrade_after`. Until that switch, a call that fills a new field fails with
    /// [`GroupError::Unsupported`](crate::GroupError::Unsupported). Await this condition in the task that needs the
    /// field, or ask without waiting:
    ///
    /// ```no_run
    /// # fn run<M>(group: mosaik::Group<M>) {
    /// let venue = group.when().schema_in_force().holds().then_some("XNAS");
    /// # }
    /// ```
    ///
    /// A node that starts without the group's data must first come online to learn the answer. From then on, an
    /// election or an outage doesn't change it. On a member, the condition also waits for a new `revision`. A client
    /// compares only the types.
    ///
    /// Don't make the node's readiness depend on this condition, because the switch waits for the deployment to end.
    #[doc(alias = "migrated", alias = "upgraded")]
    schema_in_force() => Requirement::SchemaInForce;
}

/// One of the states that have to hold.
#[derive(Clone, Copy, Debug)]
pub enum Requirement {
    Online(bool),
    Leader,
    LeaderIs(PeerId),
    Voters(usize),
    Reaches(Version),
    Loaded,
    SchemaInForce,
    Ended,
}

impl Requirement {
    fn holds(self, status: &GroupStatus, shared: &LocalGroup) -> bool {
        match self {
            Self::Online(online) => status.online == online,
            Self::Leader => status.leader.is_some(),
            Self::LeaderIs(peer) => status.leader.is_some_and(|leader| leader.peer == peer),
            Self::Voters(count) => {
                let membership = status.membership.as_ref();
                membership.is_some_and(|m| m.leaving.is_none() && m.voters.len() >= count)
            }
            Self::Reaches(version) => {
                shared.is_loaded() && shared.progress().get() >= Some(version.0)
            }
            Self::Loaded => shared.is_loaded(),
            Self::SchemaInForce => status.is_schema_in_force,
            Self::Ended => matches!(status.phase, Phase::Ended(_)),
        }
    }
}

impl Watched for When {
    type Wanted = Vec<Requirement>;

    fn holds(&self, wanted: &Self::Wanted) -> bool {
        let status = self.shared.status().borrow();
        wanted.iter().all(|each| each.holds(&status, &self.shared))
    }

    /// While a version is not reached, no change of the status can make the condition hold.
    fn changed(&self, wanted: &Self::Wanted) -> impl Future<Output = Result<(), Closed>> + Send {
        let mut status = self.shared.status().subscribe();
        let progress = self.shared.progress();
        let awaited = wanted.iter().find_map(|each| match each {
            Requirement::Reaches(version) if progress.get() < Some(version.0) => Some(version.0),
            _ => None,
        });
        async move {
            match awaited {
                Some(index) => progress.wait_for(index).await,
                None => status.changed().await?,
            }
            Ok(())
        }
    }

    fn timer_tasks(&self, wanted: &Self::Wanted) -> Option<&Tasks> {
        let is_end = |each: &_| matches!(each, Requirement::Online(false) | Requirement::Ended);
        (!wanted.iter().any(is_end)).then(|| self.shared.tasks())
    }

    fn report(&self) {
        if !self.shared.status().borrow().online {
            self.shared.report_wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use mosaik_base::id::MemberId;

    use super::*;

    fn peer(n: u8) -> PeerId {
        PeerId::from_bytes([n; 32])
    }

    #[tokio::test]
    async fn condition_needs_all_states_at_once() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = LocalGroup::new("g", peer(1), Vec::new(), &tasks);
        let when = When::new(shared.clone(), None);
        let mut both = when.leader_is(peer(2)).reaches(Version(7));
        let lead = |leader: Option<u8>| {
            shared.status().send_modify(|status| {
                status.leader = leader.map(|n| MemberId {
                    peer: peer(n),
                    boot: 1,
                });
            });
        };
        shared.note_loaded();
        lead(Some(2));
        assert!((&mut both).now_or_never().is_none() && !both.holds());
        shared.progress().advance(7);
        lead(Some(3));
        assert!((&mut both).now_or_never().is_none() && !both.holds());
        assert!(when.leader().reaches(Version(7)).holds());
        assert!(!when.leader().voters(1).holds() && when.offline().holds());
        lead(Some(2));
        assert!(both.holds() && both.clone().now_or_never().is_some());
        let mut neither = both.clone().not();
        both.await;
        assert!((&mut neither).now_or_never().is_none());
        lead(None);
        assert!(neither.now_or_never().is_some());
    }

    #[tokio::test]
    async fn closed_group_completes_only_final_state() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = LocalGroup::new("g", peer(1), Vec::new(), &tasks);
        let when = When::new(shared.clone(), None);
        let online = when.online();
        let offline = when.offline();
        shared.end(mosaik_groups::client::local_group::CloseReason::Closed);
        assert!(online.now_or_never().is_none());
        assert!(offline.now_or_never().is_some());
    }
}
