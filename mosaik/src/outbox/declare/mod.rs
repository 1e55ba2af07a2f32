//! The functions that the attributes expand to. Not part of the public API.
//!
//! They check the user's types, and then erase them.

mod commands;
mod declaration;
pub(super) mod destination;
mod effect;
mod once;

pub use super::state::retries::Retries;
pub use commands::{HasInbox, OtherwiseMethod, Receives, Remembers, ReturnMethod, Then};
pub use declaration::{Access, Added, Declaration};
pub use effect::{Effect, Pace, Run};
pub(super) use {commands::Value, effect::schema as output_schema};
