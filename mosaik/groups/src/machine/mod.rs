//! The replicated state machine, to which a group's log entries are applied.
//!
//! A user's state implements [`StateMachine`] or has `#[mosaik::group]`. Either makes it an
//! [`Application`]. A [`StateType`] erases its type, and [`erased_state`] runs its code on bytes.
//! [`live_state`] holds that state beside its timers, and [`stored_state`] encodes and decodes the two. The rest of
//! the library uses them through the [`Machine`], whose commands are bytes in the group's schema.
//!
//! An [`Applier`] applies log entries to the machine. It also maintains the sessions that
//! deduplicate batches, the group time, and the digests that it compares with each entry's seal. The
//! leader gets those seals from its [`Draft`]. [`replay`] undoes an entry that differs from its seal. The `SnapshotStore` keeps snapshots and records the current snapshot in the
//! log metadata.
//!
//! An entry holds the [items](entry::Item) of many clients. Each member applies items
//! independently, so their effect must depend only on the log. If an entry cannot be applied
//! identically everywhere, the replica stops with a [`FatalError`].

pub mod annex;
mod application;
pub(crate) mod applied_index;
pub(crate) mod applier;
pub(crate) mod captured;
mod converted;
mod ctx;
mod decoded;
mod draft;
mod emitter;
mod entry;
mod erased_state;
mod error;
pub(crate) mod event_budget;
mod event_value;
mod exported_state;
mod fatal_error;
#[cfg(any(test, feature = "test-support"))]
pub mod fixtures;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../../harnesses/machine.rs"]
pub mod fuzz;
pub mod image;
mod import;
mod interface;
pub mod layer;
pub mod levels;
mod live_state;
mod local;
pub(crate) mod local_results;
pub mod lost_event;
mod outage;
mod previous;
mod program;
mod recent_panics;
pub mod recorder;
pub mod recording;
pub(crate) mod replay;
mod replica_machine;
mod sent;
pub mod solo;
pub(crate) mod state;
mod state_machine;
mod state_type;
pub(crate) mod stored_state;

#[cfg(test)]
pub(super) mod tests;
pub mod timers;
pub(crate) mod trial;
pub mod unsealed;
mod used_commands;

#[doc(hidden)]
pub use annex::EncodeLeases;
pub use application::Application;
#[doc(hidden)]
pub use application::{AskError, Rebase, Reply, Unencodable, Unknown};
pub(crate) use applier::{Applier, Judge};
pub use ctx::Ctx;
pub(crate) use draft::{Draft, DraftError};
pub(crate) use entry::{Batch, ENTRY_FORMAT, Entry, MAX_CALLS_OUTPUT, Outputs};
pub use entry::{Item, ItemReply, MAX_COMMANDS};
pub use error::QueryError;
pub(crate) use error::{CheckError, RestoreError};
pub(crate) use fatal_error::FatalError;
pub use import::{ImportId, ImportReply, MAX_IMPORT, Step};
pub use interface::write_checked;
#[doc(hidden)]
pub use interface::{Interface, number};
#[doc(hidden)]
pub use local::Here;
pub use local::{AnyLocal, Local};
#[doc(hidden)]
pub use previous::Previous;
pub use program::Program;
pub use replica_machine::Machine;
pub(crate) use state::Superseded;
pub use state_machine::StateMachine;
pub use state_type::{ProgramType, StateType, typed, typed_mut};
pub(crate) use used_commands::UsedCommands;
#[cfg(test)]
pub(crate) use {applier::ApplyError, entry::Check, entry::MAX_ITEMS, state::DIGEST_EVERY};
