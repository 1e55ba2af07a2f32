//! mosaik: each member is a process of this program.

use std::{
    collections::BTreeSet,
    env, fs, io,
    path::PathBuf,
    time::{Duration, Instant},
};

use tokio::{
    process::{Child, Command},
    time::sleep,
};

use super::{FOUNDERS, System, WRITER, data_dir, retry};
use crate::{
    member::{self, Order, ask},
    plan::Shape,
    rows::{Batch, Digest},
};

/// A member clones its state before it creates the snapshot's file. A write that the clone has delayed ends within this
/// time before the file is seen.
const CLONE_MARGIN: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Mosaik {
    pub(crate) shape: Shape,
    pub(crate) dir: PathBuf,
}

impl Mosaik {
    /// Sends an order that has no answer to the writer.
    pub(crate) async fn order(&self, order: Order) -> anyhow::Result<()> {
        ask(&self.dir, WRITER, order).await
    }

    /// Lists the snapshot files of each founder, including those that are still being written.
    fn snapshot_files(&self) -> io::Result<Vec<BTreeSet<PathBuf>>> {
        let files_of = |member| {
            let mut files = BTreeSet::new();
            for entry in fs::read_dir(data_dir(&self.dir, member).join("groups/snapshots"))? {
                let path = entry?.path();
                let name = path.to_string_lossy();
                if name.ends_with(".snapshot") || name.ends_with(".snapshot.new") {
                    files.insert(path);
                }
            }
            Ok(files)
        };
        (0..FOUNDERS).map(files_of).collect()
    }

    /// Counts the founders whose snapshot files meet a condition, which gets their present files and their `old` ones.
    fn count_founders(
        &self,
        old: &[BTreeSet<PathBuf>],
        condition: impl Fn(&BTreeSet<PathBuf>, &BTreeSet<PathBuf>) -> bool,
    ) -> io::Result<usize> {
        let present = self.snapshot_files()?;
        let founders = present.iter().zip(old);
        Ok(founders
            .filter(|(present, old)| condition(present, old))
            .count())
    }
}

impl System for Mosaik {
    fn spawn(&self, member: usize) -> anyhow::Result<Child> {
        let child = Command::new(env::current_exe()?)
            .args([member::ROLE, self.shape.name()])
            .arg(&self.dir)
            .arg(member.to_string())
            // A backtrace would load the program's symbols into the memory that is measured.
            .env("RUST_BACKTRACE", "0")
            .kill_on_drop(true)
            .spawn()?;
        Ok(child)
    }

    /// A new member asks to join by itself.
    async fn admit(&self) -> anyhow::Result<()> {
        Ok(())
    }

    async fn catch_up(&self, member: usize) -> anyhow::Result<()> {
        ask(&self.dir, member, Order::CatchUp).await
    }

    async fn leads(&self, member: usize) -> anyhow::Result<bool> {
        ask(&self.dir, member, Order::Leads).await
    }

    async fn write(&self, batch: Batch) -> anyhow::Result<()> {
        self.order(Order::Write(batch)).await
    }

    /// The single writes would need hours to make a snapshot of a large state due, so large writes fill the log, one at a time.
    async fn snapshot(&self) -> anyhow::Result<Instant> {
        let old = self.snapshot_files()?;
        let mut last_without_snapshot = Instant::now();
        loop {
            match self.count_founders(&old, |present, old| !present.is_subset(old))? {
                0 => last_without_snapshot = Instant::now(),
                FOUNDERS => break,
                _ => {}
            }
            retry(async || self.order(Order::Pad).await).await?;
        }
        // A member deletes its old snapshot once the new one is complete.
        while self.count_founders(&old, BTreeSet::is_disjoint)? < FOUNDERS {
            sleep(POLL_INTERVAL).await;
        }
        Ok(last_without_snapshot - CLONE_MARGIN)
    }

    async fn compact(&self) -> anyhow::Result<()> {
        self.order(Order::Compact).await
    }

    async fn digest(&self, member: usize, _rows: u64) -> anyhow::Result<Digest> {
        ask(&self.dir, member, Order::Digest).await
    }
}
