//! mosaik: each member is a process of this program.

use std::{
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
/// The suffixes of a snapshot's file while it is written, and afterwards.
const DRAFT: &str = ".snapshot.new";
const COMPLETE: &str = ".snapshot";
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

    /// Lists a member's files whose names end with `suffix`, in its folder of snapshots.
    fn snapshot_files(&self, member: usize, suffix: &str) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(data_dir(&self.dir, member).join("groups/snapshots"))? {
            let path = entry?.path();
            if path.to_string_lossy().ends_with(suffix) {
                files.push(path);
            }
        }
        Ok(files)
    }

    /// Counts the founders that have a file with one of these suffixes, apart from the `old` files.
    fn count_with_new_file(&self, suffixes: &[&str], old: &[PathBuf]) -> io::Result<usize> {
        let mut count = 0;
        for member in 0..FOUNDERS {
            let mut files = Vec::new();
            for suffix in suffixes {
                files.extend(self.snapshot_files(member, suffix)?);
            }
            if files.iter().any(|file| !old.contains(file)) {
                count += 1;
            }
        }
        Ok(count)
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
        let mut old = Vec::new();
        for member in 0..FOUNDERS {
            old.extend(self.snapshot_files(member, COMPLETE)?);
        }
        let mut last_without_snapshot = Instant::now();
        loop {
            match self.count_with_new_file(&[DRAFT, COMPLETE], &old)? {
                0 => last_without_snapshot = Instant::now(),
                FOUNDERS => break,
                _ => {}
            }
            retry(async || self.order(Order::Pad).await).await?;
        }
        while self.count_with_new_file(&[COMPLETE], &old)? < FOUNDERS {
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
