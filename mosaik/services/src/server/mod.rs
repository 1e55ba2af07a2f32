//! The serving side.
//!
//! - `state` is a server: its handlers, its limits, and its closing.
//! - `session` takes the calls of one client.
//! - `rules` has the hooks and limits around one call, and `items` sends an answer stream.
//! - `handler` runs one call, and `caller` is the state that the handler sees.
//! - `function` is the application's code for a method, without its types.

mod caller;
pub(super) mod function;
pub(super) mod handler;
mod items;
pub(super) mod pause;
pub(super) mod rules;
pub(super) mod session;
pub(super) mod state;

pub use caller::Caller;
pub use items::Items;
