//! Lets a leader's calls to other systems finish before an orderly hand-over. The next leader would repeat them.

use std::{pin::pin, time::Duration};

use tokio::sync::{RwLock, RwLockReadGuard};
use tracing::warn;

use crate::rt;

/// How long a hand-over waits. With the attempts that follow, a drain ends before its operator gives up.
const PATIENCE: Duration = Duration::from_secs(20);

/// The running calls of one member's layers.
#[derive(Debug, Default)]
pub(crate) struct OutsideCalls(RwLock<()>);

impl OutsideCalls {
    /// Waits for the end of a pause. The call counts as running until the guard is dropped.
    pub(crate) async fn begin(&self) -> RwLockReadGuard<'_, ()> {
        self.0.read().await
    }

    /// Runs `hand_over` once the running calls have finished. No call begins meanwhile.
    pub(crate) async fn pause_for<T>(&self, group: &str, hand_over: impl Future<Output = T>) -> T {
        // The request stays queued after the timeout, and so still holds new calls back.
        let request = pin!(self.0.write());
        let guard = rt::timeout(PATIENCE, request).await;
        if guard.is_err() {
            warn!(
                group,
                "an effect has not finished within {PATIENCE:?}, so the next leader may repeat it"
            );
        }
        hand_over.await
    }
}
