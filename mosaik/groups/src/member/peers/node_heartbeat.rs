//! Node heartbeats, shared by all quiesced groups between two nodes.
//!
//! A quiesced group sends no Raft heartbeats. Its nodes send node heartbeats instead, at the
//! shortest interval that any quiesced group needs. If no group is quiesced, no node heartbeats are
//! sent.
//!
//! This module also tracks the total heartbeat rate of awake groups. If that rate is high, groups
//! quiesce even between two commands.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    id::{GroupId, PeerId},
    rt::{self, Instant, lock},
};
use tokio::sync::Notify;

use super::PeerTable;
use crate::{
    member::local_member::{LocalMember, Notice},
    message::peer::Control,
    proto::quiesce::millis,
};

/// Above this number of heartbeats per second on a node, groups quiesce as soon as possible.
/// Corresponds to twelve groups on one site.
const BUSY_HEARTBEAT_RATE: u64 = 200;

/// The *watch* of one quiesced group: the node heartbeats that it needs, and the silence that it
/// tolerates. Dropping this value does not end the watch; `NodeHeartbeats::watch` does.
#[derive(Clone, Debug)]
pub struct NeededHeartbeats {
    pub local_member: Arc<LocalMember>,
    /// The peers to send heartbeats to.
    pub peers: BTreeSet<PeerId>,
    /// The heartbeat interval.
    pub every: Duration,
    /// If set, the group is notified once when a peer has been silent for this long.
    pub limit: Option<Duration>,
    /// When the watch began.
    pub since: Instant,
}

/// Tracks a node's quiesced groups and the heartbeat rate of its awake groups.
#[derive(Debug, Default)]
pub(crate) struct NodeHeartbeats {
    watched: Mutex<VecMap<GroupId, NeededHeartbeats>>,
    changed: Notify,
    /// The total heartbeats per second of all awake groups.
    rate: Arc<AtomicU64>,
}

/// Counts a group as awake until dropped.
#[derive(Debug)]
pub(crate) struct Awake {
    /// The group's heartbeats per second.
    rate: u64,
    all: Arc<AtomicU64>,
}

impl Awake {
    /// Whether the node's heartbeat rate is high enough that this group should quiesce early.
    pub(crate) fn is_one_of_many(&self) -> bool {
        self.all.load(Ordering::Relaxed) > BUSY_HEARTBEAT_RATE
    }
}

impl Drop for Awake {
    fn drop(&mut self) {
        self.all.fetch_sub(self.rate, Ordering::Relaxed);
    }
}

impl NodeHeartbeats {
    /// Counts the heartbeats of a group that is awake.
    pub(crate) fn awake(&self, heartbeat: Duration) -> Awake {
        let rate = 1000 / millis(heartbeat).max(1);
        self.rate.fetch_add(rate, Ordering::Relaxed);
        Awake {
            rate,
            all: self.rate.clone(),
        }
    }

    /// Sets or removes the watch of a group.
    pub(crate) fn watch(&self, group: GroupId, watched: Option<NeededHeartbeats>) {
        let mut all = lock(&self.watched);
        // `run` waits for a notification only while there is no watch. Otherwise it sees the change
        // in its next round.
        let wakes = all.is_empty() && watched.is_some();
        match watched {
            Some(watched) => all.insert(group, watched),
            None => all.remove(&group),
        };
        drop(all);
        if wakes {
            self.changed.notify_one();
        }
    }

    /// The shortest interval that any quiesced group needs.
    fn every(&self) -> Option<Duration> {
        let all = lock(&self.watched);
        all.values().map(|watched| watched.every).min()
    }

    /// The peers to send heartbeats to.
    fn peers(&self) -> BTreeSet<PeerId> {
        let all = lock(&self.watched);
        // Most groups have the same peers. `collect` would sort all those duplicates before it
        // drops them, while `extend` inserts one peer at a time.
        let mut peers = BTreeSet::new();
        peers.extend(all.values().flat_map(|watched| &watched.peers));
        peers
    }

    /// Returns the groups in which a peer has timed out, given each peer's last contact. Each watch
    /// fires only once.
    fn missing(&self, last_contact: &VecMap<PeerId, Instant>) -> Vec<Arc<LocalMember>> {
        let now = rt::now();
        let mut local_members = Vec::new();
        for watched in lock(&self.watched).values_mut() {
            let Some(limit) = watched.limit else {
                continue;
            };
            let last = |peer: &PeerId| last_contact.get(peer).copied().unwrap_or(watched.since);
            let oldest = watched.peers.iter().map(last).min();
            let silent = oldest.map(|oldest| now.duration_since(oldest.max(watched.since)));
            if silent.is_some_and(|silent| silent >= limit) {
                watched.limit = None;
                local_members.push(watched.local_member.clone());
            }
        }
        local_members
    }
}

/// Sends node heartbeats and detects silent peers until the network stops.
pub(crate) async fn run(peer_table: PeerTable) {
    let beats = peer_table.beats();
    loop {
        let Some(every) = beats.every() else {
            beats.changed.notified().await;
            continue;
        };
        let peers = beats.peers();
        let mut last_contact = VecMap::new();
        for conn in peer_table.peer_connections() {
            let peer = conn.connection.peer();
            if peers.contains(&peer) {
                conn.send(Control::Beat);
                last_contact.insert(peer, conn.last_contact());
            }
        }
        for local_member in beats.missing(&last_contact) {
            local_member.notify(Notice::Silent);
        }
        rt::sleep(every).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_quiesces_early_only_if_many_are_awake() {
        let beats = NodeHeartbeats::default();
        let heartbeat = Duration::from_millis(60);
        let mut awake: Vec<Awake> = (0..12).map(|_| beats.awake(heartbeat)).collect();
        assert!(!awake[0].is_one_of_many());
        awake.push(beats.awake(heartbeat));
        assert!(awake[0].is_one_of_many());
        // Groups with distant members send fewer heartbeats.
        awake.truncate(10);
        awake.extend((0..20).map(|_| beats.awake(Duration::from_millis(600))));
        assert!(!awake[0].is_one_of_many());
        drop(awake);
        assert_eq!(beats.rate.load(Ordering::Relaxed), 0);
    }
}
