//! A runtime for self-organizing distributed systems.
//!
//! Annotate your structs, start your binary on a few machines, and you have a cluster. The nodes
//! find each other by gossip and the Mainline DHT, connect over QUIC, and exchange typed messages
//! without a broker. Where they have to agree, they form Raft groups that replicate your own types.
//!
//! In this program, three processes share a ticket counter, and each publishes its sale. With only
//! a name, their network stays on one machine. To run them on several, give them all the same long
//! random text in `MOSAIK_SHARED_SECRET`.
//!
//! ```no_run
//! use mosaik::*;
//!
//! // The history lets a process that connects late see the earlier sales.
//! #[mosaik::stream(name = "sales", history = 1)]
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
//! Every program starts a node with [`Network::builder`]. What comes next depends on the task:
//!
//! | task | declare it with | guarantees and handles |
//! |---|---|---|
//! | publish and subscribe, in memory | [`#[stream]`](macro@stream) | [`streams`] |
//! | keep a replayable log or a job queue | `#[stream(retain = …)]` | [`topics`] |
//! | call another node (RPC) | [`#[service]`](macro@service) | [`services`] |
//! | replicate your own state machine | [`#[group]`](macro@group) | [`groups`] |
//! | shard that state by market or tenant | `#[group(per = …)]` | [`keyed`] |
//! | act on other systems from a command | `#[outbox]` on a group's field | [`outbox`] |
//! | share maps, queues and locks | [`#[replicated]`](macro@replicated) | [`collections`] |
//!
//! [`discovery`] lists the live peers, [`tickets`] restricts what they may use, and [`insight`]
//! covers health and metrics. [`testing`] runs groups and stores in a unit test. If something waits
//! for longer than you expect, print [`Network::explain`].
//!
//! # Features
//!
//! In-memory streams need no feature, so a program that only streams builds fastest with
//! `default-features = false`. An item appears in these pages only if its feature was on when they were built.
//!
//! | feature | default | purpose | items |
//! |---|---|---|---|
//! | `services` | on | calls from node to node | the module `services`, `#[service]` |
//! | `groups` | on | replicated state, with stores and outboxes | the modules `groups`, `collections`, `outbox` and `testing`; with `services`, also `ProgramSchemas` |
//! | `keyed` | on | groups that are sharded by key; turns on `groups` | the module `keyed`, `#[group(per = …)]` |
//! | `topics` | on | durable topics and queues; turns on `groups` | the module `topics`, `#[stream(retain = …)]` |
//! | `dynamic` | on | calls, reads and writes with JSON; turns on all of the above | the module `dynamic` |
//! | `dht` | on | finds peers on the internet, through the Mainline DHT | `Builder::dht`, `Builder::dht_bootstrap` |
//! | `lan` | on | finds peers on the local network, by multicast DNS | `Builder::lan` |
//! | `portmap` | on | asks the router to forward a port, through UPnP, PCP or NAT-PMP | |
//! | `http` | off | serves probes and Prometheus metrics | `Builder::http`, `Network::http_addr`, `Network::metrics` |
//! | `jwt` | off | validates and issues JSON Web Tokens as tickets | `tickets::Jwt`, `tickets::JwtIssuer`, `tickets::JwtKeySet` |
//! | `otel` | off | carries the caller's OpenTelemetry trace context in calls and commands | |
//! | `sim` | off | tests whole networks under faults, in virtual time | the module `sim` |
//! | `tdx` | off | proves that a peer runs an allowed image in an Intel TDX guest | the module `tickets::tdx`, `Builder::attest` |
//! | `cli` | off | builds the `mosaik` CLI, and turns on `dynamic` and `http` | |
//!
//! # What it is not
//!
//! mosaik is not Byzantine fault tolerant.
//! Peers are trusted: a peer that has been admitted to the network is assumed to be honest. It may
//! still be buggy, slow or unresponsive. No message from a peer can crash a node or make its memory
//! grow without bound.

#![warn(clippy::print_stdout, clippy::print_stderr)]
#![cfg_attr(
    not(feature = "dynamic"),
    allow(
        unused,
        unreachable_pub,
        reason = "some items serve only the layers that are off; a build with all layers finds unused code"
    )
)]

#[cfg(feature = "groups")]
pub mod collections;
pub mod declare;
#[doc(alias("gossip", "service discovery"))]
pub mod discovery;
#[cfg(feature = "dynamic")]
pub mod dynamic;
mod explain;
#[cfg(any(test, fuzzing))]
#[path = "../harnesses/mod.rs"]
pub mod fuzz;
#[doc(alias("raft", "consensus"))]
#[cfg(feature = "groups")]
pub mod groups;
#[doc(alias("monitoring", "observability"))]
pub mod insight;
pub mod json;
#[cfg(feature = "groups")]
mod key;
#[doc(alias("shard", "sharding", "multi-raft"))]
#[cfg(feature = "keyed")]
pub mod keyed;
mod layers;
mod network;
#[cfg(feature = "groups")]
mod operator;
#[cfg(feature = "groups")]
pub mod outbox;
#[doc(alias("rpc", "request reply"))]
#[cfg(feature = "services")]
pub mod services;
#[cfg(any(test, feature = "sim"))]
#[doc(alias("simulator", "fault injection"))]
pub mod sim;
#[doc(alias("pubsub", "pub/sub"))]
pub mod streams;
#[cfg(feature = "groups")]
pub mod testing;
#[doc(alias("authorization", "acl"))]
pub mod tickets;
#[doc(alias("durable queue", "commit log"))]
#[cfg(feature = "topics")]
pub mod topics;

#[doc(hidden)]
pub mod __private;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod cli;

pub use declare::declarations;
pub use discovery::{Catalog, Discovery, Entry};
pub use explain::Explanation;
#[cfg(feature = "groups")]
pub use groups::{
    Ctx, Cursor, Followed, Follower, Group, GroupClient, GroupError, Groups, Lead, Version,
};
#[cfg(feature = "keyed")]
pub use keyed::Keyed;
pub use mosaik_base::id::{
    GroupId, MemberId, NetworkId, ParseAddrError, ParseNetworkIdError, PeerAddr, PeerId, SecretKey,
    StoreId, Tag, Ticket, TopicId,
};
pub use mosaik_base::status::Outcome;
#[doc = include_str!("../docs/group.md")]
pub use mosaik_macros::group;
#[doc = include_str!("../docs/replicated.md")]
pub use mosaik_macros::replicated;
#[doc = include_str!("../docs/service.md")]
pub use mosaik_macros::service;
#[doc = include_str!("../docs/stream.md")]
pub use mosaik_macros::stream;
pub use mosaik_net::transport::{BindError, CloseCode, ConnectError};
pub use network::{Bootstrap, BuildError, Builder, Local, Network, Topic};
#[cfg(all(feature = "groups", feature = "services"))]
pub use network::{ProgramSchemas, SchemaDiff};
#[cfg(feature = "groups")]
pub use outbox::{EffectKey, Inbox, KeyedOutbox, Outbox, Seen};
#[doc(hidden)]
pub use serde;
#[cfg(feature = "services")]
pub use services::{CallError, Caller, WriteError};
pub use streams::{Consumer, ConsumerBuilder, Producer, ProducerBuilder, Streams};
#[cfg(feature = "topics")]
pub use topics::{AppendError, DurableConsumer, DurableProducer, DurableWorker};

/// Names of the metrics that mosaik records through the facade of the `metrics` crate.
///
/// Install a recorder to read the counters, gauges and histograms. This module is not called
/// `metrics`, so that `mosaik::*` does not conflict with the `metrics` crate.
///
/// The recorder also gets the labelled metrics, where a histogram arrives as its series `_bucket`,
/// `_count` and `_sum`. If your recorder is a zero-sized type, install it globally, or mosaik takes
/// it for the facade's default and sends it no labelled metrics.
///
/// ```
/// use mosaik::*;
///
/// metrics::counter!("my_orders_total").increment(1);
/// assert_eq!(metric_names::DISCOVERY_PEERS, "mosaik_discovery_peers");
/// ```
pub mod metric_names {
    pub use mosaik_base::metrics::*;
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
