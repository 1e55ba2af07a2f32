//! Signs of life between nodes, one for all the groups that rest between them.
//!
//! A group that rests sends no heartbeats of its own; its members show themselves by their nodes instead, as often
//! as the most impatient of these groups wants. Nothing is sent where nothing rests.
//!
//! The heartbeats of the groups that are awake are counted. Where they are many, a group rests between two commands.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::Notify;

use super::{Control, PeerTable};
use crate::{
    groups::{member::local_member::LocalMember, proto::quiesce::millis},
    id::{GroupId, PeerId},
    rt::{self, Instant, lock},
};

/// Heartbeats a second, of all the groups of a node, above which a group rests as soon as it can: those of twelve groups on
/// one site.
const MANY: u64 = 200;

/// What a group that rests wants of the nodes of its members.
#[derive(Clone, Debug)]
pub(crate) struct WatchGuard {
    /// This node's part in the group.
    pub(crate) local_member: Arc<LocalMember>,
    /// To whom this node shows itself.
    pub(crate) peers: BTreeSet<PeerId>,
    /// How often.
    pub(crate) every: Duration,
    /// How long one of them may be silent before the group is told, once; if it cares.
    pub(crate) limit: Option<Duration>,
    /// Since when.
    pub(crate) since: Instant,
}

/// The groups of a node that rest, and the heartbeats of those that do not.
#[derive(Debug, Default)]
pub(crate) struct NodeHeartbeats {
    watched: Mutex<BTreeMap<GroupId, WatchGuard>>,
    changed: Notify,
    /// Heartbeats a second of the groups that are awake.
    rate: Arc<AtomicU64>,
}

/// A group of this node that is awake.
#[derive(Debug)]
pub(crate) struct Awake {
    /// Its heartbeats a second.
    rate: u64,
    all: Arc<AtomicU64>,
}

impl Awake {
    /// Whether so many groups are awake that this one should rest as soon as it can.
    pub(crate) fn is_one_of_many(&self) -> bool {
        self.all.load(Ordering::Relaxed) > MANY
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

    /// What a group wants from now on.
    pub(crate) fn watch(&self, group: GroupId, watched: Option<WatchGuard>) {
        let mut all = lock(&self.watched);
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

    /// How often the most impatient group wants a sign, if any does.
    fn every(&self) -> Option<Duration> {
        let all = lock(&self.watched);
        all.values().map(|watched| watched.every).min()
    }

    /// To whom this node shows itself.
    fn peers(&self) -> BTreeSet<PeerId> {
        let all = lock(&self.watched);
        all.values()
            .flat_map(|watched| &watched.peers)
            .copied()
            .collect()
    }

    /// The groups that miss somebody, as of `heard`; they are not told again.
    fn missing(&self, heard: &BTreeMap<PeerId, Instant>) -> Vec<Arc<LocalMember>> {
        let now = rt::now();
        let mut local_members = Vec::new();
        for watched in lock(&self.watched).values_mut() {
            let Some(limit) = watched.limit else {
                continue;
            };
            let last = |peer: &PeerId| heard.get(peer).copied().unwrap_or(watched.since);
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

/// Shows this node to those who want it, and looks for who is missing, as long as the network.
pub(crate) async fn run(peer_table: PeerTable) {
    let beats = peer_table.beats();
    loop {
        let Some(every) = beats.every() else {
            beats.changed.notified().await;
            continue;
        };
        let peers = beats.peers();
        let mut heard = BTreeMap::new();
        for line in peer_table.lines() {
            let peer = line.connection.peer();
            if peers.contains(&peer) {
                line.tell(Control::Beat);
                heard.insert(peer, line.heard());
            }
        }
        for local_member in beats.missing(&heard) {
            local_member.silent();
        }
        rt::sleep(every).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_rests_early_only_next_to_many_that_are_awake() {
        let beats = NodeHeartbeats::default();
        let heartbeat = Duration::from_millis(60);
        let mut awake: Vec<Awake> = (0..12).map(|_| beats.awake(heartbeat)).collect();
        assert!(!awake[0].is_one_of_many());
        awake.push(beats.awake(heartbeat));
        assert!(awake[0].is_one_of_many());
        // Members that are far from each other send fewer.
        awake.truncate(10);
        awake.extend((0..20).map(|_| beats.awake(Duration::from_millis(600))));
        assert!(!awake[0].is_one_of_many());
        drop(awake);
        assert_eq!(beats.rate.load(Ordering::Relaxed), 0);
    }
}
