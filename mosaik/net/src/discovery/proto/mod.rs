//! The state machines of discovery, free of clocks, sockets and randomness.
//!
//! Time is passed in as a [`Time`], and jitter as part of an input.
//!
//! - [`entry`] is a peer's description of itself, and [`pages`] hold its overflow.
//! - [`catalog`] merges the entries of many peers.
//! - [`sync`] reconciles two catalogs by [`ranges`].
//! - [`silence`] detects missing keep-alives.
//! - [`liveness`] decides whether a suspected peer is dead.
//! - [`verdicts`] decides when other nodes' probes can replace our own.
//! - [`tombstones`] remembers the peers that were declared dead.
//! - [`rival`] decides which of two nodes with the same key yields.
//! - [`rtt`] smooths round-trip times.
//! - [`candidates`] chooses which found peer to dial.
//! - `dht` schedules reads and writes in the DHT.

pub(crate) mod candidates;
pub(crate) mod catalog;
#[cfg(feature = "dht")]
pub(crate) mod dht;
pub(crate) mod entry;
pub(crate) mod info;
pub(crate) mod liveness;
pub(crate) mod offer;
pub(crate) mod pages;
pub(crate) mod ranges;
pub(crate) mod rival;
pub(crate) mod rtt;
pub(crate) mod silence;
pub(crate) mod sync;
pub(crate) mod tombstones;
pub(crate) mod verdicts;

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The clock's value when the node starts. The offset makes the birth time of the oldest acceptable
/// entry representable. Without it, the age of every entry would be capped at the node's uptime.
pub(crate) const EPOCH: Time = Time(catalog::EXPIRE.as_secs() * 1000 + 1);

/// Milliseconds on a monotonic clock that shows [`EPOCH`] when the node starts.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Time(pub(crate) u64);

impl Time {
    pub(crate) fn after(self, later: Duration) -> Self {
        Self(self.0.saturating_add(millis(later)))
    }

    /// The time elapsed since `earlier`, saturating at zero.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
