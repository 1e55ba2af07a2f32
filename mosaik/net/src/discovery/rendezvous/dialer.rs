//! Dials the peers whose addresses this node has found, for example in its bootstrap list, on the
//! LAN or in the DHT. The table in `proto::candidates` decides which peer to dial, and when.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt,
};

use crate::discovery::shared::DiscoveryInner;

/// How long the dialer sleeps when no dial is scheduled.
const IDLE: Duration = Duration::from_secs(3600);
/// How long an overloaded node pauses after it starts a dial. The pause is multiplied by the node's
/// patience, the factor by which it stretches its timeouts.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(500);

/// Dials the peers that the candidate table chooses, until dropped.
pub(in crate::discovery) async fn run(shared: Arc<DiscoveryInner>) {
    let mut snapshots = shared.snapshots.clone();
    let rendezvous = &shared.rendezvous;
    loop {
        let catalog = snapshots.borrow_and_update().clone();
        let is_known = |peer: &PeerId| catalog.contains(peer);
        let next = rendezvous.state().candidates.next(shared.time(), is_known);
        if let Some(addr) = next {
            shared.leaving.spawn(dial(shared.clone(), addr));
            if shared.lag.is_overloaded() {
                // The dialed peer will probably introduce the other candidates, but under load that
                // takes longer. Wait for it instead of adding more dials to the load.
                rt::sleep(OVERLOAD_PAUSE * shared.lag.patience()).await;
            }
            continue;
        }
        let (due, is_empty) = {
            let state = rendezvous.state();
            let due = state.candidates.deadline(is_known);
            (due, state.candidates.is_empty())
        };
        let due = due.map_or_else(|| rt::now() + IDLE, |due| shared.instant(due));
        tokio::select! {
            biased;
            () = rendezvous.changed.notified() => {}
            // A peer that was lost may be dialed again.
            Ok(()) = snapshots.changed(), if !is_empty => {}
            () = rt::sleep_until(due) => {}
        }
    }
}

async fn dial(shared: Arc<DiscoveryInner>, addr: PeerAddr) {
    let outcome = shared.meet(&addr).await;
    if let Err(error) = &outcome {
        tracing::debug!(peer = %addr.peer.short(), %error, "failed to dial a candidate");
    }
    let error = outcome.err();
    let error = error.map(|error| shared.explain_failure(&addr, &error));
    let now = shared.time();
    let rendezvous = &shared.rendezvous;
    rendezvous.state().candidates.dialed(now, &addr.peer, error);
    rendezvous.changed.notify_one();
}
