//! Tells the leader how far a named consumer has read, and why it cannot continue.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use mosaik_base::{id::PeerId, rt};
use tokio::sync::watch;
use tracing::debug;

use super::{access::Host, holder::Holder};
use crate::topics::message::{Blocker, Failure, HEARTBEAT, Heartbeat, Request};

/// The delay before a change is sent. An error that the application skips within this time is no problem.
const SETTLING: Duration = Duration::from_millis(100);

/// The heartbeats end when this is dropped.
pub(super) struct Heartbeats {
    offset: Arc<AtomicU64>,
    blocker: watch::Sender<Option<Blocker>>,
    /// Spares each message the lock of `blocker`.
    is_blocked: bool,
}

impl Heartbeats {
    pub(super) fn start(holder: &Arc<Holder>) -> Self {
        let offset = Arc::<AtomicU64>::default();
        let (blocker, changes) = watch::channel(None);
        let task = keep_sending(holder.clone(), offset.clone(), changes);
        holder.access.caller.shared.tasks().spawn(task);
        Self {
            offset,
            blocker,
            is_blocked: false,
        }
    }

    pub(super) fn reach(&mut self, offset: u64) {
        self.offset.store(offset, Relaxed);
        if self.is_blocked {
            self.set_blocker(None);
        }
    }

    pub(super) fn set_blocker(&mut self, blocker: Option<Blocker>) {
        self.is_blocked = blocker.is_some();
        self.blocker
            .send_if_modified(|known| std::mem::replace(known, blocker) != blocker);
    }
}

async fn keep_sending(
    holder: Arc<Holder>,
    offset: Arc<AtomicU64>,
    mut blocker: watch::Receiver<Option<Blocker>>,
) {
    let mut line = None;
    loop {
        // A consumer that is dropped at its first error still reports that error.
        match rt::timeout(HEARTBEAT, blocker.changed()).await {
            Ok(Ok(())) => rt::sleep(SETTLING).await,
            Ok(Err(_)) => return,
            Err(_) => {}
        }
        let request = Request::Heartbeat(Heartbeat {
            name: holder.name.clone(),
            holder: holder.number,
            offset: offset.load(Relaxed),
            is_last: blocker.has_changed().is_err(),
            blocker: *blocker.borrow_and_update(),
        });
        let sent = rt::timeout(HEARTBEAT, Box::pin(send(&holder, line.take(), &request))).await;
        match sent.map_err(Failure::unavailable).flatten() {
            Ok(used) => line = Some(used),
            Err(error) => debug!(%error, "the leader has missed a consumer's heartbeat"),
        }
    }
}

/// Returns the connection for the next heartbeat.
async fn send(
    holder: &Holder,
    line: Option<(PeerId, Host)>,
    request: &Request,
) -> Result<(PeerId, Host), Failure> {
    let leader = holder.access.group().leader();
    let leader = leader.ok_or_else(|| Failure::unavailable("no leader is known"))?;
    let mut host = match line {
        Some((peer, host)) if peer == leader => host,
        _ => holder.access.dial(leader).await?,
    };
    host.ask::<()>(request).await?;
    Ok((leader, host))
}
