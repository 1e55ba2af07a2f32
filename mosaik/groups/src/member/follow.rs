//! Lets an observer, a node outside the membership, copy the committed log of any member.
//!
//! The observer sends its last applied log id. If the next entries were purged, the source first
//! sends a snapshot. The source then streams entries as it applies them. Following does not affect
//! the membership. If the source goes away or is not online, the observer picks the next source.
//!
//! The observer stores the entries in its own log. To become a member, the observer starts Raft on
//! that log, so no entry is sent twice.

use std::{
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::FutureExt as _;
use mosaik_base::{
    id::{MemberId, PeerId},
    rt::{self, Instant, watch},
    wire,
};
use mosaik_net::transport::{CloseCode, Halves, Link, LinkError};
use serde::{Deserialize, Serialize};
use tokio::task::coop::{consume_budget, unconstrained};
use tracing::debug;

use super::{local_member::LocalMember, replica::Replica};
use crate::{
    client::local_group::LocalGroup,
    common::{
        error::Unavailable,
        status::{GroupStatus, Phase},
    },
    message::peer::{GroupHeader, Kind},
    proto::{
        compaction::{Compaction, Limits, STEP_PAUSE},
        health::Fault,
        log_id::LogId,
    },
    raft::{Contradiction, RaftMachine, can_share_log},
    snapshot::{
        chunks::{self, ReceiveError},
        format::Header as SnapshotHeader,
        store::SnapshotStore,
        transfers::Transfer,
    },
    storage::{GroupLog, READ_BYTES, Record, WriteError, purged_terms},
};

/// The keep-alive interval on an idle stream.
const TICK: Duration = Duration::from_secs(1);
/// How late a keep-alive may be, besides two round trips, before the observer picks the next source.
const LATE: Duration = Duration::from_millis(400);
/// How long a source may send no byte of a frame that has begun to arrive.
const SILENCE: Duration = Duration::from_secs(4);
/// How long an observer stays with a source that is not online.
const PATIENCE: Duration = Duration::from_millis(250);
/// The patience after all sources were tried, and none was online.
const LONG_PATIENCE: Duration = Duration::from_secs(2);
/// How long an observer may take to receive or to apply one frame, and still be online.
const STALLED: Duration = Duration::from_millis(1250);
/// How long frames may wait for an observer without a break, before the observer is offline.
const BEHIND: Duration = Duration::from_secs(5);
/// The delay before trying another source, with ±50% jitter.
const RETRY: Duration = Duration::from_millis(100);

/// A message from the source to an observer.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Frame {
    /// The snapshot's [`chunks`] follow.
    Snapshot(SnapshotHeader),
    /// Entries that are committed.
    Entries(Vec<Record>),
    /// The sender's view of the group. Also serves as a keep-alive.
    State {
        /// `None` while the sender is not online.
        leader: Option<MemberId>,
        /// The sender's applied index.
        applied: Option<u64>,
        /// Set if the sender lacks a quorum.
        lacks: Option<MissingQuorum>,
    },
    /// The sender has committed this entry, which contradicts the observer's last entry. Ends the
    /// stream.
    Contradicts(LogId),
}

/// Describes a missing quorum from one member's point of view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MissingQuorum {
    /// The number of connected voters.
    pub(crate) have: usize,
    /// The number of voters in a quorum.
    pub(crate) need: usize,
    /// The voters that are not connected.
    pub(crate) missing: Vec<PeerId>,
}

impl MissingQuorum {
    fn of(status: &GroupStatus) -> Option<Self> {
        match status.unavailable.clone()? {
            Unavailable::NoQuorum {
                have,
                need,
                missing,
            } => Some(Self {
                have,
                need,
                missing,
            }),
            _ => None,
        }
    }
}

impl From<MissingQuorum> for Unavailable {
    fn from(no_quorum: MissingQuorum) -> Self {
        Self::NoQuorum {
            have: no_quorum.have,
            need: no_quorum.need,
            missing: no_quorum.missing,
        }
    }
}

/// An observer's view of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FollowStatus {
    /// The member being followed.
    pub(crate) source: Option<MemberId>,
    pub(crate) leader: Option<MemberId>,
    /// The last leader that the source has named. Calls still go there while the source is not online.
    pub(crate) last_leader: Option<MemberId>,
    /// The source's applied index.
    pub(crate) applied: Option<u64>,
    /// Set if the source lacks a quorum.
    pub(crate) no_quorum: Option<MissingQuorum>,
    /// Why the state does not advance, although the source may have a quorum.
    pub(crate) trouble: Option<Fault>,
    /// Set if the group has lost entries that this observer has applied. The observer has then stopped.
    pub(crate) contradiction: Option<Contradiction>,
}

impl FollowStatus {
    /// Takes the view of a source. Returns whether the status has changed.
    fn update(
        &mut self,
        source: MemberId,
        leader: Option<MemberId>,
        applied: Option<u64>,
        no_quorum: Option<MissingQuorum>,
    ) -> bool {
        let before = self.clone();
        self.last_leader = leader.or(self.last_leader).filter(|_| no_quorum.is_none());
        self.source = Some(source);
        self.leader = leader;
        self.applied = applied;
        self.no_quorum = no_quorum;
        *self != before
    }
}

/// Sends the committed entries after `applied` to an observer, until the stream breaks.
pub(crate) async fn serve(
    shared: &LocalGroup,
    replica: &Arc<Replica>,
    observer: MemberId,
    applied: Option<LogId>,
    mut halves: Halves,
) -> Result<(), LinkError> {
    let Some(node) = replica.node() else {
        halves.0.reset(CloseCode::NotFound);
        return Ok(());
    };
    let mut link = Link::<Frame, ()>::resume(halves, wire::MAX_FRAME);
    let mut facts = node.watch_facts();
    // The members of a superseded charter still answer calls, with an error.
    let offers = |group: &GroupStatus| {
        let is_serving = group.online || group.phase == Phase::Superseded;
        (
            group.leader.filter(|_| is_serving),
            MissingQuorum::of(group),
        )
    };
    let mut group = shared.status().subscribe();
    let mut next = applied.map_or(0, |applied| applied.index + 1);
    // The observer's last entry, until this member has applied as far.
    let mut unverified = applied;
    loop {
        let seen = replica.progress().get();
        if let Some((theirs, seen)) = unverified.zip(seen) {
            match entry_to_compare(replica, theirs, seen).await? {
                Some(ours) if !can_share_log(ours, theirs) => {
                    let committed = node.status().borrow().committed;
                    return refuse(link, ours, committed.max(Some(ours)) > Some(theirs)).await;
                }
                Some(ours) if ours.index >= theirs.index => unverified = None,
                _ => {}
            }
        }
        let offered = offers(&group.borrow_and_update());
        let state = Frame::State {
            leader: offered.0,
            applied: replica.progress().get(),
            lacks: offered.1.clone(),
        };
        link.tx.send(&state).await?;
        // Stream applied entries until the next `State` frame is due.
        loop {
            // The log after a snapshot stays until the observer has caught up.
            let mut transfer = None;
            while unverified.is_none() && replica.progress().get().is_some_and(|done| done >= next)
            {
                next = send_some(replica, observer, &mut link, next, &mut transfer).await?;
            }
            if let Some(transfer) = transfer {
                transfer.complete();
            }
            let wanted = unverified.map_or(next, |_| seen.map_or(0, |seen| seen + 1));
            let more = tokio::select! {
                biased;
                () = replica.progress().wait_for(wanted) => unverified.is_none(),
                // An error also means that Raft has stopped.
                _ = facts.wait_for(|facts| facts.stopped.is_some()) => return Ok(()),
                Ok(_) = group.wait_for(|group| offers(group) != offered) => false,
                () = rt::sleep(TICK) => false,
            };
            if !more {
                break;
            }
        }
    }
}

/// Returns the entry that tells best whether an observer's last entry belongs to the local log, which is applied through `seen`.
async fn entry_to_compare(
    replica: &Replica,
    theirs: LogId,
    seen: u64,
) -> Result<Option<LogId>, LinkError> {
    let index = theirs.index.min(seen);
    let records = replica.log().read(index..index + 1, 1).await;
    if let Some(record) = records.map_err(|error| broken(&error))?.first() {
        return Ok(Some(record.id));
    }
    let mut starts = purged_terms::read(replica.log(), replica.charter_id()).into_iter();
    let contradiction = starts.find(|start| !can_share_log(*start, theirs));
    Ok(contradiction.or(replica.log().ends().0))
}

/// Ends the stream to an observer of another history. The history with the later term continues, so
/// the observer is notified only if that is the local history.
async fn refuse(mut link: Link<Frame, ()>, ours: LogId, is_later: bool) -> Result<(), LinkError> {
    if is_later {
        link.tx.send(&Frame::Contradicts(ours)).await?;
    }
    link.tx.finish().await
}

fn broken(error: &dyn std::fmt::Display) -> LinkError {
    debug!(%error, "an observer cannot be served");
    LinkError::Stream(CloseCode::NotFound)
}

/// Sends entries starting at `next`, or a snapshot if they were purged. Returns the next index to
/// send.
async fn send_some(
    replica: &Replica,
    observer: MemberId,
    link: &mut Link<Frame, ()>,
    next: u64,
    transfer: &mut Option<Transfer>,
) -> Result<u64, LinkError> {
    let end = replica.progress().get().map_or(0, |done| done + 1);
    // A purged entry needs no read, which would start again at each step of a purge.
    let is_purged = next < LogId::next_index(replica.log().ends().0);
    let wanted = if is_purged { next..next } else { next..end };
    let records = replica.log().read(wanted, READ_BYTES).await;
    let records = records.map_err(|error| broken(&error))?;
    if let (Some(first), Some(last)) = (records.first(), records.last())
        && first.id.index == next
    {
        let after = last.id.index + 1;
        link.tx.send(&Frame::Entries(records)).await?;
        return Ok(after);
    }
    let snapshot = replica.store().current();
    let snapshot = snapshot.filter(|snapshot| snapshot.header().last.index >= next);
    let snapshot = snapshot.ok_or_else(|| broken(&"no snapshot has the purged entries"))?;
    if snapshot.is_damaged() {
        replica.store().report_damage();
        return Err(broken(&"the snapshot is being replaced"));
    }
    let header = snapshot.header().clone();
    let after = header.last.index + 1;
    *transfer = Some(replica.store().transfers().send(observer, &header));
    link.tx.send(&Frame::Snapshot(header)).await?;
    chunks::send(replica.store(), &snapshot, 0, &mut link.tx).await?;
    Ok(after)
}

/// Follows any member that announces the charter, until the future is dropped or the state machine
/// has a fatal error.
pub(crate) async fn run(
    local_member: Arc<LocalMember>,
    replica: Arc<Replica>,
    mut machine: RaftMachine,
    reported: watch::Sender<FollowStatus>,
) {
    // A repaired observer starts from the snapshot of a peer, and a retired member from its own log.
    if replica.store().current().is_some() || replica.log().committed().is_some() {
        let end = LogId::next_index(replica.log().committed());
        if let Err(error) = Box::pin(machine.replay(end)).await {
            // The machine status or the storage holds the reason.
            return debug!(%error, "cannot replay the followed log");
        }
    }
    let mut turn = usize::try_from(rt::random_u64() >> 33).unwrap_or(0);
    // The number of sources in a row that were never online.
    let mut failures = 0;
    let mut compaction = Compaction::new(Limits::default());
    loop {
        let sources = local_member.with_roster(|roster| roster.announcers(replica.charter_id()));
        turn += 1;
        if let Some(source) = sources.get(turn % sources.len().max(1)).copied() {
            let follower = Follower {
                replica: &replica,
                machine: &mut machine,
                compaction: &mut compaction,
                next_step: rt::now(),
            };
            let mut stay = Stay {
                source,
                patience: if failures < sources.len() {
                    PATIENCE
                } else {
                    LONG_PATIENCE
                },
                was_online: false,
                until: None,
                busy_since: None,
            };
            let followed = follow(&local_member, follower, &mut stay, &reported).await;
            failures = if stay.was_online { 0 } else { failures + 1 };
            match followed {
                // The status keeps the reason why the last source was not online.
                Ok(()) => continue,
                Err(FollowError::Link(error)) => {
                    debug!(%error, source = %source, "stopped following")
                }
                // The machine status holds the reason.
                Err(FollowError::Halted) => return,
                Err(FollowError::Contradicted(found)) => {
                    reported.send_replace(FollowStatus {
                        contradiction: Some(found),
                        ..FollowStatus::default()
                    });
                    // The driver would miss the status if the sender were dropped.
                    return std::future::pending().await;
                }
                Err(FollowError::Io(error)) => debug!(%error, "cannot store the followed log"),
            }
            reported.send_replace(FollowStatus::default());
        }
        rt::sleep(rt::jitter(RETRY)).await;
    }
}

#[derive(Debug)]
enum FollowError {
    Link(LinkError),
    Halted,
    Contradicted(Contradiction),
    Io(io::Error),
}

impl From<io::Error> for FollowError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<LinkError> for FollowError {
    fn from(error: LinkError) -> Self {
        Self::Link(error)
    }
}

struct Follower<'a> {
    replica: &'a Replica,
    machine: &'a mut RaftMachine,
    compaction: &'a mut Compaction,
    /// The earliest time for the next step of a purge.
    next_step: Instant,
}

/// An observer's time with one source.
struct Stay {
    source: MemberId,
    /// How long the source may be offline.
    patience: Duration,
    was_online: bool,
    /// The end of the patience, while the source is not online.
    until: Option<Instant>,
    /// Since when the next frame has always been waiting.
    busy_since: Option<Instant>,
}

impl Stay {
    fn note(&mut self, is_online: bool) {
        if is_online {
            (self.was_online, self.patience) = (true, PATIENCE);
        }
        let until = self.until.unwrap_or(rt::now() + self.patience);
        self.until = (!is_online).then_some(until);
    }

    /// Receives the next frame. Fails if no byte arrives for the time `quiet`.
    async fn next_frame(
        &mut self,
        link: &mut Link<(), Frame>,
        quiet: Duration,
        reported: &watch::Sender<FollowStatus>,
    ) -> Result<Frame, LinkError> {
        consume_budget().await;
        let waiting = unconstrained(link.rx.recv()).now_or_never();
        self.busy_since = waiting
            .is_some()
            .then(|| self.busy_since.unwrap_or_else(rt::now));
        let is_behind = self
            .busy_since
            .is_some_and(|since| since.elapsed() > BEHIND);
        set_trouble(reported, is_behind.then_some(Fault::Behind));
        let frame = match waiting {
            Some(frame) => Ok(frame),
            None => rt::timeout(quiet, link.rx.recv()).await,
        };
        match frame {
            Ok(frame) => frame?.ok_or(LinkError::Truncated),
            Err(_) if link.rx.is_within_frame() => {
                set_trouble(reported, Some(Fault::Behind));
                link.rx.wait_for_frame(SILENCE, || ()).await?;
                link.rx.answer().await
            }
            Err(_) => Err(LinkError::TIMED_OUT),
        }
    }
}

/// Follows one source. Returns `Ok` if the source is not online, and there is another source.
async fn follow(
    local_member: &LocalMember,
    mut follower: Follower<'_>,
    stay: &mut Stay,
    reported: &watch::Sender<FollowStatus>,
) -> Result<(), FollowError> {
    let source = stay.source;
    let charter_id = follower.replica.charter_id();
    watched(follower.copy_if_behind(source), reported).await?;
    let header = GroupHeader {
        group: local_member.group(),
        charter_id,
        from: follower.replica.me(),
        to: source,
        kind: Kind::Follow {
            applied: follower.machine.last(),
        },
    };
    let session = local_member.peer_session(&source);
    let rtt = session.and_then(|session| session.conn.connection.rtt());
    let quiet = TICK + LATE + rtt.unwrap_or_default() * 2;
    let halves = rt::timeout(quiet, local_member.open(header)).await;
    let halves = halves.map_err(|_| LinkError::Truncated)??;
    let mut link = Link::<(), Frame>::resume(halves, wire::MAX_FRAME);
    loop {
        let has_others = || {
            local_member
                .with_roster(|roster| roster.announcers(charter_id))
                .len()
                > 1
        };
        let leaves = stay.until.filter(|_| has_others());
        let frame = async {
            tokio::select! {
                biased;
                frame = stay.next_frame(&mut link, quiet, reported) => frame.map(Some),
                () = rt::sleep_until(leaves.unwrap_or_else(rt::now)), if leaves.is_some() => Ok(None),
            }
        };
        let Some(frame) = follower.purge_until(frame, reported).await? else {
            return Ok(());
        };
        match frame {
            Frame::State {
                leader,
                applied,
                lacks: no_quorum,
            } => {
                if let Some(applied) = applied {
                    follower.replica.progress().report_committed(applied);
                }
                stay.note(leader.is_some() && no_quorum.is_none());
                reported
                    .send_if_modified(|status| status.update(source, leader, applied, no_quorum));
                let purged = follower.replica.log().ends().0.map(|last| last.index);
                let has_expired = *follower.replica.store().expired().borrow() > purged;
                if follower.machine.owes_checkpoint() || has_expired {
                    watched(follower.compact(), reported).await?;
                }
            }
            Frame::Entries(records) => {
                watched(follower.apply_records(records), reported).await?;
                watched(follower.copy_if_behind(source), reported).await?;
            }
            Frame::Snapshot(header) => {
                let has_moved = AtomicBool::new(false);
                let installed = follower.snapshot(&mut link, header, &has_moved);
                watched_transfer(installed, &has_moved, reported).await?
            }
            Frame::Contradicts(theirs)
                if let Some(ours) = follower.machine.last()
                    && !can_share_log(ours, theirs) =>
            {
                let by = source;
                return Err(FollowError::Contradicted(Contradiction {
                    by,
                    ours,
                    theirs,
                }));
            }
            Frame::Contradicts(_) => {
                return Err(LinkError::Stream(CloseCode::Malformed).into());
            }
        }
    }
}

/// Awaits `work`. If that takes long, the observer is offline until it asks for the next frame.
async fn watched<T>(work: impl Future<Output = T>, reported: &watch::Sender<FollowStatus>) -> T {
    watched_transfer(work, &AtomicBool::new(false), reported).await
}

/// Like [`watched`], for work that sets `has_moved` whenever bytes arrive. While they do, the observer only lags.
async fn watched_transfer<T>(
    work: impl Future<Output = T>,
    has_moved: &AtomicBool,
    reported: &watch::Sender<FollowStatus>,
) -> T {
    let mut work = Box::pin(work);
    loop {
        if let Ok(done) = rt::timeout(STALLED, &mut work).await {
            return done;
        }
        let fault = match has_moved.swap(false, Relaxed) {
            true => Fault::Behind,
            false => Fault::Stalled,
        };
        set_trouble(reported, Some(fault));
    }
}

fn set_trouble(reported: &watch::Sender<FollowStatus>, why: Option<Fault>) {
    reported.send_if_modified(|status| std::mem::replace(&mut status.trouble, why) != why);
}

impl Follower<'_> {
    /// Replaces the state and the whole log with the source's snapshot, if the replica has failed a seal.
    async fn copy_if_behind(&mut self, source: MemberId) -> Result<(), FollowError> {
        let comparison = self.replica.comparison();
        let Some(behind) = comparison.recorder().standing().behind else {
            return Ok(());
        };
        if behind.is_wrong() {
            // The driver restarts this replica from a peer's snapshot.
            return std::future::pending().await;
        }
        comparison.raise(&behind).await;
        let stored = self.replica.log().ends().1.map_or(0, |last| last.index);
        let copy = comparison.fetch(source, behind.index.max(stored)).await?;
        Ok(self.machine.install(copy).await?)
    }

    async fn apply_records(&mut self, mut records: Vec<Record>) -> Result<(), FollowError> {
        let next = LogId::next_index(self.machine.last());
        // A copy may have overtaken the stream.
        records.retain(|record| record.id.index >= next);
        let indices = records.iter().map(|record| record.id.index);
        let Some(last) = records.last().map(|record| record.id) else {
            return Ok(());
        };
        if !indices.eq((next..).take(records.len())) {
            return Err(LinkError::Stream(CloseCode::Malformed).into());
        }
        // The entries are already committed, so there is no need to wait for the local write.
        let done = |written: Result<(), WriteError>| {
            if let Err(error) = written {
                debug!(%error, "cannot write the entries from the source");
            }
        };
        let log = self.replica.log();
        let appended = log.append(records.clone(), done).await;
        appended.map_err(io::Error::other)?;
        let noted = log.save_committed(last).await;
        noted.map_err(io::Error::other)?;
        let followed = self.machine.follow(&records).await;
        followed.map_err(|_| FollowError::Halted)?;
        Ok(self.compact().await?)
    }

    async fn compact(&mut self) -> io::Result<()> {
        if self.compaction.has_steps_left() && rt::now() < self.next_step {
            return Ok(());
        }
        let replica = self.replica;
        compact(
            replica.log(),
            replica.store(),
            self.machine,
            self.compaction,
        )
        .await?;
        self.next_step = rt::now() + STEP_PAUSE;
        Ok(())
    }

    /// Awaits `frame`, and meanwhile takes the steps that are left of a purge.
    async fn purge_until(
        &mut self,
        frame: impl Future<Output = Result<Option<Frame>, LinkError>>,
        reported: &watch::Sender<FollowStatus>,
    ) -> Result<Option<Frame>, FollowError> {
        let mut frame = pin!(frame);
        loop {
            let can_step = self.compaction.has_steps_left() && self.machine.allows_snapshot();
            tokio::select! {
                biased;
                frame = &mut frame => return Ok(frame?),
                () = rt::sleep_until(self.next_step), if can_step => {}
            }
            watched(self.compact(), reported).await?;
        }
    }

    async fn snapshot(
        &mut self,
        link: &mut Link<(), Frame>,
        header: SnapshotHeader,
        has_moved: &AtomicBool,
    ) -> Result<(), FollowError> {
        let replica = self.replica;
        let sound =
            header.group == replica.log().group() && header.charter_id == replica.charter_id();
        if !sound {
            return Err(LinkError::Stream(CloseCode::Malformed).into());
        }
        let numbers = 0..header.chunks;
        let mut receiving = replica.store().receive(header).await?;
        // An observer has other sources, so it gives up on a silent one sooner than a follower does.
        let received =
            chunks::receive(&mut receiving, numbers, &mut link.rx, SILENCE, has_moved).await;
        received.map_err(|error| match error {
            ReceiveError::Link(error) => FollowError::Link(error),
            ReceiveError::Store(error) => FollowError::Io(error),
        })?;
        let snapshot = receiving.finish().await?;
        Ok(self.machine.install(snapshot).await?)
    }
}

/// Takes a snapshot and purges entries once the log exceeds its limits.
async fn compact(
    log: &GroupLog,
    store: &SnapshotStore,
    machine: &mut RaftMachine,
    compaction: &mut Compaction,
) -> io::Result<()> {
    if !machine.allows_snapshot() {
        return Ok(());
    }
    compaction.drop_through(machine.unrepeatable());
    compaction.expire_through(*store.expired().borrow());
    compaction.set_size_limit(machine.size_limit());
    compaction.set_stored(store.bytes_on_disk());
    let covered = || LogId::next_index(store.last());
    let before = covered();
    let applied = LogId::next_index(machine.last());
    if log.sizes(|log| compaction.snapshot(log, before, applied)) || machine.owes_checkpoint() {
        machine.checkpoint().await?;
    }
    // Only entries that the stored snapshot covers are purged, so a restart does not need them.
    let after = covered();
    let Some(upto) = log.sizes(|log| compaction.purge(log, after)) else {
        return Ok(());
    };
    let record = log
        .read(upto..upto + 1, 1)
        .await
        .map_err(io::Error::other)?;
    if let Some(record) = record.first() {
        purged_terms::remember(log, store.charter_id(), upto).await;
        log.purge(record.id).await.map_err(io::Error::other)?;
    }
    Ok(())
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("groups/frame to an observer": Frame);

#[cfg(test)]
mod tests {
    use mosaik_base::{id::GroupId, rt::Tasks};

    use super::*;
    use crate::{
        machine::{Machine, fixtures::Nothing},
        proto::{compaction::Length, founding::charter::CharterId},
        storage::{Kind as RecordKind, Storage},
    };

    /// A few large entries trigger compaction, just as many small entries do.
    #[tokio::test]
    async fn follower_log_is_bounded_by_bytes() {
        let mib = 1024 * 1024;
        let length = |bytes| Length {
            entries: 50_000,
            bytes,
        };
        let mut compaction = Compaction::new(Limits {
            every: length(4 * mib),
            keep: length(mib),
        });
        let group = GroupId::from_name("g");
        let charter_id = CharterId::from_bytes([1; 16]);
        let storage = Storage::volatile(&Tasks::new(tracing::Span::none()));
        let log = storage.open_group(group).await.unwrap();
        let store = SnapshotStore::memory(group, charter_id);
        let machine = Machine::plain::<Nothing>();
        let machine = RaftMachine::new(
            machine,
            store.clone(),
            log.clone(),
            Arc::default(),
            Default::default(),
        );
        let (mut machine, _) = machine.unwrap();
        let mut snapshots = 0;
        for index in 0..100 {
            let record = Record {
                id: LogId { term: 1, index },
                kind: RecordKind::Blank,
                payload: vec![0; 256 * 1024].into(),
            };
            log.append(vec![record.clone()], |done| done.unwrap())
                .await
                .unwrap();
            machine.follow(&[record]).await.unwrap();
            let before = store.last();
            compact(&log, &store, &mut machine, &mut compaction)
                .await
                .unwrap();
            let after = store.last();
            snapshots += u32::from(before != after);
            let held = log.sizes(|log| log.bytes(0..u64::MAX));
            assert!(held <= 5 * mib + 256 * 1024, "{held} bytes at {index}");
        }
        assert_eq!(snapshots, 6);
        assert!(log.ends().0.is_some_and(|purged| purged.index > 80));
    }
}
