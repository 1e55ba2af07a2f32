//! Keeps a damaged snapshot from stopping a running member.

use std::time::Duration;

use tracing::warn;

use super::run::{Driver, DriverExit, Stop};
use crate::rt;

/// Time limit for verifying and replacing the snapshot before a replica is restarted.
const BEFORE_RESTART: Duration = Duration::from_secs(60);
/// The same limit while the node stops, which gives its groups two seconds in all.
const BEFORE_SHUTDOWN: Duration = Duration::from_secs(1);

impl Driver {
    /// Verifies the snapshot, and replaces it if it is damaged. Call this before the state in memory
    /// is dropped, because the next replica starts from the snapshot.
    pub(super) async fn secure_snapshot(&mut self) {
        let running = self.running.as_ref();
        let Some(node) = running.and_then(|running| running.replica().node().cloned()) else {
            return;
        };
        let limit = match *self.parts.stop.borrow() {
            Stop::No => BEFORE_RESTART,
            Stop::Shutdown | Stop::Leave => BEFORE_SHUTDOWN,
        };
        if rt::timeout(limit, node.secure_snapshot()).await.is_err() {
            tracing::debug!("the snapshot was not verified in time");
        }
    }

    /// Restarts a replica that found its snapshot damaged when it had no sound state in memory. The
    /// state must then come from a peer.
    pub(super) async fn replace_lost_state(&mut self, reason: &str) -> Result<(), DriverExit> {
        let running = self.running.as_ref();
        match running.filter(|running| running.raft().is_none()) {
            Some(following) => {
                warn!(reason, "copying the state from a member again");
                let charter_id = following.charter().charter_id;
                self.replace_boot(Some(charter_id)).await
            }
            None => self.rebuild(reason).await,
        }
    }
}
