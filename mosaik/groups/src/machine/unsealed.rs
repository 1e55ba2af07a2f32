//! Reads what members stored beside their logs before entries had seals, which is up to format level 5.
//!
//! Those versions kept the places of panics and a few digests in the log's metadata. A replay of their entries still
//! needs both. Nothing writes these records any more.

use mosaik_base::wire;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Applier, FatalError};
use crate::{
    proto::{
        founding::charter::CharterId,
        seal::{Failure, Point},
    },
    storage::{
        GroupLog, Op,
        log_metadata::{DIGESTS_KEY, PANICS_KEY},
    },
};

/// The record of a panic. The encoding is part of the disk format, and of recordings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Panic {
    pub place: Place,
    /// The message for the caller, or the method of a timer.
    pub text: String,
    /// Whether a majority had stored the record. Otherwise another member may have acknowledged a success.
    pub(crate) is_settled: bool,
}

/// The position of a command or a timer in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub index: u64,
    pub item: u32,
    pub command: u32,
}

/// The digests that a member stored. The encoding is part of the disk format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Memory {
    is_copy: bool,
    /// The last point with a state that a majority had confirmed.
    confirmed_state: Option<Point>,
    /// The last point that a majority had confirmed.
    confirmed: Option<Point>,
    latest: Option<Point>,
    /// The last point of a build whose replay had changed the points above.
    interim: Option<Point>,
}

impl Panic {
    /// The form in which a seal records the same.
    pub fn failure(&self) -> Failure {
        Failure {
            item: self.place.item,
            command: self.place.command,
            message: self.text.clone(),
            timer: None,
            reuses_key: false,
        }
    }
}

/// Returns the stored panics of a charter.
///
/// # Errors
/// Fails if the records cannot be decoded. A replay without them could apply a failed command.
pub fn panics(log: &GroupLog, charter_id: CharterId) -> Result<Vec<Panic>, FatalError> {
    read(log, PANICS_KEY, charter_id)
}

/// Gives a new applier the stored panics, and the digests that its replay must reproduce.
///
/// # Errors
/// Fails if either cannot be decoded.
pub(crate) fn recall(
    applier: &mut Applier,
    log: &GroupLog,
    charter_id: CharterId,
) -> Result<(), FatalError> {
    applier.recall_panics(&panics(log, charter_id)?);
    let memory: Memory = read(log, DIGESTS_KEY, charter_id)?;
    let points = [memory.confirmed_state, memory.confirmed, memory.latest];
    applier.expect_results(&Vec::from_iter(points.into_iter().flatten()));
    Ok(())
}

/// The write that removes the digests, once a state from elsewhere has replaced the one that they describe.
pub(crate) fn forget_points() -> Op {
    Op::SetMetadata(DIGESTS_KEY, None)
}

fn read<T: Default + DeserializeOwned>(
    log: &GroupLog,
    key: u8,
    charter_id: CharterId,
) -> Result<T, FatalError> {
    let Some(bytes) = log.metadata(key) else {
        return Ok(T::default());
    };
    match wire::decode_first::<(CharterId, T)>(&bytes) {
        Ok(((owner, records), _)) if owner == charter_id => Ok(records),
        Ok(_) => Ok(T::default()),
        Err(error) => Err(FatalError::Log {
            reason: format!("its records of panics or digests are invalid: {error}"),
        }),
    }
}
