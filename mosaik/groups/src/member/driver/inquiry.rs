//! Asks the nodes in the catalog for their groups, before a writer proposes a charter or backs a proposer.
//!
//! On a busy machine, gossip can take seconds to list a node's groups, and a listed writer can take as long to
//! connect. That writer may be the only one that remembers the group. So each writer connects to such nodes, which
//! then present their groups at once.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    time::{Duration, UNIX_EPOCH},
};

use mosaik_base::{
    compact::{Order as _, VecMap},
    id::PeerId,
    rt::{self, Instant},
};
use mosaik_net::discovery::Entry;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tracing::debug;

use super::host::Host;
use crate::proto::founding::assent::{PATIENCE, Writer};

/// The age up to which a node is likely to have joined a group that the catalog does not list yet.
const YOUNG: Duration = Duration::from_secs(60);
/// How long a writer waits for an older node. A node that cannot be reached delays each founding by this time.
const OLD_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a writer asks further nodes. Nodes that keep coming and going must not prevent a founding.
const OPEN_FOR: Duration = Duration::from_secs(20);
/// Maximum number of nodes that a writer asks although the catalog does not list the group for them.
const MAX_ASKED: usize = 64;

/// The questions before one founding.
#[derive(Default)]
pub(super) struct Inquiry {
    began: Option<Instant>,
    /// The nodes in the catalog that were asked.
    asked: BTreeSet<PeerId>,
    /// Each channel closes when its node has answered, or has had its time.
    pending: Vec<(PeerId, oneshot::Receiver<()>)>,
}

impl Inquiry {
    /// Asks the nodes that are new in the catalog. Returns a node whose answer `writers` may still lack.
    pub(super) fn update(
        &mut self,
        host: &Host,
        writers: &VecMap<PeerId, Writer>,
    ) -> Option<PeerId> {
        if self.began.get_or_insert_with(rt::now).elapsed() < OPEN_FOR {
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
        self.asked.retain(|peer| catalog.contains(peer));
        let unconnected = writers.iter().filter(|(_, writer)| writer.boot.is_none());
        for (peer, _) in unconnected.filter(|(peer, _)| catalog.contains(peer)) {
            self.ask(host, *peer, PATIENCE);
        }
        let is_unlisted = |entry: &Entry| {
            entry.group(host.group()).is_none() && !writers.contains_key(&entry.peer())
        };
        let mut unlisted: Vec<_> = catalog.iter().filter(is_unlisted).collect();
        let may_be_crowded = 1 + writers.len() + unlisted.len() >= 2 * host.resolved().founders;
        unlisted.order_by_key(|entry| Reverse(entry.started()));
        let now = UNIX_EPOCH + Duration::from_millis(rt::unix_millis());
        for node in unlisted.iter().take(MAX_ASKED) {
            if now.duration_since(node.started()).unwrap_or_default() < YOUNG {
                self.ask(host, node.peer(), PATIENCE);
            } else if may_be_crowded {
                self.ask(host, node.peer(), OLD_TIMEOUT);
            }
        }
    }

    fn ask(&mut self, host: &Host, peer: PeerId, limit: Duration) {
        if self.asked.insert(peer) {
            self.pending.push((peer, presented(host, peer, limit)));
        }
    }
}

/// Waits until a node has presented its groups, or cannot be reached. The returned channel closes then.
fn presented(host: &Host, peer: PeerId, limit: Duration) -> oneshot::Receiver<()> {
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
        if rt::timeout(limit, presented).await.is_err() {
            debug!(peer = %peer.short(), "a node has not presented its groups in time");
        }
        drop(sender);
    });
    receiver
}
