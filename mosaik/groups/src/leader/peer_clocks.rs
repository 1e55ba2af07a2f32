//! Measures the clock offset and round-trip time of each peer, once for all groups.
//!
//! A peer is probed when its connection opens. If it is a writer in any group, it is probed again
//! at the interval [`EVERY`]. Each reading is stored with a monotonic timestamp, so a jump of the
//! local clock is detected without a new probe. A reading outlives its connection, because the
//! peer's clock keeps running.
//!
//! Busy nodes reply late, so a peer that seems distant is probed several times in a row. The
//! fastest reply is an upper bound on the round-trip time.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    rt::{self, Instant, lock},
};

use crate::{
    message::peer::{ClockMessage, Control},
    proto::clock::{Offset, Reading},
};

/// The probe interval. A jump of a peer's clock is detected within this time.
pub(crate) const EVERY: Duration = Duration::from_secs(10);
/// A peer that replies within this time is on the same site. Two such peers are at most twice as
/// far apart.
const NEAR: Duration = Duration::from_millis(20);
/// Maximum number of probes on a new connection to a distant peer.
const TRIES: u32 = 32;
/// After a peer has given no first reading, nobody waits for that peer for this time.
const SILENT_FOR: Duration = Duration::from_secs(60);
/// Maximum number of tracked peers. The least recently probed peer is evicted first.
const MAX_PEERS: usize = 4096;

/// The clock readings of other nodes. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Clocks {
    known: Arc<Mutex<VecMap<PeerId, PeerClock>>>,
}

#[derive(Debug)]
struct PeerClock {
    /// The sequence number of the last probe, which was sent at `asked`.
    question: u64,
    asked: Instant,
    /// The last reading and its arrival time.
    last_reading: Option<(Reading, Instant)>,
    /// The shortest round trip on the current connection.
    round_trip: Option<Duration>,
    /// The number of immediate retries left.
    tries: u32,
    /// When the last wait for a first reading has failed.
    silent_since: Option<Instant>,
}

impl Clocks {
    /// Returns the first probe for a new connection.
    pub fn meet(&self, peer: PeerId) -> Control {
        let question = self.ask(peer);
        if let Some(known) = lock(&self.known).get_mut(&peer) {
            (known.round_trip, known.tries) = (None, TRIES - 1);
        }
        question
    }

    /// Returns a new probe. Replies to earlier probes are ignored from now on.
    pub fn ask(&self, peer: PeerId) -> Control {
        let mut all = lock(&self.known);
        if all.len() >= MAX_PEERS && !all.contains_key(&peer) {
            let oldest = all.iter().min_by_key(|(_, known)| known.asked);
            let oldest = oldest.map(|(peer, _)| *peer);
            if let Some(oldest) = oldest {
                all.remove(&oldest);
            }
        }
        let asked = rt::now();
        let known = all.entry(peer).or_insert(PeerClock {
            question: 0,
            asked,
            last_reading: None,
            round_trip: None,
            tries: 0,
            silent_since: None,
        });
        known.question += 1;
        known.asked = asked;
        Control::Clock(ClockMessage::Ask {
            question: known.question,
        })
    }

    /// Handles a clock message and returns the response, if any.
    pub(crate) fn received(&self, peer: PeerId, message: ClockMessage) -> Option<Control> {
        match message {
            ClockMessage::Ask { question } => Some(Control::Clock(ClockMessage::Tell {
                question,
                now: rt::unix_millis(),
            })),
            ClockMessage::Tell { question, now } => {
                let arrived = rt::now();
                let mut all = lock(&self.known);
                let known = all.get_mut(&peer)?;
                if known.question != question {
                    return None;
                }
                let took = arrived.duration_since(known.asked);
                known.last_reading = Some((Reading::new(now, took), arrived));
                let fastest = known.round_trip.map_or(took, |known| known.min(took));
                known.round_trip = Some(fastest);
                // Ignore duplicate replies.
                known.question += 1;
                if fastest <= NEAR || known.tries == 0 {
                    return None;
                }
                known.tries -= 1;
                known.asked = arrived;
                Some(Control::Clock(ClockMessage::Ask {
                    question: known.question,
                }))
            }
        }
    }

    /// Whether a peer has no reading, and is worth waiting for.
    pub(crate) fn awaits_reading(&self, peer: &PeerId) -> bool {
        lock(&self.known).get(peer).is_none_or(|known| {
            let silence = known.silent_since.map(|since| since.elapsed());
            known.last_reading.is_none() && silence.is_none_or(|time| time >= SILENT_FOR)
        })
    }

    pub(crate) fn note_silence(&self, peer: PeerId) {
        if !lock(&self.known).contains_key(&peer) {
            // The probe only makes the entry.
            self.ask(peer);
        }
        if let Some(known) = lock(&self.known).get_mut(&peer) {
            known.silent_since = Some(rt::now());
        }
    }

    /// The shortest round trip measured on the peer's connection.
    pub(crate) fn round_trip(&self, peer: &PeerId) -> Option<Duration> {
        lock(&self.known).get(peer)?.round_trip
    }

    /// Returns how far each peer's clock is ahead of the local time `mine`, if known.
    pub fn offsets(
        &self,
        peers: impl IntoIterator<Item = PeerId>,
        mine: u64,
    ) -> Vec<Option<Offset>> {
        let now = rt::now();
        let all = lock(&self.known);
        let offset = |peer: PeerId| {
            let (reading, at) = all.get(&peer)?.last_reading?;
            Some(reading.ahead_of(mine, now.duration_since(at)))
        };
        peers.into_iter().map(offset).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(n: u8) -> PeerId {
        PeerId::from_bytes([n; 32])
    }

    fn question(asked: &Control) -> u64 {
        match asked {
            Control::Clock(ClockMessage::Ask { question }) => *question,
            other => panic!("no question: {other:?}"),
        }
    }

    /// How far peer 1 is ahead of a clock that shows 1000.
    fn offset(clocks: &Clocks) -> Option<(i64, i64)> {
        let offset = clocks.offsets([peer(1)], 1000)[0]?;
        Some((offset.least, offset.most))
    }

    #[tokio::test(start_paused = true)]
    async fn stale_and_duplicate_replies_are_ignored() {
        let clocks = Clocks::default();
        let send = |question, now| {
            let answer = clocks.received(peer(1), ClockMessage::Tell { question, now });
            assert_eq!(answer, None);
        };
        send(1, 9000);
        assert_eq!(offset(&clocks), None, "unsolicited reply");
        let first = question(&clocks.ask(peer(1)));
        let second = question(&clocks.ask(peer(1)));
        send(first, 9000);
        assert_eq!(offset(&clocks), None, "stale reply");
        tokio::time::advance(Duration::from_millis(100)).await;
        send(second, 3000);
        assert_eq!(offset(&clocks), Some((1998, 2102)));
        send(second, 9000);
        assert_eq!(offset(&clocks), Some((1998, 2102)), "duplicate reply");
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(
            offset(&clocks),
            Some((11_988, 12_112)),
            "the clock advances"
        );
        assert_eq!(clocks.offsets([peer(2)], 0), [None]);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_peer_is_awaited_again_only_later() {
        let clocks = Clocks::default();
        assert!(clocks.awaits_reading(&peer(1)));
        clocks.note_silence(peer(1));
        assert!(!clocks.awaits_reading(&peer(1)));
        tokio::time::advance(SILENT_FOR).await;
        assert!(clocks.awaits_reading(&peer(1)));
        let question = question(&clocks.meet(peer(1)));
        clocks.received(peer(1), ClockMessage::Tell { question, now: 5 });
        assert!(!clocks.awaits_reading(&peer(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn distant_peer_is_reprobed_for_fastest_reply() {
        let clocks = Clocks::default();
        // Each case: the reply delays and their minimum, in milliseconds.
        for (answers, fastest) in [
            (vec![3], 3),
            (vec![90, 20], 20),
            (vec![90, 50, 70, 1], 1),
            (vec![100; 32], 100),
        ] {
            let mut asked = Some(clocks.meet(peer(1)));
            assert_eq!(clocks.round_trip(&peer(1)), None, "the connection is new");
            for &took in &answers {
                let question = question(&asked.expect("another question"));
                tokio::time::advance(Duration::from_millis(took)).await;
                asked = clocks.received(peer(1), ClockMessage::Tell { question, now: 0 });
            }
            assert_eq!(asked, None, "{answers:?}");
            let fastest = Duration::from_millis(fastest);
            assert_eq!(clocks.round_trip(&peer(1)), Some(fastest), "{answers:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn reply_echoes_probe_number() {
        let clocks = Clocks::default();
        let before = rt::unix_millis();
        let answer = clocks.received(peer(1), ClockMessage::Ask { question: 7 });
        let Some(Control::Clock(ClockMessage::Tell { question: 7, now })) = answer else {
            panic!("no answer: {answer:?}");
        };
        assert!((before..=rt::unix_millis()).contains(&now));
    }

    #[tokio::test(start_paused = true)]
    async fn peer_count_is_bounded() {
        let clocks = Clocks::default();
        for n in 0..=MAX_PEERS {
            let mut bytes = [0; 32];
            bytes[..8].copy_from_slice(&n.to_le_bytes());
            clocks.ask(PeerId::from_bytes(bytes));
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        let known = lock(&clocks.known);
        assert_eq!(known.len(), MAX_PEERS);
        assert!(!known.contains_key(&peer(0)), "the oldest is forgotten");
    }
}
