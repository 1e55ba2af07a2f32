//! Errors of a group's commands, queries and administration.

use std::{fmt, path::PathBuf};

use mosaik_base::{
    id::{MemberId, PeerId},
    status::{Outcome, WriteError},
};

use super::pending::Pending;

/// Why a command or query has no answer. An error that the command itself returns is part of its
/// answer.
///
/// Check the [`outcome`](Self::outcome) before you send a command again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The group cannot answer for now, and the command was not applied. Wait with
    /// `when().online()`. A warning in the log and `explain` name the cause, where one is
    /// known.
    #[error("the group is not available: {}{}", .0, explain_hint(.0))]
    Unavailable(Unavailable),
    /// This member cannot take part with its current configuration; the text says what to change.
    #[error("{} is refused: {}", .0.subject(), .0)]
    Refused(Refusal),
    /// The call timed out, and the command may or may not be applied. Await [`Pending::outcome`],
    /// which keeps retrying the command and never applies it twice.
    #[error("no answer within {:?}; the outcome is not known yet{}", .0.after(), cause_suffix(.0.cause()))]
    Timeout(Pending),
    /// The client session expired because the client was away for more than an hour of the group's
    /// uptime. The command may or may not have been applied. Check the state, then decide whether
    /// to send the command again.
    #[error("the session expired; whether the command was applied is not known")]
    SessionExpired,
    /// The command was not applied. Either too many commands were in flight for the whole
    /// `command_timeout`, or the group is at its session limit. Try again when earlier commands are
    /// answered.
    ///
    /// A group with a full outbox or a full table of keys gives this error at once.
    #[error(
        "too many requests are in flight; the command was not applied (a full outbox or table of keys also causes this)"
    )]
    Busy,
    /// Nothing was written, because another writer changed the transaction's reads on every attempt
    /// until the `command_timeout`. Try again later, read less in the transaction, or reduce
    /// concurrent writes to the same data.
    ///
    /// This is also the outcome of a timed-out exchange or transaction that would need another attempt.
    #[error("every attempt conflicted with a concurrent write; nothing was written")]
    Contended,
    /// The closure of a transaction has returned `None` or an `Err`, so nothing was
    /// written. The field is the closure's error, and `downcast` restores its type.
    #[error("the transaction was aborted: {0}")]
    Aborted(Box<dyn std::error::Error + Send + Sync>),
    /// A voter runs a version of the program that does not know the command. No command of the
    /// batch was applied. Update that member, or wait for its update. Commands that all voters know
    /// still work in the meantime.
    ///
    /// A value in a new field or variant also gives this error, until the group switches to the new types.
    ///
    /// If an earlier attempt was lost in transit, the log guarantees that it will never be applied.
    #[error("{0}")]
    Unsupported(Box<Unsupported>),
    /// The command panicked on the leader, and changed nothing. No member ever runs that call again. Fix the command.
    ///
    /// A command also fails in this way if it sends a message that its outbox cannot deliver.
    #[error("{} panicked: {message}{}", command_at(*.command), method_suffix(.method.as_deref()))]
    Panicked {
        /// The command's position in the batch, or 0 for a single command.
        command: u32,
        /// The name of the `#[command]` method. A hand-written state machine has none.
        method: Option<String>,
        /// The panic's message.
        message: String,
    },
    /// The idempotency key of the command has already run, with other arguments or for another
    /// client of a gateway. This call and its batch have changed nothing.
    ///
    /// The [`outcome`](Self::outcome) is still [`Outcome::MayHaveRun`], because the first call may be your own earlier
    /// attempt, with a timestamp that has changed since. Find out what that call was, before you send this one under a new key.
    #[error("the idempotency key of {} has already run with another request or for another client, so this one was not applied; give a new request a new key", command_at(*.command))]
    KeyReused {
        /// The command's position in the batch, or 0 for a single command.
        command: u32,
    },
    /// The query panicked on the member that ran it. The state is unchanged. Fix the query.
    #[error("the query panicked: {0}")]
    QueryPanicked(String),
    /// Another charter has superseded this one. The state can still be read, but commands are
    /// rejected.
    #[error("the group's charter was superseded by another{}", doubt_suffix(*.may_be_applied))]
    Superseded {
        /// Whether the command was in flight, and so may have been applied before the charter ended.
        may_be_applied: bool,
    },
    /// The command or batch exceeds the limit for a log entry and was not sent. Split it.
    #[error("{len} {unit} are over the limit of {limit} for one command or batch")]
    TooLarge {
        /// The actual size.
        len: usize,
        /// The maximum size.
        limit: usize,
        /// The unit of both sizes: `bytes`, or `commands` for a batch.
        unit: &'static str,
    },
    /// The arguments cannot be encoded, so nothing was sent. Use types that postcard supports.
    #[error("the arguments cannot be encoded: {0}")]
    ArgumentEncoding(String),
    /// The result of a command or query, or an event, cannot be encoded or decoded. **Don't send the command
    /// again,** because it has probably been applied.
    ///
    /// A command also returns this error if its event does not fit the declared type.
    #[error("the result cannot be encoded or decoded: {0}")]
    ResultEncoding(String),
    /// The replica has stopped permanently.
    #[error("the replica stopped: {why}{}", doubt_suffix(*.may_be_applied))]
    Stopped {
        /// The cause.
        why: String,
        /// Whether the command was in flight, so that the other members may apply it.
        may_be_applied: bool,
    },
    /// The handle's network is shut down, or this node has left the group.
    #[error("the network is shut down{}", doubt_suffix(*.may_be_applied))]
    Closed {
        /// Whether the command was in flight, so that the other members may apply it.
        may_be_applied: bool,
    },
    /// The call went through a `Lead` whose turn has ended. End the task.
    #[error("this node's turn as the leader has ended{}", doubt_suffix(*.may_be_applied))]
    LeadLost {
        /// Whether the command was in flight. If it is applied at all, the next leader task sees it from its start.
        may_be_applied: bool,
    },
    /// The keyed group has no such key, so nothing was applied. The text is the name of the key's group.
    #[error("`{0}` does not exist: the key has not been created, or has been deleted")]
    UnknownKey(String),
    /// The lease of a write has expired or was revoked, so nothing was written. Take a new lease, and write its keys again.
    #[error("the lease has ended, or belongs to another store; nothing was written")]
    LeaseEnded,
    /// The lease of a write has no room for another key, so nothing was written. Spread the keys over several leases.
    #[error("the lease covers {limit} keys already, which is the limit; nothing was written")]
    LeaseFull {
        /// The most keys of one lease.
        limit: usize,
    },
}

impl GroupError {
    /// Whether the failed command, batch, transaction or write to a store was applied.
    ///
    /// [`Outcome::DidNotRun`] is a guarantee: the write has changed nothing and never will, so sending it again cannot
    /// apply it twice. That includes a command that panicked, because its changes are undone. To learn whether another
    /// attempt can succeed, ask [`is_transient`](Self::is_transient).
    ///
    /// The result is [`Outcome::MayHaveRun`] if the write was sent, and its result is missing or unreadable. After a
    /// [`Timeout`](Self::Timeout), await [`Pending::outcome`] to find out. Otherwise read the state, or retry with an
    /// idempotency key. A query changes nothing, whatever this method returns.
    ///
    /// To pass the error on from a service's handler, convert it into a [`WriteError`].
    ///
    /// # Examples
    ///
    /// ```
    /// use mosaik::{GroupError, Outcome};
    ///
    /// fn order_status(error: &GroupError) -> &'static str {
    ///     match error.outcome() {
    ///         Outcome::DidNotRun => "rejected",
    ///         Outcome::MayHaveRun | Outcome::Ran => "needs reconciliation",
    ///     }
    /// }
    ///
    /// assert_eq!(order_status(&GroupError::Busy), "rejected");
    /// ```
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Unavailable(_)
            | Self::Refused(_)
            | Self::Busy
            | Self::Contended
            | Self::Aborted(_)
            | Self::Unsupported(_)
            | Self::Panicked { .. }
            | Self::QueryPanicked(_)
            | Self::TooLarge { .. }
            | Self::ArgumentEncoding(_)
            | Self::LeaseEnded
            | Self::LeaseFull { .. }
            | Self::UnknownKey(_) => Outcome::DidNotRun,
            Self::Timeout(_)
            | Self::SessionExpired
            | Self::ResultEncoding(_)
            | Self::KeyReused { .. } => Outcome::MayHaveRun,
            Self::Superseded { may_be_applied }
            | Self::Stopped { may_be_applied, .. }
            | Self::Closed { may_be_applied }
            | Self::LeadLost { may_be_applied } => {
                if *may_be_applied {
                    Outcome::MayHaveRun
                } else {
                    Outcome::DidNotRun
                }
            }
        }
    }

    /// Whether the same call may succeed later without a change to the program or its options. If
    /// so, nothing was applied; try again after a pause.
    ///
    /// A [`Timeout`](Self::Timeout) is not transient, because the command may still be applied.
    /// Await its [`Pending::outcome`].
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unavailable(why) => why.is_transient(),
            Self::Busy | Self::Contended => true,
            _ => false,
        }
    }

    /// Notes that the write had been sent when the member ended. Other errors stay as they are.
    #[doc(hidden)]
    pub fn in_flight(mut self) -> Self {
        if let Self::Superseded { may_be_applied }
        | Self::Stopped { may_be_applied, .. }
        | Self::Closed { may_be_applied } = &mut self
        {
            *may_be_applied = true;
        }
        self
    }
}

impl From<GroupError> for WriteError {
    fn from(error: GroupError) -> Self {
        Self::new(error.outcome(), error)
    }
}

/// Names a command by its position. A single command has position 0 too, so that text mentions no batch.
fn command_at(position: u32) -> String {
    match position {
        0 => "a command".into(),
        _ => format!("command {position} of the batch"),
    }
}

fn method_suffix(method: Option<&str>) -> String {
    method
        .map(|name| format!(" (in `{name}`)"))
        .unwrap_or_default()
}

fn doubt_suffix(may_be_applied: bool) -> &'static str {
    if may_be_applied {
        "; the command may have been applied"
    } else {
        ""
    }
}

/// A pointer to `explain()` for the variants that do not state their cause.
fn explain_hint(reason: &Unavailable) -> &'static str {
    match reason {
        Unavailable::NotFounded
        | Unavailable::NoLeader { cause: None }
        | Unavailable::NoMember
        | Unavailable::NoQuorum { .. } => "; `explain()` tells more",
        _ => "",
    }
}

/// An optional cause as the suffix of an error message.
fn cause_suffix(cause: Option<&str>) -> String {
    cause.map(|cause| format!(": {cause}")).unwrap_or_default()
}

/// Names a command that was not applied, and a voter that does not know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsupported {
    /// The command's name.
    pub command: String,
    /// A voter that does not know the command.
    pub peer: PeerId,
    /// Set if the call needs newer types than the group writes. The text names the value and the reason
    /// for the delay. `peer` is a member that delays the switch, or else the member that got the call.
    pub schema: Option<String>,
    /// Stands for the attribute of this name, which would keep the crate `mosaik` from making a value.
    #[doc(hidden)]
    pub non_exhaustive: (),
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let command = &self.command;
        let peer = self.peer.short();
        if let Some(why) = &self.schema {
            return write!(
                f,
                "`{command}` does not fit the group's schema, and was not applied: {why}"
            );
        }
        write!(
            f,
            "`{command}` is not known to {peer} yet, and was not applied; update that member, or switch the group if the command has come with new types"
        )
    }
}

/// Why a group cannot answer for now.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unavailable {
    /// The group is not founded yet, or this member has not joined it yet.
    NotFounded,
    /// No leader is known, or the leader cannot be reached or has not answered in time.
    NoLeader {
        /// What this node knows about the reason, such as the leader that it cannot reach.
        cause: Option<String>,
    },
    /// This node is a client, and no member that holds the group's state can be reached.
    NoMember,
    /// The local state is being restored.
    Restoring,
    /// The local log cannot be opened. The node retries about once a second. Fix the cause in the
    /// text.
    Storage {
        /// The directory of the log.
        dir: PathBuf,
        /// Why the log cannot be opened.
        why: String,
    },
    /// This member's disk was restored from an older image and holds less than its peers remember.
    /// As soon as there is a leader, it admits this node as a new, empty member. If the peers
    /// cannot elect a leader without this member, put the newer disk back, or see
    /// `recover`.
    RolledBack(String),
    /// The group requires a ticket, and this node has no valid one. The node joins once you add a
    /// ticket with [`add_ticket`](mosaik_net::discovery::Discovery::add_ticket).
    Ticket {
        /// The class of the ticket.
        class: String,
        /// Why the node has no valid ticket.
        why: String,
    },
    /// All members refuse this client. Fix the cause in the text.
    Refused {
        /// One of the refusing members.
        by: PeerId,
        /// The reason that this member gave.
        why: Refusal,
    },
    /// Too few voters are connected.
    NoQuorum {
        /// The number of connected voters.
        have: usize,
        /// The number of voters that a quorum needs.
        need: usize,
        /// The voters that are not connected.
        missing: Vec<PeerId>,
    },
    /// This node knows no other node, and a peer refuses its connections: the shared secrets or the networks differ, for
    /// example. The text names the peer and the cause. The error is transient, because that peer may be the wrong one.
    NotAdmitted(String),
    /// This member cannot reproduce the leader's outcome of an entry. It answers again once it has copied the state of
    /// a peer. If no peer has that state, the text names the way out.
    Differs(String),
    /// The group continues without acknowledged commands that this member had applied. The member saves
    /// its state as an export, which the text names. The leader then admits it as a new, empty member.
    CommandsLost(String),
    /// The processes are connected, but the replicas that a call needs do not work: a disk has failed, a
    /// replica has stopped, or a link has just broken. The text names the members.
    NoProgress(String),
    /// The group is empty, and awaits a restore.
    AwaitsRestore,
    /// This node neither founds nor joins a group with a default name, because it holds a log whose default name no
    /// declaration has. That log may be this group's from before its type or package was renamed. The text gives the `name`
    /// option that keeps the data, and the command that deletes a retired log.
    UndeclaredLog(String),
}

impl Unavailable {
    /// Whether the cause may go away without a change to the program or its options.
    fn is_transient(&self) -> bool {
        !matches!(
            self,
            Self::Ticket { .. } | Self::Refused { .. } | Self::UndeclaredLog(_)
        )
    }

    /// Whether a new ticket of this node can end the obstacle.
    #[doc(hidden)]
    pub fn lacks_ticket(&self) -> bool {
        match self {
            Self::Refused { why, .. } => matches!(why, Refusal::Ticket { .. }),
            other => matches!(other, Self::Ticket { .. }),
        }
    }
}

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFounded => write!(f, "it is not founded yet, or not joined yet"),
            Self::NoLeader { cause: None } => {
                write!(f, "no leader is known, or its answer is late")
            }
            Self::NoLeader { cause: Some(cause) } => write!(f, "no leader answers: {cause}"),
            Self::AwaitsRestore => write!(f, "it is empty, and awaits a restore"),
            Self::NoMember => write!(f, "no member that holds its state can be reached"),
            Self::NotAdmitted(why)
            | Self::Differs(why)
            | Self::NoProgress(why)
            | Self::UndeclaredLog(why) => {
                write!(f, "{why}")
            }
            Self::Restoring => write!(f, "the state is being restored"),
            Self::CommandsLost(why) => write!(f, "{why}; the node then rejoins without them"),
            Self::RolledBack(why) => write!(
                f,
                "{why}; wait for the leader to readmit this member, or restore the newer disk"
            ),
            Self::Storage { dir, why } => {
                write!(f, "its log in {} cannot be opened: {why}", dir.display())
            }
            Self::Ticket { class, why } => write!(
                f,
                "this node has no valid ticket of class `{class}`: {why}; add one"
            ),
            Self::Refused { by, why } => write!(f, "{} refuses this client: {why}", by.short()),
            Self::NoQuorum {
                have,
                need,
                missing,
            } => {
                write!(f, "{have} of the {need} voters needed are connected")?;
                for (i, peer) in missing.iter().enumerate() {
                    let before = if i == 0 { "; missing: " } else { ", " };
                    write!(f, "{before}{}", peer.short())?;
                }
                Ok(())
            }
        }
    }
}

/// Why a member may not take part, usually a mismatch with another member.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[non_exhaustive]
pub enum Refusal {
    /// The two nodes have different keys. Give both the same `key`.
    Key,
    /// The types of the state machines do not fit, or the build profiles differ (debug or release).
    /// `explain()` on the joining node names the change that does not fit.
    Machine,
    /// The options differ. Declare the same options on both nodes.
    Options,
    /// The timing differs. Declare the same `heartbeat` and `election_timeout` on both nodes.
    Timing,
    /// The group requires a data directory, and this network has none. Configure one.
    NoDataDir,
    /// This node already takes part in the group with another state machine or other options. Or
    /// the node observes the group and now tries to join as a member. Join as a member first;
    /// read-only handles then share that member.
    Declared,
    /// The options are invalid or contradict each other; the text has the details.
    BadOptions(String),
    /// The program is built with `panic = "abort"`, so that a panic in a command would end every replica.
    /// Build it with `panic = "unwind"`.
    PanicAbort,
    /// A command or query has the same name on both nodes, but its types do not fit.
    /// Give the changed method a new name, and keep the old method.
    Signature {
        /// The name of the command or query.
        method: String,
    },
    /// The group requires a ticket, and the peer has no valid one. Add a ticket with
    /// [`add_ticket`](mosaik_net::discovery::Discovery::add_ticket); the peer is then admitted without a restart.
    Ticket {
        /// The class of the ticket.
        class: String,
        /// Why the peer has no valid ticket.
        why: String,
    },
    /// The group's data on this node's disk was written with different types, and would decode to
    /// different values. Start the program that wrote the data, or rename the group. If the bytes
    /// still mean the same, open the data with
    /// [`ignore_stored_types`](crate::common::options::Options::ignore_stored_types).
    StoredTypes {
        /// The directory of the data.
        dir: PathBuf,
        /// How the types differ, and what to do.
        why: String,
    },
    /// The request steers, replaces or exports, and this node has not proved the other node's
    /// `operator_secret`.
    Operator {
        /// The node that refuses.
        by: PeerId,
    },
}

/// The cause of a [`Refusal::Operator`], as the error and the log of the refusing node word it.
pub(crate) const NO_OPERATOR: &str = "the operator's secret is missing or wrong";

impl Refusal {
    fn subject(&self) -> &'static str {
        match self {
            Self::Operator { .. } => "the request",
            _ => "this member",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key => write!(
                f,
                "the group keys differ (1); give both the same `key`, which the CLI takes from `--group-key-file`; \
                 `backup` and `restore` take one for each group from `--keys FILE`"
            ),
            Self::Machine => write!(
                f,
                "the state machines differ (2); run versions on both whose state has the same layout, \
                 and do not mix debug and release builds"
            ),
            Self::Options => write!(f, "the options differ (3); declare the same on both"),
            Self::Timing => write!(
                f,
                "the timing differs (4); declare the same `heartbeat` and `election_timeout` on both"
            ),
            Self::NoDataDir => write!(
                f,
                "the group is durable and this network has no data directory (5); give it one"
            ),
            Self::Declared => write!(
                f,
                "this node already takes part in the group, with another state machine or other options, or as an \
                 observer (6); declare the same everywhere, and join as a writer first"
            ),
            Self::Operator { by } => write!(
                f,
                "{NO_OPERATOR} for the node {} (12); the caller and all members need the same secret, from \
                 `--operator-secret-file`, MOSAIK_OPERATOR_SECRET or `operator_secret`",
                by.short()
            ),
            Self::BadOptions(reason) => write!(f, "bad options (7): {reason}"),
            Self::PanicAbort => write!(
                f,
                "built with `panic = \"abort\"` (8); a panic in a command would end every replica"
            ),
            Self::Signature { method } => write!(
                f,
                "`{method}` takes or returns other types on the peer (9); give the changed method a new name"
            ),
            Self::Ticket { class, why } => write!(
                f,
                "no valid ticket of class `{class}` (10): {why}; the node is admitted once it carries one"
            ),
            Self::StoredTypes { dir, why } => write!(
                f,
                "the group's data in {} was written with other types (11): {why}",
                dir.display()
            ),
        }
    }
}

/// Why leadership was not handed over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// This member is not the leader. Ask the leader, or wait until there is one.
    #[error("this member does not lead; the leader is {}", leader_name(*.leader))]
    NotLeader {
        /// The leader, if known.
        leader: Option<PeerId>,
    },
    /// The target is not a voter. `Group::members` lists the
    /// voters.
    #[error("{} is not a voter", .0.short())]
    NotVoter(PeerId),
    /// The target did not take over in time. It may be lagging or gone.
    #[error("leadership was not taken over in time")]
    TimedOut,
    /// The member is not running Raft at the moment.
    #[error("the group is not available: {0}")]
    Unavailable(String),
    /// The target is absent or too far behind. This member continues to lead.
    #[error("{} cannot take over: {why}", peer.short())]
    NotReady {
        /// The target.
        peer: PeerId,
        /// The cause.
        why: String,
    },
}

/// Why no descendant of a group's charter was founded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum RecoverError {
    /// A quorum is connected, so no recovery is needed. Wait, or see
    /// `explain`.
    #[error("nothing to recover from: a quorum of the voters is connected")]
    QuorumReachable,
    /// This node only observes or follows, so it has no log to recover from. Ask a member.
    #[error("this node is not a member of the group's charter, so it has nothing to recover from")]
    NotMember,
    /// The group continues under another charter. Export the local state if you need it.
    #[error("the group's charter was superseded by another")]
    Superseded,
    /// No charter was founded in time. Fix the cause in the text, then call again.
    #[error("no descendant charter was founded in time: {waits}")]
    TimedOut {
        /// The condition that recovery was still waiting for.
        waits: String,
    },
    /// The node no longer takes part in the group.
    #[error("this node no longer takes part in the group")]
    Closed,
}

/// Why a member could not end or resume a charter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum CharterError {
    /// This node is not a member of the charter. Send the request to a member.
    #[error("this node is not a member of that charter")]
    NotMember,
    /// A charter with a quorum can end only in favour of another connected charter that has a
    /// quorum and commands.
    #[error("no other charter with a quorum and commands is connected, so this charter continues")]
    NoOther,
    /// The quorum was only just lost, and an election may be in progress. Retry in a few seconds.
    #[error("the charter lost its quorum moments ago; try again in a few seconds")]
    JustLost,
    /// In development mode, the older of two charters wins automatically. First stop the nodes that
    /// hold the older charter.
    #[error(
        "another charter takes precedence, so this charter would end again; first stop the nodes of the other charter"
    )]
    EndsAgain,
    /// This member is not the leader. Send the request to the leader.
    #[error("this member does not lead; the leader is {}", leader_name(*.leader))]
    NotLeader {
        /// The leader, if known.
        leader: Option<PeerId>,
    },
    /// The leader changed during the request. Check the group, then retry.
    #[error("the request is not known to be committed; check the group's status")]
    NotCommitted,
    /// The request timed out, but may still take effect. Check the group.
    #[error("the request did not complete in time; check the group's status")]
    TimedOut,
    /// The state of a key is damaged on this node, so no export can be saved. The files stay.
    #[error(
        "this node's copy of the key is damaged and cannot be exported, so its files stay; replace this node"
    )]
    Unsaved,
}

fn leader_name(leader: Option<PeerId>) -> String {
    leader.map_or("not known".into(), |peer| peer.short())
}

pub(crate) fn peers<'a>(members: impl IntoIterator<Item = &'a MemberId>) -> Vec<PeerId> {
    members.into_iter().map(|member| member.peer).collect()
}
