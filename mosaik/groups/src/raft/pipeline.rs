//! Pipelined replication to one follower: many requests in flight on one stream, answered in order.

use std::{
    collections::VecDeque,
    pin::pin,
    sync::{Arc, Mutex},
    task::Poll,
    time::Duration,
};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use mosaik_base::{
    id::MemberId,
    rt::{self, Instant, lock},
    wire::EncodeError,
};
use mosaik_net::transport::{
    CloseCode, Link, LinkError, LinkReceiver, RecvHalf, STREAM_WINDOW, SendHalf,
};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::sync::Notify;

use super::{
    commit_delay::CommitDelay,
    heartbeat::Heartbeat,
    last_contact::SentAt,
    network::CallError,
    types::{self, Types},
    wire::{self, ANSWER_FRAME, Answer, Append, Outgoing, ProtocolViolation, SentFrame},
};
use crate::storage::{LogId, Vote};

/// Maximum number of requests in flight to one follower.
pub(super) const MAX_IN_FLIGHT: usize = 64;
/// Limit on the bytes in flight to one follower. The last request may exceed the limit.
pub(super) const MAX_IN_FLIGHT_BYTES: usize = 16 * 1024 * 1024;
/// Ready requests are combined into one write until they reach this size in bytes.
const BATCH: usize = 64 * 1024;
/// Number of unanswered heartbeats at which their stream is reopened.
const MAX_UNANSWERED: u64 = MAX_IN_FLIGHT as u64;
/// The assumed minimum bandwidth, in bytes per second. The timeout grows by the transfer time of
/// the bytes in flight.
const MIN_RATE: usize = 128 * 1024;

/// A stream to a follower. It can be reused as long as the number of unanswered frames is known.
#[derive(Debug)]
pub(super) struct AppendStream {
    tx: SendHalf,
    rx: Answers,
    /// The number of frames that `ask` has sent. `answered` counts their answers.
    asked: u64,
    answered: u64,
    /// Whether an operation is in progress or was left unfinished.
    busy: bool,
}

impl AppendStream {
    /// Wraps a new stream to `follower`.
    pub(super) fn new(
        halves: (SendHalf, RecvHalf),
        follower: MemberId,
        heartbeat: Arc<Heartbeat>,
    ) -> Self {
        let Link { tx, rx } = Link::<(), Answer>::new(halves, ANSWER_FRAME);
        Self {
            tx: tx.into_half(),
            rx: Answers {
                rx,
                follower,
                heartbeat,
            },
            asked: 0,
            answered: 0,
            busy: false,
        }
    }

    pub(super) fn is_reusable(&self) -> bool {
        !self.busy && self.asked - self.answered < MAX_UNANSWERED
    }

    /// Sends one request and waits for its answer. Skips the answers to earlier, abandoned
    /// requests.
    pub(super) async fn ask(
        &mut self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, CallError> {
        let heartbeat = request.entries.is_empty().then(|| request.clone());
        let mut append = encode(request)?;
        let mut out = Outgoing::default();
        let mut sent = VecDeque::new();
        let sent_at = sent_at(&append);
        // If the caller cancels during the write, the stream may end within a frame, and must not be reused.
        self.busy = true;
        loop {
            let part = out.append(&mut append)?;
            sent.push_back(part);
            if part.whole {
                break;
            }
        }
        let before = self.asked;
        let mut last_sent = sent_at.at;
        self.asked += sent.len() as u64;
        while let Some(mut step) = out.step() {
            self.tx.write_chunks(&mut step).await?;
        }
        self.busy = false;
        loop {
            let answer = self.next_answer(heartbeat.as_ref(), &mut last_sent).await?;
            if matches!(answer, Answer::Working | Answer::Receiving) {
                continue;
            }
            self.answered += 1;
            // Answers come in order, so the first `before` answers belong to earlier requests.
            if self.answered > before {
                let part = sent.pop_front().ok_or(ProtocolViolation::Answer)?;
                self.rx.note(&answer, sent_at);
                if let Some(result) = outcome(answer, part)? {
                    // The follower ends the stream with an error.
                    self.busy = result.is_err();
                    return Ok(result);
                }
                continue;
            }
            match answer {
                Answer::Done => {}
                Answer::Higher(vote) => {
                    self.busy = true;
                    return Ok(higher(vote)?);
                }
                // The conflict concerns an earlier request, not this request.
                Answer::Conflict | Answer::Working | Answer::Receiving => {
                    return Err(LinkError::Truncated.into());
                }
            }
        }
    }

    /// Waits for an answer, and repeats a `heartbeat` meanwhile. openraft sends only one heartbeat in each round trip,
    /// and a follower may have kept a timeout that is shorter.
    async fn next_answer(
        &mut self,
        heartbeat: Option<&AppendEntriesRequest<Types>>,
        last_sent: &mut Instant,
    ) -> Result<Answer, CallError> {
        while let Some(request) =
            heartbeat.filter(|_| self.asked - self.answered < MAX_UNANSWERED / 2)
        {
            let pause = self.rx.heartbeat.timing().heartbeat * 5 / 2;
            if let Ok(answer) = rt::timeout_at(*last_sent + pause, self.rx.next()).await {
                return Ok(answer?);
            }
            if self.rx.heartbeat.is_silent() || !self.rx.heartbeat.is_awake() {
                break;
            }
            let mut out = Outgoing::default();
            out.append(&mut encode(request.clone())?)?;
            self.busy = true;
            self.asked += 1;
            *last_sent = rt::now();
            while let Some(mut step) = out.step() {
                self.tx.write_chunks(&mut step).await?;
            }
            self.busy = false;
        }
        Ok(self.rx.next().await?)
    }
}

/// Reads a follower's answers, and records when they arrive.
#[derive(Debug)]
struct Answers {
    rx: LinkReceiver<Answer>,
    follower: MemberId,
    heartbeat: Arc<Heartbeat>,
}

impl Answers {
    async fn next(&mut self) -> Result<Answer, LinkError> {
        let answer = self.rx.recv().await?.ok_or(LinkError::Truncated)?;
        let arrivals = match self.rx.is_tcp() {
            true => &self.heartbeat.last_tcp_answer,
            false => &self.heartbeat.last_contact,
        };
        arrivals.note(self.follower, rt::now());
        if answer == Answer::Receiving {
            self.heartbeat.last_transfer.note(self.follower, rt::now());
        }
        Ok(answer)
    }

    /// Records the acknowledgement of a request sent at or after `sent_at`, unless the answer is a
    /// higher vote.
    fn note(&self, answer: &Answer, sent_at: SentAt) {
        if !matches!(answer, Answer::Higher(_)) {
            self.heartbeat.acked_heartbeats.note(self.follower, sent_at);
        }
    }
}

impl Drop for AppendStream {
    /// Signals to the follower that the stream was closed on purpose.
    fn drop(&mut self) {
        self.tx.reset(CloseCode::Done);
    }
}

/// Sends the requests from `input` and yields their answers.
///
/// Ends after the first error, or once `input` has ended and all requests are answered. Only in the
/// second case is the stream reusable.
pub(super) fn session<'s, S>(
    append_stream: &'s mut AppendStream,
    input: S,
    idle_timeout: Duration,
) -> BoxStream<'s, Result<AppendResult<Types>, CallError>>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    append_stream.busy = true;
    let AppendStream { tx, rx, busy, .. } = append_stream;
    // A request and its answer may both meet a stalled socket.
    let window = Arc::new(SendWindow::new(idle_timeout.max(2 * tx.longest_pause())));
    let follower_commit = FollowerCommit {
        follower: rx.follower,
        heartbeat: rx.heartbeat.clone(),
        upto: None,
    };
    let in_flight = ResultReader {
        rx,
        window: window.clone(),
        next: None,
    };
    let mut answers = Box::pin(stream::unfold(in_flight, next_answer));
    let mut writer = Some(Box::pin(write(tx, input, follower_commit, window.clone())));
    let mut overdue = Box::pin({
        let window = window.clone();
        async move { window.overdue().await }
    });
    let mut broken = None;
    let mut ended = false;
    let session = stream::poll_fn(move |cx| {
        if ended {
            return Poll::Ready(None);
        }
        if let Poll::Ready(answer) = answers.poll_next_unpin(cx) {
            ended = !matches!(answer, Some(Ok(Ok(_))));
            return Poll::Ready(answer);
        }
        if let Some(writing) = &mut writer
            && let Poll::Ready(written) = writing.as_mut().poll(cx)
        {
            writer = None;
            broken = written.err();
        }
        // Report a write error last: the follower's earlier answers are more informative.
        if writer.is_none() && window.is_empty() {
            ended = true;
            *busy = broken.is_some();
            return Poll::Ready(broken.take().map(Err));
        }
        if overdue.as_mut().poll(cx).is_ready() {
            ended = true;
            return Poll::Ready(Some(Err(CallError::Late(window.idle_timeout))));
        }
        Poll::Pending
    });
    session.boxed()
}

/// Matches answers to requests in flight. `next` holds a result that was read ahead.
struct ResultReader<'s> {
    rx: &'s mut Answers,
    window: Arc<SendWindow>,
    next: Option<Answered>,
}

type Answered = Result<AppendResult<Types>, CallError>;

impl ResultReader<'_> {
    /// The next answer to a whole request.
    async fn answer(&mut self) -> Answered {
        loop {
            let answer = self.rx.next().await?;
            if matches!(answer, Answer::Working | Answer::Receiving) {
                self.window.moved();
                continue;
            }
            let (part, sent_at) = self.window.pop().ok_or(ProtocolViolation::Answer)?;
            self.rx.note(&answer, sent_at);
            if let Some(result) = outcome(answer, part)? {
                return Ok(result);
            }
        }
    }
}

/// Returns the next answer to a whole request. If several successes are ready, returns only the
/// last, which implies the earlier successes.
async fn next_answer(mut answers: ResultReader<'_>) -> Option<(Answered, ResultReader<'_>)> {
    let mut last = match answers.next.take() {
        Some(next) => next,
        None => answers.answer().await,
    };
    while matches!(last, Ok(Ok(_))) && !answers.window.is_empty() {
        match answers.answer().now_or_never() {
            Some(next @ Ok(Ok(_))) => last = next,
            next => {
                answers.next = next;
                break;
            }
        }
    }
    Some((last, answers))
}

/// Tracks the entries that a follower [commits by itself](super::early_commit) once it has stored
/// them.
struct FollowerCommit {
    follower: MemberId,
    heartbeat: Arc<Heartbeat>,
    upto: Option<LogId>,
}

impl FollowerCommit {
    fn last_call(&self) -> Option<Instant> {
        self.heartbeat.last_call.get(&self.follower)
    }

    /// Encodes a request. Returns `None` for a commit notification that the follower does not need.
    fn append(
        &mut self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<Option<Append>, EncodeError> {
        let mut append = encode(request)?;
        let term = append.vote.term;
        if append.entries.is_empty() {
            let is_known = self.upto.is_some() && append.committed <= self.upto;
            return Ok((!is_known).then_some(append));
        }
        append.suffices = self
            .heartbeat
            .early_commit
            .are_majority(self.follower, term);
        self.upto = append.commits().or(self.upto);
        Ok(Some(append))
    }
}

/// Writes requests as they arrive. Batches small requests that are ready, but never delays an
/// entry.
async fn write<S>(
    tx: &mut SendHalf,
    input: S,
    mut follower_commit: FollowerCommit,
    window: Arc<SendWindow>,
) -> Result<(), CallError>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Unpin,
{
    let mut out = Outgoing::default();
    let mut input = input.fuse();
    let mut delay = CommitDelay::default();
    let mut more = true;
    while more {
        let next = async {
            window.room().await;
            match follower_commit.upto {
                // A follower that commits early rarely needs a notification.
                Some(_) => input.next().await,
                None => delay.next(&mut input, || follower_commit.last_call()).await,
            }
        };
        let request = tokio::select! {
            biased;
            request = next => request,
            error = tx.upkeep() => return Err(error.into()),
        };
        let Some(request) = request else {
            break;
        };
        window.send(follower_commit.append(request)?, &mut out)?;
        while out.len() < BATCH && window.has_room() {
            match ready(&mut input).await {
                Poll::Ready(Some(request)) => {
                    window.send(follower_commit.append(request)?, &mut out)?
                }
                Poll::Ready(None) => {
                    more = false;
                    break;
                }
                Poll::Pending => break,
            }
        }
        while let Some(mut step) = out.step() {
            tx.write_chunks(&mut step).await?;
            window.moved();
        }
    }
    while !window.is_empty() {
        tokio::select! {
            biased;
            () = window.room.notified() => {}
            error = tx.upkeep() => return Err(error.into()),
        }
    }
    Ok(())
}

/// The next item if there is one already.
async fn ready<S: Stream + Unpin>(input: &mut S) -> Poll<Option<S::Item>> {
    let mut next = pin!(input.next());
    std::future::poll_fn(|cx| Poll::Ready(next.as_mut().poll(cx))).await
}

/// The frames that were sent and are not yet answered.
struct SendWindow {
    parts: Mutex<WindowState>,
    idle_timeout: Duration,
    room: Notify,
    sent: Notify,
}

struct WindowState {
    /// Each frame, with a lower bound on its send time.
    queue: VecDeque<(SentFrame, SentAt)>,
    bytes: usize,
    /// The time of the last progress: an answer, a completed write, or a frame added to the empty
    /// queue.
    moved: Instant,
}

impl SendWindow {
    fn new(idle_timeout: Duration) -> Self {
        let parts = WindowState {
            queue: VecDeque::new(),
            bytes: 0,
            moved: rt::now(),
        };
        Self {
            parts: Mutex::new(parts),
            idle_timeout,
            room: Notify::new(),
            sent: Notify::new(),
        }
    }

    /// Encodes `append` into `out`, and records its frames as in flight.
    fn send(&self, append: Option<Append>, out: &mut Outgoing) -> Result<(), EncodeError> {
        debug_assert!(
            self.has_room(),
            "only the last request may exceed the window"
        );
        let Some(mut append) = append else {
            return Ok(());
        };
        let sent_at = sent_at(&append);
        loop {
            let part = out.append(&mut append)?;
            let mut parts = lock(&self.parts);
            if parts.queue.is_empty() {
                parts.moved = sent_at.at;
            }
            parts.bytes += part.bytes;
            parts.queue.push_back((part, sent_at));
            self.sent.notify_one();
            if part.whole {
                return Ok(());
            }
        }
    }

    fn pop(&self) -> Option<(SentFrame, SentAt)> {
        let mut parts = lock(&self.parts);
        let (part, sent_at) = parts.queue.pop_front()?;
        parts.bytes -= part.bytes;
        parts.moved = rt::now();
        self.room.notify_one();
        Some((part, sent_at))
    }

    fn moved(&self) {
        lock(&self.parts).moved = rt::now();
    }

    fn is_empty(&self) -> bool {
        lock(&self.parts).queue.is_empty()
    }

    fn has_room(&self) -> bool {
        let parts = lock(&self.parts);
        parts.queue.len() < MAX_IN_FLIGHT && parts.bytes < MAX_IN_FLIGHT_BYTES
    }

    async fn room(&self) {
        while !self.has_room() {
            self.room.notified().await;
        }
    }

    /// Completes once a frame is unanswered and there has been no progress for too long.
    async fn overdue(&self) {
        loop {
            match self.deadline() {
                None => self.sent.notified().await,
                Some(deadline) if deadline <= rt::now() => return,
                Some(deadline) => rt::sleep_until(deadline).await,
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let parts = lock(&self.parts);
        if parts.queue.is_empty() {
            return None;
        }
        // Unwritten bytes need no extra time, because each completed write counts as progress.
        let bytes = parts.bytes.min(STREAM_WINDOW as usize);
        let millis = bytes * 1000 / MIN_RATE;
        let transfer = Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX));
        Some(parts.moved + self.idle_timeout + transfer)
    }
}

/// Timestamps a request that is about to be sent.
fn sent_at(append: &Append) -> SentAt {
    SentAt {
        term: append.vote.term,
        at: rt::now(),
    }
}

fn encode(request: AppendEntriesRequest<Types>) -> Result<Append, EncodeError> {
    let entries = request.entries.into_iter().map(types::record);
    Ok(Append {
        vote: types::vote(&request.vote),
        prev: request.prev_log_id.as_ref().map(types::log_id),
        committed: request.leader_commit.as_ref().map(types::log_id),
        suffices: false,
        entries: entries.collect::<Result<_, _>>()?,
    })
}

/// Converts the answer to one frame into the request's result. Returns `None` unless the frame is
/// the request's last or the answer is an error.
fn outcome(
    answer: Answer,
    part: SentFrame,
) -> Result<Option<AppendResult<Types>>, ProtocolViolation> {
    match answer {
        Answer::Done => Ok(part.whole.then(|| Ok(part.last.map(types::raft_log_id)))),
        Answer::Conflict => {
            // A request without a previous entry cannot conflict.
            let prev = types::raft_log_id(part.prev.ok_or(ProtocolViolation::Answer)?);
            Ok(Some(Err(AppendError::Conflict {
                log_id: prev,
                hint: None,
            })))
        }
        Answer::Higher(vote) => higher(vote).map(Some),
        Answer::Working | Answer::Receiving => Ok(None),
    }
}

fn higher(vote: Vote) -> Result<AppendResult<Types>, ProtocolViolation> {
    wire::check_vote(vote)?;
    Ok(Err(AppendError::HigherVote(types::raft_vote(vote))))
}

#[cfg(test)]
mod tests;
