//! The client's side of a session: the calls in flight to one server.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex, atomic::AtomicBool},
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use foldhash::HashMap;
use mosaik_base::{
    error_text::ErrorText,
    id::PeerId,
    rt::{self, Instant, lock},
    status::Verdict,
    trace::TraceContext,
};
use tokio::sync::Notify;

use crate::{
    history::{History, Sample},
    method::Reading,
    pipe::{MAX_BACKLOG, Outbox, Recipient},
    proto::{
        express::{REPORT_STEP, Reorder},
        frame::{COPIED, LARGE},
        load::{Load, Rating},
        message::{
            CallHeader, Cause, Extras, Failure, Malformed, Outcome, Part, STREAM_WINDOW, ToClient,
            ToServer, item_cost,
        },
        transit::{BURST_BYTES, Stamp},
    },
    unknown::Unknown,
};

/// The cost of read items at which the server gets new credit.
const CREDIT_STEP: u64 = STREAM_WINDOW / 4;

/// A method that both sides can use.
#[derive(Clone, Debug)]
pub(super) struct Agreed {
    pub(super) reading: Reading,
    pub(super) is_stream: bool,
    /// Whether both sides declare the method idempotent.
    pub(super) is_idempotent: bool,
    /// Whether the answers are `Result`s.
    pub(super) is_result: bool,
    /// Whether this client leaves it to the server to check the values of a request.
    pub(super) is_checked: bool,
    pub(super) unknown: Option<Arc<Unknown>>,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) peer: PeerId,
    /// For each method of the client: the agreement, or the reason why there is none.
    pub(super) methods: Vec<Result<Agreed, ErrorText>>,
    /// One history for each method of the client.
    pub(super) histories: Vec<Arc<History>>,
    /// Whether the server's node is ready, according to the catalog.
    pub(super) is_ready: AtomicBool,
    outbox: Arc<Outbox>,
    began: Instant,
    state: Mutex<State>,
    /// Notified when the session begins to close, and when a closing session has no call left.
    changed: Notify,
}

#[derive(Debug)]
struct State {
    next_id: u64,
    /// The attempts that exist. An attempt removes its entry when it is dropped.
    inboxes: HashMap<u64, Box<Inbox>>,
    /// The number of inboxes without an ending.
    open: usize,
    /// The bytes of their requests.
    open_bytes: usize,
    /// The cost of the express items whose arrival the server does not know.
    unreported: u64,
    /// Why the session takes no further call.
    closing: Option<String>,
    /// One load for each method of the client.
    loads: Vec<Load>,
}

/// The messages that have arrived for one attempt.
#[derive(Debug, Default)]
struct Inbox {
    method: usize,
    /// The deadline, from the start of the session.
    deadline: Duration,
    is_stream: bool,
    is_large: bool,
    request_len: usize,
    order: Option<Box<Reorder>>,
    /// The time of sending, until the first message arrives.
    sent_at: Option<Duration>,
    items: VecDeque<Bytes>,
    /// The cost of the items for which the server has no credit yet.
    uncredited: u64,
    /// The part of `uncredited` that the caller has read.
    read: u64,
    ending: Option<Result<Option<Bytes>, Failure>>,
    waker: Option<Waker>,
}

impl Session {
    pub(super) fn new(
        peer: PeerId,
        methods: Vec<Result<Agreed, ErrorText>>,
        histories: Vec<Arc<History>>,
        outbox: Arc<Outbox>,
        round_trip: Duration,
    ) -> Self {
        let state = State {
            next_id: 0,
            inboxes: HashMap::default(),
            open: 0,
            open_bytes: 0,
            unreported: 0,
            closing: None,
            loads: vec![Load::new(round_trip); methods.len()],
        };
        Self {
            peer,
            methods,
            histories,
            is_ready: true.into(),
            outbox,
            began: rt::now(),
            state: Mutex::new(state),
            changed: Notify::new(),
        }
    }

    pub(super) fn rating(&self, method: usize, now: Instant) -> Rating {
        lock(&self.state).loads[method].rating(now.duration_since(self.began))
    }

    /// Sends a request for a method that both sides have agreed on.
    pub(super) fn send(
        self: &Arc<Self>,
        method: usize,
        payload: Bytes,
        deadline: Instant,
        trace: Option<TraceContext>,
        extras: &Extras,
    ) -> Result<Attempt, Failure> {
        let agreed = self.methods[method].clone();
        let agreed = agreed.map_err(|why| Failure::not_run(Cause::NoServer, why))?;
        let payload = match &agreed.unknown {
            Some(unknown) => unknown.prepare(payload)?,
            None => payload,
        };
        let is_large = payload.len() > LARGE;
        let lane = self.outbox.lane_for(payload.len());
        let now = rt::now();
        // A large request leaves the queue when its call is dropped, so only small requests need a limit.
        if !is_large && lane.backlog() > MAX_BACKLOG {
            return Err(Failure::not_run(
                Cause::Busy,
                "too many requests wait to be sent to the server",
            ));
        }
        let mut state = lock(&self.state);
        if let Some(reason) = &state.closing {
            return Err(Failure::not_run(Cause::Closing, reason));
        }
        let id = state.next_id;
        let sent_at = now.duration_since(self.began);
        let inbox = Inbox {
            method,
            deadline: deadline.duration_since(self.began),
            is_stream: agreed.is_stream,
            is_large,
            request_len: payload.len(),
            sent_at: Some(sent_at),
            ..Inbox::default()
        };
        state.next_id += 1;
        state.open += 1;
        let is_first = state.open_bytes < BURST_BYTES;
        state.open_bytes += payload.len();
        state.inboxes.insert(id, Box::new(inbox));
        state.loads[method].sent(sent_at);
        let timeout_micros = deadline.saturating_duration_since(now).as_micros() as u64;
        let call = ToServer::Call(CallHeader {
            id,
            method: method as u32,
            timeout_micros,
            trace,
            stamp: (state.open_bytes >= BURST_BYTES).then_some(Stamp {
                micros: sent_at.as_micros() as u64,
                is_first,
            }),
            extras: extras.clone(),
        });
        lane.push(id, &call, payload, is_large || state.open > 1);
        Ok(Attempt {
            session: self.clone(),
            id,
            agreed,
        })
    }

    /// Takes no further calls. The first reason stays.
    pub(super) fn close(&self, reason: String) {
        lock(&self.state).closing.get_or_insert(reason);
        self.changed.notify_waiters();
    }

    /// Closes the session, and fails its open streams.
    pub(super) fn expel(&self, reason: String) {
        self.fail(Cause::Closing, reason, |inbox| inbox.is_stream);
    }

    /// Closes the session, and fails the calls that can be repeated. The other calls wait, because the server may live.
    pub(super) fn suspect(&self, reason: String) {
        self.fail(Cause::Disconnected, reason, |inbox| {
            let agreed = self.methods[inbox.method].as_ref();
            inbox.sent_at.is_some() && agreed.is_ok_and(|agreed| agreed.is_idempotent)
        });
        self.histories
            .iter()
            .for_each(|history| history.forget_failures());
    }

    /// Closes the session, and fails all its calls.
    pub(super) fn end(&self, cause: Cause, reason: String) {
        self.fail(cause, reason, |_| true);
        if cause == Cause::Disconnected {
            self.histories
                .iter()
                .for_each(|history| history.forget_failures());
        }
    }

    /// Returns the reason once the session is closing.
    pub(super) async fn closing(&self) -> String {
        self.until(|state| state.closing.clone()).await
    }

    /// Completes once the session is closing and has no call in flight.
    pub(super) async fn drained(&self) {
        self.until(|state| (state.closing.is_some() && state.open == 0).then_some(()))
            .await;
    }

    async fn until<T>(&self, find: impl Fn(&State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = find(&lock(&self.state)) {
                return found;
            }
            changed.await;
        }
    }

    fn fail(&self, cause: Cause, reason: String, matches: impl Fn(&Inbox) -> bool) {
        self.close(reason.clone());
        let mut state = lock(&self.state);
        let open = state
            .inboxes
            .iter()
            .filter(|(_, inbox)| inbox.ending.is_none() && matches(inbox));
        for id in open.map(|(id, _)| *id).collect::<BTreeSet<_>>() {
            let failure = Failure::new(self.cancel(id, &state.inboxes[&id]), cause, &reason);
            self.deliver(&mut state, id, |inbox| inbox.ending = Some(Err(failure)));
        }
    }

    /// Recalls a request, or else notifies the server.
    fn cancel(&self, id: u64, inbox: &Inbox) -> Outcome {
        if inbox.is_large && self.outbox.bulk.recall(id) {
            return Outcome::DidNotRun;
        }
        // The notice takes the lane of its request, so that it cannot overtake the request.
        let lane = if inbox.is_large {
            &self.outbox.bulk
        } else {
            &self.outbox.main
        };
        lane.push(id, &ToServer::Cancel { id }, Bytes::new(), true);
        Outcome::MayHaveRun
    }

    /// Changes the inbox of an attempt that has not ended, and wakes that attempt.
    fn deliver(&self, state: &mut State, id: u64, change: impl FnOnce(&mut Inbox)) {
        let Some(inbox) = state
            .inboxes
            .get_mut(&id)
            .filter(|inbox| inbox.ending.is_none())
        else {
            return;
        };
        change(inbox);
        if let Some(sent_at) = inbox.sent_at.take() {
            let now = self.began.elapsed();
            let agreed = self.methods[inbox.method].as_ref();
            let sample = match &inbox.ending {
                Some(ending) => Sample::of(ending, agreed.is_ok_and(|agreed| agreed.is_checked)),
                None => Verdict::Ok.into(),
            };
            self.record(inbox.method, sample, state.closing.is_some(), sent_at, now);
            self.rate(
                &mut state.loads[inbox.method],
                inbox,
                now,
                now.saturating_sub(sent_at),
            );
        }
        let waker = inbox.waker.take();
        let has_ended = inbox.ending.is_some();
        if has_ended {
            let request_len = inbox.request_len;
            self.count_ending(state, request_len);
        }
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Counts the first message of an attempt in the load of its method.
    fn rate(&self, load: &mut Load, inbox: &Inbox, now: Duration, took: Duration) {
        let answer = match &inbox.ending {
            None => inbox.items.front(),
            Some(Ok(answer)) => answer.as_ref(),
            Some(Err(failure)) => {
                return match (failure.cause, failure.outcome) {
                    (Cause::Undecodable | Cause::TooLarge, Outcome::DidNotRun) => load.skipped(now),
                    (Cause::Refused, _) => load.erred(now, took),
                    _ => load.failed(now),
                };
            }
        };
        let is_err = |method: &Agreed| {
            method.is_result && answer.is_some_and(|answer| method.reading.is_err(answer))
        };
        match self.methods[inbox.method].as_ref().is_ok_and(is_err) {
            true => load.erred(now, took),
            false => load.answered(now, took),
        }
    }

    fn record(
        &self,
        method: usize,
        sample: Sample,
        is_closing: bool,
        sent_at: Duration,
        now: Duration,
    ) {
        // The successor of a closing server may already share the history.
        let sample = if is_closing {
            sample.without_symptom()
        } else {
            sample
        };
        self.histories[method].record(sample, now.saturating_sub(sent_at), self.began + now);
    }

    fn count_ending(&self, state: &mut State, request_len: usize) {
        state.open_bytes -= request_len;
        state.open -= 1;
        if state.open == 0 && state.closing.is_some() {
            self.changed.notify_waiters();
        }
    }
}

impl Recipient for Session {
    type Header = ToClient;

    fn receive(
        self: &Arc<Self>,
        header: ToClient,
        payload: Bytes,
        _: Duration,
    ) -> Result<(), Malformed> {
        let (id, part) = match header {
            ToClient::Closing { reason } => {
                self.close(reason);
                self.histories
                    .iter()
                    .for_each(|history| history.forget_failures());
                return Ok(());
            }
            ToClient::Part { id, index, part } => {
                return self.reorder(id, index, part, payload);
            }
            ToClient::Answer { id } => (id, None),
            ToClient::Failed { id, failure } => (id, Some(Part::Failed(failure))),
        };
        self.accept(&mut lock(&self.state), id, part, payload)
    }
}

impl Session {
    /// Takes a part of a stream from either lane.
    fn reorder(&self, id: u64, index: u64, part: Part, payload: Bytes) -> Result<(), Malformed> {
        let mut state = lock(&self.state);
        if part == Part::Express {
            state.unreported += item_cost(payload.len());
        }
        if state.unreported >= REPORT_STEP {
            let cost = std::mem::take(&mut state.unreported);
            (self.outbox.main).push(id, &ToServer::Arrived { cost }, Bytes::new(), false);
        }
        let Some(inbox) = state.inboxes.get_mut(&id) else {
            return Ok(());
        };
        let mut due = inbox
            .order
            .get_or_insert_default()
            .push(index, part, payload)?;
        while let Some((part, payload)) = due {
            self.accept(&mut state, id, Some(part), payload)?;
            due = state
                .inboxes
                .get_mut(&id)
                .and_then(|inbox| inbox.order.as_mut()?.pop());
        }
        Ok(())
    }

    /// Takes the next message of an attempt. A message without a `part` is an answer.
    fn accept(
        &self,
        state: &mut State,
        id: u64,
        part: Option<Part>,
        mut payload: Bytes,
    ) -> Result<(), Malformed> {
        let (is_stream, ending) = match part {
            None => (Some(false), Some(Ok(Some(std::mem::take(&mut payload))))),
            Some(Part::Item | Part::Express) => (Some(true), None),
            Some(Part::End) => (Some(true), Some(Ok(None))),
            Some(Part::Failed(failure)) => {
                // A server refuses a request that is too large before its end.
                self.outbox.bulk.recall(id);
                (None, Some(Err(failure)))
            }
        };
        let is_invalid = |inbox: &Inbox| {
            is_stream.is_some_and(|is_stream| is_stream != inbox.is_stream)
                || ending.is_none() && inbox.uncredited >= STREAM_WINDOW
        };
        if state
            .inboxes
            .get(&id)
            .is_some_and(|inbox| is_invalid(inbox))
        {
            return Err(Malformed);
        }
        self.deliver(state, id, |inbox| match ending {
            Some(ending) => inbox.ending = Some(ending),
            None => {
                inbox.uncredited += item_cost(payload.len());
                // A small item that waits for its reader must not keep a whole read buffer alive.
                let copy = (payload.len() <= COPIED).then(|| Bytes::copy_from_slice(&payload));
                inbox.items.push_back(copy.unwrap_or(payload));
            }
        });
        Ok(())
    }
}

/// One request to one server. Dropping it cancels the request.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) session: Arc<Session>,
    pub(super) agreed: Agreed,
    id: u64,
}

impl Attempt {
    /// The answer, the next item, or `None` at the end of a stream.
    pub(super) fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Failure>> {
        let mut state = lock(&self.session.state);
        let id = self.id;
        let Some(inbox) = state.inboxes.get_mut(&id) else {
            return Poll::Ready(Ok(None));
        };
        if let Some(item) = inbox.items.pop_front() {
            inbox.read += item_cost(item.len());
            if inbox.read >= CREDIT_STEP && inbox.ending.is_none() {
                let cost = std::mem::take(&mut inbox.read);
                inbox.uncredited -= cost;
                (self.session.outbox.main).push(
                    id,
                    &ToServer::Credit { id, cost },
                    Bytes::new(),
                    false,
                );
            }
            return Poll::Ready(Ok(Some(item)));
        }
        let Some(ending) = inbox.ending.take() else {
            inbox.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        state.inboxes.remove(&id);
        Poll::Ready(ending)
    }

    /// Cancels the request, and returns whether its handler has run.
    pub(super) fn cancel(&self) -> Outcome {
        let session = &self.session;
        let mut state = lock(&self.session.state);
        let Some(inbox) = state.inboxes.remove(&self.id) else {
            return Outcome::MayHaveRun;
        };
        match &inbox.ending {
            Some(Err(failure)) => failure.outcome,
            Some(Ok(_)) => Outcome::Ran,
            None => {
                if let Some(sent_at) = inbox.sent_at {
                    let now = session.began.elapsed();
                    let verdict = match now < inbox.deadline {
                        true => Verdict::Cancelled,
                        false => Verdict::TimedOut,
                    };
                    session.record(
                        inbox.method,
                        verdict.into(),
                        state.closing.is_some(),
                        sent_at,
                        now,
                    );
                    state.loads[inbox.method].abandoned(now, now.saturating_sub(sent_at));
                }
                session.count_ending(&mut state, inbox.request_len);
                session.cancel(self.id, &inbox)
            }
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.cancel();
    }
}
