//! Builds a member's route to a leader on another node, on top of its peer session with that leader.

use std::sync::Arc;

use futures::FutureExt as _;
use mosaik_base::{id::MemberId, rt::Tasks};
use mosaik_net::transport::{Halves, LinkError};

use super::local_member::LocalMember;
use crate::{
    client::{leader_watch::LeaderWatch, route::PeerRoute},
    message::peer::{GroupHeader, Kind},
    proto::founding::charter::CharterId,
    raft::Node,
};

/// Creates the route to `leader`. Without `node`, this member is not in the Raft membership. It then gets no
/// heartbeats, so it pings the leader to notice a broken connection.
pub(super) fn to_leader(
    member: Arc<LocalMember>,
    charter_id: CharterId,
    leader: MemberId,
    node: Option<Node>,
    tasks: &Tasks,
) -> PeerRoute {
    let watch = node
        .is_none()
        .then(|| watch_leader(member.clone(), leader, tasks));
    let progress = member.shared().progress().clone();
    let dial = move |route_tasks| dial(member.clone(), charter_id, leader, route_tasks).boxed();
    PeerRoute::new(
        charter_id,
        leader,
        Box::new(dial),
        progress,
        watch,
        node,
        tasks,
    )
}

fn watch_leader(member: Arc<LocalMember>, leader: MemberId, tasks: &Tasks) -> LeaderWatch {
    let woken = member.clone();
    let ping = move || {
        let conn = member.peer_session(&leader)?.conn;
        let round_trip = conn.connection.rtt().unwrap_or_default();
        Some((round_trip, async move { conn.flush().await }))
    };
    LeaderWatch::start(ping, move || woken.wake_driver(), tasks)
}

async fn dial(
    member: Arc<LocalMember>,
    charter_id: CharterId,
    leader: MemberId,
    route_tasks: Tasks,
) -> Result<Halves, LinkError> {
    let header = GroupHeader {
        group: member.group(),
        charter_id,
        from: member.me(),
        to: leader,
        kind: Kind::Forward,
    };
    let session = member.peer_session(&leader);
    let operator = session
        .map(|session| session.conn.operator)
        .ok_or(LinkError::Truncated)?;
    // Prove the operator's secret first, if this node has one, because the leader rejects some
    // items without that proof.
    tokio::select! {
        biased;
        () = operator.present() => {}
        () = route_tasks.cancelled() => return Err(LinkError::Truncated),
    }
    member.open(header).await
}
