//! `mosaik get`, `call` and `follow`.

use super::signal::{End, Interrupt};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {}

impl Command {
    pub(super) fn verbosity(&self) -> u8 {
        match *self {}
    }

    pub(super) async fn run(self, _interrupt: &Interrupt) -> anyhow::Result<End> {
        match self {}
    }
}
