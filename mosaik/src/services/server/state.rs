//! A server: its handlers, the calls within its limits, and its closing.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tracing::warn;

use super::handler::{Ending, Handler, Request};
use crate::{
    rt::{self, Tasks, lock, watch},
    services::{
        condition::Status,
        explanation::{Explained, ServiceExplanation},
        proto::{
            gate::{Demand, Gate, Limits},
            message::{Cause, Failure},
        },
        requirements::Requirements,
    },
};

/// The settings of a server.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) name: String,
    pub(crate) handlers: Vec<Arc<Handler>>,
    pub(crate) limits: Limits,
    pub(crate) grace: Duration,
    pub(crate) requirements: Requirements,
}

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) config: Config,
    pub(crate) status: watch::Sender<Status>,
    /// The sessions, which end with the grace period at the latest.
    pub(crate) sessions: Tasks,
    /// The handlers and the sessions. Only the network's end cancels the handlers.
    work: Tasks,
    gate: Mutex<Gate<Job>>,
    /// Why the server takes no calls.
    closed: Mutex<Option<String>>,
}

/// A call within the limits of its server.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) handler: Arc<Handler>,
    pub(super) request: Request,
    pub(super) demand: Demand,
    pub(super) reply_to: Arc<dyn ReplyTo>,
    pub(super) method: usize,
}

/// Takes the endings of calls. A server need not know its sessions otherwise.
pub(super) trait ReplyTo: std::fmt::Debug + Send + Sync {
    fn reply(&self, id: u64, method: usize, ending: Ending);
}

impl Server {
    pub(crate) fn new(config: Config, tasks: &Tasks) -> Self {
        let work = tasks.nested();
        Self {
            gate: Mutex::new(Gate::new(config.limits)),
            config,
            status: watch::Sender::new(Status {
                is_online: true,
                peers: 0,
            }),
            sessions: work.child(),
            work,
            closed: Mutex::default(),
        }
    }

    /// Starts or queues a call.
    ///
    /// # Errors
    /// Names the limit that refuses the call.
    pub(super) fn submit(
        self: &Arc<Self>,
        job: Job,
        timeout: Duration,
    ) -> Result<(), &'static str> {
        let admitted = lock(&self.gate).admit(job.demand, timeout, job)?;
        admitted.into_iter().for_each(|job| self.start(job));
        Ok(())
    }

    fn start(self: &Arc<Self>, job: Job) {
        let server = self.clone();
        self.work.spawn(async move {
            let (id, began) = (job.request.id, rt::now());
            let is_wanted = !job.request.caller.is_cancelled();
            let ending = match (is_wanted, job.demand.is_stream) {
                (true, _) => job.handler.run(job.request).await,
                (false, true) => Err(Failure::not_run(Cause::Closing, "the server is closing")),
                (false, false) => Err(Failure::not_run(
                    Cause::TimedOut,
                    "the deadline passed in the server's queue",
                )),
            };
            // The place is free before the caller can send its next call.
            let next = lock(&server.gate).finish(job.demand, is_wanted.then(|| began.elapsed()));
            job.reply_to.reply(id, job.method, ending);
            next.into_iter().for_each(|job| server.start(job));
        });
    }

    /// Takes no further calls. Each session notifies its client. The first reason stays.
    pub(crate) fn refuse_calls(&self, reason: &str) {
        lock(&self.closed).get_or_insert_with(|| reason.into());
        self.status.send_modify(|it| it.is_online = false);
    }

    /// Waits until all clients have their answers and all handlers have ended, for at most the grace period or
    /// `limit`. Then ends all sessions.
    pub(crate) async fn drain(&self, limit: Duration) {
        let drained = rt::timeout(self.config.grace.min(limit), self.work.wait()).await;
        let [running, queued, _] = lock(&self.gate).counts();
        if drained.is_err() && running + queued > 0 {
            warn!(
                service = self.config.name,
                running, queued, "the service closes with unanswered calls"
            );
        }
        self.sessions.cancel();
    }

    /// Drops the queued calls, which refer to this server. Call it when the network has cancelled all handlers.
    pub(crate) fn clear(&self) {
        let gate = std::mem::replace(&mut *lock(&self.gate), Gate::new(self.config.limits));
        drop(gate);
    }
}

impl Explained for Server {
    fn explain(&self) -> ServiceExplanation {
        let (name, clients) = (&self.config.name, self.status.borrow().peers);
        let [running, queued, streams] = lock(&self.gate).counts();
        let closed = lock(&self.closed).clone();
        ServiceExplanation {
            heading: format!("server of `{name}`"),
            cause: closed.map(|reason| format!("`{name}` is not served: {reason}")),
            lines: vec![format!(
                "{clients} client(s), {running} running call(s), {queued} queued call(s), {streams} open stream(s)"
            )],
        }
    }
}
