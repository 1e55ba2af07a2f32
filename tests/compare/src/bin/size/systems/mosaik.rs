//! mosaik: each member is a process of this program.

use std::{env, path::PathBuf};

use tokio::process::{Child, Command};

use super::{System, WRITER};
use crate::{
    member::{self, Order, ask},
    plan::Shape,
    rows::{Batch, Digest},
};

pub(crate) struct Mosaik {
    pub(crate) shape: Shape,
    pub(crate) dir: PathBuf,
}

impl Mosaik {
    /// Sends an order that has no answer to the writer.
    pub(crate) async fn order(&self, order: Order) -> anyhow::Result<()> {
        ask(&self.dir, WRITER, order).await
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

    /// The single writes would need hours to make a snapshot of a large state due.
    async fn snapshot(&self) -> anyhow::Result<()> {
        self.order(Order::Compact).await
    }

    async fn digest(&self, member: usize, _rows: u64) -> anyhow::Result<Digest> {
        ask(&self.dir, member, Order::Digest).await
    }
}
