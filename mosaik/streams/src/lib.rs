//! Typed publish/subscribe, directly from node to node.
//!
//! This crate is a part of `mosaik`, which exports the documented items. Depend on `mosaik` alone, because
//! everything else in here changes without notice.

// The examples use `mosaik`, so they run in the package `examples`.
#![cfg(not(doctest))]
#![warn(clippy::print_stdout, clippy::print_stderr)]
#![allow(
    missing_docs,
    missing_debug_implementations,
    rustdoc::private_intra_doc_links,
    reason = "most public items serve only the crates above, and `tidy` checks those that `mosaik` exports"
)]

// Each part uses only the parts below it.
//
// - `api` has the public handles.
// - `driver` starts the tasks, and `session` runs the two ends of each subscription.
// - `explanation` and `status` render the `facts`, which include the `reason` why a handle waits.
// - `node` holds the producers and consumers of a node.
// - `producer` and `consumer` are the state of the two sides.
// - `topic`, `info`, `error`, `subscribers` and `consumed` have the types that both sides use.
// - `proto` is the protocol logic, without tasks or clocks. `proto::ring` buffers messages and
//   `proto::losses` counts undelivered messages. `proto::credit` is flow control, `proto::record` is
//   framing, and `proto::subscription` is the handshake.
//   `proto::reader` selects a consumer's records from the ring and `proto::history`. `proto::share`
//   divides jobs among workers.

mod api;
mod consumed;
mod consumer;
mod driver;
mod error;
mod explanation;
mod facts;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../harnesses/streams.rs"]
mod fuzz;
mod info;
mod node;
mod producer;
mod proto;
mod reason;
mod session;
mod shift;
mod status;
mod subscribers;
#[cfg(test)]
mod tests;
mod topic;

pub use api::builder::{ConsumerBuilder, DEFAULT_WINDOW, ProducerBuilder, WorkerBuilder};
pub use api::condition::{Condition, When};
pub use api::consumer::{Consumer, Event};
pub use api::dead_letters::{DeadLetter, DeadLetters};
pub use api::job::{Job, JobControl};
pub use api::named::NamedTopic;
pub use api::position::Position;
pub use api::producer::Producer;
pub use api::streams::Streams;
pub use api::worker::Worker;
pub use error::{RecvError, RemoveShareError, SendError, TryRecvError, TrySendError};
pub use explanation::StreamExplanation;
pub use info::{ChannelInfo, ChannelState, ShareInfo};
pub use proto::share::AbandonReason;
pub use session::describe::{DescribeError, Description};

pub use mosaik_base::rt::StreamEnded;
pub use mosaik_net::declare::Lag;

pub use api::{handlers::run_handlers, job::StoredTries};
pub use consumer::undecodable::Undecodable;
pub use explanation::StreamsExplanation;
pub use producer::channels::ReceivedRange;
pub use proto::{
    blame::Blame,
    key::Key,
    receipt::{Outcome, RETRY_DELAY, Terms},
    share::{Standing, Suspicion, retry_delay},
};
pub use session::check::{ConsumedType, Judged};
pub use shift::Shift;
pub use topic::check_name;
