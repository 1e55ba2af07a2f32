//! Moves a founded key between hosts.
//!
//! The key's own leader replaces absent hosts, so a key without a quorum gets no new host. A live host that must leave
//! retires by itself, once enough other members have caught up.

use anyhow::{Context, ensure};

use super::shared::Host;
use crate::{
    compact::VecMap,
    groups::Group,
    id::PeerId,
    keyed::proto::directory::{Entry, Step},
    rt::{self, Instant},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Only an event can bring more work.
    Done,
    Waits,
    /// The key's leader has confirmed that this node is no member.
    IsRemoved,
}

#[derive(Default)]
pub(super) struct Steward {
    /// On the leader, the time since which each host is absent. `None` stands for a place without a host.
    absent: VecMap<Option<PeerId>, Instant>,
}

impl Steward {
    /// Notes the absent hosts. Returns `None` if there is work for [`advance`](Self::advance).
    pub(super) fn idle(
        &mut self,
        host: &Host,
        member: &Group<()>,
        entry: &Entry,
    ) -> Option<Progress> {
        let (me, shared) = (host.access.me(), &member.joined().shared);
        let (status, catalog) = (
            shared.status().borrow().clone(),
            host.access.reach.catalog(),
        );
        let members = member.members();
        let is_absent = |peer: &&PeerId| {
            let writes = catalog
                .get(peer)
                .is_some_and(|it| it.group(member.id()).is_some_and(|it| it.writer));
            let is_member = members.iter().any(|it| it.peer == **peer);
            **peer != me
                && (!writes || !is_member || status.missing.iter().any(|(it, _)| it == *peer))
        };
        let vacancy = (entry.hosts.len() < entry.terms.founders).then_some(None);
        let absent = entry
            .hosts
            .union(&entry.leaving)
            .filter(is_absent)
            .copied()
            .map(Some)
            .chain(vacancy)
            .filter(|_| status.leads_quorum());
        self.absent = absent
            .map(|it| (it, self.absent.get(&it).copied().unwrap_or_else(rt::now)))
            .collect();
        if is_evicted(member)
            || !entry.hosts.contains(&me)
            || self
                .overdue(host, entry)
                .is_some_and(|_| host.access.has_spare(entry) || !entry.leaving.is_empty())
        {
            return None;
        }

        let all_vote = entry
            .hosts
            .iter()
            .all(|host| members.iter().any(|it| it.voter && it.peer == *host));
        let is_settled = self.absent.is_empty() && entry.leaving.is_empty() && all_vote;
        Some(if is_settled || !status.leads_quorum() {
            Progress::Done
        } else {
            Progress::Waits
        })
    }

    /// A leaving host waits for its successor, so the successor's place comes first.
    fn overdue(&self, host: &Host, entry: &Entry) -> Option<Option<PeerId>> {
        let overdue = self
            .absent
            .iter()
            .filter(|(_, since)| since.elapsed() >= host.access.reach.options.evict_after);
        overdue
            .map(|(place, _)| *place)
            .min_by_key(|place| place.is_some_and(|it| !entry.hosts.contains(&it)))
    }

    pub(super) async fn advance(
        &self,
        host: &Host,
        key: &str,
        member: &Group<()>,
        entry: &Entry,
    ) -> anyhow::Result<Progress> {
        let (access, me) = (&host.access, host.access.me());
        match self.overdue(host, entry) {
            Some(Some(old)) if !entry.hosts.contains(&old) => {
                if check_successors(host, member, entry, old).await? {
                    access
                        .reach
                        .groups
                        .remove(member.name(), old, access.reach.options.key.as_deref())
                        .await?;
                }
                access.step(key, entry.generation, Step::Left(old)).await?;
            }
            Some(old) => access
                .replace(key, entry.generation, old, None)
                .await
                .context("an absent host cannot be replaced")?,
            None if !entry.hosts.contains(&me) => {
                let is_member = check_successors(host, member, entry, me).await?;
                if is_member || member.joined().shared.routes().borrow().is_ok() {
                    access.reach.groups.give_up(member.name()).await?;
                }
                return Ok(Progress::IsRemoved);
            }
            None if is_evicted(member) => access
                .replace(key, entry.generation, Some(me), None)
                .await
                .context("it cannot move off this node")?,
            None => {}
        }
        Ok(Progress::Waits)
    }
}

pub(super) fn is_evicted(member: &Group<()>) -> bool {
    member
        .joined()
        .shared
        .seat()
        .is_some_and(|it| it.is_evicted)
}

/// Returns whether `old` may still be a member. If `old` votes, fails unless `founders` other members have caught up.
///
/// Hosts leave in the order of their ids, so that two of them cannot count on each other.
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
        .filter(|it| it.leads() && report.has_leader_with_quorum());
    let leader = leader.context("it has no leader, so it cannot move")?;
    let successors = report.answers().filter(|it| {
        let is_member = leader
            .members
            .iter()
            .any(|place| (place.peer, place.boot) == (it.peer, it.boot));
        is_member
            && (it.online || it.awaits_restore())
            && (entry.hosts.contains(&it.peer) || it.peer > old)
    });
    let mut places = leader.members.iter().filter(|it| it.peer == old);
    ensure!(
        places.all(|it| !it.voter) || successors.count() >= entry.terms.founders,
        "{} stays until a new host has caught up",
        old.short()
    );
    Ok(!report.confirms_removal(old))
}
