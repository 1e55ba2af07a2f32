//! The hooks by which a higher layer adds fields, commands and queries to a declared state.
//!
//! Outboxes are that layer. The hooks see the state as [`Any`], so a user's crate does not compile them again.

use std::{any::Any, borrow::Cow};

use super::{AskError, Ctx, Interface, Reply, Unencodable, Unknown};
use crate::schema::Settings;

/// The query of a layer that a member answers without the leader. The answer may be stale, but the group can stay quiesced.
pub const GLANCE: &str = "outbox.glance";
/// The query of a layer that returns a `bool`. A client gets `true` only if a majority of the voters give that answer.
pub const REACHED: &str = "outbox.reached";

/// Converts a batch to the program's types. Returns `None` if the batch is invalid.
pub type LazyCommands<'a> = &'a dyn Fn() -> Option<Cow<'a, [u8]>>;

/// A decoded command of a layer.
pub type LayerCommand =
    Box<dyn FnOnce(&mut dyn Any, &Ctx, &mut Reply) -> Result<(), Unencodable> + Send>;

/// The result of decoding a command, with the bytes that follow the command.
pub type Decoded<'a> = Result<(LayerCommand, &'a [u8]), Unknown>;

/// The additions to one type of state.
pub trait Layer: Any + Send + Sync {
    /// Adds the layer's commands, queries and settings.
    fn declare(&self, interface: &mut Interface);

    /// Decodes the first command. Returns `None` if the state runs that command itself.
    fn decode<'a>(&'static self, bytes: &'a [u8]) -> Option<Decoded<'a>>;

    /// Answers a query. Returns `None` if the query is not the layer's.
    fn ask(&self, state: &dyn Any, query: &[u8], reply: &mut Reply)
    -> Option<Result<(), AskError>>;

    /// Runs before each command and timer.
    fn begin(&self, state: &mut dyn Any, ctx: &Ctx);

    /// Runs after each command and timer, and may panic to undo it.
    fn end(&self, state: &mut dyn Any, ctx: &Ctx);

    /// Runs after an import into the given charter.
    fn imported(&self, state: &mut dyn Any, settings: &Settings, charter: [u8; 16]);

    /// Whether the leader must refuse these commands for now, because the state has no room for them.
    fn lacks_room(
        &self,
        state: &dyn Any,
        settings: &Settings,
        count: u32,
        commands: LazyCommands<'_>,
        now: u64,
    ) -> bool;

    /// Lists the contents that a conversion from a `previous` type must keep.
    fn contents(&self, state: &dyn Any) -> Vec<Content>;

    /// The leader tasks for one member, as a `Vec<LayerTask>`. That type belongs to a higher folder.
    fn tasks(&'static self) -> Box<dyn Any>;
}

/// A part of a state that belongs to a layer.
#[derive(Debug)]
pub struct Content {
    #[doc(hidden)]
    pub field: &'static str,
    /// The part in words.
    #[doc(hidden)]
    pub what: String,
    /// The same before and after a conversion that keeps the part.
    #[doc(hidden)]
    pub facts: String,
    #[doc(hidden)]
    pub worth: Worth,
}

/// When a conversion must keep a [`Content`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Worth {
    Never,
    /// If the new type has a field of the same name.
    WhileDeclared,
    Always,
}

/// Calls a closure with the local state, unless that state is being restored.
pub type Look = dyn Fn(&mut dyn FnMut(&dyn Any)) + Send + Sync;

/// A locked state without its type.
pub(crate) trait AnyState {
    /// Calls `look`, unless the state is torn.
    fn look(&self, look: &mut dyn FnMut(&dyn Any));

    fn change(&self, change: &mut dyn FnMut(&mut dyn Any));
}
