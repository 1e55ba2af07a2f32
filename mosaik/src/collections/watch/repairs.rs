//! Resets all watches and change feeds of a store after one of its replicas was repaired.
//!
//! A replica that has diverged may have given its watchers wrong items. Their cursors look like any other, and the watchers may
//! have moved to other members since. So the repaired member announces its repair in the log, where each replica sees it. That
//! entry leaves a gap in each feed, and no earlier cursor continues past a gap.

use std::time::Duration;

use tracing::debug;

use super::stream::encode;
use crate::{
    collections::{
        state::leased::{LeaseWrite, Standing},
        store::Store,
    },
    groups::{GroupError, LEASE, facts::GroupStatus, number},
};

/// The delay before a failed announcement is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// Announces each repair of this node's replica, and each difference. A replica that fails a seal heals by a copy, without a repair.
pub(in crate::collections) async fn announce_repairs(store: &Store) {
    let caller = store.group().caller();
    let mut statuses = caller.shared.status().subscribe();
    let mut announced = (0, 0);
    loop {
        let due = statuses.wait_for(|status| status.online && counts(status) != announced);
        let Ok(repairs) = due.await.map(|status| counts(&status)) else {
            return;
        };
        // Repairs are rare, so the idle task should not carry this future.
        match Box::pin(announce(store)).await {
            Ok(_) => announced = repairs,
            Err(error) => {
                debug!(store = store.name(), %error, "cannot announce the repair yet");
                caller.back_off(RETRY).await;
            }
        }
    }
}

fn counts(status: &GroupStatus) -> (u32, u32) {
    (status.incidents.repairs, status.incidents.differences.0)
}

async fn announce(store: &Store) -> Result<Vec<Standing>, GroupError> {
    let arguments = encode(&LeaseWrite::Repaired, store.rules())?;
    store.group().call_encoded(number(LEASE), &arguments).await
}
