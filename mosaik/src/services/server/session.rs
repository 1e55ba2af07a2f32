//! The server's side of a session: takes the calls of one client, and sends their answers.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use tracing::debug;

use super::{
    caller::Caller,
    handler::{Ending, Handler, Payload, Request},
    pause::{PAUSED, Period},
    state::{Job, ReplyTo, Server},
};
use crate::{
    id::PeerId,
    metrics,
    rt::{self, lock},
    services::{
        method::Reading,
        pipe::{MAX_BACKLOG, Outbox, Pipe, Recipient},
        proto::{
            frame::LARGE,
            gate::Demand,
            message::{Cause, Failure, Hello, Malformed, Signature, ToClient, ToServer},
        },
    },
    status::Verdict,
    trace::{RpcSpan, TraceContext},
};

/// The unwritten bytes of a bulk lane at which methods with large answers are busy.
const MAX_BULK_BACKLOG: usize = 256 * 1024 * 1024;

const CLOSING: &str = "the server is closing";

/// The handlers for the methods of one client, in the client's order.
#[derive(Debug)]
pub(crate) struct Bindings(Vec<Result<Binding, String>>);

#[derive(Debug)]
struct Binding {
    handler: Arc<Handler>,
    reading: Reading,
    has_large_answers: AtomicBool,
}

impl Bindings {
    pub(crate) fn new(server: &Server, hello: &Hello) -> Self {
        let bind = |wanted: &Signature| {
            let mut handlers = server.config.handlers.iter();
            let handler = handlers.find(|it| it.declaration.signature.name == wanted.name);
            let handler = handler.ok_or("the server lacks this method")?.clone();
            let reading = handler.declaration.reading(wanted);
            let reading =
                reading.map_err(|why| format!("the server cannot read the request: {why}"))?;
            if let Some(plan) = reading.skipping_plan() {
                handler.history.note_unknown(plan);
            }
            Ok(Binding {
                reading: reading.of_requests(&handler.declaration.options),
                handler,
                has_large_answers: false.into(),
            })
        };
        Self(hello.methods.iter().map(bind).collect())
    }

    /// The client's arguments that the server does not know.
    pub(crate) fn unknown_arguments(&self) -> impl Iterator<Item = &str> {
        let plans = self
            .0
            .iter()
            .flatten()
            .filter_map(|it| it.reading.skipping_plan());
        plans.flat_map(|it| it.unknown_fields())
    }

    /// The methods of a `Welcome`.
    pub(crate) fn signatures(&self) -> Vec<Result<Signature, String>> {
        let signature = |it: &Binding| it.handler.declaration.signature.clone();
        let bindings = self.0.iter().map(Result::as_ref);
        bindings
            .map(|it| it.map(signature).map_err(Clone::clone))
            .collect()
    }
}

/// Serves a session in a task of the server. If `expelled` yields a reason, the session closes. A session within
/// one node has no `expelled`.
pub(crate) fn spawn(
    server: &Arc<Server>,
    peer: PeerId,
    bindings: Bindings,
    pipe: Pipe,
    expelled: Option<BoxFuture<'static, String>>,
) {
    server.status.send_modify(|it| it.peers += 1);
    let open = OpenSession(Arc::new(Session {
        server: server.clone(),
        peer,
        is_local: expelled.is_none(),
        period: server.pauses.period(),
        bindings,
        outbox: pipe.outbox.clone(),
        calls: Mutex::default(),
    }));
    server.sessions.spawn(async move {
        let session = &open.0;
        let closed = async {
            session.close(closing(&session.server, expelled).await);
            pending().await
        };
        let paused = async {
            session.server.pauses.ended(session.period).await;
            session.refuse_calls(PAUSED.into());
            pending().await
        };
        let reason = tokio::select! {
            biased;
            reason = closed => reason,
            reason = paused => reason,
            reason = pipe.run(session.clone()) => reason,
        };
        debug!(peer = %peer.short(), reason, "a session has ended");
    });
}

/// Waits until a session must close, and returns the reason. The server's channels never close before it.
async fn closing(server: &Server, expelled: Option<BoxFuture<'static, String>>) -> String {
    let Some(expelled) = expelled else {
        let mut serves_own_node = server.serves_own_node.subscribe();
        drop(serves_own_node.wait_for(|it| !it).await);
        return CLOSING.into();
    };
    let mut status = server.status.subscribe();
    tokio::select! {
        biased;
        _ = status.wait_for(|it| !it.is_online) => CLOSING.into(),
        reason = expelled => reason,
    }
}

/// Cancels the calls of a session when its task ends.
struct OpenSession(Arc<Session>);

impl Drop for OpenSession {
    fn drop(&mut self) {
        let mut calls = lock(&self.0.calls);
        calls.closing = Some("the session has ended".into());
        let open = std::mem::take(&mut calls.open);
        drop(calls);
        open.into_values().for_each(|it| self.0.server.abandon(it));
        self.0.server.status.send_modify(|it| it.peers -= 1);
    }
}

#[derive(Debug)]
struct Session {
    server: Arc<Server>,
    peer: PeerId,
    is_local: bool,
    period: Period,
    bindings: Bindings,
    outbox: Arc<Outbox>,
    calls: Mutex<Calls>,
}

#[derive(Debug, Default)]
struct Calls {
    /// The calls whose callers wait.
    open: BTreeMap<u64, Caller>,
    /// Why further calls are refused.
    closing: Option<String>,
}

impl Session {
    fn call(
        self: &Arc<Self>,
        id: u64,
        method: u32,
        timeout_micros: u64,
        trace: Option<TraceContext>,
        payload: Bytes,
    ) -> Result<(), Malformed> {
        let (method, timeout) = (method as usize, Duration::from_micros(timeout_micros));
        let Some(Ok(binding)) = self.bindings.0.get(method) else {
            return Err(Malformed);
        };
        let is_stream = binding.handler.declaration.signature.is_stream;
        let arrived = rt::now();
        let name = binding.handler.declaration.options.name;
        let caller = Caller::new(self.peer, name, arrived + timeout, is_stream);
        let closing = self.open(id, &caller)?;
        // The token comes first, so a closing server either waits for a peer's call or refuses it.
        let tracker = &self.server.calls_before_closing;
        let before_closing = Some(tracker.token()).filter(|_| !tracker.is_closed());
        let is_late = before_closing.is_none() && !self.is_local;
        let span = trace.map(|it| self.span(&it, binding)).unwrap_or_default();
        let refuse = |verdict, cause, reason: String| {
            binding
                .handler
                .record_refusal(&caller, verdict, Duration::ZERO, &span);
            self.reply(id, method, Err(Failure::not_run(cause, reason)));
        };
        if let Some(reason) = closing.or_else(|| is_late.then(|| CLOSING.into())) {
            refuse(Verdict::Unavailable, Cause::Closing, reason);
            return Ok(());
        }
        let job = Job {
            handler: binding.handler.clone(),
            demand: Demand {
                caller: self.peer,
                bytes: payload.len(),
                is_stream,
            },
            request: Request {
                id,
                caller: caller.clone(),
                payload: Payload {
                    bytes: payload,
                    reading: binding.reading.clone(),
                },
                outbox: self.outbox.clone(),
            },
            reply_to: self.clone(),
            before_closing: before_closing.filter(|_| !is_stream),
            method,
            arrived,
            span: span.clone(),
        };
        let submitted = self
            .check_backlog(binding)
            .and_then(|()| self.server.submit(job, timeout));
        if let Err(limit) = submitted {
            metrics::call_busy();
            refuse(
                Verdict::Busy,
                Cause::Busy,
                format!("the server is busy: {limit}"),
            );
        }
        Ok(())
    }

    /// Registers a call. Returns the reason if the session is closing.
    fn open(&self, id: u64, caller: &Caller) -> Result<Option<String>, Malformed> {
        let mut calls = lock(&self.calls);
        if calls.open.contains_key(&id) {
            return Err(Malformed);
        }
        calls.open.insert(id, caller.clone());
        let is_paused = self.server.pauses.has_ended(self.period);
        Ok((calls.closing.clone()).or_else(|| is_paused.then(|| PAUSED.into())))
    }

    fn span(&self, parent: &TraceContext, binding: &Binding) -> RpcSpan {
        let (service, method) = (
            &self.server.config.name,
            &binding.handler.declaration.signature.name,
        );
        let span = RpcSpan::server(parent, service, method);
        span.set("mosaik.service", service);
        span.set("mosaik.method", method);
        span.set("mosaik.caller", self.peer.short());
        span
    }

    fn check_backlog(&self, binding: &Binding) -> Result<(), &'static str> {
        let is_large = binding.has_large_answers.load(Ordering::Relaxed);
        match self.outbox.main.backlog() > MAX_BACKLOG
            || is_large && self.outbox.bulk.backlog() > MAX_BULK_BACKLOG
        {
            true => Err("too many answers wait to be sent to this client"),
            false => Ok(()),
        }
    }

    /// Refuses further and queued calls, and ends the open streams.
    fn close(&self, reason: String) {
        self.refuse_calls(reason);
        let calls = lock(&self.calls);
        let streams = calls.open.values().filter(|it| it.deadline().is_none());
        streams.for_each(Caller::cancel);
    }

    /// Refuses further and queued calls.
    fn refuse_calls(&self, reason: String) {
        lock(&self.calls).closing = Some(reason.clone());
        self.server.refuse_queued(self.peer, &reason);
        (self.outbox.main).push(0, &ToClient::Closing { reason }, Bytes::new(), false);
    }
}

impl Recipient for Session {
    type Header = ToServer;

    fn receive(self: &Arc<Self>, header: ToServer, payload: Bytes) -> Result<(), Malformed> {
        match header {
            ToServer::Call {
                id,
                method,
                timeout_micros,
            } => self.call(id, method, timeout_micros, None, payload)?,
            ToServer::TracedCall {
                id,
                method,
                timeout_micros,
                trace,
            } => self.call(id, method, timeout_micros, Some(trace), payload)?,
            ToServer::Cancel { id } => {
                let open = lock(&self.calls).open.remove(&id);
                open.into_iter().for_each(|it| self.server.abandon(it));
                self.outbox.bulk.recall(id);
            }
            ToServer::Credit { id, cost } => {
                lock(&self.calls)
                    .open
                    .get(&id)
                    .inspect(|it| it.credit(cost));
            }
        }
        Ok(())
    }
}

impl ReplyTo for Session {
    fn reply(&self, id: u64, method: usize, ending: Ending) {
        let mut calls = lock(&self.calls);
        let Some(caller) = calls.open.remove(&id) else {
            // A cancelled stream may have queued one more item.
            self.outbox.bulk.recall(id);
            return;
        };
        let (expects_more, closing) = (!calls.open.is_empty(), calls.closing.clone());
        drop(calls);
        let (header, payload) = match ending {
            Ok(Some(payload)) => (ToClient::Answer { id }, payload),
            Ok(None) => (ToClient::End { id }, Bytes::new()),
            Err(mut failure) => {
                if let Some(reason) = closing.filter(|_| failure.cause == Cause::Closing) {
                    failure.detail = reason;
                }
                (ToClient::Failed { id, failure }, Bytes::new())
            }
        };
        if let Ok(binding) = &self.bindings.0[method]
            && payload.len() > LARGE
        {
            binding.has_large_answers.store(true, Ordering::Relaxed);
        }
        let lane = match caller.deadline() {
            Some(_) => self.outbox.lane_for(payload.len()),
            // The end of a stream follows its items. A failure must not overtake a large item.
            None => {
                self.outbox.bulk.recall(id);
                &self.outbox.bulk
            }
        };
        lane.push(id, &header, payload, expects_more);
    }
}
