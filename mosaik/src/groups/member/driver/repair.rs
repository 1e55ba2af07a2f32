//! Replaces a state that is odd or damaged with a peer's snapshot. The member keeps its log, its
//! incarnation and its vote.
//!
//! Raft runs while the snapshot arrives, unless the local snapshot is damaged. The replica then restarts
//! from the new snapshot, and is compared again.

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
use tracing::{info, warn};

use super::{
    host::Host,
    parts::DriverExit,
    running::{Request, header},
};
use crate::{
    groups::{
        common::{error::Unavailable, note::Note, status::GroupStatus},
        member::{
            comparison::{Finding, RepairOrder, forget_past},
            local_member::PeerSession,
            snapshot_copy,
        },
        message::peer::Kind,
        proto::founding::charter::{Charter, CharterId},
        snapshot::{format::Snapshot, store::SnapshotStore},
        storage::{LogId, OpenError},
    },
    id::MemberId,
    rt::{self, Instant, watch},
    status::suggest,
};

/// The first and the longest pause between two attempts.
const BACKOFF: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(60)];
/// The longest pause while the snapshot is damaged, because the member cannot vote meanwhile.
const MAX_DAMAGED_PAUSE: Duration = Duration::from_secs(2);
/// How long a leader tries to hand over before it restarts its replica.
const HAND_OVER: Duration = Duration::from_secs(2);
/// Maximum number of states that automatic repairs save in one run. A bad build would fill the disk.
const MAX_SAVED: u32 = 3;

type Fetched = Result<(SnapshotStore, Snapshot), String>;

/// The driver's state for comparisons and repairs.
#[derive(Default)]
pub(super) struct Repair {
    /// Watches the comparison of the running replica.
    findings: Option<watch::Receiver<Finding>>,
    finding: Finding,
    /// The number of alarms of all replicas, and the text of the last alarm.
    alarms: (u32, String),
    /// Like `alarms`, without the alarms that a missed switch has caused.
    harmful: (u32, String),
    /// The number of snapshots that a start has found damaged.
    damages: u32,
    /// The number of repairs before the latest damage. Each retry finds that damage again.
    damaged_after: Option<u32>,
    /// The number of repairs.
    repairs: u32,
    /// Set once a majority has outvoted this member. Holds the reason.
    outvoted: Option<String>,
    /// The charter whose snapshot is damaged, and the error.
    damaged: Option<(Charter, String)>,
    order: Option<RepairOrder>,
    fetch: Option<BoxFuture<'static, Fetched>>,
    /// A snapshot that has arrived, and when.
    fetched: Option<(Fetched, Instant)>,
    /// The earliest time of the next attempt, and the pause before that time.
    next: Option<(Instant, Duration)>,
    attempts: usize,
    /// The number of finished repairs that have saved a state.
    saved: u32,
    /// Whether an attempt of the current repair has saved the state.
    has_saved: Arc<AtomicBool>,
    failure: Option<String>,
    /// Whether the next replica starts from a peer's snapshot, while readers still see the old state.
    is_replacing: bool,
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
        (self.findings, self.finding) = (findings, Finding::default());
        (self.damaged, self.order, self.fetch, self.fetched) = (None, None, None, None);
    }

    /// Waits for a finding, a snapshot or the end of a pause. This method is cancel safe.
    pub(super) async fn news(&mut self) {
        let is_needed = self.is_needed() && self.fetch.is_none();
        let next = self.next.filter(|(at, _)| is_needed && *at > rt::now());
        let fetched = OptionFuture::from(self.fetch.as_mut());
        let found = OptionFuture::from(self.findings.as_mut().map(watch::Receiver::changed));
        let paused = OptionFuture::from(next.map(|(at, _)| rt::sleep_until(at)));
        let fetched = tokio::select! {
            biased;
            Some(fetched) = fetched => fetched,
            Some(Ok(())) = found => return,
            Some(()) = paused => return,
            else => pending().await,
        };
        (self.fetch, self.fetched) = (None, Some((fetched, rt::now())));
    }

    /// Whether the state must be replaced, so that this member should not lead.
    pub(super) fn is_needed(&self) -> bool {
        self.damaged.is_some() || self.order.is_some() || self.finding.sources.is_some()
    }

    /// Whether the member waits for a snapshot of this charter in place of a damaged snapshot.
    pub(super) fn is_damaged(&self, charter_id: CharterId) -> bool {
        let damaged = self.damaged.as_ref();
        damaged.is_some_and(|(charter, _)| charter.charter_id == charter_id)
    }

    /// Whether a peer is out of service.
    pub(super) fn is_out(&self, member: &MemberId) -> bool {
        self.finding.out.contains(member)
    }

    /// Adds the alarms, the repairs and their notes to a status.
    pub(super) fn describe(&self, status: &mut GroupStatus) {
        (status.differences, status.repairs) = (self.alarms.clone(), self.repairs);
        status.harmful_differences = self.harmful.clone();
        status.was_outvoted =
            self.harmful.0 > 0 && (self.outvoted.is_some() || self.finding.sources.is_some());
        status.damaged_snapshots = self.damages;
        status.open_difference = self.finding.open_difference.clone();
        let (notes, outvoted) = (&mut status.membership_notes, self.outvoted.iter());
        notes.extend(
            outvoted.map(|why| Note::Repaired.encode(&format!(", after this alarm: {why}"))),
        );
        notes.extend_from_slice(&self.finding.notes);
        let failure = self.failure.iter().filter(|_| self.is_needed());
        notes.extend(failure.map(|why| format!("the repair waits: {why}")));
    }

    fn pause(&mut self) {
        let [first, longest] = BACKOFF;
        let longest = match self.damaged {
            Some(_) => MAX_DAMAGED_PAUSE,
            None => longest,
        };
        let recent = self.next.filter(|(at, _)| at.elapsed() < BACKOFF[1]);
        let pause = recent.map_or(first, |(_, pause)| (pause * 2).min(longest));
        self.next = Some((rt::now() + pause, pause));
    }

    fn fail(&mut self, why: String) {
        if let Some(order) = self.order.take() {
            // The operator may have given up.
            drop(order.done.send(Err(why.clone())));
        }
        if self.failure.as_ref() != Some(&why) {
            warn!(%why, "this member cannot be repaired yet");
        }
        self.failure = Some(why);
    }

    /// Returns whether the replica that starts now replaces a state that readers still see.
    pub(super) fn take_replacing(&mut self) -> bool {
        std::mem::take(&mut self.is_replacing)
    }

    /// Records that no replica can start until a peer has sent its snapshot.
    pub(super) fn on_damaged_snapshot(&mut self, charter: Charter, error: &OpenError) {
        if self.attempts == 0 {
            warn!(%error, "the snapshot is damaged, so this member fetches one from a peer");
        }
        if self.damaged_after.replace(self.repairs) != Some(self.repairs) {
            self.damages = self.damages.saturating_add(1);
        }
        self.damaged = Some((charter, error.to_string()));
    }

    /// Why the replica answers nothing until it is repaired.
    pub(super) fn why_withheld(&self, host: &Host) -> Option<Unavailable> {
        if let (Some((_, why)), Some(dir)) = (&self.damaged, &host.parts().dir) {
            return Some(Unavailable::Storage {
                dir: dir.clone(),
                why: format!("{why}; this member waits for the snapshot of a peer"),
            });
        }
        let withheld = self.finding.withheld.clone();
        withheld.map(Unavailable::Differs)
    }

    /// Reads the comparison's finding. Returns whether a repair is needed.
    pub(super) fn update(&mut self, host: &mut Host, has_new_peers: bool) -> bool {
        self.read_finding(host, has_new_peers);
        if !self.is_needed() {
            (self.fetch, self.fetched) = (None, None);
        }
        self.is_needed()
    }

    /// Advances a repair that is needed.
    pub(super) fn advance(&mut self, host: &Host) -> Option<RepairRequest> {
        let is_early = |(_, at): &(Fetched, Instant)| at.elapsed() < HAND_OVER;
        if self.fetched.as_ref().is_some_and(is_early) && host.leads() {
            return None;
        }
        match self.fetched.take() {
            Some((Ok((store, snapshot)), _)) => return self.replace(host, store, snapshot),
            Some((Err(why), _)) => self.fail(why),
            None => {}
        }
        let is_due = self.next.is_none_or(|(at, _)| at <= rt::now());
        if self.fetch.is_some() || !is_due && self.order.is_none() {
            return None;
        }
        self.attempts += 1;
        if let Some((charter_id, source)) = self.source(host) {
            self.pause();
            self.fetch = Some(self.fetch(host, charter_id, source));
            return None;
        }
        let repair = suggest("group repair --from PEER {}", &[host.shared().name()]);
        let why =
            format!("no member with the right state is connected; start one, or see {repair}");
        self.fail(why);
        self.next = Some((rt::now() + MAX_DAMAGED_PAUSE, BACKOFF[0]));
        let (charter, _) = self.damaged.clone()?;
        Some(RepairRequest::Reopen(charter))
    }

    /// Passes the peers to the comparison, and takes its finding.
    fn read_finding(&mut self, host: &mut Host, has_new_peers: bool) {
        let (member, me) = (host.member().clone(), host.me());
        let membership = host.membership();
        let is_online = host.is_online();
        let Some(running) = host.running_mut() else {
            return;
        };
        let comparison = running.replica().comparison().clone();
        let is_new = comparison.set_status(membership.as_ref(), is_online);
        if has_new_peers || is_new {
            let votes = |member: &MemberId| membership.as_ref().is_some_and(|it| it.votes(member));
            let mut peers = member.peer_sessions();
            peers.retain(|session| votes(&me) || votes(&session.member));
            running.inform(&member, peers);
        }
        if let Some(findings) = &mut self.findings {
            let finding = findings.borrow_and_update().clone();
            let new = finding.alarms.0.saturating_sub(self.finding.alarms.0);
            if new > 0 {
                let count = self.alarms.0.saturating_add(new);
                self.alarms = (count, finding.alarms.1.clone());
                let missed = finding
                    .missed_switches
                    .saturating_sub(self.finding.missed_switches);
                if new > missed {
                    let count = self.harmful.0.saturating_add(new - missed);
                    self.harmful = (count, finding.alarms.1.clone());
                }
            }
            self.finding = finding;
        }
        if self.order.is_none() {
            self.order = comparison.next_order();
            if self.order.is_some() {
                (self.fetch, self.fetched) = (None, None);
            }
        }
    }

    /// Chooses the member to copy from. Attempts take the candidates in turn.
    fn source(&self, host: &Host) -> Option<(CharterId, PeerSession)> {
        let charter = match &self.damaged {
            Some((charter, _)) => charter,
            None => host.running()?.charter(),
        };
        let mut sessions = host.member().peer_sessions();
        sessions.retain(|session| match (&self.order, &self.finding.sources) {
            (Some(order), _) => session.member.peer == order.request,
            (None, Some(sources)) => sources.contains(&session.member),
            (None, None) => session.announces() == Some(charter.charter_id),
        });
        let place = self.attempts.checked_rem(sessions.len())?;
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
        let applied = replica.map(|it| it.comparison().recorder().position());
        let purged = host.log().ends().0.map(|purged| purged.index);
        let least = applied.and_then(|it| it.index).max(purged).unwrap_or(0);
        let kind = Kind::Snapshot { least };
        let header = header(host.member(), id, source.member, kind);
        let (is_ordered, has_saved) = (self.order.is_some(), self.has_saved.clone());
        let saves = is_ordered || self.saved < MAX_SAVED && !has_saved.load(Ordering::Relaxed);
        let image = replica.filter(|_| saves).and_then(|it| it.image());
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
                        return Err(format!("its state cannot be saved: {error}"));
                    }
                    // A majority has the right state, so this failure does not hold the repair back.
                    Err(error) => warn!(%error, "cannot save the state before its repair"),
                }
            }
            let fetched = snapshot_copy::fetch(&source.conn.connection, header, &store).await;
            let from = source.member.peer.short();
            let snapshot = fetched.map_err(|error| {
                format!("the snapshot of {from} cannot be fetched or stored: {error}")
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
        let restart = match host.running() {
            Some(running) => {
                let recorder = running.replica().comparison().recorder();
                recorder.change_gates(|gates| gates.is_replaced = true);
                running.restart()
            }
            None => Request::StartRaft(self.damaged.clone()?.0),
        };
        let replacement = Replacement {
            store,
            snapshot,
            order: self.order.take(),
            why: self.finding.withheld.clone(),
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
        let is_installed = LogId::behind(host.log().ends().0) <= last.index + 1;
        if is_installed {
            let is_ordered = new.order.is_some();
            let also = forget_past(host.log(), new.snapshot.header(), is_ordered);
            let also = also.map_err(DriverExit::halted)?;
            let found = new.store.found(host.log(), new.snapshot, also).await;
            found.map_err(DriverExit::storage)?;
            info!(index = last.index, "copied the state of a peer");
            host.replace_snapshots(new.store);
            (self.is_replacing, self.failure) = (new.was_readable, None);
            self.saved += u32::from(self.has_saved.swap(false, Ordering::Relaxed));
            self.repairs = self.repairs.saturating_add(1);
            self.outvoted = new.why.or(self.outvoted.take()).filter(|_| !is_ordered);
        }
        let late = || "its log has moved past the snapshot; try again".to_owned();
        let (order, result) = (new.order, is_installed.then_some(()).ok_or_else(late));
        // The operator may have given up.
        Ok(move || drop(order.map(|order| order.done.send(result))))
    }
}
