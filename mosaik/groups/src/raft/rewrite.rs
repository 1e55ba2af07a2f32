//! Replaces a damaged snapshot with a new snapshot of the state in memory.
//!
//! A restart and the undoing of a panic need the snapshot when no sound state is in memory. So the
//! file is also verified periodically, to find damage while it can still be repaired.

use std::{sync::Arc, time::Duration};

use mosaik_base::rt;

use super::serve::Server;

/// Mean interval at which a snapshot that nothing reads is verified.
const VERIFY_EVERY: Duration = Duration::from_secs(3600);
/// Interval at which a new snapshot is requested. openraft ignores requests while it builds one.
const RETRY: Duration = Duration::from_millis(50);

/// Keeps the snapshot file sound until the member stops.
pub(super) async fn run(server: Arc<Server>) {
    loop {
        let reported = server.store.damage_reported();
        let is_due = rt::timeout(rt::jitter(VERIFY_EVERY), reported)
            .await
            .is_err();
        if is_due {
            server.store.verify().await;
        }
        if_damaged(&server).await;
    }
}

/// Waits until a damaged snapshot is replaced, or until the member stops.
pub(super) async fn if_damaged(server: &Server) {
    if server.store.is_damaged().await {
        server.store.count_damage();
    }
    while server.store.is_damaged().await && server.core.snapshot().await.is_ok() {
        rt::sleep(RETRY).await;
    }
}
