//! Surveys the programs of a group's members, and proposes the switch to newer types.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::BoxStream};
use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    id::PeerId,
    rt::{self, Instant},
};
use tokio::sync::oneshot;
use tracing::{debug, error, info};

use super::{
    super::{host::Host, membership::MembershipChanges},
    retirement,
    survey::Survey,
    versions::Versions,
};
use crate::{
    leader::proposer::MAX_ITEM,
    machine::{Item, ItemReply},
    member::{
        early_values,
        local_member::{LocalMember, PeerSession, SwitchOrder},
        replica::Replica,
    },
    proto::upgrade::{Countdown, Participant, PeerProgram, Policy, Wait},
    schema::{EarlyCounts, SchemaId, Switch},
};

/// How long calls wait for a switch that has no delay, from the time that a leader is known.
const MAX_IMMINENT: Duration = Duration::from_secs(5);

/// The state of a pending switch.
#[derive(Default)]
pub(crate) struct Upgrading {
    survey: Survey,
    /// The ids of the local program.
    program: Option<(SchemaId, Option<SchemaId>)>,
    countdown: Countdown,
    /// The origin of the countdown's clock.
    began: Option<Instant>,
    /// When a leader was first known.
    led: Option<Instant>,
    orders: Vec<SwitchOrder>,
    /// Receives the failure of the attempt in flight.
    attempt: Option<oneshot::Receiver<String>>,
    /// Why the last attempt failed. Only an order starts another attempt.
    failure: Option<String>,
    /// Counts the early values, if the state can have any.
    counting: Option<BoxStream<'static, ()>>,
}

impl Upgrading {
    /// Waits until a peer has answered, or a count has changed. This method is cancel safe.
    pub(crate) async fn news(&mut self) {
        let Some(counting) = &mut self.counting else {
            return self.survey.answered().await;
        };
        tokio::select! {
            biased;
            () = self.survey.answered() => {}
            _ = counting.next() => {}
        }
    }

    /// Resets the state, because the group writes the program's types.
    fn finish(&mut self) {
        self.answer(&Ok(()));
        if self.began.is_some() {
            *self = Self::default();
        }
    }

    fn collect_failure(&mut self) {
        if let Some(Ok(why)) = self.attempt.as_mut().map(oneshot::Receiver::try_recv) {
            self.answer(&Err(why.clone().into()));
            self.failure = Some(why);
        }
    }

    fn answer(&mut self, result: &Result<(), ErrorText>) {
        for order in self.orders.drain(..) {
            order.reply(result.clone());
        }
    }

    /// Publishes what the switch waits for. If it is due and this member leads, proposes it.
    pub(crate) fn advance(
        &mut self,
        host: &Host,
        versions: &mut Versions,
        changes: &mut MembershipChanges,
    ) {
        let schemas = host.schemas().clone();
        let now = schemas.get();
        self.orders
            .extend(host.member().orders().switches.take_all());
        self.orders.retain(|order| !order.is_withdrawn());
        if !now.awaits_switch() && !now.needs_refresh() {
            // The gate must admit the new commands before an operator learns of the switch.
            if !self.orders.is_empty() {
                versions.set_gate(host, changes.promoted());
            }
            self.finish();
            let mut published = schemas.upgrade();
            (published.wait, published.is_imminent) = (None, false);
            published.early = EarlyCounts::default();
            return;
        }
        self.collect_failure();
        let mut participants = self.participants(host);
        let has_early_values = self.has_early_values(host, &participants);
        add_hosts_of_placer(host, &mut participants);
        let is_restart = !schemas.upgrade().is_rolling && now.is_slight();
        let delay = host.resolved().options.upgrade_after;
        let is_ordered = !self.orders.is_empty();
        let is_held_by_placed = schemas.upgrade().is_held_by_placed;
        let policy = match now.state.is_held || has_early_values {
            _ if is_ordered => Policy::Now,
            // An absent member may run a version in which each switch ends the hold.
            true if now.needs_refresh() => Policy::After(Duration::ZERO),
            false if now.needs_refresh() => Policy::Now,
            true => Policy::Held,
            false if is_held_by_placed => Policy::Held,
            // The placer has waited for all hosts, so a group that began meanwhile does not wait again.
            false if schemas.has_placer_switched() => Policy::After(Duration::ZERO),
            false if is_restart && delay != Duration::MAX => Policy::After(Duration::ZERO),
            false => Policy::After(delay),
        };
        let elapsed = self.began.get_or_insert_with(rt::now).elapsed();
        let wait = self.countdown.update(elapsed, &participants, policy);
        let filled = match host.is_online() {
            true => retirement::check_empty(host).err(),
            false => None,
        };
        schemas.upgrade().has_retired_items = filled.is_some();
        let failure = self
            .failure
            .clone()
            .or(filled.map(String::from))
            .filter(|_| !is_ordered);
        let wait = failure.map_or(wait, Wait::Failed);
        if host.shared().is_led() {
            self.led.get_or_insert_with(rt::now);
        }
        let is_early =
            self.failure.is_none() && self.led.is_none_or(|at| at.elapsed() < MAX_IMMINENT);
        if wait == Wait::Due {
            self.propose_switch(host, changes, is_ordered);
        }
        let mut published = schemas.upgrade();
        let has_no_delay = matches!(policy, Policy::Now | Policy::After(Duration::ZERO));
        published.is_imminent =
            now.is_pending() && is_early && has_no_delay && !published.is_rolling;
        published.wait = now.awaits_switch().then_some(wait);
    }

    /// Whether the last counts have found early values on a member. Starts the counting if it is needed.
    fn has_early_values(&mut self, host: &Host, participants: &[Participant]) -> bool {
        let schemas = host.schemas();
        if schemas.get().early_value_finder().is_none() {
            self.counting = None;
            schemas.upgrade().early = EarlyCounts::default();
            return false;
        }
        let watch = || early_values::watch(host.member().clone());
        self.counting.get_or_insert_with(watch);
        let me = host.me().peer;
        let early = &mut schemas.upgrade().early;
        early.retain(|peer| *peer == me || participants.iter().any(|one| one.peer == *peer));
        !early.is_empty()
    }

    /// Lists the other members and the connected readers, and asks new peers for their programs.
    fn participants(&mut self, host: &Host) -> Vec<Participant> {
        let sessions = host.member().peer_sessions();
        let peers = sessions
            .iter()
            .map(|one| (one.member.peer, (one.serial, one.conn.connection.clone())));
        self.survey.ask(host.group(), peers.collect(), false, false);
        let schemas = host.schemas();
        let own = *self.program.get_or_insert_with(|| schemas.ids());
        participants(host, &sessions, |session| {
            let (program, is_rolling) = match self.survey.answer(&session.member.peer) {
                None => (PeerProgram::Unknown, false),
                Some(Some(status)) if status.program == own => {
                    (PeerProgram::Same, status.is_rolling)
                }
                Some(_) => (PeerProgram::Other, true),
            };
            schemas.upgrade().is_rolling |= is_rolling;
            program
        })
    }

    /// The switch takes the place of a membership change, so no voter is added meanwhile.
    fn propose_switch(&mut self, host: &Host, changes: &mut MembershipChanges, is_ordered: bool) {
        let is_ready = host.is_online()
            && host.membership().is_some_and(|known| known.committed)
            && !changes.is_busy();
        let Some(replica) = host.replica().filter(|_| is_ready && host.leads()).cloned() else {
            return;
        };
        let Some(mut switch) = host.schemas().switch() else {
            return;
        };
        switch.is_ordered |= is_ordered;
        let (failed, failure) = oneshot::channel();
        self.attempt = Some(failure);
        let local_member = host.member().clone();
        let surveyed = self.survey.serials();
        changes.occupy(Box::pin(async move {
            if let Err(why) = try_switch(&local_member, &replica, switch, surveyed).await {
                error!(?why, "the group cannot switch to the new types");
                // The driver drops the receiver if no switch is pending any more.
                drop(failed.send(why.into()));
            }
            Ok(())
        }));
    }
}

/// Lists the connected members and readers with the program that `judge` finds, and then the absent members.
fn participants(
    host: &Host,
    sessions: &[PeerSession],
    judge: impl Fn(&PeerSession) -> PeerProgram,
) -> Vec<Participant> {
    let mut away = host
        .membership()
        .map(|membership| membership.members())
        .unwrap_or_default();
    away.remove(&host.me());
    let mut participants = Vec::new();
    for session in sessions {
        participants.push(Participant {
            peer: session.member.peer,
            program: judge(session),
            is_member: away.remove(&session.member),
        });
    }
    participants.extend(away.iter().map(|member| Participant {
        peer: member.peer,
        program: PeerProgram::Away,
        is_member: true,
    }));
    participants
}

/// Identifies the given sessions. The result changes whenever a peer connects, leaves or restarts.
fn session_serials(sessions: &[PeerSession]) -> VecMap<PeerId, u64> {
    let serial = |session: &PeerSession| (session.member.peer, session.serial);
    sessions.iter().map(serial).collect()
}

/// Lets a placed group wait for the hosts that its placer waits for. Its own members may all run the newer
/// program while the deployment can still be rolled back.
fn add_hosts_of_placer(host: &Host, participants: &mut Vec<Participant>) {
    let Some(placer) = host.schemas().placer_upgrade() else {
        return;
    };
    host.schemas().upgrade().is_rolling |= placer.is_rolling;
    let Some(Wait::Peers(mut peers)) = placer.wait else {
        return;
    };
    peers.retain(|peer| participants.iter().all(|one| one.peer != *peer));
    participants.extend(peers.into_iter().map(|peer| Participant {
        peer,
        program: PeerProgram::Away,
        is_member: false,
    }));
}

/// Tries the conversion, then proposes the switch. Fails only if another attempt would fail too.
///
/// All steps before the proposal work on clones of the state, so commands continue meanwhile.
async fn try_switch(
    local_member: &LocalMember,
    replica: &Arc<Replica>,
    switch: Switch,
    surveyed: VecMap<PeerId, u64>,
) -> Result<(), ErrorText> {
    if Item::Switch(Box::new(switch.clone())).size() > MAX_ITEM {
        return Err("the schemas are too large for a log entry".into());
    }
    let postponed = replica.comparison().recorder().postpone_snapshots().await;
    // An early variant fails the conversion, and must hold the switch back instead.
    let checked = replica.check_switch(switch.clone()).await;
    let are_possible = early_values::are_possible(local_member);
    // A member can miss an early value that comes after the count. Only a reset or a comparison makes it equal again.
    let is_incomparable = are_possible && !Box::pin(replica.comparison().is_state_stable()).await;
    let counts = are_possible && !switch.is_ordered;
    if counts && !early_values::recount(local_member).await.is_empty() {
        debug!("early values hold the switch back");
        return Ok(());
    }
    checked?;
    let resets = is_incomparable
        || (are_possible && Box::pin(early_values::are_found(local_member, counts)).await);
    // The library's own states need no conversion either, but they have no seals that would compare them.
    let item = match resets || switch.converts || !replica.is_drafted() {
        true => Item::Switch(Box::new(switch.clone())),
        false => Item::SwitchInPlace(Box::new(switch.clone())),
    };
    if session_serials(&local_member.peer_sessions()) != surveyed {
        debug!("the peers have changed since the survey");
        return Ok(());
    }
    info!("proposing the switch to the new types");
    let result = replica.submit(item).await;
    drop(postponed);
    debug!(?result, "the switch was proposed");
    let selection = local_member.shared().program().schemas().get();
    let has_failed = matches!(result, Ok((_, ItemReply::Schema(false))));
    if has_failed && selection.state.allows(&switch) {
        // A write since the trial may have caused the failure, which a new trial then names.
        replica.check_switch(switch).await?;
        return Err("the replicas could not convert the state; see their logs".into());
    }
    Ok(())
}
