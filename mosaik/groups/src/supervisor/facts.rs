//! Gathers the facts that a node reports about its groups.
//!
//! `explain()`, the node's status and a member's report are rendered from these copies. A new fact is added
//! here, and reaches all three. Each source is read under its own lock, so the facts are no atomic snapshot.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    id::{GroupId, MemberId},
    rt::lock,
    status::{Calls, CommandPanic, Latency, LayerStatus},
};
use mosaik_net::discovery::Catalog;

use super::{
    disk::Disk,
    node::{Node, Side},
    unjoined::Unjoined,
};
use crate::{
    client::local_group::{CloseReason, LocalGroup},
    common::{
        status::{GroupStatus, Obstacle},
        task_failures::TaskRecords,
    },
    member::{local_member::LocalMember, replica::Replica},
    proto::{founding::charter::CharterId, upgrade::Wait},
    schema::EarlySends,
    snapshot::transfers::TransferProgress,
};

/// The facts about all groups of a node, and about their storage.
#[derive(Debug)]
pub struct NodeFacts {
    pub joined: Vec<GroupFacts>,
    /// The members and clients that were refused or have stopped for good.
    pub failed: Vec<(Side, GroupFacts)>,
    /// Leaves out the clients of placed groups that have no problem.
    pub clients: Vec<GroupFacts>,
    pub unjoined: Unjoined,
    /// The marker that damaged logs have left behind.
    pub marker: Option<PathBuf>,
    /// The number of failures of the disk other than a lack of space, and the latest failure.
    pub disk_failures: (u32, String),
    /// Shows which unjoined groups run on other nodes.
    pub catalog: Catalog,
    /// The time that each commit to disk took, since the storage was last opened.
    pub syncs: Latency,
}

impl NodeFacts {
    /// The voters and learners of all groups.
    pub fn members(&self) -> impl Iterator<Item = MemberId> {
        let groups = self.joined.iter().chain(&self.clients);
        groups
            .filter_map(|group| group.status.membership.as_ref())
            .flat_map(|membership| membership.members())
    }

    pub fn of(node: &Node) -> Self {
        let joined: Vec<_> = lock(&node.state)
            .joined
            .values()
            .map(|joined| joined.shared.clone())
            .collect();
        let joined = joined
            .iter()
            .map(|shared| {
                let member = node.peer_table.local_member(&shared.id());
                GroupFacts::gather(shared, member.as_deref())
            })
            .collect();
        let failed = lock(&node.failed).clone();
        let failed = failed
            .iter()
            .map(|((_, side), shared)| (*side, GroupFacts::of_handle(shared)));
        let mut clients = node.clients();
        clients.retain(|client| !client.as_client.is_internal.load(Relaxed));
        clients.retain(|client| {
            let is_online = client.status().borrow().online;
            client.placer().is_none() || !is_online || client.unfit_method().is_some()
        });
        let syncs = match &*node.durable.borrow() {
            Disk::Open(storage) => storage.syncs(),
            Disk::Opening | Disk::OpenFailed { .. } => Latency::default(),
        };
        let unjoined = lock(&node.state).unjoined.borrow().clone();
        let marker = node.marker.borrow().clone();
        let disk_failures = node.disk_failures.borrow().clone();
        Self {
            joined,
            failed: failed.collect(),
            clients: clients
                .iter()
                .map(|client| GroupFacts::of_handle(client))
                .collect(),
            unjoined,
            marker,
            disk_failures,
            catalog: node.peer_table.catalog(),
            syncs,
        }
    }
}

/// The facts about one member or client.
#[derive(Debug)]
pub struct GroupFacts {
    pub name: String,
    pub id: GroupId,
    pub status: GroupStatus,
    pub closed: Option<CloseReason>,
    /// Set on the member or the client of a placed group: the time since it was made.
    pub placed_for: Option<Duration>,
    /// Whether this client knows the group only by its name.
    pub is_dynamic: bool,
    /// The index of the last applied entry. On a client, the latest index that the client has seen.
    pub version: Option<u64>,
    /// Why the group is not online, if a reason is known.
    pub obstacle: Option<Obstacle>,
    pub tasks: TaskRecords,
    pub timer_lateness: Latency,
    pub timer_loop: Option<&'static str>,
    pub layers: LayerStatus,
    pub early_sends: EarlySends,
    pub panics: Vec<CommandPanic>,
    /// A method whose calls are being rejected, because they do not fit the group's schema.
    pub unfit_method: Option<String>,
    pub commands: Calls,
    pub queries: Calls,
    /// The zone of each voter that has announced a zone.
    pub zones: Vec<Arc<str>>,
    /// Whether the voters and learners announce more than one zone.
    pub spans_zones: bool,
    /// Whether this member or client has a key, but also accepts nodes without a key.
    pub has_optional_proof: bool,
    pub replica: Option<ReplicaFacts>,
}

impl GroupFacts {
    /// The facts that a handle can reach, which leave out the zones and the replica.
    pub(crate) fn of_handle(shared: &LocalGroup) -> Self {
        Self::gather(shared, None)
    }

    pub fn of_member(member: &LocalMember) -> Self {
        Self::gather(member.shared(), Some(member))
    }

    fn gather(shared: &LocalGroup, member: Option<&LocalMember>) -> Self {
        let replica = member.and_then(|member| member.serving().borrow().clone());
        // Read before the status, so that a closed group never comes with a status from before its end.
        let closed = shared.routes().borrow().as_ref().err().cloned();
        let status = shared.status().borrow().clone();
        let obstacle = (!status.online).then(|| shared.obstacle()).flatten();
        let tasks = lock(&shared.task_state.records).clone();
        let timer_loop = *lock(&shared.alarm.looping);
        let (commands, queries) = shared.calls();
        let voters = status
            .membership
            .iter()
            .flat_map(|membership| &membership.voters);
        let zone_of = |fellow: MemberId| member?.standing_of(&fellow.peer)?.zone;
        let zones: Vec<_> = voters.copied().filter_map(zone_of).collect();
        let members = status
            .membership
            .iter()
            .flat_map(|membership| membership.members());
        let spans_zones = members
            .filter_map(zone_of)
            .any(|zone| Some(&zone) != zones.first());
        Self {
            name: shared.name().into(),
            id: shared.id(),
            status,
            closed,
            placed_for: shared.placed_at().map(|placed| placed.elapsed()),
            is_dynamic: shared.program().is_dynamic(),
            version: shared.progress().get(),
            obstacle,
            tasks,
            timer_lateness: shared.alarm.lateness.read(),
            timer_loop,
            layers: shared.layer_status(),
            early_sends: shared.program().schemas().early_sends(),
            panics: shared.program().recent_panics.list(shared.name()),
            unfit_method: shared.unfit_method(),
            commands,
            queries,
            zones,
            spans_zones,
            has_optional_proof: member.is_some_and(|member| member.keys().is_optional())
                || shared.as_client.has_optional_proof.load(Relaxed),
            replica: replica.map(|replica| ReplicaFacts::of(shared, &replica)),
        }
    }

    /// The replication progress, if this member runs Raft.
    pub fn position(&self) -> Option<&LogPosition> {
        self.replica.as_ref()?.position.as_ref()
    }
}

/// The facts about a running replica.
#[derive(Debug)]
pub struct ReplicaFacts {
    pub charter: CharterId,
    position: Option<LogPosition>,
    /// The number of times that the group has switched its schema.
    pub switches: u32,
    pub has_failed_switch: bool,
    /// Whether the switch fails because a retired collection has items.
    pub has_retired_items: bool,
    pub log_bytes: u64,
    pub snapshot_bytes: u64,
    pub incoming_snapshot: Option<TransferProgress>,
    /// The time for which a copy of the state holds the commands up.
    pub copy_time: Duration,
    /// The number of snapshots that this replica has found damaged.
    pub damaged_snapshots: u32,
    /// The number of pending timers.
    pub timers: u64,
    pub sessions: u64,
}

impl ReplicaFacts {
    fn of(shared: &LocalGroup, replica: &Replica) -> Self {
        let schemas = shared.program().schemas();
        let has_failed_switch = matches!(schemas.upgrade().wait, Some(Wait::Failed(_)));
        let has_retired_items = has_failed_switch && schemas.upgrade().has_retired_items;
        Self {
            charter: replica.charter_id(),
            position: LogPosition::of(replica),
            switches: schemas.get().state.tag.number,
            has_failed_switch,
            has_retired_items,
            log_bytes: replica
                .log()
                .sizes(|sizes| sizes.bytes(sizes.first()..sizes.next())),
            snapshot_bytes: replica.store().bytes_on_disk(),
            copy_time: replica.copy_time(),
            incoming_snapshot: replica.store().transfers().incoming(),
            damaged_snapshots: replica.store().damages(),
            timers: replica.pending_timers() as u64,
            sessions: replica.open_sessions() as u64,
        }
    }
}

/// Raft's view of the replication progress.
#[derive(Debug)]
pub struct LogPosition {
    /// Whether Raft names this member as the leader. The group's status follows a little later.
    pub leads: bool,
    pub committed: Option<u64>,
    /// On a leader, the match index of each member.
    pub matched: VecMap<MemberId, Option<u64>>,
    /// The members that recently fell so far behind this leader that they needed a snapshot.
    pub slow_followers: Vec<MemberId>,
}

impl LogPosition {
    fn of(replica: &Replica) -> Option<Self> {
        let node = replica.node()?;
        let slow_followers = node.slow_followers();
        let status = node.status();
        let status = status.borrow();
        Some(Self {
            leads: status.leader == Some(replica.me()),
            committed: status.committed.map(|at| at.index),
            matched: status.replication.clone(),
            slow_followers,
        })
    }
}

/// The number of entries after index `held`, up to and including index `upto`.
pub fn lag(upto: u64, held: Option<u64>) -> u64 {
    let next = |index: u64| index.saturating_add(1);
    next(upto).saturating_sub(held.map_or(0, next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_entries() {
        for (upto, held, expected) in [
            (0, None, 1),
            (4, None, 5),
            (4, Some(0), 4),
            (4, Some(4), 0),
            (4, Some(9), 0),
            (u64::MAX, Some(u64::MAX), 0),
        ] {
            assert_eq!(lag(upto, held), expected, "{upto} {held:?}");
        }
    }
}
