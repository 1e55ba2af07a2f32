//! The server's side of a session: takes the calls of one client, and sends their answers.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture};
use mosaik_base::{
    error_text::ErrorText,
    id::PeerId,
    metrics,
    rt::{self, Instant, lock},
    trace::{RpcSpan, TraceContext},
};
use mosaik_net::transport::Connection;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{
    caller::{Caller, Origin},
    handler::{Ending, Handler, Payload, Request},
    items,
    pause::{PAUSED, Period},
    state::{Job, ReplyTo, Server},
};
use crate::{
    method::Reading,
    pipe::{MAX_BACKLOG, Outbox, Pipe, Recipient},
    proto::{
        frame::LARGE,
        gate::Demand,
        message::{
            CallHeader, Cause, Failure, Hello, JsonCheck, Malformed, Part, Signature, ToClient,
            ToServer,
        },
        transit::Transit,
    },
    tallies,
};

/// The unwritten bytes of a bulk lane at which methods with large answers are busy.
const MAX_BULK_BACKLOG: usize = 256 * 1024 * 1024;

const CLOSING: &str = "the server is closing";

/// The handlers for the methods of one client, in the client's order.
#[derive(Debug)]
pub(crate) struct Bindings(Vec<Result<Binding, ErrorText>>);

#[derive(Debug)]
struct Binding {
    handler: Arc<Handler>,
    reading: Reading,
    /// Whether the client lacks the request's type, and leaves it to this server to check the values.
    is_checked: bool,
    has_large_answers: AtomicBool,
}

impl Bindings {
    pub(crate) fn new(server: &Server, hello: &Hello) -> Self {
        let check = &hello.json_check;
        let bind = |(index, wanted): (usize, &Signature)| {
            let mut handlers = server.config.handlers.iter();
            let handler =
                handlers.find(|handler| handler.declaration.signature.name == wanted.name);
            let handler = handler.ok_or("the server lacks this method")?.clone();
            let reading = match check {
                JsonCheck::EachRequest => handler.declaration.checked_reading(wanted),
                JsonCheck::None | JsonCheck::Outlines(_) => {
                    handler.declaration.request_reading(wanted)
                }
            };
            let reading =
                reading.map_err(|why| format!("the server cannot read the request: {why}"))?;
            if let JsonCheck::Outlines(all) = check
                && let Some(outlines) = all.get(index)
            {
                handler.declaration.check_outlines(outlines)?;
            }
            if let Some(plan) = reading.skipping_plan() {
                handler.history.note_unknown(plan);
            }
            Ok(Binding {
                reading,
                handler,
                is_checked: matches!(check, JsonCheck::EachRequest),
                has_large_answers: false.into(),
            })
        };
        Self(hello.methods.iter().enumerate().map(bind).collect())
    }

    /// The methods of a `Welcome`.
    pub(crate) fn signatures(&self) -> Vec<Result<Signature, ErrorText>> {
        let signature = |binding: &Binding| binding.handler.declaration.signature.clone();
        let bindings = self.0.iter().map(Result::as_ref);
        bindings
            .map(|binding| binding.map(signature).map_err(Clone::clone))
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
    server.status.send_modify(|status| status.peers += 1);
    let open = OpenSession(Arc::new(Session {
        server: server.clone(),
        peer,
        is_local: expelled.is_none(),
        period: server.pauses.period(),
        bindings,
        outbox: pipe.outbox.clone(),
        connection: pipe.connection(),
        began: rt::now(),
        calls: Mutex::default(),
    }));
    server.sessions.spawn(async move {
        let session = &open.0;
        let closed = async {
            close_when_due(session, expelled).await;
            pending().await
        };
        let paused = async {
            session.server.pauses.ended(session.period).await;
            session.close(PAUSED.into());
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

/// Closes a session when its server closes, or its client is expelled. Only the first gives the streams a grace period.
async fn close_when_due(session: &Session, expelled: Option<BoxFuture<'static, String>>) {
    let server = &session.server;
    let closed = async {
        // The server's channels never close before the server.
        drop(
            server
                .status
                .subscribe()
                .wait_for(|status| !status.is_online)
                .await,
        );
        if session.is_local {
            // Later calls get a new notice. Otherwise a subscriber that starts again would spin.
            std::mem::take(&mut lock(&session.calls).notice).cancel();
            drop(
                server
                    .serves_own_node
                    .subscribe()
                    .wait_for(|serves| !serves)
                    .await,
            );
        }
        session.close(CLOSING.into());
        server.streams_end.cancelled().await;
    };
    tokio::select! {
        biased;
        () = closed => {}
        Some(reason) = OptionFuture::from(expelled) => session.close(reason),
    }
    let calls = lock(&session.calls);
    let streams = calls
        .open
        .values()
        .filter(|caller| caller.deadline().is_none());
    streams.for_each(Caller::cut);
}

/// Cancels the calls of a session when its task ends.
struct OpenSession(Arc<Session>);

impl Drop for OpenSession {
    fn drop(&mut self) {
        let mut calls = lock(&self.0.calls);
        calls.closing = Some("the session has ended".into());
        calls.notice.cancel();
        let open = std::mem::take(&mut calls.open);
        drop(calls);
        open.into_values()
            .for_each(|caller| self.0.server.abandon(caller));
        self.0.server.status.send_modify(|status| status.peers -= 1);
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
    connection: Weak<Connection>,
    began: Instant,
    calls: Mutex<Calls>,
}

#[derive(Debug, Default)]
struct Calls {
    /// The calls whose callers wait.
    open: BTreeMap<u64, Caller>,
    /// Why further calls are refused.
    closing: Option<String>,
    /// See [`Caller::closing`]. The `Arc` saves each call the token's lock.
    notice: Arc<CancellationToken>,
    transit: Transit,
}

impl Session {
    fn call(
        self: &Arc<Self>,
        header: CallHeader,
        payload: Bytes,
        transfer: Duration,
    ) -> Result<(), Malformed> {
        let id = header.id;
        let method = header.method as usize;
        let config = &self.server.config;
        let Some(Ok(binding)) = self.bindings.0.get(method) else {
            return Err(Malformed);
        };
        let is_stream = binding.handler.declaration.signature.is_stream;
        let arrived = rt::now();
        let span = header.trace.as_ref().map(|trace| self.span(trace, binding));
        let span = span.unwrap_or_default();
        let (caller, closing) = self.open(header, binding, arrived, transfer)?;
        let before_closing = self.server.before_closing(is_stream);
        let is_late = before_closing.is_none() && !self.is_local;
        let refuse = |failure| {
            let verdict = tallies::of_failure(&failure);
            binding
                .handler
                .record_refusal(&caller, verdict, Duration::ZERO, &span);
            self.reply(id, method, Err(failure));
        };
        let checked = match closing.or_else(|| is_late.then(|| CLOSING.into())) {
            Some(reason) => Err(Failure::not_run(Cause::Closing, reason)),
            None => config.rules.check(&config.name, &caller, payload.len()),
        };
        if let Err(failure) = checked {
            refuse(failure);
            return Ok(());
        }
        let timeout = caller
            .deadline()
            .map_or(Duration::MAX, |deadline| deadline - arrived);
        let job = Job {
            handler: binding.handler.clone(),
            is_checked: binding.is_checked,
            demand: Demand {
                caller: self.peer,
                bytes: payload.len() + caller.metadata().size(),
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
                as_call: is_stream
                    .then(|| self.server.before_closing(false))
                    .flatten(),
            },
            reply_to: self.clone(),
            awaited: before_closing.unwrap_or_else(|| self.server.late_calls.token()),
            method,
            arrived,
            span: span.clone(),
        };
        let submitted = self
            .check_backlog(binding)
            .and_then(|()| self.server.submit(job, timeout));
        if let Err(limit) = submitted {
            metrics::call_busy();
            refuse(Failure::not_run(
                Cause::Busy,
                format!("the server is busy: {limit}"),
            ));
        }
        Ok(())
    }

    /// Registers a call, whose time began when the client sent it. Also returns the reason if the session is closing.
    fn open(
        &self,
        header: CallHeader,
        binding: &Binding,
        arrived: Instant,
        transfer: Duration,
    ) -> Result<(Caller, Option<String>), Malformed> {
        let mut calls = lock(&self.calls);
        if calls.open.contains_key(&header.id) {
            return Err(Malformed);
        }
        let first_piece = || (arrived - self.began).saturating_sub(transfer);
        let origin = Origin {
            peer: self.peer,
            connection: self.connection.clone(),
            delay: calls.transit.delay(header.stamp, first_piece),
            closing: calls.notice.clone(),
        };
        let due = arrived + Duration::from_micros(header.timeout_micros).saturating_sub(transfer);
        let declaration = &binding.handler.declaration;
        let caller = Caller::new(
            origin,
            declaration.options.name,
            due,
            declaration.signature.is_stream,
            header.extras,
        );
        calls.open.insert(header.id, caller.clone());
        let paused = || {
            self.server
                .pauses
                .has_ended(self.period)
                .then(|| PAUSED.into())
        };
        Ok((caller, calls.closing.clone().or_else(paused)))
    }

    fn span(&self, parent: &TraceContext, binding: &Binding) -> RpcSpan {
        let service = &self.server.config.name;
        let method = &binding.handler.declaration.signature.name;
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

    /// Refuses further and queued calls.
    fn close(&self, reason: String) {
        lock(&self.calls).closing = Some(reason.clone());
        self.server.refuse_queued(self.peer, &reason);
        (self.outbox.main).push(0, &ToClient::Closing { reason }, Bytes::new(), false);
        lock(&self.calls).notice.cancel();
    }
}

impl Recipient for Session {
    type Header = ToServer;

    fn limit(&self) -> Option<usize> {
        Some(self.server.config.rules.max_request)
    }

    fn receive(
        self: &Arc<Self>,
        header: ToServer,
        payload: Bytes,
        transfer: Duration,
    ) -> Result<(), Malformed> {
        match header {
            ToServer::Call(call) => self.call(call, payload, transfer)?,
            ToServer::Arrived { cost } => self.outbox.release_express(cost)?,
            ToServer::Cancel { id } => {
                let open = lock(&self.calls).open.remove(&id);
                if let Some(caller) = open {
                    self.server.abandon(caller);
                }
                self.outbox.bulk.recall(id);
            }
            ToServer::Credit { id, cost } => {
                // The stream may have ended while the credit was on its way.
                if let Some(caller) = lock(&self.calls).open.get(&id) {
                    caller.credit(cost);
                }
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
        let expects_more = !calls.open.is_empty();
        let closing = calls.closing.clone();
        drop(calls);
        let part = match ending {
            Ok(Some(payload)) => {
                if let Ok(binding) = &self.bindings.0[method]
                    && payload.len() > LARGE
                {
                    binding.has_large_answers.store(true, Ordering::Relaxed);
                }
                let lane = self.outbox.lane_for(payload.len());
                return lane.push(id, &ToClient::Answer { id }, payload, expects_more);
            }
            Ok(None) => Part::End,
            Err(mut failure) => {
                if failure.cause == Cause::Closing
                    && let Some(reason) = closing
                {
                    failure.detail = reason;
                }
                // Only a stream has no deadline.
                if caller.deadline().is_some() {
                    let failed = ToClient::Failed { id, failure };
                    return (self.outbox.main).push(id, &failed, Bytes::new(), expects_more);
                }
                Part::Failed(failure)
            }
        };
        items::finish(&self.outbox, id, &caller, part, expects_more);
    }
}
