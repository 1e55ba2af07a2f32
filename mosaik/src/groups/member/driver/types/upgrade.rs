//! Surveys the programs of a group's members, and proposes the switch to newer types.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::FutureExt as _;
use tokio::sync::oneshot;
use tracing::{debug, error, info};

use super::{super::run::Driver, upgrade_state::Upgrading};
use crate::{
    groups::{
        leader::{proposer::MAX_ITEM, supported_commands::Pause},
        machine::{Item, ItemReply},
        member::{local_member::LocalMember, replica::Replica},
        proto::upgrade::{Participant, PeerProgram, Policy, Wait},
        schema::{EarlyCounts, Runs, Switch},
    },
    id::PeerId,
    rt,
};

/// How long calls wait for a switch that has no delay, from the time that a leader is known.
const MAX_IMMINENT: Duration = Duration::from_secs(5);
/// How long a switch waits for the comparison of the members' states.
const MAX_COMPARISON: Duration = Duration::from_secs(2);
/// How long commands may wait for the last count of early values, besides twice the time of the count before.
const MAX_PAUSE: Duration = Duration::from_secs(1);

impl Driver {
    /// Publishes what the switch waits for. If it is due and this member leads, proposes it.
    pub(crate) fn upgrade(&mut self) {
        let schemas = self.parts.shared.program().schemas().clone();
        let now = schemas.get();
        self.upgrading
            .orders
            .extend(self.local_member.take_switch_orders());
        self.upgrading.orders.retain(|order| !order.is_closed());
        if !now.is_pending() {
            // The gate must admit the new commands before an operator learns of the switch.
            if !self.upgrading.orders.is_empty() {
                self.set_gate();
            }
            self.upgrading.finish();
            let mut published = schemas.upgrade();
            (published.wait, published.is_imminent) = (None, false);
            published.early = EarlyCounts::default();
            return;
        }
        self.upgrading.collect_failure();
        let participants = self.participants();
        let has_early_values = self.has_early_values(&participants);
        // The first release allows appended variants at once, after a restart of all members.
        let is_restart = !schemas.upgrade().is_rolling
            && now.runs == Ok(Runs::Current)
            && now.translation.keeps_bytes();
        let delay = self.parts.resolved.options.upgrade_after;
        let is_ordered = !self.upgrading.orders.is_empty();
        let policy = match now.state.is_held || has_early_values {
            _ if is_ordered => Policy::Now,
            true => Policy::Held,
            false if is_restart && delay != Duration::MAX => Policy::After(Duration::ZERO),
            false => Policy::After(delay),
        };
        let Upgrading {
            began,
            led,
            countdown,
            failure,
            ..
        } = &mut self.upgrading;
        let wait = countdown.update(
            began.get_or_insert_with(rt::now).elapsed(),
            &participants,
            policy,
        );
        let wait = failure
            .clone()
            .filter(|_| !is_ordered)
            .map_or(wait, Wait::Failed);
        if self.parts.shared.is_led() {
            led.get_or_insert_with(rt::now);
        }
        let is_early = failure.is_none() && led.is_none_or(|at| at.elapsed() < MAX_IMMINENT);
        if wait == Wait::Due {
            self.propose_switch(is_ordered);
        }
        let mut published = schemas.upgrade();
        let has_no_delay = matches!(policy, Policy::Now | Policy::After(Duration::ZERO));
        published.is_imminent = is_early && has_no_delay && !published.is_rolling;
        published.wait = Some(wait);
    }

    /// Whether the last counts have found early values on a member. Starts the counting if it is needed.
    fn has_early_values(&mut self, participants: &[Participant]) -> bool {
        let schemas = self.parts.shared.program().schemas();
        if schemas.get().early_value_finder().is_none() {
            self.upgrading.counting = None;
            schemas.upgrade().early = EarlyCounts::default();
            return false;
        }
        let watch = || self.local_member.clone().watch_early_values().into();
        self.upgrading.counting.get_or_insert_with(watch);
        let me = self.local_member.me().peer;
        let early = &mut schemas.upgrade().early;
        early.retain(|peer| *peer == me || participants.iter().any(|one| one.peer == *peer));
        !early.is_empty()
    }

    /// Lists the other members and the connected readers, and asks new peers for their programs.
    fn participants(&mut self) -> Vec<Participant> {
        let sessions = self.local_member.peer_sessions();
        let peers = sessions
            .iter()
            .map(|one| (one.member.peer, (one.serial, one.conn.connection.clone())));
        self.upgrading
            .survey
            .ask(self.local_member.group(), peers.collect(), false, false);
        let mut away = self
            .membership()
            .map(|known| known.members())
            .unwrap_or_default();
        away.remove(&self.local_member.me());
        let schemas = self.parts.shared.program().schemas();
        let own = *self.upgrading.program.get_or_insert_with(|| schemas.ids());
        let mut participants = Vec::new();
        for member in sessions.iter().map(|session| session.member) {
            let (program, is_rolling) = match self.upgrading.survey.answer(&member.peer) {
                None => (PeerProgram::Unknown, false),
                Some(Some(status)) if status.program == own => {
                    (PeerProgram::Same, status.is_rolling)
                }
                Some(_) => (PeerProgram::Other, true),
            };
            schemas.upgrade().is_rolling |= is_rolling;
            participants.push(Participant {
                peer: member.peer,
                program,
                is_member: away.remove(&member),
            });
        }
        participants.extend(away.iter().map(|member| Participant {
            peer: member.peer,
            program: PeerProgram::Away,
            is_member: true,
        }));
        participants
    }

    /// The switch takes the place of a membership change, so no voter is added meanwhile.
    fn propose_switch(&mut self, is_ordered: bool) {
        let leads = self
            .running
            .as_ref()
            .filter(|running| running.leader() == Some(self.local_member.me()));
        let is_ready = self.parts.shared.status().borrow().online
            && self.membership().is_some_and(|known| known.committed)
            && !self.membership_changes.is_busy();
        let Some(replica) = leads
            .filter(|_| is_ready)
            .map(|running| running.replica().clone())
        else {
            return;
        };
        let Some(mut switch) = self.parts.shared.program().schemas().switch() else {
            return;
        };
        switch.is_ordered = is_ordered;
        let (failed, failure) = oneshot::channel();
        self.upgrading.attempt = Some(failure);
        let (local_member, surveyed) = (self.local_member.clone(), self.upgrading.survey.serials());
        self.membership_changes.occupy(
            async move {
                if let Err(why) = try_switch(&local_member, &replica, switch, surveyed).await {
                    error!(why, "the group cannot switch to the new types");
                    // The driver drops the receiver if no switch is pending any more.
                    drop(failed.send(why));
                }
                Ok(())
            }
            .boxed(),
        );
    }
}

/// Tries the conversion, then proposes the switch. Fails only if another attempt would fail too.
async fn try_switch(
    local_member: &LocalMember,
    replica: &Arc<Replica>,
    switch: Switch,
    surveyed: BTreeMap<PeerId, u64>,
) -> Result<(), String> {
    let item = Item::Switch(Box::new(switch.clone()));
    if item.size() > MAX_ITEM {
        return Err("the schemas are too large for a log entry".into());
    }
    // An early variant fails the conversion, and must hold the switch back instead.
    let checked = replica.check_switch(switch.clone()).await;
    let (counts, began) = (
        !switch.is_ordered && local_member.may_have_early_values(),
        rt::now(),
    );
    if counts && !local_member.recount_early_values().await.is_empty() {
        debug!("early values hold the switch back");
        return Ok(());
    }
    let counting = began.elapsed();
    checked?;
    // The trial speaks for the group only if this state is the majority's.
    if rt::timeout(MAX_COMPARISON, replica.comparison().verify())
        .await
        .is_err()
    {
        debug!("the states were not compared in time; a member whose switch fails is repaired");
    }
    if replica.is_withheld() {
        return Ok(());
    }
    let mut pause = None;
    if counts {
        pause = Box::pin(pause_without_early_values(local_member, replica, counting)).await;
        if pause.is_none() {
            debug!("the last count of early values holds the switch back");
            return Ok(());
        }
    }
    let sessions = local_member.peer_sessions().into_iter();
    if !sessions
        .map(|one| (one.member.peer, one.serial))
        .eq(surveyed)
    {
        debug!("the peers have changed since the survey");
        return Ok(());
    }
    info!("proposing the switch to the new types");
    let result = replica.submit(item).await;
    drop(pause);
    debug!(?result, "the switch was proposed");
    let was_allowed = local_member
        .shared()
        .program()
        .schemas()
        .get()
        .state
        .allows(&switch);
    match result {
        Ok((_, ItemReply::Schema(false))) if was_allowed => {
            Err("the replicas could not convert the state; see their logs".into())
        }
        // A replica whose switch has failed withholds its reply.
        Err(_) if was_allowed && replica.comparison().recorder().has_failed_switch() => {
            Err("the replicas could not convert the state; see their logs".into())
        }
        _ => Ok(()),
    }
}

/// Pauses the commands and counts the early values again, so that no command stores one between the count
/// and the switch. `counting` is the time of the count before. Returns the pause if no member has any.
async fn pause_without_early_values<'a>(
    local_member: &LocalMember,
    replica: &'a Replica,
    counting: Duration,
) -> Option<Pause<'a>> {
    let pause = replica.gate().pause();
    let has_none = rt::timeout(counting * 2 + MAX_PAUSE, async {
        replica.fence().await.is_ok() && local_member.recount_early_values().await.is_empty()
    });
    (has_none.await == Ok(true)).then_some(pause)
}
