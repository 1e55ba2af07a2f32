//! Drives one call to its first answer: chooses servers, repeats and hedges.

use std::{
    future::{pending, poll_fn},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use mosaik_base::{
    id::PeerId,
    metrics,
    rt::{self, Instant},
    status::Verdict,
    trace::{RpcSpan, TraceContext},
};

use super::{
    routes::{Choice, Route, Routes, SHUT_DOWN, Target, Wish, is_ready},
    session::{Attempt, Session},
};
use crate::{
    error::CallError,
    proto::{
        message::{Cause, Extras, Failure, Outcome},
        repeat::{self, MAX_ATTEMPTS, Next},
    },
    tallies::{self, verdict},
    value::Incoming,
};

/// The mean delay before a repeat.
const REPEAT_DELAY: Duration = Duration::from_millis(2);
/// A longer timeout counts as this timeout, so that no deadline overflows.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Keeps a client's sessions open, for its handles and their calls.
#[derive(Debug)]
pub(super) struct Lease(pub(super) Arc<Routes>);

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.tasks.cancel();
    }
}

/// An encoded call.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) lease: Arc<Lease>,
    pub(super) method: usize,
    pub(super) payload: Bytes,
    pub(super) target: Target,
    pub(super) deadline: Deadline,
    pub(super) fail_fast: bool,
    pub(super) trace: Option<TraceContext>,
    pub(super) extras: Extras,
}

/// The time of a call, from its first poll.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    pub(super) began: Instant,
    pub(super) at: Instant,
}

impl Deadline {
    /// Ends after `timeout`, or with the deadline of the enclosing idempotent handler.
    pub(super) fn after(timeout: Duration) -> Self {
        let began = rt::now();
        let own = began + timeout.min(MAX_TIMEOUT);
        let at = rt::inherited_deadline().map_or(own, |inherited| inherited.min(own));
        Self { began, at }
    }

    pub(super) fn missed(self, outcome: Outcome) -> Failure {
        let millis = self.at.saturating_duration_since(self.began).as_millis();
        Failure::new(
            outcome,
            Cause::TimedOut,
            format!("no answer has arrived within {millis} ms"),
        )
    }
}

/// The attempt that has answered.
#[derive(Debug)]
pub(super) struct Answered {
    pub(super) attempt: Attempt,
    /// The answer, the first item, or `None` for an empty stream.
    pub(super) first: Option<Bytes>,
    lease: Arc<Lease>,
    method: usize,
    span: RpcSpan,
}

impl Answered {
    /// Notes that the caller has the answer, or all items.
    pub(super) fn complete(&self) {
        self.span.set_outcome(Verdict::Ok.name(), false);
    }

    /// Decodes the answer, or an item.
    pub(super) async fn decode(&self, bytes: Bytes) -> Result<Incoming, CallError> {
        let types = &self.lease.0.methods()[self.method].types;
        let reading = &self.attempt.agreed.reading;
        let decoded = reading.decode(types, bytes, Outcome::Ran);
        decoded.await.map_err(|failure| {
            self.attempt.session.histories[self.method].record_undecodable();
            self.error(failure)
        })
    }

    /// The error for a failure after the first answer.
    pub(super) fn error(&self, mut failure: Failure) -> CallError {
        failure.outcome = Outcome::Ran;
        self.span
            .set_outcome(tallies::of_failure(&failure).name(), true);
        error(
            &self.lease.0,
            self.method,
            Some(self.attempt.session.peer),
            failure,
        )
    }
}

impl Request {
    /// Makes the call, which uses up the payload.
    pub(super) async fn run(&mut self) -> Result<Answered, CallError> {
        let routes = &*self.lease.0;
        let Deadline {
            began,
            at: deadline,
        } = self.deadline;
        let span = routes.span(self.trace.as_ref(), self.method);
        self.trace = span.context().or(self.trace.take());
        routes.note_call();
        let mut timing = routes.tallies[self.method].begin(began);
        let mut attempts = Attempts {
            payload: std::mem::take(&mut self.payload),
            request: self,
            routes,
            deadline,
            running: Vec::new(),
            tried: Vec::new(),
            counted: 1,
            is_refused: false,
            outcome: Outcome::DidNotRun,
            last: None,
        };
        let raced = match deadline > began {
            true => rt::timeout_at(deadline, attempts.race()).await.ok(),
            false => {
                // A handler that repeats such a call must not hold its thread.
                tokio::task::yield_now().await;
                None
            }
        };
        let raced = raced.unwrap_or_else(|| Err(attempts.time_out()));
        let verdict = routes.methods()[self.method]
            .options
            .counted(verdict(&raced));
        metrics::call_ended(timing.end(verdict));
        let server = match &raced {
            Ok((attempt, _)) => Some(&attempt.session),
            Err(_) => attempts.tried.last(),
        };
        if let Some(server) = server
            && span.is_recorded()
        {
            span.set("mosaik.server", server.peer.short());
        }
        let (attempt, first) = raced.map_err(|mut failure| {
            span.set_outcome(verdict.name(), verdict.is_error());
            failure.outcome = failure.outcome.max(attempts.outcome);
            error(
                routes,
                self.method,
                attempts.tried.last().map(|session| session.peer),
                failure,
            )
        })?;
        Ok(Answered {
            attempt,
            first,
            lease: self.lease.clone(),
            method: self.method,
            span,
        })
    }

    /// The servers that `all` calls. The list is empty only if the call cannot wait for a server any longer.
    pub(super) async fn all_servers(&self) -> Result<Vec<PeerId>, CallError> {
        if let Target::Peer(peer) = self.target {
            return Ok(vec![peer]);
        }
        let routes = &self.lease.0;
        let mut changes = routes.by_peer.subscribe();
        loop {
            let peers: Vec<_> = (changes.borrow_and_update().iter())
                .filter(|(_, route)| !matches!(route, Route::Excluded(_)))
                .map(|(peer, _)| *peer)
                .collect();
            if !peers.is_empty() || self.fail_fast {
                return Ok(peers);
            }
            tokio::select! {
                biased;
                () = routes.node.closing.cancelled() => {
                    return Err(self.failed(Failure::not_run(Cause::ShutDown, SHUT_DOWN)));
                }
                () = rt::sleep_until(self.deadline.at) => return Ok(peers),
                Ok(()) = changes.changed() => {}
            }
        }
    }

    /// The failure of a call that finds no server.
    pub(super) fn no_server(&self) -> Failure {
        let why = self.lease.0.why_none(self.method, self.target);
        Failure::not_run(Cause::NoServer, why.cause)
    }

    /// The error of a call that has made no attempt.
    pub(super) fn failed(&self, failure: Failure) -> CallError {
        error(&self.lease.0, self.method, None, failure)
    }
}

fn error(routes: &Routes, method: usize, peer: Option<PeerId>, failure: Failure) -> CallError {
    let service = &routes.config.name;
    let method = routes.methods()[method].options.name;
    CallError::new(&format!("{service}.{method}"), peer, failure)
}

struct Attempts<'a> {
    request: &'a Request,
    payload: Bytes,
    routes: &'a Routes,
    deadline: Instant,
    running: Vec<Attempt>,
    tried: Vec<Arc<Session>>,
    /// The attempts that count against `MAX_ATTEMPTS`.
    counted: u32,
    /// After a refusal, the attempts in flight may still answer, but no further attempt starts.
    is_refused: bool,
    /// The greatest outcome of the attempts that have ended.
    outcome: Outcome,
    /// The failure of the last attempt that has ended.
    last: Option<Failure>,
}

impl Attempts<'_> {
    /// Returns the first attempt that answers. The rare waits are boxed, so that the future of a call stays small.
    async fn race(&mut self) -> Result<(Attempt, Option<Bytes>), Failure> {
        loop {
            if self.running.is_empty() {
                let session = match self.routes.choose(self.wish()) {
                    Choice::Session(session) => session,
                    _ => Box::pin(self.wait_for_server()).await?,
                };
                if let Err(failure) = self.send(session) {
                    Box::pin(self.after(failure, false)).await?;
                    continue;
                }
            }
            let delay = self.hedge_delay();
            let running = &self.running;
            let ended = poll_fn(|cx| {
                let mut polled = running
                    .iter()
                    .enumerate()
                    .map(|(at, attempt)| attempt.poll_next(cx).map(|next| (at, next)));
                polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
            });
            let hedge = async {
                match delay {
                    Some(delay) => {
                        Box::pin(rt::sleep(delay.saturating_add(rt::jitter(delay / 8)))).await
                    }
                    None => pending().await,
                }
            };
            let (at, ended) = tokio::select! {
                biased;
                ended = ended => ended,
                () = hedge => {
                    self.hedge();
                    continue;
                }
            };
            let attempt = self.running.remove(at);
            match ended {
                Ok(first) => {
                    self.probe_overtaken(at);
                    return Ok((attempt, first));
                }
                Err(failure) => Box::pin(self.after(failure, attempt.agreed.is_idempotent)).await?,
            }
        }
    }

    /// Cancels the first `count` attempts, which a hedge has overtaken, unless their servers are under suspicion.
    fn probe_overtaken(&mut self, count: usize) {
        let deadline = self.deadline;
        for attempt in self.running.drain(..count) {
            if attempt.session.histories[self.request.method].wants_probe(deadline) {
                // The session records either result.
                self.routes.tasks.spawn(async move {
                    drop(rt::timeout_at(deadline, poll_fn(|cx| attempt.poll_next(cx))).await);
                });
            }
        }
    }

    fn wish(&self) -> Wish<'_> {
        Wish {
            method: self.request.method,
            target: self.request.target,
            tried: &self.tried,
            needs_idempotent: self.outcome != Outcome::DidNotRun || !self.running.is_empty(),
        }
    }

    async fn wait_for_server(&mut self) -> Result<Arc<Session>, Failure> {
        let mut changes = self.routes.by_peer.subscribe();
        loop {
            // A cancelled token is always ready, so it may wake this loop only once.
            let was_closed = self.routes.node.is_closed();
            match self.routes.choose(self.wish()) {
                Choice::Session(session) => return Ok(session),
                _ if self.routes.tasks.is_cancelled() => {
                    return Err(Failure::not_run(Cause::ShutDown, SHUT_DOWN));
                }
                Choice::UnfitOwner(owner) => return Err(self.fail_at(owner)),
                Choice::None if self.request.fail_fast || self.was_passed_on() => {
                    return Err(self.no_server());
                }
                // A handler that waits here would be dropped at the end of the shutdown, without seeing an error.
                Choice::None if self.routes.node.is_closed() => {
                    return Err(Failure::not_run(Cause::ShutDown, SHUT_DOWN));
                }
                Choice::None | Choice::Connecting => {}
            }
            tokio::select! {
                biased;
                Ok(()) = changes.changed() => {}
                () = self.routes.node.closing.cancelled(), if !was_closed => {}
                () = self.routes.tasks.cancelled() => {}
            }
        }
    }

    /// The failure of a call that the owner of its key cannot take.
    fn fail_at(&mut self, owner: Arc<Session>) -> Failure {
        // An owner that has the method does not declare it idempotent, so the earlier failure stands.
        let Err(why) = &owner.methods[self.request.method] else {
            return self.no_server();
        };
        let detail = format!("the owner of the key cannot take the call: {why}");
        self.tried.push(owner);
        Failure::not_run(Cause::NoServer, detail)
    }

    /// Whether the last server has declined the call. The call then waits for no new server.
    fn was_passed_on(&self) -> bool {
        (self.last.as_ref()).is_some_and(|failure| repeat::after(failure, false) == Next::Pass)
    }

    fn send(&mut self, session: Arc<Session>) -> Result<(), Failure> {
        let sent = session.send(
            self.request.method,
            self.payload.clone(),
            self.deadline,
            self.request.trace.clone(),
            &self.request.extras,
        );
        self.tried.push(session);
        sent.map(|attempt| self.running.push(attempt))
    }

    /// Handles a failed attempt. Returns the failure if the call ends with it.
    async fn after(&mut self, mut failure: Failure, is_idempotent: bool) -> Result<(), Failure> {
        self.outcome = self.outcome.max(failure.outcome);
        self.is_refused |= failure.cause == Cause::Refused;
        let continues = match repeat::after(&failure, is_idempotent) {
            Next::Pass if !self.running.is_empty() => {
                self.counted -= 1;
                true
            }
            _ if !self.running.is_empty() => true,
            _ if self.is_refused => false,
            Next::Fail => false,
            Next::Move => true,
            Next::Pass => matches!(self.request.target, Target::Any),
            Next::RepeatElsewhere if self.other_server().is_none() => false,
            next @ (Next::Repeat | Next::RepeatElsewhere) => {
                let is_allowed = self.count_repeat(next);
                if is_allowed {
                    self.last = Some(failure.clone());
                    rt::sleep(rt::jitter(REPEAT_DELAY)).await;
                } else if self.counted < MAX_ATTEMPTS {
                    failure
                        .detail
                        .push_str("; the client's budget for repeats is spent");
                }
                is_allowed
            }
        };
        if !continues {
            return Err(failure);
        }
        self.last = Some(failure);
        Ok(())
    }

    /// The delay until the next hedge, if the call may have one.
    fn hedge_delay(&self) -> Option<Duration> {
        let delay = self.routes.methods()[self.request.method].options.hedge?;
        let is_safe = self
            .running
            .iter()
            .all(|attempt| attempt.agreed.is_idempotent);
        (is_safe && !self.is_refused && self.counted < MAX_ATTEMPTS).then_some(delay)
    }

    fn hedge(&mut self) {
        if let Some(session) = self.other_server()
            && self.count_repeat(Next::RepeatElsewhere)
        {
            // The earlier attempts continue if this request cannot be sent.
            self.last = self.send(session).err();
            self.counted -= u32::from(self.was_passed_on());
        }
    }

    /// A connected server that was not tried. A call to one peer or to the owner of a key has none.
    ///
    /// A ready server that is busy or slow passes no call to a node that is not ready.
    fn other_server(&self) -> Option<Arc<Session>> {
        let needs_ready = self.tried.last().is_some_and(|session| is_ready(session));
        match (self.request.target, self.routes.choose(self.wish())) {
            (Target::Any, Choice::Session(session)) if is_ready(&session) || !needs_ready => {
                Some(session)
            }
            _ => None,
        }
    }

    fn count_repeat(&mut self, next: Next) -> bool {
        let is_allowed =
            self.counted < MAX_ATTEMPTS && (next == Next::Repeat || self.routes.take_repeat());
        if is_allowed {
            self.counted += 1;
            metrics::call_repeated();
        }
        is_allowed
    }

    /// Cancels the running attempts, and returns the failure of the call.
    fn time_out(&mut self) -> Failure {
        let outcome = self.running.drain(..).map(|attempt| attempt.cancel()).max();
        if outcome.is_none() && self.deadline > self.request.deadline.began {
            return self.no_server();
        }
        (self.request.deadline).missed(outcome.unwrap_or(Outcome::DidNotRun))
    }

    /// The failure of a call that finds no server. After an attempt, the failure of that attempt says more.
    fn no_server(&self) -> Failure {
        (self.last.clone()).unwrap_or_else(|| self.request.no_server())
    }
}
