//! Administration of a group by operators, whose nodes need not take part in it.
//!
//! An operator opens its own stream, on a connection that peer sessions may share. The operator
//! needs neither a peer session nor the group's state machine. Any node that was admitted to the
//! network may ask for a report. An admin request must prove knowledge of the group's key.
//! If the member's node has an operator's secret, a request that steers, replaces or exports must prove that secret too.
//!
//! A request names the type of its response, so an operation reads `member.ask(Recover).await?`. These files carry all requests:
//!
//! - [`request`] lists the requests, and [`message`] has the frames around them.
//! - [`client`] is the operator's side. It proves the key, checks the member's proof, and maps the errors.
//! - [`serve`] is the member's side. It authorizes a request, and replies through [`incoming`].
//! - [`transfer`] is the stream that follows a response if the data is large.
//!
//! The other files each hold both sides of an operation:
//!
//! - `report` defines the reports of members, [`own_report`] writes them, and [`ask`] collects them.
//! - [`recover`] asks a member to recover from a lost quorum.
//! - [`export`] and [`import`] transfer a state, and [`lift`] ends the wait for a restore.
//! - [`reserved_export`] lets a backup choose the moment at which a state is captured.
//! - [`pause`] makes the timers and the leader tasks wait.
//! - [`recording`] sends a snapshot and the log after it.
//! - [`steer`] moves a lead, retires a member, and drains a node.
//! - [`line`](mod@line) and [`deletion`] carry the requests of higher layers.

mod ask;
mod charter;
mod client;
mod compact;
mod compact_order;
mod deletion;
mod export;
#[cfg(any(test, fuzzing))]
#[path = "../../../harnesses/admin.rs"]
mod fuzz;
mod import;
mod incoming;
mod last_import;
mod lift;
pub(super) mod line;
#[cfg(feature = "cli")]
mod log_stream;
mod message;
mod own_report;
mod pause;
mod recording;
mod recover;
mod report;
mod request;
mod reserved_export;
mod schema;
mod serve;
mod steer;
mod timers;
mod transfer;
mod upgrade_order;
mod verify;

pub use ask::Unanswered;
pub use charter::CharterOrderError;
pub use compact::{CompactError, Compacted};
pub use export::{ExportError, ExportRefused, Exporting};
pub use import::{ImportError, ImportRefused, ImportStep, Importing};
pub use lift::LiftError;
pub use recover::RecoverAtError;
pub use report::{GroupReport, MemberReport, MemberRole, Part, Place, ReportError};
pub use schema::{SchemaReport, UpgradeError};
pub use steer::{SteerError, Steered};
pub use upgrade_order::Upgrade;
pub use verify::{RepairError, Verification};

pub(crate) use client::AskError;
#[cfg(feature = "cli")]
pub(crate) use log_stream::LogStream;
pub(crate) use message::LastImport;
#[cfg(feature = "cli")]
pub(crate) use {export::Assurance, reserved_export::ReservedExport};

pub(super) use ask::is_led;
pub(super) use serve::serve;
