//! Latency, loss and bandwidth of a simulated route between two hosts.

use std::time::Duration;

use mosaik_base::rt::Backoff;
use rand::{RngExt as _, rngs::StdRng};

/// Packet size in bytes.
pub(super) const PACKET: usize = 1200;
/// Minimum retransmission timeout.
const MIN_RETRANSMIT: Duration = Duration::from_millis(20);
/// Maximum number of times that one packet is lost. A route with more loss is effectively cut.
const MAX_LOSSES: u32 = 8;
/// Maximum extra delay of a reordered packet, as a multiple of the latency.
const OVERTAKEN: u32 = 4;
/// The number of turns that streams get in one second on a route with limited bandwidth.
const TURNS_PER_SECOND: u64 = 100;

/// The network conditions between two hosts, in one direction.
///
/// By default, all packets arrive immediately. Virtual time has a resolution of one millisecond.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conditions {
    /// The one-way delay of a packet. Default: zero.
    pub latency: Duration,
    /// The maximum extra delay, sampled for each packet. Default: zero.
    pub jitter: Duration,
    /// The fraction of packets lost, from 0 to 1. Lost packets are retransmitted, which also delays
    /// later data on their stream. At 1, nothing is delivered. Default: 0.
    pub loss: f64,
    /// The fraction of packets delayed so that later packets overtake them, from 0 to 1. Default:
    /// 0.
    pub reordering: f64,
    /// Throughput in bytes per second. Busy streams share it evenly, so a small message doesn't wait
    /// behind a large transfer. Default: unlimited.
    pub bandwidth: Option<u64>,
}

impl Conditions {
    /// A local network: one to two milliseconds, no loss.
    pub fn lan() -> Self {
        Self {
            latency: Duration::from_millis(1),
            jitter: Duration::from_millis(1),
            ..Self::default()
        }
    }

    /// An intercontinental route: 40 to 50 milliseconds, 0.1% loss, 12.5 MB/s.
    pub fn wan() -> Self {
        Self {
            latency: Duration::from_millis(40),
            jitter: Duration::from_millis(10),
            loss: 0.001,
            reordering: 0.01,
            bandwidth: Some(12_500_000),
        }
    }

    /// A poor route: 20 to 120 milliseconds, 10% loss, 10% reordering.
    pub fn bad() -> Self {
        Self {
            latency: Duration::from_millis(20),
            jitter: Duration::from_millis(100),
            loss: 0.1,
            reordering: 0.1,
            bandwidth: Some(1_000_000),
        }
    }

    pub(super) fn is_cut(&self) -> bool {
        self.loss >= 1.0
    }

    /// The transmission time of `len` bytes at this bandwidth.
    pub(super) fn occupied(&self, len: usize) -> Duration {
        match self.bandwidth {
            Some(bandwidth) => Duration::from_secs_f64(len as f64 / bandwidth.max(1) as f64),
            None => Duration::ZERO,
        }
    }

    /// The most bytes that a stream may send before the other streams get their turn.
    pub(super) fn turn_bytes(&self) -> Option<usize> {
        let bytes = usize::try_from(self.bandwidth? / TURNS_PER_SECOND).unwrap_or(usize::MAX);
        Some(bytes.max(PACKET))
    }

    /// Samples how long `len` bytes are in flight, including retransmissions.
    pub(super) fn delay(&self, len: usize, random: &mut StdRng) -> Duration {
        let mut delay = self.latency;
        if !self.jitter.is_zero() {
            delay += self.jitter.mul_f64(random.random_range(0.0..1.0));
        }
        if self.reordering > 0.0 && random.random_bool(self.reordering.clamp(0.0, 1.0)) {
            let late = self.latency.saturating_mul(OVERTAKEN);
            delay += late.mul_f64(random.random_range(0.0..1.0));
        }
        if self.loss > 0.0 {
            let packets = i32::try_from(len.div_ceil(PACKET).max(1)).unwrap_or(i32::MAX);
            // The probability that any packet is lost. Later rounds resend only the lost packets.
            let mut lost = 1.0 - (1.0 - self.loss.clamp(0.0, 1.0)).powi(packets);
            let first_timeout = MIN_RETRANSMIT.max(self.latency * 3);
            let mut retransmit = Backoff::new(first_timeout, Duration::MAX);
            for _ in 0..MAX_LOSSES {
                if !random.random_bool(lost.clamp(0.0, 1.0)) {
                    break;
                }
                delay += retransmit.step();
                lost = self.loss;
            }
        }
        delay
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    fn delays(conditions: &Conditions, len: usize) -> Vec<Duration> {
        let mut random = StdRng::seed_from_u64(1);
        let delay = |_| conditions.delay(len, &mut random);
        (0..1000).map(delay).collect()
    }

    #[test]
    fn delays_lie_between_latency_and_jitter() {
        let lan = Conditions::lan();
        let found = delays(&lan, 100);
        assert!(
            found
                .iter()
                .all(|d| (lan.latency..lan.latency + lan.jitter).contains(d))
        );
        assert!(found.iter().max() > found.iter().min());
        assert!(
            delays(&Conditions::default(), 100)
                .iter()
                .all(Duration::is_zero)
        );
    }

    #[test]
    fn loss_delays_large_writes_more_often() {
        let lossy = Conditions {
            loss: 0.1,
            ..Conditions::default()
        };
        let late = |len| delays(&lossy, len).iter().filter(|d| !d.is_zero()).count();
        assert!((70..130).contains(&late(100)), "{}", late(100));
        assert!(late(100 * PACKET) > 990);
    }

    #[test]
    fn bandwidth_is_bytes_per_second() {
        let slow = Conditions {
            bandwidth: Some(1_000),
            ..Conditions::default()
        };
        assert_eq!(slow.occupied(500), Duration::from_millis(500));
        assert_eq!(Conditions::default().occupied(500), Duration::ZERO);
    }
}
