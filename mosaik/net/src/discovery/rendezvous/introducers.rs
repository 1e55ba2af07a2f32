//! Limits the peers that a source reports when it sees many at once, as on one machine or one LAN.
//!
//! One reachable peer introduces all other peers. If fifty nodes that start together all dialed
//! each other, the dials would saturate them. So a node without peers reports only a few at a time,
//! and all nodes choose the same few. A node that already has peers lets the newcomers dial.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId},
    rt::Instant,
};

/// Number of peers that are reported at a time.
const INTRODUCERS: usize = 3;
/// How long the reported peers get to introduce the rest before the next peers are tried.
const INTRODUCTION: Duration = Duration::from_secs(1);
/// How long a node that has peers waits for them to introduce a newcomer.
const NEWCOMER: Duration = Duration::from_secs(3);

/// The unknown peers that a source sees, and when each was reported.
#[derive(Debug, Default)]
pub(super) struct Introducers(VecMap<PeerId, Stranger>);

/// A peer that the catalog does not list.
#[derive(Clone, Copy, Debug)]
struct Stranger {
    since: Instant,
    /// When the peer was reported first.
    reported: Option<Instant>,
}

impl Introducers {
    /// Chooses which of the currently visible unknown peers to report.
    pub(super) fn choose(
        &mut self,
        mut strangers: Vec<PeerAddr>,
        is_alone: bool,
        now: Instant,
    ) -> Vec<PeerAddr> {
        strangers.retain(|addr| !addr.is_empty());
        let peers = strangers.iter().map(|addr| {
            let new = Stranger {
                since: now,
                reported: None,
            };
            (addr.peer, *self.0.get(&addr.peer).unwrap_or(&new))
        });
        self.0 = peers.collect();
        let reported = self.0.values().filter_map(|peer| peer.reported);
        let busy = reported.filter(|at| now < *at + INTRODUCTION).count();
        let due = self
            .0
            .values_mut()
            .filter(|peer| peer.reported.is_none() && (is_alone || now >= peer.since + NEWCOMER));
        for peer in due.take(INTRODUCERS.saturating_sub(busy)) {
            peer.reported = Some(now);
        }
        strangers.retain(|addr| self.0[&addr.peer].reported.is_some());
        strangers
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::rt;

    use super::*;
    use crate::discovery::proto::entry::tests::record;

    #[test]
    fn few_strangers_are_reported_at_a_time() {
        let strangers: Vec<_> = (1..=10).map(|n| record(n, 1, 0, false)).collect();
        let strangers = || strangers.iter().map(|record| record.body().addr.clone());
        let now = rt::now();
        let mut introducers = Introducers::default();
        let mut choose = |after, is_alone| {
            let chosen = introducers.choose(strangers().collect(), is_alone, now + after);
            chosen.len()
        };
        // A node that has peers waits for them to introduce the newcomers.
        assert_eq!(choose(Duration::ZERO, false), 0);
        assert_eq!(choose(Duration::ZERO, true), INTRODUCERS);
        assert_eq!(choose(INTRODUCTION / 2, true), INTRODUCERS);
        assert_eq!(choose(INTRODUCTION, true), INTRODUCERS * 2);
        assert_eq!(choose(INTRODUCTION * 2, false), INTRODUCERS * 2);
        assert_eq!(choose(NEWCOMER, false), INTRODUCERS * 3);
        assert_eq!(choose(NEWCOMER + INTRODUCTION, false), 10);
        let chosen = introducers.choose(strangers().take(1).collect(), true, now + NEWCOMER);
        assert_eq!((chosen.len(), introducers.0.len()), (1, 1));
    }
}
