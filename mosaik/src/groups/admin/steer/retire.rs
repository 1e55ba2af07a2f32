//! A member's retirement: the leader removes the member, which then observes the group.
//!
//! The member keeps its vote until the removal is committed, so a refusal leaves everything as it was.
//!
//! 1. The leader removes the member, which still is a writer.
//! 2. The member's driver makes it an observer.
//! 3. The leader confirms the removal, because it may have promoted the writer again before step 2.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mosaik_base::{id::GroupId, status::suggest};
use mosaik_groups::{
    client::local_group::LocalGroup,
    common::{
        error::Unavailable,
        hooks::Placer,
        status::{GroupStatus, Phase},
    },
    member::{
        local_member::{LocalMember, Notice},
        peers::PeerTable,
    },
    proto::membership::Goal,
};
use tracing::info;

use super::{
    lead,
    message::{Answer, Failure, Order, Outcome},
    pursue::{LONGEST, Pursuit, does_not_run},
    requester::Requester,
    seal::seal,
    undo::undo,
};
use crate::groups::admin::{
    ask,
    request::{self, Steer},
};

impl request::Order for Steer {
    fn time_limit(&self) -> Duration {
        match self.0 {
            Order::Attempt { .. } => lead::ATTEMPT + ask::TIMEOUT,
            Order::Retire { .. } | Order::Seal | Order::Drain | Order::Undo => {
                LONGEST + ask::TIMEOUT
            }
        }
    }

    /// Serves this node's own program. The order of another node has another [`Requester`].
    async fn execute(self, peer_table: &PeerTable, member: &LocalMember) -> Answer {
        execute(peer_table, member, self.0, Requester::own(peer_table)).await
    }
}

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

/// Like `retire`, as a part of a drain that can be undone. A placed group stays with its new host.
pub(super) async fn drain(peer_table: &PeerTable, name: &str) -> Answer {
    if assigned(peer_table, name).is_none() {
        peer_table
            .own_writers()
            .note_drained(GroupId::from_name(name));
    }
    retire(peer_table, name, false).await
}

/// Makes this node an observer of the group. A trial only asks whether the leader would agree.
pub(super) async fn retire(peer_table: &PeerTable, name: &str, is_trial: bool) -> Answer {
    match assigned(peer_table, name) {
        Some((shared, placer)) => evict(peer_table, &shared, placer, is_trial).await,
        None => give_up(peer_table, name, is_trial).await,
    }
}

/// This node's member of the group, if a host has placed it here.
fn assigned(peer_table: &PeerTable, name: &str) -> Option<(Arc<LocalGroup>, Placer)> {
    let member = peer_table.local_member(&GroupId::from_name(name))?;
    Some((member.shared().clone(), member.shared().placer()?))
}

/// Has the host move its member to another node, and waits until the member has ended.
async fn evict(
    peer_table: &PeerTable,
    shared: &LocalGroup,
    placer: Placer,
    is_trial: bool,
) -> Answer {
    let status = || shared.status().borrow().clone();
    let others = peer_table
        .catalog()
        .iter()
        .filter(|peer| peer.group(placer.group).is_some_and(|offer| offer.writer))
        .count();
    let need = status().founders;
    if others < need {
        return Err(Failure::Impossible((placer.too_few_hosts)(need, others)));
    }
    let mut last = outcome(&status());
    if is_trial {
        return Ok(last);
    }
    shared.wish(|wishes| wishes.assignment.is_evicted = true);
    let pursuit = Pursuit::new(peer_table, shared.name(), shared.peer());
    let waits = Err(Failure::not_yet(placer.moving));
    let is_assigned = || {
        shared
            .assignment()
            .is_some_and(|assignment| assignment.exit.is_none())
    };
    while is_assigned() || shared.routes().borrow().is_ok() {
        // A member that ends forgets its leader, which the answer should name.
        let current = outcome(&status());
        if current.leader.is_some() {
            last = current;
        }
        if !pursuit.repeats(&waits).await {
            // A move that has begun continues.
            shared.wish(|wishes| wishes.assignment.is_evicted = false);
            return waits;
        }
    }
    Ok(last)
}

/// Like `retire`, but a placed group does not wait for a new host.
pub(super) async fn give_up(peer_table: &PeerTable, name: &str, is_trial: bool) -> Answer {
    let retired = Box::pin(keep_trying(peer_table, name, is_trial));
    let member = peer_table.local_member(&GroupId::from_name(name));
    match member.map(|member| member.shared().clone()) {
        Some(shared) if !is_trial => {
            shared
                .task_state
                .outside_calls
                .pause_for(name, retired)
                .await
        }
        _ => retired.await,
    }
}

async fn keep_trying(peer_table: &PeerTable, name: &str, is_trial: bool) -> Answer {
    let mut retirement = Retirement {
        peer_table,
        group: GroupId::from_name(name),
        pursuit: Pursuit::new(peer_table, name, peer_table.mesh().me),
        is_trial,
        has_charter: false,
        counted: None,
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
    counted: Option<Counted>,
}

impl Retirement<'_> {
    async fn attempt(&mut self) -> Answer {
        let peer_table = self.peer_table;
        let me = peer_table.mesh().me;
        let member = peer_table.local_member(&self.group);
        let status = match &member {
            Some(member) => member.shared().status().borrow().clone(),
            None => GroupStatus::default(),
        };
        // The node has retired already, or was never a writer.
        if !peer_table.own_writers().has(&self.group) {
            return Ok(outcome(&status));
        }
        let remove = suggest("group remove {} {}", &[self.pursuit.name, &me.to_string()]);
        if peer_table.own_writers().is_shut_down() {
            let why =
                format!("the node has shut down before its removal was confirmed; run {remove}");
            return Err(Failure::Impossible(why));
        }
        let member = member.ok_or_else(|| match peer_table.sickness(&self.group) {
            Some(sickness) => does_not_run(self.pursuit.name, me, sickness.reason()),
            None => {
                Failure::not_yet("the member has not started; `explain()` says what it waits for")
            }
        })?;
        if let Some(why @ Unavailable::NoQuorum { .. }) = &status.unavailable {
            return Err(Failure::Impossible(format!(
                "the group has no quorum as {} sees it: {why}; if the other members have a leader, the retiring node is cut off \
                 or its ticket is refused, so stop it, and run {remove}",
                me.short()
            )));
        }

        self.has_charter = self.has_charter
            || !matches!(status.phase, Phase::Founding(_))
            || is_founded(peer_table, member.shared().name()).await;
        // The leader's answer is final only if the member was an observer before the question.
        let was_observer = !member.writer();
        if !self.is_trial && !was_observer {
            self.count_at(&member);
        }
        let outcome = if self.has_charter {
            let goal = Goal::Release(me);
            self.pursuit
                .attempt(&member.keys().own, goal, self.is_trial)
                .await?
        } else {
            // Without a charter, there is no leader to ask.
            outcome(&status)
        };
        if self.is_trial {
            return Ok(outcome);
        }

        // No leader promotes an observer. A member that has replaced it meanwhile may be a writer.
        let current = peer_table.local_member(&self.group);
        let is_same = current.is_some_and(|current| Arc::ptr_eq(&current, &member));
        if was_observer && is_same {
            peer_table.own_writers().retire(&self.group);
            return Ok(outcome);
        }
        let is_released = self.has_charter;
        member.notify(Notice::Retire { is_released });
        Err(Failure::not_yet("the member is not an observer yet"))
    }

    /// Counts this retirement at `member`, and no longer at an earlier member.
    fn count_at(&mut self, member: &Arc<LocalMember>) {
        self.counted.take_if(|old| !Arc::ptr_eq(&old.0, member));
        if self.counted.is_none() {
            member.count_retirement(true);
            self.counted = Some(Counted(member.clone()));
        }
    }
}

/// While this guard lives, the member tells its peers that it avoids the lead.
struct Counted(Arc<LocalMember>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.count_retirement(false);
    }
}

/// Whether any node announces or reports a charter. That charter may list an earlier incarnation of this node.
async fn is_founded(peer_table: &PeerTable, name: &str) -> bool {
    peer_table.catalog().has_holder(GroupId::from_name(name))
        || (ask::report(peer_table, name.into()).await)
            .is_ok_and(|report| !report.charters().is_empty())
}

fn outcome(status: &GroupStatus) -> Outcome {
    Outcome {
        leader: status.leader.map(|leader| leader.peer),
        voters: status
            .membership
            .as_ref()
            .map_or(0, |membership| membership.voters.len()),
    }
}
