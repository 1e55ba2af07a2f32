//! Drives the [quiesce protocol](crate::proto::quiesce), which pauses Raft in an idle
//! group.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use mosaik_base::{
    id::MemberId,
    rt::{self, Instant},
};
use tracing::debug;

use super::{host::Host, timing::Measured};
use crate::{
    member::peers::{Awake, NeededHeartbeats, PeerTable},
    message::peer::Control,
    proto::{
        quiesce::{self, Event, Facts, Message, Output, Quiesce, Watch, millis},
        timing::Timing,
    },
    raft::{Node, Status},
};

/// Idle heartbeats before a group quiesces when many groups are awake. The first heartbeat carries
/// the commit index, and the second covers followers that missed it.
const MIN_IDLE_HEARTBEATS: u32 = 2;

/// The quiesce state of a replica that runs Raft.
pub(super) struct Quiescence {
    quiesce: Quiesce,
    /// The idle time before the group quiesces, unless many groups are awake.
    after: Duration,
    heartbeat: Duration,
    /// Counts this group as awake while held.
    awake: Option<Awake>,
    began: Instant,
    /// The watch that was last registered with the peer table.
    watch: Watch,
    /// The members that this leader leaves out.
    absent: BTreeSet<MemberId>,
    /// The time since which no message has come from the members in `absent`.
    absent_since: Instant,
    /// The next result of `take_rest`.
    rested_without: Option<BTreeSet<MemberId>>,
}

impl Quiescence {
    pub(super) fn new(after: Duration, raft: Timing) -> Self {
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
            absent: BTreeSet::new(),
            absent_since: rt::now(),
            rested_without: None,
        }
    }

    pub(super) fn is_quiesced(&self) -> bool {
        self.quiesce.is_quiesced()
    }

    /// The members without which this leader has quiesced. The set is never empty.
    pub(super) fn left_out(&self) -> Option<&BTreeSet<MemberId>> {
        Some(&self.absent).filter(|absent| self.is_quiesced() && !absent.is_empty())
    }

    /// If the group has quiesced since the last call, returns the members that were left out.
    pub(super) fn take_rest(&mut self) -> Option<BTreeSet<MemberId>> {
        self.rested_without.take()
    }

    /// The time by which the protocol must be polled again.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let at = self.quiesce.deadline()?;
        Some(self.began + Duration::from_millis(at))
    }

    /// Updates the node's count of awake groups, and adapts the idle timeout to that count. `is_idle` says that no
    /// further work is expected.
    fn count(&mut self, peer_table: &PeerTable, is_idle: bool) {
        if self.is_quiesced() {
            self.awake = None;
            return;
        }
        let awake = self
            .awake
            .get_or_insert_with(|| peer_table.awake(self.heartbeat));
        let soon = self.heartbeat.saturating_mul(MIN_IDLE_HEARTBEATS);
        let after = if is_idle || awake.is_one_of_many() {
            self.after.min(soon)
        } else {
            self.after
        };
        self.quiesce.set_idle_time(after);
    }

    fn now(&self) -> u64 {
        millis(rt::now().duration_since(self.began))
    }

    /// Returns the event of a turn: `Activity` if the group must wake, or else `Poll`.
    pub(super) fn next_event(&self, host: &Host) -> Event {
        let is_needed = host.is_stopping() || host.node().is_some_and(Node::is_awake);
        match self.is_quiesced() && is_needed {
            true => Event::Activity,
            false => Event::Poll,
        }
    }

    /// Passes an event to the protocol and executes the outputs. `content` says that the membership
    /// needs no change.
    pub(super) fn handle(&mut self, host: &Host, timing: &Measured, content: bool, event: Event) {
        let Some((status, node)) = host
            .running()
            .and_then(|running| running.raft())
            .zip(host.node())
        else {
            return;
        };
        self.update_absent(host, &status, node);
        let facts = facts(host, &status, node, content, &self.absent);
        let raft = node.timing();
        self.heartbeat = raft.heartbeat;
        self.quiesce
            .set_patience(raft.election_min + raft.election_max);
        let outputs = self.quiesce.handle(self.now(), &facts, event);
        let idle_entry = host.shared().task_state.idle_entry.load(Relaxed);
        let is_idle = status.last.is_some_and(|last| last.index == idle_entry);
        let is_routine = self.quiesce.is_routine_wake(&facts);
        self.count(host.peer_table(), is_idle || is_routine);
        for output in outputs {
            match output {
                Output::Send(member, message) => send(host, member, message),
                Output::Pause => {
                    debug!(absent = self.absent.len(), "quiescing");
                    self.rested_without = Some(self.absent.clone());
                    node.quiesce();
                }
                Output::Wake => {
                    debug!(?event, "waking");
                    node.wake();
                }
                Output::Run => node.run(),
            }
        }
        self.update_node_heartbeats(host, timing);
    }

    /// Chooses the members to leave out. Once the group begins to quiesce, only a member's return changes the
    /// choice, and the protocol then wakes the group.
    fn update_absent(&mut self, host: &Host, status: &Status, node: &Node) {
        let last_contact = |member: &MemberId| {
            let of_node = host.member().peer_session(member)?.conn.last_packet();
            node.last_answer(member).max(Some(of_node))
        };
        if self.quiesce.has_begun() {
            let since = Some(self.absent_since);
            return self.absent.retain(|member| last_contact(member) < since);
        }
        self.absent.clear();
        let me = host.me();
        let is_crowded = self.awake.as_ref().is_some_and(Awake::is_one_of_many);
        let membership = status
            .membership
            .as_ref()
            .filter(|_| is_crowded && status.leader == Some(me));
        let Some((membership, running)) = membership.zip(host.running()) else {
            return;
        };
        // The load of the awake groups may have stretched the current lease.
        let base = host.resolved().timing.unwrap_or(running.charter().timing);
        let lease = base.min(node.timing()).election_max;
        let mut absent = membership.members();
        absent.retain(|member| {
            *member != me && last_contact(member).is_none_or(|at| at.elapsed() >= lease)
        });
        if membership.is_quorum(|member| !absent.contains(member)) {
            (self.absent, self.absent_since) = (absent, rt::now());
        }
    }

    /// Updates the node heartbeats that replace Raft heartbeats while the group is quiesced.
    fn update_node_heartbeats(&mut self, host: &Host, measured: &Measured) {
        let watch = self.quiesce.watch();
        let Some(running) = host.running().filter(|_| watch != self.watch) else {
            return;
        };
        let timing = measured.timing(running.charter());
        let leader = running.leader();
        let led = leader.and_then(|leader| measured.leader_timing(host, leader));
        let led = led.unwrap_or(timing);
        let min = led.election_min;
        let max = led.election_max;
        let watched = (!watch.members.is_empty()).then(|| NeededHeartbeats {
            local_member: host.member().clone(),
            peers: watch.members.iter().map(|member| member.peer).collect(),
            every: watch.sends.then(|| timing.node_heartbeat()),
            // Match the time that a follower waits before it campaigns: the leader lease plus an
            // election timeout.
            limit: watch
                .wake_on_silence
                .then(|| max + min + rt::jitter(max - min)),
            since: rt::now(),
        });
        self.watch = watch;
        host.peer_table().watch(host.group(), watched);
    }
}

fn facts(
    host: &Host,
    status: &Status,
    node: &Node,
    content: bool,
    absent: &BTreeSet<MemberId>,
) -> Facts {
    let me = host.me();
    let membership = status.membership.as_ref();
    let mut others = membership.map(|known| known.members()).unwrap_or_default();
    others.retain(|member| *member != me && !absent.contains(member));
    Facts {
        me,
        leader: status.leader,
        term: status.term,
        last: status.last,
        committed: status.committed,
        settled: content && is_settled(host, status, &others),
        others,
        asked: node.asked(),
    }
}

/// Whether the membership is final, and the `others` hold the whole log.
fn is_settled(host: &Host, status: &Status, others: &BTreeSet<MemberId>) -> bool {
    let last = status.last.map(|last| last.index);
    let holds = |member: &MemberId| {
        host.member().is_connected(member)
            && status.replication.get(member).copied().flatten() == last
    };
    let membership = status.membership.as_ref();
    membership.is_some_and(|known| known.committed && known.leaving.is_none())
        && host.is_announced()
        && !host.is_stopping()
        && status.applied == status.last
        && others.iter().all(holds)
}

/// Sends a message of the protocol to a member, if a replica runs and the member is connected.
pub(super) fn send(host: &Host, to: MemberId, message: Message) {
    if let Some((replica, session)) = host.replica().zip(host.member().peer_session(&to)) {
        session.conn.send(Control::Quiesce {
            group: host.group(),
            charter_id: replica.charter_id(),
            from: replica.me().boot,
            to: to.boot,
            message,
        });
    }
}
