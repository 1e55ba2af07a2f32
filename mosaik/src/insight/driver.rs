//! Starts the tasks that answer peers and keep the measurements current.

use std::time::Duration;

use mosaik_base::rt;
use mosaik_net::transport::Connection;
use tokio::sync::mpsc;

use super::{disk, exchange, facade::Facade, inventory::Sightings, node::Insight};

/// The interval at which the disk is measured and the `metrics` facade is updated.
const REFRESH: Duration = Duration::from_secs(5);
/// The files of the data directory are added up once a minute.
const ROUNDS_PER_WALK: u64 = 12;

/// Serves the peers that ask for a status. A simulated node has no real disk, no recorder of its own, and no backups.
pub(crate) fn start(
    insight: &Insight,
    connections: mpsc::Receiver<Connection>,
    is_simulated: bool,
) {
    let mesh = &insight.sources.mesh;
    let served = insight.clone();
    mesh.serve(connections, move |connection| {
        exchange::serve(served.clone(), connection)
    });
    #[cfg(feature = "services")]
    insight.sources.services.follow_readiness(
        insight.readiness_check(),
        insight.sources.readiness.changes(),
    );
    if is_simulated {
        return;
    }
    // A node without groups takes no part in a deletion, so it would remember a deleted group for ever.
    #[cfg(feature = "groups")]
    keep_inventory(insight);
    if let Some(dir) = insight.sources.data_dir.clone() {
        let insight = insight.clone();
        // A disk that hangs must not stop the metrics, so it has a task of its own.
        mesh.tasks.spawn(async move {
            let mut used = None;
            for round in 0..u64::MAX {
                let dir = dir.clone();
                // Walking the directory is costly, so the other rounds reuse its last result.
                let is_walk_due = round % ROUNDS_PER_WALK == 0;
                let known = if is_walk_due { None } else { used };
                let measured = rt::retry_blocking(move || disk::measure(&dir, known)).await;
                used = measured.as_ref().ok().map(|disk| disk.used_bytes);
                insight.set_disk(measured);
                rt::sleep(REFRESH).await;
            }
        });
    }
    let insight = insight.clone();
    mesh.tasks.spawn(async move {
        let mut facade = Facade::default();
        loop {
            rt::sleep(REFRESH).await;
            if Facade::has_recorder() {
                facade.publish(&insight.families());
            }
        }
    });
}

/// Starts to track the groups that exist without a running member: those that have stopped, and those on the disk.
#[cfg(feature = "groups")]
pub(crate) fn keep_inventory(insight: &Insight) {
    let witness = insight.clone();
    insight.sources.mesh.tasks.spawn(async move {
        Sightings::keep(&witness.sightings, &witness.sources.mesh.discovery).await;
    });
    if insight.sources.data_dir.is_some() {
        insight.sources.groups.find_unjoined();
    }
}
