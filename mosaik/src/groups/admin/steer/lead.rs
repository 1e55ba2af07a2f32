//! The leader's attempt to meet a goal.

use std::{collections::BTreeSet, future::ready, time::Duration};

use mosaik_base::{
    id::MemberId,
    rt::{self, join_all},
};
use mosaik_groups::{
    member::local_member::{GoalRequest, LocalMember, Progress},
    proto::membership::Goal,
    raft::Node,
};

use super::message::{Answer, Failure, Outcome};

/// Time limit for one attempt.
pub(super) const ATTEMPT: Duration = Duration::from_secs(10);
/// How long the driver may act on one list of fresh members, and how long a transfer may take.
const STEP: Duration = Duration::from_secs(2);

const NO_MAJORITY: &str = "no leader has a quorum; check that most voters answer";

pub(super) async fn attempt(member: &LocalMember, goal: Goal, is_trial: bool) -> Answer {
    let answer = rt::timeout(ATTEMPT, run(member, goal, is_trial)).await;
    answer.map_err(|_| Failure::not_yet(NO_MAJORITY))?
}

async fn run(member: &LocalMember, goal: Goal, is_trial: bool) -> Answer {
    let deposed = || Failure::not_yet(NO_MAJORITY);
    let replica = member.serving().borrow().clone().ok_or_else(deposed)?;
    let node = replica.node().ok_or_else(deposed)?;
    // The entry proves that this member leads, and shows whose disks work.
    replica.fence().await.map_err(|_| deposed())?;
    let (fresh, has_laggards) = call_roll(member, node).await;
    let handed_over = node.leads_no_longer();
    let answered = member.order_goal(GoalRequest {
        goal,
        fresh,
        is_trial,
    });
    let answered = rt::timeout(STEP, answered).await;
    let answered = answered.map_err(|_| Failure::not_yet("a change is not committed yet"))?;
    match answered.map_err(|_| deposed())? {
        Ok(Progress::Met) => {
            let membership = node.status().borrow().membership.clone();
            Ok(Outcome {
                leader: Some(replica.me().peer),
                voters: membership.map_or(0, |membership| membership.voters.len()),
            })
        }
        Ok(Progress::HandsOver) => Err(match rt::timeout(STEP, handed_over).await {
            Ok(()) => Failure::not_yet("the next leader has not confirmed the transfer"),
            Err(_) => Failure::not_yet("the successor has not taken over"),
        }),
        Err(why) if why.may_pass() => Err(Failure::NotYet(why.to_string())),
        Err(why) if has_laggards && why.is_about_absence() => Err(Failure::NotYet(why.to_string())),
        Err(why) => Err(Failure::Impossible(why.to_string())),
    }
}

/// Returns the members that soon hold the whole log, and whether a connected member is not among them.
async fn call_roll(member: &LocalMember, node: &Node) -> (BTreeSet<MemberId>, bool) {
    let membership = node.status().borrow().membership.clone();
    let mut connected = membership
        .map(|membership| membership.members())
        .unwrap_or_default();
    connected.retain(|fellow| member.is_connected(fellow));
    let stored = join_all(
        connected
            .iter()
            .map(|fellow| node.is_ready(fellow, ready(true))),
    )
    .await;
    let has_laggards = stored.contains(&false);
    let fresh = connected.into_iter().zip(stored);
    let fresh = fresh.filter_map(|(fellow, has_stored)| has_stored.then_some(fellow));
    (fresh.collect(), has_laggards)
}
