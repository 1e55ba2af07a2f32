//! Replaces a state that is wrong or damaged with a peer's snapshot. The member keeps its log, its
//! incarnation and its vote.
//!
//! Raft runs while the snapshot arrives, unless the local snapshot is damaged. The replica then restarts
//! from the new snapshot. A replica that is merely behind needs no restart: see `comparison/catch_up.rs`.
//!
//! A repair is needed if the state has failed a mark, if an operator orders
//! one, or if the replica is [damaged](ReplicaPhase::Damaged). Each attempt then passes through the
//! variants of [`Step`], and a failed attempt is repeated with back-off.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, OptionFuture},
};
use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt::{self, Instant, watch},
    status::suggest,
};
use tracing::{info, warn};

use super::{
    host::Host,
    parts::DriverExit,
    phase::ReplicaPhase,
    running::{Request, header},
};
use crate::{
    common::{error::Unavailable, problem::GroupProblem, status::GroupStatus},
    machine::unsealed,
    member::{
        comparison::{Finding, RepairOrder},
        local_member::PeerSession,
        snapshot_copy,
    },
    message::peer::Kind,
    proto::founding::charter::{Charter, CharterId},
    snapshot::{format::Snapshot, store::SnapshotStore},
    storage::{LogId, OpenError, log_metadata},
};

/// The first and the longest pause between two attempts.
const BACKOFF: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(60)];
/// The longest pause while the snapshot is damaged, because the member cannot vote meanwhile.
const MAX_DAMAGED_PAUSE: Duration = Duration::from_secs(2);
/// How long a leader tries to hand over before it restarts its replica.
const HAND_OVER: Duration = Duration::from_secs(2);
/// Maximum number of states that automatic repairs save in one run. A bad build would fill the disk.
const MAX_SAVED: u32 = 3;

type Fetched = Result<(SnapshotStore, Snapshot), ErrorText>;

/// The driver's state for comparisons and repairs.
#[derive(Default)]
pub(super) struct Repair {
    /// Watches the comparison of the running replica.
    findings: Option<watch::Receiver<Finding>>,
    finding: Finding,
    step: Step,
    /// The operator's order that the current attempt serves. An automatic repair has none.
    order: Option<RepairOrder>,
    retries: Retries,
    exports: Exports,
    history: History,
    /// Whether the next replica starts from a peer's snapshot, while readers still see the old state.
    /// This is no step, because that start can find the snapshot damaged and begin another attempt.
    is_replacing: bool,
}

/// The progress of one attempt. Going back to `Idle` cancels the attempt.
#[derive(Default)]
enum Step {
    /// No repair is needed, or the next attempt is not due yet.
    #[default]
    Idle,
    /// The local state is being saved, or the peer's snapshot is on its way.
    Fetching(BoxFuture<'static, Fetched>),
    /// The transfer has ended. A leader stays here for up to [`HAND_OVER`].
    Fetched { result: Box<Fetched>, at: Instant },
}

/// Paces the attempts. It outlasts a repair, so a state that keeps diverging is copied less and less often.
#[derive(Default)]
struct Retries {
    attempts: usize,
    /// The earliest time of the next attempt, and the pause before that time.
    next: Option<(Instant, Duration)>,
    /// Why the last attempt has failed.
    failure: Option<String>,
}

/// Counts the states that were saved before their repair, to keep within [`MAX_SAVED`].
#[derive(Default)]
struct Exports {
    /// The number of finished repairs that have saved a state.
    finished: u32,
    /// Whether an attempt of the current repair has saved the state.
    has_current: Arc<AtomicBool>,
}

/// What has happened to all replicas of this driver. Only the status reads it.
#[derive(Default)]
struct History {
    /// The number of alarms, and the text of the last alarm.
    alarms: (u32, String),
    /// Like `alarms`, for the differences within one build.
    harmful: (u32, String),
    /// The number of snapshots that a start has found damaged.
    damages: u32,
    /// The number of repairs before the latest damage.
    damaged_after: Option<u32>,
    repairs: u32,
    /// Why the state was wrong before the last automatic repair.
    was_wrong: Option<String>,
}

/// The change of the replica that a repair asks for.
pub(super) enum RepairRequest {
    /// Start Raft, because an operator may have put the damaged file back.
    Reopen(Charter),
    /// Stop the replica, call [`Repair::install`], start the replica again, and answer the operator.
    Install(Request, Box<Replacement>),
}

/// A peer's snapshot, and the part of the repair that must outlive the old replica.
pub(super) struct Replacement {
    store: SnapshotStore,
    snapshot: Snapshot,
    order: Option<RepairOrder>,
    /// Why the old replica was withheld.
    why: Option<String>,
    was_readable: bool,
}

impl Repair {
    /// Called when a replica starts or stops. An operator's order fails.
    pub(super) fn reset(&mut self, findings: Option<watch::Receiver<Finding>>) {
        self.findings = findings;
        self.finding = Finding::default();
        self.order = None;
        self.step = Step::Idle;
    }

    /// Waits for a finding or a snapshot, and for the end of a pause if a repair `is_needed`. This
    /// method is cancel safe.
    pub(super) async fn news(&mut self, is_needed: bool) {
        let fetch = match &mut self.step {
            Step::Fetching(fetch) => Some(fetch),
            Step::Idle | Step::Fetched { .. } => None,
        };
        let awaits_retry = is_needed && fetch.is_none();
        let retry_at = self.retries.paused_until().filter(|_| awaits_retry);
        let fetched = OptionFuture::from(fetch);
        let found = OptionFuture::from(self.findings.as_mut().map(watch::Receiver::changed));
        let paused = OptionFuture::from(retry_at.map(rt::sleep_until));
        let result = tokio::select! {
            biased;
            Some(result) = fetched => result,
            Some(Ok(())) = found => return,
            Some(()) = paused => return,
            else => pending().await,
        };
        self.step = Step::Fetched {
            result: Box::new(result),
            at: rt::now(),
        };
    }

    /// Whether the state must be replaced, so that this member should not lead.
    pub(super) fn is_needed(&self, host: &Host) -> bool {
        host.damage().is_some() || self.order.is_some() || self.finding.is_wrong
    }

    /// Adds the alarms, the repairs and their notes to a status.
    pub(super) fn describe(&self, host: &Host, status: &mut GroupStatus) {
        let history = &self.history;
        status.incidents.differences = history.alarms.clone();
        status.incidents.repairs = history.repairs;
        status.incidents.harmful_differences = history.harmful.clone();
        status.incidents.damaged_snapshots = history.damages;
        let describe = |why| format!("repaired since its start, after this alarm: {why}");
        status.incidents.repaired = history.was_wrong.as_ref().map(describe);
        let stuck = self.finding.stuck.clone();
        status
            .problems
            .extend(stuck.map(GroupProblem::ReplicasDiffer));

        let notes = &mut status.membership_notes;
        notes.extend(status.incidents.repaired.clone());
        if let (count @ 1.., latest) = &history.alarms
            && self.finding.stuck.is_none()
        {
            notes.push(format!(
                "{count} difference(s) so far, the latest: {latest}"
            ));
        }
        notes.extend_from_slice(&self.finding.notes);
        if let Some(why) = &self.retries.failure
            && self.is_needed(host)
        {
            notes.push(format!("the repair waits: {why}"));
        }
    }

    /// Ends an attempt. An operator's order gets only one, so it fails too.
    fn fail(&mut self, why: String) {
        if let Some(order) = self.order.take() {
            // The operator may have given up.
            drop(order.done.send(Err(why.clone().into())));
        }
        if self.retries.failure.as_ref() != Some(&why) {
            warn!(%why, "this member cannot be repaired yet");
        }
        self.retries.failure = Some(why);
    }

    /// Returns whether the replica that starts now replaces a state that readers still see.
    pub(super) fn take_replacing(&mut self) -> bool {
        std::mem::take(&mut self.is_replacing)
    }

    /// Logs and counts a snapshot that has kept the replica from starting.
    pub(super) fn on_damaged_snapshot(&mut self, error: &OpenError) {
        if self.retries.attempts == 0 {
            warn!(%error, "the snapshot is damaged, so this member fetches one from a peer");
        }
        self.history.count_damage();
    }

    /// Why the replica answers nothing until it is repaired.
    pub(super) fn why_withheld(&self, host: &Host) -> Option<Unavailable> {
        if let Some(damage) = host.damage()
            && let Some(dir) = &host.parts().dir
        {
            let why = &damage.why;
            return Some(Unavailable::Storage {
                dir: dir.clone(),
                why: format!("{why}; this member waits for the snapshot of a peer"),
            });
        }
        let mut why = self.finding.withheld.clone()?;
        if self.finding.is_wrong {
            why.push_str(". This member is out of service until it is repaired");
        }
        Some(Unavailable::Differs(why))
    }

    /// Reads the comparison's finding. Returns whether a repair is needed.
    pub(super) fn update(&mut self, host: &Host) -> bool {
        self.read_finding(host);
        let is_needed = self.is_needed(host);
        if !is_needed {
            // An operator may have chosen this state as the right one during an attempt.
            self.step = Step::Idle;
        }
        is_needed
    }

    /// Advances a repair that is needed.
    pub(super) fn advance(&mut self, host: &Host) -> Option<RepairRequest> {
        match &self.step {
            Step::Fetching(_) => return None,
            // Restarting a leader costs the group an election, so give it time to hand over.
            Step::Fetched { at, .. } if at.elapsed() < HAND_OVER && host.leads() => return None,
            Step::Idle | Step::Fetched { .. } => {}
        }
        if let Step::Fetched { result, .. } = std::mem::take(&mut self.step) {
            match *result {
                Ok((store, snapshot)) => return self.replace(host, store, snapshot),
                Err(why) => self.fail(why.into()),
            }
        }
        // An operator is waiting for the answer, so an order skips the back-off.
        if self.retries.paused_until().is_some() && self.order.is_none() {
            return None;
        }
        self.begin_attempt(host)
    }

    fn begin_attempt(&mut self, host: &Host) -> Option<RepairRequest> {
        debug_assert!(matches!(self.step, Step::Idle), "an attempt is under way");
        self.retries.attempts += 1;
        if let Some((charter_id, source)) = self.source(host) {
            self.retries.back_off(host.damage().is_some());
            self.step = Step::Fetching(self.fetch(host, charter_id, source));
            return None;
        }
        let repair = suggest("group repair --from PEER {}", &[host.shared().name()]);
        let why =
            format!("no member with the right state is connected; start one, or see {repair}");
        self.fail(why);
        // Looking for a source costs the peers nothing, so the pause does not grow.
        self.retries.next = Some((rt::now() + MAX_DAMAGED_PAUSE, BACKOFF[0]));
        let damage = host.damage()?;
        Some(RepairRequest::Reopen(damage.charter.clone()))
    }

    /// Passes the membership and the leader to the comparison, and takes its finding.
    fn read_finding(&mut self, host: &Host) {
        let Some(running) = host.running() else {
            return;
        };
        let comparison = running.replica().comparison();
        comparison.set_view(running.membership(), running.leader());
        if let Some(findings) = &mut self.findings {
            let finding = findings.borrow_and_update().clone();
            self.history.count_alarms(&self.finding, &finding);
            self.finding = finding;
        }
        if self.order.is_none() {
            self.order = comparison.next_order();
            if self.order.is_some() {
                // An automatic attempt may be copying from another peer than the operator chose.
                self.step = Step::Idle;
            }
        }
    }

    /// Chooses the member to copy from. Attempts take the candidates in turn.
    fn source(&self, host: &Host) -> Option<(CharterId, PeerSession)> {
        let charter = match host.phase() {
            ReplicaPhase::Running(running) => running.charter(),
            ReplicaPhase::Damaged(damage) => &damage.charter,
            ReplicaPhase::Stopped | ReplicaPhase::Suspended(_) => return None,
        };
        let mut sessions = host.member().peer_sessions();
        sessions.retain(|session| match &self.order {
            Some(order) => session.member.peer == order.request,
            // A member whose own state is wrong sends none.
            None => session.announces() == Some(charter.charter_id),
        });
        // The other followers may have the same wrong state, and not know that yet.
        let leader = host.running().and_then(|running| running.leader());
        if let Some(place) = sessions
            .iter()
            .position(|session| Some(session.member) == leader)
            && (self.finding.is_wrong && self.retries.failure.is_none())
        {
            return Some((charter.charter_id, sessions.swap_remove(place)));
        }
        let place = self.retries.attempts.checked_rem(sessions.len())?;
        Some((charter.charter_id, sessions.swap_remove(place)))
    }

    /// Returns a future that saves the local state as an export, and then fetches the snapshot.
    fn fetch(
        &self,
        host: &Host,
        id: CharterId,
        source: PeerSession,
    ) -> BoxFuture<'static, Fetched> {
        let replica = host.replica();
        let applied = replica.map(|replica| replica.comparison().recorder().position());
        let purged = host.log().ends().0.map(|purged| purged.index);
        let least = applied
            .and_then(|position| position.index)
            .max(purged)
            .unwrap_or(0);
        let kind = Kind::Snapshot {
            least,
            behind: None,
        };
        let header = header(host.member(), id, source.member, kind);
        let is_ordered = self.order.is_some();
        let has_saved = self.exports.has_current.clone();
        // No seal backs an order, so the state that it replaces is always saved.
        let saves = is_ordered || self.exports.is_due();
        let image = replica
            .filter(|_| saves)
            .and_then(|replica| replica.image());
        let saving = image.map(|image| host.parts().save_state(id, image));
        let store = SnapshotStore::fresh(host.parts().dir.as_deref(), host.group(), id);
        async move {
            if let Some(saving) = saving {
                match saving.await {
                    Ok(Some(path)) => {
                        has_saved.store(true, Ordering::Relaxed);
                        warn!(path = %path.display(), "saved the state before its repair");
                    }
                    Ok(None) => {}
                    Err(error) if is_ordered || rt::is_transient(&error) => {
                        return Err(error_text!("its state cannot be saved: {error}"));
                    }
                    // The leader has the right state, so this failure does not hold the repair back.
                    Err(error) => warn!(%error, "cannot save the state before its repair"),
                }
            }
            let fetched = snapshot_copy::fetch(&source.conn.connection, header, &store).await;
            let from = source.member.peer.short();
            let snapshot = fetched.map_err(|error| {
                error_text!("the snapshot of {from} cannot be fetched or stored: {error}")
            })?;
            Ok((store, snapshot))
        }
        .boxed()
    }

    /// Disowns the state of the running replica, and asks for its replacement.
    fn replace(
        &mut self,
        host: &Host,
        store: SnapshotStore,
        snapshot: Snapshot,
    ) -> Option<RepairRequest> {
        let restart = match host.phase() {
            ReplicaPhase::Running(running) => {
                let recorder = running.replica().comparison().recorder();
                recorder.change_standing(|standing| standing.is_replaced = true);
                running.restart()
            }
            ReplicaPhase::Damaged(damage) => Request::StartRaft(damage.charter.clone()),
            // Stopping the replica cancels the attempt, so no snapshot arrives in these phases.
            ReplicaPhase::Stopped | ReplicaPhase::Suspended(_) => return None,
        };
        let replacement = Replacement {
            store,
            snapshot,
            order: self.order.take(),
            // A difference between two builds is part of a deployment, and needs no lasting note.
            why: (self.finding.withheld.clone()).filter(|_| self.finding.harmful.0 > 0),
            was_readable: host.running().is_some(),
        };
        Some(RepairRequest::Install(restart, Box::new(replacement)))
    }

    /// Makes a peer's snapshot the start of the stopped replica's log. The returned function answers the
    /// operator's order, if there is one.
    pub(super) async fn install(
        &mut self,
        host: &mut Host,
        new: Box<Replacement>,
    ) -> Result<impl FnOnce() + use<>, DriverExit> {
        host.reopen_log().await?;
        let last = new.snapshot.header().last;
        // The log must continue the snapshot.
        let is_installed = LogId::next_index(host.log().ends().0) <= last.index + 1;
        if is_installed {
            let is_ordered = new.order.is_some();
            let also = vec![unsealed::forget_points(), log_metadata::contradicts(None)];
            let found = new.store.start_log(host.log(), new.snapshot, also).await;
            found.map_err(DriverExit::storage)?;
            info!(index = last.index, "copied the state of a peer");
            host.replace_snapshots(new.store);
            self.is_replacing = new.was_readable;
            self.retries.failure = None;
            self.exports.finish_repair();
            self.history.count_repair(new.why, is_ordered);
        }
        let late = || error_text!("its log has moved past the snapshot; try again");
        let order = new.order;
        let result = is_installed.then_some(()).ok_or_else(late);
        // The operator may have given up.
        Ok(move || drop(order.map(|order| order.done.send(result))))
    }
}

impl Retries {
    /// The time of the next attempt, unless that attempt is already due.
    fn paused_until(&self) -> Option<Instant> {
        let (at, _) = self.next?;
        (at > rt::now()).then_some(at)
    }

    /// Schedules the attempt after the one that begins now.
    fn back_off(&mut self, is_damaged: bool) {
        let [first, longest] = BACKOFF;
        let limit = if is_damaged {
            MAX_DAMAGED_PAUSE
        } else {
            longest
        };
        let pause = match self.next {
            Some((at, pause)) if at.elapsed() < longest => (pause * 2).min(limit),
            // No attempt was needed for a long time, so this is a new fault.
            _ => first,
        };
        self.next = Some((rt::now() + pause, pause));
    }
}

impl Exports {
    /// Whether an automatic attempt should save the state first.
    fn is_due(&self) -> bool {
        self.finished < MAX_SAVED && !self.has_current.load(Ordering::Relaxed)
    }

    fn finish_repair(&mut self) {
        self.finished += u32::from(self.has_current.swap(false, Ordering::Relaxed));
    }
}

impl History {
    /// Adds the alarms that one replica has raised between two of its findings.
    fn count_alarms(&mut self, before: &Finding, now: &Finding) {
        let add = |total: &mut (u32, String), before: u32, (count, text): &(u32, String)| {
            if *count > before {
                *total = (total.0.saturating_add(count - before), text.clone());
            }
        };
        add(&mut self.alarms, before.alarms.0, &now.alarms);
        add(&mut self.harmful, before.harmful.0, &now.harmful);
    }

    fn count_damage(&mut self) {
        // Each retry finds the same damage again, so only a repair in between makes it a new one.
        if self.damaged_after.replace(self.repairs) != Some(self.repairs) {
            self.damages = self.damages.saturating_add(1);
        }
    }

    fn count_repair(&mut self, why_withheld: Option<String>, is_ordered: bool) {
        self.repairs = self.repairs.saturating_add(1);
        if is_ordered {
            // An operator has dealt with the difference, so the status need not mention it any more.
            self.was_wrong = None;
        } else if why_withheld.is_some() {
            self.was_wrong = why_withheld;
        }
    }
}
