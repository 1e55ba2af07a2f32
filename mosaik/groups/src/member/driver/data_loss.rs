//! Keeps a member out of service after its disk was rolled back, or the group has lost entries that the
//! member has applied.
//!
//! The group loses entries only if a majority lacked acknowledged entries at an election, because a disk
//! lost them. The local state is then the last copy of those commands, and belongs to another history. The
//! member saves the state as an export, and then rejoins like a member whose disk was rolled back.

use std::{fmt::Display, path::PathBuf, sync::Arc};

use mosaik_base::error_text::ErrorText;
use tracing::error;

use super::host::Host;
use crate::{
    common::{error::Unavailable, status::GroupStatus},
    member::replica::Replica,
    proto::log_id::LogId,
    raft::Contradiction,
};

/// The number of attempts after which files that cannot be read count as damaged.
const MAX_READS: u32 = 6;

/// The losses of data that this member has met.
#[derive(Default)]
pub(super) struct DataLoss {
    /// Describes the loss that excludes this incarnation.
    excluded: Option<String>,
    /// The number of detected rollbacks, and the last description.
    rollbacks: (u32, String),
    /// The number of times that the group has lost entries which this member had applied, and the last
    /// description.
    lost_commands: (u32, String),
}

impl DataLoss {
    /// Whether this incarnation must not run a replica again.
    pub(super) fn is_excluded(&self) -> bool {
        self.excluded.is_some()
    }

    /// Ends the exclusion, because the member has a new incarnation.
    pub(super) fn readmit(&mut self) {
        self.excluded = None;
    }

    /// Records that a peer has detected a rollback of this member's disk.
    pub(super) fn note_rollback(&mut self, why: String) {
        if !self.is_excluded() {
            self.rollbacks = (self.rollbacks.0.saturating_add(1), why.clone());
        }
        self.excluded = Some(why);
    }

    /// Logs and records the latest description of a loss of commands.
    pub(super) fn note_lost_commands(&mut self, message: String) {
        error!("{message}");
        self.lost_commands.1.clone_from(&message);
        self.excluded = Some(message);
    }

    /// Counts a loss of commands, once the [`Rescue`] has ended.
    pub(super) fn count_lost_commands(&mut self) {
        self.lost_commands.0 = self.lost_commands.0.saturating_add(1);
    }

    /// The reason why this member is unavailable, until it has rejoined.
    pub(super) fn why_excluded(&self) -> Option<Unavailable> {
        let why = self.excluded.clone()?;
        Some(match why == self.lost_commands.1 {
            true => Unavailable::CommandsLost(why),
            false => Unavailable::RolledBack(why),
        })
    }

    /// Adds the losses to a status. The last loss of commands becomes a note once this member has rejoined.
    pub(super) fn describe(&self, status: &mut GroupStatus) {
        status.incidents.rollbacks.clone_from(&self.rollbacks);
        status
            .incidents
            .lost_commands
            .clone_from(&self.lost_commands);
        let (count, message) = &self.lost_commands;
        if *count > 0 && self.excluded.as_ref() != Some(message) {
            status.membership_notes.push(message.clone());
        }
    }
}

/// Saves the state of a replica that a leader has contradicted.
pub(super) struct Rescue {
    replica: Arc<Replica>,
    /// The last entry that the replica has applied.
    last: LogId,
    /// Describes the loss.
    lost: String,
    /// The file with the applied state, once it is written.
    saved: Option<PathBuf>,
    failed_reads: u32,
}

impl Rescue {
    /// Waits until the replica is between two entries. The caller must then stop the replica.
    pub(super) async fn new(replica: Arc<Replica>, found: &Contradiction, lost: String) -> Self {
        // Raft takes an image only after the entries in flight. An observer has already stopped.
        let image = match replica.node() {
            Some(node) => node.image().await.ok().flatten(),
            None => None,
        };
        let last = image.map_or(found.ours, |image| image.last());
        Self {
            replica,
            last,
            lost,
            saved: None,
            failed_reads: 0,
        }
    }

    /// Saves the applied state. If the log continues after it, also saves the state at the log's end: the
    /// commit index on disk lags behind the acknowledgements.
    ///
    /// Both results describe the loss. After an error, the next call continues with the step that failed.
    pub(super) async fn save(&mut self, host: &Host) -> Result<String, ErrorText> {
        let lost = &self.lost;
        let charter_id = self.replica.charter_id();
        let not_yet =
            |error: &dyn Display| format!("{lost}; this node's state cannot be saved yet: {error}");
        let save = |image| host.parts().save_state(charter_id, image);
        if self.saved.is_none() {
            let saved = save(self.replica.image_at(self.last)).await;
            self.saved = saved.map_err(|error| not_yet(&error))?;
        }
        let Some(path) = &self.saved else {
            return Ok(lost.clone());
        };
        let message = format!("{lost}; this node's state is saved in {}", path.display());
        let end = LogId::next_index(host.log().ends().1);
        if end <= self.last.index + 1 {
            return Ok(message);
        }
        let files = host.files(charter_id, Ok(self.replica.store().clone()));
        let image = files.image_before(end).await;
        self.failed_reads += u32::from(image.is_err());
        let path = match image {
            Ok(Some(image)) => save(image).await.map_err(|error| not_yet(&error))?,
            Ok(None) => None,
            Err(why) if self.failed_reads < MAX_READS => return Err(not_yet(&why).into()),
            Err(why) => {
                return Ok(format!(
                    "{message}; the later entries of its log cannot be read: {why}"
                ));
            }
        };
        let Some(path) = path.as_ref().map(|path| path.display()) else {
            return Ok(message);
        };
        Ok(format!(
            "{message}, and with the later entries of its log, which may have been acknowledged too, in {path}"
        ))
    }
}
