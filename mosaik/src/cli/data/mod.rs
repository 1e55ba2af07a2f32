//! `mosaik get`, `call` and `follow`: reads and calls programs by the schemas that they serve.

mod args;
mod call;
mod follow;
mod get;
mod printer;
mod reach;

pub(super) use args::Command;
pub(super) use printer::Printer;
pub(super) use reach::{methods_of, servers_of};

use anyhow::anyhow;

use super::{
    output::printable,
    signal::{End, Interrupt},
};

impl Command {
    pub(super) fn verbosity(&self) -> u8 {
        match self {
            Self::Get(args) => args.common.watcher.verbosity(),
            Self::Call(args) => args.common.watcher.verbosity(),
            Self::Follow(args) => args.common.watcher.verbosity(),
        }
    }

    pub(super) async fn run(self, interrupt: &Interrupt) -> anyhow::Result<End> {
        let end = match self {
            Self::Get(args) => Box::pin(get::run(&args, interrupt)).await,
            Self::Call(args) => Box::pin(call::run(&args, interrupt)).await,
            Self::Follow(args) => Box::pin(follow::run(&args, interrupt)).await,
        };
        // Errors quote names and messages of peers.
        end.map_err(|error| anyhow!("{}", printable(&format!("{error:#}"))))
    }
}
