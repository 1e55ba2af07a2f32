//! Tasks that run on the leader of a group.

use std::{
    any::{TypeId, type_name},
    fmt,
    ops::Deref,
    panic::Location,
    sync::Arc,
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_groups::{
    common::error::Refusal,
    machine::{Application, StateMachine, StateType},
    proto::cursor::Cursor,
    supervisor::{control::TaskControl, node::JoinedGroup, resources::Resources},
};

use super::{
    follow::{Emits, Follower},
    group::Group,
    layer_task::{Scheduled, unerase},
    transfer,
    turn::{Hold, InPause, Turn},
    turn_task::{Body, Supervised, TurnTask},
};

/// The argument of a leader task: a handle of the group that works only during this turn as its leader.
///
/// A `Lead` dereferences to the group's handle, with its commands, queries and events. Its commands are
/// proposed only by this node and in this term. They are never forwarded, nor retried on a later leader. Once
/// the turn has ended, commands and queries fail with [`LeadLost`](crate::GroupError::LeadLost), also on clones.
///
/// If a command has the name of a method of this type, call it as `(*lead).token()`.
pub struct Lead<M: Leadable> {
    handle: M::Handle,
    /// The group without its state, which keeps the auto traits of a `Lead` those of its handle.
    pub(crate) group: Group<()>,
    pub(crate) hold: Hold,
}

impl<M: Leadable> Lead<M> {
    fn new(group: &Group<M>, hold: Hold) -> Self {
        let group = group.under(hold.grant.permit.clone());
        Self {
            group: group.without_state(),
            handle: group.into(),
            hold,
        }
    }

    /// Returns the handle for steps, watchdogs and excused failures.
    ///
    /// Call it as `Lead::control(&lead)`. A method would hide a command of the same name.
    pub fn control(lead: &Self) -> TaskControl {
        Hold::control(&lead.hold)
    }

    /// Streams all events since the beginning of this turn, also if the task calls this function later. Those
    /// include the events of the timers that came due while the group had no leader, unless an earlier turn
    /// of this leader has failed.
    ///
    /// The stream misses events that an earlier turn left unhandled, and those between two turns.
    /// Call it as `Lead::follow_turn(&lead)`. To continue where an earlier turn has stopped, save a cursor and use
    /// [`follow_from`](Group::follow_from).
    pub fn follow_turn(lead: &Self) -> Follower<M::Event>
    where
        M: Emits,
    {
        let began = lead
            .hold
            .grant
            .began
            .unwrap_or_else(|| Cursor::from_version(lead.group.version()));
        Follower::new(lead.group.caller(), lead.group.dialer(), began)
    }

    /// The [fencing token](Group::leader_token). Each later leader has a greater token.
    pub fn token(&self) -> u64 {
        self.hold.token()
    }

    /// Whether the turn lasts, as far as this node knows. Check this in work that cannot be cancelled.
    pub fn is_held(&self) -> bool {
        self.hold.is_held()
    }

    /// Waits until the turn ends. Use this to end the tasks that the leader task has spawned.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<M> {
        self.hold.lost()
    }
}

impl<M: Leadable> Deref for Lead<M> {
    type Target = M::Handle;

    fn deref(&self) -> &M::Handle {
        &self.handle
    }
}

impl<M: Leadable> Clone for Lead<M> {
    fn clone(&self) -> Self {
        Self {
            handle: self.handle.clone(),
            group: self.group.clone(),
            hold: self.hold.clone(),
        }
    }
}

impl<M: Leadable> fmt::Debug for Lead<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lead")
            .field("token", &self.token())
            .field("is_held", &self.is_held())
            .finish_non_exhaustive()
    }
}

/// A state that can have leader tasks. `#[mosaik::group]` and every [`StateMachine`] implement this trait.
pub trait Leadable: Application {
    /// The handle that a [`Lead`] dereferences to.
    type Handle: From<Group<Self>> + Clone + Send + Sync;
}

impl<M: StateMachine> Leadable for M {
    type Handle = Group<M>;
}

// The name of this method is not reserved. A command with that name hides the method.
impl<M: Leadable> Group<M> {
    /// Runs `task` whenever this node leads, as `#[lead]` does. Call this on each member that may lead.
    ///
    /// The task starts once the leader has applied all earlier entries. Its future is dropped as soon as the node
    /// no longer leads or is not online. An import restarts the task. If the task returns `Ok`, it rests until the
    /// next turn.
    ///
    /// A task that fails or panics is restarted with a back-off from 100 ms to 10 s. After three failures in a row,
    /// the lead moves to a member whose tasks have not failed. If there is none, the voters take turns.
    /// [`Lead::control`] changes how failures and shutdowns treat the task.
    ///
    /// `mosaik group pause` cancels the task, and `unpause` starts a new turn.
    ///
    /// A restore or a recovery also starts a new turn, but a schema migration doesn't. A new turn of the same
    /// leader usually has the same fencing token, although an import or a recovery can raise it.
    ///
    /// Cancellation doesn't reach the threads and tasks that the task has spawned, so let them watch
    /// [`Lead::is_held`] or [`Lead::lost`]. A task that calls `drain`, `transfer` or `shutdown` is cancelled
    /// once the leadership moves. That call completes, but the code after it doesn't run.
    ///
    /// A closure that captures a `Network` keeps the node running until `shutdown`, so use `lead.network()`
    /// instead.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<M: mosaik::groups::Leadable>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// let task = group.lead(|lead| async move {
    ///     println!("leading with fencing token {}", lead.token());
    ///     Ok(())
    /// });
    /// // Without this, dropping `task` would stop it.
    /// task.detach();
    /// # Ok(()) }
    /// ```
    #[doc(alias("leader election", "singleton"))]
    #[track_caller]
    pub fn lead<F>(&self, task: impl Fn(Lead<M>) -> F + Send + Sync + 'static) -> Supervised
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        self.lead_as(
            &format!("at {}", Location::caller()),
            InPause::Waits,
            move |lead| task(lead).boxed(),
        )
    }

    pub(crate) fn lead_as(
        &self,
        name: &str,
        in_pause: InPause,
        task: impl Fn(Lead<M>) -> Running + Send + Sync + 'static,
    ) -> Supervised {
        let group = self.clone();
        supervise(
            self.joined(),
            name,
            None,
            in_pause,
            Arc::new(move |hold| task(Lead::new(&group, hold))),
        )
    }
}

fn supervise(
    joined: &JoinedGroup,
    name: &str,
    declared: Option<&'static str>,
    in_pause: InPause,
    body: Arc<Body>,
) -> Supervised {
    let shared = joined.shared.clone();
    let task = TurnTask {
        name: format!("the leader task {name}"),
        declared,
        counter: 0,
        pass_lead: Some(|shared| transfer::to_next_voter(shared).boxed()),
        next_turn: Box::new(move || Turn::of_leader(shared.clone(), in_pause).map(Ok).boxed()),
        body,
    };
    task.start(joined)
}

type Running = BoxFuture<'static, anyhow::Result<()>>;
type DeclaredBody = dyn Fn(&JoinedGroup, Hold, Resources) -> Running + Send + Sync;

/// A function with `#[lead]`.
pub struct LeadTask {
    name: &'static str,
    needs: Vec<(TypeId, &'static str)>,
    in_pause: InPause,
    body: Box<DeclaredBody>,
}

impl LeadTask {
    /// Declares a task without resources.
    pub fn new<M: Leadable>(name: &'static str, body: fn(Lead<M>, Resources) -> Running) -> Self {
        Self {
            name,
            needs: Vec::new(),
            in_pause: InPause::Waits,
            body: Box::new(move |joined, hold, resources| {
                body(Lead::new(&Group::typed(joined.clone()), hold), resources)
            }),
        }
    }

    /// Declares a resource.
    pub fn needs<T: 'static>(mut self) -> Self {
        self.needs.push((TypeId::of::<T>(), type_name::<T>()));
        self
    }

    fn of_layer(scheduled: Scheduled) -> Self {
        Self {
            name: scheduled.task.name,
            needs: scheduled.task.needs.clone(),
            in_pause: scheduled.task.in_pause,
            body: Box::new(move |joined, hold, resources| {
                scheduled.run(
                    &Group::stateless(joined.clone()),
                    hold,
                    resources,
                    joined.local.unconverted(scheduled.runs),
                )
            }),
        }
    }

    /// Returns the tasks that a state declares. Fails if one of them lacks a resource.
    pub(super) fn all(of: &StateType, resources: &Resources) -> Result<Vec<Self>, Refusal> {
        let mut tasks: Vec<Self> = unerase((of.lead_tasks)())?;
        tasks.extend(Scheduled::all(of)?.into_iter().map(Self::of_layer));
        for Self { name, needs, .. } in &tasks {
            if let Some((_, missing)) = needs.iter().find(|(id, _)| !resources.has(*id)) {
                return Err(Refusal::BadOptions(format!(
                    "the leader task `{name}` needs a `{missing}`; pass one to `Network::builder(…).resource(…)`"
                )));
            }
        }
        Ok(tasks)
    }

    pub(super) fn start(self, joined: &JoinedGroup, resources: &Resources) {
        let own = joined.clone();
        let resources = resources.clone();
        let body = move |hold| (self.body)(&own, hold, resources.clone());
        supervise(
            joined,
            &format!("`{}`", self.name),
            Some(self.name),
            self.in_pause,
            Arc::new(body),
        )
        .detach();
    }
}

impl fmt::Debug for LeadTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LeadTask").field(&self.name).finish()
    }
}

/// The return type of a function with `#[lead]`.
#[diagnostic::on_unimplemented(
    message = "a leader task cannot return `{Self}`",
    note = "return nothing, or a `Result<(), E>` whose error implements `Display`"
)]
pub trait TaskOutcome {
    /// Keeps only the text of an error.
    fn into_result(self) -> anyhow::Result<()>;
}

impl TaskOutcome for () {
    fn into_result(self) -> anyhow::Result<()> {
        Ok(())
    }
}

impl<E: fmt::Display> TaskOutcome for Result<(), E> {
    fn into_result(self) -> anyhow::Result<()> {
        self.map_err(|error| anyhow::anyhow!("{error:#}"))
    }
}
