//! The driver: the single task that owns discovery's state machines, feeds them inputs and executes
//! their outputs.
//!
//! The driver never waits for a peer. Network I/O runs in separate tasks
//! ([`outbound`](super::outbound), [`serve`](super::serve)), which report back with an
//! [`Input`](super::shared::Input).
//!
//! - [`event_loop`] has the `select!` loop.
//! - [`catalog`] merges entries and publishes snapshots.
//! - [`dissemination`] runs announcements and exchanges.
//! - [`pages`] fetches the overflow of large entries.
//! - [`peers`] manages connections and gossip links.
//! - [`failure_detection`] probes suspects and retries lost peers.

mod catalog;
mod cooldown;
mod dissemination;
mod event_loop;
mod failure_detection;
mod pages;
mod peers;

pub(super) use event_loop::Driver;
#[cfg(test)]
pub(super) use {event_loop::SYNC_INTERVAL, peers::MIN_NEIGHBOURS};
