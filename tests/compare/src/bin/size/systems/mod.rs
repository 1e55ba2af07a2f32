//! The systems that are measured.

pub(crate) mod etcd;
pub(crate) mod mosaik;

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use tokio::{process::Child, time::sleep};

use crate::rows::{Batch, Digest};

/// The members with an index below this number found the cluster. The member with this index joins later.
pub(crate) const FOUNDERS: usize = 3;
/// The member that takes all writes. It is never restarted.
pub(crate) const WRITER: usize = 0;
/// The pause before a failed call is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The time after which a failed call is no longer repeated.
const RETRY_LIMIT: Duration = Duration::from_secs(300);

/// A cluster whose members are known by their index. Each call makes one attempt.
pub(crate) trait System {
    /// Starts the process of a member, with the data that the member has.
    fn spawn(&self, member: usize) -> anyhow::Result<Child>;

    /// Prepares the cluster for the member that is no founder.
    async fn admit(&self) -> anyhow::Result<()>;

    /// Succeeds once the member has applied all acknowledged writes.
    async fn catch_up(&self, member: usize) -> anyhow::Result<()>;

    async fn leads(&self, member: usize) -> anyhow::Result<bool>;

    async fn write(&self, batch: Batch) -> anyhow::Result<()>;

    /// Waits until each member has taken a routine snapshot, which the length of its log calls for. Needs concurrent writes.
    ///
    /// Returns the time from which the snapshots may have delayed those writes.
    async fn snapshot(&self) -> anyhow::Result<Instant>;

    /// Makes all members drop their history and give its disk space back, as an operator would.
    async fn compact(&self) -> anyhow::Result<()>;

    /// Reads all rows of a member's replica. No id reaches `rows`.
    async fn digest(&self, member: usize, rows: u64) -> anyhow::Result<Digest>;
}

pub(crate) fn data_dir(dir: &Path, member: usize) -> PathBuf {
    dir.join(member.to_string())
}

/// Repeats a call until it succeeds. Returns the last error after [`RETRY_LIMIT`].
pub(crate) async fn retry<T>(call: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        match call().await {
            Err(_) if began.elapsed() < RETRY_LIMIT => sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}
