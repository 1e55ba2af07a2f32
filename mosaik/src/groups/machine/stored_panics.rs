//! Keeps the records of [panics](crate::groups::proto::panics) in the metadata of a log.

use super::FatalError;
use crate::{
    groups::{
        proto::{founding::charter::CharterId, panics::Panic},
        storage::{GroupLog, Op, log_metadata::PANICS_KEY},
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
    let Some(bytes) = log.metadata(PANICS_KEY) else {
        return Ok(Vec::new());
    };
    match wire::decode_first::<(CharterId, Vec<Panic>)>(&bytes) {
        Ok(((owner, panics), _)) if owner == charter_id => Ok(panics),
        Ok(_) => Ok(Vec::new()),
        Err(error) => Err(FatalError::Log {
            reason: format!("its records of panics are invalid: {error}"),
        }),
    }
}

/// Returns the write that replaces the stored panics.
///
/// # Errors
/// Fails if the records cannot be encoded.
pub(crate) fn write(charter_id: CharterId, mut panics: Vec<Panic>) -> Result<Op, FatalError> {
    for panic in panics.iter_mut().rev().skip(KEPT_TEXTS) {
        panic.text = "unknown".into();
    }
    let bytes = wire::encode(&(charter_id, panics)).map_err(|error| FatalError::Log {
        reason: format!("its records of panics cannot be encoded: {error}"),
    })?;
    Ok(Op::SetMetadata(PANICS_KEY, Some(bytes.into())))
}
