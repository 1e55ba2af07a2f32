//! Typed calls from node to node.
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

// A client keeps one *session* with each server: two byte streams, which `pipe` drives. `proto` has the
// messages and the decisions. `node` lists the servers of this node, and accepts sessions for them.
// `explanation`, `status` and `problems` render the `facts` of servers and clients, which include their `history`.
// `value` keeps all this code out of the application's crate.
mod client;
mod condition;
mod error;
mod explanation;
mod facts;
#[cfg(any(feature = "test-support", fuzzing))]
#[path = "../harnesses/services.rs"]
mod fuzz;
mod handle;
mod history;
mod hook;
mod hops;
mod listing;
pub mod method;
pub mod node;
mod offers;
pub mod pipe;
mod problems;
pub mod proto;
mod requirements;
mod server;
mod status;
mod tallies;
mod unknown;
pub mod value;

pub use client::{Answers, Call, Client, ClientBuilder, Replies, WithMetadata};
pub use client::{DynamicAnswers, DynamicMethod};
pub use condition::{Condition, When};
pub use error::{CallError, CallRefusal};
pub use explanation::ServiceExplanation;
pub use handle::{ServerBuilder, Services, Serving};
pub use hook::{CallEnd, CallInfo, Hook};
pub use listing::MethodTypes;
#[doc(hidden)]
pub use listing::{ListedService, ServiceListing};
pub use method::Method;
pub use mosaik_base::status::WriteError;
pub use proto::{
    message::{Cause, MAX_MESSAGE, Outcome},
    metadata::{MAX_METADATA, Metadata},
};
pub use server::Caller;
#[doc(hidden)]
pub use server::Items;
pub use value::Message;
