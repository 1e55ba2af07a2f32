//! Replicated state machines: your own struct, kept consistent on several nodes by Raft.
//!
//! Use a group when nodes must agree, for example on balances or on an order book. Each member
//! holds a replica of the state. A *command* changes that state: it is acknowledged once a majority
//! of the voters has stored it, and every replica applies it exactly once, in the same order. A
//! *query* only reads.
//!
//! You don't list the members anywhere. They discover each other, and the first few, the
//! *founders*, form the initial cluster. Its identity is the group's *charter*, which other systems
//! call a cluster id.
//!
//! # Examples
//!
//! ```no_run
//! #[mosaik::group(name = "sequencer", founders = 3)]
//! #[derive(Default)]
//! struct Sequencer {
//!     last: u64,
//! }
//!
//! #[mosaik::group]
//! impl Sequencer {
//!     #[command]
//!     fn take(&mut self) -> u64 {
//!         self.last += 1;
//!         self.last
//!     }
//! }
//!
//! # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
//! let sequencer = Sequencer::join(&network);
//! sequencer.when().online().await;
//! let number = match sequencer.take().await {
//!     // The command may still commit, so wait for it instead of sending another.
//!     Err(mosaik::GroupError::Timeout(pending)) => pending.outcome().await?,
//!     result => result?,
//! };
//! # Ok(()) }
//! # fn main() {}
//! ```
//!
//! # What is promised
//! With two or more founders:
//!
//! - An acknowledged command is never lost, undone or applied twice.
//! - A query sees every command that was acknowledged before it.
//! - A minority never acknowledges a command, unless an operator calls [`Group::recover`] or the
//!   group declares [`Options::recover_after`].
//!
//! The default of one founder is meant for development, and logs a warning. In that mode, two nodes
//! that cannot see each other found two groups. If an in-memory group loses its quorum for ten
//! seconds, it continues with the remaining members.
//!
//! The log is on disk only if the node has a [data directory](crate::Builder::data_dir). Without
//! one, the state lasts only as long as enough members keep running.
//!
//! These promises hold within one charter. If a partition separates the nodes at their first
//! start, each side that has enough founders can form its own cluster, which is a split brain.
//! [`Builder::founded_by`](crate::Builder::founded_by) prevents that.
//!
//! # Errors and retries
//!
//! mosaik retries a call across elections and broken connections, and never applies it twice. But
//! if you call again, that is a new command. So before you retry a command or a write to a
//! collection, check what [`GroupError::outcome`] says about the first attempt:
//!
//! | error | was it applied? | what to do |
//! |---|---|---|
//! | `Unavailable`, `Busy`, `Contended` | no | Retry after a pause if [`is_transient`](GroupError::is_transient) is true. Otherwise fix the cause, such as a missing ticket. |
//! | `Unsupported`, `TooLarge`, `Panicked`, `UnknownKey`, `LeaseEnded`, `LeaseFull`, `Refused` | no | Fix the cause that the error names. |
//! | `KeyReused` | an earlier call was | Find out which request has used the idempotency key. |
//! | `Timeout` | not known yet | Await [`Pending::outcome`]. |
//! | `SessionExpired` | unknown | Check the state before you send it again. |
//! | `Closed`, `Stopped`, `Superseded` | unknown, if the command was in flight when the handle ended | It may still commit after you check the state, so retry only with an idempotency key. |
//! | `Encoding` | no if an argument is at fault, but yes if the result or an event is | Fix the type, and don't retry. |
//! | `LeadLost` | unknown if `may_be_applied` is set, otherwise no | End the leader task. |
//!
//! The outcome is also unknown if you drop the future, as `tokio::time::timeout` does, or if your
//! process crashes. To make a retry safe in all these cases, give the command an idempotency key,
//! as [`#[mosaik::group]`](macro@crate::group#retrying-safely) shows.
//!
//! When a group loses its quorum, expect both `Unavailable` and `Timeout`. A call that reaches its
//! `command_timeout` gets `Timeout` only if the command may already have reached a leader. This
//! loop handles both, and waits for as long as the outage lasts:
//!
//! ```no_run
//! # async fn run(fees: mosaik::collections::CounterWriter) -> anyhow::Result<()> {
//! use std::time::Duration;
//!
//! use mosaik::GroupError;
//!
//! let total = loop {
//!     let result = match fees.add(5).await {
//!         Err(GroupError::Timeout(pending)) => pending.outcome().await,
//!         result => result,
//!     };
//!     match result {
//!         Err(error) if error.is_transient() => tokio::time::sleep(Duration::from_secs(1)).await,
//!         result => break result?,
//!     }
//! };
//! # Ok(()) }
//! ```
//!
//! A transaction needs [a different loop](crate::collections::transaction#timeouts).
//!
//! # Where to look
//! - [`macro@crate::group`] declares a group on its state, and generates `join`, `observe` and `connect`. Begin there.
//! - [`StateMachine`] is a state written by hand. [`Groups::builder`] opens such a group, and holds the options.
//! - [`Group`] is a handle: commands, queries, conditions, events, and an explanation of what it waits for.
//! - [`Lead`] is the handle of a task that runs on the leader.
//! - [`GroupClient`] is the handle for a node that holds no replica.
//! - [`Groups::report`] collects the status of any group from its members, for operators.

mod admin;
mod api;
#[cfg(test)]
mod tests;

pub use admin::{
    CharterOrderError, CompactError, Compacted, ExportError, ExportRefused, Exporting, GroupReport,
    ImportError, ImportRefused, ImportStep, Importing, LiftError, MemberReport, MemberRole, Part,
    Place, RecoverAtError, RepairError, ReportError, SchemaReport, SteerError, Steered, Unanswered,
    Upgrade, UpgradeError, Verification,
};
#[doc(hidden)]
pub use api::call::{Batch, BatchOfAtMostTwelve};
pub use api::condition::{Condition, When};
pub use api::declared::DeclaredGroup;
#[doc(hidden)]
pub use api::declared::OrderCheck;
pub use api::follow::{Emits, Followed, Follower};
pub use api::group::{Group, Member};
pub use api::group_client::GroupClient;
pub use api::handle::{GroupBuilder, Groups};
pub use api::lead::{Lead, Leadable};
#[doc(hidden)]
pub use api::lead::{LeadTask, TaskOutcome};
#[doc(hidden)]
pub use api::listing::Listing;
pub use api::turn_task::Supervised;
pub use mosaik_groups::common::error::{
    CharterError, GroupError, RecoverError, Refusal, TransferError, Unavailable, Unsupported,
};
pub use mosaik_groups::common::event::{Event, Events};
pub use mosaik_groups::common::explanation::GroupExplanation;
#[doc(hidden)]
pub use mosaik_groups::common::options::PerCheck;
pub use mosaik_groups::common::options::{Durability, Options, Preference};
pub use mosaik_groups::common::pending::Pending;
pub use mosaik_groups::common::version::Version;
pub use mosaik_groups::machine::timers::{Timer, TimerKey};
pub use mosaik_groups::machine::{Application, Ctx, StateMachine};
#[doc(hidden)]
pub use mosaik_groups::machine::{
    AskError, EncodeLeases, Here, Interface, Previous, Rebase, Reply, Unencodable, Unknown, number,
};
pub use mosaik_groups::proto::cursor::Cursor;
#[doc(hidden)]
pub use mosaik_groups::proto::timers::AnyKey;
pub use mosaik_groups::schema::EarlyValues;
pub use mosaik_groups::snapshot::export_file::{Export, ExportFileError, ExportHeader};
pub use mosaik_groups::supervisor::control::{TaskControl, TaskStep, Watchdog};
#[doc(hidden)]
pub use mosaik_groups::supervisor::resources::Resources;

#[cfg(feature = "cli")]
pub(crate) use admin::{Assurance, ReservedExport};
pub(crate) use api::caller::{append, append_arguments, decode_all};
pub(crate) use api::group::assert_loaded;
pub(crate) use api::setters::setters;
pub(crate) use mosaik_groups::common::keys::check_of_key;
pub(crate) use mosaik_groups::common::options::Names;
pub(crate) use mosaik_groups::member::peers::{
    OperatorSecret, RestoreConfig, RestoreRecord, SecretMismatch,
};
pub(crate) use mosaik_groups::supervisor::node::{Config, Placement};

pub(crate) use api::group_client::dynamic::{DynamicClient, DynamicFollower, numbered};
pub(crate) use mosaik_groups::proto::cursor::TermStarts;
pub(crate) use mosaik_groups::schema::methods::Method;
pub(crate) use mosaik_groups::schema::{
    Cursor as ConversionCursor, GroupTypes, LEASE, LEASED, Role, TRANSACTION,
};
pub(crate) use mosaik_groups::{machine::Program, schema::GroupSchema};

/// Groups without a node, for tests.
pub(crate) mod solo {
    pub(crate) use super::api::solo::{SoloGroup, SoloGroups};
    pub(crate) use mosaik_groups::{
        machine::solo::{Inputs, LEADER},
        proto::group_time::MAX_TIME,
    };
}

/// Recordings of a group's log, for the CLI and for tests.
pub(crate) mod recording {
    #[cfg(feature = "cli")]
    pub(crate) use super::admin::LogStream;
    pub use mosaik_groups::machine::recording::{
        Compared, Gap, ReplayError, ReplayReport, Unchecked,
    };
    pub(crate) use mosaik_groups::machine::{
        StateType,
        recording::{Rerun, Spans},
    };
    #[cfg(feature = "cli")]
    pub(crate) use mosaik_groups::{
        machine::recording::{
            Assembler, Beginning, Call, Calls, Frame, Part, Position, Reader, Writer, is_named,
        },
        proto::founding::charter::CharterId,
    };
}

/// The supervision of tasks, which locks share with leads.
pub(crate) mod turns {
    pub use super::api::turn::Hold;
    pub(crate) use super::api::{
        outage::{HAND_OVER, Outage, announce_end},
        transfer::to_next_voter,
        turn::{Grant, InPause, Turn},
        turn_task::{Body, TurnTask, caught},
    };
    pub(crate) use mosaik_groups::supervisor::node::Node;
}

/// The parts of a group on which higher layers are built.
pub(crate) mod layer {
    pub(crate) use super::{
        admin::{AskError, LastImport, line::Line},
        api::{caller::Caller, layer_task::LayerTask},
    };
    pub use mosaik_groups::machine::layer::Layer;
    pub(crate) use mosaik_groups::{
        client::{local_group::LocalGroup, pages::MAX_WAIT, session::ClientSession},
        common::{
            assignment::{Exit, Gate},
            guard::refuse,
            hooks::{HeldQueries, Locator, Placer, Reporter, Responder},
            principal::Principal,
            right::Right,
        },
        leader::proposer::MAX_ITEM,
        machine::{
            annex::{Annex, TABLE},
            layer::{Content, Decoded, GLANCE, LayerCommand, LazyCommands, Look, REACHED, Worth},
            levels::Levels,
            typed, typed_mut,
        },
        proto::{
            fencing::epoch_of_id, founding::charter::CharterId, level::Level,
            membership::Membership,
        },
        schema::{Placed, Relation, Selector, Setting, SettingId, Settings},
        supervisor::{
            erasure::{Appraisal, Appraiser, Eraser, Erasure, StoredLog, Unfinished},
            resting::RestingLog,
        },
    };
}

/// The facts from which a higher layer renders the status of a node.
pub(crate) mod facts {
    pub(crate) use mosaik_groups::{
        client::local_group::{CloseReason, LocalGroup},
        common::{
            problem::{GroupProblem, NO_ROOM, SnapshotFailure},
            status::{GroupStatus, PeerRefusal, Phase, TAKES_RESTORE},
        },
        proto::session::MAX_SESSIONS,
        supervisor::{
            facts::{GroupFacts, NodeFacts, lag},
            node::Side,
            unjoined::Unjoined,
        },
    };
}
