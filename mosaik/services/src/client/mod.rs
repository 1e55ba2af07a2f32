//! The calling side.
//!
//! - `handle` has the public client, and `results` the futures and streams that it returns.
//! - `with_metadata` derives clients, and `hooked` runs the hooks around a call.
//! - `attempts` repeats and hedges one call.
//! - `connect` keeps a session with each server, and `routes` chooses among them.
//! - `session` has the calls in flight to one server.
//!
//! # The life of a call
//!
//! Paths are below `services`. The *sessions* here are unrelated to those of groups.
//!
//! 1. `client/handle.rs` encodes the request, and `client/attempts.rs` asks `client/routes.rs` for a server.
//! 2. `client/session.rs` queues the request on one of two lanes (`pipe.rs`). Large messages and heavy response
//!    streams take the bulk lane, so that they delay no small call. Credit keeps an unread stream from blocking that lane.
//! 3. `server/session.rs` passes the call to `proto/gate.rs`, which starts, queues or rejects it.
//!    `server/handler.rs` then runs it between the hooks.
//! 4. After a failure, `proto/repeat.rs` decides on another attempt, and `proto/load.rs` makes that server less likely.

mod attempts;
mod connect;
mod dynamic;
mod handle;
mod hooked;
mod results;
mod routes;
mod session;
mod with_metadata;

pub use dynamic::{DynamicAnswers, DynamicMethod};
pub use handle::{Client, ClientBuilder};
pub use results::{Answers, Call, Replies};
pub use with_metadata::WithMetadata;
