//! Pursues an operator's goal, such as a new leader or the removal of a member.
//!
//! Only the leader can meet a goal, and the leader may change meanwhile. So each attempt first finds the current leader, and
//! then sends it the order.

use std::time::Duration;

use mosaik_base::{
    id::{GroupId, PeerId},
    rt::{self, Instant},
    status::suggest,
};
use mosaik_groups::{common::error::Refusal, member::peers::PeerTable, proto::membership::Goal};

use super::message::{Answer, Failure, NO_GROUP, Order, Outcome};
use crate::groups::admin::{
    ask::{self, Unanswered},
    client::{AskError, MemberClient},
    report::MemberReport,
    request::Steer,
};

/// Maximum number of groups that one drain works on at a time.
pub(super) const MAX_CONCURRENT: usize = 16;
/// How long attempts are repeated.
const PATIENCE: Duration = Duration::from_secs(30);
/// Mean delay between two attempts.
const RETRY: Duration = Duration::from_millis(50);
/// The longest time for a pursuit, whose last attempt may begin late and meet silent nodes.
pub(super) const LONGEST: Duration = PATIENCE.saturating_mul(2);

/// The attempts for one goal in one group.
pub(super) struct Pursuit<'a> {
    peer_table: &'a PeerTable,
    pub(super) name: &'a str,
    /// A member that probably knows the leader. It is asked first, because asking all members would wait for the dead ones.
    informant: Option<PeerId>,
    deadline: Instant,
    /// Whether an earlier order may have taken effect.
    has_begun: bool,
}

impl<'a> Pursuit<'a> {
    pub(super) fn new(peer_table: &'a PeerTable, name: &'a str, informant: PeerId) -> Self {
        Self {
            peer_table,
            name,
            informant: Some(informant),
            deadline: rt::now() + PATIENCE,
            has_begun: false,
        }
    }

    /// Notes that another node has accepted an order for the same goal.
    pub(super) fn note_begun(&mut self) {
        self.has_begun = true;
    }

    /// Repeats the goal until a leader has met or refused it, or the time is over.
    pub(super) async fn run(mut self, key: &[u8; 32], goal: Goal) -> Answer {
        loop {
            let answer = self.attempt(key, goal, false).await;
            if !self.repeats(&answer).await {
                return answer;
            }
            // Once the goal has begun, `attempt` may take a report as proof of success. A removal must not begin this way,
            // because a report also shows a removal that is not committed.
            self.has_begun |= !matches!(goal, Goal::Remove(_));
        }
    }

    /// Whether another attempt follows this answer. If so, waits for that attempt.
    pub(super) async fn repeats(&self, answer: &Answer) -> bool {
        let repeats = matches!(answer, Err(Failure::NotYet(_))) && rt::now() < self.deadline;
        if repeats {
            rt::sleep(rt::jitter(RETRY)).await;
        }
        repeats
    }

    /// Sends the goal to the current leader once. A trial changes nothing.
    pub(super) async fn attempt(&mut self, key: &[u8; 32], goal: Goal, is_trial: bool) -> Answer {
        let show = suggest("group show {}", &[self.name]);
        let why = &format!("the group has no leader; {show} lists the voters that answer");
        let leader = self.leader().await.ok_or_else(|| Failure::not_yet(why))?;
        let order = Order::Attempt { goal, is_trial };
        let answer = self.send(key, leader, order).await;
        let has_moved =
            goal == Goal::Lead(leader) || matches!(goal, Goal::Yield(from) if from != leader);
        // The new leader may have a different operator's secret, and then rejects the order even if the goal is met. Its
        // report needs no secret, so check the goal there.
        let lacks_secret = matches!(answer, Err(Failure::Refused(Refusal::Operator { .. })));
        let may_be_met = self.has_begun && (has_moved || matches!(goal, Goal::Remove(_)));
        if !(lacks_secret && may_be_met) {
            return answer;
        }
        let report = self.report_of(leader).await;
        let report = report.filter(|report| report.leads() && report.works());
        let report = report.ok_or_else(|| Failure::not_yet("the new leader is not online"))?;
        if report
            .members
            .iter()
            .any(|listed| goal == Goal::Remove(listed.peer))
        {
            return answer;
        }
        Ok(Outcome {
            leader: Some(leader),
            voters: report.members.iter().filter(|listed| listed.voter).count(),
        })
    }

    /// Sends an order to a node, which may be this one.
    pub(super) async fn send(&self, key: &[u8; 32], peer: PeerId, order: Order) -> Answer {
        let member = MemberClient {
            peer_table: self.peer_table,
            group: self.group(),
            peer,
            key: *key,
        };
        let not_yet =
            |why: &dyn std::fmt::Display| Failure::NotYet(format!("{}: {why}", peer.short()));
        // A node drops an order only while it stops or stalls.
        let dropped = || not_yet(&"it has dropped the order");
        match member.ask(Steer(order)).await {
            Ok(answer) => answer,
            Err(AskError::Refused(why)) => Err(Failure::Refused(why)),
            Err(AskError::Busy) => Err(not_yet(&"it is busy with other operator requests")),
            Err(AskError::Unanswered(Unanswered::NoPart)) if self.name == NO_GROUP => {
                Err(dropped())
            }
            Err(AskError::Unanswered(Unanswered::NoPart)) => {
                Err(match self.report_of(peer).await {
                    Some(report) => match report.sickness() {
                        Some(why) => does_not_run(self.name, peer, why),
                        None => dropped(),
                    },
                    None => not_yet(&Unanswered::NoPart),
                })
            }
            // Such a node refuses to start beside logs. So it has no vote, and there is nothing to drain or to undo.
            Err(AskError::Unanswered(Unanswered::NoGroups))
                if matches!(order, Order::Seal | Order::Undo) =>
            {
                Ok(Outcome {
                    leader: None,
                    voters: 0,
                })
            }
            Err(AskError::Unanswered(why)) => Err(not_yet(&why)),
        }
    }

    async fn leader(&mut self) -> Option<PeerId> {
        let named = match self.informant {
            Some(peer) => self.report_of(peer).await.and_then(|report| report.leader),
            None => None,
        };
        self.informant = match named {
            Some(leader) => Some(leader),
            None => {
                let report = ask::report(self.peer_table, self.name.into()).await.ok()?;
                report
                    .best()
                    .filter(|best| best.leads())
                    .map(|best| best.peer)
            }
        };
        self.informant
    }

    async fn report_of(&self, peer: PeerId) -> Option<MemberReport> {
        ask::report_of(self.peer_table, peer, self.group())
            .await
            .ok()
    }

    fn group(&self) -> GroupId {
        GroupId::from_name(self.name)
    }
}

/// The failure for a member that cannot retire, because its process lives but its replica does not run.
pub(super) fn does_not_run(group: &str, peer: PeerId, why: &str) -> Failure {
    let remove = suggest("group remove {} {}", &[group, &peer.to_string()]);
    Failure::Impossible(format!(
        "the replica of {} does not run ({why}); stop that node, and run {remove}",
        peer.short()
    ))
}
