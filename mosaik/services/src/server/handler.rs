//! Runs the application's handler for one call.

use std::{
    fmt,
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt as _;
use mosaik_base::{
    compact::Opaque,
    error_text::ErrorText,
    metrics, rt,
    status::{Tally, Verdict},
    trace::RpcSpan,
};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::warn;

use super::{
    caller::{Caller, Stage},
    function::{Function, Kind},
    items::{Sender, broken_stream},
};
use crate::{
    error::CallRefusal,
    history::History,
    method::{Declaration, MethodOptions, Reading},
    pipe::Outbox,
    proto::message::{Cause, Failure, Outcome},
    value::{Incoming, Types},
};

/// A longer poll counts as blocking. tokio reads its sockets after 61 polls at the latest, so shorter polls delay
/// a keep-alive by well under a second.
const BLOCKING: Duration = Duration::from_millis(10);
/// The number of polls after a blocking poll that are expected to block too.
const SUSPECT_POLLS: u32 = 64;

/// The answer of a call, or `None` at the end of a stream.
pub(super) type Ending = Result<Option<Bytes>, Failure>;

/// The handler of one method, without its types.
pub(crate) struct Handler {
    pub(crate) declaration: Arc<Declaration>,
    /// The server replaces this tally with the tally that its node keeps for the method.
    pub(crate) tally: Arc<Tally>,
    pub(super) history: Arc<History>,
    function: Kind,
    /// The number of coming polls that are expected to block.
    suspect_polls: AtomicU32,
}

/// A call that is ready to start.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) id: u64,
    pub(super) caller: Caller,
    pub(super) payload: Payload,
    pub(super) outbox: Arc<Outbox>,
    /// Until a handler has returned its stream, a closing server counts it as a call.
    pub(super) as_call: Option<TaskTrackerToken>,
}

/// The encoded arguments of a call.
#[derive(Debug)]
pub(super) struct Payload {
    pub(super) bytes: Bytes,
    pub(super) reading: Reading,
}

impl Payload {
    async fn decode(self, types: &Types) -> Result<Incoming, Failure> {
        self.reading
            .decode(types, self.bytes, Outcome::DidNotRun)
            .await
    }
}

impl Handler {
    pub(crate) fn new(
        options: MethodOptions,
        types: &Types,
        Function(function): Function,
    ) -> Result<Self, ErrorText> {
        let is_stream = matches!(function, Kind::Stream(_));
        Ok(Self {
            declaration: Arc::new(Declaration::new(options, types, is_stream)?),
            history: History::new(options),
            tally: Arc::default(),
            function,
            suspect_polls: 0.into(),
        })
    }

    /// Runs a call to its end. An idempotent handler is dropped when its caller goes away.
    pub(super) async fn run(&self, request: Request, caller: &Caller, span: &RpcSpan) -> Ending {
        let signature = &self.declaration.signature;
        let mut running = self.answer(request).boxed();
        let polled = poll_fn(|cx| {
            let polled = self.scoped(caller, span, || running.poll_unpin(cx));
            polled.unwrap_or_else(|failure| Poll::Ready(Err(failure)))
        });
        let ending = match caller.deadline() {
            _ if !signature.is_idempotent => polled.await,
            Some(deadline) => tokio::select! {
                biased;
                ending = rt::with_deadline(deadline, polled) => ending,
                () = caller.cancelled() => Err(too_late()),
            },
            None => tokio::select! {
                biased;
                ending = polled => ending,
                () = caller.cancelled() => Err(broken_stream()),
            },
        };
        self.caught(|| drop(running)).and(ending)
    }

    /// Decodes the arguments, runs the application's function, and encodes its answer.
    async fn answer(&self, request: Request) -> Ending {
        let arguments = request.payload.decode(&self.declaration.types);
        let answer = match &self.function {
            Kind::Call(function) => function(request.caller, arguments.await?).answer().await,
            Kind::Refusable(function) => {
                let answer = function(request.caller, arguments.await?).await;
                answer.map_err(CallRefusal::into_failure)?
            }
            Kind::Stream(function) => {
                let began = rt::now();
                let arguments = arguments.await?;
                let sender = Opaque::new(Sender {
                    id: request.id,
                    caller: request.caller.clone(),
                    outbox: request.outbox,
                    declaration: self.declaration.clone(),
                    history: self.history.clone(),
                    began,
                    as_call: request.as_call,
                    ending: Ok(()),
                });
                let sender = function(request.caller, arguments, sender).await;
                return sender.into_inner().ending.map(|()| None);
            }
        };
        self.declaration
            .encode(answer, Outcome::Ran)
            .await
            .map(Some)
    }

    /// Runs a step of the application's code for a call.
    pub(super) fn scoped<T>(
        &self,
        caller: &Caller,
        span: &RpcSpan,
        step: impl FnOnce() -> T,
    ) -> Result<T, Failure> {
        self.timed(|| span.in_scope(|| caller.chain().scope(|| self.caught(step))))
    }

    /// Counts a call that has ended, and notes the outcome in its span.
    pub(super) fn record(&self, verdict: Verdict, took: Duration, span: &RpcSpan) {
        let verdict = self.declaration.options.counted(verdict);
        self.tally.record(verdict, took);
        span.set_outcome(verdict.name(), verdict.is_error());
    }

    pub(super) fn record_refusal(
        &self,
        caller: &Caller,
        verdict: Verdict,
        waited: Duration,
        span: &RpcSpan,
    ) {
        caller.enter(Stage::Ended);
        self.record(verdict, waited, span);
        self.history.record(verdict.into(), waited, rt::now());
    }

    /// Polls a handler. If recent polls have blocked, the worker's other tasks move to another thread first.
    /// Otherwise a row of such handlers would starve the connections, and peers would take the node for dead.
    fn timed<T>(&self, poll: impl FnOnce() -> T) -> T {
        let measured = || {
            let began = rt::now();
            (poll(), began.elapsed())
        };
        let suspect = self.suspect_polls.load(Ordering::Relaxed);
        let (polled, took) = if suspect > 0 {
            rt::block_in_place(measured)
        } else {
            measured()
        };
        if took > BLOCKING {
            self.suspect_polls.store(SUSPECT_POLLS, Ordering::Relaxed);
        } else if suspect > 0 {
            self.suspect_polls.store(suspect - 1, Ordering::Relaxed);
        }
        polled
    }

    fn caught<T>(&self, run: impl FnOnce() -> T) -> Result<T, Failure> {
        rt::caught(run).map_err(|panic| {
            let method = self.declaration.options.name;
            let message = rt::panic_text(&*panic).unwrap_or("no message");
            warn!(method, message, "a handler of a service panicked");
            metrics::handler_panicked();
            Failure::new(
                Outcome::MayHaveRun,
                Cause::Panicked,
                format!("the handler panicked: {message}"),
            )
        })
    }
}

fn too_late() -> Failure {
    Failure::new(
        Outcome::MayHaveRun,
        Cause::TimedOut,
        "the handler did not answer in time",
    )
}

/// The failure of a call that was cancelled at a `place` before its handler.
pub(super) fn unwanted(caller: &Caller, place: &str) -> Failure {
    match caller.deadline() {
        None => Failure::not_run(Cause::Closing, "the server is closing"),
        Some(_) => Failure::not_run(
            Cause::TimedOut,
            format!("the deadline passed in the server's {place}"),
        ),
    }
}

impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.declaration.options.fmt(f)
    }
}
