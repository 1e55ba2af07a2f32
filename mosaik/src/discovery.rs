//! Discovery tracks the peers of a network, their tags and topics, and whether they are alive.
//!
//! It runs on every node, and streams, services and groups use it to connect by themselves. Use it
//! directly to announce a role with a tag, or to see which peers have one.
//!
//! # Examples
//!
//! ```no_run
//! # async fn run(network: mosaik::Network) -> anyhow::Result<()> {
//! let discovery = network.discovery();
//! discovery.add_tags(["gateway"])?;
//!
//! let mut catalogs = discovery.watch();
//! while let Some(catalog) = catalogs.next().await {
//!     println!("{} other gateways", catalog.with_tag("gateway").count());
//! }
//! # Ok(()) }
//! ```
//!
//! # How it works
//!
//! Every peer signs an [`Entry`] with its addresses, tags, topics and groups. Entries spread by:
//!
//! - **gossip** (HyParView and PlumTree), when they change;
//! - **sync** (anti-entropy between two peers), on first contact and periodically afterwards;
//! - explicit calls to [`Discovery::feed`].
//!
//! A [`Catalog`] is an immutable snapshot of the other live peers. You can watch the snapshots or
//! subscribe to [`Event`]s.
//!
//! Peers find each other through:
//!
//! - **bootstrap** addresses or **host names**;
//! - the **host-local rendezvous**, a directory that one user's processes on one machine share,
//!   without any network traffic;
//! - the **LAN**;
//! - the **Mainline DHT**, where nodes anywhere need only the network id;
//! - the peers **remembered** in the data directory;
//! - [`Discovery::dial`].
//!
//! A peer that leaves gracefully signs a tombstone and is removed within a round trip. A peer whose
//! connections break or fall silent is probed, and removed if it does not answer. Clocks are never
//! compared: an entry expires five minutes after its version last increased.

pub use mosaik_net::discovery::{
    AccessTicket, Catalog, DepartReason, Dial, DialError, Discovery, Entry, EntryError, Event,
    Events, GroupInfo, Refusal, Role, Snapshots, SyncError, TopicInfo,
};
