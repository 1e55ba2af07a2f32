//! The links that carry this node's gossip messages, one for each recipient.

use std::collections::BTreeSet;

use bytes::Bytes;
use metrics::counter;
use mosaik_base::{compact::VecMap, id::PeerId, metrics as names};
use tokio::sync::mpsc;

use super::context::Context;
use crate::discovery::outbound::{self, Target};

#[derive(Default)]
pub(super) struct Links {
    links: VecMap<PeerId, GossipLink>,
    next_link: u64,
    /// Recipients that have no known address, or were skipped. The loop reports them to gossip as disconnected.
    unaddressed: BTreeSet<PeerId>,
}

/// A peer that we send gossip to.
#[derive(Debug)]
struct GossipLink {
    number: u64,
    target: Target,
    queue: mpsc::Sender<Bytes>,
}

/// The state of a link when its task ended.
pub(super) enum Ended {
    /// The link was still in use.
    Broken(Target),
    Released,
    /// A newer link has replaced the link.
    Replaced,
}

impl Links {
    pub(super) fn contains(&self, peer: &PeerId) -> bool {
        self.links.contains_key(peer)
    }

    /// Queues a message. Opens a link if the peer has none.
    pub(super) fn send(&mut self, cx: &mut Context, peer: PeerId, bytes: Bytes) {
        if cx.has_departed() {
            return;
        }
        if !self.links.contains_key(&peer) {
            let target = cx.target(&peer).filter(|_| peer != cx.shared.me());
            let Some(target) = target else {
                tracing::debug!(peer = %peer.short(), "gossip recipient has no known address");
                // Unless it is notified, the protocol waits for an answer and treats the peer as a
                // pending neighbour.
                self.unaddressed.insert(peer);
                return;
            };
            self.next_link += 1;
            let number = self.next_link;
            let (queue, receiver) = mpsc::channel(outbound::GOSSIP_QUEUE);
            let addr = target.addr.clone();
            let task = outbound::gossip(cx.shared.clone(), addr, number, receiver);
            cx.shared.tasks.spawn(task);
            let link = GossipLink {
                number,
                target,
                queue,
            };
            self.links.insert(peer, link);
        }
        cx.peers.touch(&peer);
        if let Some(link) = self.links.get(&peer)
            && link.queue.try_send(bytes).is_err()
        {
            counter!(names::DISCOVERY_GOSSIP_DROPPED).increment(1);
        }
    }

    /// Drops a message whose recipient is not worth a dial now.
    pub(super) fn skip(&mut self, peer: PeerId) {
        counter!(names::DISCOVERY_GOSSIP_DROPPED).increment(1);
        self.unaddressed.insert(peer);
    }

    pub(super) fn pop_unaddressed(&mut self) -> Option<PeerId> {
        self.unaddressed.pop_first()
    }

    pub(super) fn release(&mut self, peer: &PeerId) {
        self.links.remove(peer);
    }

    pub(super) fn on_ended(&mut self, peer: PeerId, number: u64) -> Ended {
        if (self.links.get(&peer)).is_some_and(|link| link.number != number) {
            return Ended::Replaced;
        }
        match self.links.remove(&peer) {
            Some(link) => Ended::Broken(link.target),
            None => Ended::Released,
        }
    }
}
