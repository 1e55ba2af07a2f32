//! The dials and requests with which a reader looks for its next page.
//!
//! The connection to a dead member takes seconds to time out, and so does a dial. A reader therefore turns to the next
//! member as soon as an attempt is *overdue*. That attempt keeps running, because its member may only be slow, and may
//! be the only one with the page.

use std::time::Duration;

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use mosaik_base::{compact::VecMap, id::PeerId, rt};

use super::access::{Access, Host};
use crate::topics::message::{Failure, Page, Request};

/// A dial is overdue after this time.
const DIAL_PATIENCE: Duration = Duration::from_millis(250);

/// Completes when an attempt is overdue.
pub(super) type Overdue = BoxFuture<'static, ()>;

/// The running attempts, at most one for each member.
#[derive(Default)]
pub(super) struct Attempts {
    running: FuturesUnordered<BoxFuture<'static, (PeerId, Result<Progress, Failure>)>>,
    stages: VecMap<PeerId, Stage>,
}

/// The result of a successful attempt.
pub(super) enum Progress {
    Connected(Host),
    Answered(Host, Page),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Dialing,
    Asking,
}

impl Attempts {
    pub(super) fn dial(&mut self, access: Access, peer: PeerId) -> Overdue {
        self.stages.insert(peer, Stage::Dialing);
        self.running.push(Box::pin(async move {
            (peer, access.dial(peer).await.map(Progress::Connected))
        }));
        Box::pin(rt::sleep(DIAL_PATIENCE))
    }

    /// A member holds a request until it has a message, so only its silence makes the request overdue.
    pub(super) fn ask(&mut self, peer: PeerId, mut host: Host, request: Request) -> Overdue {
        let silence = host.silence();
        self.stages.insert(peer, Stage::Asking);
        self.running.push(Box::pin(async move {
            let page = host.ask::<Page>(&request).await;
            (peer, page.map(|page| Progress::Answered(host, page)))
        }));
        silence
    }

    /// Waits for the end of any attempt. Returns `None` at once if none runs. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<(PeerId, Result<Progress, Failure>)> {
        let (peer, result) = self.running.next().await?;
        self.stages.remove(&peer);
        Some((peer, result))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn includes(&self, peer: &PeerId) -> bool {
        self.stages.contains_key(peer)
    }

    /// Whether a member has a request, and may still answer it.
    pub(super) fn is_asking(&self) -> bool {
        self.stages.values().any(|stage| *stage == Stage::Asking)
    }
}
