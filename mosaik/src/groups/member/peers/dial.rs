//! Dials every peer that shares a group with this node, and other peers on demand.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use tracing::debug;

use super::{PeerConnection, PeerTable, serve::MAX_HEADER};
use crate::{
    discovery::{Catalog, Entry},
    groups::message::peer::Header,
    id::PeerId,
    rt::{self, lock},
    transport::{CloseCode, ConnectError, Halves, Link, LinkError},
};

/// The delay before redialing a peer, with ±50% jitter.
const REDIAL: Duration = Duration::from_millis(500);

/// Maintains a connection to every wanted peer until the network stops.
pub(super) async fn run(peer_table: PeerTable) {
    let dialing = Arc::new(Mutex::new(BTreeSet::new()));
    let mut catalog = peer_table.discovery().snapshots();
    let mut groups = peer_table.group_changes();
    loop {
        groups.mark_unchanged();
        let wanted: Vec<PeerId> = {
            let catalog = catalog.borrow_and_update();
            let entries = catalog.iter();
            let wanted = entries.filter(|entry| is_wanted(&peer_table, entry));
            wanted.map(|entry| entry.peer()).collect()
        };
        for peer in wanted {
            if lock(&dialing).insert(peer) {
                let (peer_table, dialing) = (peer_table.clone(), dialing.clone());
                let tasks = peer_table.tasks().clone();
                tasks.spawn(keep(peer_table, peer, dialing));
            }
        }
        tokio::select! {
            biased;
            changed = catalog.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            changed = groups.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}

/// Whether a peer takes part in a group of this node.
fn is_wanted(peer_table: &PeerTable, entry: &Entry) -> bool {
    let local_members = peer_table.local_members();
    local_members
        .iter()
        .any(|local_member| local_member.wants(entry))
}

/// Maintains a connection to a peer while a group needs it.
async fn keep(peer_table: PeerTable, peer: PeerId, dialing: Arc<Mutex<BTreeSet<PeerId>>>) {
    let catalog = peer_table.discovery().snapshots();
    let entry = |catalog: &Catalog| {
        catalog
            .get(&peer)
            .filter(|entry| is_wanted(&peer_table, entry))
    };
    loop {
        let found = entry(&catalog.borrow());
        let Some(found) = found else {
            lock(&dialing).remove(&peer);
            // The peer may have become wanted between the lookup and the removal.
            if entry(&catalog.borrow()).is_some() && lock(&dialing).insert(peer) {
                continue;
            }
            return;
        };
        match peer_table.pool().connect(found.addr()).await {
            Ok(connection) => {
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
            }
        }
        rt::sleep(rt::jitter(REDIAL)).await;
    }
}

/// Why no stream to a peer could be opened.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum OpenError {
    /// The peer is not in the catalog.
    #[error("no such peer is known")]
    Unknown,
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The connection broke.
    #[error(transparent)]
    Link(#[from] LinkError),
}

impl PeerTable {
    /// Opens a stream to any peer, connecting first if necessary. The peer need not share a group
    /// with this node. The returned `PeerConnection` computes key proofs and keeps the connection
    /// open.
    pub(crate) async fn open_to(
        &self,
        peer: PeerId,
        header: &Header,
    ) -> Result<(PeerConnection, Halves), OpenError> {
        let entry = self.catalog().get(&peer).ok_or(OpenError::Unknown)?;
        let connection = self.pool().connect(entry.addr()).await?;
        let conn = self.wait_for_control_stream(&connection).await?.in_use();
        let mut link = Link::<Header, ()>::open(&connection, MAX_HEADER).await?;
        link.tx.send(header).await?;
        Ok((conn, link.into_halves()))
    }
}
