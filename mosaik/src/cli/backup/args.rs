//! The arguments of the commands about backups.

use std::{path::PathBuf, time::Duration};

use clap::Args;

use crate::cli::{
    args::{parse_duration, raised_answer_time},
    keys::KeyOptions,
    replace::Saving,
    watcher::Watcher,
};

#[derive(Debug, Args)]
pub(in crate::cli) struct Backup {
    /// Directory to write; must be new or empty
    pub(super) dir: PathBuf,
    /// Groups and stores to save, where `market` has all keys and `market/7` one; by default all that the running nodes know
    #[arg(value_name = "GROUP")]
    pub(super) groups: Vec<String>,
    /// Leave this group out, by its name or by the id that an error prints; may be repeated
    #[arg(long, value_name = "GROUP", conflicts_with = "groups")]
    pub(super) skip: Vec<String>,
    /// Take the segments of durable topics from this earlier backup where it has them, by hard link or copy
    #[arg(long, value_name = "DIR")]
    pub(super) reuse: Option<PathBuf>,
    /// If no quorum confirms a state, accept one that may lack acknowledged writes
    #[arg(long)]
    pub(super) allow_stale: bool,
    /// Print the manifest as a JSON object
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) target: Target,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Restore {
    /// Directory that `mosaik backup` wrote
    #[arg(required_unless_present = "lift")]
    pub(super) dir: Option<PathBuf>,
    /// Groups and stores to restore, where `market` has all keys and `market/7` one; by default all of the backup
    #[arg(value_name = "GROUP")]
    pub(super) groups: Vec<String>,
    /// Restore also groups that have already accepted commands; their current states are saved, and then discarded
    #[arg(long, requires = "dir")]
    pub(super) replace: bool,
    /// Pause each group with its import, so that no timer, leader task or outbox runs before `mosaik group unpause`
    #[arg(long, requires = "dir")]
    pub(super) paused: bool,
    /// Accept a state whose results a restart had changed; its finished effects may run again
    #[arg(long)]
    pub(super) run_effects: bool,
    #[command(flatten)]
    pub(super) saving: Saving,
    /// End the network's wait for a restore, even without a whole backup; the groups that still wait start empty
    #[arg(long)]
    pub(super) lift: bool,
    /// Print a JSON object
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) target: Target,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Verify {
    /// Directory that `mosaik backup` wrote
    pub(super) dir: PathBuf,
    /// Print the manifest as a JSON object
    #[arg(long)]
    pub(super) json: bool,
}

/// How a command reaches the groups.
#[derive(Debug, Args)]
pub(super) struct Target {
    /// How long to wait for a group that is not found, not online or busy [default: 30s], and for each node's status
    /// [default and minimum: 2s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    pub(super) keys: KeyOptions,
    #[command(flatten)]
    pub(super) watcher: Watcher,
}

impl Target {
    /// How long to wait for a group that is not found, not online or busy.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(30))
    }

    /// How long a survey waits for each node's status.
    pub(super) fn answer_time(&self) -> Duration {
        raised_answer_time(self.timeout)
    }
}
