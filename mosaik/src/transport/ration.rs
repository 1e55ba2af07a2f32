//! Limits the dials that send packets to a dead relay.
//!
//! iroh queues 64 packets for a dead relay. Once that queue is full, iroh sends nothing to any relay for up to a minute.

use std::{collections::VecDeque, time::Duration};

use crate::{id::PeerId, rt::Instant};

/// The time after which iroh has dropped an unused relay's queue, and the addresses of an unconnected peer.
pub(super) const FORGOTTEN_AFTER: Duration = Duration::from_secs(70);
/// Maximum number of dials within `FORGOTTEN_AFTER`. Each dial sends two or three packets.
const MAX_DIALS: usize = 16;
/// The least time from a peer's first dial to its second. The peer may reach its next relay later than this node.
const FIRST_PAUSE: Duration = Duration::from_secs(3);
/// The least time before each further dial. These dials leave half of the ration to other peers.
const PAUSE: Duration = Duration::from_secs(10);

/// The recent dials that have sent packets to one dead relay, oldest first.
#[derive(Debug, Default)]
pub(super) struct Ration(VecDeque<(PeerId, Instant)>);

impl Ration {
    /// Counts a dial if the ration allows it. Returns whether it does.
    pub(super) fn take(&mut self, peer: PeerId, now: Instant) -> bool {
        self.0.retain(|(_, at)| now < *at + FORGOTTEN_AFTER);
        let mut of_peer = self.0.iter().filter(|(other, _)| *other == peer);
        let (limit, pause) = match of_peer.clone().count() {
            0 | 1 => (MAX_DIALS, FIRST_PAUSE),
            _ => (MAX_DIALS / 2, PAUSE),
        };
        let is_allowed = self.0.len() < limit && of_peer.all(|(_, at)| now >= *at + pause);
        self.0.extend(is_allowed.then_some((peer, now)));
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rt;

    #[test]
    fn dials_are_limited_for_each_peer_and_in_all() {
        let mut ration = Ration::default();
        let began = rt::now();
        let mut take = |peer, secs| {
            ration.take(
                PeerId::from_bytes([peer; 32]),
                began + Duration::from_secs(secs),
            )
        };
        let taken = [0, 1, 3, 9, 13].map(|secs| take(0, secs));
        assert_eq!(taken, [true, false, true, false, true]);
        assert!((1..6).all(|peer| take(peer, 20)) && !take(0, 30));
        assert_eq!(
            (6..100).filter(|peer| take(*peer, 30)).count(),
            MAX_DIALS / 2
        );
        assert!(!take(200, 69) && take(200, 70));
    }
}
