//! Limits the incoming traffic of each peer, across all its connections and streams.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    rt::{self, Instant},
};

/// Mean time between accepted gossip messages of a peer: 500 a second.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(2);
/// Number of messages that may exceed the steady rate, as when many entries change at once.
const GOSSIP_BURST: u32 = 2000;
/// Bytes of gossip that count as one message. This allows 512 KiB a second, and bursts of 2 MiB.
const GOSSIP_UNIT: usize = 1024;
/// Mean time between accepted streams of a peer.
const STREAM_INTERVAL: Duration = Duration::from_millis(5);
/// Number of streams that may exceed the steady rate.
const STREAM_BURST: u32 = 400;
/// Mean time between exchanges that a peer begins: each costs a copy of the catalog's index.
const EXCHANGE_INTERVAL: Duration = Duration::from_millis(250);
/// Number of exchanges that may exceed the steady rate.
const EXCHANGE_BURST: u32 = 16;

/// The rate limiters of all peers.
#[derive(Debug, Default)]
pub(super) struct RateLimits {
    peers: Mutex<VecMap<PeerId, Arc<PeerLimiter>>>,
}

impl RateLimits {
    /// Returns the limiter that all connections of `peer` share.
    pub(super) fn of(&self, peer: PeerId) -> Arc<PeerLimiter> {
        self.peers().entry(peer).or_default().clone()
    }

    /// Removes unused limiters whose burst allowance has fully recovered. Call periodically.
    pub(super) fn sweep(&self) {
        let now = rt::now();
        self.peers()
            .retain(|_, limiter| Arc::strong_count(limiter) > 1 || !limiter.is_full(now));
    }

    fn peers(&self) -> MutexGuard<'_, VecMap<PeerId, Arc<PeerLimiter>>> {
        rt::lock(&self.peers)
    }
}

#[derive(Debug)]
pub(super) struct PeerLimiter {
    rates: Mutex<Rates>,
}

#[derive(Debug)]
struct Rates {
    gossip: Rate,
    streams: Rate,
    exchanges: Rate,
}

impl Default for PeerLimiter {
    fn default() -> Self {
        let now = rt::now();
        Self {
            rates: Mutex::new(Rates {
                gossip: Rate::new(GOSSIP_INTERVAL, GOSSIP_BURST, now),
                streams: Rate::new(STREAM_INTERVAL, STREAM_BURST, now),
                exchanges: Rate::new(EXCHANGE_INTERVAL, EXCHANGE_BURST, now),
            }),
        }
    }
}

impl PeerLimiter {
    /// Charges a gossip message of `len` bytes. Returns false if the message must be dropped.
    pub(super) fn admits_gossip(&self, len: usize) -> bool {
        let units = u32::try_from(len / GOSSIP_UNIT).unwrap_or(u32::MAX).max(1);
        self.rates().gossip.admit(rt::now(), units)
    }

    /// Waits until one more stream may be accepted.
    pub(super) async fn stream(&self) {
        let wait = self.rates().streams.reserve(rt::now());
        rt::sleep(wait).await;
    }

    /// Waits until one more exchange may begin.
    pub(super) async fn exchange(&self) {
        let wait = self.rates().exchanges.reserve(rt::now());
        rt::sleep(wait).await;
    }

    fn is_full(&self, now: Instant) -> bool {
        let rates = self.rates();
        let all = [&rates.gossip, &rates.streams, &rates.exchanges];
        all.iter().all(|rate| rate.theoretical <= now)
    }

    fn rates(&self) -> MutexGuard<'_, Rates> {
        rt::lock(&self.rates)
    }
}

/// A burst, then a steady rate (the generic cell rate algorithm, ITU-T I.371).
#[derive(Debug)]
struct Rate {
    interval: Duration,
    burst: u32,
    /// When the traffic so far would have finished at the steady rate.
    theoretical: Instant,
}

impl Rate {
    fn new(interval: Duration, burst: u32, now: Instant) -> Self {
        Self {
            interval,
            burst,
            theoretical: now,
        }
    }

    /// Charges `units`, or returns false if the burst allowance is used up.
    fn admit(&mut self, now: Instant, units: u32) -> bool {
        let theoretical = self.theoretical.max(now);
        let admitted = theoretical - now < self.interval * self.burst;
        if admitted {
            self.theoretical = theoretical + self.interval.saturating_mul(units);
        }
        admitted
    }

    /// Reserves one unit and returns how long the caller must wait for it.
    fn reserve(&mut self, now: Instant) -> Duration {
        let theoretical = self.theoretical.max(now);
        self.theoretical = theoretical + self.interval;
        (self.theoretical - now).saturating_sub(self.interval * self.burst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_admits_burst_then_steady_rate() {
        let now = rt::now();
        let mut rate = Rate::new(GOSSIP_INTERVAL, GOSSIP_BURST, now);
        let burst = (0..GOSSIP_BURST * 2).filter(|_| rate.admit(now, 1)).count();
        assert_eq!(burst, GOSSIP_BURST as usize);
        let later = now + GOSSIP_INTERVAL * 10;
        assert_eq!((0..20).filter(|_| rate.admit(later, 1)).count(), 10);
    }

    #[test]
    fn reservation_beyond_burst_waits() {
        let now = rt::now();
        let mut rate = Rate::new(STREAM_INTERVAL, STREAM_BURST, now);
        assert!((0..STREAM_BURST).all(|_| rate.reserve(now).is_zero()));
        assert_eq!(rate.reserve(now), STREAM_INTERVAL);
        assert_eq!(rate.reserve(now), STREAM_INTERVAL * 2);
        assert!(rate.reserve(now + STREAM_INTERVAL * 3).is_zero());
    }

    #[tokio::test(start_paused = true)]
    async fn large_messages_count_for_several() {
        let limiter = PeerLimiter::default();
        let large = GOSSIP_UNIT * 16;
        let admitted = (0..GOSSIP_BURST).filter(|_| limiter.admits_gossip(large));
        assert_eq!(admitted.count(), GOSSIP_BURST as usize / 16);
        rt::sleep(GOSSIP_INTERVAL).await;
        assert!(limiter.admits_gossip(usize::MAX));
        assert!(!limiter.admits_gossip(0));
    }

    #[tokio::test(start_paused = true)]
    async fn unused_limiter_is_kept_until_recovered() {
        let rate_limits = RateLimits::default();
        let peer = PeerId::from_bytes([1; 32]);
        while rate_limits.of(peer).admits_gossip(0) {}
        rate_limits.sweep();
        assert!(!rate_limits.of(peer).admits_gossip(0));
        rt::sleep(GOSSIP_INTERVAL * GOSSIP_BURST).await;
        rate_limits.sweep();
        assert!(rate_limits.peers().is_empty());
    }
}
