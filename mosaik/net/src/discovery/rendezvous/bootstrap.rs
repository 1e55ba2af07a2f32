//! Redials a bootstrap peer indefinitely while it is missing from the catalog.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt,
};

use crate::{
    discovery::{shared::DiscoveryInner, status::BootstrapStatus},
    transport::ConnectError,
};

const BACKOFF: rt::Backoff = rt::Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// The number of nodes that may redial a bootstrap peer at the same time.
const UNSPREAD: usize = 8;
/// The time by which each further node widens the span of the redials.
const SPREAD: Duration = Duration::from_millis(250);

/// Dials a bootstrap peer immediately, and again whenever it is neither connected nor in the
/// catalog.
///
/// The redials reconnect a network after a partition. The peer's status is registered before the
/// future is first polled.
pub(crate) fn keep(shared: Arc<DiscoveryInner>, addr: PeerAddr) -> impl Future<Output = ()> {
    let status = BootstrapStatus::default();
    shared.status().bootstrap.insert(addr.peer, status);
    dial(shared, addr)
}

async fn dial(shared: Arc<DiscoveryInner>, addr: PeerAddr) {
    let peer = addr.peer;
    let mut backoff = BACKOFF;
    loop {
        update(&shared, &peer, |status| status.dialing = true);
        let outcome = shared.meet(&addr).await;
        update(&shared, &peer, |status| status.dialing = false);
        match outcome {
            Ok(connection) => {
                backoff.reset();
                update(&shared, &peer, reached);
                connection.closed().await;
            }
            Err(ConnectError::Myself) => {
                update(&shared, &peer, |status| status.myself = true);
                return;
            }
            Err(error) => {
                tracing::debug!(peer = %peer.short(), %error, "bootstrap peer not reached");
                let error = shared.explain_failure(&addr, &error);
                update(&shared, &peer, |status| {
                    status.failures += 1;
                    status.last_error = Some(error);
                });
            }
        }
        rt::sleep(backoff.delay()).await;
        // The peer may have been discovered by another route in the meantime.
        if shared.snapshots.borrow().contains(&peer) {
            update(&shared, &peer, reached);
        }
        if !is_missed(&shared, &peer).await {
            return;
        }
    }
}

/// Waits until the catalog lacks `peer`, and it is this node's turn to dial. Returns false at shutdown.
async fn is_missed(shared: &DiscoveryInner, peer: &PeerId) -> bool {
    let mut snapshots = shared.snapshots.clone();
    while snapshots
        .wait_for(|catalog| !catalog.contains(peer))
        .await
        .is_ok()
    {
        // All nodes lose a bootstrap peer at the same moment, and one dial brings it back for all.
        // If it was only slow, the dials of all nodes would silence it again.
        let crowd = snapshots.borrow().len().saturating_sub(UNSPREAD);
        if crowd > 0 {
            let span = (SPREAD * crowd as u32 * shared.lag.patience()).min(BACKOFF.longest);
            rt::sleep(rt::jitter(span).saturating_sub(span / 2)).await;
        }
        if !snapshots.borrow().contains(peer) {
            return true;
        }
        update(shared, peer, reached);
    }
    false
}

fn reached(status: &mut BootstrapStatus) {
    status.failures = 0;
    status.last_error = None;
}

fn update(shared: &DiscoveryInner, peer: &PeerId, update: impl FnOnce(&mut BootstrapStatus)) {
    if let Some(status) = shared.status().bootstrap.get_mut(peer) {
        update(status);
    }
}
