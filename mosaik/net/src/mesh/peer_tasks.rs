//! One task for each wanted peer.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use mosaik_base::{id::PeerId, rt::lock};

/// The peers that have a task.
///
/// A supervisor claims each wanted peer whenever its wishes may have changed. A task gives up its claim under the
/// same lock, so a peer that is wanted again is never left without a task.
#[derive(Clone, Debug, Default)]
pub struct PeerTasks(Arc<Mutex<BTreeSet<PeerId>>>);

/// The right to be the task of one peer.
#[derive(Debug)]
pub struct Claim {
    tasks: PeerTasks,
    pub peer: PeerId,
}

impl PeerTasks {
    /// Returns a claim for a new task, unless the peer has a task.
    pub fn claim(&self, peer: PeerId) -> Option<Claim> {
        let tasks = self.clone();
        lock(&self.0).insert(peer).then_some(Claim { tasks, peer })
    }
}

impl Claim {
    /// Returns whether the peer `is_wanted`. If it is not, the claim is over and the task must end.
    pub fn keep_if(&self, is_wanted: impl FnOnce() -> bool) -> bool {
        let mut peers = lock(&self.tasks.0);
        let is_wanted = is_wanted();
        if !is_wanted {
            peers.remove(&self.peer);
        }
        is_wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_has_one_claim_until_it_is_unwanted() {
        let tasks = PeerTasks::default();
        let peer = PeerId::from_bytes([1; 32]);
        let claim = tasks.claim(peer).unwrap();
        assert!(claim.keep_if(|| true) && tasks.claim(peer).is_none());
        assert!(!claim.keep_if(|| false) && tasks.claim(peer).is_some());
    }
}
