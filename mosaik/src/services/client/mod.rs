//! The calling side.
//!
//! - `handle` has the public client, and `results` the futures and streams that it returns.
//! - `with_metadata` derives clients, and `hooked` runs the hooks around a call.
//! - `attempts` repeats and hedges one call.
//! - `connect` keeps a session with each server, and `routes` chooses among them.
//! - `session` has the calls in flight to one server.

mod attempts;
mod connect;
mod dynamic;
mod handle;
mod hooked;
mod results;
mod routes;
mod session;
mod with_metadata;

pub(crate) use dynamic::{DynamicAnswers, DynamicMethod};
pub use handle::{Client, ClientBuilder};
pub use results::{Answers, Call, Replies};
pub use with_metadata::WithMetadata;
