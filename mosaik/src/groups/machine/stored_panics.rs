//! Keeps the records of [panics](crate::groups::proto::panics) in the metadata of a log.

use std::ops::Range;

use serde::{Serialize, de::DeserializeOwned};

use super::FatalError;
use crate::{
    groups::{
        proto::{
            founding::charter::CharterId,
            log_id::LogId,
            panics::{Panic, Panicking, Place, Run, Runs},
        },
        storage::{
            GroupLog, Op,
            log_metadata::{PANICKING_KEY, PANICS_KEY, RUNS_KEY},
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

/// Like [`read`], for the runs that are known to have each undecided panic.
pub(crate) fn read_panicking(
    log: &GroupLog,
    charter_id: CharterId,
) -> Result<Vec<(Place, Panicking)>, FatalError> {
    read_list(log, PANICKING_KEY, charter_id)
}

/// Like [`write()`], for the runs that are known to panic.
pub(crate) fn write_panicking(
    charter_id: CharterId,
    known: &[(Place, Panicking)],
) -> Result<Op, FatalError> {
    write_list(PANICKING_KEY, charter_id, &known)
}

/// Like [`read`], for the runs that may have answered entries.
pub(crate) fn read_runs(log: &GroupLog, charter_id: CharterId) -> Result<Runs, FatalError> {
    read_list(log, RUNS_KEY, charter_id)
}

/// Like [`write()`], for the runs.
pub(crate) fn write_runs(charter_id: CharterId, runs: &Runs) -> Result<Op, FatalError> {
    write_list(RUNS_KEY, charter_id, runs)
}

/// Returns the write that must precede the start of a replica, if there is one. `met` are the peers' runs that continue.
///
/// # Errors
/// Fails if the stored runs cannot be decoded.
pub(crate) fn begin_run(
    log: &GroupLog,
    charter_id: CharterId,
    own: Option<Run>,
    met: Vec<Run>,
) -> Result<Option<Op>, FatalError> {
    let stored = read_runs(log, charter_id)?;
    let mut runs = stored.clone();
    // No other build ever reads a volatile log.
    runs.begin(own.filter(|_| !log.is_volatile()), entries(log));
    for run in met {
        runs.open(run);
    }
    (runs != stored)
        .then(|| write_runs(charter_id, &runs))
        .transpose()
}

/// The indices of the entries that a log holds.
pub(crate) fn entries(log: &GroupLog) -> Range<u64> {
    let (purged, last) = log.ends();
    LogId::behind(purged)..LogId::behind(last.or(purged))
}

fn read_list<T: Default + DeserializeOwned>(
    log: &GroupLog,
    key: u8,
    charter_id: CharterId,
) -> Result<T, FatalError> {
    let Some(bytes) = log.metadata(key) else {
        return Ok(T::default());
    };
    match wire::decode_first::<(CharterId, T)>(&bytes) {
        Ok(((owner, list), _)) if owner == charter_id => Ok(list),
        Ok(_) => Ok(T::default()),
        Err(error) => Err(FatalError::Log {
            reason: format!("its records of panics are invalid: {error}"),
        }),
    }
}

fn write_list<T: Serialize>(key: u8, charter_id: CharterId, list: &T) -> Result<Op, FatalError> {
    let bytes = wire::encode(&(charter_id, list)).map_err(|error| FatalError::Log {
        reason: format!("its records of panics cannot be encoded: {error}"),
    })?;
    Ok(Op::SetMetadata(key, Some(bytes.into())))
}
