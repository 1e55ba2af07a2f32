//! The end of a drain, on the drained node.
//!
//! The node may vote in a group that it has not joined since its start. If no member of that group runs, only the
//! node's data directory knows the group. So each group there needs a leader that denies the vote. A leader of
//! another charter cannot, because this node may hold the only copy of its own charter.

use futures::{StreamExt as _, future::BoxFuture, stream};
use mosaik_base::id::GroupId;
use mosaik_groups::member::peers::{Draining, PeerTable};

use super::{
    message::{Answer, Failure, NO_GROUP, Outcome},
    pursue::{MAX_CONCURRENT, Pursuit},
    requester::Requester,
};
use crate::groups::admin::{ask, report::MemberReport};

/// The number of groups that an error names.
const MAX_NAMED: usize = 5;

const SEALED: Outcome = Outcome {
    leader: None,
    voters: 0,
};

/// Seals the node for an operator that has proved no member's key. A node with a guarded member names that member's group.
pub(in crate::groups::admin) async fn seal_without_group(
    peer_table: &PeerTable,
    from: Requester,
) -> Answer {
    match peer_table
        .local_members()
        .into_iter()
        .rfind(|member| member.resolved().is_guarded())
    {
        Some(member) => Err(Failure::StillWrites(member.shared().name().into())),
        None => seal(peer_table, from).await,
    }
}

/// Marks the node as drained, unless it may still vote. A requester that has proved nothing leaves the node ready.
pub(super) async fn seal(peer_table: &PeerTable, from: Requester) -> Answer {
    let me = peer_table.mesh().me;
    let draining = peer_table
        .own_writers()
        .begin_drain(from.peer, from.is_proved);
    let pursuit = Pursuit::new(peer_table, NO_GROUP, me);
    loop {
        let answer = attempt(peer_table, &draining).await;
        if !pursuit.repeats(&answer).await {
            return answer.map_err(|failure| match failure {
                Failure::NotYet(why) => Failure::MayVote(me, why),
                failure => failure,
            });
        }
    }
}

async fn attempt(peer_table: &PeerTable, draining: &Draining<'_>) -> Answer {
    let writers = peer_table.own_writers();
    if let Some(name) = writers.names().pop() {
        return Err(Failure::StillWrites(name));
    }
    let stored = writers.stored().await;
    if let Some(gap) = stored.gap {
        return Err(Failure::NotYet(gap));
    }
    let charter = |group| Some(stored.charters.iter().find(|held| held.0 == group)?.1);
    let checks: Vec<_> = (stored.groups.into_iter().chain(stored.left))
        .map(|(group, name)| possible_vote(peer_table, group, name, charter(group)))
        .collect();
    let votes: Vec<_> = stream::iter(checks)
        .buffered(MAX_CONCURRENT)
        .collect()
        .await;
    let mut votes: Vec<_> = votes.into_iter().flatten().collect();
    if votes.len() > MAX_NAMED {
        let more = votes.split_off(MAX_NAMED).len();
        votes.push(format!("and {more} more"));
    }
    if !votes.is_empty() {
        return Err(Failure::NotYet(format!(
            "its data directory shows that it may still vote in {}, and no leader with a quorum denies that; bring \
             the members back, and repeat the drain; it has retired from all other groups, so stop it if that data \
             is abandoned; `mosaik delete NAME` erases a group that no program declares any more",
            votes.join(", ")
        )));
    }
    match draining.seal().pop() {
        Some(name) => Err(Failure::StillWrites(name)),
        None => Ok(SEALED),
    }
}

/// Returns the group as an error names it, unless its leader confirms that this node has no vote.
fn possible_vote(
    peer_table: &PeerTable,
    group: GroupId,
    name: Option<String>,
    charter: Option<[u8; 16]>,
) -> BoxFuture<'_, Option<String>> {
    Box::pin(async move {
        let me = peer_table.mesh().me;
        let catalog = peer_table.catalog();
        let name = name
            .or_else(|| (catalog.iter()).find_map(|entry| Some(entry.group(group)?.name.clone())));
        let Some(name) = name else {
            return Some(format!("the group with the id {}", group.short()));
        };
        let report = ask::report(peer_table, name.clone()).await;
        let is_other = |answer: &MemberReport| {
            answer.leads() && charter.is_some() && answer.charter != charter
        };
        if report
            .as_ref()
            .is_ok_and(|report| report.answers().any(is_other))
        {
            return Some(format!("`{name}` (whose leader has another charter)"));
        }
        let is_denied = report.is_ok_and(|report| {
            let leaders = report.answers().filter(|answer| answer.leads());
            let mut places = leaders.flat_map(|leader| &leader.members);
            report.has_leader_with_quorum()
                && !places.any(|listed| listed.voter && listed.peer == me)
        });
        (!is_denied).then(|| format!("`{name}`"))
    })
}
