//! Starts the tasks that answer peers and keep the measurements current.

use std::time::Duration;

use tokio::sync::mpsc;

use super::{disk, exchange, facade::Facade, node::Insight};
use crate::{rt, transport::Connection};

/// The interval at which the disk is measured and the `metrics` facade is updated.
const REFRESH: Duration = Duration::from_secs(5);

/// Serves the peers that ask for a status. A simulated node has neither a real disk nor a recorder of its own.
pub(crate) fn start(
    insight: &Insight,
    connections: mpsc::Receiver<Connection>,
    is_simulated: bool,
) {
    let (mesh, served) = (&insight.sources.mesh, insight.clone());
    mesh.serve(connections, move |connection| {
        exchange::serve(served.clone(), connection)
    });
    if is_simulated {
        return;
    }
    if let Some(dir) = insight.sources.data_dir.clone() {
        let insight = insight.clone();
        // A disk that hangs must not stop the metrics, so it has a task of its own.
        mesh.tasks.spawn(async move {
            loop {
                let dir = dir.clone();
                insight.set_disk(rt::blocking(move || disk::measure(&dir)).await);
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
