//! What peers announce by gossip, and how often.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::proto::{
    catalog::EXPIRE,
    entry::{Record, SignedEntry, Version},
};
use crate::{id::PeerId, rt::Instant, wire};

/// Largest entry that is announced in full, in bytes: 3.5 KiB, what fits a gossip message.
pub(super) const MAX_INLINE: usize = 3584;
/// How long changes are gathered before they are announced.
const COALESCE: Duration = Duration::from_millis(10);
/// Mean time between announcements of one peer that changes all the time, for each peer of the network: all of them
/// together announce up to 200 changes a second.
const INTERVAL_PEER: Duration = Duration::from_millis(5);
/// Longest mean time between them: that in a network of 50 peers or more.
const MAX_INTERVAL: Duration = Duration::from_millis(250);
/// Announcements that may follow each other faster than that.
const BURST: u32 = 8;
/// Time between refreshes of an unchanged entry in a small network.
const REFRESH: Duration = Duration::from_secs(15);
/// Time between refreshes for each peer of a larger network: a node receives two refreshes in three seconds.
const REFRESH_PEER: Duration = Duration::from_millis(1500);
/// Longest time between refreshes: a quarter of the time to expiry. Exchanges make up for a lost refresh.
const MAX_REFRESH: Duration = Duration::from_secs(EXPIRE.as_secs() / 4);

/// A payload of the gossip.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Announcement {
    /// Tells equal announcements apart, which gossip would suppress. Zero where that is wanted.
    pub(super) nonce: u64,
    /// What is announced.
    pub(super) news: News,
}

/// What is announced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum News {
    /// A peer's entry.
    Entry(SignedEntry),
    /// That there is an entry, which is too large to be announced.
    Hint {
        /// The peer.
        peer: PeerId,
        /// How new its entry is.
        version: Version,
    },
    /// That a boot of a peer did not answer.
    Suspect {
        /// The peer.
        peer: PeerId,
        /// Its boot.
        boot: u64,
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

    /// Its encoding.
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
    /// Nothing was announced yet.
    pub(super) fn new(now: Instant) -> Self {
        Self { theoretical: now }
    }

    /// How long what has changed now waits to be announced, in a network of `peers` others.
    pub(super) fn delay(&self, now: Instant, peers: usize) -> Duration {
        let ahead = self.theoretical.saturating_duration_since(now);
        ahead.saturating_sub(interval(peers) * BURST).max(COALESCE)
    }

    /// Notes an announcement.
    pub(super) fn announced(&mut self, now: Instant, peers: usize) {
        self.theoretical = self.theoretical.max(now) + interval(peers);
    }
}

/// Mean time between announcements of one peer in a network of `peers` others: each peer's gossip load is bounded.
fn interval(peers: usize) -> Duration {
    let peers = u32::try_from(peers).unwrap_or(u32::MAX);
    let grown = INTERVAL_PEER.saturating_mul(peers);
    grown.clamp(COALESCE, MAX_INTERVAL)
}

/// Time between refreshes in a network of `peers`: up to 50 peers, each peer's gossip load stays the same.
pub(super) fn refresh_interval(peers: usize) -> Duration {
    let peers = u32::try_from(peers).unwrap_or(u32::MAX);
    REFRESH_PEER
        .saturating_mul(peers)
        .clamp(REFRESH, MAX_REFRESH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_announced_at_once_and_then_at_a_steady_rate() {
        for (peers, steady) in [
            (1, COALESCE),
            (20, INTERVAL_PEER * 20),
            (5000, MAX_INTERVAL),
        ] {
            let now = crate::rt::now();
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
    fn the_refresh_interval_grows_and_stays_below_expiry() {
        assert_eq!(refresh_interval(0), REFRESH);
        assert_eq!(refresh_interval(20), 2 * REFRESH);
        assert_eq!(refresh_interval(usize::MAX), MAX_REFRESH);
        assert!(MAX_REFRESH.mul_f64(1.5) * 2 < EXPIRE);
    }
}
