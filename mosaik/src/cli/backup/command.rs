//! The subcommands about backups, and their help texts.

use super::{
    args::{Backup, Restore, Verify},
    create, restore, verify,
};
use crate::cli::signal::{End, Interrupt};

const BACKUP_EXAMPLES: &str = "\
Examples:
  mosaik backup backups/monday               save all groups and stores that the running nodes know
  mosaik backup backups/monday --skip old    the same, without a group that is abandoned
  mosaik backup backups/monday orders book   save these two, and fail if one is not found
  mosaik backup backups/monday --keys keys.json
                                             save groups with different keys
  mosaik backup backups/tuesday --reuse backups/monday
                                             fetch only the new segments of durable topics

Exit codes:
  0    the printed groups are saved and on disk
  1    no backup was made, or it may lack the groups of a silent node; standard error says why
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const RESTORE_EXAMPLES: &str = "\
Examples:
  mosaik restore backups/monday              fill newly founded groups, or continue an interrupted restore
  mosaik restore backups/monday orders --replace
                                             save the state of one group, and set the group back
  mosaik restore backups/monday --paused     keep timers, leader tasks and outboxes waiting, to correct the states first
  mosaik restore --lift                      let the groups that await a restore start empty

Exit codes:
  0    all groups are restored
  1    failed at run time; standard error says which groups are restored
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const VERIFY_EXAMPLES: &str = "\
Examples:
  mosaik verify backups/monday               check all files, without a network
  mosaik verify backups/monday --json | jq -r '.groups[].group'
                                             list the groups of a backup

Exit codes:
  0    all files of the backup are intact, and each link fits unless a warning says that it may wait
  1    the backup is partial or damaged, cannot be read, or has a link that does not fit
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Save the states of all groups and stores in a directory
    #[command(after_help = BACKUP_EXAMPLES)]
    Backup(Backup),
    /// Load a backup into the groups and stores of a network
    #[command(after_help = RESTORE_EXAMPLES)]
    Restore(Restore),
    /// Check that all files of a backup are present and intact
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify(Verify),
}

impl Command {
    pub(in crate::cli) fn verbosity(&self) -> u8 {
        match self {
            Self::Backup(args) => args.target.watcher.verbosity(),
            Self::Restore(args) => args.target.watcher.verbosity(),
            Self::Verify(_) => 0,
        }
    }

    pub(in crate::cli) async fn run(self, interrupt: &Interrupt) -> anyhow::Result<End> {
        match self {
            Self::Backup(args) => Box::pin(create::run(args, interrupt)).await,
            Self::Restore(args) => Box::pin(restore::run(args, interrupt)).await,
            Self::Verify(args) => Box::pin(verify::run(args, interrupt)).await,
        }
    }
}
