//! The replicated state: what the entries of a group's log are applied to.
//!
//! A user's state is a [`StateMachine`] or has `#[mosaik::group]`, which makes it an [`Application`] either way;
//! [`ErasedMachine`] makes a [`Machine`] of that, for which commands are bytes. An [`Applier`] applies the entries of a log to one, with the sessions that make each batch apply once, the
//! clock, and the digests by which replicas that differ find out. [`replay`] undoes commands that panic. The
//! [`Store`] keeps snapshots, and says in the log which of them counts.
//!
//! An entry holds [items](entry::Item) of many clients. What an item does must follow from the log alone, since
//! every member does it on its own: what cannot be done the same everywhere stops the replica with a [`FatalError`].

mod application;
pub(crate) mod applied_index;
pub(crate) mod applier;
mod ctx;
mod entry;
pub(crate) mod erased_machine;
mod fatal_error;
mod import;
mod interface;
pub(crate) mod local_results;
mod program;
pub(crate) mod replay;
pub(crate) mod state;
mod state_machine;
mod stored_types;
#[cfg(test)]
pub(super) mod tests;
mod used_commands;

pub use application::Application;
#[doc(hidden)]
pub use application::{AskError, Reply, Unencodable, Unknown};
pub(crate) use applier::{Applier, StateImage};
pub use ctx::Ctx;
pub(crate) use entry::{
    Check, ENTRY_FORMAT, Entry, Item, ItemReply, MAX_APART, MAX_COMMANDS, Outputs,
};
#[doc(hidden)]
pub use erased_machine::Here;
pub(crate) use erased_machine::{
    CheckError, ErasedMachine, Local, Machine, QueryError, RestoreError,
};
pub(crate) use fatal_error::FatalError;
pub(crate) use import::{ImportId, MAX_IMPORT, Step, Taken};
#[doc(hidden)]
pub use interface::{Interface, number};
pub(crate) use program::Program;
pub(crate) use state::Superseded;
pub use state_machine::StateMachine;
pub(crate) use stored_types::StoredTypes;
pub(crate) use used_commands::UsedCommands;
#[cfg(test)]
pub(crate) use {applier::ApplyError, entry::MAX_ITEMS, state::DIGEST_EVERY};
