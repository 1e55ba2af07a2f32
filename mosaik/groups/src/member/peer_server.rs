//! Passes each stream that another member opens to the part of the replica that serves it.

use std::{sync::Arc, time::Duration};

use mosaik_base::{id::MemberId, rt, wire};
use mosaik_net::transport::{CloseCode, Halves, Link, LinkError};
use tracing::debug;

use super::{
    follow,
    local_member::LocalMember,
    peers::PeerConnection,
    replica::{Forwarded, Replica},
    snapshot_copy,
};
use crate::{
    leader::request_server,
    message::peer::{GroupHeader, Kind},
    proto::founding::charter::CharterId,
    raft,
};

/// How long a Raft stream waits for this member to run Raft.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves a group stream opened by a member that has a peer session.
pub(super) async fn serve(
    member: &LocalMember,
    header: GroupHeader,
    conn: &PeerConnection,
    mut halves: Halves,
) -> Result<(), LinkError> {
    let GroupHeader {
        charter_id,
        from,
        kind,
        ..
    } = header;
    let replica = if header.to != member.me() {
        Err(CloseCode::Superseded)
    } else if let Kind::Raft(_) = kind {
        Box::pin(raft_replica(member, from, header.to, charter_id)).await
    } else {
        replica_of(member, charter_id).ok_or(CloseCode::NotFound)
    };
    let replica = match replica {
        Ok(replica) => replica,
        Err(code) => {
            halves.0.reset(code);
            halves.1.0.stop(code);
            return Ok(());
        }
    };
    // Boxed, so that the Raft streams of an idle group do not reserve the memory of the other kinds.
    match (kind, replica.node()) {
        (Kind::Raft(purpose), Some(node)) => {
            if let Err(error) = raft::serve(node, purpose, from, halves).await {
                debug!(%from, %error, "Raft stream ended");
            }
            Ok(())
        }
        (Kind::Forward, Some(_)) => {
            let forwarded = Arc::new(Forwarded {
                replica: replica.clone(),
                from,
                conn: conn.clone(),
                guarded: member.shared().program().guarded.clone(),
            });
            let served = Box::pin(async {
                let Link { tx, mut rx } = Link::<(), _>::resume(halves, wire::MAX_FRAME);
                request_server::serve(&forwarded, &mut tx.into_half(), &mut rx, None).await
            });
            member.while_served(&replica, served).await
        }
        (Kind::Follow { applied }, _) => {
            let served = Box::pin(follow::serve(
                member.shared(),
                &replica,
                from,
                applied,
                halves,
            ));
            member.while_served(&replica, served).await
        }
        (Kind::Comparison(question), _) => {
            let served = Box::pin(replica.comparison().serve(question, halves));
            tokio::select! {
                biased;
                () = member.until_replaced(&replica) => Ok(()),
                served = served => served,
            }
        }
        (Kind::Snapshot { least, behind }, _) => {
            replica.comparison().note_copier(from, behind);
            let served = Box::pin(snapshot_copy::serve(&replica, least, halves));
            member.while_served(&replica, served).await
        }
        (Kind::Raft(_) | Kind::Forward, None) => {
            halves.0.reset(CloseCode::NotFound);
            Ok(())
        }
    }
}

/// The running replica, if it belongs to this charter.
fn replica_of(member: &LocalMember, charter_id: CharterId) -> Option<Arc<Replica>> {
    let serving = member.serving().borrow().clone();
    serving.filter(|replica| replica.charter_id() == charter_id)
}

/// Waits for the replica to run Raft for the charter, and returns the replica.
async fn raft_replica(
    member: &LocalMember,
    from: MemberId,
    to: MemberId,
    charter_id: CharterId,
) -> Result<Arc<Replica>, CloseCode> {
    if !member.raft_called(from, to, charter_id) {
        return Err(CloseCode::NotAllowed);
    }
    let mut serving = member.serving().subscribe();
    let runs = |replica: &Option<Arc<Replica>>| {
        let replica = replica.as_ref();
        replica
            .is_some_and(|replica| replica.charter_id() == charter_id && replica.node().is_some())
    };
    let running = rt::timeout(START_TIMEOUT, serving.wait_for(runs)).await;
    let replica = match running {
        Ok(Ok(replica)) => replica.clone(),
        _ => return Err(CloseCode::TimedOut),
    };
    // This member may have taken another base schema or incarnation during the wait.
    replica
        .filter(|replica| replica.me() == to && member.is_connected(&from))
        .ok_or(CloseCode::NotFound)
}
