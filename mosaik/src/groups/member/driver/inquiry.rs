//! Asks the nodes in the catalog for their groups, before a writer proposes a charter.
//!
//! On a busy machine, gossip can take seconds to list a node's groups, and a listed writer can take as long to
//! connect. That writer may be the only one that remembers the group. So a proposer connects to such nodes, which
//! then present their groups at once.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use tokio::sync::oneshot::{self, error::TryRecvError};
use tracing::debug;

use super::host::Host;
use crate::{
    compact::{Order as _, VecMap},
    discovery::Entry,
    groups::proto::founding::assent::{PATIENCE, Writer},
    id::PeerId,
    rt::{self, Instant},
};

/// The age up to which a node is likely to have joined a group that the catalog does not list yet.
const YOUNG: Duration = Duration::from_secs(60);
/// How long a proposer waits for an older node. A node that cannot be reached delays each founding by this time.
const OLD_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of nodes that a proposer asks in one attempt.
const MAX_ASKED: usize = 64;

/// The questions of one attempt to found.
pub(super) struct Inquiry {
    pub(super) attempt: u64,
    ends: Instant,
    asked: BTreeSet<PeerId>,
    /// Each channel closes when its node has answered, or has had its time.
    pending: Vec<(PeerId, oneshot::Receiver<()>)>,
}

impl Inquiry {
    pub(super) fn new(attempt: u64) -> Self {
        Self {
            attempt,
            ends: rt::now() + PATIENCE,
            asked: BTreeSet::new(),
            pending: Vec::new(),
        }
    }

    /// Asks the nodes that are new in the catalog. Returns a node whose answer `writers` may still lack.
    pub(super) fn update(
        &mut self,
        host: &Host,
        writers: &VecMap<PeerId, Writer>,
    ) -> Option<PeerId> {
        if rt::now() < self.ends {
            self.ask_new_nodes(host, writers);
        }
        let awaited = self.pending.first().map(|(peer, _)| *peer);
        self.pending
            .retain_mut(|(_, answer)| answer.try_recv() == Err(TryRecvError::Empty));
        // The last answer may have come after this turn has listed the writers, so one more turn must follow.
        if awaited.is_some() && self.pending.is_empty() {
            host.member().wake_driver();
        }
        awaited
    }

    fn ask_new_nodes(&mut self, host: &Host, writers: &VecMap<PeerId, Writer>) {
        let catalog = host.peer_table().catalog();
        let is_unlisted =
            |it: &Entry| it.group(host.group()).is_none() && !writers.contains_key(&it.peer());
        let is_unconnected =
            |it: &Entry| writers.get(&it.peer()).is_some_and(|it| it.boot.is_none());
        let unlisted = catalog.iter().filter(|it| is_unlisted(it)).count();
        let may_be_crowded = 1 + writers.len() + unlisted >= 2 * host.resolved().founders;
        let mut nodes: Vec<_> = catalog
            .iter()
            .filter(|it| is_unconnected(it) || (may_be_crowded && is_unlisted(it)))
            .filter(|it| !self.asked.contains(&it.peer()))
            .collect();
        nodes.order_by_key(|it| (is_unlisted(it), Reverse(it.started())));
        let now = UNIX_EPOCH + Duration::from_millis(rt::unix_millis());
        for node in nodes.into_iter().take(MAX_ASKED - self.asked.len()) {
            let is_old = now.duration_since(node.started()).unwrap_or_default() >= YOUNG;
            let until = match is_old && is_unlisted(&node) {
                true => self.ends.min(rt::now() + OLD_TIMEOUT),
                false => self.ends,
            };
            self.asked.insert(node.peer());
            self.pending
                .push((node.peer(), ask(host, node.peer(), until)));
        }
    }
}

/// Waits until a node has presented its groups, or cannot be reached. The returned channel closes then.
fn ask(host: &Host, peer: PeerId, until: Instant) -> oneshot::Receiver<()> {
    let table = host.peer_table().clone();
    let (sender, receiver) = oneshot::channel();
    host.parts().tasks.spawn(async move {
        let presented = async {
            match table.connect(peer).await {
                Ok(conn) => conn.flush().await,
                Err(error) => {
                    debug!(peer = %peer.short(), %error, "cannot ask a node for its groups")
                }
            }
        };
        if rt::timeout_at(until, presented).await.is_err() {
            debug!(peer = %peer.short(), "a node has not presented its groups in time");
        }
        drop(sender);
    });
    receiver
}
