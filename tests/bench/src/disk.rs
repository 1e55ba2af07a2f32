//! The reference for durable groups: the disk's sync latency.

use std::{fs::File, path::Path, time::Duration};

use crate::{measure, sampling};

/// The median time of appending 100 B to a file in `dir` and syncing it.
///
/// If all processors are busy, Linux may delay each sync until the next tick (4 ms). The result
/// then reflects the load more than the disk.
pub(crate) async fn sync(dir: &Path, samples: usize) -> anyhow::Result<Duration> {
    let path = dir.join("sync");
    let syncing = tokio::task::spawn_blocking(move || {
        let times = sampling::syncs(&File::create(&path)?, samples)?;
        std::fs::remove_file(path)?;
        anyhow::Ok(times)
    });
    Ok(measure::median_duration(&mut syncing.await??))
}
