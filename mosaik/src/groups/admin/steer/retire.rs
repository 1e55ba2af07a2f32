//! A member's retirement: the leader removes the member, which then observes the group.
//!
//! The member keeps its vote until the removal is committed, so a refusal leaves everything as it was.

use std::sync::Arc;

use futures::future::BoxFuture;
use tracing::info;

use super::{
    lead,
    message::{Answer, Failure, Order, Outcome},
    pursue::{Pursuit, does_not_run},
    requester::Requester,
    seal::seal,
    undo::undo,
};
use crate::{groups::client::group_inner::GroupInner, id::keyed};
use crate::{
    groups::{
        admin::ask,
        common::{
            error::Unavailable,
            status::{GroupStatus, Phase},
        },
        member::{
            local_member::{LocalMember, Notice},
            peers::PeerTable,
        },
        proto::membership::Goal,
    },
    id::GroupId,
};

/// Executes the order of an operator that has proved the key of the member's group.
pub(in crate::groups::admin) fn execute<'a>(
    peer_table: &'a PeerTable,
    member: &'a LocalMember,
    order: Order,
    from: Requester,
) -> BoxFuture<'a, Answer> {
    Box::pin(async move {
        match order {
            Order::Attempt { goal, is_trial } => lead::attempt(member, goal, is_trial).await,
            Order::Retire { is_trial } => {
                retire(peer_table, member.shared().name(), is_trial).await
            }
            Order::Drain => {
                let writers = peer_table.own_writers();
                let draining = writers.begin_drain(from.peer, from.is_proved);
                let outcome = drain(peer_table, member.shared().name()).await?;
                draining.await_order();
                Ok(outcome)
            }
            Order::Seal => seal(peer_table, from).await,
            Order::Undo => undo(peer_table, from).await,
        }
    })
}

/// Like `retire`, as a part of a drain that can be undone. A key stays with its new host.
pub(super) async fn drain(peer_table: &PeerTable, name: &str) -> Answer {
    let group = GroupId::from_name(name);
    if peer_table
        .local_member(&group)
        .is_none_or(|it| it.shared().seat().is_none())
    {
        peer_table.own_writers().note_drained(group);
    }
    retire(peer_table, name, false).await
}

/// Makes this node an observer of the group. A trial only asks whether the leader would agree.
pub(super) async fn retire(peer_table: &PeerTable, name: &str, is_trial: bool) -> Answer {
    match peer_table
        .local_member(&GroupId::from_name(name))
        .map(|it| it.shared().clone())
    {
        Some(shared) if shared.seat().is_some() => evict(peer_table, &shared, is_trial).await,
        _ => give_up(peer_table, name, is_trial).await,
    }
}

/// Has the host move a key to another node, and waits until the member has ended.
async fn evict(peer_table: &PeerTable, shared: &GroupInner, is_trial: bool) -> Answer {
    let status = || shared.status().borrow().clone();
    let family = keyed::split(shared.name()).unwrap_or_default().0;
    let directory = GroupId::from_name(&keyed::directory_name(family));
    let others = peer_table
        .catalog()
        .iter()
        .filter(|it| it.group(directory).is_some_and(|it| it.writer))
        .count();
    let (need, mut last) = (status().founders, outcome(&status()));
    if others < need {
        return Err(Failure::Impossible(format!(
            "the key needs {need} host(s), and {others} would remain; start another host first"
        )));
    } else if is_trial {
        return Ok(last);
    }
    shared.wish(|it| it.seat.is_evicted = true);
    let pursuit = Pursuit::new(peer_table, shared.name(), shared.peer());
    let waits = Err(Failure::not_yet(
        "the key is still moving to another host; `mosaik status` names any obstacle",
    ));
    while shared.seat().is_some_and(|it| it.exit.is_none()) || shared.routes().borrow().is_ok() {
        last = Some(outcome(&status()))
            .filter(|it| it.leader.is_some())
            .unwrap_or(last);
        if !pursuit.repeats(&waits).await {
            // A move that has begun continues.
            shared.wish(|it| it.seat.is_evicted = false);
            return waits;
        }
    }
    Ok(last)
}

/// Like `retire`, but a key does not wait for a new host.
pub(super) async fn give_up(peer_table: &PeerTable, name: &str, is_trial: bool) -> Answer {
    let mut retirement = Retirement {
        peer_table,
        group: GroupId::from_name(name),
        pursuit: Pursuit::new(peer_table, name, peer_table.mesh().me),
        is_trial,
        has_charter: false,
        member: None,
    };
    loop {
        let answer = retirement.attempt().await;
        if answer.is_ok() && !is_trial {
            info!(group = name, "retired: this node only observes the group");
        }
        if !retirement.pursuit.repeats(&answer).await {
            return answer;
        }
    }
}

struct Retirement<'a> {
    peer_table: &'a PeerTable,
    group: GroupId,
    pursuit: Pursuit<'a>,
    is_trial: bool,
    /// Whether any attempt has seen a charter. A member that erases its log forgets the charter.
    has_charter: bool,
    /// The member that counts this retirement. A failure of the storage replaces the member.
    member: Option<Arc<LocalMember>>,
}

impl Retirement<'_> {
    async fn attempt(&mut self) -> Answer {
        let (peer_table, me) = (self.peer_table, self.peer_table.mesh().me);
        let member = peer_table.local_member(&self.group);
        let status = member
            .as_ref()
            .map(|it| it.shared().status().borrow().clone());
        let status = status.unwrap_or_default();
        if !peer_table.own_writers().has(&self.group) {
            return Ok(outcome(&status));
        }
        if peer_table.own_writers().is_shut_down() {
            let why = "the node has shut down before its removal was confirmed; run `mosaik group remove`";
            return Err(Failure::Impossible(why.into()));
        }
        let member = member.ok_or_else(|| match peer_table.sickness(&self.group) {
            Some(sickness) => does_not_run(me, sickness.reason()),
            None => {
                Failure::not_yet("the member has not started; `explain()` says what it waits for")
            }
        })?;
        if let Some(why @ Unavailable::NoQuorum { .. }) = &status.unavailable {
            return Err(Failure::Impossible(format!(
                "the group has no quorum as {} sees it: {why}; if `mosaik group show` names a leader, the retiring node is cut off \
                 or its ticket is refused, so stop it, and run `mosaik group remove`",
                me.short()
            )));
        }
        self.has_charter = self.has_charter
            || !matches!(status.phase, Phase::Founding(_))
            || is_founded(peer_table, member.shared().name()).await;
        let (was_observer, is_released) = (!member.writer(), self.has_charter);
        if !self.is_trial && !was_observer {
            self.count_at(Some(member.clone()));
        }
        let outcome = match is_released {
            true => {
                self.pursuit
                    .attempt(member.key(), Goal::Release(me), self.is_trial)
                    .await?
            }
            // Without a charter, there is no leader to ask.
            false => outcome(&status),
        };
        if self.is_trial {
            return Ok(outcome);
        }
        // Only an observer is safe from a promotion, so the leader must confirm the removal once more.
        let current = peer_table.local_member(&self.group);
        if was_observer && current.is_some_and(|it| Arc::ptr_eq(&it, &member)) {
            peer_table.own_writers().retire(&self.group);
            return Ok(outcome);
        }
        member.notify(Notice::Retire { is_released });
        Err(Failure::not_yet("the member is not an observer yet"))
    }

    /// Moves this retirement to another member. The peers learn that the member avoids the lead, or no longer does.
    fn count_at(&mut self, member: Option<Arc<LocalMember>>) {
        if self.member.as_ref().map(Arc::as_ptr) == member.as_ref().map(Arc::as_ptr) {
            return;
        }
        let before = std::mem::replace(&mut self.member, member.clone());
        for (member, begins) in [(before, false), (member, true)] {
            let Some(member) = member else { continue };
            member.count_retirement(begins);
        }
    }
}

impl Drop for Retirement<'_> {
    fn drop(&mut self) {
        self.count_at(None);
    }
}

/// Whether any node announces or reports a charter. That charter may list an earlier incarnation of this node.
async fn is_founded(peer_table: &PeerTable, name: &str) -> bool {
    peer_table.catalog().has_holder(GroupId::from_name(name))
        || (ask::report(peer_table, name.into()).await).is_ok_and(|it| !it.charters().is_empty())
}

fn outcome(status: &GroupStatus) -> Outcome {
    Outcome {
        leader: status.leader.map(|it| it.peer),
        voters: status.membership.as_ref().map_or(0, |it| it.voters.len()),
    }
}
