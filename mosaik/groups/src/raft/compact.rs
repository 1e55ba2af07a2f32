//! Triggers snapshots and log purges in openraft, as [`Compaction`] decides.
//!
//! openraft's own policies are disabled because they only count entries, so a log of large entries
//! would exhaust memory. openraft ignores a snapshot request while it builds a snapshot. It also
//! defers purging entries that it is still replicating, which [`backlog`](super::backlog) deals with.

use std::{sync::Arc, time::Duration};

use mosaik_base::rt::{self, watch};

use super::{applied::Applied, serve::Server, status::Status};
use crate::{
    machine::recorder::REST,
    proto::compaction::{Compaction, STEP_PAUSE},
    storage::{LogId, purged_terms},
};

/// The time between two checks of expired entries that a transfer keeps. The status does not change when a transfer ends.
const RECHECK: Duration = Duration::from_millis(250);

/// A snapshot is long ago after this time, or after [`REST`] times its own duration if that is longer.
const MIN_REST: Duration = Duration::from_secs(60);

/// Runs compaction until the member stops.
pub(super) async fn compact(
    server: Arc<Server>,
    mut compaction: Compaction,
    mut status: watch::Receiver<Status>,
    replica: Option<Applied>,
) {
    let progress = replica.as_ref().map(Applied::watch);
    let unrepeatable = || progress.as_ref()?.borrow().unrepeatable;
    let size_limit = || progress.as_ref()?.borrow().size_limit;
    let mut expired = server.store.expired();
    let mut last_covered = 0;
    let mut last_snapshot = rt::now();
    let mut next_step = rt::now();
    loop {
        let (covered, applied) = {
            let status = status.borrow_and_update();
            (
                LogId::next_index(status.snapshot),
                LogId::next_index(status.applied),
            )
        };
        if std::mem::replace(&mut last_covered, covered) != covered {
            last_snapshot = rt::now();
        }
        let cost = replica
            .as_ref()
            .map_or(Duration::ZERO, Applied::snapshot_cost);
        compaction.set_rested(last_snapshot.elapsed() >= MIN_REST.max(cost * REST));
        compaction.drop_through(unrepeatable());
        compaction.expire_through(*expired.borrow_and_update());
        compaction.set_size_limit(size_limit());
        compaction.set_stored(server.store.bytes_on_disk());
        let copies = replica
            .as_ref()
            .map(|replica| replica.recorder().copy_budget());
        compaction.set_copy_early(copies.is_some_and(|budget| !budget.allows_copy()));
        let snapshot_bytes = server
            .store
            .current()
            .map_or(0, |snapshot| snapshot.header().bytes);
        compaction.keep_from(server.store.transfers().first_needed(), snapshot_bytes);
        compaction.set_slowest_follower(server.backlogs.first_needed());
        let is_due = server
            .log
            .sizes(|log| compaction.snapshot(log, covered, applied));
        if let Some(replica) = replica.as_ref().filter(|_| is_due) {
            replica.recorder().until_room_for_copy().await;
        }
        // An error means that openraft has stopped, which the status already reports.
        if is_due && server.core.snapshot().await.is_err() {
            return;
        }
        if !compaction.has_steps_left() || rt::now() >= next_step {
            // The current snapshot covers these entries, so neither a restart nor a follower needs them.
            if let Some(upto) = server.log.sizes(|log| compaction.purge(log, covered)) {
                // This call reads the log, which moves the earlier steps from the WAL to the database. So they do not pile up there.
                purged_terms::remember(server.log.stored(), server.store.charter_id(), upto).await;
                if server.core.purge(upto).await.is_err() {
                    return;
                }
            }
            next_step = rt::now() + STEP_PAUSE;
        }
        let given_up = server.log.sizes(|log| compaction.given_up(log, covered));
        server.backlogs.end_within(given_up);
        let has_expired = *expired.borrow() >= Some(server.log.sizes(|log| log.first()));
        let changed = tokio::select! {
            biased;
            changed = status.changed() => changed,
            changed = expired.changed() => changed,
            () = rt::sleep_until(next_step), if compaction.has_steps_left() => Ok(()),
            () = rt::sleep(RECHECK), if has_expired => Ok(()),
        };
        if changed.is_err() {
            return;
        }
    }
}
