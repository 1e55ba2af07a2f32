//! Adapts a group's replica to openraft's state machine traits.
//!
//! A replica that is [behind](crate::proto::seal::Behind) accepts entries without applying them, so to Raft it
//! merely has a slow state machine. Only [`Applied`] says how far the state is.

use std::{
    collections::BTreeSet,
    fmt, io,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt as _, Stream, StreamExt as _, future::BoxFuture};
use mosaik_base::{
    error_text::ErrorText,
    id::MemberId,
    rt::{self, Instant},
};
use openraft::{
    OptionalSend,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
    type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
};
use tokio::task::coop::consume_budget;

use super::{
    applied::Applied,
    dyn_raft::SnapshotSource,
    read_ahead::Refill,
    snapshot_builder::{Builder, raft_snapshot, snapshot_meta, stored_membership},
    types::{self, RaftLogId, Reply, Types},
};
use crate::{
    machine::{
        Applier, Draft, FatalError, ItemReply, Judge, Machine, Superseded, applied_index,
        image::Image, local_results::LocalResult, replay, unsealed,
    },
    proto::{
        seal::{Behind, Cause},
        session::Holder,
    },
    snapshot::{format::Snapshot, store::SnapshotStore},
    storage::{GroupLog, LogId, Op, READ_BYTES, Record, log_metadata},
};

/// Maximum number of entries that are applied before watchers are notified.
const PUBLISH_EVERY: u64 = 256;
/// The same limit in time. openraft merges queued commits, and a result must wait for at most one later slow command.
const PUBLISH_AFTER: Duration = Duration::from_millis(5);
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
    /// One past the last entry that Raft has committed and passed on, whether the replica has applied it or not.
    accepted: u64,
    /// Whether the log was searched for the mark that the replay checks.
    has_searched_mark: bool,
    checkpoint_due: Option<Instant>,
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

impl UnpublishedResults {
    fn deliver(self, index: &applied_index::AppliedIndex, visible: Option<u64>) {
        // A caller that sees the index without its result takes the leader's result.
        for outcome in self.outcomes {
            outcome.deliver();
        }
        if let Some(visible) = visible {
            index.advance(visible);
        }
        for (responder, reply) in self.answers {
            responder.send(reply);
        }
    }
}

impl fmt::Debug for UnpublishedResults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnpublishedResults")
            .field("entries", &self.entries)
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

impl RaftMachine {
    /// Creates a replica that restores its state from `store`, and then from the entries of `log`.
    ///
    /// The state is hidden from readers until all entries that the log marks as committed are
    /// applied. After an erasure, those are the entries that the group has committed. A reused machine therefore
    /// never appears to go backwards.
    pub(crate) fn new(
        machine: Machine,
        store: SnapshotStore,
        log: GroupLog,
        index: Arc<applied_index::AppliedIndex>,
        judge: Judge,
    ) -> Result<(Self, Applied), FatalError> {
        let applier = match log.committed() {
            None if index.has_ever_advanced() => {
                Applier::copying(machine, store.charter_id(), index.clone())?
            }
            known => Applier::new(machine, store.charter_id(), known)?,
        };
        Self::with(applier, store, log, index, judge)
    }

    /// Like `new`, after a peer's snapshot was put into `store`. Readers see the old state until that
    /// snapshot is restored.
    pub(crate) fn replacing(
        machine: Machine,
        store: SnapshotStore,
        log: GroupLog,
        index: Arc<applied_index::AppliedIndex>,
        judge: Judge,
    ) -> Result<(Self, Applied), FatalError> {
        let applier = Applier::replacing(machine, store.charter_id(), log.committed());
        Self::with(applier, store, log, index, judge)
    }

    fn with(
        mut applier: Applier,
        store: SnapshotStore,
        log: GroupLog,
        index: Arc<applied_index::AppliedIndex>,
        judge: Judge,
    ) -> Result<(Self, Applied), FatalError> {
        index.reset();
        applier.set_judge(judge);
        applier.set_shown_index(index.clone());
        unsealed::recall(&mut applier, &log, store.charter_id())?;
        if let (Judge::Seal(_), Some(index)) =
            (judge, log_metadata::contradicted(&log.state().metadata))
        {
            applier.recorder().set_behind(Some(Behind {
                index,
                cause: Cause::StrayEffect,
                sealer: None,
            }));
        }
        let applied = Applied::new(index, applier.recorder().clone());
        let machine = Self {
            applier,
            store,
            log,
            applied: applied.clone(),
            unpublished_results: UnpublishedResults::default(),
            halted: false,
            accepted: 0,
            has_searched_mark: false,
            checkpoint_due: None,
        };
        Ok((machine, applied))
    }

    async fn apply_entry(
        &mut self,
        record: Record,
        responder: Option<ApplyResponder<Types>>,
    ) -> io::Result<()> {
        self.accepted = record.id.index + 1;
        let applied = self.apply_record(&record).await.map_err(io::Error::other)?;
        let Some(items) = applied else {
            // The proposer takes the replies of its draft instead, once a copy has covered the entry.
            if let Some(responder) = responder {
                responder.send(Reply::default());
            }
            return Ok(());
        };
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
        let outcomes = self.applied.visible().outcomes();
        let entry = (record.id, &*record.payload);
        let outcomes = outcomes.take(self.store.charter_id(), entry, items);
        self.unpublished_results.outcomes.extend(outcomes);
    }

    async fn apply_all<S>(&mut self, entries: &mut S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut unpublished = 0;
        let mut published_at = rt::now();
        let mut refill = Refill::default();
        // openraft has read all entries, so the stream never waits.
        while let Some(entry) = entries.next().await {
            let is_late = unpublished > 0 && published_at.elapsed() >= PUBLISH_AFTER;
            if is_late || unpublished == PUBLISH_EVERY {
                self.publish();
                unpublished = 0;
                published_at = rt::now();
            }
            let (entry, responder) = entry?;
            let record = types::record(entry).map_err(io::Error::other)?;
            let record = match self.is_behind() {
                true => record,
                false => refill.complete(record, &self.log).await?,
            };
            self.apply_entry(record, responder).await?;
            let UnpublishedResults { entries, bytes, .. } = &self.unpublished_results;
            if *entries >= SHOW_EVERY || *bytes >= SHOW_BYTES {
                self.make_visible();
            }
            unpublished += 1;
            consume_budget().await;
        }
        Ok(())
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
        // The callers retry, and their sessions give them the results of a sound replica.
        if self.halted || !self.applier.recorder().is_sound() {
            return;
        }
        self.applier.settle();
        let visible = self.applier.last().filter(|_| !self.applier.is_hidden());
        let visible = visible.map(|last| last.index);
        unpublished_results.deliver(self.applied.visible(), visible);
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.applier.recorder().is_behind()
    }

    /// See [`Applier::unrepeatable`].
    pub(crate) fn unrepeatable(&self) -> Option<u64> {
        self.applier.unrepeatable()
    }

    /// See [`Applier::size_limit`].
    pub(crate) fn size_limit(&self) -> Option<u64> {
        self.applier.size_limit()
    }

    /// The last entry that was applied.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.applier.last()
    }

    /// Applies committed entries from the log, for a member that follows without Raft. Stops if the replica falls behind.
    ///
    /// # Errors
    /// Fails if an entry cannot be applied. The error is fatal for the replica.
    pub(crate) async fn follow(&mut self, records: &[Record]) -> Result<(), FatalError> {
        for record in records {
            consume_budget().await;
            let Some(items) = self.apply_record(record).await? else {
                break;
            };
            self.expect(record, items);
        }
        self.publish();
        Ok(())
    }

    /// Applies an entry. Returns `None` if the replica is behind, or falls behind at that entry.
    async fn apply_record(
        &mut self,
        record: &Record,
    ) -> Result<Option<Vec<ItemReply>>, FatalError> {
        if self.is_behind() {
            return Ok(None);
        }
        let applied = async {
            if !std::mem::replace(&mut self.has_searched_mark, true) {
                let end = LogId::next_index(self.log.committed());
                Box::pin(replay::expect_newest_mark(
                    &mut self.applier,
                    &self.log,
                    end,
                ))
                .await?;
            }
            replay::apply(&mut self.applier, record, &self.store, &self.log).await
        };
        match applied.await {
            Ok(Ok(items)) => Ok(Some(items)),
            Ok(Err(behind)) => {
                self.applier.recorder().set_behind(Some(behind));
                Ok(None)
            }
            Err(halt) => {
                drop(self.halt(halt.clone()));
                Err(halt)
            }
        }
    }

    /// Restores the stored snapshot, and applies the entries of the log before `end`, unless the replica falls behind.
    ///
    /// # Errors
    /// Fails if the snapshot or an entry cannot be read or applied.
    pub(crate) async fn replay(&mut self, end: u64) -> io::Result<()> {
        let restored = replay::restore_newest(&mut self.applier, &self.store, &self.log, end).await;
        restored.map_err(|halt| self.halt(halt))?;
        self.apply_stored(end).await
    }

    async fn apply_stored(&mut self, end: u64) -> io::Result<()> {
        loop {
            self.publish();
            let next = self.applier.next();
            if self.is_behind() {
                return Ok(());
            }
            let records = self.log.read(next..end.max(next), READ_BYTES).await;
            let records = records.map_err(io::Error::other)?;
            if records.is_empty() {
                return Ok(());
            }
            // A recovery also replays entries that never committed, so no local caller gets these results.
            for record in &records {
                consume_budget().await;
                self.apply_record(record).await.map_err(io::Error::other)?;
            }
        }
    }

    /// Shows a copy of a committed state at once, and continues with the entries that Raft has passed on since.
    async fn install_copy(&mut self, copy: Snapshot) -> io::Result<()> {
        let standing = self.applier.recorder().standing();
        let last = copy.header().last;
        // Raft may have installed a snapshot meanwhile, or a mark may have shown the state to be wrong.
        let covers = |behind: &Behind| !behind.is_wrong() && behind.index <= last.index;
        if self.halted || !standing.behind.as_ref().is_some_and(covers) {
            return Ok(());
        }
        // Restore first, so that an unusable copy does not replace the member's own snapshot.
        let restored = replay::restore(&mut self.applier, &copy).await;
        restored.map_err(|halt| self.halt(halt))?;
        // A restart would fail the same seal. And the leader counts on this member's disk once the state is shown.
        if let Err(error) = self.store.publish(&self.log, copy).await {
            let reason = error.to_string();
            return Err(self.halt(FatalError::Log { reason }));
        }
        self.applier.recorder().set_behind(None);
        self.apply_stored(self.accepted).await
    }

    /// Whether a snapshot may replace the log now.
    pub(crate) fn allows_snapshot(&self) -> bool {
        self.applier.recorder().is_sound()
    }

    /// Turns the whole log, including uncommitted entries, into the first snapshot of a new
    /// charter.
    ///
    /// `store` holds the new charter's snapshots. The operations in `also` are part of the same
    /// write. If the replica falls behind, nothing is written, and the inner error names the entry.
    ///
    /// # Errors
    /// Fails if an entry cannot be applied or the result cannot be stored.
    pub(crate) async fn descend(
        mut self,
        founders: &BTreeSet<MemberId>,
        store: &SnapshotStore,
        mut also: Vec<Op>,
    ) -> io::Result<Result<(), Behind>> {
        self.replay(u64::MAX).await?;
        if let Some(behind) = self.applier.recorder().standing().behind {
            return Ok(Err(behind));
        }
        if let Some(index) = self.applier.first_difference() {
            tracing::error!(
                index,
                "the recovery has changed the outcome of an entry that this build cannot reproduce"
            );
        }
        // The new charter then waits for an operator, before a finished effect can run again.
        if let Some(index) = self.applier.stray_completion() {
            also.push(log_metadata::contradicts(Some(index)));
        }
        let founders = types::founders(founders).map_err(io::Error::other)?;
        self.applier.found(store.charter_id(), founders);
        let frozen = self.applier.freeze().ok_or(io::ErrorKind::NotFound)?;
        let snapshot = store.write(frozen).await?;
        store.start_log(&self.log, snapshot, also).await?;
        Ok(Ok(()))
    }

    /// Takes a snapshot of the current state, for a member that follows without Raft.
    ///
    /// # Errors
    /// Fails if the log's storage has failed. The status has any other failure.
    pub(crate) async fn checkpoint(&mut self) -> io::Result<()> {
        let mut builder = self.get_snapshot_builder().await;
        self.checkpoint_due = match builder.build().await? {
            Some(_) => None,
            None => Some(rt::now() + self.applied.snapshot_delay()),
        };
        Ok(())
    }

    /// Whether a failed checkpoint should be tried again now.
    pub(crate) fn owes_checkpoint(&self) -> bool {
        self.checkpoint_due.is_some_and(|due| due <= rt::now())
    }

    fn publish(&mut self) {
        self.make_visible();
        if let Some(last) = self.store.last() {
            self.applier.forget_until(last);
        }
        self.applied.publish(&self.applier);
    }

    /// Installs a snapshot from openraft, or from the source of a member that follows without Raft.
    ///
    /// # Errors
    /// Fails if the snapshot cannot be restored or stored.
    pub(crate) async fn install(&mut self, snapshot: Snapshot) -> io::Result<()> {
        let last = snapshot.header().last;
        let mut transfer = None;
        // Restore before purging the log, so that an unusable snapshot loses no entries.
        if self
            .applier
            .last()
            .is_none_or(|held| held.index < last.index)
        {
            // At the start, openraft installs the member's own snapshot.
            let current = self.store.current();
            if current.is_none_or(|own| own.header() != snapshot.header()) {
                let installing = self.store.transfers().receive(snapshot.header());
                installing.advance(snapshot.header().chunks);
                transfer = Some(installing);
            }
            let restored = replay::restore(&mut self.applier, &snapshot).await;
            restored.map_err(|halt| self.halt(halt))?;
        }
        self.store.install(&self.log, snapshot).await?;
        self.accepted = self.accepted.max(last.index + 1);
        let behind = self.applier.recorder().standing().behind;
        if behind.is_some_and(|behind| behind.index <= last.index) {
            self.applier.recorder().set_behind(None);
        }
        self.publish();
        if let Some(transfer) = transfer {
            transfer.complete();
        }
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
        if self.applier.recorder().copy_budget().is_costly() {
            // The snapshot's copy takes the place of the checkpoint in memory.
            self.applier.forget();
        }
        let recorder = self.applier.recorder();
        Builder {
            held: Some(recorder.hold_copy()),
            frozen: Mutex::new(recorder.blocking(|| self.applier.freeze())),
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

    fn holders(&self) -> Vec<Holder> {
        self.applier.holders()
    }

    fn draft(&self) -> Result<Draft, ErrorText> {
        let recorder = self.applier.recorder();
        recorder.blocking(|| Draft::of(&self.applier))
    }

    fn catch_up(&mut self, copy: Snapshot) -> BoxFuture<'_, io::Result<()>> {
        self.install_copy(copy).boxed()
    }

    fn applied(&self) -> Option<Applied> {
        Some(self.applied.clone())
    }
}

impl Drop for RaftMachine {
    /// Only now is the state final, because openraft applies entries until it drops the replica.
    fn drop(&mut self) {
        let recorder = self.applier.recorder();
        let Some(receiver) = self.applied.take_last_image_wish() else {
            return;
        };
        let covered = self.store.last().map(|last| last.index);
        // The last snapshot replaces the log. So it must shorten the next replay, and its state must be whole,
        // sound, and without values that only a replay restores.
        if self.applier.last_command().max(self.applier.unrepeatable()) > covered
            && !self.halted
            && recorder.is_at_rest()
            && recorder.is_sound()
            && !self.applier.has_early_values()
            && let Some(image) = self.applier.freeze()
        {
            // The time for stopping may be over.
            drop(receiver.send(image));
        }
    }
}
