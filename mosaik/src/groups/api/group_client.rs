//! A handle of a group for nodes without a replica.

pub(crate) mod dynamic;

use std::{fmt, marker::PhantomData};

use bytes::Bytes;
use mosaik_base::id::{GroupId, PeerId};
use mosaik_groups::{
    common::version::Version,
    common::{error::GroupError, event::Events, explanation::GroupExplanation},
    machine::StateMachine,
    supervisor::explanation,
};

use super::{
    caller::{Caller, append},
    condition::When,
    group::{Member, members},
};

/// A client of a group, without a replica.
///
/// Any member can answer the client's queries and forward its commands to the leader. Clones share
/// the connection. After the last clone is dropped, the node keeps the connection for ten seconds, so
/// a `connect` for each request is cheap.
///
/// The client talks to one member at a time, so one reachable member is enough. If that member falls silent
/// or knows no leader, the client soon changes to another. The client's session closes shortly after its last
/// handle and its last pending command are gone.
///
/// A command is acknowledged once a majority of the voters has it, on disk if the group is durable.
/// Each command is applied exactly once, whichever members forward it. A query sees every command
/// that was acknowledged to any caller before the query began.
///
/// A client never votes and costs the group one session. Its speed depends on its route to the
/// leader. A node that sends many queries gets faster answers from its own replica, which `observe`
/// provides.
pub struct GroupClient<M> {
    caller: Caller,
    state: PhantomData<fn() -> M>,
}

impl<M> Clone for GroupClient<M> {
    fn clone(&self) -> Self {
        Self::new(self.caller.clone())
    }
}

impl<M> fmt::Debug for GroupClient<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupClient")
            .field("name", &self.name())
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> GroupClient<M> {
    /// Sends a command of a hand-written [`StateMachine`] to the group, and returns its output.
    ///
    /// The command is retried across elections and broken connections without being applied twice.
    /// `Ok` means that a majority of the voters has stored it, on disk if the group is durable.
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
    /// # async fn run<M: mosaik::groups::StateMachine>(bank: mosaik::groups::GroupClient<M>, deposit: M::Command) -> anyhow::Result<()> {
    /// use mosaik::GroupError;
    ///
    /// let balance = match bank.execute(deposit).await {
    ///     Err(GroupError::Timeout(pending)) => pending.outcome().await?,
    ///     result => result?,
    /// };
    /// # Ok(()) }
    /// ```
    pub async fn execute(&self, command: M::Command) -> Result<M::Output, GroupError> {
        self.caller().execute::<M>(command).await
    }

    /// Applies commands in order as one log entry, with no other command in between, and returns
    /// their outputs.
    ///
    /// A command that returns an error does not undo the others. If a command panics, none is
    /// applied.
    ///
    /// `Ok` means that a majority of the voters has stored the whole batch, on disk if the group is
    /// durable.
    ///
    /// # Errors
    ///
    /// Fails as [`execute`](Self::execute) does. A timeout, a shutdown or an expired session leaves
    /// the outcome of the whole batch unknown. After [`GroupError::Timeout`], await
    /// [`Pending::outcome`](crate::groups::Pending::outcome) instead of sending the batch again.
    ///
    /// A batch of more than 65,536 commands or about 16 MiB is not sent, and fails with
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
    /// # async fn run<M: mosaik::groups::StateMachine>(bank: mosaik::groups::GroupClient<M>, deposit: M::Command, fee: M::Command) -> anyhow::Result<()> {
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

    /// Asks a member to run a query of a hand-written [`StateMachine`], and returns the result.
    ///
    /// The query is linearizable: it sees every command that was acknowledged to any caller before
    /// this call.
    ///
    /// # Errors
    ///
    /// Returns [`GroupError::Unavailable`] if the read cannot be confirmed within `command_timeout`
    /// (10 seconds by default), for example on the minority side of a partition. It also fails if
    /// the handle is closed or was rejected. A read changes nothing, so it is always safe to retry.
    /// If the query panics on the member, you get [`GroupError::QueryPanicked`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it only reads.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(bank: mosaik::groups::GroupClient<impl mosaik::groups::StateMachine<Query = String>>) -> anyhow::Result<()> {
    /// let balance = bank.query("alice".to_owned()).await?;
    /// # Ok(()) }
    /// ```
    pub async fn query(&self, query: M::Query) -> Result<M::Answer, GroupError> {
        let query = append(self.caller.rules(), Vec::new(), &query).map(Bytes::from)?;
        self.caller.query(query).await
    }
}

impl<M> GroupClient<M> {
    pub(crate) fn new(caller: Caller) -> Self {
        Self {
            caller,
            state: PhantomData,
        }
    }

    pub(crate) fn caller(&self) -> Caller {
        self.caller.clone()
    }

    /// The group's id.
    pub fn id(&self) -> GroupId {
        self.caller.shared.id()
    }

    /// The group's name.
    pub fn name(&self) -> &str {
        self.caller.shared.name()
    }

    /// The current leader, according to the member that serves this client.
    pub fn leader(&self) -> Option<PeerId> {
        let leader = self.caller.shared.status().borrow().leader;
        leader.map(|leader| leader.peer)
    }

    /// Whether a member that is [online](When::online) serves this client.
    pub fn is_online(&self) -> bool {
        self.caller.shared.status().borrow().online
    }

    /// The voters and learners. Clients are not included.
    pub fn members(&self) -> Vec<Member> {
        members(&self.caller.shared)
    }

    /// The newest version of the state that this client has seen in the result of a command or
    /// query.
    pub fn version(&self) -> Version {
        Version(self.caller.shared.progress().get().unwrap_or(0))
    }

    /// Builds conditions that wait for a state of the group. A [version](When::reaches) counts as
    /// reached once this client has seen it.
    pub fn when(&self) -> When {
        let Caller {
            shared, connected, ..
        } = self.caller();
        if let Some(connected) = &connected {
            connected.mark_seen();
        }
        When::new(shared, connected)
    }

    /// Subscribes to the group's future events, as far as they are reported to this client.
    pub fn events(&self) -> Events {
        match &self.caller.connected {
            Some(connected) => connected.events(),
            None => Events::new(self.caller.shared.status().subscribe()),
        }
    }

    /// Describes which member serves this client or, if none does, what the client is waiting for.
    pub fn explain(&self) -> GroupExplanation {
        explanation::of_handle(&self.caller.shared)
    }
}
