//! Keeps the records of [panics](crate::groups::proto::panics) in the metadata of a log.

use serde::{Serialize, de::DeserializeOwned};

use super::FatalError;
use crate::{
    groups::{
        proto::{
            founding::charter::CharterId,
            panics::{OtherBuild, Panic},
        },
        storage::{
            GroupLog, Op,
            log_metadata::{OTHER_BUILDS_KEY, PANICS_KEY},
        },
    },
    wire,
};

/// The number of records that keep their text. Only a caller that still repeats its request needs the text.
const KEPT_TEXTS: usize = 32;

/// Returns the stored panics of a charter.
///
/// # Errors
/// Fails if the records cannot be decoded. A replay without them could apply a failed command.
pub(crate) fn read(log: &GroupLog, charter_id: CharterId) -> Result<Vec<Panic>, FatalError> {
    read_list(log, PANICS_KEY, charter_id)
}

/// Returns the write that replaces the stored panics.
///
/// # Errors
/// Fails if the records cannot be encoded.
pub(crate) fn write(charter_id: CharterId, mut panics: Vec<Panic>) -> Result<Op, FatalError> {
    for panic in panics.iter_mut().rev().skip(KEPT_TEXTS) {
        panic.text = "unknown".into();
    }
    write_list(PANICS_KEY, charter_id, &panics)
}

/// Like [`read`], for the members with other builds.
pub(crate) fn read_builds(
    log: &GroupLog,
    charter_id: CharterId,
) -> Result<Vec<OtherBuild>, FatalError> {
    read_list(log, OTHER_BUILDS_KEY, charter_id)
}

/// Like [`write()`], for the members with other builds.
pub(crate) fn write_builds(charter_id: CharterId, builds: &[OtherBuild]) -> Result<Op, FatalError> {
    write_list(OTHER_BUILDS_KEY, charter_id, builds)
}

fn read_list<T: DeserializeOwned>(
    log: &GroupLog,
    key: u8,
    charter_id: CharterId,
) -> Result<Vec<T>, FatalError> {
    let Some(bytes) = log.metadata(key) else {
        return Ok(Vec::new());
    };
    match wire::decode_first::<(CharterId, Vec<T>)>(&bytes) {
        Ok(((owner, list), _)) if owner == charter_id => Ok(list),
        Ok(_) => Ok(Vec::new()),
        Err(error) => Err(FatalError::Log {
            reason: format!("its records of panics are invalid: {error}"),
        }),
    }
}

fn write_list<T: Serialize>(key: u8, charter_id: CharterId, list: &[T]) -> Result<Op, FatalError> {
    let bytes = wire::encode(&(charter_id, list)).map_err(|error| FatalError::Log {
        reason: format!("its records of panics cannot be encoded: {error}"),
    })?;
    Ok(Op::SetMetadata(key, Some(bytes.into())))
}
