//! Measures the sync latency of the disk that holds the members' logs.

use std::{
    io::{Seek as _, Write as _},
    time::Duration,
};

use crate::{
    measure::quantile,
    sampling::{self, SYNCED_BYTES},
};

/// Number of timed syncs.
const SYNCS: usize = 200;

/// The median time of writing 100 B into a temporary file and syncing it.
///
/// The file is preallocated like a log, so each sync flushes only data.
pub(crate) async fn sync() -> anyhow::Result<Duration> {
    let syncing = tokio::task::spawn_blocking(|| {
        // Use a named file, as the members do.
        let mut file = tempfile::NamedTempFile::new()?;
        file.write_all(&[0; SYNCED_BYTES * SYNCS])?;
        file.rewind()?;
        file.as_file().sync_all()?;
        sampling::syncs(file.as_file(), SYNCS)
    });
    Ok(quantile(&mut syncing.await??, 0.5))
}
