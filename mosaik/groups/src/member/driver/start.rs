//! Assembles a replica from the log and a snapshot store.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    id::MemberId,
    rt::{Instant, watch},
};
use mosaik_net::transport::{RecvHalf, SendHalf};
use tracing::warn;

use super::{
    host::Host,
    parts::DriverExit,
    power_cut, restore,
    running::{Running, header},
};
use crate::{
    machine::{Judge, Machine},
    member::{
        comparison::{Comparison, ComparisonParts},
        follow::{self, FollowStatus},
        local_member::LocalMember,
        replica::ReplicaParts,
    },
    message::peer::Kind,
    proto::{
        fencing,
        founding::charter::{Charter, CharterId},
        timing::Timing,
    },
    raft::{Config, MemberConnections, Node, OpenStreamError, Purpose, RaftLog, RaftMachine},
    snapshot::store::SnapshotStore,
};

/// Starts Raft for a charter, either as a founder or from the existing log. `is_replacing` says that readers
/// still see a state that the snapshot replaces.
pub(super) async fn raft(
    host: &Host,
    charter: Charter,
    store: SnapshotStore,
    is_replacing: bool,
    timing: Timing,
) -> Result<Running, DriverExit> {
    let tasks = host.parts().tasks.nested();
    let (machine, parts) = open_machine(host, &charter, store, is_replacing)?;
    let is_new = host.log().ends() == (None, None);
    let mut config = Config::new(parts.me, host.group(), parts.charter_id);
    // Raft keeps the ratio of its first election timeouts, and a deployment ends with this member's declaration.
    config.timing = host.resolved().timing.unwrap_or(timing);
    config.is_after_power_cut = power_cut::is_suspected(host.log());
    let local_member = host.member().clone();
    let charter_id = parts.charter_id;
    // The founding protocol is notified before the entry is acknowledged.
    let led = move || local_member.appended(charter_id);
    let log = RaftLog::new(host.log().clone()).on_leader_append(led);
    let lines = Arc::new(PeerStreams {
        local_member: host.member().clone(),
        charter_id,
    });
    let store = parts.store.clone();
    let slots = host.parts().slots.clone();
    let started = Node::start(config, log, machine, store, lines, slots, &tasks);
    let node = Box::pin(tasks.scope(started)).await;
    let node = node.map_err(DriverExit::halted)?;
    if node.timing() != timing {
        node.set_timing(timing);
    }
    if is_new && charter.founders.contains(&parts.me) {
        // All founders have accepted this charter, so each writes the same first entry: see `proto/founding`.
        let founders = tasks.scope(node.initialize(charter.founders.clone()));
        if let Err(error) = founders.await {
            warn!(%error, "cannot initialize the log");
        }
    }
    let (_, followed) = watch::channel(FollowStatus::default());
    Ok(Running::new(charter, parts, Some(node), followed, tasks))
}

/// Makes a replica that follows another member's log. The returned function starts to follow.
pub(super) fn follower(
    host: &Host,
    charter: Charter,
    store: SnapshotStore,
    is_replacing: bool,
) -> Result<(Running, impl FnOnce() + use<>), DriverExit> {
    let tasks = host.parts().tasks.nested();
    let (machine, parts) = open_machine(host, &charter, store, is_replacing)?;
    let (status_tx, followed) = watch::channel(FollowStatus::default());
    let running = Running::new(charter, parts, None, followed, tasks.clone());
    let member = host.member().clone();
    let replica = running.replica().clone();
    let follow = move || tasks.spawn(follow::run(member, replica, machine, status_tx));
    Ok((running, follow))
}

fn open_machine(
    host: &Host,
    charter: &Charter,
    store: SnapshotStore,
    is_replacing: bool,
) -> Result<(RaftMachine, ReplicaParts), DriverExit> {
    let charter_id = charter.charter_id;
    let progress = host.shared().progress().clone();
    let machine = (host.parts().machine)();
    let log = host.log().clone();
    if log.committed().map(|committed| committed.index) < progress.get() {
        // Local readers are about to see an older state, and the turn publishes its status only later.
        host.shared().set_blocked();
    }
    let judge = Judge::Seal(host.build());
    let opened = match is_replacing {
        true => RaftMachine::replacing(machine, store.clone(), log, progress.clone(), judge),
        false => RaftMachine::new(machine, store.clone(), log, progress.clone(), judge),
    };
    let (machine, applied) = opened.map_err(DriverExit::halted)?;
    let shared = host.shared().clone();
    let local_member = Arc::downgrade(host.member());
    let peers = move || {
        let sessions = local_member.upgrade().map(|member| member.peer_sessions());
        let sessions = sessions.into_iter().flatten();
        Vec::from_iter(sessions.map(|session| (session.member, session.conn.connection)))
    };
    let checker: Arc<Machine> = (host.parts().machine)().into();
    let comparison = Comparison::new(ComparisonParts {
        group: shared.name().into(),
        me: host.me(),
        build: host.build(),
        recorder: applied.recorder().clone(),
        checker: checker.clone(),
        log: host.log().clone(),
        store: store.clone(),
        progress,
        names: Box::new(move |number| shared.program().name(number)),
        peers: Box::new(peers),
    });
    let parts = ReplicaParts {
        name: host.shared().name().into(),
        charter_id,
        epoch: fencing::epoch(charter),
        me: host.me(),
        log: host.log().clone(),
        store,
        applied,
        checker,
        comparison,
        turns: host.parts().turns.clone(),
        clocks: host.peer_table().clocks().clone(),
        alarm: host.shared().alarm.clone(),
        is_barred: restore::is_awaited(host, Some(charter_id)) || restore::is_frozen(host),
    };
    Ok((machine, parts))
}

/// Opens Raft streams to the other members.
#[derive(Debug)]
struct PeerStreams {
    local_member: Arc<LocalMember>,
    charter_id: CharterId,
}

impl MemberConnections for PeerStreams {
    fn open(
        &self,
        to: MemberId,
        purpose: Purpose,
    ) -> futures::future::BoxFuture<'static, Result<(SendHalf, RecvHalf), OpenStreamError>> {
        let local_member = self.local_member.clone();
        let header = header(&local_member, self.charter_id, to, Kind::Raft(purpose));
        Box::pin(async move {
            if !local_member.is_connected(&to) {
                return Err(OpenStreamError::Down);
            }
            let (send, (recv, ahead)) = local_member.open(header).await?;
            debug_assert!(ahead.is_empty(), "nothing was read yet");
            Ok((send, recv))
        })
    }

    fn rtt(&self, to: MemberId) -> Option<Duration> {
        self.local_member.peer_session(&to)?.conn.connection.rtt()
    }

    fn last_contact(&self, from: MemberId) -> Option<Instant> {
        Some(self.local_member.peer_session(&from)?.conn.last_contact())
    }

    fn answers_pings(&self, member: MemberId, within: Duration) -> bool {
        let session = self.local_member.peer_session(&member);
        session.is_some_and(|session| session.conn.answers_pings(within))
    }
}
