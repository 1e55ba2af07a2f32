//! Node heartbeats, shared by all quiesced groups between two nodes.
//!
//! A quiesced group sends no Raft heartbeats. Its leader's node sends node heartbeats instead, at the
//! shortest interval that any of its quiesced groups needs. The followers' nodes send nothing: QUIC
//! acknowledges each heartbeat anyway, and the leader's node takes any packet as a sign of life. If no
//! group is quiesced, no node heartbeats are sent.
//!
//! A timer fires at the deadline of each group, so a long interval does not delay the detection of a failure.
//!
//! This module also tracks the total heartbeat rate of awake groups. If that rate is high, groups
//! quiesce even between two commands.
//!
//! Gain in `tests/compare`, row `idle-group`: 28 ms/s, against 84 if all nodes send a heartbeat every 60 ms.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::OptionFuture;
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
    /// The nodes of the followers, or the node of the leader.
    pub peers: BTreeSet<PeerId>,
    /// On a leader, the interval of the heartbeats to `peers`.
    pub every: Option<Duration>,
    /// If set, the group is notified once when a peer has been silent for this long.
    pub limit: Option<Duration>,
    /// When the watch began.
    pub since: Instant,
}

impl NeededHeartbeats {
    /// When the group must be notified, unless its peers are heard from before.
    fn deadline(&self, contacts: &VecMap<PeerId, Contact>) -> Option<Instant> {
        let limit = self.limit?;
        let last = |peer: &PeerId| match contacts.get(peer) {
            Some(contact) if self.every.is_some() => contact.packet,
            // Keep-alives do not count for a follower, because they go on after the leader's heartbeats have stopped.
            Some(contact) => contact.message,
            None => self.since,
        };
        let oldest = self.peers.iter().map(last).min()?;
        Some(oldest.max(self.since) + limit)
    }
}

/// When a peer's node was last heard from.
#[derive(Clone, Copy, Debug)]
struct Contact {
    message: Instant,
    packet: Instant,
}

/// Tracks a node's quiesced groups and the heartbeat rate of its awake groups.
#[derive(Debug, Default)]
pub(crate) struct NodeHeartbeats {
    watches: Mutex<Watches>,
    /// Notified when a new watch cannot wait for the next round.
    changed: Notify,
    /// The total heartbeats per second of all awake groups.
    rate: Arc<AtomicU64>,
}

/// The watches of a node, and the schedule of the task that serves them.
#[derive(Debug, Default)]
struct Watches {
    groups: VecMap<GroupId, NeededHeartbeats>,
    last_beat: Option<Instant>,
    /// When the task wakes by itself.
    next_round: Option<Instant>,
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
        let mut watches = lock(&self.watches);
        let Some(watched) = watched else {
            watches.groups.remove(&group);
            return;
        };
        // A round visits all groups, so a thousand groups that quiesce together must not cause one each.
        let due = watched
            .every
            .or(watched.limit)
            .map(|wait| watched.since + wait);
        let can_wait = watches.next_round.is_some_and(|round| Some(round) <= due);
        watches.groups.insert(group, watched);
        drop(watches);
        if !can_wait {
            self.changed.notify_one();
        }
    }
}

impl Watches {
    /// The peers of the groups that satisfy `wanted`.
    fn peers(&self, wanted: impl Fn(&NeededHeartbeats) -> bool) -> BTreeSet<PeerId> {
        // Most groups have the same peers. `collect` would sort all those duplicates before it
        // drops them, while `extend` inserts one peer at a time.
        let mut peers = BTreeSet::new();
        for watched in self.groups.values().filter(|watched| wanted(watched)) {
            peers.extend(&watched.peers);
        }
        peers
    }

    /// When the next heartbeat is due, if this node leads a quiesced group.
    fn next_beat(&self, now: Instant) -> Option<Instant> {
        let intervals = self.groups.values().filter_map(|watched| watched.every);
        let every = intervals.min()?;
        Some(self.last_beat.map_or(now, |last| last + every))
    }

    /// Returns the peers that must get a heartbeat now.
    fn take_receivers(&mut self, now: Instant) -> BTreeSet<PeerId> {
        if self.next_beat(now).is_none_or(|due| due > now) {
            return BTreeSet::new();
        }
        self.last_beat = Some(now);
        self.peers(|watched| watched.every.is_some())
    }

    /// Returns the groups in which a peer has timed out, and schedules the next round. Each watch fires only once.
    fn end_round(
        &mut self,
        now: Instant,
        contacts: &VecMap<PeerId, Contact>,
    ) -> Vec<Arc<LocalMember>> {
        let mut next_round = self.next_beat(now);
        let mut timed_out = Vec::new();
        for watched in self.groups.values_mut() {
            let Some(deadline) = watched.deadline(contacts) else {
                continue;
            };
            if deadline <= now {
                watched.limit = None;
                timed_out.push(watched.local_member.clone());
            } else if next_round.is_none_or(|round| deadline < round) {
                next_round = Some(deadline);
            }
        }
        self.next_round = next_round;
        timed_out
    }
}

/// Sends node heartbeats and detects silent peers until the network stops.
pub(crate) async fn run(peer_table: PeerTable) {
    let beats = peer_table.beats();
    loop {
        let next_round = round(&peer_table);
        tokio::select! {
            biased;
            () = beats.changed.notified() => {}
            Some(()) = OptionFuture::from(next_round.map(rt::sleep_until)) => {}
        }
    }
}

/// Sends the heartbeats that are due, and notifies the groups with a silent peer. Returns the time of the next round.
fn round(peer_table: &PeerTable) -> Option<Instant> {
    let beats = peer_table.beats();
    let now = rt::now();
    let receivers = lock(&beats.watches).take_receivers(now);
    let watched = lock(&beats.watches).peers(|_| true);
    let mut contacts = VecMap::new();
    for conn in peer_table.peer_connections() {
        let peer = conn.connection.peer();
        if watched.contains(&peer) {
            // Counting before the send dates the heartbeat's acknowledgement to this round.
            let contact = Contact {
                message: conn.last_contact(),
                packet: conn.last_packet(),
            };
            contacts.insert(peer, contact);
        }
        if receivers.contains(&peer) {
            conn.send(Control::Beat);
        }
    }
    let mut watches = lock(&beats.watches);
    let timed_out = watches.end_round(now, &contacts);
    let next_round = watches.next_round;
    drop(watches);
    for local_member in timed_out {
        local_member.notify(Notice::Silent);
    }
    next_round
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
