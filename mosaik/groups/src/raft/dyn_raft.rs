//! A handle to openraft with the state machine type erased.

use std::{fmt, io};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, ready},
    stream::{self, BoxStream, Stream},
};
use mosaik_base::{error_text::ErrorText, id::MemberId};
use openraft::{
    EntryPayload, LinearizerOption, Precondition, Raft, RaftState,
    errors::{ClientWriteError, Fatal, InitializeError, LinearizableReadError, RaftError},
    impls::ProgressResponder,
    metrics::{RaftDataMetrics, RaftMetrics, RaftServerMetrics},
    raft::{
        AppendEntriesRequest, AppendResult, ClientWriteResult, SnapshotResponse,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse, WriteOption,
        linearizable_read::ReadLogId,
    },
    storage::RaftStateMachine,
    type_config::alias::{OneshotReceiverOf, SnapshotOf, WatchReceiverOf},
    vote::leader_id_std::CommittedLeaderId,
};

use super::{
    applied::Applied,
    clock::Scope,
    types::{Proposal, RaftLogId, RaftMembership, RaftVote, Types},
};
use crate::{
    machine::{Draft, image::Image},
    proto::session::Holder,
    snapshot::format::Snapshot,
};

/// Receives the result of a proposal.
pub(super) type Proposed = OneshotReceiverOf<Types, ClientWriteResult<Types>>;
/// The result of a read index request.
pub(super) type Read = Result<ReadLogId<Types>, RaftError<Types, LinearizableReadError<Types>>>;
/// A function that runs in openraft's own task, and sees its current state.
pub(super) type Inspect = Box<dyn FnOnce(&RaftState<Types>) + Send>;

/// A state machine that can provide an image of its state.
pub(crate) trait SnapshotSource {
    /// Returns the current state, or `None` if no entry has been applied.
    fn image(&self) -> Option<Image>;

    /// The sessions that cache values.
    fn holders(&self) -> Vec<Holder> {
        Vec::new()
    }

    /// Copies the state for the leader's draft.
    fn draft(&self) -> Result<Draft, ErrorText> {
        Err("this state machine has no draft".into())
    }

    /// Replaces the state of a replica that is behind with a copy of a committed state.
    fn catch_up(&mut self, _copy: Snapshot) -> BoxFuture<'_, io::Result<()>> {
        ready(Ok(())).boxed()
    }

    /// The progress, if the state machine publishes it.
    fn applied(&self) -> Option<Applied> {
        None
    }
}

/// The openraft operations that this crate uses.
pub(super) trait DynRaft: fmt::Debug + Send + Sync + 'static {
    /// See [`Raft::stream_append`].
    fn append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<Types>>,
    ) -> BoxStream<'static, Result<AppendResult<Types>, Fatal<Types>>>;

    /// See [`Raft::vote`].
    fn vote(
        &self,
        request: VoteRequest<Types>,
    ) -> BoxFuture<'_, Result<VoteResponse<Types>, RaftError<Types>>>;

    /// See [`Raft::pre_vote`].
    fn pre_vote(
        &self,
        request: VoteRequest<Types>,
    ) -> BoxFuture<'_, Result<VoteResponse<Types>, RaftError<Types>>>;

    /// See [`Raft::handle_transfer_leader`].
    fn transfer(
        &self,
        request: TransferLeaderRequest<Types>,
    ) -> BoxFuture<'_, Result<TransferLeaderResponse<Types>, Fatal<Types>>>;

    /// See [`Raft::install_full_snapshot`].
    fn install(
        &self,
        vote: RaftVote,
        snapshot: SnapshotOf<Types, Snapshot>,
    ) -> BoxFuture<'_, Result<SnapshotResponse<Types>, Fatal<Types>>>;

    /// See [`Raft::write`].
    fn propose(
        &self,
        term: Option<u64>,
        after: Option<RaftLogId>,
        proposal: Proposal,
    ) -> BoxFuture<'_, Result<Proposed, Fatal<Types>>>;

    /// See [`Raft::get_read_log_id`].
    fn read(&self, option: LinearizerOption) -> BoxFuture<'_, Read>;

    /// See [`Raft::external_request`].
    fn inspect(&self, inspect: Inspect) -> BoxFuture<'_, Result<(), Fatal<Types>>>;

    /// Sends one heartbeat to every other member.
    fn heartbeat(&self) -> BoxFuture<'_, Result<(), Fatal<Types>>>;

    /// See [`Raft::initialize`].
    fn initialize(
        &self,
        members: std::collections::BTreeSet<MemberId>,
    ) -> BoxFuture<'_, Result<(), RaftError<Types, InitializeError<Types>>>>;

    /// Commits a membership and returns its entry, if this member leads in `term` and the last membership is `based_on`.
    fn append_membership(
        &self,
        term: u64,
        based_on: RaftLogId,
        membership: RaftMembership,
    ) -> BoxFuture<'_, Result<RaftLogId, RaftError<Types, ClientWriteError<Types>>>>;

    /// Hands leadership to a voter.
    fn hand_over(&self, to: MemberId) -> BoxFuture<'_, Result<(), Fatal<Types>>>;

    /// Resets the replication back-off for `member`.
    fn retry(&self, member: MemberId) -> BoxFuture<'_, Result<(), Fatal<Types>>>;

    /// Takes an image of the state, after all applies that are in flight.
    fn image(&self) -> BoxFuture<'_, Result<Option<Image>, Fatal<Types>>>;

    /// See [`SnapshotSource::holders`].
    fn holders(&self) -> BoxFuture<'_, Result<Vec<Holder>, Fatal<Types>>>;

    /// See `openraft::raft::Trigger::snapshot`.
    fn snapshot(&self) -> BoxFuture<'_, Result<(), Fatal<Types>>>;

    /// See `openraft::raft::Trigger::purge_log`.
    fn purge(&self, upto: u64) -> BoxFuture<'_, Result<(), Fatal<Types>>>;

    /// Stops the election timer. The member still takes over from a leader that hands over.
    fn pause_elections(&self);

    /// Starts the election timer, and campaigns if the timeout has expired.
    fn resume_elections(&self) -> BoxFuture<'_, Result<(), Fatal<Types>>>;

    /// The last entry of the log, once all earlier proposals are appended or rejected.
    fn log_end(&self) -> BoxFuture<'_, Result<Option<RaftLogId>, Fatal<Types>>>;

    /// See [`SnapshotSource::draft`].
    fn draft(&self) -> BoxFuture<'_, Result<Result<Draft, ErrorText>, Fatal<Types>>>;

    /// See [`SnapshotSource::catch_up`].
    fn catch_up(&self, copy: Snapshot) -> BoxFuture<'_, Result<io::Result<()>, Fatal<Types>>>;

    /// See [`Raft::metrics`].
    fn metrics(&self) -> WatchReceiverOf<Types, RaftMetrics<Types>>;

    /// See [`Raft::data_metrics`].
    fn positions(&self) -> WatchReceiverOf<Types, RaftDataMetrics<Types>>;

    /// See [`Raft::server_metrics`].
    fn role_metrics(&self) -> WatchReceiverOf<Types, RaftServerMetrics<Types>>;

    /// Stops openraft and waits for the shutdown to complete.
    fn stop(&self) -> BoxFuture<'_, ()>;

    /// Returns the reason why openraft stopped. Call this only after its watch channels have
    /// closed.
    fn why_stopped(&self) -> BoxFuture<'_, Fatal<Types>>;
}

/// A Raft whose methods run in its [`Scope`].
pub(super) struct ScopedRaft<SM>
where
    SM: RaftStateMachine<Types>,
{
    pub(super) raft: Raft<Types, SM>,
    pub(super) scope: Scope,
}

impl<SM: RaftStateMachine<Types>> fmt::Debug for ScopedRaft<SM> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScopedRaft").finish_non_exhaustive()
    }
}

impl<SM> DynRaft for ScopedRaft<SM>
where
    SM: RaftStateMachine<Types, SnapshotData = Snapshot> + SnapshotSource,
{
    fn append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<Types>>,
    ) -> BoxStream<'static, Result<AppendResult<Types>, Fatal<Types>>> {
        let scope = self.scope.clone();
        let mut answers = boxed(scope.run(|| self.raft.stream_append(requests)));
        boxed(stream::poll_fn(move |cx| {
            scope.run(|| answers.poll_next_unpin(cx))
        }))
    }

    fn vote(
        &self,
        request: VoteRequest<Types>,
    ) -> BoxFuture<'_, Result<VoteResponse<Types>, RaftError<Types>>> {
        self.scope.boxed(self.raft.vote(request))
    }

    fn pre_vote(
        &self,
        request: VoteRequest<Types>,
    ) -> BoxFuture<'_, Result<VoteResponse<Types>, RaftError<Types>>> {
        self.scope.boxed(self.raft.pre_vote(request))
    }

    fn transfer(
        &self,
        request: TransferLeaderRequest<Types>,
    ) -> BoxFuture<'_, Result<TransferLeaderResponse<Types>, Fatal<Types>>> {
        self.scope.boxed(self.raft.handle_transfer_leader(request))
    }

    fn install(
        &self,
        vote: RaftVote,
        snapshot: SnapshotOf<Types, Snapshot>,
    ) -> BoxFuture<'_, Result<SnapshotResponse<Types>, Fatal<Types>>> {
        self.scope
            .boxed(self.raft.install_full_snapshot(vote, snapshot))
    }

    fn propose(
        &self,
        term: Option<u64>,
        after: Option<RaftLogId>,
        proposal: Proposal,
    ) -> BoxFuture<'_, Result<Proposed, Fatal<Types>>> {
        self.scope.boxed(async move {
            let (responder, proposed) = ProgressResponder::complete_only();
            let mut option = match term.map(CommittedLeaderId::new) {
                Some(leader) => WriteOption::expect_leader(leader),
                None => WriteOption::default(),
            };
            if let Some(after) = after {
                option = option.with_last_log_id(after);
            }
            let write = self.raft.write(proposal).responder(responder);
            write.with_option(option).await?;
            Ok(proposed)
        })
    }

    fn read(&self, option: LinearizerOption) -> BoxFuture<'_, Read> {
        self.scope.boxed(async move {
            let (read, _applied) = self.raft.get_read_log_id(option).await?;
            Ok(read)
        })
    }

    fn inspect(&self, inspect: Inspect) -> BoxFuture<'_, Result<(), Fatal<Types>>> {
        self.scope.boxed(self.raft.external_request(inspect))
    }

    fn heartbeat(&self) -> BoxFuture<'_, Result<(), Fatal<Types>>> {
        self.scope
            .boxed(async move { self.raft.trigger().heartbeat().await })
    }

    fn initialize(
        &self,
        members: std::collections::BTreeSet<MemberId>,
    ) -> BoxFuture<'_, Result<(), RaftError<Types, InitializeError<Types>>>> {
        self.scope.boxed(self.raft.initialize(members))
    }

    fn append_membership(
        &self,
        term: u64,
        based_on: RaftLogId,
        membership: RaftMembership,
    ) -> BoxFuture<'_, Result<RaftLogId, RaftError<Types, ClientWriteError<Types>>>> {
        let preconditions = [
            Precondition::LastMembershipLogId {
                last_membership_log_id: Some(based_on),
            },
            Precondition::CommittedLeaderId {
                committed_leader_id: CommittedLeaderId::new(term),
            },
        ];
        self.scope.boxed(async move {
            let appended =
                self.raft
                    .append_membership(membership, EntryPayload::Blank, preconditions);
            Ok(appended.await?.log_id)
        })
    }

    fn hand_over(&self, to: MemberId) -> BoxFuture<'_, Result<(), Fatal<Types>>> {
        self.scope
            .boxed(async move { self.raft.trigger().transfer_leader(to).await })
    }

    fn retry(&self, member: MemberId) -> BoxFuture<'_, Result<(), Fatal<Types>>> {
        self.scope
            .boxed(async move { self.raft.trigger().reset_backoff([member]).await })
    }

    fn image(&self) -> BoxFuture<'_, Result<Option<Image>, Fatal<Types>>> {
        self.scope.boxed(
            self.raft
                .with_state_machine(|machine| ready(machine.image()).boxed()),
        )
    }

    fn holders(&self) -> BoxFuture<'_, Result<Vec<Holder>, Fatal<Types>>> {
        self.scope.boxed(
            self.raft
                .with_state_machine(|machine| ready(machine.holders()).boxed()),
        )
    }

    fn log_end(&self) -> BoxFuture<'_, Result<Option<RaftLogId>, Fatal<Types>>> {
        let last = self
            .raft
            .with_raft_state(|state| state.log_ids.last().copied());
        self.scope.boxed(last)
    }

    fn draft(&self) -> BoxFuture<'_, Result<Result<Draft, ErrorText>, Fatal<Types>>> {
        self.scope.boxed(
            self.raft
                .with_state_machine(|machine| ready(machine.draft()).boxed()),
        )
    }

    fn catch_up(&self, copy: Snapshot) -> BoxFuture<'_, Result<io::Result<()>, Fatal<Types>>> {
        self.scope.boxed(
            self.raft
                .with_state_machine(|machine| machine.catch_up(copy)),
        )
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<(), Fatal<Types>>> {
        self.scope
            .boxed(async move { self.raft.trigger().snapshot().await })
    }

    fn purge(&self, upto: u64) -> BoxFuture<'_, Result<(), Fatal<Types>>> {
        self.scope
            .boxed(async move { self.raft.trigger().purge_log(upto).await })
    }

    fn pause_elections(&self) {
        self.scope.run(|| self.raft.runtime_config().elect(false));
    }

    fn resume_elections(&self) -> BoxFuture<'_, Result<(), Fatal<Types>>> {
        self.scope.boxed(async move {
            self.raft.runtime_config().elect(true);
            // If a deadline passes during a pause that fits into one round of openraft's loop, its timer never fires again.
            self.raft.trigger().tick().await
        })
    }

    fn metrics(&self) -> WatchReceiverOf<Types, RaftMetrics<Types>> {
        self.raft.metrics()
    }

    fn positions(&self) -> WatchReceiverOf<Types, RaftDataMetrics<Types>> {
        self.raft.data_metrics()
    }

    fn role_metrics(&self) -> WatchReceiverOf<Types, RaftServerMetrics<Types>> {
        self.raft.server_metrics()
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        self.scope.boxed(async move {
            if let Err(error) = self.raft.shutdown().await {
                tracing::warn!(?error, "raft did not shut down cleanly");
            }
        })
    }

    fn why_stopped(&self) -> BoxFuture<'_, Fatal<Types>> {
        self.scope.boxed(async move {
            match self.raft.with_raft_state(|_| ()).await {
                Ok(()) => Fatal::Stopped,
                Err(fatal) => fatal,
            }
        })
    }
}

fn boxed<T>(stream: impl Stream<Item = T> + Send + 'static) -> BoxStream<'static, T> {
    stream.boxed()
}
