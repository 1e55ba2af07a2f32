//! Dials every peer that shares a group with this node, and other peers on demand.

use std::time::Duration;

use futures::future::join_all;
use mosaik_base::{id::PeerId, rt};
use mosaik_net::{
    discovery::{Entry, Subset},
    mesh::{Claim, PeerTasks},
    transport::{CloseCode, ConnectError},
};
use tracing::debug;

use super::{PeerConnection, PeerTable};

/// The delay before redialing a peer, with ±50% jitter.
const REDIAL: Duration = Duration::from_millis(500);
/// The time that a peer has to give a first reading of its clock.
const FIRST_READING: Duration = Duration::from_secs(2);

/// Maintains a connection to every wanted peer until the network stops.
pub(super) async fn run(peer_table: PeerTable) {
    let dialers = PeerTasks::default();
    let mut members = Subset::default();
    let mut catalogs = peer_table.catalogs();
    let mut groups = peer_table.group_changes();
    loop {
        groups.mark_unchanged();
        let catalog = members.of(&catalogs.borrow_and_update(), Entry::is_member);
        let wanted = catalog.iter().filter(|entry| is_wanted(&peer_table, entry));
        for claim in wanted.filter_map(|entry| dialers.claim(entry.peer())) {
            peer_table.tasks().spawn(keep(peer_table.clone(), claim));
        }
        tokio::select! {
            biased;
            changed = catalogs.changed() => if changed.is_err() { return },
            Ok(()) = groups.changed() => {}
        }
    }
}

/// Whether a peer takes part in a group of this node.
fn is_wanted(peer_table: &PeerTable, entry: &Entry) -> bool {
    peer_table
        .local_members()
        .iter()
        .any(|member| member.wants(entry))
}

/// Whether the entry's charter keeps a local writer from founding or recovering its group.
fn is_awaited(peer_table: &PeerTable, entry: &Entry) -> bool {
    peer_table.local_members().iter().any(|member| {
        let holds = entry
            .group(member.group())
            .is_some_and(|info| info.charter.is_some());
        holds && member.writer() && !member.record().is_bound() && member.candidates().is_empty()
    })
}

/// Maintains a connection to a peer while a group needs it.
async fn keep(peer_table: PeerTable, claim: Claim) {
    let mesh = peer_table.mesh();
    let peer = claim.peer;
    let mut has_suspected = false;
    while claim.keep_if(|| (mesh.entry(&peer)).is_some_and(|entry| is_wanted(&peer_table, &entry)))
    {
        match mesh.connect(&peer).await {
            Ok(connection) => {
                has_suspected = false;
                let closed = connection.closed().await;
                debug!(peer = %peer.short(), %closed, "peer connection closed");
                if closed.code == CloseCode::TicketExpired {
                    // The ticket affects only one group, so reconnect immediately for the other
                    // groups.
                    continue;
                }
            }
            Err(error) => {
                debug!(peer = %peer.short(), %error, "a peer that shares a group cannot be reached");
                if !has_suspected
                    && let Some(entry) = mesh
                        .entry(&peer)
                        .filter(|entry| is_awaited(&peer_table, entry))
                {
                    has_suspected = true;
                    peer_table.discovery().suspect(&entry).await;
                }
            }
        }
        rt::sleep(rt::jitter(REDIAL)).await;
    }
}

impl PeerTable {
    /// Connects to any live peer, which need not share a group with this node. The returned handle computes key
    /// proofs and keeps the connection open.
    pub async fn connect(&self, peer: PeerId) -> Result<PeerConnection, ConnectError> {
        let connection = self.mesh().connect(&peer).await?;
        let conn = self.wait_for_control_stream(&connection).await?.in_use();
        conn.operator.present().await;
        Ok(conn)
    }

    /// Connects to each of these peers whose clock has no reading, and waits for that reading.
    pub async fn measure_clocks(&self, peers: &[PeerId]) {
        let measure = async |peer: PeerId| {
            // Each connection begins with a probe, and the replies keep their order.
            let probed = async {
                self.connect(peer).await?.flush().await;
                Ok::<(), ConnectError>(())
            };
            if !matches!(rt::timeout(FIRST_READING, probed).await, Ok(Ok(()))) {
                debug!(peer = %peer.short(), "a peer gives no reading of its clock");
                self.clocks().note_silence(peer);
            }
        };
        let mut readings = Vec::new();
        for peer in peers {
            if self.clocks().awaits_reading(peer) && *peer != self.mesh().me {
                readings.push(measure(*peer));
            }
        }
        join_all(readings).await;
    }
}
