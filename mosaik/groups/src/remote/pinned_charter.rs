//! Pins a client to one charter, so that its users see one history.
//!
//! While a whole group restarts, no node holds its charter, but a node on a forgotten disk may
//! still serve another charter. So a pin ends only after a timeout, or when a successor replaces
//! the pinned charter.

use mosaik_base::{compact::VecSet, id::PeerId, rt::Instant};

use crate::proto::founding::{charter::CharterId, verdict::KEEPS_CHARTER};

/// The charter that served a client last.
#[derive(Debug)]
pub(crate) struct PinnedCharter {
    charter: CharterId,
    /// Whether no holder has been seen with a disk.
    is_in_memory: bool,
    /// The time at which the charter lost its leader, if it has none.
    lost: Option<Instant>,
    /// The nodes that last held the charter.
    holders: VecSet<PeerId>,
}

impl PinnedCharter {
    pub(crate) fn new(charter: CharterId) -> Self {
        Self {
            charter,
            is_in_memory: charter.began_in_memory(),
            lost: None,
            holders: VecSet::new(),
        }
    }

    pub(crate) fn charter(&self) -> CharterId {
        self.charter
    }

    /// Records that the charter has a leader.
    pub(crate) fn on_leader(&mut self) {
        self.lost = None;
    }

    /// Records that the charter has no leader. Returns the time at which the pin expires.
    pub(crate) fn on_leader_lost(&mut self, now: Instant) -> Instant {
        *self.lost.get_or_insert(now) + KEEPS_CHARTER
    }

    /// Counts the present hosts of a placed group among the former holders. A group that is created again can have other hosts.
    pub(crate) fn on_hosts(&mut self, hosts: &[PeerId]) {
        self.holders.extend(hosts.iter().copied());
    }

    /// Records that a node holds an imported state. An operator has restored the group into a younger charter, so that
    /// charter is a successor, although it may have only new nodes.
    pub(crate) fn on_import(&mut self, holder: PeerId, charter: CharterId) {
        if charter > self.charter {
            self.holders.insert(holder);
        }
    }

    /// Returns the charters that may serve the client, given the charter that each node holds.
    ///
    /// While any node holds the pinned charter, no other charter qualifies. Otherwise, the charters
    /// that its former holders now hold qualify too. If the pinned charter's log was in memory, the
    /// log is gone, and every later charter also qualifies.
    pub(crate) fn eligible(
        &mut self,
        held: &[(PeerId, CharterId)],
        in_memory: &VecSet<CharterId>,
    ) -> VecSet<CharterId> {
        let holds = held.iter().filter(|(_, charter)| *charter == self.charter);
        let holders: VecSet<PeerId> = holds.map(|(peer, _)| *peer).collect();
        if !holders.is_empty() {
            self.holders = holders;
            self.is_in_memory &= in_memory.contains(&self.charter);
            return VecSet::from([self.charter]);
        }
        let follows = |(peer, charter): &&(PeerId, CharterId)| {
            self.holders.contains(peer) || (self.is_in_memory && *charter > self.charter)
        };
        let others = held.iter().filter(follows).map(|(_, charter)| *charter);
        others.chain([self.charter]).collect()
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::rt;

    use super::*;

    fn peer(n: u8) -> PeerId {
        PeerId::from_bytes([n; 32])
    }

    fn on_disk(founded: u32) -> CharterId {
        CharterId::founded_at(founded, [7; 12])
    }

    #[tokio::test]
    async fn leaderless_charter_stays_pinned_for_a_minute() {
        let began = rt::now();
        let mut pinned = PinnedCharter::new(on_disk(5));
        let until = began + KEEPS_CHARTER;
        assert_eq!(pinned.on_leader_lost(began), until);
        let later = began + KEEPS_CHARTER / 2;
        assert_eq!(pinned.on_leader_lost(later), until);
        pinned.on_leader();
        assert_eq!(pinned.on_leader_lost(later), later + KEEPS_CHARTER);
    }

    #[test]
    fn only_younger_restored_charter_succeeds_an_unheld_one() {
        let ours = on_disk(5);
        for (other, is_ours_held, expected) in [
            (on_disk(9), false, true),
            (on_disk(9), true, false),
            (on_disk(1), false, false),
        ] {
            let mut pinned = PinnedCharter::new(ours);
            let mut held = vec![(peer(1), other)];
            held.extend(is_ours_held.then_some((peer(2), ours)));
            pinned.on_import(peer(1), other);
            let eligible = pinned.eligible(&held, &VecSet::new());
            assert_eq!(eligible.contains(&other), expected, "{held:?}");
        }
    }

    #[test]
    fn unheld_charter_admits_only_successors() {
        let old = on_disk(1);
        let young = on_disk(9);
        let ours = on_disk(5);
        for (ours, is_in_memory, expected) in [
            (ours, false, vec![ours]),
            (ours.in_memory(), false, vec![ours.in_memory()]),
            // An in-memory charter cannot come back.
            (ours.in_memory(), true, vec![ours.in_memory(), young]),
        ] {
            let mut pinned = PinnedCharter::new(ours);
            let in_memory: VecSet<_> = is_in_memory.then_some(ours).into_iter().collect();
            let beside = [(peer(1), old), (peer(2), young)];
            let before = [beside[0], beside[1], (peer(3), ours), (peer(4), ours)];
            assert_eq!(pinned.eligible(&before, &in_memory), [ours].into());
            assert_eq!(
                pinned.eligible(&beside, &in_memory),
                expected.into_iter().collect()
            );
            // A former holder now holds the charter under which the group was founded again.
            let next = on_disk(10);
            let after = [beside[0], (peer(4), next)];
            assert!(
                pinned.eligible(&after, &in_memory).contains(&next)
                    && !pinned.eligible(&after, &in_memory).contains(&old)
            );
            assert_eq!(
                pinned.eligible(&before, &in_memory),
                [ours].into(),
                "pinned charter is back"
            );
        }
    }
}
