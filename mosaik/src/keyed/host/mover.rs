//! Moves a founded key between hosts.
//!
//! The key's own leader replaces absent hosts, so a key without a quorum gets no new host. A live host that must leave
//! retires by itself, once enough other members have caught up.

use anyhow::{Context, ensure};
use mosaik_base::{
    compact::VecMap,
    id::PeerId,
    rt::{self, Instant},
};

use super::shared::{Host, is_evicted};
use crate::{
    groups::{Group, Member},
    keyed::proto::directory::{Entry, Step},
    operator::Reach,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Only an event can bring more work.
    Done,
    Waits,
    /// The key's leader has confirmed that this node is no member.
    IsRemoved,
}

/// A host of a key. `None` stands for a place without a host.
type Place = Option<PeerId>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Move {
    /// Removes an absent host that has a successor in the directory.
    Remove(PeerId),
    Replace(Place),
    /// Gives up this node's member.
    Leave,
    /// Asks for a successor of this node.
    Evacuate,
}

#[derive(Default)]
pub(super) struct Mover {
    /// On the leader, the time since which each host is absent.
    absent: VecMap<Place, Instant>,
}

impl Mover {
    /// Notes the absent hosts. Returns `None` if there is work for [`advance`](Self::advance).
    pub(super) fn idle(
        &mut self,
        host: &Host,
        member: &Group<()>,
        entry: &Entry,
    ) -> Option<Progress> {
        let me = host.access.me();
        let status = member.joined().shared.status().borrow().clone();
        let catalog = host.access.reach.catalog();
        let members = member.members();
        let is_present = |peer: PeerId| {
            let writes = catalog.get(&peer).is_some_and(|entry| {
                entry
                    .group(member.id())
                    .is_some_and(|announced| announced.writer)
            });
            let is_member = members.iter().any(|known| known.peer == peer);
            let is_missing = status.problems.is_missing(peer);
            peer == me || (writes && is_member && !is_missing)
        };
        let since = |place: Place| self.absent.get(&place).copied().unwrap_or_else(rt::now);
        self.absent = absent_places(entry, is_present)
            .filter(|_| status.leads_quorum())
            .map(|place| (place, since(place)))
            .collect();
        let must_go = is_evicted(member) || !entry.hosts.contains(&me);
        let can_move = || host.access.has_spare(entry) || !entry.leaving.is_empty();
        if must_go || (!self.overdue(host, member).is_empty() && can_move()) {
            return None;
        }
        let is_settled = self.absent.is_empty() && has_moved(entry, &members);
        Some(if is_settled || !status.leads_quorum() {
            Progress::Done
        } else {
            Progress::Waits
        })
    }

    fn overdue(&self, host: &Host, member: &Group<()>) -> Vec<Place> {
        let peer_table = host.access.reach.groups.peer_table();
        let Some(local_member) = peer_table.local_member(&member.id()) else {
            return Vec::new();
        };
        let evict_after = local_member.declarations().evict_after();
        self.absent
            .iter()
            .filter(|(_, since)| since.elapsed() >= evict_after)
            .map(|(place, _)| *place)
            .collect()
    }

    pub(super) async fn advance(
        &self,
        host: &Host,
        key: &str,
        member: &Group<()>,
        entry: &Entry,
    ) -> anyhow::Result<Progress> {
        let access = &host.access;
        let Reach { groups, options } = &access.reach;
        let me = access.me();
        let replace = |old: Place| access.replace(key, entry.generation, old, None);
        match next_move(entry, me, &self.overdue(host, member), is_evicted(member)) {
            Some(Move::Remove(old)) => {
                if check_successors(host, member, entry, old).await? {
                    let secret = options.key.as_deref();
                    groups.remove(member.name(), old, secret).await?;
                }
                access.step(key, entry.generation, Step::Left(old)).await?;
            }
            Some(Move::Replace(old)) => replace(old)
                .await
                .context("an absent host cannot be replaced")?,
            Some(Move::Leave) => {
                let is_member = check_successors(host, member, entry, me).await?;
                if is_member || member.joined().shared.routes().borrow().is_ok() {
                    groups.give_up(member.name()).await?;
                }
                return Ok(Progress::IsRemoved);
            }
            Some(Move::Evacuate) => replace(Some(me))
                .await
                .context("it cannot move off this node")?,
            None => {}
        }
        Ok(Progress::Waits)
    }
}

fn absent_places(
    entry: &Entry,
    is_present: impl Fn(PeerId) -> bool,
) -> impl Iterator<Item = Place> {
    let listed = entry.hosts.union(&entry.leaving).copied();
    let absent = listed.filter(move |peer| !is_present(*peer));
    let vacancy = (entry.hosts.len() < entry.terms.founders).then_some(None);
    absent.map(Some).chain(vacancy)
}

/// Whether the key's members have followed all moves in the directory.
fn has_moved(entry: &Entry, members: &[Member]) -> bool {
    let voters = || members.iter().filter(|member| member.voter);
    let votes = |host: &PeerId| voters().any(|voter| voter.peer == *host);
    entry.leaving.is_empty() && entry.hosts.iter().all(votes)
}

fn next_move(entry: &Entry, me: PeerId, overdue: &[Place], is_evicted: bool) -> Option<Move> {
    let leaves = |peer: PeerId| !entry.hosts.contains(&peer);
    // A leaving host waits for its successor, so the successor's place comes first.
    match overdue.iter().min_by_key(|place| place.is_some_and(leaves)) {
        Some(&Some(old)) if leaves(old) => Some(Move::Remove(old)),
        Some(&place) => Some(Move::Replace(place)),
        None if leaves(me) => Some(Move::Leave),
        None => is_evicted.then_some(Move::Evacuate),
    }
}

/// Hosts leave in the order of their ids, so that two of them cannot count on each other.
fn has_successors(entry: &Entry, old: PeerId, caught_up: impl Iterator<Item = PeerId>) -> bool {
    let successors = caught_up.filter(|peer| entry.hosts.contains(peer) || *peer > old);
    successors.count() >= entry.terms.founders
}

/// Returns whether `old` may still be a member. If `old` votes, fails unless `founders` other members have caught up.
async fn check_successors(
    host: &Host,
    member: &Group<()>,
    entry: &Entry,
    old: PeerId,
) -> anyhow::Result<bool> {
    let report = host.access.reach.groups.report(member.name()).await?;
    ensure!(
        report.charters().len() <= 1,
        "it has several charters, so it cannot move"
    );
    let leader = report
        .best()
        .filter(|best| best.leads() && report.has_leader_with_quorum());
    let leader = leader.context("it has no leader, so it cannot move")?;
    let caught_up = report.answers().filter(|answer| {
        let is_member = leader
            .members
            .iter()
            .any(|place| (place.peer, place.boot) == (answer.peer, answer.boot));
        is_member && (answer.online || answer.awaits_restore())
    });
    let mut places = leader.members.iter().filter(|place| place.peer == old);
    ensure!(
        places.all(|place| !place.voter)
            || has_successors(entry, old, caught_up.map(|view| view.peer)),
        "{} stays until a new host has caught up",
        old.short()
    );
    Ok(!report.confirms_removal(old))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyed::proto::directory::{KeyPhase, Terms};

    fn peer(number: u8) -> PeerId {
        PeerId::from_bytes([number; 32])
    }

    fn peers(numbers: &[u8]) -> impl Iterator<Item = PeerId> {
        numbers.iter().copied().map(peer)
    }

    fn places(numbers: &[Option<u8>]) -> Vec<Place> {
        numbers.iter().map(|number| number.map(peer)).collect()
    }

    /// A key that needs three hosts.
    fn entry(hosts: &[u8], leaving: &[u8]) -> Entry {
        Entry {
            generation: 1,
            phase: KeyPhase::Founded,
            terms: Terms {
                founders: 3,
                needs_import: false,
            },
            hosts: peers(hosts).collect(),
            leaving: peers(leaving).collect(),
            freeze: None,
        }
    }

    #[test]
    fn leaving_hosts_and_vacancies_can_be_absent() {
        for (entry, expected) in [
            (entry(&[1, 2, 3], &[]), vec![]),
            (entry(&[1, 2, 4], &[3]), vec![Some(4)]),
            (entry(&[1, 2, 3], &[4]), vec![Some(4)]),
            (entry(&[1, 2], &[3]), vec![None]),
            (entry(&[1, 4], &[]), vec![Some(4), None]),
        ] {
            let absent: Vec<_> = absent_places(&entry, |host| host != peer(4)).collect();
            assert_eq!(absent, places(&expected), "{entry:?}");
        }
    }

    #[test]
    fn move_ends_once_all_hosts_vote() {
        let members = [1, 2, 3, 4].map(|number| Member {
            peer: peer(number),
            voter: number != 4,
            leader: number == 1,
        });
        for (entry, expected) in [
            (entry(&[1, 2, 3], &[]), true),
            (entry(&[1, 2, 3], &[4]), false),
            (entry(&[1, 2, 4], &[]), false),
            (entry(&[1, 2, 5], &[]), false),
        ] {
            assert_eq!(has_moved(&entry, &members), expected, "{entry:?}");
        }
    }

    #[test]
    fn places_are_filled_before_hosts_leave() {
        let entry = entry(&[2, 3], &[1]);
        let replace_third = Some(Move::Replace(Some(peer(3))));
        for (me, overdue, is_evicted, expected) in [
            (2, vec![], false, None),
            (2, vec![], true, Some(Move::Evacuate)),
            (1, vec![], false, Some(Move::Leave)),
            (1, vec![], true, Some(Move::Leave)),
            (2, vec![Some(1)], true, Some(Move::Remove(peer(1)))),
            (2, vec![Some(1), Some(3)], false, replace_third),
            (2, vec![None, Some(1)], false, Some(Move::Replace(None))),
            (1, vec![Some(3)], false, replace_third),
        ] {
            let next = next_move(&entry, peer(me), &places(&overdue), is_evicted);
            assert_eq!(next, expected, "{me} {overdue:?} {is_evicted}");
        }
    }

    #[test]
    fn leaving_hosts_never_count_on_each_other() {
        let entry = entry(&[1, 2, 3], &[4, 5]);
        for (old, caught_up, expected) in [
            (5, vec![1, 2, 3], true),
            (4, vec![1, 2, 4], false),
            (4, vec![1, 2, 4, 5], true),
            (5, vec![1, 2, 4, 5], false),
        ] {
            let may_go = has_successors(&entry, peer(old), peers(&caught_up));
            assert_eq!(may_go, expected, "{old} {caught_up:?}");
        }
    }
}
