//! A runtime for self-organizing distributed systems.
//!
//! Annotate structs, start the same binary on any number of machines with the same network id, and the
//! nodes find each other and stream typed data, with no coordinator and no configuration. Where they have to agree,
//! they form groups that replicate a state.
//!
//! ```no_run
//! use mosaik::*;
//!
//! #[mosaik::stream(name = "sales")]
//! struct Sale {
//!     ticket: u64,
//! }
//!
//! #[mosaik::group(name = "till", founders = 3)]
//! #[derive(Default)]
//! struct Till {
//!     sold: u64,
//! }
//!
//! #[mosaik::group]
//! impl Till {
//!     #[command]
//!     fn sell(&mut self) -> u64 {
//!         self.sold += 1;
//!         self.sold
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> anyhow::Result<()> {
//!     let network = Network::builder("my-app").build().await?;
//!     let mut sales = Sale::consumer(&network);
//!     let producer = Sale::producer(&network);
//!
//!     // Three processes found the group, and each gets another number.
//!     let till = Till::join(&network);
//!     till.when().online().await;
//!     let ticket = till.sell().await?;
//!
//!     producer.send(Sale { ticket }).await?;
//!     while let Some(sale) = sales.next().await {
//!         println!("ticket {} is sold", sale.ticket);
//!     }
//!     Ok(())
//! }
//! ```
//!
//! Begin with a declared type, as in `Sale::producer` and `Till::join`. [`Network::streams`], [`Network::groups`] and
//! [`Network::services`] serve the cases that an attribute cannot express, such as a name that is known only at run time.
//!
//! # Where to look
//!
//! - [`Network`] is a node; its [`Builder`] holds the options.
//! - [`stream`] declares a topic on a struct, which then implements [`Topic`].
//! - [`streams`] documents producers, consumers and their guarantees.
//! - [`topics`] documents durable topics, whose datums and jobs are stored.
//! - [`group`](macro@group) declares a group on the state that its members agree on.
//! - [`groups`] documents groups and their guarantees. Implement [`groups::StateMachine`] to write
//!   a state machine by hand.
//! - [`outbox`] documents messages from a group to another group, a durable topic or the outside world. It also
//!   documents request keys, which make a repeated command harmless.
//! - [`keyed`] documents keyed groups: one group for each market or tenant, created while the system runs.
//! - [`replicated`] declares a store of [`collections`]: std-like containers with the same contents
//!   on every node.
//! - [`service`] declares methods that other nodes call. [`services`] documents their guarantees.
//! - [`discovery`] lists the live peers with their tags, topics and groups.
//! - [`Network::explain`] reports which parts of a node are waiting, and why.
//! - [`testing`] runs groups and stores in a unit test, without a node.
//! - [`insight`] documents statuses, health and metrics.
//!
//! # Features
//!
//! - `cli`: the `mosaik` command.
//! - `dht`, on by default: nodes that share nothing but a network id find each other on the internet.
//! - `http`: `Builder::http` serves probes and metrics. `cli` turns it on.
//! - `lan`, on by default: nodes that share nothing but a network id find each other on a local network.
//! - `otel`: calls and commands carry their caller's OpenTelemetry trace context.
//! - `portmap`, on by default: asks the router to forward a port, through UPnP, PCP or NAT-PMP.
//! - `sim`: whole networks in one test, in virtual time, with faults: see `mosaik::sim`.
//! - `tdx`: tickets that prove an allowed image in an Intel TDX guest: see `mosaik::tickets::tdx`.
//!
//! # What it is not
//!
//! Peers are trusted: any peer that knows the network id (and the shared secret, if set) is assumed
//! to be honest. A peer may still be buggy, slow or unresponsive. No message from a peer can crash
//! a node or make its memory grow without bound.

#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod collections;
mod compact;
pub mod declare;
pub mod discovery;
pub mod dynamic;
mod explain;
#[cfg(any(test, fuzzing))]
#[path = "../harnesses/mod.rs"]
pub mod fuzz;
pub mod groups;
mod id;
pub mod insight;
pub mod json;
mod key;
pub mod keyed;
mod mesh;
mod metrics;
mod network;
mod operator;
pub mod outbox;
mod rt;
mod schema;
pub mod services;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
mod status;
pub mod streams;
pub mod testing;
pub mod tickets;
pub mod topics;
mod trace;
mod transport;
mod wire;

#[doc(hidden)]
pub mod __private;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod cli;

pub use declare::declarations;
pub use discovery::{Catalog, Discovery, Entry};
pub use explain::Explanation;
pub use groups::{Ctx, Group, GroupError, Groups, Version};
pub use id::{
    GroupId, MemberId, NetworkId, ParseAddrError, ParseNetworkIdError, PeerAddr, PeerId, SecretKey,
    StoreId, Tag, Ticket, TopicId,
};
pub use mosaik_macros::{group, replicated, service, stream};
pub use network::{
    Bootstrap, BuildError, Builder, Local, Network, ProgramSchemas, SchemaDiff, Topic,
};
#[doc(hidden)]
pub use serde;
pub use streams::{Consumer, ConsumerBuilder, Producer, Streams};
pub use transport::{BindError, CloseCode, ConnectError};

/// Names of the metrics that mosaik records through the facade of the `metrics` crate.
///
/// Install a recorder to read the counters, gauges and histograms. This module is not called
/// `metrics`, so that `mosaik::*` does not conflict with the `metrics` crate.
///
/// ```
/// use mosaik::*;
///
/// metrics::counter!("my_orders_total").increment(1);
/// assert_eq!(metric_names::DISCOVERY_PEERS, "mosaik_discovery_peers");
/// ```
pub mod metric_names {
    pub use crate::metrics::*;
}

// The compiler quotes these lines to a user who writes `#[derive(mosaik::Stream)]`. Real derives with these names
// could clash with the imports of a program.
#[cfg(false)] // mosaik has no derives: write the attribute `#[mosaik::stream]`
pub struct Stream;
#[cfg(false)] // mosaik has no derives: write the attribute `#[mosaik::group]`
pub struct Group;
#[cfg(false)] // mosaik has no derives: write the attribute `#[mosaik::replicated]`
pub struct Replicated;
#[cfg(false)] // mosaik has no derives: write the attribute `#[mosaik::service]`
pub struct Service;
