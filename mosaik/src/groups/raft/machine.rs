//! Adapts a group's replica to openraft's state machine traits.

use std::{
    collections::BTreeSet,
    fmt, io,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::{
    OptionalSend, RaftSnapshotBuilder, StoredMembership,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
    type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
};
use tokio::task::coop::consume_budget;

use super::{
    dyn_raft::SnapshotSource,
    types::{self, RaftLogId, Reply, Types},
};
use crate::{
    groups::{
        common::status::{NO_ROOM, TimerPanic},
        machine::{
            Applier, FatalError, ItemReply, Machine, StateImage, Superseded, Unencodable,
            UsedCommands, applied_index,
            local_results::LocalResult,
            recorder::{Gates, Recorder},
            replay,
            timers::TimerStatus,
        },
        proto::membership::Membership,
        snapshot::{
            format::{Header, Snapshot},
            image::Image,
            store::SnapshotStore,
        },
        storage::{GroupLog, LogId, Op, Record, is_full},
    },
    id::MemberId,
    rt::{self, Instant, lock, watch},
};

/// Approximate size limit of one log read: 1 MiB.
const READ_BYTES: usize = 1024 * 1024;
/// Initial and maximum delay before a snapshot is retried on a full disk, with 50% jitter. Each
/// attempt briefly uses up all remaining space.
const DISK_FULL_BACKOFF: rt::Backoff =
    rt::Backoff::new(Duration::from_secs(10), Duration::from_secs(300));
/// Maximum number of entries that are applied before watchers are notified.
const PUBLISH_EVERY: u64 = 256;
/// Maximum number of entries that are applied before they are made visible and answered.
///
/// That step is costly: a collection switches to its other copy, which must catch up first.
const SHOW_EVERY: usize = 16;
/// The same limit for the approximate size of entries and answers: 256 KiB.
const SHOW_BYTES: usize = 256 * 1024;

/// The replica of one group for openraft: its state and its snapshots.
#[derive(Debug)]
pub(crate) struct RaftMachine {
    applier: Applier,
    store: SnapshotStore,
    log: GroupLog,
    applied: Applied,
    unpublished_results: UnpublishedResults,
    /// Whether an entry failed to apply. If so, the state may be inconsistent.
    halted: bool,
}

/// The results of entries that are applied but not yet visible to readers.
#[derive(Default)]
struct UnpublishedResults {
    entries: usize,
    /// Bytes of the entries and of the answers.
    bytes: usize,
    /// Replies to this member's proposals, to be sent once the entries are visible.
    answers: Vec<(ApplyResponder<Types>, Reply)>,
    /// Results for local callers whose commands were forwarded to a leader.
    outcomes: Vec<LocalResult>,
}

impl fmt::Debug for UnpublishedResults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnpublishedResults")
            .field("entries", &self.entries)
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

/// A shared handle for observing a replica's progress.
#[derive(Clone, Debug)]
pub(crate) struct Applied {
    shared: Arc<AppliedInner>,
}

#[derive(Debug)]
struct AppliedInner {
    index: Arc<applied_index::AppliedIndex>,
    recorder: Arc<Recorder>,
    /// The group time that commands last saw, and the local time at which it was published.
    time: Mutex<Option<(u64, Instant)>>,
    progress: watch::Sender<Progress>,
}

/// The published status of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The last entry that was applied.
    pub(crate) applied: Option<LogId>,
    /// The last membership that was applied.
    pub(crate) membership: Option<Arc<Membership>>,
    /// Whether a command was ever applied.
    pub(crate) commands: bool,
    /// The total time during which the group had a leader.
    pub(crate) uptime: Duration,
    pub(crate) open_sessions: usize,
    /// The least epoch of fencing tokens, which the last import has set.
    pub(crate) floor: u64,
    /// Which commands were ever applied.
    pub(crate) used: Arc<UsedCommands>,
    /// The index of the last attempt to switch the schema.
    pub(crate) switched_at: Option<u64>,
    /// See [`Applier::unrepeatable`].
    pub(crate) unrepeatable: Option<u64>,
    pub(crate) timers: TimerStatus,
    /// The number of timers that have panicked, and a description of the latest.
    pub(crate) timer_panics: (u32, TimerPanic),
    /// Set if another charter has replaced this charter.
    pub(crate) superseded: Option<Superseded>,
    /// The reason why a snapshot is delayed, and the consequence. Either the disk is full or the
    /// state cannot be encoded.
    pub(crate) full: Option<String>,
    /// The fatal error that stopped the replica.
    pub(crate) halted: Option<FatalError>,
}

impl Progress {
    /// Whether a leader's entry has been applied, which establishes the charter. The founders write
    /// the first entry in term 0, without a leader.
    pub(crate) fn is_established(&self) -> bool {
        self.applied.is_some_and(|applied| applied.term > 0)
    }

    /// Whether a member is in the last membership that was applied.
    pub(crate) fn lists(&self, member: &MemberId) -> bool {
        let membership = self.membership.as_ref();
        membership.is_some_and(|membership| membership.members().contains(member))
    }
}

impl Applied {
    /// The index of the last entry that was applied.
    #[cfg(test)]
    pub(crate) fn index(&self) -> Option<u64> {
        self.shared.index.get()
    }

    /// Watches the progress. One update may cover several entries, whereas `index`
    /// never lags.
    pub(crate) fn watch(&self) -> watch::Receiver<Progress> {
        self.shared.progress.subscribe()
    }

    pub(crate) fn recorder(&self) -> &Arc<Recorder> {
        &self.shared.recorder
    }

    /// The group time that commands last saw, and the local time at which they had been applied.
    pub(crate) fn time(&self) -> Option<(u64, Instant)> {
        *lock(&self.shared.time)
    }
}

impl RaftMachine {
    /// Creates a replica that restores its state from `store`, and then from the entries of `log`.
    ///
    /// The state is hidden from readers until all entries that the log marks as committed are
    /// applied. A reused machine therefore never appears to go backwards.
    pub(crate) fn new(
        machine: Box<dyn Machine>,
        store: SnapshotStore,
        log: GroupLog,
        index: Arc<applied_index::AppliedIndex>,
    ) -> Result<(Self, Applied), FatalError> {
        let applier = Applier::new(machine, store.charter_id(), log.committed())?;
        Ok(Self::with(applier, store, log, index))
    }

    /// Like `new`, after a peer's snapshot was put into `store`. Readers see the old state until that
    /// snapshot is restored.
    pub(crate) fn replacing(
        machine: Box<dyn Machine>,
        store: SnapshotStore,
        log: GroupLog,
        index: Arc<applied_index::AppliedIndex>,
    ) -> (Self, Applied) {
        let applier = Applier::replacing(machine, store.charter_id(), log.committed());
        Self::with(applier, store, log, index)
    }

    fn with(
        applier: Applier,
        store: SnapshotStore,
        log: GroupLog,
        index: Arc<applied_index::AppliedIndex>,
    ) -> (Self, Applied) {
        index.reset();
        let applied = Applied {
            shared: Arc::new(AppliedInner {
                index,
                recorder: applier.recorder().clone(),
                time: Mutex::new(None),
                progress: watch::Sender::default(),
            }),
        };
        let machine = Self {
            applier,
            store,
            log,
            applied: applied.clone(),
            unpublished_results: UnpublishedResults::default(),
            halted: false,
        };
        (machine, applied)
    }

    async fn apply_entry(&mut self, (entry, responder): EntryResponder<Types>) -> io::Result<()> {
        let record = types::record(entry).map_err(io::Error::other)?;
        let applied = replay::apply(&mut self.applier, &record, &self.store, &self.log).await;
        let items = applied.map_err(|halt| self.halt(halt))?;
        let answered: usize = items.iter().map(ItemReply::len).sum();
        self.unpublished_results.entries += 1;
        self.unpublished_results.bytes += record.payload.len() + answered;
        let moves_on = self.moves_on();
        match responder {
            Some(responder) => {
                let reply = Reply { items, moves_on };
                self.unpublished_results.answers.push((responder, reply));
            }
            None => self.expect(&record, items),
        }
        Ok(())
    }

    /// Whether the charter has ended without a command.
    fn moves_on(&self) -> bool {
        let ended = self.applier.superseded();
        ended.is_some_and(Superseded::moves_on)
    }

    /// Queues results for local callers that await items of an entry proposed by another member.
    ///
    /// Does nothing if the group moves to another charter, because only the proposer's reply
    /// reports the move.
    fn expect(&mut self, record: &Record, items: Vec<ItemReply>) {
        if self.moves_on() {
            return;
        }
        let outcomes = self.applied.shared.index.outcomes();
        let entry = (record.id, &*record.payload);
        let outcomes = outcomes.take(self.store.charter_id(), entry, items);
        self.unpublished_results.outcomes.extend(outcomes);
    }

    async fn apply_all<S>(&mut self, entries: &mut S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut unpublished = 0;
        loop {
            let ready = entries.next().now_or_never();
            if ready.is_none() || unpublished == PUBLISH_EVERY {
                self.publish();
                unpublished = 0;
            }
            let next = match ready {
                Some(next) => next,
                None => entries.next().await,
            };
            let Some(entry) = next else {
                return Ok(());
            };
            self.apply_entry(entry?).await?;
            let UnpublishedResults { entries, bytes, .. } = &self.unpublished_results;
            if *entries >= SHOW_EVERY || *bytes >= SHOW_BYTES {
                self.make_visible();
            }
            unpublished += 1;
            consume_budget().await;
        }
    }

    /// Stops the replica after an entry failed to apply. No further state is made visible, and no
    /// caller is answered.
    ///
    /// The state may contain part of the failed entry, or may have been rolled back.
    fn halt(&mut self, halt: FatalError) -> io::Error {
        self.halted = true;
        self.applied.halt(halt)
    }

    /// Makes the applied entries visible to readers, then sends the replies.
    fn make_visible(&mut self) {
        let unpublished_results = std::mem::take(&mut self.unpublished_results);
        if self.halted {
            return;
        }
        self.applier.settle();
        let visible = self.applier.last().filter(|_| !self.applier.is_hidden());
        let visible = visible.map(|last| last.index);
        if self.applier.recorder().withhold(visible) {
            // The callers retry, and their sessions give them the results of a sound replica.
            return;
        }
        // A caller that sees the index without its result takes the leader's result.
        for outcome in unpublished_results.outcomes {
            outcome.deliver();
        }
        if let Some(index) = visible {
            self.applied.shared.index.advance(index);
        }
        for (responder, reply) in unpublished_results.answers {
            responder.send(reply);
        }
    }

    /// See [`Applier::unrepeatable`].
    pub(crate) fn unrepeatable(&self) -> Option<u64> {
        self.applier.unrepeatable()
    }

    /// The last entry that was applied.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.applier.last()
    }

    /// Applies committed entries from the log, for a member that follows without Raft.
    ///
    /// # Errors
    /// Fails if an entry cannot be applied. The error is fatal for the replica.
    pub(crate) async fn follow(&mut self, records: &[Record]) -> Result<(), FatalError> {
        for record in records {
            let items = self.follow_one(record).await?;
            self.expect(record, items);
        }
        self.publish();
        Ok(())
    }

    async fn follow_one(&mut self, record: &Record) -> Result<Vec<ItemReply>, FatalError> {
        consume_budget().await;
        let applied = replay::apply(&mut self.applier, record, &self.store, &self.log).await;
        if let Err(halt) = &applied {
            drop(self.halt(halt.clone()));
        }
        applied
    }

    /// Restores the stored snapshot, and applies the entries of the log before `end`. Notifies no
    /// waiting caller.
    ///
    /// # Errors
    /// Fails if the snapshot or an entry cannot be read or applied.
    pub(crate) async fn replay(&mut self, end: u64) -> io::Result<()> {
        if let Some(snapshot) = self.store.current() {
            let restored = replay::restore(&mut self.applier, &snapshot).await;
            restored.map_err(|halt| self.halt(halt))?;
        }
        loop {
            self.publish();
            let next = self.applier.next();
            let records = self.log.read(next..end.max(next), READ_BYTES).await;
            let records = records.map_err(io::Error::other)?;
            if records.is_empty() {
                return Ok(());
            }
            for record in &records {
                self.follow_one(record).await.map_err(io::Error::other)?;
            }
        }
    }

    /// Whether a snapshot may replace the log now.
    pub(crate) fn allows_snapshot(&self) -> bool {
        self.applier.recorder().gates().allows_snapshot()
    }

    /// Installs a snapshot, for a member that follows without Raft.
    ///
    /// # Errors
    /// Fails if the snapshot cannot be restored or stored.
    pub(crate) async fn follow_snapshot(&mut self, snapshot: Snapshot) -> io::Result<()> {
        self.install(snapshot).await
    }

    /// Turns the whole log, including uncommitted entries, into the first snapshot of a new
    /// charter.
    ///
    /// `store` holds the new charter's snapshots. The operations in `also` are part of the same
    /// write.
    ///
    /// # Errors
    /// Fails if an entry cannot be applied or the result cannot be stored.
    pub(crate) async fn descend(
        mut self,
        founders: &BTreeSet<MemberId>,
        store: &SnapshotStore,
        also: Vec<Op>,
    ) -> io::Result<()> {
        // No result is final until this method completes.
        self.replay(u64::MAX).await?;
        let founders = types::founders(founders).map_err(io::Error::other)?;
        self.applier.found(store.charter_id(), founders);
        let frozen = self.applier.freeze().ok_or(io::ErrorKind::NotFound)?;
        let snapshot = store.write(frozen).await?;
        store.found(&self.log, snapshot, also).await.map(drop)
    }

    /// Takes a snapshot of the current state, for a member that follows without Raft.
    ///
    /// # Errors
    /// Fails if the snapshot cannot be stored.
    pub(crate) async fn checkpoint(&mut self) -> io::Result<Snapshot> {
        let mut builder = self.get_snapshot_builder().await;
        builder.build().await.map_err(io::Error::from)
    }

    fn publish(&mut self) {
        self.make_visible();
        if let Some(current) = self.store.current() {
            self.applier.forget_until(current.header().last);
        }
        self.applied.publish(&self.applier);
    }

    async fn install(&mut self, snapshot: Snapshot) -> io::Result<()> {
        let last = snapshot.header().last;
        // Restore before purging the log, so that an unusable snapshot loses no entries.
        if self
            .applier
            .last()
            .is_none_or(|held| held.index < last.index)
        {
            // At the start, openraft installs the member's own snapshot.
            let current = self.store.current();
            if current.is_none_or(|own| own.header() != snapshot.header()) {
                self.applier.recorder().copying();
            }
            let restored = replay::restore(&mut self.applier, &snapshot).await;
            restored.map_err(|halt| self.halt(halt))?;
        }
        self.store.install(&self.log, snapshot).await?;
        self.publish();
        Ok(())
    }
}

impl RaftStateMachine<Types> for RaftMachine {
    type SnapshotData = Snapshot;
    type SnapshotBuilder = Builder;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<RaftLogId>, StoredMembershipOf<Types>)> {
        let (membership, at) = self.applier.membership();
        let last = self.applier.last().map(types::raft_log_id);
        Ok((last, stored_membership(membership, at)?))
    }

    /// Every waiting caller gets a reply, unless an entry causes a fatal error. The outcome is then
    /// unknown.
    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let applied = self.apply_all(&mut entries).await;
        self.publish();
        applied
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            frozen: Mutex::new(self.applier.freeze()),
            store: self.store.clone(),
            log: self.log.clone(),
            applied: self.applied.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: Snapshot,
    ) -> io::Result<()> {
        if *meta != snapshot_meta(snapshot.header())? {
            let text = "the snapshot does not match its announced metadata";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        self.install(snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Snapshot>>> {
        self.store.current().map(raft_snapshot).transpose()
    }
}

impl SnapshotSource for RaftMachine {
    fn image(&self) -> Option<Image> {
        self.applier.image()
    }

    fn unrepeatable(&self) -> Box<dyn Fn() -> Option<u64> + Send> {
        let progress = self.applied.watch();
        Box::new(move || progress.borrow().unrepeatable)
    }
}

/// Builds a snapshot of the state as it was when the builder was created.
pub(crate) struct Builder {
    /// The mutex exists only because `StateImage` need not be `Sync`.
    frozen: Mutex<Option<StateImage>>,
    store: SnapshotStore,
    log: GroupLog,
    applied: Applied,
}

#[derive(Debug)]
enum SnapshotBuildError {
    /// The disk is full. The builder keeps the state image for a retry.
    Full(io::Error),
    /// The state holds a value that cannot be encoded.
    Unencodable(io::Error),
    /// Any other failure to build the snapshot.
    Failed(io::Error),
    /// The snapshot was written, but updating the log failed. The storage reports the cause.
    Log(io::Error),
}

impl From<SnapshotBuildError> for io::Error {
    fn from(build_error: SnapshotBuildError) -> Self {
        match build_error {
            SnapshotBuildError::Full(error)
            | SnapshotBuildError::Unencodable(error)
            | SnapshotBuildError::Failed(error)
            | SnapshotBuildError::Log(error) => error,
        }
    }
}

impl Builder {
    async fn build(&mut self) -> Result<Snapshot, SnapshotBuildError> {
        let frozen = lock(&self.frozen).take().ok_or_else(|| {
            let text = "there is nothing to make a snapshot of";
            SnapshotBuildError::Failed(io::Error::new(io::ErrorKind::NotFound, text))
        })?;
        let as_new = |snapshot: &Snapshot| snapshot.outranks(frozen.last.index);
        if let Some(current) = self.store.current().filter(as_new) {
            return Ok(current);
        }
        let snapshot = match self.store.write(frozen).await {
            Ok(snapshot) => snapshot,
            Err(error) => {
                if error
                    .get_ref()
                    .is_some_and(|error| error.is::<Unencodable>())
                {
                    return Err(SnapshotBuildError::Unencodable(error));
                }
                if !is_full(error.kind()) && !rt::is_transient(&error) {
                    return Err(SnapshotBuildError::Failed(error));
                }
                return Err(SnapshotBuildError::Full(error));
            }
        };
        let published = self.store.publish(&self.log, snapshot).await;
        published.map_err(SnapshotBuildError::Log)
    }
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Snapshot;

    /// Waits while the disk is full, and forever if the state cannot be encoded. Waiting is safe,
    /// because the log keeps all entries until a snapshot covers them.
    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Snapshot>> {
        let mut backoff = DISK_FULL_BACKOFF;
        let recorder = self.applied.recorder().clone();
        recorder.until(Gates::allows_snapshot).await;
        loop {
            match self.build().await {
                Ok(snapshot) => {
                    self.applied.set_full(None);
                    return raft_snapshot(snapshot);
                }
                Err(SnapshotBuildError::Full(error)) => {
                    tracing::warn!(%error, "no room for a snapshot: the log grows until disk space is freed");
                    self.applied.set_full(Some(format!(
                        "{NO_ROOM} of the state, so the log grows; free some disk space: {error}"
                    )));
                    rt::sleep(backoff.delay()).await;
                }
                Err(SnapshotBuildError::Unencodable(error)) => {
                    let why = format!(
                        "no snapshot can be made, so the log grows until the program is corrected and restarted: \
                         {error}"
                    );
                    tracing::error!("{why}");
                    self.applied.set_full(Some(why));
                    std::future::pending::<()>().await;
                }
                Err(SnapshotBuildError::Failed(error)) => {
                    self.applied.halt(FatalError::snapshot(&error));
                    return Err(error);
                }
                Err(SnapshotBuildError::Log(error)) => return Err(error),
            }
        }
    }
}

impl Applied {
    /// Publishes the replica's progress to watchers.
    fn publish(&self, applier: &Applier) {
        let mut time = lock(&self.shared.time);
        // An entry without a timestamp, such as a leader's first, must not restart the time since the last.
        if time.is_none_or(|(known, _)| known != applier.now()) {
            *time = Some((applier.now(), rt::now()));
        }
        drop(time);
        self.shared.progress.send_if_modified(|progress| {
            let (membership, at) = applier.membership();
            let known = progress.membership.as_ref().map(|known| known.log_id);
            if known != at
                && let Some(at) = at
            {
                match types::decode_membership(membership) {
                    Ok(decoded) => {
                        let membership = types::committed_membership(&decoded, at);
                        progress.membership = Some(Arc::new(membership));
                    }
                    // Unexpected: the membership came from openraft, or was already decoded for it.
                    Err(error) => tracing::error!(%error, "cannot decode the applied membership"),
                }
            }
            if progress.superseded.as_ref() != applier.superseded() {
                progress.superseded = applier.superseded().cloned();
            }
            if *progress.used != *applier.used() {
                progress.used = Arc::new(applier.used().clone());
            }
            progress.switched_at = applier.switched_at();
            progress.unrepeatable = applier.unrepeatable();
            progress.commands = applier.has_commands();
            progress.timers = applier.timers();
            if progress.timer_panics.0 != applier.timer_panics().0 {
                progress.timer_panics.clone_from(applier.timer_panics());
            }
            progress.floor = applier.floor();
            progress.uptime = applier.uptime();
            progress.open_sessions = applier.open_sessions();
            let before = std::mem::replace(&mut progress.applied, applier.last());
            before != progress.applied
        });
    }

    /// Publishes the reason why a snapshot is delayed, or clears the reason.
    fn set_full(&self, why: Option<String>) {
        self.shared.progress.send_if_modified(|progress| {
            let changed = progress.full != why;
            progress.full = why;
            changed
        });
    }

    /// Publishes a fatal error and converts it to an I/O error.
    fn halt(&self, halt: FatalError) -> io::Error {
        tracing::error!(%halt, "the state machine of a group has stopped");
        self.shared.progress.send_modify(|progress| {
            progress.halted.get_or_insert(halt.clone());
        });
        io::Error::other(halt)
    }
}

/// Converts a snapshot header to openraft's metadata.
pub(super) fn snapshot_meta(header: &Header) -> io::Result<SnapshotMetaOf<Types>> {
    Ok(SnapshotMetaOf::<Types> {
        last_log_id: Some(types::raft_log_id(header.last)),
        last_membership: stored_membership(&header.membership, header.membership_at)?,
    })
}

fn raft_snapshot(snapshot: Snapshot) -> io::Result<SnapshotOf<Types, Snapshot>> {
    let meta = snapshot_meta(snapshot.header())?;
    Ok(SnapshotOf::<Types, Snapshot> { meta, snapshot })
}

fn stored_membership(
    membership: &[u8],
    at: Option<LogId>,
) -> io::Result<StoredMembershipOf<Types>> {
    let Some(at) = at else {
        return Ok(StoredMembershipOf::<Types>::default());
    };
    let membership = types::decode_membership(membership)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    let at = types::raft_log_id(at);
    Ok(StoredMembership::new(Some(at), membership))
}
