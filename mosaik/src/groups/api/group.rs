//! The handle of a group on a node with a replica.

use std::{fmt, sync::Arc, time::Duration};

use mosaik_base::{
    id::{GroupId, PeerId},
    rt::{self, Tasks},
    wire::Rules,
};
use mosaik_groups::common::version::Version;
use mosaik_groups::{
    client::{local_group::LocalGroup, route::LeaderRoute},
    common::{
        error::{GroupError, RecoverError, TransferError},
        event::Events,
        explanation::GroupExplanation,
        options::Preference,
    },
    leader::permit::Permit,
    machine::{Application, Local, StateMachine},
    remote::Dialer,
    supervisor::{explanation, node::JoinedGroup},
};

use super::{caller::Caller, condition::When, read::ReadPoint, transfer};

/// A handle to the local member of a group and its state.
///
/// Clones share the member. The node takes part until it [leaves](Self::leave) or its network
/// stops.
///
/// A command is acknowledged once this replica has applied it and a majority of the voters has it,
/// on disk if the group is durable. Each command is applied exactly once, however often the
/// connection to the leader breaks.
pub struct Group<M> {
    joined: JoinedGroup,
    local: Local<M>,
    /// Set in the handle of a leader task.
    permit: Option<Arc<Permit>>,
}

impl<M> Clone for Group<M> {
    fn clone(&self) -> Self {
        self.under(self.permit.clone())
    }
}

impl<M> fmt::Debug for Group<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("name", &self.joined.shared.name())
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> Group<M> {
    /// Replicates a command of a hand-written [`StateMachine`] and returns its output.
    ///
    /// You can call this on any member. The command is forwarded to the leader, and retried across
    /// elections without being applied twice. `Ok` means that a majority of the voters has stored
    /// it, on disk if the group is durable, and that this node's replica has applied it.
    ///
    /// A group that is declared with [`#[mosaik::group]`](macro@crate::group) has a method for each
    /// command instead, with the same guarantees.
    ///
    /// # Errors
    ///
    /// If [`GroupError::is_transient`] is true, nothing was applied, and you can retry.
    ///
    /// If the command was sent and has no result after `command_timeout` (10 seconds by default),
    /// you get [`GroupError::Timeout`]. **Don't send the command again:** it may still commit.
    /// Await [`Pending::outcome`](crate::groups::Pending::outcome) instead. A shutdown or an
    /// expired session also leaves the outcome unknown;
    /// [Errors and retries](crate::groups#errors-and-retries) covers each error.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future doesn't withdraw the command. It is applied at most once, and you won't
    /// learn whether it was.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<M: mosaik::groups::StateMachine>(bank: mosaik::Group<M>, deposit: M::Command) -> anyhow::Result<()> {
    /// use mosaik::GroupError;
    ///
    /// let balance = match bank.execute(deposit).await {
    ///     Err(GroupError::Timeout(pending)) => pending.outcome().await?,
    ///     result => result?,
    /// };
    /// # Ok(()) }
    /// ```
    #[doc(alias = "propose")]
    pub async fn execute(&self, command: M::Command) -> Result<M::Output, GroupError> {
        self.caller().execute::<M>(command).await
    }

    /// Applies commands in order as one log entry, with no other command in between, and returns
    /// their outputs.
    ///
    /// A command that returns an error does not undo the others. If a command panics, none is
    /// applied.
    ///
    /// `Ok` promises for the whole batch what [`execute`](Self::execute) promises for one command.
    ///
    /// # Errors
    ///
    /// Fails as `execute` does, and a timeout leaves the outcome of the whole batch unknown. A
    /// batch of more than 65,536 commands or about 16 MiB is not sent, and fails with
    /// [`GroupError::TooLarge`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future doesn't withdraw the batch. Either all of it is applied once, or none of
    /// it.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<M: mosaik::groups::StateMachine>(bank: mosaik::Group<M>, deposit: M::Command, fee: M::Command) -> anyhow::Result<()> {
    /// let outputs = bank.execute_all([deposit, fee]).await?;
    /// assert_eq!(outputs.len(), 2);
    /// # Ok(()) }
    /// ```
    pub async fn execute_all(
        &self,
        commands: impl IntoIterator<Item = M::Command>,
    ) -> Result<Vec<M::Output>, GroupError> {
        self.caller().execute_all::<M>(commands).await
    }

    /// Runs a linearizable query of a hand-written [`StateMachine`].
    ///
    /// The result reflects every command that was acknowledged to any caller before this call. This
    /// is a [`read`](Self::read) whose closure calls [`StateMachine::query`].
    ///
    /// # Errors
    ///
    /// Returns [`GroupError::Unavailable`] if the read cannot be confirmed within `command_timeout`
    /// (10 seconds by default), for example on the minority side of a partition. It also fails if
    /// the handle is closed or was rejected. A read changes nothing, so it is always safe to retry.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it only reads.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(bank: mosaik::Group<impl mosaik::groups::StateMachine<Query = String>>) -> anyhow::Result<()> {
    /// let balance = bank.query("alice".to_owned()).await?;
    /// # Ok(()) }
    /// ```
    pub async fn query(&self, query: M::Query) -> Result<M::Answer, GroupError> {
        self.read(|state| state.query(query)).await
    }
}

// The names of these methods are not reserved. A command with such a name hides the method.
impl<M: Default> Group<M> {
    /// Replaces this member's preference for leading, for as long as the node takes part in the group.
    ///
    /// Set [`Preference::Avoid`] while the application is unhealthy. The lead then moves to a voter with a higher
    /// preference. If there is none, the lead stays. The call returns at once, and repeating it costs nothing.
    pub fn set_preference(&self, preference: Preference) {
        self.joined
            .shared
            .wish(|wishes| wishes.preference = Some(preference));
    }

    /// The Raft term, if this node leads. Within a charter, each later leader has a greater term. Terms
    /// start again with a new charter, so fence with [`leader_token`](Self::leader_token) instead.
    pub fn leader_term(&self) -> Option<u64> {
        let status = self.joined.shared.status().borrow();
        status
            .term
            .filter(|_| status.leader.is_some() && status.leader == status.me)
    }

    /// A fencing token, if this node leads. Each later leader has a greater token, also after a
    /// recovery or an import. After a new founding, this holds as far as the founder's clock is right.
    ///
    /// A leader that was just elected first waits until it has applied the log. An import may raise
    /// the token of the current leader. Tokens are below 2^63, and far above any
    /// [term](Self::leader_term).
    ///
    /// A deposed leader may not know yet that it was replaced. So send the token with each write to
    /// an external system, and have that system reject any token below the greatest that it has
    /// seen.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it only reads.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<M: Default>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// if let Some(token) = group.leader_token().await {
    ///     println!("writing with fencing token {token}");
    /// }
    /// # Ok(()) }
    /// ```
    #[doc(alias = "fencing token")]
    pub async fn leader_token(&self) -> Option<u64> {
        let route = self.joined.shared.routes().borrow().clone();
        match route {
            Ok(Some(LeaderRoute::Local(leader))) => leader.token().await,
            _ => None,
        }
    }

    /// Whether this node has a state, so that local reads don't panic. See [`When::loaded`].
    pub fn is_loaded(&self) -> bool {
        self.joined.shared.is_loaded()
    }

    /// Runs a query of a generated handle's `local()`.
    #[doc(hidden)]
    #[track_caller]
    pub fn query_local<R>(&self, query: impl FnOnce(&M) -> R) -> R {
        assert_loaded(&self.joined);
        self.look(query)
    }

    /// Like [`peek`](Self::peek), but reads the former state while the state is being restored.
    pub(crate) fn look<R>(&self, look: impl FnOnce(&M) -> R) -> R {
        self.local.look(look)
    }
}

impl Group<()> {
    /// Creates a handle without access to the state.
    pub(super) fn stateless(joined: JoinedGroup) -> Self {
        Self {
            joined,
            local: Local::nothing(),
            permit: None,
        }
    }
}

impl<M> Group<M> {
    /// Creates a handle of a member whose state is an `M`.
    pub(super) fn typed(joined: JoinedGroup) -> Self
    where
        M: Application,
    {
        Self {
            local: joined.local.typed(),
            joined,
            permit: None,
        }
    }

    /// Returns a handle whose calls are confined to the turn of `permit`.
    pub(super) fn under(&self, permit: Option<Arc<Permit>>) -> Self {
        Self {
            joined: self.joined.clone(),
            local: self.local.clone(),
            permit,
        }
    }

    pub(crate) fn joined(&self) -> &JoinedGroup {
        &self.joined
    }

    /// Runs a closure on an up-to-date state, and returns its result.
    ///
    /// The read is linearizable: the state includes every command that was acknowledged to any
    /// caller before this call. The leader confirms its leadership with a majority, this replica
    /// catches up, and the closure then runs locally, so nothing is written to the log. Keep the
    /// closure short, because this replica applies no command meanwhile. If a stale value will do,
    /// [`local`](Self::local) saves the round trips.
    ///
    /// # Errors
    ///
    /// Returns [`GroupError::Unavailable`] if the read cannot be confirmed within `command_timeout`
    /// (10 seconds by default), for example on the minority side of a partition. It also fails if
    /// the handle is closed or was rejected. A read changes nothing, so it is always safe to retry.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it only reads.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(bank: mosaik::Group<std::collections::BTreeMap<String, u64>>) -> anyhow::Result<()> {
    /// let total: u64 = bank.read(|accounts| accounts.values().sum()).await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias("linearizable", "read_index"))]
    pub async fn read<R>(&self, look: impl FnOnce(&M) -> R) -> Result<R, GroupError> {
        match ReadPoint::reach(self.caller(), &self.joined, self.local.has_state).await {
            Ok(point) => point.read(&self.local, look),
            Err(error) => Err(error),
        }
    }

    /// Runs a closure on this node's replica, without asking any other node.
    ///
    /// This also works without a quorum, so the state can be arbitrarily stale. Use
    /// [`read`](Self::read) if you must see other nodes' latest commands. Commands wait while the
    /// closure runs.
    ///
    /// Blocks while a command runs, and while a panic is undone. Returns `None` until the state is
    /// [loaded](When::loaded), and while it is being restored, for example during a repair.
    ///
    /// A generated handle has its own `local()`, which hides this method, so call it by its path.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(bank: mosaik::Group<std::collections::BTreeMap<String, u64>>) -> anyhow::Result<()> {
    /// match mosaik::Group::local(&bank, |accounts| accounts.len()) {
    ///     Some(count) => println!("{count} accounts"),
    ///     None => println!("the replica is still loading"),
    /// }
    /// # Ok(()) }
    /// ```
    #[doc(alias = "stale read")]
    pub fn local<R>(&self, look: impl FnOnce(&M) -> R) -> Option<R> {
        if !self.joined.shared.is_loaded() {
            return None;
        }
        self.peek(look)
    }

    /// Like [`local`](Self::local), but also reads a state that is not loaded, and may thus be empty.
    pub(crate) fn peek<R>(&self, look: impl FnOnce(&M) -> R) -> Option<R> {
        self.local.read(look)
    }

    /// The group's id.
    pub fn id(&self) -> GroupId {
        self.joined.shared.id()
    }

    /// The group's name.
    pub fn name(&self) -> &str {
        self.joined.shared.name()
    }

    /// The current leader, as far as this node knows.
    pub fn leader(&self) -> Option<PeerId> {
        let leader = self.joined.shared.status().borrow().leader;
        leader.map(|leader| leader.peer)
    }

    /// Whether this node believes that it is the leader.
    ///
    /// Leadership can move right after the check. To run work only on the leader, prefer
    /// [`lead`](Self::lead), which cancels that work when leadership ends.
    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.joined.shared.peer())
    }

    /// Whether the group can apply commands and answer queries, as far as this node knows. This
    /// node must also have applied everything that was committed when it joined. See
    /// [`When::online`].
    pub fn is_online(&self) -> bool {
        // The status learns of a failed undo only after the readers that waited for it.
        self.joined.shared.status().borrow().online && !self.joined.local.is_lost()
    }

    /// The voters and learners. Nodes that only follow the group are not included.
    pub fn members(&self) -> Vec<Member> {
        members(&self.joined.shared)
    }

    /// The version of the local state.
    pub fn version(&self) -> Version {
        Version(self.joined.shared.progress().get().unwrap_or(0))
    }

    pub(super) fn dialer(&self) -> Option<Arc<Dialer>> {
        self.joined.dialer.clone()
    }

    /// Returns conditions to wait for, such as the group being online.
    ///
    /// A condition has no deadline of its own, and is safe to drop. If it takes too long,
    /// [`explain`](Self::explain) says what the group is waiting for.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<M>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// use std::time::Duration;
    ///
    /// let online = group.when().online();
    /// if tokio::time::timeout(Duration::from_secs(30), online).await.is_err() {
    ///     anyhow::bail!("{}", group.explain());
    /// }
    /// # Ok(()) }
    /// ```
    pub fn when(&self) -> When {
        When::new(self.joined.shared.clone(), None)
    }

    /// Subscribes to the group's future events.
    pub fn events(&self) -> Events {
        Events::new(self.joined.shared.status().subscribe())
    }

    /// Describes the group's status and, if it is not online, what it is waiting for.
    pub fn explain(&self) -> GroupExplanation {
        explanation::of_handle(&self.joined.shared)
    }

    /// Transfers leadership to a voter. Call this on the leader. [Placement](crate::Builder::spread) does not
    /// undo the transfer.
    ///
    /// `Ok` means that this node knows `to` as the leader. If that is already so, the call succeeds
    /// at once, on any member. A later election can still choose another leader.
    ///
    /// # Errors
    ///
    /// After [`TransferError::NotLeader`], [`TransferError::NotVoter`] or
    /// [`TransferError::NotReady`], no transfer was started. You get `NotReady` for a voter that is
    /// absent or behind.
    ///
    /// [`TransferError::TimedOut`] leaves the outcome unknown: the voter has not taken over within
    /// 2 seconds, but may still do so. After that error or [`TransferError::Unavailable`], check
    /// [`leader`](Self::leader) before you try again.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future doesn't stop a transfer that has started, so leadership may still move.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<M: mosaik::groups::StateMachine>(bank: mosaik::Group<M>, successor: mosaik::PeerId) -> anyhow::Result<()> {
    /// bank.transfer_leadership(successor).await?;
    /// # Ok(()) }
    /// ```
    pub async fn transfer_leadership(&self, to: PeerId) -> Result<(), TransferError> {
        transfer::to_voter(&self.joined.shared, to).await
    }

    /// Recovers from a lost quorum by founding a descendant of the group's charter.
    ///
    /// The descendant starts from the whole log of the best connected replica. The other survivors
    /// discard their replicas and join it. Returns once the descendant is founded; use
    /// `when().online()` to wait until it is usable.
    ///
    /// Use this only if the quorum will not come back. **Recovery cannot fence an old majority that
    /// the survivors cannot reach.** Such a majority keeps acknowledging commands, and there are
    /// two groups until an operator [ends one](crate::groups::Groups::end_charter). So make sure
    /// that the missing voters are down and stay down. If a durable voter does return and learns of
    /// the descendant, call this method on its node. The voter then erases its log and joins the
    /// descendant.
    ///
    /// A volatile group recovers automatically if it can prove that the missing voters have
    /// ended. So does any group that declares
    /// [`recover_after`](crate::groups::Options::recover_after). See
    /// [`Event::Refounded`](crate::groups::Event::Refounded).
    ///
    /// `Ok` doesn't promise that every acknowledged command has survived. A command that only the
    /// missing voters had stored is lost.
    ///
    /// # Errors
    ///
    /// Fails with [`RecoverError::QuorumReachable`] if a quorum is connected, with
    /// [`RecoverError::NotMember`] if this node only observes or follows, and with
    /// [`RecoverError::Superseded`] if the group continues under another charter.
    ///
    /// If no descendant is founded within 30 seconds, you get [`RecoverError::TimedOut`], which
    /// says what recovery was waiting for. That error and [`RecoverError::Closed`] leave the outcome
    /// unknown, because a survivor may already be founding the descendant. Look at
    /// [`explain`](Self::explain) before you call again.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future withdraws the request, but doesn't undo the steps that the survivors
    /// have taken. As after a timeout, the descendant may still be founded.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<M: mosaik::groups::StateMachine>(bank: mosaik::Group<M>) -> anyhow::Result<()> {
    /// // An operator has confirmed that the missing voters are gone for good.
    /// bank.recover().await?;
    /// bank.when().online().await;
    /// # Ok(()) }
    /// ```
    #[doc(alias("force new cluster", "disaster recovery"))]
    pub async fn recover(&self) -> Result<(), RecoverError> {
        self.joined.shared.recover().await
    }

    /// Leaves the group permanently.
    ///
    /// If this node is a voter, its voter slot is handed to another member or removed. The call
    /// waits at most ten seconds for that change. The node stops taking part even if the change
    /// does not complete.
    ///
    /// Don't call this before a restart. [`Network::shutdown`](crate::Network::shutdown) keeps a
    /// durable member's vote. To retire a whole node, prefer
    /// [`Network::drain`](crate::Network::drain), which first checks that each group keeps a
    /// quorum.
    ///
    /// # Cancel safety
    ///
    /// Once the future has been polled, the node leaves even if you drop the future.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<M>(group: mosaik::Group<M>) -> anyhow::Result<()> {
    /// group.leave().await;
    /// # Ok(()) }
    /// ```
    pub async fn leave(&self) {
        self.joined.leave();
        self.when().ended().await;
    }

    /// Reads data that `M` holds next to the replicated state. Works even while the state itself
    /// may not be read.
    pub(crate) fn beside<R>(&self, look: impl FnOnce(&M) -> R) -> R {
        self.local.beside(look)
    }

    /// Returns a handle to the same group without access to the state.
    pub(crate) fn without_state(&self) -> Group<()> {
        Group {
            joined: self.joined.clone(),
            local: Local::nothing(),
            permit: self.permit.clone(),
        }
    }

    /// The encoding rules for the group's types.
    pub(crate) fn rules(&self) -> &Arc<Rules> {
        self.joined.shared.program().rules()
    }

    /// The network's tasks.
    pub(crate) fn tasks(&self) -> &Tasks {
        self.joined.shared.tasks()
    }

    pub(crate) fn peer(&self) -> PeerId {
        self.joined.shared.peer()
    }

    pub(crate) fn command_timeout(&self) -> Duration {
        self.joined.options.command_timeout
    }

    /// The end of the timeout of a call, which a founding may postpone.
    pub(crate) fn deadline(&self, began: rt::Instant) -> rt::Instant {
        self.joined.shared.timeout_start(began) + self.command_timeout()
    }

    pub(crate) fn caller(&self) -> Caller {
        member_caller(&self.joined, &self.permit)
    }
}

/// Guards a direct read, which can neither wait nor return an error.
#[inline]
#[track_caller]
pub(crate) fn assert_loaded(group: &JoinedGroup) {
    if !group.shared.is_loaded() {
        not_loaded(&group.shared);
    }
}

#[cold]
#[track_caller]
fn not_loaded(shared: &LocalGroup) -> ! {
    panic!(
        "`{}` has no state on this node yet; await `when().loaded()` before the first read, or ask `is_loaded()`\n{}",
        shared.name(),
        explanation::of_handle(shared)
    );
}

fn member_caller(joined: &JoinedGroup, permit: &Option<Arc<Permit>>) -> Caller {
    Caller {
        shared: joined.shared.clone(),
        timeout: joined.options.command_timeout,
        connected: None,
        permit: permit.clone(),
        principal: None,
    }
}

/// A member of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The member's peer id.
    pub peer: PeerId,
    /// Whether the member is a voter rather than a learner.
    pub voter: bool,
    /// Whether the member is the leader.
    pub leader: bool,
}

pub(crate) fn members(shared: &LocalGroup) -> Vec<Member> {
    let status = shared.status().borrow();
    let Some(membership) = &status.membership else {
        return Vec::new();
    };
    let members = membership.members();
    let member = |member: &mosaik_base::id::MemberId| Member {
        peer: member.peer,
        voter: membership.votes(member),
        leader: status.leader == Some(*member),
    };
    members.iter().map(member).collect()
}
