//! Closes idle connections that were opened for clients and operators.
//!
//! These connections would otherwise stay open forever. Connections between members are kept.

use std::time::Duration;

use mosaik_base::{compact::VecMap, id::PeerId, rt};
use mosaik_net::transport::CloseCode;
use tracing::debug;

use super::PeerTable;

/// The interval between sweeps. A connection that is unused between two sweeps is closed.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// Closes idle connections that this node dialed, until the network stops. Accepted connections are
/// left to the dialer, which may still want them.
pub(super) async fn run(peer_table: PeerTable) {
    let mut before = VecMap::new();
    loop {
        rt::sleep(SWEEP_INTERVAL).await;
        before = sweep(&peer_table, &before);
        peer_table.mesh().sweep();
    }
}

/// A connection's stable id and its total number of uses.
type UseCount = (u64, u64);

/// Closes the connections that were unused since the previous sweep. Returns the remaining idle
/// connections.
pub fn sweep(
    peer_table: &PeerTable,
    before: &VecMap<PeerId, UseCount>,
) -> VecMap<PeerId, UseCount> {
    let mut idle = VecMap::new();
    for conn in peer_table.unshared() {
        let peer = conn.connection.peer();
        let Some(begun) = conn.uses.idle().filter(|_| conn.connection.dialed()) else {
            continue;
        };
        let seen = (conn.connection.stable_id(), begun);
        if before.get(&peer) == Some(&seen) {
            debug!(peer = %peer.short(), "closing an idle connection");
            conn.connection.close(CloseCode::Done, "not used any more");
        } else {
            idle.insert(peer, seen);
        }
    }
    idle
}
