//! The client side of openraft's network, over the connections of a node.
//!
//! Each purpose has its own streams, so heartbeats never wait for entries, and entries never wait
//! for snapshots. This module sets the timeouts, independently of the heartbeat interval. openraft
//! chooses two further limits, which this module enforces:
//!
//! - A heartbeat times out after `Config::heartbeat_interval`, so `node` sets that as high as
//!   allowed.
//! - A vote, pre-vote or leadership transfer times out after the minimum election timeout.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use mosaik_base::{id::MemberId, rt};
use mosaik_net::transport::{CloseCode, Link, LinkError, RecvHalf, SendHalf};
use openraft::{
    EmptyNode, OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::SnapshotOf,
};
use tokio::sync::Semaphore;

use super::{
    backlog::{Backlog, Backlogs},
    connections::{MemberConnections, OpenStreamError, Purpose},
    favourite::Candidate,
    heartbeat::Heartbeat,
    log_filter::LogFilter,
    pipeline::{self, AppendStream},
    power_cut::Caution,
    snapshot::{self, MAX_SNAPSHOTS},
    types::{self, RaftLogId, RaftVote, Types},
    wire::{self, CALL_FRAME, Call, CallAnswer, ProtocolViolation},
};
use crate::{
    snapshot::{format::Snapshot, store::SnapshotStore},
    storage::{LogId, Vote},
};

/// Lower bound of the replication idle timeout.
const MIN_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum back-off before an unreachable member is retried.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Maximum number of pre-votes in flight per node. If more groups lose their leaders, they elect a
/// few at a time. Electing all at once would make the elections time out.
const MAX_PRE_VOTES: usize = 64;

/// The concurrency limits and the log filter that all groups of a node share.
#[derive(Clone, Debug)]
pub(crate) struct Slots {
    pub(super) snapshots: Arc<Semaphore>,
    pre_votes: Arc<Semaphore>,
    pub(super) log_filter: LogFilter,
}

impl Default for Slots {
    fn default() -> Self {
        Self {
            snapshots: Arc::new(Semaphore::new(MAX_SNAPSHOTS)),
            pre_votes: Arc::new(Semaphore::new(MAX_PRE_VOTES)),
            log_filter: LogFilter::default(),
        }
    }
}

/// State shared by all network clients of a member.
#[derive(Debug)]
pub(super) struct NetworkContext {
    pub(super) me: MemberId,
    pub(super) connections: Arc<dyn MemberConnections>,
    pub(super) slots: Slots,
    pub(super) heartbeat: Arc<Heartbeat>,
    pub(super) store: SnapshotStore,
    pub(super) caution: Arc<Caution>,
    pub(super) backlogs: Arc<Backlogs>,
}

impl NetworkContext {
    /// How long replication waits for a silent member before it fails.
    pub(super) fn idle_timeout(&self, to: MemberId) -> Duration {
        let rtt = self.connections.rtt(to).unwrap_or_default();
        MIN_IDLE_TIMEOUT
            .max(rtt.saturating_mul(4))
            .max(self.heartbeat.timing().election_max)
    }

    /// Completes once this member has stopped replicating to `to` in `term`.
    ///
    /// openraft then awaits the remaining answers only to discard them, and a stuck disk delays them without limit.
    async fn replication_stopped(self: Arc<Self>, to: MemberId, term: u64) {
        let Some(mut role_metrics) = self.heartbeat.role_metrics.get().cloned() else {
            return std::future::pending().await;
        };
        // The metrics may show the start of a replication only after its first request.
        let mut has_begun = false;
        let stopped = role_metrics.wait_for(|role| {
            let current = role.vote.leader_id.term;
            let is_member = role.membership_config.get_node(&to).is_some();
            let replicates = current == term && role.state.is_leader() && is_member;
            has_begun |= replicates;
            current > term || (has_begun && !replicates)
        });
        // A closed channel means that openraft has stopped.
        drop(stopped.await);
    }
}

/// Creates the network clients of a member.
#[derive(Clone, Debug)]
pub(super) struct Network {
    shared: Arc<NetworkContext>,
}

impl Network {
    pub(super) fn new(shared: NetworkContext) -> Self {
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Asks a member for the end of its log, by a pre-vote of term 0. Returns `None` if the member does
    /// not answer.
    pub(super) async fn last_of(self, member: MemberId) -> Option<Option<LogId>> {
        let vote = Vote {
            term: 0,
            candidate: self.shared.me,
            committed: false,
        };
        let client = self.client(member, Purpose::Call);
        let limit = self.shared.idle_timeout(member);
        let answer = client.ask_vote(Call::PreVote { vote, last: None }, limit);
        Some(ours(answer.await.ok()?.last_log_id.as_ref()))
    }

    fn client(&self, target: MemberId, purpose: Purpose) -> Client {
        Client {
            shared: self.shared.clone(),
            target,
            purpose,
            append_stream: None,
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: MemberId, _node: &EmptyNode) -> Client {
        self.client(target, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: MemberId, _node: &EmptyNode) -> Client {
        self.client(target, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: MemberId, _node: &EmptyNode) -> Client {
        self.client(target, Purpose::Snapshot)
    }
}

/// A client for one member and one purpose. Each `Call` opens its own stream, regardless of the
/// purpose.
#[derive(Debug)]
pub(super) struct Client {
    shared: Arc<NetworkContext>,
    target: MemberId,
    purpose: Purpose,
    /// The stream for entries or heartbeats, opened on demand and reused across requests.
    append_stream: Option<AppendStream>,
}

impl Client {
    /// Returns the stream for entries or heartbeats. Opens a new stream if the previous stream is
    /// not reusable.
    async fn append_stream(&mut self) -> Result<&mut AppendStream, CallError> {
        self.append_stream
            .take_if(|append_stream| !append_stream.is_reusable());
        match &mut self.append_stream {
            Some(append_stream) => Ok(append_stream),
            none => {
                let halves = open(&self.shared, self.target, self.purpose).await?;
                let append_stream =
                    AppendStream::new(halves, self.target, self.shared.heartbeat.clone());
                Ok(none.insert(append_stream))
            }
        }
    }

    /// Sends one request and waits for its answer, even if earlier requests were abandoned.
    async fn ask(
        &mut self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, CallError> {
        let answer = match self.append_stream().await {
            Ok(append_stream) => append_stream.ask(request).await,
            Err(error) => Err(error),
        };
        if answer.is_err() {
            self.append_stream = None;
        }
        answer
    }

    /// Sends entries from `first_index` on, and returns their answers.
    async fn replicate(
        &mut self,
        requests: BoxStream<'static, AppendEntriesRequest<Types>>,
        first_index: u64,
    ) -> BoxStream<'_, Result<AppendResult<Types>, CallError>> {
        // A silent leader sends nothing, but may still receive answers to earlier requests.
        let heartbeat = self.shared.heartbeat.clone();
        heartbeat.wait_until_not_silent().await;
        let requests = requests.then(move |request| {
            let heartbeat = heartbeat.clone();
            async move {
                heartbeat.wait_until_not_silent().await;
                request
            }
        });
        let idle_timeout = self.shared.idle_timeout(self.target);
        let backlogs = self.shared.backlogs.clone();
        let follower = self.target;
        match self.append_stream().await {
            Ok(append_stream) => {
                let answers = pipeline::session(append_stream, requests.boxed(), idle_timeout);
                tracked(answers, backlogs.open(follower, first_index))
            }
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    fn limit(&self, option: &RPCOption) -> Duration {
        self.shared.heartbeat.clock.real_duration(option.hard_ttl())
    }

    /// Makes a call on a stream of its own.
    async fn call(
        &self,
        call: Call,
        action: RPCTypes,
        limit: Duration,
    ) -> Result<CallAnswer, RPCError<Types>> {
        let called = async {
            let halves = open(&self.shared, self.target, Purpose::Call).await?;
            let mut link = Link::<Call, CallAnswer>::new(halves, CALL_FRAME);
            link.tx.send(&call).await?;
            let answer = link.rx.recv().await?;
            answer.ok_or(CallError::Link(LinkError::Truncated))
        };
        let called = rt::timeout(limit, called).await;
        let answer = called.unwrap_or(Err(CallError::Late(limit)));
        answer.map_err(|error| error.of(&self.shared, self.target, action))
    }

    /// Fails if a power cut keeps this member from campaigning with a log that ends at `last`.
    fn check_caution(&self, last: Option<LogId>) -> Result<(), CallError> {
        let is_allowed = self.shared.caution.allows(last);
        is_allowed.then_some(()).ok_or(CallError::Cautious)
    }

    async fn ask_vote(
        &self,
        call: Call,
        limit: Duration,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let answer = self.call(call, RPCTypes::Vote, limit).await?;
        let checked = match answer {
            CallAnswer::Vote {
                vote,
                granted,
                last,
            } => wire::check_vote(vote)
                .and_then(|()| wire::check_id(last))
                .map(|()| {
                    let last = last.map(types::raft_log_id);
                    VoteResponse::new(types::raft_vote(vote), last, granted)
                }),
            _ => Err(ProtocolViolation::Answer),
        };
        checked.map_err(|violation| {
            CallError::Violation(violation).of(&self.shared, self.target, RPCTypes::Vote)
        })
    }
}

/// Records each acknowledgement in `backlog`, and ends `answers` with an error if the follower falls too far behind.
fn tracked(
    answers: BoxStream<'_, Result<AppendResult<Types>, CallError>>,
    backlog: Arc<Backlog>,
) -> BoxStream<'_, Result<AppendResult<Types>, CallError>> {
    let overrun = backlog.overrun.clone();
    let answers = answers.take_until(overrun.clone().cancelled_owned());
    let answers = answers.inspect(move |answer| {
        if let Ok(Ok(matched)) = answer {
            backlog.advance(LogId::next_index(ours(matched.as_ref())));
        }
    });
    // Only an error makes openraft plan again, and find that the follower needs a snapshot.
    let error = stream::iter([Err(CallError::TooSlow)]);
    let error = error.filter(move |_| std::future::ready(overrun.is_cancelled()));
    answers.chain(error).boxed()
}

/// Opens a stream within the member's idle timeout.
pub(super) async fn open(
    shared: &NetworkContext,
    to: MemberId,
    purpose: Purpose,
) -> Result<(SendHalf, RecvHalf), CallError> {
    let limit = shared.idle_timeout(to);
    let opened = rt::timeout(limit, shared.connections.open(to, purpose)).await;
    Ok(opened.map_err(|_| CallError::Late(limit))??)
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Snapshot;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let shared = self.shared.clone();
        let target = self.target;
        let limit = self.limit(&option);
        let asked = rt::timeout(limit, self.ask(rpc)).await;
        let asked = asked.unwrap_or(Err(CallError::Late(limit)));
        asked.map_err(|error| error.of(&shared, target, RPCTypes::AppendEntries))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let shared = self.shared.clone();
        let target = self.target;
        Box::pin(async move {
            let named = {
                let shared = shared.clone();
                move |error: CallError| error.of(&shared, target, RPCTypes::AppendEntries)
            };
            if self.purpose == Purpose::Heartbeat {
                // `input` holds a single heartbeat. openraft sends no other heartbeat until this stream ends.
                let beat = async move {
                    let request = input.next().await?;
                    if self.shared.heartbeat.is_silent() {
                        return Some(Err(named(CallError::Silent)));
                    }
                    Some(self.append_entries(request, option).await)
                };
                return Ok(stream::once(beat).filter_map(std::future::ready).boxed());
            }
            // An idle leader opens no stream.
            let answers = async move {
                let Some(first) = input.next().await else {
                    return stream::empty().boxed();
                };
                let stopped = shared.replication_stopped(target, first.vote.leader_id.term);
                let first_index = LogId::next_index(ours(first.prev_log_id.as_ref()));
                let requests = stream::iter([first]).chain(input).boxed();
                stream::once(self.replicate(requests, first_index).boxed())
                    .flatten()
                    .take_until(stopped)
                    .boxed()
            };
            let answers = stream::once(answers).flatten();
            Ok(answers.map(move |answer| answer.map_err(&named)).boxed())
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let last = ours(rpc.last_log_id.as_ref());
        let checked = self.check_caution(last);
        checked.map_err(|error| error.of(&self.shared, self.target, RPCTypes::Vote))?;
        if rpc.leadership_transfer_from.is_none() {
            self.shared.heartbeat.note_campaign(rpc.vote.leader_id.term);
        }
        let call = Call::Vote {
            vote: types::vote(&rpc.vote),
            last,
            transfer: rpc.leadership_transfer_from.is_some(),
        };
        self.ask_vote(call, self.limit(&option)).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let vote = types::vote(&rpc.vote);
        let last = ours(rpc.last_log_id.as_ref());
        let checked = self.check_caution(last);
        checked.map_err(|error| error.of(&self.shared, self.target, RPCTypes::Vote))?;
        let me = Candidate {
            term: vote.term,
            last,
            member: self.shared.me,
        };
        let heartbeat = &self.shared.heartbeat;
        let lease = self.shared.heartbeat.timing().election_max;
        let outrun = || CallError::Outrun.of(&self.shared, self.target, RPCTypes::Vote);
        if heartbeat.elections.yields(vote.term, heartbeat.timing()) {
            return Err(CallError::Yields.of(&self.shared, self.target, RPCTypes::Vote));
        }
        heartbeat.campaigns();
        if !heartbeat.may_campaign(me, lease) {
            return Err(outrun());
        }
        let Ok(_slot) = self.shared.slots.pre_votes.try_acquire() else {
            let error = CallError::Busy;
            return Err(error.of(&self.shared, self.target, RPCTypes::Vote));
        };
        let call = Call::PreVote { vote, last };
        let answer = self.ask_vote(call, self.limit(&option)).await?;
        // This member may have granted a pre-vote to a better candidate meanwhile.
        if answer.vote_granted && !heartbeat.may_campaign(me, lease) {
            return Err(outrun());
        }
        Ok(answer)
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: SnapshotOf<Types, Snapshot>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        snapshot::send(&self.shared, self.target, vote, snapshot, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let vote = types::vote(req.from_leader());
        self.shared.heartbeat.elections.note_hand_over(vote.term);
        let call = Call::Transfer {
            vote,
            to: *req.to_node_id(),
            last: ours(req.last_log_id()),
        };
        let action = RPCTypes::TransferLeader;
        let limit = self.limit(&option);
        match self.call(call, action, limit).await? {
            CallAnswer::Accepted => Ok(Ok(())),
            CallAnswer::VoteChanged(actual) => Ok(Err(TransferLeaderError::VoteChanged {
                expected: *req.from_leader(),
                actual: types::raft_vote(actual),
            })),
            CallAnswer::Behind(actual) => Ok(Err(TransferLeaderError::LogNotFlushed {
                expected: req.last_log_id().copied(),
                actual: actual.map(types::raft_log_id),
            })),
            CallAnswer::Vote { .. } => {
                let error = CallError::Violation(ProtocolViolation::Answer);
                Err(error.of(&self.shared, self.target, action))
            }
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let clock = self.shared.heartbeat.clock.clone();
        let mut backoff = rt::Backoff::new(clock.timing().heartbeat.min(MAX_PAUSE), MAX_PAUSE);
        Some(Backoff::new(std::iter::repeat_with(move || {
            clock.raft_duration(backoff.step())
        })))
    }
}

fn ours(id: Option<&RaftLogId>) -> Option<LogId> {
    id.map(types::log_id)
}

/// Why a member did not answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CallError {
    #[error(transparent)]
    Line(#[from] OpenStreamError),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("this member has just granted a pre-vote to another candidate")]
    Outrun,
    #[error("this member has just handed over its lead")]
    Yields,
    #[error("after a power cut, this member does not campaign yet")]
    Cautious,
    #[error("the snapshot is damaged, and is being replaced")]
    Damaged,
    #[error("too many groups of this node elect at once")]
    Busy,
    #[error("no majority answers this leader, so it pauses its messages")]
    Silent,
    #[error("the follower is too far behind, so it gets a snapshot")]
    TooSlow,
    #[error("no answer for {0:?}")]
    Late(Duration),
    #[error(transparent)]
    Violation(#[from] ProtocolViolation),
    #[error("an entry cannot be sent: {0}")]
    Encode(#[from] mosaik_base::wire::EncodeError),
}

impl CallError {
    /// Converts to openraft's error. Errors that an immediate retry would not fix become
    /// `Unreachable`, which makes openraft back off.
    pub(super) fn of(
        self,
        shared: &NetworkContext,
        target: MemberId,
        action: RPCTypes,
    ) -> RPCError<Types> {
        match self {
            Self::Late(timeout) => RPCError::Timeout(Timeout {
                action,
                id: shared.me,
                target,
                timeout,
            }),
            Self::Link(LinkError::Truncated | LinkError::Stream(CloseCode::Done)) => {
                RPCError::Network(NetworkError::new(&self))
            }
            error => RPCError::Unreachable(Unreachable::new(&error)),
        }
    }
}
