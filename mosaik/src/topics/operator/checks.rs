//! Has a member check the messages of a producer that lacks their type.
//!
//! A request costs more than the check of a small message. So one task keeps a line to one member, and
//! sends it the messages of all callers that have arrived while the previous request was in flight.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use mosaik_base::rt;
use mosaik_net::declare::Verdict;
use tokio::sync::{mpsc, oneshot};
use tracing::debug;

use super::{connection::Connection, view::OperatorError};
use crate::topics::{
    client::access::Host,
    message::{Failure, Request},
    state::block::Layout,
};

/// The most callers in one request, and again the most that are queued. Further callers wait.
const MAX_CALLERS: usize = 1024;
/// A request takes no further caller that would bring its messages beyond this size: 1 MiB.
const MAX_BYTES: usize = 1 << 20;
/// If the usual member is silent for this time, all members are asked.
const HEDGE: Duration = Duration::from_millis(200);

/// The handle of the task, which ends when this value is dropped.
pub(super) struct Checks(mpsc::Sender<Waiting>);

struct Waiting {
    payloads: Vec<Bytes>,
    verdict: oneshot::Sender<Result<Verdict, OperatorError>>,
}

impl Checks {
    pub(super) fn start(topic: &Connection, layout: Layout) -> Self {
        let (sender, queue) = mpsc::channel(MAX_CALLERS);
        let tasks = topic.0.caller.shared.tasks();
        tasks.spawn(run(topic.clone(), layout, queue));
        Self(sender)
    }

    pub(super) async fn check(&self, payloads: Vec<Bytes>) -> Result<Verdict, OperatorError> {
        let closed = || OperatorError::Refused("the network is shut down".into());
        let (verdict, answer) = oneshot::channel();
        let queued = self.0.send(Waiting { payloads, verdict }).await;
        queued.map_err(|_| closed())?;
        answer.await.map_err(|_| closed())?
    }
}

async fn run(topic: Connection, layout: Layout, mut queue: mpsc::Receiver<Waiting>) {
    let mut host = None;
    let mut waiting = VecDeque::new();
    loop {
        if waiting.is_empty() {
            let Some(first) = queue.recv().await else {
                return;
            };
            waiting.push_back(first);
        }
        while waiting.len() < MAX_CALLERS
            && let Ok(next) = queue.try_recv()
        {
            waiting.push_back(next);
        }

        let asked = Vec::from_iter(waiting.iter().take(fitting(&waiting)));
        let count = asked.len();
        let payloads = asked.into_iter().flat_map(|caller| caller.payloads.clone());
        let request = Request::Check(layout.clone(), payloads.collect());
        match Box::pin(ask(&topic, &mut host, &request)).await {
            Ok(verdict) => hand_out(verdict, count, &mut waiting),
            // The queued callers fail too, because otherwise the timeouts of several requests would add up.
            Err(error) => {
                let queued = std::iter::from_fn(|| queue.try_recv().ok());
                for caller in waiting.drain(..).chain(queued) {
                    drop(caller.verdict.send(Err(error.clone())));
                }
            }
        }
    }
}

/// The number of callers whose messages fit into one request. The first caller always fits.
fn fitting(waiting: &VecDeque<Waiting>) -> usize {
    let mut bytes = 0;
    let fits = |caller: &&Waiting| {
        bytes += caller.payloads.iter().map(Bytes::len).sum::<usize>();
        bytes <= MAX_BYTES
    };
    waiting.iter().take_while(fits).count().max(1)
}

/// Gives each of the first `count` callers its part of a verdict.
fn hand_out(verdict: Verdict, count: usize, waiting: &mut VecDeque<Waiting>) {
    let mut keys = verdict.keys.into_iter();
    for _ in 0..count {
        let Some(caller) = waiting.pop_front() else {
            return;
        };
        let mut own = Verdict {
            keys: keys.by_ref().take(caller.payloads.len()).collect(),
            rejection: String::new(),
        };
        let is_rejected = own.keys.len() < caller.payloads.len();
        if is_rejected {
            own.rejection.clone_from(&verdict.rejection);
        }
        // The caller may have been cancelled.
        drop(caller.verdict.send(Ok(own)));
        // A member stops at the first message that it rejects, so the later callers need another request.
        if is_rejected {
            return;
        }
    }
}

/// Asks the usual member, and all members if that one fails or is slow.
async fn ask(
    topic: &Connection,
    usual: &mut Option<Host>,
    request: &Request,
) -> Result<Verdict, OperatorError> {
    let of_one = async {
        match ask_usual(topic, usual, request).await {
            Ok(verdict) => Ok(verdict),
            Err(failure) => {
                debug!(%failure, "the usual member does not check messages");
                topic.ask_any(request).await
            }
        }
    };
    let of_all = async {
        rt::sleep(HEDGE).await;
        topic.ask_any(request).await
    };
    tokio::select! {
        biased;
        verdict = of_one => verdict,
        verdict = of_all => verdict,
    }
}

/// Keeps the line only if it has brought a verdict, so a failed or cancelled request leads to another member.
async fn ask_usual(
    topic: &Connection,
    usual: &mut Option<Host>,
    request: &Request,
) -> Result<Verdict, Failure> {
    let mut host = match usual.take() {
        Some(host) => host,
        None => {
            let peer = topic.0.hosts().first().copied();
            let peer = peer.ok_or_else(|| Failure::unavailable("no live peer stores the topic"))?;
            topic.0.dial(peer).await?
        }
    };
    let verdict = host.ask(request).await?;
    *usual = Some(host);
    Ok(verdict)
}
