//! Futures that wait until a group is in a given state.

use std::{
    fmt,
    future::{Future, pending},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{FutureExt as _, future::BoxFuture};

use super::group::Version;
use crate::{
    groups::{
        client::group_inner::GroupInner,
        common::status::{GroupStatus, Phase},
        remote::Connected,
    },
    id::PeerId,
    rt::Patience,
};

/// Builds conditions on the state of a group. Returned by the `when()` method of a handle.
///
/// Each condition is a future that completes when its state holds, immediately if the state already
/// holds. After the network shuts down, a condition completes only if it holds in the group's final
/// state.
#[derive(Clone, Debug)]
pub struct When {
    shared: Arc<GroupInner>,
    /// Keeps a client connected while a condition waits.
    connected: Option<Arc<Connected>>,
}

impl When {
    pub(crate) fn new(shared: Arc<GroupInner>, connected: Option<Arc<Connected>>) -> Self {
        Self { shared, connected }
    }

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
    pub fn online(&self) -> Condition {
        self.begin().and(Requirement::Online(true))
    }

    /// The opposite of [`online`](Self::online).
    pub fn offline(&self) -> Condition {
        self.begin().and(Requirement::Online(false))
    }

    /// Waits until the group has a leader.
    pub fn leader(&self) -> Condition {
        self.begin().leader()
    }

    /// Waits until `peer` is the leader.
    pub fn leader_is(&self, peer: PeerId) -> Condition {
        self.begin().leader_is(peer)
    }

    /// Waits until the group has at least `count` voters.
    pub fn voters(&self, count: usize) -> Condition {
        self.begin().voters(count)
    }

    /// Waits until the local state has reached `version`.
    pub fn reaches(&self, version: Version) -> Condition {
        self.begin().reaches(version)
    }

    /// Waits until this node no longer takes part in the group, and returns the reason.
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
        self.begin().and(Requirement::Ended)
    }

    fn begin(&self) -> Condition {
        Condition {
            shared: self.shared.clone(),
            connected: self.connected.clone(),
            wanted: Vec::new(),
            waiting: None,
        }
    }
}

/// A future that completes when one or more states of a group hold at the same time.
///
/// ```no_run
/// # async fn run<M>(group: mosaik::Group<M>, peer: mosaik::PeerId) {
/// group.when().leader_is(peer).voters(3).await;
/// # }
/// ```
///
/// A condition costs nothing until it is polled, and is free to drop. A clone starts its own wait.
/// If the group is not online after 5 seconds, the cause is logged once as a warning.
#[must_use = "a condition waits when it is awaited"]
pub struct Condition {
    shared: Arc<GroupInner>,
    connected: Option<Arc<Connected>>,
    wanted: Vec<Requirement>,
    waiting: Option<BoxFuture<'static, ()>>,
}

/// One of the states that have to hold.
#[derive(Clone, Copy, Debug)]
enum Requirement {
    Online(bool),
    Leader,
    LeaderIs(PeerId),
    Voters(usize),
    Reaches(Version),
    Ended,
}

impl Condition {
    /// Also requires that the group has a leader.
    pub fn leader(self) -> Self {
        self.and(Requirement::Leader)
    }

    /// Also requires that `peer` is the leader.
    pub fn leader_is(self, peer: PeerId) -> Self {
        self.and(Requirement::LeaderIs(peer))
    }

    /// Also requires at least `count` voters.
    pub fn voters(self, count: usize) -> Self {
        self.and(Requirement::Voters(count))
    }

    /// Also requires that the local state has reached `version`.
    pub fn reaches(self, version: Version) -> Self {
        self.and(Requirement::Reaches(version))
    }

    /// Whether the condition holds now, as far as this node knows.
    pub fn holds(&self) -> bool {
        let status = self.shared.status().borrow();
        let reached = self.shared.progress().get();
        self.wanted
            .iter()
            .all(|wanted| wanted.holds(&status, reached))
    }

    fn and(mut self, wanted: Requirement) -> Self {
        self.wanted.push(wanted);
        self.waiting = None;
        self
    }
}

impl Requirement {
    fn holds(self, status: &GroupStatus, reached: Option<u64>) -> bool {
        match self {
            Self::Reaches(version) => reached >= Some(version.0),
            wanted => wanted.holds_in(status),
        }
    }

    /// Checks only the status. The status has no version, so `Reaches` always holds here.
    fn holds_in(self, status: &GroupStatus) -> bool {
        match self {
            Self::Online(online) => status.online == online,
            Self::Leader => status.leader.is_some(),
            Self::LeaderIs(peer) => status.leader.is_some_and(|leader| leader.peer == peer),
            Self::Voters(count) => {
                let membership = status.membership.as_ref();
                membership.is_some_and(|m| m.leaving.is_none() && m.voters.len() >= count)
            }
            Self::Ended => matches!(status.phase, Phase::Ended(_)),
            Self::Reaches(_) => true,
        }
    }
}

/// Waits until all requirements hold. Warns if the group stays offline, unless the caller waits for
/// it to go offline or end.
async fn wait(shared: Arc<GroupInner>, wanted: Vec<Requirement>) {
    let is_end =
        |wanted: &Requirement| matches!(wanted, Requirement::Online(false) | Requirement::Ended);
    if wanted.iter().any(is_end) {
        return hold(&shared, &wanted).await;
    }
    let mut patience = Patience::new(shared.tasks());
    let late = || {
        if !shared.status().borrow().online {
            shared.report_wait();
        }
    };
    patience.wait(hold(&shared, &wanted), late).await;
}

/// Waits until all requirements hold at the same time. Versions can be awaited first because they
/// never decrease.
async fn hold(shared: &GroupInner, wanted: &[Requirement]) {
    for each in wanted {
        if let Requirement::Reaches(version) = each {
            shared.progress().wait_for(version.0).await;
        }
    }
    let mut status = shared.status().subscribe();
    let known = status.wait_for(|status| wanted.iter().all(|each| each.holds_in(status)));
    if known.await.is_err() {
        pending().await
    }
}

impl Future for Condition {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let waiting = this
            .waiting
            .get_or_insert_with(|| wait(this.shared.clone(), this.wanted.clone()).boxed());
        waiting.as_mut().poll(cx)
    }
}

impl Clone for Condition {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            connected: self.connected.clone(),
            wanted: self.wanted.clone(),
            waiting: None,
        }
    }
}

impl fmt::Debug for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Condition").field(&self.wanted).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{id::MemberId, rt::Tasks};

    fn peer(n: u8) -> PeerId {
        PeerId::from_bytes([n; 32])
    }

    #[tokio::test]
    async fn condition_needs_all_states_at_once() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = GroupInner::new("g", peer(1), Vec::new(), &tasks);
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
        lead(Some(2));
        assert!((&mut both).now_or_never().is_none() && !both.holds());
        shared.progress().advance(7);
        lead(Some(3));
        assert!((&mut both).now_or_never().is_none() && !both.holds());
        assert!(when.leader().reaches(Version(7)).holds());
        assert!(!when.leader().voters(1).holds() && when.offline().holds());
        lead(Some(2));
        assert!(both.holds() && both.clone().now_or_never().is_some());
        both.await;
    }

    #[tokio::test]
    async fn closed_group_completes_only_final_state() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = GroupInner::new("g", peer(1), Vec::new(), &tasks);
        let when = When::new(shared.clone(), None);
        let (online, offline) = (when.online(), when.offline());
        shared.end(crate::groups::client::group_inner::CloseReason::Closed);
        assert!(online.now_or_never().is_none());
        assert!(offline.now_or_never().is_some());
    }
}
