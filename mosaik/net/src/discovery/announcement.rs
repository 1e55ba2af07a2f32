//! Gossip announcements and their pacing.

use std::time::Duration;

use bytes::Bytes;
use mosaik_base::{id::PeerId, rt::Instant, wire};
use serde::{Deserialize, Serialize};

use super::proto::{
    catalog::EXPIRE,
    entry::{Record, SignedEntry, Version},
};

/// Largest entry that is announced in full: 3.5 KiB, so that it fits a gossip message.
pub(super) const MAX_INLINE: usize = 3584;
/// How long changes are coalesced before they are announced.
const COALESCE: Duration = Duration::from_millis(10);
/// Mean time between announcements of a constantly changing entry, per peer in the network. This
/// limits the whole network to 200 announcements a second.
const INTERVAL_PEER: Duration = Duration::from_millis(5);
/// Upper bound of the announcement interval, reached at 50 peers.
const MAX_INTERVAL: Duration = Duration::from_millis(250);
/// Number of announcements that may exceed the steady rate.
const BURST: u32 = 8;
/// Time between refreshes of an unchanged entry in a small network.
const REFRESH: Duration = Duration::from_secs(15);
/// Time between refreshes for each peer of a larger network: a node receives two refreshes in three seconds.
const REFRESH_PEER: Duration = Duration::from_millis(1500);
/// Longest mean time between refreshes. A node drops an entry after [`EXPIRE`], and exchanges
/// need the rest of that time to make up for a lost refresh.
const MAX_REFRESH: Duration = Duration::from_secs(EXPIRE.as_secs() * 3 / 5);
/// The random part of the time between refreshes never takes it beyond this limit.
const LATEST_REFRESH: Duration = Duration::from_secs(EXPIRE.as_secs() * 3 / 4);

/// A gossip payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Announcement {
    /// Distinguishes equal announcements, which gossip would deduplicate. Zero if deduplication is
    /// wanted.
    pub(super) nonce: u64,
    pub(super) news: News,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum News {
    Entry(SignedEntry),
    /// The peer has an entry that is too large to announce and must be fetched.
    Hint {
        peer: PeerId,
        version: Version,
    },
    /// An incarnation of the peer did not answer.
    Suspect {
        peer: PeerId,
        boot: u64,
    },
    /// The node `by` has probed the peer in vain, and holds this version of its entry.
    Dead {
        peer: PeerId,
        version: Version,
        by: PeerId,
    },
}

impl Announcement {
    /// Announces an entry, as a hint if it is large.
    pub(super) fn of(record: &Record, nonce: u64) -> Self {
        let news = if record.signed().len() <= MAX_INLINE {
            News::Entry(record.signed().clone())
        } else {
            News::Hint {
                peer: record.peer(),
                version: record.version(),
            }
        };
        Self { nonce, news }
    }

    pub(super) fn encode(&self) -> Result<Bytes, wire::EncodeError> {
        wire::encode(self).map(Bytes::from)
    }
}

/// Paces announcements: a burst at once, then a steady rate (the generic cell rate algorithm, ITU-T
/// I.371).
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// When the announcements so far would have been made at the steady rate.
    theoretical: Instant,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        Self { theoretical: now }
    }

    /// Returns the delay before a new change is announced. `peers` is the number of other peers.
    pub(super) fn delay(&self, now: Instant, peers: usize) -> Duration {
        let ahead = self.theoretical.saturating_duration_since(now);
        ahead.saturating_sub(interval(peers) * BURST).max(COALESCE)
    }

    pub(super) fn announced(&mut self, now: Instant, peers: usize) {
        self.theoretical = self.theoretical.max(now) + interval(peers);
    }
}

/// Mean time between announcements of one peer. The interval grows with `peers` to bound the gossip
/// load.
fn interval(peers: usize) -> Duration {
    let peers = u32::try_from(peers).unwrap_or(u32::MAX);
    let grown = INTERVAL_PEER.saturating_mul(peers);
    grown.clamp(COALESCE, MAX_INTERVAL)
}

/// Time between refreshes. Up to 120 peers, the interval grows so that each peer's gossip load stays
/// constant.
pub(super) fn refresh_interval(peers: usize) -> Duration {
    let peers = u32::try_from(peers).unwrap_or(u32::MAX);
    REFRESH_PEER
        .saturating_mul(peers)
        .clamp(REFRESH, MAX_REFRESH)
}

/// Spreads the refreshes of nodes that have started together. `draw` is random, from 0.5 to 1.5.
pub(super) fn refresh_delay(peers: usize, draw: f64) -> Duration {
    let mean = refresh_interval(peers);
    let spread = mean.min((LATEST_REFRESH - MAX_REFRESH) * 2);
    mean - spread + spread.mul_f64(draw)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::driver::SYNC_INTERVAL;

    #[test]
    fn pace_allows_burst_then_steady_rate() {
        for (peers, steady) in [
            (1, COALESCE),
            (20, INTERVAL_PEER * 20),
            (5000, MAX_INTERVAL),
        ] {
            let now = mosaik_base::rt::now();
            let mut pace = Pace::new(now);
            for _ in 0..=BURST {
                assert_eq!(pace.delay(now, peers), COALESCE);
                pace.announced(now, peers);
            }
            assert_eq!(pace.delay(now, peers), steady);
            assert_eq!(pace.delay(now + steady, peers), COALESCE);
        }
    }

    #[test]
    fn refresh_interval_grows_but_stays_below_expiry() {
        assert_eq!(refresh_interval(0), REFRESH);
        assert_eq!(refresh_interval(20), 2 * REFRESH);
        assert_eq!(refresh_interval(usize::MAX), MAX_REFRESH);
        // Up to 50 peers, a second refresh comes before the expiry.
        assert!(refresh_delay(50, 1.5) * 2 < EXPIRE);
        // At any size, a node that has missed a refresh begins two exchanges before the expiry.
        assert!(refresh_delay(usize::MAX, 1.5) + SYNC_INTERVAL.mul_f64(1.5) * 2 < EXPIRE);
    }
}
