//! Groups: members that agree on one log, and on the state that follows from it.
//!
//! A state machine is replicated to every member; a command is acknowledged once a majority of the voters has
//! it, and is applied exactly once everywhere, in one order. The members find each other and agree on who founds
//! the group by themselves; Raft takes it from there.
//!
//! # What is promised
//! With two founders or more: an acknowledged command is never lost, undone or applied twice; a query sees every
//! command acknowledged before it; a minority never acknowledges anything, unless an operator says so by
//! [`Group::recover`], or the group declares [`Options::recover_after`]. With one founder, the default, two nodes that
//! do not see each other found two groups, and a group in memory whose quorum was gone for ten seconds goes on with
//! what is left: that is for development, and a warning says so.
//!
//! # Where to look
//! - [`Groups`] are the groups of a node, from [`Network::groups`](crate::Network::groups); its
//!   [`builder`](Groups::builder) holds the options.
//! - [`macro@crate::group`] declares a group on its state; [`StateMachine`] is a state written by hand.
//! - [`Group`] is a handle: commands, queries, conditions, events, and an explanation of what it waits for.
//! - [`Groups::report`] asks the members of any group how it is doing, for whoever looks after it.
//! - [`GroupClient`] is the same for a node that holds no replica.

mod admin;
mod api;
mod client;
mod leader;
mod machine;
mod member;
mod proto;
mod raft;
mod snapshot;
mod storage;

pub use admin::{
    CharterOrderError, Export, ExportError, ExportFileError, ExportHeader, Exporting, GroupReport,
    ImportError, ImportStep, Importing, MemberReport, MemberRole, NoExport, NoImport, Part, Place,
    RecoverAtError, ReportError, Unanswered,
};
#[doc(hidden)]
pub use api::call::{Batch, BatchOfAtMostTwelve};
pub use api::condition::{Condition, When};
pub use api::declared::DeclaredGroup;
pub use api::error::{
    CharterError, GroupError, RecoverError, Refusal, TransferError, Unavailable, Unsupported,
};
pub use api::event::{Event, Events};
pub use api::group::{Group, Member, Version};
pub use api::group_client::GroupClient;
pub use api::handle::{GroupBuilder, Groups};
pub use api::options::{Durability, Options, Preference};
pub use api::pending::Pending;
pub use api::status::GroupExplanation;
pub use machine::{Application, Ctx, StateMachine};
#[doc(hidden)]
pub use machine::{AskError, Here, Interface, Reply, Unencodable, Unknown, number};

pub(crate) use api::caller::{append, append_arguments, decode_all};
pub(crate) use api::handle::Config;
pub(crate) use api::options::setters;
