//! This node's side of one group: the state that its handles share with the task that serves them.
//!
//! The handles send their calls along the *route*, and read the *status*. On a member, the driver sets both, and on a
//! client, the connector does. This state outlives every replica and connection, so a handle stays valid when the
//! replica restarts or the client moves to another member.

use std::{
    fmt,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use mosaik_base::{
    id::{GroupId, PeerId},
    rt::{self, Instant, Tasks, watch},
    status::{Calls, LayerStatus, Tally},
};
use mosaik_net::{discovery::Discovery, transport::CONNECTION_IDLE};
use tokio::sync::Semaphore;
use tracing::info;

use super::{
    charter_requests::{CharterRequests, RECOVERY},
    founding_delay::{FoundingDelay, founded_at},
    rejected_calls::UnfitCall,
    route::LeaderRoute,
    session::ClientSession,
    via_member::ViaMember,
};
use crate::{
    common::{
        assignment::Assignment,
        error::{GroupError, RecoverError, Refusal, Unavailable},
        event,
        hooks::{HeldQueries, Locator, Placer, Reporter, Responder},
        problem::Incomplete,
        status::{GroupStatus, Phase},
        task_state::TaskState,
        wishes::Wishes,
    },
    leader::{alarm::AlarmState, reads::Reads},
    machine::{Program, applied_index::AppliedIndex, solo::Solo},
    message::result::SubmitError,
    proto::founding::{charter::CharterId, message::Awaited},
};

/// The most watches of a client that have a request in flight. A member reads no further request while 8,192 are
/// unanswered, and the rest of that room is for commands, queries and the renewals of leases.
const MAX_WATCHES: usize = 6144;

/// One group as this node's handles see it. A member and a client of the same group each have their own.
pub struct LocalGroup {
    id: GroupId,
    name: String,
    peer: PeerId,
    program: Program,
    awaited: Vec<Awaited>,
    progress: Arc<AppliedIndex>,
    client: ClientSession,
    reads: Reads,
    tasks: Tasks,
    route: watch::Sender<Result<Option<LeaderRoute>, CloseReason>>,
    status: watch::Sender<GroupStatus>,
    wishes: watch::Sender<Wishes>,
    /// Used to find out why the group is unavailable.
    discovery: Option<Discovery>,
    /// Whether calls fail at once while there is no quorum.
    fail_fast: bool,
    holds_calls: AtomicBool,
    /// Whether this node has had the group's state at any time. It is never cleared.
    is_loaded: AtomicBool,
    /// Whether this node has yet to check that its retired collections are empty.
    awaits_check: AtomicBool,
    /// The time of the last warning about a wait, and whether that warning included a cause.
    reported: Mutex<Option<(Instant, bool)>>,
    pub(super) unfit_call: Mutex<Option<UnfitCall>>,
    charter_requests: Arc<CharterRequests>,
    founding_delay: FoundingDelay,
    pub commands: Tally,
    pub queries: Tally,
    pub task_state: TaskState,
    pub alarm: Arc<AlarmState>,
    pub as_client: ClientUse,
    responder: Option<Weak<dyn Responder>>,
    pub held_queries: OnceLock<Box<dyn HeldQueries>>,
    /// On a client, each watch takes a permit for its held query.
    pub watch_turns: Semaphore,
    reporters: Mutex<Vec<Weak<dyn Reporter>>>,
    has_assignment: bool,
    /// Set on the member or a client of a placed group, with the time at which it was made.
    placed: Option<(Placer, Instant)>,
    pub locator: Option<Arc<dyn Locator>>,
    /// Set on a group without a node. All calls then go there.
    pub solo: Option<Arc<Solo>>,
}

/// How a client is used. A member leaves all of this at the default.
#[derive(Default)]
pub struct ClientUse {
    /// Whether this client works for a higher layer. The node's status and readiness leave such a client out.
    pub is_internal: AtomicBool,
    /// Once this is set, a command fails with `SessionExpired` instead of reaching another charter.
    pub sole_charter: OnceLock<CharterId>,
    /// Whether this client has a key, but also uses members without a key.
    pub has_optional_proof: AtomicBool,
    /// Whether this client has no handle, and so no part in any report of the node.
    pub(crate) is_unused: AtomicBool,
}

/// The parts of a [`LocalGroup`] that its maker chooses.
#[derive(Default)]
pub struct Setup {
    pub program: Program,
    /// Founding waits for these peers and sources.
    pub awaited: Vec<Awaited>,
    pub progress: Arc<AppliedIndex>,
    pub discovery: Option<Discovery>,
    pub fail_fast: bool,
    pub responder: Option<Weak<dyn Responder>>,
    pub has_assignment: bool,
    pub placer: Option<Placer>,
    pub locator: Option<Arc<dyn Locator>>,
    pub solo: Option<Arc<Solo>>,
}

impl fmt::Debug for LocalGroup {
    /// Omits the calls in flight, and all that derives from the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalGroup")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// Why a group no longer accepts commands from this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// This member may not take part.
    Refused(Refusal),
    /// The replica stopped permanently.
    Stopped(String),
    /// Another charter has superseded this one.
    Superseded,
    /// The network is shut down, or this node has left the group.
    Closed,
}

impl CloseReason {
    /// The error of a call that has sent nothing. See [`GroupError::in_flight`] for the other calls.
    pub fn error(&self) -> GroupError {
        match self {
            Self::Refused(why) => GroupError::Refused(why.clone()),
            Self::Stopped(why) => GroupError::Stopped {
                why: why.clone(),
                may_be_applied: false,
            },
            Self::Superseded => GroupError::Superseded {
                may_be_applied: false,
            },
            Self::Closed => GroupError::Closed {
                may_be_applied: false,
            },
        }
    }
}

impl LocalGroup {
    /// Creates a group without a driver.
    pub fn new(name: &str, peer: PeerId, awaited: Vec<Awaited>, tasks: &Tasks) -> Arc<Self> {
        let setup = Setup {
            awaited,
            ..Setup::default()
        };
        Self::hosting(name, peer, setup, tasks)
    }

    /// Creates a group that `peer` is about to join or call.
    pub fn hosting(name: &str, peer: PeerId, setup: Setup, tasks: &Tasks) -> Arc<Self> {
        let route = watch::Sender::new(Ok(None::<LeaderRoute>));
        let routes = route.subscribe();
        let round = move || {
            let route = routes.borrow().clone();
            async move {
                match route {
                    Ok(Some(route)) => route.read_index().await,
                    _ => Err(SubmitError::NotLeader { leader: None }),
                }
            }
        };
        Arc::new(Self {
            id: GroupId::from_name(name),
            name: name.into(),
            peer,
            program: setup.program,
            awaited: setup.awaited,
            progress: setup.progress,
            client: ClientSession::default(),
            reads: Reads::start(round, tasks),
            tasks: tasks.clone(),
            route,
            status: watch::Sender::default(),
            wishes: watch::Sender::default(),
            discovery: setup.discovery,
            fail_fast: setup.fail_fast,
            holds_calls: AtomicBool::new(false),
            is_loaded: AtomicBool::new(false),
            awaits_check: AtomicBool::new(false),
            reported: Mutex::default(),
            unfit_call: Mutex::default(),
            charter_requests: Arc::default(),
            founding_delay: FoundingDelay::new(),
            commands: Tally::default(),
            queries: Tally::default(),
            task_state: TaskState::default(),
            alarm: Arc::default(),
            held_queries: OnceLock::new(),
            watch_turns: Semaphore::new(MAX_WATCHES),
            reporters: Mutex::default(),
            as_client: ClientUse::default(),
            responder: setup.responder,
            has_assignment: setup.has_assignment,
            placed: setup.placer.map(|placer| (placer, rt::now())),
            locator: setup.locator,
            solo: setup.solo,
        })
    }

    pub fn discovery(&self) -> Option<&Discovery> {
        self.discovery.as_ref()
    }

    pub fn wishes(&self) -> &watch::Sender<Wishes> {
        &self.wishes
    }

    /// Returns `None` also while the responder is being made, and after its end.
    pub fn responder(&self) -> Option<Weak<dyn Responder>> {
        let responder = self.responder.clone()?;
        (responder.strong_count() > 0).then_some(responder)
    }

    /// Whether this member is open, and was made with this responder. A repeated join returns the earlier member.
    pub fn is_answered_by(&self, responder: &dyn Responder) -> bool {
        let is_same = |own: &Weak<dyn Responder>| std::ptr::addr_eq(own.as_ptr(), responder);
        self.responder.as_ref().is_some_and(is_same) && self.route.borrow().is_ok()
    }

    /// Adds a part to this member's status, for as long as the reporter lives.
    pub fn add_reporter(&self, reporter: Weak<dyn Reporter>) {
        let mut reporters = rt::lock(&self.reporters);
        reporters.retain(|known| known.strong_count() > 0);
        reporters.push(reporter);
    }

    pub(crate) fn layer_status(&self) -> LayerStatus {
        let reporters = rt::lock(&self.reporters).clone();
        let mut status = LayerStatus::default();
        for reporter in reporters.iter().filter_map(Weak::upgrade) {
            reporter.report(&mut status);
        }
        status
    }

    pub fn placer(&self) -> Option<Placer> {
        self.placed.map(|(placer, _)| placer)
    }

    pub(crate) fn placed_at(&self) -> Option<Instant> {
        self.placed.map(|(_, at)| at)
    }

    /// The host's orders, if this is the member of a placed group.
    pub fn assignment(&self) -> Option<Assignment> {
        self.has_assignment.then(|| self.wishes.borrow().assignment)
    }

    /// Why this member is incomplete. A member of a group without files never is.
    pub fn incomplete(&self) -> Option<Incomplete> {
        let missing = self.wishes.borrow().missing_files;
        (self.program().keeps_files && missing != Some(0)).then_some(Incomplete { missing })
    }

    /// Edits the wishes. Only a change wakes the driver.
    pub fn wish(&self, edit: impl FnOnce(&mut Wishes)) {
        self.wishes.send_if_modified(|wishes| {
            let before = *wishes;
            edit(wishes);
            before != *wishes
        });
    }

    /// Keeps placement from taking the lead from `leader` in the current term.
    pub fn pin(&self, leader: PeerId) {
        let term = self.status.borrow().term;
        self.wish(|wishes| wishes.pinned = term.map(|term| (leader, term)));
    }

    pub fn reported(&self) -> &Mutex<Option<(Instant, bool)>> {
        &self.reported
    }

    /// Whether this member holds back its calls while it is empty and may not serve. The status may name another obstacle.
    pub fn holds_calls(&self) -> bool {
        self.holds_calls.load(Ordering::Acquire)
    }

    /// Returns the previous value.
    pub(crate) fn set_holds_calls(&self, waits: bool) -> bool {
        self.holds_calls.swap(waits, Ordering::AcqRel)
    }

    pub(crate) fn set_awaits_check(&self, waits: bool) {
        self.awaits_check.store(waits, Ordering::Release);
    }

    /// Whether this node's own calls wait, for a restore or for the check of a retirement.
    pub(crate) fn delays_calls(&self) -> bool {
        self.holds_calls() || self.awaits_check.load(Ordering::Acquire)
    }

    /// Whether calls fail immediately in this status instead of waiting.
    pub(crate) fn rejects_calls(&self, status: &GroupStatus) -> bool {
        match &status.unavailable {
            Some(
                Unavailable::Storage { .. }
                | Unavailable::Ticket { .. }
                | Unavailable::UndeclaredLog(_)
                | Unavailable::Refused { .. },
            ) => true,
            Some(Unavailable::NoQuorum { .. }) => self.is_fail_fast(),
            _ => false,
        }
    }

    /// Whether calls fail at once while there is no quorum.
    pub(crate) fn is_fail_fast(&self) -> bool {
        self.fail_fast
    }

    pub fn id(&self) -> GroupId {
        self.id
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn peer(&self) -> PeerId {
        self.peer
    }

    pub fn program(&self) -> &Program {
        &self.program
    }

    pub(crate) fn founding_delay(&self) -> &FoundingDelay {
        &self.founding_delay
    }

    /// The instant from which the timeout of a call counts. The first founding may postpone it.
    pub fn timeout_start(&self, began: Instant) -> Instant {
        self.founding_delay.start_of(began, || {
            let discovery = self.discovery().filter(|_| self.progress.get().is_none())?;
            founded_at(&discovery.catalog(), self.id)
        })
    }

    pub fn awaited(&self) -> Vec<Awaited> {
        self.awaited.clone()
    }

    pub fn progress(&self) -> &Arc<AppliedIndex> {
        &self.progress
    }

    pub fn client(&self) -> &ClientSession {
        &self.client
    }

    /// The commands and the queries that the handles have sent.
    pub fn calls(&self) -> (Calls, Calls) {
        (self.commands.read("command"), self.queries.read("query"))
    }

    pub(crate) fn reads(&self) -> &Reads {
        &self.reads
    }

    /// Background tasks, which run until the network stops.
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Subscribes to the route to the leader.
    pub fn routes(&self) -> watch::Receiver<Result<Option<LeaderRoute>, CloseReason>> {
        self.route.subscribe()
    }

    /// Whether a route to the leader is known.
    pub fn is_led(&self) -> bool {
        matches!(&*self.route.borrow(), Ok(Some(_)))
    }

    /// Replaces the route to the leader, unless the group is closed on this node.
    pub fn set_route(&self, route: Option<LeaderRoute>) {
        self.route.send_if_modified(|current| {
            if current.is_err() {
                return false;
            }
            if let Ok(Some(old)) = std::mem::replace(current, Ok(route)) {
                old.close();
            }
            true
        });
    }

    /// On a client, sets or clears the route through the serving member.
    pub(crate) fn serve_by(&self, remote: Option<&Arc<ViaMember>>) {
        self.route.send_if_modified(|current| {
            let Ok(known) = current else {
                return false;
            };
            let same = match (&*known, remote) {
                (None, None) => true,
                (Some(LeaderRoute::ViaMember(known)), Some(remote)) => Arc::ptr_eq(known, remote),
                _ => false,
            };
            if !same {
                *known = remote.cloned().map(LeaderRoute::ViaMember);
            }
            !same
        });
    }

    /// Rejects all further commands. The first reason is kept.
    pub fn end(&self, ended: CloseReason) {
        let superseded = ended == CloseReason::Superseded;
        self.route.send_if_modified(|current| {
            // A superseded group can still be closed or stopped.
            let first =
                !matches!(current, Err(before) if superseded || *before != CloseReason::Superseded);
            if first {
                *current = Err(ended);
            }
            first
        });
    }

    /// Accepts commands again after a superseded charter is resumed.
    pub fn resume(&self) {
        self.route.send_if_modified(|current| {
            let ended = matches!(current, Err(CloseReason::Superseded));
            if ended {
                *current = Ok(None);
            }
            ended
        });
    }

    /// Closes the group because this node may not take part.
    pub fn refuse(&self, why: Refusal) {
        let text = why.to_string();
        self.close(CloseReason::Refused(why), text);
    }

    /// Ends the calls and the status in one step. A caller that sees one of the two ended finds the other ended too.
    pub fn close(&self, ended: CloseReason, text: String) {
        self.status.send_modify(|status| {
            let before = status.clone();
            status.end(text);
            event::count(&before, status);
            self.end(ended);
        });
    }

    pub fn status(&self) -> &watch::Sender<GroupStatus> {
        &self.status
    }

    /// Publishes a new status and updates the metrics.
    pub fn set_status(&self, now: GroupStatus) {
        if now.online || now.local_state.has_state() {
            self.note_loaded();
        }
        let term = now.term;
        let mut elected = None;
        self.status.send_if_modified(|status| {
            let before = std::mem::replace(status, now);
            event::count(&before, status);
            if (before.leader, before.term) != (status.leader, status.term) {
                elected = status.leader;
            }
            before != *status
        });
        if let Some(leader) = elected {
            let leader = leader.peer.short();
            info!(group = self.name(), %leader, term, "the group has a new leader");
        }
    }

    #[inline]
    pub fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire)
    }

    /// Allows local reads. A call can succeed before the driver has published the status, so calls report here too.
    #[inline]
    pub fn note_loaded(&self) {
        if !self.is_loaded() {
            self.status
                .send_modify(|_| self.is_loaded.store(true, Ordering::Release));
        }
    }

    /// Makes the event followers reset, because the events that they have seen may be wrong.
    pub(crate) fn discard_events(&self) {
        if let Some((journal, _)) = self.program().events() {
            rt::lock(journal).discard();
        }
    }

    /// Takes this node offline until its driver publishes a status again.
    pub(crate) fn set_blocked(&self) {
        let mut status = self.status.borrow().clone();
        if std::mem::take(&mut status.online) {
            let why = "this member waits for its disk or its state machine".into();
            (status.unavailable, status.is_doubtful) = (Some(Unavailable::NoProgress(why)), true);
            self.set_status(status);
        }
    }

    /// Publishes why this node does not take part yet.
    pub fn wait_for(&self, unavailable: Unavailable) {
        self.status.send_modify(|status| {
            status.phase = Phase::Founding(unavailable.to_string());
            status.unavailable = Some(unavailable);
        });
    }

    /// Admin requests to end, resume or recover the local charter.
    pub fn charter_requests(&self) -> &Arc<CharterRequests> {
        &self.charter_requests
    }

    /// Asks the driver to found a descendant charter, and waits until there is one.
    pub async fn recover(&self) -> Result<(), RecoverError> {
        match &*self.route.borrow() {
            Err(CloseReason::Superseded) => return Err(RecoverError::Superseded),
            Err(_) => return Err(RecoverError::Closed),
            Ok(_) => {}
        }
        // A group is offline some seconds before the connections to its lost voters time out.
        let mut status = self.status.subscribe();
        let is_decided =
            |status: &GroupStatus| !matches!(status.unavailable, Some(Unavailable::NoProgress(_)));
        drop(rt::timeout(CONNECTION_IDLE * 3 / 2, status.wait_for(is_decided)).await);
        match rt::timeout(RECOVERY, self.charter_requests.recover()).await {
            Ok(result) => result,
            Err(_) => {
                let waits = self.status.borrow().problems.recovery().cloned();
                let waits = waits.unwrap_or_else(|| "the member has reported no progress".into());
                Err(RecoverError::TimedOut { waits })
            }
        }
    }

    /// The error that commands fail with after the driver has exited.
    pub fn gone(&self) -> GroupError {
        match &*self.route.borrow() {
            Err(ended) => ended.error(),
            Ok(_) => GroupError::Closed {
                may_be_applied: false,
            },
        }
    }
}
