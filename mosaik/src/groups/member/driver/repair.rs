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

use futures::{FutureExt as _, future::BoxFuture};
use tracing::{info, warn};

use super::run::{Driver, DriverExit};
use crate::{
    groups::{
        common::{error::Unavailable, status::REPAIRED},
        member::{
            comparison::{Finding, RepairOrder, forget_digests},
            local_member::PeerSession,
            snapshot_copy,
        },
        message::peer::{GroupHeader, Kind},
        proto::{
            founding::charter::{Charter, CharterId},
            membership::Preference,
        },
        snapshot::{format::Snapshot, store::SnapshotStore},
        storage::{LogId, OpenError},
    },
    id::MemberId,
    rt::{self, Instant, watch},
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
    pub(super) alarms: (u32, String),
    /// The number of repairs.
    pub(super) repairs: u32,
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
    pub(super) is_replacing: bool,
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
        let (findings, fetch) = (&mut self.findings, &mut self.fetch);
        let found = async {
            match findings {
                Some(findings) => findings.changed().await,
                None => pending().await,
            }
        };
        let fetched = async {
            match fetch {
                Some(fetch) => fetch.await,
                None => pending().await,
            }
        };
        let paused = async {
            match next {
                Some((at, _)) => rt::sleep_until(at).await,
                None => pending().await,
            }
        };
        let fetched = tokio::select! {
            biased;
            fetched = fetched => fetched,
            Ok(()) = found => return,
            () = paused => return,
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

    /// A peer's wish to lead. A peer that is out of service must not lead.
    pub(super) fn preference(&self, session: &PeerSession) -> Preference {
        match self.is_out(&session.member) {
            true => Preference::Avoid,
            false => session.preference,
        }
    }

    /// Lines for `explain()`.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let outvoted = self
            .outvoted
            .iter()
            .map(|why| format!("{REPAIRED}, after this alarm: {why}"));
        let failure = self.failure.iter().filter(|_| self.is_needed());
        outvoted
            .chain(self.finding.notes.iter().cloned())
            .chain(failure.map(|why| format!("the repair waits: {why}")))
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
}

impl Driver {
    /// Opens the snapshot store. Returns `None` if the snapshot is damaged, and must come from a peer.
    pub(super) async fn open_sound_store(
        &mut self,
        charter: &Charter,
    ) -> Result<Option<SnapshotStore>, DriverExit> {
        let Some(dir) = &self.parts.dir else {
            return self.open_store(charter.charter_id).await.map(Some);
        };
        match SnapshotStore::open(dir, charter.charter_id, &self.log).await {
            Ok(store) => Ok(Some(store)),
            Err(error @ OpenError::Damaged { .. }) => {
                if self.repair.attempts == 0 {
                    warn!(%error, "the snapshot is damaged, so this member fetches one from a peer");
                }
                self.repair.damaged = Some((charter.clone(), error.to_string()));
                Ok(None)
            }
            Err(error) => Err(DriverExit::Halted(error.to_string())),
        }
    }

    /// Why the replica answers nothing until it is repaired.
    pub(super) fn why_withheld(&self) -> Option<Unavailable> {
        if let (Some((_, why)), Some(dir)) = (&self.repair.damaged, &self.parts.dir) {
            return Some(Unavailable::Storage {
                dir: dir.clone(),
                why: format!("{why}; this member waits for the snapshot of a peer"),
            });
        }
        let withheld = self.repair.finding.withheld.clone();
        withheld.map(Unavailable::Differs)
    }

    /// Reads the comparison's finding, and advances a repair.
    pub(super) async fn repair(&mut self) -> Result<(), DriverExit> {
        self.read_finding();
        if !self.repair.is_needed() {
            (self.repair.fetch, self.repair.fetched) = (None, None);
            return Ok(());
        }
        self.wake();
        let is_early = |(_, at): &(Fetched, Instant)| at.elapsed() < HAND_OVER;
        if self.repair.fetched.as_ref().is_some_and(is_early) && self.leads() {
            return Ok(());
        }
        match self.repair.fetched.take() {
            Some((Ok((store, snapshot)), _)) => return self.install(store, snapshot).await,
            Some((Err(why), _)) => self.repair.fail(why),
            None => {}
        }
        let is_due = self.repair.next.is_none_or(|(at, _)| at <= rt::now());
        if self.repair.fetch.is_some() || !is_due && self.repair.order.is_none() {
            return Ok(());
        }
        self.repair.attempts += 1;
        if let Some((charter, source)) = self.source() {
            self.repair.pause();
            self.repair.fetch = Some(self.fetch(&charter, source));
            return Ok(());
        }
        let why =
            "no member with the right state is connected; start one, or see `mosaik group repair`";
        self.repair.fail(why.into());
        self.repair.next = Some((rt::now() + MAX_DAMAGED_PAUSE, BACKOFF[0]));
        match self.repair.damaged.clone() {
            // An operator may have put the file back.
            Some((charter, _)) => self.start_raft(charter, None).await,
            None => Ok(()),
        }
    }

    /// Passes the peers to the comparison, and takes its finding.
    fn read_finding(&mut self) {
        let membership = self.membership();
        let is_online = self.parts.shared.status().borrow().online;
        let Some(running) = &mut self.running else {
            return;
        };
        let (me, comparison) = (
            self.local_member.me(),
            running.replica().comparison().clone(),
        );
        let is_new = comparison.set_status(membership.as_ref(), is_online);
        if self.has_new_peers || is_new {
            let votes = |member: &MemberId| membership.as_ref().is_some_and(|it| it.votes(member));
            let sessions = self.local_member.peer_sessions().into_iter();
            let peers = sessions.filter(|session| votes(&me) || votes(&session.member));
            let charter_id = running.charter().charter_id;
            let peers = peers.map(|session| {
                let header = GroupHeader {
                    group: self.local_member.group(),
                    charter_id,
                    from: me,
                    to: session.member,
                    kind: Kind::Digests,
                };
                (header, session.serial, session.conn.connection.clone())
            });
            running.inform(peers.collect());
        }
        let repair = &mut self.repair;
        if let Some(findings) = &mut repair.findings {
            let finding = findings.borrow_and_update().clone();
            let new = finding.alarms.0.saturating_sub(repair.finding.alarms.0);
            if new > 0 {
                let count = repair.alarms.0.saturating_add(new);
                repair.alarms = (count, finding.alarms.1.clone());
            }
            repair.finding = finding;
        }
        if repair.order.is_none() {
            repair.order = comparison.next_order();
            if repair.order.is_some() {
                (repair.fetch, repair.fetched) = (None, None);
            }
        }
    }

    /// Chooses the member to copy from. Attempts take the candidates in turn.
    fn source(&self) -> Option<(Charter, PeerSession)> {
        let repair = &self.repair;
        let charter = match &repair.damaged {
            Some((charter, _)) => charter,
            None => self.running.as_ref()?.charter(),
        };
        let mut sessions = self.local_member.peer_sessions();
        sessions.retain(|session| match (&repair.order, &repair.finding.sources) {
            (Some(order), _) => session.member.peer == order.from,
            (None, Some(sources)) => sources.contains(&session.member),
            (None, None) => session.announces() == Some(charter.charter_id),
        });
        let place = repair.attempts.checked_rem(sessions.len())?;
        Some((charter.clone(), sessions.swap_remove(place)))
    }

    /// Returns a future that saves the local state as an export, and then fetches the snapshot.
    fn fetch(&mut self, charter: &Charter, source: PeerSession) -> BoxFuture<'static, Fetched> {
        let (group, charter_id) = (self.local_member.group(), charter.charter_id);
        let replica = self.running.as_ref().map(|it| it.replica().clone());
        let applied = replica
            .as_ref()
            .map(|it| it.comparison().recorder().position());
        let purged = self.log.ends().0.map(|purged| purged.index);
        let least = applied.and_then(|it| it.index).max(purged).unwrap_or(0);
        let header = GroupHeader {
            group,
            charter_id,
            from: self.local_member.me(),
            to: source.member,
            kind: Kind::Snapshot { least },
        };
        let (is_ordered, has_saved) = (self.repair.order.is_some(), self.repair.has_saved.clone());
        let saves =
            is_ordered || self.repair.saved < MAX_SAVED && !has_saved.load(Ordering::Relaxed);
        let image = replica.filter(|_| saves).and_then(|it| it.image());
        let saving = image.map(|image| self.parts.save_state(charter_id, image));
        let store = SnapshotStore::fresh(self.parts.dir.as_deref(), group, charter_id);
        async move {
            if let Some(saving) = saving {
                match saving.await {
                    Ok(Some(path)) => {
                        has_saved.store(true, Ordering::Relaxed);
                        warn!(path = %path.display(), "saved the state before its repair");
                    }
                    Ok(None) => {}
                    Err(error) if is_ordered => {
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

    /// Restarts the replica from a peer's snapshot.
    async fn install(
        &mut self,
        store: SnapshotStore,
        snapshot: Snapshot,
    ) -> Result<(), DriverExit> {
        let (charter, follows) = match (&self.running, &self.repair.damaged) {
            (Some(running), _) => (running.charter().clone(), running.raft().is_none()),
            (None, Some((charter, _))) => (charter.clone(), false),
            (None, None) => return Ok(()),
        };
        let (order, why) = (
            self.repair.order.take(),
            self.repair.finding.withheld.clone(),
        );
        let was_readable = self.running.is_some();
        if let Some(running) = &self.running {
            let recorder = running.replica().comparison().recorder();
            recorder.change_gates(|gates| gates.is_replaced = true);
        }
        self.stop_running().await;
        let failed = |error: &dyn std::fmt::Display| DriverExit::Storage(error.to_string());
        let opened = self.parts.storage.open_group(store.group()).await;
        self.log = opened.map_err(|error| failed(&error))?;
        let last = snapshot.header().last;
        // The log must continue the snapshot.
        let is_installed = LogId::behind(self.log.ends().0) <= last.index + 1;
        if is_installed {
            let also = vec![forget_digests(charter.charter_id, order.is_some())];
            let found = store.found(&self.log, snapshot, also).await;
            found.map_err(|error| failed(&error))?;
            info!(index = last.index, "took the state of a peer");
            self.snapshots.replace(store);
            let repair = &mut self.repair;
            (repair.is_replacing, repair.failure) = (was_readable, None);
            repair.saved += u32::from(repair.has_saved.swap(false, Ordering::Relaxed));
            repair.repairs = repair.repairs.saturating_add(1);
            repair.outvoted = why.or(repair.outvoted.take()).filter(|_| order.is_none());
        }
        match follows {
            true => self.follow(charter).await?,
            false => self.start_raft(charter, None).await?,
        }
        if let Some(order) = order {
            let late = || "its log has moved past the snapshot; try again".to_owned();
            // The operator may have given up.
            drop(order.done.send(is_installed.then_some(()).ok_or_else(late)));
        }
        Ok(())
    }
}
