//! The driver: the single task that owns discovery's state machines, feeds them inputs and executes
//! their outputs.
//!
//! The driver never waits for a peer. Network I/O runs in separate tasks
//! ([`outbound`](super::outbound), [`serve`](super::serve)), which report back with an
//! [`Input`](super::shared::Input).
//!
//! Read [`event_loop`] first. Each concern keeps its state private, and works with the shared [`context`],
//! which includes the connected [`peers`]. A concern never calls another concern: it returns a request to the loop.
//!
//! - [`catalog`] publishes snapshots and events.
//! - [`announcer`] signs and announces the local entry, and [`rivals`] detects other nodes that sign it.
//! - [`exchanges`], [`hints`] and [`pages`] fetch the entries of other peers.
//! - [`links`] sends gossip messages, and [`joins`] paces the search for neighbours.
//! - [`failure_detection`] probes suspects, and [`lost_peers`] retries the peers that were declared dead.
//! - [`roll_call`] finds the dead peers that no live node was connected to.
//! - [`resumption`] tells the peers that this node is back after a long pause.

mod announcer;
mod catalog;
mod context;
mod cooldown;
mod event_loop;
mod exchanges;
mod failure_detection;
mod hints;
mod joins;
mod links;
mod lost_peers;
mod pages;
mod peers;
mod resumption;
mod rivals;
mod roll_call;

pub(super) use event_loop::Driver;
#[cfg(test)]
pub(super) use {context::SYNC_INTERVAL, event_loop::MIN_NEIGHBOURS};
