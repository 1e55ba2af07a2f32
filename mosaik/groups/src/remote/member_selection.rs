//! Chooses the member that a client connects to.
//!
//! The client prefers a member on its own node, then the leader, then any other member. Members of
//! the charter that a new node would join come first. A member that failed is retried with
//! exponential back-off.
//!
//! A member that knows no leader for [`PATIENCE`] may be partitioned, so the client tries other
//! members until one knows a leader. A member that doubts its leader gets no such patience.
//!
//! If an attempt is slow, the next attempt starts in parallel. This follows
//! D. Schinazi and T. Pauly, *Happy Eyeballs* (RFC 8305).

use std::{cmp::Reverse, time::Duration};

use mosaik_base::{
    compact::{Order as _, VecMap, VecSet},
    id::PeerId,
    rt::{Backoff, Instant},
};

use crate::proto::founding::{charter::CharterId, verdict::rank};

/// How long a member may have no leader before its client tries another member. This is the
/// duration of an election.
pub(super) const PATIENCE: Duration = Duration::from_millis(750);
/// The delay after a member has failed.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// Delay before the next connection attempt starts in parallel.
const STAGGER: Duration = Duration::from_millis(300);

/// Sorts the nodes into the order in which a client tries them, with the holders of the best
/// charter first.
pub(crate) fn ordered(
    mut holders: Vec<(PeerId, CharterId)>,
    in_memory: &VecSet<CharterId>,
) -> Vec<(PeerId, CharterId)> {
    let mut counts: VecMap<CharterId, usize> = VecMap::new();
    for (_, held) in &holders {
        *counts.entry(*held).or_default() += 1;
    }
    let count = |held: &CharterId| counts.get(held).copied().unwrap_or_default();
    let rank_of = |held: &CharterId| rank(count(held), *held, in_memory.contains(held));
    holders.order_by_key(|(peer, held)| (Reverse(rank_of(held)), *peer));
    holders
}

/// Decides which member to connect to. The `now` arguments must never decrease.
#[derive(Debug, Default)]
pub(crate) struct MemberSelection {
    /// The start time of each connection attempt in progress.
    dialing: VecMap<PeerId, Instant>,
    failures: VecMap<PeerId, Failure>,
    /// The time of the last attempt for each member. The least recently tried member comes first.
    tried: VecMap<PeerId, Instant>,
}

/// The back-off of a member that failed.
#[derive(Debug)]
struct Failure {
    until: Instant,
    backoff: Backoff,
}

/// The member that serves the client now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Current {
    pub(crate) peer: PeerId,
    /// The leader, according to this member.
    pub(crate) leader: Option<PeerId>,
    /// The time at which `leader` last changed.
    pub(crate) since: Instant,
    /// Whether other members may have another leader.
    pub(crate) is_doubtful: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Connect(PeerId),
    /// Wait for a change, or until the deadline.
    Wait(Option<Instant>),
}

impl MemberSelection {
    /// Decides the next step. `members` lists the best candidate first. `own` is the client's node,
    /// if that node is a member.
    pub(crate) fn decide(
        &mut self,
        now: Instant,
        members: &[PeerId],
        own: Option<PeerId>,
        current: Option<Current>,
    ) -> Decision {
        let listed = |peer: &PeerId| members.contains(peer) || own == Some(*peer);
        self.failures.retain(|peer, _| listed(peer));
        self.tried.retain(|peer, _| listed(peer));
        let everybody = || own.into_iter().chain(members.iter().copied()).collect();
        let wanted: Vec<PeerId> = match current {
            None
            | Some(Current {
                is_doubtful: true, ..
            }) => everybody(),
            Some(current) => match current.leader {
                Some(leader) if leader == current.peer || own == Some(current.peer) => Vec::new(),
                Some(leader) => vec![leader],
                None if now < current.since + PATIENCE => {
                    return Decision::Wait(Some(current.since + PATIENCE));
                }
                None => everybody(),
            },
        };
        let wanted = wanted.into_iter().filter(|peer| {
            let others = current.is_none_or(|current| current.peer != *peer);
            listed(peer) && others && !self.dialing.contains_key(peer)
        });
        let (free, paused): (Vec<PeerId>, Vec<PeerId>) =
            wanted.partition(|peer| self.pause(peer).is_none_or(|until| until <= now));
        let place = |peer: &PeerId| members.iter().position(|member| member == peer);
        let first = free.into_iter().min_by_key(|peer| {
            (
                own != Some(*peer),
                self.tried.get(peer).copied(),
                place(peer),
            )
        });
        let next = self.dialing.values().max().map(|last| *last + STAGGER);
        match first {
            Some(_) if next.is_some_and(|next| now < next) => Decision::Wait(next),
            Some(peer) => Decision::Connect(peer),
            None => Decision::Wait(paused.iter().filter_map(|peer| self.pause(peer)).min()),
        }
    }

    /// Records the start of a connection attempt.
    pub(crate) fn dials(&mut self, now: Instant, peer: PeerId) {
        self.dialing.insert(peer, now);
        self.tried.insert(peer, now);
    }

    /// Records a successful connection and forgets the other attempts.
    pub(crate) fn connected(&mut self, now: Instant, peer: PeerId) {
        self.dialing.clear();
        self.failures.remove(&peer);
        self.tried.insert(peer, now);
    }

    /// Backs off from a member that was unreachable, refused the client or stopped serving it.
    /// `jitter` randomizes the delay.
    pub(crate) fn failed(
        &mut self,
        now: Instant,
        peer: PeerId,
        jitter: impl FnOnce(Duration) -> Duration,
    ) {
        self.dialing.remove(&peer);
        let mut backoff = self
            .failures
            .get(&peer)
            .map_or(BACKOFF, |failure| failure.backoff);
        let until = now + jitter(backoff.step());
        self.failures.insert(peer, Failure { until, backoff });
        self.tried.insert(peer, now);
    }

    /// Ends the back-off from the members that `may_serve_now`.
    pub(crate) fn retry(&mut self, may_serve_now: impl Fn(&PeerId) -> bool) {
        self.failures.retain(|peer, _| !may_serve_now(peer));
    }

    fn pause(&self, peer: &PeerId) -> Option<Instant> {
        self.failures.get(peer).map(|failure| failure.until)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use mosaik_base::rt;

    use super::*;

    fn peer(n: u8) -> PeerId {
        PeerId::from_bytes([n; 32])
    }

    fn served(by: u8, leader: Option<u8>, since: Instant) -> Option<Current> {
        Some(Current {
            is_doubtful: false,
            peer: peer(by),
            leader: leader.map(peer),
            since,
        })
    }

    #[tokio::test]
    async fn most_held_charter_is_tried_first() {
        let charter_id = |n| CharterId::from_bytes([n; 16]);
        let holders = [(1, 1), (2, 5), (3, 2), (4, 5)].map(|(n, held)| (peer(n), charter_id(held)));
        let members = ordered(holders.into(), &VecSet::new())
            .into_iter()
            .map(|(peer, _)| peer);
        let members: Vec<PeerId> = members.collect();
        assert_eq!(members, [2, 4, 3, 1].map(peer));
        let mut choice = MemberSelection::default();
        let mut now = rt::now();
        for expected in [2, 4, 3, 1] {
            let decision = choice.decide(now, &members, None, None);
            assert_eq!(decision, Decision::Connect(peer(expected)));
            choice.failed(now, peer(expected), |pause| pause);
            now += Duration::from_millis(1);
        }
    }

    #[tokio::test]
    async fn all_members_are_tried_before_any_retry() {
        let mut choice = MemberSelection::default();
        let members = [peer(1), peer(2), peer(3)];
        let mut now = rt::now();
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..3 {
            let Decision::Connect(next) = choice.decide(now, &members, None, None) else {
                panic!("{choice:?}");
            };
            seen.insert(next);
            choice.failed(now, next, |pause| pause);
            now += Duration::from_millis(1);
        }
        assert_eq!(seen.len(), 3);
        // All members are in back-off.
        let Decision::Wait(Some(until)) = choice.decide(now, &members, None, None) else {
            panic!("{choice:?}");
        };
        assert!(until > now && until <= now + 2 * BACKOFF.first);
        let decision = choice.decide(until, &members, None, None);
        assert_matches!(decision, Decision::Connect(_));
    }

    #[tokio::test]
    async fn leader_is_preferred_with_growing_backoff() {
        let mut choice = MemberSelection::default();
        let members = [peer(1), peer(2)];
        let now = rt::now();
        let current = served(1, Some(2), now);
        let decide =
            |choice: &mut MemberSelection, now| choice.decide(now, &members, None, current);
        assert_eq!(decide(&mut choice, now), Decision::Connect(peer(2)));
        let mut at = now;
        let mut pauses = Vec::new();
        for _ in 0..10 {
            choice.failed(at, peer(2), |pause| pause);
            let Decision::Wait(Some(until)) = decide(&mut choice, at) else {
                panic!("{choice:?}");
            };
            pauses.push(until - at);
            at = until;
        }
        assert!(pauses[5] > pauses[0] * 4, "{pauses:?}");
        assert!(pauses.iter().all(|pause| *pause <= 2 * BACKOFF.longest));
        // A client stays with the leader, and does not dial a leader that is not listed.
        let leads = served(2, Some(2), now);
        assert_eq!(
            choice.decide(at, &members, None, leads),
            Decision::Wait(None)
        );
        let unknown = served(1, Some(9), now);
        assert_eq!(
            choice.decide(at, &members, None, unknown),
            Decision::Wait(None)
        );
        // A successful connection resets the back-off.
        choice.connected(at, peer(2));
        assert_eq!(decide(&mut choice, at), Decision::Connect(peer(2)));
    }

    #[tokio::test]
    async fn slow_attempt_starts_next_in_parallel() {
        let mut choice = MemberSelection::default();
        let members = [peer(1), peer(2)];
        let now = rt::now();
        choice.dials(now, peer(1));
        let decision = choice.decide(now, &members, None, None);
        assert_eq!(decision, Decision::Wait(Some(now + STAGGER)));
        let decision = choice.decide(now + STAGGER, &members, None, None);
        assert_eq!(decision, Decision::Connect(peer(2)));
        choice.dials(now + STAGGER, peer(2));
        let decision = choice.decide(now + 2 * STAGGER, &members, None, None);
        assert_eq!(decision, Decision::Wait(None));
        // The failed member is retried after `STAGGER`, without waiting for the other attempt to
        // end.
        choice.failed(now + STAGGER, peer(1), |pause| pause);
        let later = now + STAGGER + BACKOFF.first;
        let decision = choice.decide(later, &members, None, None);
        assert_eq!(decision, Decision::Wait(Some(now + 2 * STAGGER)));
        choice.connected(later, peer(2));
        let decision = choice.decide(later, &members, None, served(2, Some(1), later));
        assert_eq!(decision, Decision::Connect(peer(1)));
    }

    #[tokio::test]
    async fn leaderless_member_gets_grace_period() {
        let mut choice = MemberSelection::default();
        let members = [peer(1), peer(2)];
        let now = rt::now();
        let current = served(1, None, now);
        let until = now + PATIENCE;
        let decision = choice.decide(now, &members, None, current);
        assert_eq!(decision, Decision::Wait(Some(until)));
        let decision = choice.decide(until, &members, None, current);
        assert_eq!(decision, Decision::Connect(peer(2)));
        // There is no other member.
        let decision = choice.decide(until, &[peer(1)], None, current);
        assert_eq!(decision, Decision::Wait(None));
    }

    #[tokio::test]
    async fn local_member_is_preferred_and_kept() {
        let mut choice = MemberSelection::default();
        let members = [peer(1), peer(2)];
        let now = rt::now();
        let own = Some(peer(7));
        choice.connected(now, peer(7));
        let decision = choice.decide(now, &members, own, None);
        assert_eq!(decision, Decision::Connect(peer(7)));
        let decision = choice.decide(now, &members, own, served(7, Some(1), now));
        assert_eq!(decision, Decision::Wait(None));
        let late = now + PATIENCE;
        let decision = choice.decide(late, &members, own, served(7, None, now));
        assert_eq!(decision, Decision::Connect(peer(1)));
        // While another member serves the client, a local member is no reason to switch.
        let decision = choice.decide(now, &members, own, served(1, Some(1), now));
        assert_eq!(decision, Decision::Wait(None));
    }
}
