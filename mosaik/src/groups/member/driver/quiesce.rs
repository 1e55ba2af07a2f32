//! Drives the [quiesce protocol](crate::groups::proto::quiesce), which pauses Raft in an idle
//! group.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tracing::debug;

use super::run::{Driver, Stop};
use crate::{
    groups::{
        member::{
            peers::{Awake, PeerTable, WatchGuard},
            replica::Replica,
        },
        message::peer::Control,
        proto::{
            founding::charter::CharterId,
            quiesce::{self, Event, Facts, Message, Output, Quiesce, Watch, millis},
            timing::Timing,
        },
        raft::{Node, Status},
    },
    id::MemberId,
    rt::{self, Instant},
};

/// Idle heartbeats before a group quiesces when many groups are awake. The first heartbeat carries
/// the commit index, and the second covers followers that missed it.
const MIN_IDLE_HEARTBEATS: u32 = 2;

/// The quiesce state of a replica that runs Raft.
pub(in crate::groups) struct QuiesceState {
    quiesce: Quiesce,
    /// The idle time before the group quiesces, unless many groups are awake.
    after: Duration,
    heartbeat: Duration,
    /// Counts this group as awake while held.
    awake: Option<Awake>,
    began: Instant,
    /// The watch that was last registered with the peer table.
    watch: Watch,
    /// Whether the group has quiesced since the last call of `take_rest`.
    has_rested: bool,
}

impl QuiesceState {
    pub(crate) fn new(after: Duration, raft: Timing) -> Self {
        let timing = quiesce::Timing {
            after,
            patience: raft.election_min + raft.election_max,
        };
        Self {
            quiesce: Quiesce::new(timing),
            after,
            heartbeat: raft.heartbeat,
            awake: None,
            began: rt::now(),
            watch: Watch::default(),
            has_rested: false,
        }
    }

    pub(crate) fn is_quiesced(&self) -> bool {
        self.quiesce.is_quiesced()
    }

    /// Returns whether the group has quiesced since the last call.
    pub(crate) fn take_rest(&mut self) -> bool {
        std::mem::take(&mut self.has_rested)
    }

    /// The time by which the protocol must be polled again.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let at = self.quiesce.deadline()?;
        Some(self.began + Duration::from_millis(at))
    }

    /// Updates the node's count of awake groups, and adapts the idle timeout to that count.
    fn count(&mut self, peer_table: &PeerTable) {
        if self.is_quiesced() {
            self.awake = None;
            return;
        }
        let awake = self
            .awake
            .get_or_insert_with(|| peer_table.awake(self.heartbeat));
        let soon = self.heartbeat.saturating_mul(MIN_IDLE_HEARTBEATS);
        let after = if awake.is_one_of_many() {
            self.after.min(soon)
        } else {
            self.after
        };
        self.quiesce.set_idle_time(after);
    }

    fn now(&self) -> u64 {
        millis(rt::now().duration_since(self.began))
    }
}

impl Driver {
    /// Checks whether the group may quiesce or must wake.
    pub(crate) fn poll_quiesce(&mut self) {
        let stops = *self.parts.stop.borrow() != Stop::No;
        let node = self.running.as_ref().and_then(|r| r.replica().node());
        if self.is_quiesced() && (stops || node.is_some_and(Node::is_awake)) {
            self.wake();
        } else {
            self.quiesce(Event::Poll);
        }
    }

    /// Whether the group is quiesced, as far as this member knows.
    pub(crate) fn is_quiesced(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.quiescence().is_quiesced())
    }

    pub(crate) fn wake(&mut self) {
        self.quiesce(Event::Activity);
    }

    /// Wakes this member after missing node heartbeats, and asks the leader for Raft heartbeats. A learner
    /// sends no pre-vote that would wake the leader.
    pub(crate) fn on_silence(&mut self) {
        self.quiesce(Event::Silent);
        if let Some(running) = &self.running
            && let Some(leader) = running.leader()
        {
            self.send_quiesce_message(running.replica(), leader, Message::WakeUp);
        }
    }

    pub(crate) fn on_quiesce_message(
        &mut self,
        charter_id: CharterId,
        from: MemberId,
        message: Message,
    ) {
        let ours = self
            .running
            .as_ref()
            .map(|running| running.charter().charter_id);
        if ours == Some(charter_id) {
            self.quiesce(Event::Received(from, message));
        }
    }

    /// Passes an event to the protocol and executes the outputs.
    pub(crate) fn quiesce(&mut self, event: Event) {
        let Some(running) = &self.running else {
            return;
        };
        let (Some(status), Some(node)) = (running.raft(), running.replica().node().cloned()) else {
            return;
        };
        let replica = running.replica().clone();
        let facts = self.facts(&status, &node);
        let Some(running) = &mut self.running else {
            return;
        };
        let quiescence = running.quiesce_mut();
        let now = quiescence.now();
        let outputs = quiescence.quiesce.handle(now, &facts, event);
        quiescence.has_rested |= outputs.contains(&Output::Pause);
        quiescence.count(&self.parts.peer_table);
        for output in outputs {
            match output {
                Output::Send(member, message) => {
                    self.send_quiesce_message(&replica, member, message)
                }
                Output::Pause => {
                    debug!("quiescing");
                    node.quiesce();
                }
                Output::Wake => {
                    debug!(?event, "waking");
                    node.wake();
                }
                Output::Run => node.run(),
            }
        }
        self.update_node_heartbeats();
    }

    fn facts(&self, status: &Status, node: &Node) -> Facts {
        let me = self.local_member.me();
        let membership = status.membership.as_ref();
        let mut others = membership.map(|known| known.members()).unwrap_or_default();
        others.remove(&me);
        Facts {
            me,
            leader: status.leader,
            term: status.term,
            last: status.last,
            committed: status.committed,
            settled: self.is_settled(status, &others),
            others,
            asked: node.asked(),
        }
    }

    /// Whether the group has no pending work: the membership needs no change, and all members hold
    /// the whole log.
    fn is_settled(&self, status: &Status, others: &BTreeSet<MemberId>) -> bool {
        let last = status.last.map(|last| last.index);
        let holds = |member: &MemberId| {
            self.local_member.is_connected(member)
                && status.replication.get(member).copied().flatten() == last
        };
        let is_final = status
            .membership
            .as_ref()
            .is_some_and(|known| known.committed && known.leaving.is_none());
        is_final
            && self.announced.is_some()
            && *self.parts.stop.borrow() == Stop::No
            && self.membership_changes.is_content()
            && status.applied == status.last
            && others.iter().all(holds)
    }

    fn send_quiesce_message(&self, replica: &Arc<Replica>, to: MemberId, message: Message) {
        if let Some(peer_session) = self.local_member.peer_session(&to) {
            peer_session.conn.send(Control::Quiesce {
                group: self.local_member.group(),
                charter_id: replica.charter_id(),
                from: replica.me().boot,
                to: to.boot,
                message,
            });
        }
    }

    /// Updates the node heartbeats that replace Raft heartbeats while the group is quiesced.
    fn update_node_heartbeats(&mut self) {
        let leader = self.running.as_ref().and_then(|running| running.leader());
        let led = leader.and_then(|leader| self.leader_timing(leader));
        let Some(running) = &mut self.running else {
            return;
        };
        let timing = self.measured.timing(running.charter());
        let quiescence = running.quiesce_mut();
        let watch = quiescence.quiesce.watch();
        if watch == quiescence.watch {
            return;
        }
        let led = led.unwrap_or(timing);
        let (min, max) = (led.election_min, led.election_max);
        let watched = (!watch.show.is_empty()).then(|| WatchGuard {
            local_member: self.local_member.clone(),
            peers: watch.show.iter().map(|member| member.peer).collect(),
            every: timing.heartbeat,
            // Match the time that a follower waits before it campaigns: the leader lease plus an
            // election timeout.
            limit: watch
                .wake_on_silence
                .then(|| max + min + rt::jitter(max - min)),
            since: rt::now(),
        });
        quiescence.watch = watch;
        self.parts
            .peer_table
            .watch(self.local_member.group(), watched);
    }
}
