//! Durable topics: `mosaik topic` (`command`, `show`, `mend`, `jobs`), and their part of `mosaik pub` and `mosaik sub`.

mod command;
mod jobs;
mod mend;
pub(super) mod publish;
mod reach;
mod show;
pub(super) mod subscribe;
mod units;

pub(super) use command::{Command, EXAMPLES};
pub(super) use reach::unless_durable;
