//! The calling side.
//!
//! - `handle` has the public client, and `results` the futures and streams that it returns.
//! - `attempts` repeats and hedges one call.
//! - `connect` keeps a session with each server, and `routes` chooses among them.
//! - `session` has the calls in flight to one server.

mod attempts;
mod connect;
#[cfg(feature = "cli")]
mod dynamic;
mod handle;
mod results;
mod routes;
mod session;

#[cfg(feature = "cli")]
pub(crate) use dynamic::DynamicMethod;
pub use handle::{Client, ClientBuilder};
pub use results::{Answers, Call, Replies};
