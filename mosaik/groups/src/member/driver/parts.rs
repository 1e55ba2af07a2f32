//! The dependencies that a driver receives from its supervisor, and the reasons for its end.

use std::{fmt::Display, path::PathBuf, sync::Arc};

use mosaik_base::{
    rt::{Tasks, watch},
    wire,
};
use tracing::info;

use crate::{
    client::local_group::LocalGroup,
    common::{error::Refusal, options::ResolvedOptions},
    leader::marker::Turns,
    machine::Machine,
    member::{extra_snapshots::LastSnapshots, peers::PeerTable},
    proto::founding::message::Record,
    raft::Slots,
    storage::{GroupLog, Storage, log_metadata},
};

/// Makes the state machine's erased form, which shares its state with the handles.
pub(crate) type MakeMachine = Arc<dyn Fn() -> Machine + Send + Sync>;

/// The dependencies of a driver.
pub(crate) struct DriverParts {
    pub(crate) shared: Arc<LocalGroup>,
    pub(crate) resolved: ResolvedOptions,
    pub(crate) writer: bool,
    pub(crate) machine: MakeMachine,
    /// Makes a machine whose state the handles do not see.
    pub(crate) separate_machine: MakeMachine,
    pub(crate) peer_table: PeerTable,
    pub(crate) storage: Storage,
    /// In-memory storage, for a log that must not be written to disk.
    pub(crate) volatile: Storage,
    /// Where snapshots are kept, if on disk.
    pub(crate) dir: Option<PathBuf>,
    /// The marker that forbids founding durable groups, while it exists.
    pub(crate) marker: watch::Receiver<Option<PathBuf>>,
    pub(crate) slots: Slots,
    pub(crate) turns: Turns,
    pub(crate) last_snapshots: LastSnapshots,
    pub(crate) tasks: Tasks,
    pub(crate) stop: watch::Receiver<Stop>,
}

impl DriverParts {
    /// Opens the log that the member starts from, and returns it with the founding record.
    ///
    /// A reader does not touch the log that a writer has left on the disk: the log may be the last copy of its charter.
    pub(super) async fn open_log(&mut self) -> Result<(GroupLog, Option<Record>), DriverExit> {
        let (log, record) = self.open().await?;
        let is_of_writer = record.as_ref().is_some_and(Record::is_bound)
            || log.metadata(log_metadata::HELD_KEY).is_some();
        if !self.writer && is_of_writer {
            info!("the disk holds the log of a member, so this reader keeps its own in memory");
            self.leave_disk();
            return self.open().await;
        }
        Ok((log, record))
    }

    /// Whether this member remembers on disk that it has held the group. An edit to `founders = 1` does not end the memory.
    pub(super) fn remembers(&self, log: &GroupLog) -> bool {
        let is_noted = || log.metadata(log_metadata::HELD_KEY).is_some();
        self.writer && self.resolved.durable && (self.resolved.founders > 1 || is_noted())
    }

    /// Opens the group's log and reads the persisted founding record.
    pub(super) async fn open(&self) -> Result<(GroupLog, Option<Record>), DriverExit> {
        let opened = self.storage.open_group(self.shared.id()).await;
        let log = opened.map_err(DriverExit::storage)?;
        let state = log.state();
        let record = state.metadata.get(&log_metadata::FOUNDING_KEY);
        let record = record.map(|bytes| wire::decode::<Record>(bytes));
        let record = record.transpose().map_err(|error| {
            let why = format!("the founding record cannot be read: {error}");
            DriverExit::Halted(why)
        })?;
        Ok((log, record))
    }

    /// Explains why this member must not found the group, if it must not.
    pub(super) fn founding_ban(&self) -> Option<String> {
        let marker = self
            .marker
            .borrow()
            .clone()
            .filter(|_| self.resolved.durable)?;
        Some(format!(
            "this node's damaged logs were moved aside, so it joins groups but founds none; once \
             all its groups are online, remove {}",
            marker.display()
        ))
    }

    /// Says so if `founded_by` keeps this node from being a founder.
    pub(super) fn name_ban(&self) -> Option<String> {
        let names = &self.resolved.names;
        (self.writer && !names.allows(Some(&names.own))).then(|| format!("`founded_by` does not name `{}`, so this node joins the group once other nodes have founded it", names.own))
    }

    /// Switches to in-memory storage, even if the network has a disk.
    fn leave_disk(&mut self) {
        self.storage = self.volatile.clone();
        self.dir = None;
        self.resolved.durable = false;
        self.resolved.terms.durable = false;
    }
}

/// A stop request from the group's handles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    /// Keep running.
    #[default]
    No,
    /// Transfer leadership, notify the peers and stop. A volatile member first gives up its vote.
    Shutdown,
    /// Leave the group permanently, then stop.
    Leave,
}

/// Why a driver ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DriverExit {
    /// A stop was requested.
    Asked,
    /// The storage failed. The caller should reopen it and restart the driver.
    Storage(String),
    /// The replica had a fatal error.
    Halted(String),
    /// This program is incompatible with the data on disk.
    Refused(Refusal),
    /// A drain is undone. The caller should restart the driver as a writer.
    Reinstated,
}

impl DriverExit {
    pub(super) fn storage(error: impl Display) -> Self {
        Self::Storage(error.to_string())
    }

    pub(super) fn halted(error: impl Display) -> Self {
        Self::Halted(error.to_string())
    }
}
