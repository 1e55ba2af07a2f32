//! `mosaik get`, `put`, `remove`, `call` and `follow`: the arguments and the output around [`crate::dynamic`].

mod args;
mod call;
mod follow;
mod get;
mod printer;
mod reach;
mod write;

pub(super) use args::Command;
pub(super) use printer::Printer;

use anyhow::anyhow;

use super::{
    output::printable,
    signal::{End, Interrupt},
};

impl Command {
    pub(super) fn verbosity(&self) -> u8 {
        match self {
            Self::Get(args) => args.common.watcher.verbosity(),
            Self::Put(args) => args.common.watcher.verbosity(),
            Self::Remove(args) => args.common.watcher.verbosity(),
            Self::Call(args) => args.common.watcher.verbosity(),
            Self::Follow(args) => args.common.watcher.verbosity(),
        }
    }

    pub(super) async fn run(self, interrupt: &Interrupt) -> anyhow::Result<End> {
        let end = match self {
            Self::Get(args) => Box::pin(get::run(&args, interrupt)).await,
            Self::Put(args) => Box::pin(write::put(&args, interrupt)).await,
            Self::Remove(args) => Box::pin(write::remove(&args, interrupt)).await,
            Self::Call(args) => Box::pin(call::run(&args, interrupt)).await,
            Self::Follow(args) => Box::pin(follow::run(&args, interrupt)).await,
        };
        // Errors quote names and messages of peers.
        end.map_err(|error| anyhow!("{}", printable(&format!("{error:#}"))))
    }
}
