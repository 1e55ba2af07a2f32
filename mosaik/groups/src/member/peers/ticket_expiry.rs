//! Rechecks the tickets of peers when a ticket expires or the catalog changes.

use std::time::SystemTime;

use mosaik_net::{discovery::Catalog, transport::CloseCode};
use tracing::warn;

use super::PeerTable;

/// Disconnects peers whose tickets expire, and admits peers whose tickets become valid. Runs until
/// the network stops.
pub(super) async fn run(peer_table: PeerTable) {
    let review = || Ok::<_, !>(review(&peer_table, &peer_table.catalog()));
    (peer_table
        .mesh()
        .watch_tickets(review, || peer_table.admitted()))
    .await;
}

/// Closes the connections without a valid ticket, and rechecks the peers that are not admitted yet. Returns when the next
/// review is due, if ever.
fn review(peer_table: &PeerTable, catalog: &Catalog) -> Option<SystemTime> {
    let mut next = None;
    for conn in peer_table.peer_connections() {
        match conn.admissions.review(catalog) {
            Ok(end) => next = next.into_iter().chain(end).min(),
            Err(denial) => {
                let peer = conn.connection.peer();
                warn!(peer = %peer.short(), %denial, "disconnecting a peer without a valid ticket");
                let reason = denial.to_string();
                conn.connection.close(CloseCode::TicketExpired, &reason);
            }
        }
    }
    let local_members = peer_table.local_members();
    let expiries = local_members
        .iter()
        .filter_map(|local_member| local_member.examine_all());
    next.into_iter().chain(expiries).min()
}
