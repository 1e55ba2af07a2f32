//! The server side of openraft's network, over the connections of a node.
//!
//! openraft trusts its network, so every message from a peer is validated first. A protocol
//! violation closes only the stream, and never stops the node.

use std::{collections::VecDeque, io, pin::pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream, Fuse},
};
use mosaik_base::{
    id::{GroupId, MemberId},
    rt::{self, Instant, watch},
    wire::{END, MAX_FRAME, encode_frame, encode_frame_onto},
};
use mosaik_net::transport::{
    Arrival, CloseCode, Link, LinkError, LinkReceiver, RecvHalf, SendHalf,
};
use openraft::{
    async_runtime::watch::WatchReceiver as _,
    errors::{Fatal, RaftError},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError,
        TransferLeaderRequest, VoteRequest, VoteResponse,
    },
    type_config::alias::SnapshotOf,
};
use tokio::sync::mpsc;

use super::{
    backlog::Backlogs,
    connections::{MemberConnections, Purpose},
    contradiction::Contradiction,
    dyn_raft::DynRaft,
    favourite::Candidate,
    heartbeat::Heartbeat,
    intake::Intake,
    latest_stream::LatestWins,
    log::RaftLog,
    node::Node,
    pipeline::{MAX_IN_FLIGHT, MAX_IN_FLIGHT_BYTES},
    power_cut::Caution,
    snapshot,
    types::{self, EntryError, Types},
    wire::{
        ANSWER_FRAME, Answer, Append, CALL_FRAME, Call, CallAnswer, Offer, Probe, ProbeAnswer,
        ProtocolViolation, RECEIVING, TermAndCommit,
    },
};
use crate::{
    machine::applied_index::AppliedIndex,
    proto::{founding::charter::CharterId, log_id::LogId},
    snapshot::{format::Snapshot, store::SnapshotStore},
    storage::Vote,
};

/// How many times per lease a follower sends `Answer::Working` while it waits for its disk.
const WORKING: u32 = 4;
/// Timeout for serving a call, and for finishing a stream.
const CALL_LIMIT: Duration = Duration::from_secs(5);

/// The halves of a stream whose header was read, and the bytes already read after the header.
pub(crate) type Opened = (SendHalf, (RecvHalf, BytesMut));

/// Serves a stream from `from` until the stream ends. The caller must have read and checked the
/// header (group, charter id, from, to, purpose).
///
/// Do not drop this future early, even if the stream fails. It waits until openraft has handled all
/// submitted requests, so that requests cannot pile up behind a stalled disk.
pub(crate) async fn serve(
    node: &Node,
    purpose: Purpose,
    from: MemberId,
    opened: Opened,
) -> Result<(), ServeError> {
    let server = node.server();
    if from == server.me {
        return Err(ServeError::Myself);
    }
    match purpose {
        Purpose::Append | Purpose::Heartbeat => {
            // In Raft's own task, a request and its answer need no hand-over between tasks.
            let member = node.clone();
            let serving =
                async move { serve_entries(member.server(), purpose, from, opened).await };
            let served = node.bundle().run(serving.boxed()).await;
            served.unwrap_or(Err(ServeError::Stopped))
        }
        // Boxed, so that the long-lived streams of entries do not reserve their memory.
        Purpose::Probe => Box::pin(serve_probes(node, from, opened)).await,
        Purpose::Call => Box::pin(serve_call(server, from, opened)).await,
        Purpose::Snapshot => Box::pin(snapshot::serve(server, from, opened)).await,
    }
}

/// The parts of one member that are needed to serve its peers' Raft streams.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) me: MemberId,
    pub(super) group: GroupId,
    pub(super) charter_id: CharterId,
    pub(super) core: Box<dyn DynRaft>,
    pub(super) log: RaftLog,
    pub(super) store: SnapshotStore,
    pub(super) progress: Option<Arc<AppliedIndex>>,
    /// Admits one stream each of entries, heartbeats and probes per sender, and one snapshot
    /// stream in total.
    pub(super) turns: LatestWins<(Purpose, MemberId)>,
    /// Closed before an orderly stop. The member then takes no further entries, but still learns of commits.
    pub(super) intake: Intake,
    pub(super) heartbeat: Arc<Heartbeat>,
    pub(super) connections: Arc<dyn MemberConnections>,
    /// Restricts this member's votes while its log may lack entries that it has acknowledged, as after a power cut.
    pub(super) caution: Arc<Caution>,
    /// How much of the log each connected follower still needs, while this member leads.
    pub(super) backlogs: Arc<Backlogs>,
    /// Set once a leader has contradicted a committed entry.
    pub(super) contradiction: watch::Sender<Option<Contradiction>>,
}

impl Server {
    /// The duration of a leader's lease.
    fn lease(&self) -> Duration {
        self.heartbeat.timing().election_max
    }

    /// Returns this member's current term and commit index.
    pub(super) fn held(&self) -> TermAndCommit {
        let metrics = self.core.metrics();
        let metrics = metrics.borrow_watched();
        TermAndCommit {
            term: metrics.current_term,
            committed: metrics.local_committed.as_ref().map(types::log_id),
        }
    }

    fn is_voter(&self) -> bool {
        let metrics = self.core.metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .voter_ids()
            .any(|voter| voter == self.me)
    }

    /// This member's persisted vote.
    pub(super) fn vote(&self) -> Vote {
        types::vote(&self.core.metrics().borrow_watched().vote)
    }

    /// Rejects a pre-vote if this member is quiesced and its leader is alive, even though the lease
    /// has expired. A quiesced group sends no heartbeats, so a recent contact with the leader's node stands in for them.
    ///
    /// A pre-vote means that the candidate has lost contact with the leader, so this also wakes the
    /// member.
    fn answer_quiesced(&self) -> Option<CallAnswer> {
        if self.heartbeat.is_awake() {
            return None;
        }
        self.heartbeat.ask();
        let positions = self.core.positions();
        let last = positions.borrow_watched().last_log;
        let metrics = self.core.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        let last_contact = self.connections.last_contact(leader);
        let lease = self.heartbeat.timing().quiesced_lease();
        let is_leader_alive = last_contact.is_some_and(|at| at.elapsed() < lease);
        (leader == self.me || is_leader_alive).then(|| CallAnswer::Vote {
            vote: types::vote(&metrics.vote),
            granted: false,
            last: last.as_ref().map(types::log_id),
        })
    }

    /// Rejects a vote or pre-vote if a power cut keeps this member from supporting the candidate.
    fn answer_cautious(&self, last: Option<LogId>) -> Option<CallAnswer> {
        (!self.caution.allows(last)).then(|| CallAnswer::Vote {
            vote: self.vote(),
            granted: false,
            last: self.log.last(),
        })
    }

    /// Sets `contradiction` if the violation shows that `leader` lacks an entry which this member has committed.
    fn notice_loss(&self, leader: Vote, held: TermAndCommit, violation: &ProtocolViolation) {
        if let ProtocolViolation::Contradicts { id, committed } = *violation
            && held.committed_before(leader) == Some(committed)
        {
            let found = Contradiction {
                by: leader.candidate,
                ours: committed,
                theirs: id,
            };
            self.contradiction
                .send_if_modified(|known| known.is_none() && known.replace(found).is_none());
        }
    }

    /// Returns the offer if a correct leader of this group could have sent it.
    pub(super) fn checked(&self, from: MemberId, offer: Offer) -> Result<Offer, ProtocolViolation> {
        let header = &offer.header;
        if (header.group, header.charter_id) != (self.group, self.charter_id) {
            return Err(ProtocolViolation::Foreign);
        }
        let held = self.held();
        let checked = offer.check(from, held);
        checked.inspect_err(|violation| self.notice_loss(offer.vote, held, violation))?;
        Ok(offer)
    }

    /// Installs a snapshot under a leader's vote. Returns this member's vote afterwards.
    pub(super) async fn install(
        &self,
        vote: Vote,
        snapshot: SnapshotOf<Types, Snapshot>,
    ) -> Result<Vote, ServeError> {
        self.truncate_later_terms(vote, snapshot.snapshot.header().last)
            .await?;
        let installed = self.core.install(types::raft_vote(vote), snapshot).await;
        Ok(types::vote(&installed.map_err(stopped)?.vote))
    }

    /// Removes entries that have a lower index but a later term than the snapshot's `last` entry.
    ///
    /// Such entries were never committed, and no leader that holds `last` can have them. If they
    /// remained, openraft would see the log go backwards and fail a debug assertion. They are
    /// removed as a leader would remove them: by a request with a conflicting previous log id.
    async fn truncate_later_terms(&self, vote: Vote, last: LogId) -> Result<(), ServeError> {
        let Some(first) = self.log.first_after_term(last).await? else {
            return Ok(());
        };
        let previous = LogId {
            term: last.term,
            index: first.index,
        };
        let request = AppendEntriesRequest {
            vote: types::raft_vote(vote),
            prev_log_id: Some(types::raft_log_id(previous)),
            leader_commit: None,
            entries: Vec::new(),
        };
        let mut answers = self.core.append(stream::iter([request]).boxed());
        // The answer is a conflict or a higher vote. The install reports a higher vote again.
        match answers.next().await {
            Some(answer) => answer.map(drop).map_err(stopped),
            None => Err(ServeError::Stopped),
        }
    }
}

/// Serves a leader's stream of entries or heartbeats.
async fn serve_entries(
    server: &Server,
    purpose: Purpose,
    from: MemberId,
    (send, recv): Opened,
) -> Result<(), ServeError> {
    let Link { tx, mut rx } = Link::<(), ()>::resume((send, recv), MAX_FRAME);
    let mut tx = tx.into_half();
    let Some(turn) = server.turns.take((purpose, from)).await else {
        return Box::pin(end(tx, Err(ServeError::Superseded))).await;
    };
    let mut entries = Entries::new(server, from, purpose);
    let answered = tokio::select! {
        biased;
        () = turn.superseded() => Err(ServeError::Superseded),
        answered = entries.answer(&mut tx, &mut rx) => answered,
    };
    let ended = Box::pin(end(tx, answered)).await;
    entries.drain().await;
    ended
}

/// Passes the requests of one stream to openraft, and tracks their results.
struct Entries<'s> {
    server: &'s Server,
    from: MemberId,
    purpose: Purpose,
    /// Whether the latest request came from the current term or a later term.
    follows: bool,
    /// Whether no request has arrived yet.
    is_new: bool,
    /// openraft reads the receiver in its own task, which ends when this sender is dropped. The boxes keep an
    /// empty channel small.
    feed: Option<mpsc::Sender<Box<AppendEntriesRequest<Types>>>>,
    /// Fused, because openraft's stream panics if it is polled after its end.
    answers: Fuse<BoxStream<'s, Result<AppendResult<Types>, Fatal<Types>>>>,
    /// The requests that await their answers, and the sum of their sizes.
    waiting: VecDeque<PendingAppend>,
    bytes: usize,
}

/// A request that awaits its answer.
struct PendingAppend {
    size: usize,
    since: Instant,
    reply_to: Requester,
    /// The commit notification that this member submits to itself once the request is done. This is an *early commit*: the
    /// leader has stored the entries and forms a majority with this member, so this member need not wait to be told.
    commits: Option<AppendEntriesRequest<Types>>,
}

impl PendingAppend {
    fn is_mine(&self) -> bool {
        self.reply_to == Requester::Me
    }
}

/// The origin of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Requester {
    Leader,
    /// This member.
    Me,
}

impl<'s> Entries<'s> {
    fn new(server: &'s Server, from: MemberId, purpose: Purpose) -> Self {
        let (feed, requests) = mpsc::channel::<Box<_>>(MAX_IN_FLIGHT);
        let requests = stream::unfold(requests, async |mut requests| {
            Some((*requests.recv().await?, requests))
        });
        let mut answers: BoxStream<'s, _> = server.core.append(requests.boxed());
        // The leader takes an acknowledged heartbeat as a sign that this member can store entries. So the acknowledgement
        // waits while the disk is stuck.
        if purpose == Purpose::Heartbeat && !server.log.is_volatile() {
            let withhold = move |answer| async move {
                // A refusal acknowledges no entry, and a deposed leader must learn of it.
                if matches!(answer, Ok(Ok(_))) {
                    server.log.disk.wait_while_stuck(server.lease()).await;
                }
                answer
            };
            answers = answers.then(withhold).boxed();
        }
        Self {
            server,
            from,
            purpose,
            follows: true,
            is_new: true,
            feed: Some(feed),
            answers: answers.fuse(),
            waiting: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Submits incoming requests and sends their answers, until the peer finishes the stream.
    async fn answer(
        &mut self,
        tx: &mut SendHalf,
        rx: &mut LinkReceiver<()>,
    ) -> Result<(), ServeError> {
        let mut open = true;
        let server = self.server;
        let pause = || server.lease() / WORKING;
        let mut working = pin!(rt::sleep(pause()));
        let mut frames = Vec::new();
        while open || !self.waiting.is_empty() {
            let room = self.waiting.len() < MAX_IN_FLIGHT && self.bytes < MAX_IN_FLIGHT_BYTES;
            tokio::select! {
                biased;
                answer = self.answers.next(), if !self.waiting.is_empty() => {
                    let more = self.encode_answers(answer, &mut frames)?;
                    if !frames.is_empty() {
                        tx.write_all(&frames).await?;
                        frames.clear();
                    }
                    if !more {
                        return Ok(());
                    }
                }
                arrival = async { rx.if_room(room).await.arrival(RECEIVING).await }, if open => {
                    if arrival? == Arrival::Partial {
                        if self.follows && !self.waits_for_disk() {
                            tx.write_all(&keep_alive(&Answer::Receiving)?).await?;
                        }
                        continue;
                    }
                    let Some(frame) = rx.recv_frame().await? else {
                        open = false;
                        continue;
                    };
                    if self.waiting.is_empty() {
                        working.set(rt::sleep(pause()));
                    }
                    self.enqueue(&frame)?;
                }
                () = &mut working, if self.follows && !self.waiting.is_empty() => {
                    tx.write_all(&keep_alive(&Answer::Working)?).await?;
                    working.set(rt::sleep(pause()));
                }
                error = tx.upkeep() => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Whether the disk delays this member, so that a slow link is no excuse.
    fn waits_for_disk(&self) -> bool {
        let oldest = self.waiting.front();
        oldest.is_some_and(|oldest| oldest.since.elapsed() >= self.server.lease())
    }

    /// Validates one request of the leader, and submits it to openraft unless the intake is closed.
    fn enqueue(&mut self, frame: &Bytes) -> Result<(), ServeError> {
        let append = Append::decode(frame)?;
        let held = self.server.held();
        let checked = append.check(self.from, held);
        checked.inspect_err(|violation| self.server.notice_loss(append.vote, held, violation))?;
        self.follows = append.vote.term >= held.term;
        self.server.heartbeat.led(self.from);
        // A heartbeat names the last entry that this member has acknowledged to its sender. So does the first request
        // of a stream of entries, unless the leader still searches: among the entries of earlier terms, or for the
        // end of a learner's log. If the local log ends before an acknowledged entry, this member has lost entries.
        let resumes = std::mem::take(&mut self.is_new)
            && append
                .prev
                .is_some_and(|prev| prev.term == append.vote.term && prev.term == held.term)
            && self.server.is_voter();
        if (self.purpose == Purpose::Heartbeat || resumes)
            && self.follows
            && append.prev > self.server.log.last()
        {
            self.server.caution.note_lost(append.prev);
        }
        if let (Some(progress), Some(committed)) = (&self.server.progress, append.committed) {
            progress.report_committed(committed.index);
        }
        let last = append
            .entries
            .last()
            .filter(|_| self.follows)
            .map(|entry| entry.id);
        if self.purpose == Purpose::Append && !self.server.intake.admit(last) {
            return self.take_only_commit(&append);
        }
        let waiting = PendingAppend {
            size: frame.len(),
            since: rt::now(),
            reply_to: Requester::Leader,
            commits: append.commits().map(|last| committed(append.vote, last)),
        };
        self.feed(request(append)?, waiting)
    }

    /// Handles a request after the intake has closed. Commits the local entries that the leader has committed, and leaves the
    /// request unanswered.
    fn take_only_commit(&mut self, append: &Append) -> Result<(), ServeError> {
        // A log that ends in the leader's term is a prefix of the leader's log.
        let shared = (self.server.log.last()).filter(|last| last.term == append.vote.term);
        match shared.min(append.committed) {
            Some(upto) => self.notify_self(committed(append.vote, upto)),
            None => Ok(()),
        }
    }

    fn notify_self(&mut self, committed: AppendEntriesRequest<Types>) -> Result<(), ServeError> {
        let waiting = PendingAppend {
            size: 0,
            since: rt::now(),
            reply_to: Requester::Me,
            commits: None,
        };
        self.feed(committed, waiting)
    }

    fn feed(
        &mut self,
        request: AppendEntriesRequest<Types>,
        waiting: PendingAppend,
    ) -> Result<(), ServeError> {
        self.bytes += waiting.size;
        self.waiting.push_back(waiting);
        debug_assert!(
            self.waiting.len() <= MAX_IN_FLIGHT,
            "requests must not pile up"
        );
        let feed = self.feed.as_ref().ok_or(ServeError::Stopped)?;
        // The channel has capacity for all pending requests.
        feed.try_send(Box::new(request))
            .map_err(|_| ServeError::Stopped)
    }

    /// Encodes `answer` and all other ready answers, and submits any early commit that they allow.
    /// Returns whether more answers can follow.
    fn encode_answers(
        &mut self,
        answer: Option<Result<AppendResult<Types>, Fatal<Types>>>,
        frames: &mut Vec<u8>,
    ) -> Result<bool, ServeError> {
        let mut next = Some(answer);
        let mut commits = None;
        while let Some(answer) = next {
            let answer = answer.ok_or(ServeError::Stopped)?.map_err(stopped)?;
            let waiting = self.waiting.pop_front().ok_or(ServeError::Stopped)?;
            self.bytes -= waiting.size;
            let added = match (&answer, waiting.reply_to) {
                (Ok(_), Requester::Leader) => {
                    encode_frame_onto(&Answer::Done, ANSWER_FRAME, frames)
                }
                (Ok(_), Requester::Me) => Ok(()),
                // openraft answers no requests after an error. The error therefore serves as the
                // answer to the leader's next request, if there is one.
                (Err(_), Requester::Me) if self.waiting.iter().all(PendingAppend::is_mine) => {
                    Ok(())
                }
                (Err(error), _) => encode_frame_onto(&error_answer(error), ANSWER_FRAME, frames),
            };
            added.map_err(LinkError::from)?;
            if answer.is_err() {
                self.waiting.clear();
                return Ok(false);
            }
            // The latest commit implies the earlier ones, so one notification is enough.
            commits = waiting.commits.or(commits);
            let more = !self.waiting.is_empty();
            next = more.then(|| self.answers.next().now_or_never()).flatten();
        }
        if let Some(committed) = commits {
            self.notify_self(committed)?;
        }
        Ok(true)
    }

    /// Waits until openraft has answered all submitted requests.
    async fn drain(&mut self) {
        self.feed = None;
        while !self.waiting.is_empty() {
            match self.answers.next().await {
                Some(Ok(Ok(_))) => drop(self.waiting.pop_front()),
                // No more answers follow.
                _ => return,
            }
        }
    }
}

/// Finishes a stream, or resets it with the close code for the error.
pub(super) async fn end(
    mut tx: SendHalf,
    served: Result<(), ServeError>,
) -> Result<(), ServeError> {
    let code = match &served {
        Ok(()) => {
            let finished = async {
                tx.write_all(&END).await?;
                tx.finish().await
            };
            let finished = rt::timeout(CALL_LIMIT, finished).await;
            return finished.map_err(|_| ServeError::Late)?.or_else(given_up);
        }
        Err(ServeError::Violation(_) | ServeError::Myself) => CloseCode::Malformed,
        Err(ServeError::Late) => CloseCode::TimedOut,
        Err(ServeError::Superseded | ServeError::Store(_)) => CloseCode::NoCapacity,
        Err(ServeError::Stopped) => CloseCode::ShuttingDown,
        Err(ServeError::Link(_)) => CloseCode::Done,
    };
    tx.reset(code);
    match served {
        Err(ServeError::Link(error)) => given_up(error),
        served => served,
    }
}

/// Treats a deliberate reset by the leader as a normal end of the stream.
fn given_up(error: LinkError) -> Result<(), ServeError> {
    match error {
        LinkError::Stream(CloseCode::Done) => Ok(()),
        error => Err(error.into()),
    }
}

/// Encodes an answer that a follower sends while it waits for its disk or its link.
fn keep_alive(answer: &Answer) -> Result<Vec<u8>, LinkError> {
    Ok(encode_frame(answer, ANSWER_FRAME)?)
}

fn error_answer(error: &AppendError<Types>) -> Answer {
    match error {
        AppendError::Conflict { .. } => Answer::Conflict,
        AppendError::HigherVote(vote) => Answer::Higher(types::vote(vote)),
    }
}

/// Builds a commit notification for the entry `upto`, which was stored under `vote`.
fn committed(vote: Vote, upto: LogId) -> AppendEntriesRequest<Types> {
    let upto = Some(types::raft_log_id(upto));
    AppendEntriesRequest {
        vote: types::raft_vote(vote),
        prev_log_id: upto,
        leader_commit: upto,
        entries: Vec::new(),
    }
}

fn request(append: Append) -> Result<AppendEntriesRequest<Types>, ProtocolViolation> {
    let entries = append.entries.into_iter().map(types::raft_entry);
    let entries: Result<Vec<_>, EntryError> = entries.collect();
    Ok(AppendEntriesRequest {
        vote: types::raft_vote(append.vote),
        prev_log_id: append.prev.map(types::raft_log_id),
        leader_commit: append.committed.map(types::raft_log_id),
        entries: entries.map_err(|error| ProtocolViolation::Membership(error.to_string()))?,
    })
}

/// Answers a leader's [probes](super::probes) with this member's stored vote.
async fn serve_probes(node: &Node, from: MemberId, opened: Opened) -> Result<(), ServeError> {
    let Link { tx, mut rx } = Link::<(), Probe>::resume(opened, ANSWER_FRAME);
    let mut tx = tx.into_half();
    let Some(turn) = node.server().turns.take((Purpose::Probe, from)).await else {
        return end(tx, Err(ServeError::Superseded)).await;
    };
    let answered = tokio::select! {
        biased;
        () = turn.superseded() => Err(ServeError::Superseded),
        answered = answer_probes(node, &mut tx, &mut rx) => answered,
    };
    end(tx, answered).await
}

async fn answer_probes(
    node: &Node,
    tx: &mut SendHalf,
    rx: &mut LinkReceiver<Probe>,
) -> Result<(), ServeError> {
    loop {
        let probe = tokio::select! {
            biased;
            probe = rx.recv() => probe?,
            error = tx.upkeep() => return Err(error.into()),
        };
        let Some(Probe { number }) = probe else {
            return Ok(());
        };
        let vote = node.stored_vote().ok_or(ServeError::Stopped)?;
        let frame = encode_frame(&ProbeAnswer { number, vote }, ANSWER_FRAME);
        tx.write_all(&frame.map_err(LinkError::from)?).await?;
    }
}

async fn serve_call(
    server: &Server,
    from: MemberId,
    (send, recv): Opened,
) -> Result<(), ServeError> {
    let Link { mut tx, mut rx } = Link::<CallAnswer, Call>::resume((send, recv), CALL_FRAME);
    let answered = async {
        let answer = answer_call(server, from, &mut rx).await?;
        Ok(tx.send(&answer).await?)
    };
    // The caller has given up by this limit, and calls must not pile up on a busy member.
    let answered = rt::timeout(CALL_LIMIT, answered).await;
    let answered = answered.unwrap_or(Err(ServeError::Late));
    end(tx.into_half(), answered).await
}

async fn answer_call(
    server: &Server,
    from: MemberId,
    rx: &mut LinkReceiver<Call>,
) -> Result<CallAnswer, ServeError> {
    let call = rx.recv().await?.ok_or(LinkError::Truncated)?;
    call.check(from)?;
    if let Call::Vote { vote, last, .. } | Call::PreVote { vote, last } = call {
        // Term 0 is no campaign. With it, a member asks for the end of this log after a power cut.
        if vote.term > 0 {
            server.caution.saw_candidate();
        }
        if let Some(answer) = server.answer_cautious(last) {
            return Ok(answer);
        }
    }
    match call {
        Call::Vote {
            vote,
            last,
            transfer,
        } => {
            let last = last.map(types::raft_log_id);
            let mut request = VoteRequest::new(types::raft_vote(vote), last);
            // The call does not name the leader that hands over. No read relies on a lease, so any lease may end.
            request.leadership_transfer_from = transfer.then(|| types::raft_vote(server.vote()));
            voted(server.core.vote(request).await)
        }
        Call::PreVote { vote, last } => {
            if let Some(answer) = server.answer_quiesced() {
                return Ok(answer);
            }
            let candidate = Candidate {
                term: vote.term,
                last,
                member: from,
            };
            let last = last.map(types::raft_log_id);
            let request = VoteRequest::new(types::raft_vote(vote), last);
            let mut answer = voted(server.core.pre_vote(request).await)?;
            // openraft would grant the pre-votes of several candidates at once, which then split the vote.
            if let CallAnswer::Vote { granted, .. } = &mut answer {
                *granted = *granted && server.heartbeat.grants_pre_vote(candidate, server.lease());
            }
            Ok(answer)
        }
        Call::Transfer { vote, to, last } => {
            let last = last.map(types::raft_log_id);
            let request = TransferLeaderRequest::new(types::raft_vote(vote), to, last);
            let answer = server.core.transfer(request).await.map_err(stopped)?;
            Ok(match answer {
                Ok(()) => CallAnswer::Accepted,
                Err(TransferLeaderError::VoteChanged { actual, .. }) => {
                    CallAnswer::VoteChanged(types::vote(&actual))
                }
                Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
                    CallAnswer::Behind(actual.as_ref().map(types::log_id))
                }
            })
        }
    }
}

fn voted(answer: Result<VoteResponse<Types>, RaftError<Types>>) -> Result<CallAnswer, ServeError> {
    let answer = answer.map_err(|_| ServeError::Stopped)?;
    Ok(CallAnswer::Vote {
        vote: types::vote(&answer.vote),
        granted: answer.vote_granted,
        last: answer.last_log_id.as_ref().map(types::log_id),
    })
}

/// Discards the cause, which the member's status reports.
fn stopped(_: Fatal<Types>) -> ServeError {
    ServeError::Stopped
}

/// Why serving a Raft stream failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum ServeError {
    /// The stream broke. The peer opens a new stream when needed.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The peer is faulty or runs another version. This deserves a warning.
    #[error("the peer is at fault: {0}")]
    Violation(#[from] ProtocolViolation),
    /// The peer claims to be this member: it is faulty.
    #[error("the peer claims to be this member")]
    Myself,
    /// The peer stalled for too long, and will retry.
    #[error("the peer stalled for too long")]
    Late,
    /// A newer stream with the same purpose arrived. A newer snapshot stream may come from a later
    /// leader.
    #[error("a newer stream superseded this stream")]
    Superseded,
    #[error("a snapshot cannot be stored: {0}")]
    Store(#[from] io::Error),
    /// The member has stopped; its status says why.
    #[error("the member has stopped")]
    Stopped,
}
