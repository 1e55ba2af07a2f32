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
use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult};
use tokio::sync::Notify;

use super::{
    heartbeat::Heartbeat,
    last_contact::SentAt,
    network::CallError,
    types::{self, Types},
    wire::{self, ANSWER_FRAME, Answer, Append, Outgoing, ProtocolViolation, Sent},
};
use crate::{
    groups::storage::{LogId, Vote},
    id::MemberId,
    rt::{self, Instant, lock},
    transport::{CloseCode, Link, LinkError, LinkReceiver, RecvHalf, STREAM_WINDOW, SendHalf},
    wire::EncodeError,
};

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
const MIN_RATE: usize = 1024 * 1024;

/// A stream to a follower. It can be reused as long as the number of unanswered frames is known.
#[derive(Debug)]
pub(super) struct Line {
    tx: SendHalf,
    rx: Answers,
    /// The number of frames that `ask` has sent. `answered` counts their answers.
    asked: u64,
    answered: u64,
    /// Whether an operation is in progress or was left unfinished.
    busy: bool,
}

impl Line {
    /// Wraps a new stream to `follower`.
    pub(super) fn new(
        halves: (SendHalf, RecvHalf),
        follower: MemberId,
        pulse: Arc<Heartbeat>,
    ) -> Self {
        let Link { tx, rx } = Link::<(), Answer>::new(halves, ANSWER_FRAME);
        Self {
            tx: tx.into_half(),
            rx: Answers {
                rx,
                follower,
                pulse,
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
    ) -> Result<StreamAppendResult<Types>, CallError> {
        let mut append = encode(request)?;
        let mut out = Outgoing::default();
        let mut sent = VecDeque::new();
        let said = said(&append);
        self.busy = true;
        loop {
            let part = out.append(&mut append)?;
            sent.push_back(part);
            if part.whole {
                break;
            }
        }
        let before = self.asked;
        self.asked += sent.len() as u64;
        while let Some(mut step) = out.step() {
            self.tx.write_chunks(&mut step).await?;
        }
        self.busy = false;
        loop {
            let answer = self.rx.next().await?;
            if answer == Answer::Working {
                continue;
            }
            self.answered += 1;
            if self.answered > before {
                let part = sent.pop_front().ok_or(ProtocolViolation::Answer)?;
                self.rx.note(&answer, said);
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
                Answer::Conflict | Answer::Working => return Err(LinkError::Truncated.into()),
            }
        }
    }
}

/// Reads a follower's answers, and records each answer as contact with the follower.
#[derive(Debug)]
struct Answers {
    rx: LinkReceiver<Answer>,
    follower: MemberId,
    pulse: Arc<Heartbeat>,
}

impl Answers {
    async fn next(&mut self) -> Result<Answer, LinkError> {
        let answer = self.rx.recv().await?.ok_or(LinkError::Truncated)?;
        self.pulse.heard.note(self.follower, rt::now());
        Ok(answer)
    }

    /// Records the acknowledgement of a request sent at or after `sent_at`, unless the answer is a
    /// higher vote.
    fn note(&self, answer: &Answer, said: SentAt) {
        if !matches!(answer, Answer::Higher(_)) {
            self.pulse.obeyed.note(self.follower, said);
        }
    }
}

impl Drop for Line {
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
    line: &'s mut Line,
    input: S,
    patience: Duration,
) -> BoxStream<'s, Result<StreamAppendResult<Types>, CallError>>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    line.busy = true;
    let Line { tx, rx, busy, .. } = line;
    let flight = Arc::new(Flight::new(patience));
    let known = Known {
        follower: rx.follower,
        pulse: rx.pulse.clone(),
        upto: None,
    };
    let in_flight = InFlight {
        rx,
        flight: flight.clone(),
        next: None,
    };
    let mut answers = Box::pin(stream::unfold(in_flight, next_answer));
    let mut writer = Some(Box::pin(write(tx, input, known, flight.clone())));
    let mut overdue = Box::pin({
        let flight = flight.clone();
        async move { flight.overdue().await }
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
        if writer.is_none() && flight.is_empty() {
            ended = true;
            *busy = broken.is_some();
            return Poll::Ready(broken.take().map(Err));
        }
        if overdue.as_mut().poll(cx).is_ready() {
            ended = true;
            return Poll::Ready(Some(Err(CallError::Late(flight.patience))));
        }
        Poll::Pending
    });
    session.boxed()
}

/// Matches answers to requests in flight. `next` holds a result that was read ahead.
struct InFlight<'s> {
    rx: &'s mut Answers,
    flight: Arc<Flight>,
    next: Option<Outcome>,
}

type Outcome = Result<StreamAppendResult<Types>, CallError>;

impl InFlight<'_> {
    /// The next answer to a whole request.
    async fn answer(&mut self) -> Outcome {
        loop {
            let answer = self.rx.next().await?;
            if answer == Answer::Working {
                self.flight.moved();
                continue;
            }
            let (part, said) = self.flight.pop().ok_or(ProtocolViolation::Answer)?;
            self.rx.note(&answer, said);
            if let Some(result) = outcome(answer, part)? {
                return Ok(result);
            }
        }
    }
}

/// Returns the next answer to a whole request. If several successes are ready, returns only the
/// last, which implies the earlier successes.
async fn next_answer(mut answers: InFlight<'_>) -> Option<(Outcome, InFlight<'_>)> {
    let mut last = match answers.next.take() {
        Some(next) => next,
        None => answers.answer().await,
    };
    while let Ok(Ok(_)) = &last {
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
struct Known {
    follower: MemberId,
    pulse: Arc<Heartbeat>,
    upto: Option<LogId>,
}

impl Known {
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
        append.suffices = self.pulse.pairs.are_majority(self.follower, term);
        self.upto = append.commits().or(self.upto);
        Ok(Some(append))
    }
}

/// Writes requests as they arrive. Batches small requests that are ready, but never delays a
/// request.
async fn write<S>(
    tx: &mut SendHalf,
    mut input: S,
    mut known: Known,
    flight: Arc<Flight>,
) -> Result<(), CallError>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Unpin,
{
    let mut out = Outgoing::default();
    let mut more = true;
    while more {
        flight.room().await;
        let Some(request) = input.next().await else {
            break;
        };
        flight.send(known.append(request)?, &mut out)?;
        while out.len() < BATCH && flight.has_room() {
            match ready(&mut input).await {
                Poll::Ready(Some(request)) => flight.send(known.append(request)?, &mut out)?,
                Poll::Ready(None) => {
                    more = false;
                    break;
                }
                Poll::Pending => break,
            }
        }
        while let Some(mut step) = out.step() {
            tx.write_chunks(&mut step).await?;
            flight.moved();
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
struct Flight {
    parts: Mutex<Parts>,
    patience: Duration,
    room: Notify,
    sent: Notify,
}

struct Parts {
    /// Each frame, with a lower bound on its send time.
    queue: VecDeque<(Sent, SentAt)>,
    bytes: usize,
    /// The time of the last progress: an answer, a completed write, or a frame added to the empty
    /// queue.
    moved: Instant,
}

impl Flight {
    fn new(patience: Duration) -> Self {
        let parts = Parts {
            queue: VecDeque::new(),
            bytes: 0,
            moved: rt::now(),
        };
        Self {
            parts: Mutex::new(parts),
            patience,
            room: Notify::new(),
            sent: Notify::new(),
        }
    }

    /// Encodes `append` into `out`, and records its frames as in flight.
    fn send(&self, append: Option<Append>, out: &mut Outgoing) -> Result<(), EncodeError> {
        let Some(mut append) = append else {
            return Ok(());
        };
        let said = said(&append);
        loop {
            let part = out.append(&mut append)?;
            let mut parts = lock(&self.parts);
            if parts.queue.is_empty() {
                parts.moved = said.at;
            }
            parts.bytes += part.bytes;
            parts.queue.push_back((part, said));
            self.sent.notify_one();
            if part.whole {
                return Ok(());
            }
        }
    }

    fn pop(&self) -> Option<(Sent, SentAt)> {
        let mut parts = lock(&self.parts);
        let (part, said) = parts.queue.pop_front()?;
        parts.bytes -= part.bytes;
        parts.moved = rt::now();
        self.room.notify_one();
        Some((part, said))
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
        Some(parts.moved + self.patience + transfer)
    }
}

/// Timestamps a request that is about to be sent.
fn said(append: &Append) -> SentAt {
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
    part: Sent,
) -> Result<Option<StreamAppendResult<Types>>, ProtocolViolation> {
    match answer {
        Answer::Done => Ok(part.whole.then(|| Ok(part.last.map(types::raft_log_id)))),
        Answer::Conflict => {
            // A request without a previous entry cannot conflict.
            let prev = types::raft_log_id(part.prev.ok_or(ProtocolViolation::Answer)?);
            Ok(Some(Err(StreamAppendError::Conflict(prev))))
        }
        Answer::Higher(vote) => higher(vote).map(Some),
        Answer::Working => Ok(None),
    }
}

fn higher(vote: Vote) -> Result<StreamAppendResult<Types>, ProtocolViolation> {
    wire::check_vote(vote)?;
    Ok(Err(StreamAppendError::HigherVote(types::raft_vote(vote))))
}

#[cfg(test)]
mod tests;
