//! Checks the program's types against the types on disk before any stored value is read.

use std::{io, path::PathBuf};

use tracing::warn;

use super::run::{DriverExit, DriverParts};
use crate::{
    groups::{
        api::error::Refusal,
        machine::{Entry, Item, StoredTypes},
        proto::founding::message::Record,
        storage::{GroupLog, Kind, log_metadata},
    },
    rt::{self, fs},
};

/// Approximate size of one log read when scanning for values: 1 MiB.
const READ_BYTES: usize = 1024 * 1024;

/// Compares the program's types with the stored types, then stores the program's types.
///
/// The released version stored only a fingerprint of the state's types, in the charter.
///
/// # Errors
/// Fails if stored values would be misread, or on a disk error.
pub(super) async fn check(
    parts: &DriverParts,
    log: &GroupLog,
    record: Option<&Record>,
) -> Result<(), DriverExit> {
    let Some(dir) = parts.dir.clone() else {
        return Ok(());
    };
    let path = dir.join(format!("{}.types", parts.shared.id()));
    let program = parts.shared.program();
    let mut types = StoredTypes::clone(program.stored());
    let mut written = None;
    // If the log is empty, any existing file is left over from another log.
    if log.ends().1.is_some() {
        written = read(path.clone()).await?;
        let difference = match &written {
            Some(written) => types.difference(written),
            None => fingerprint_differs(parts, log, record),
        };
        if let Some(why) = difference
            && !parts.resolved.options.ignore_stored_types
            && holds_values(log).await?
        {
            // The snapshots are beside the logs.
            let dir = dir.parent().unwrap_or(&dir).to_path_buf();
            return Err(DriverExit::Refused(Refusal::StoredTypes { dir, why }));
        }
        if let Some(written) = written.clone() {
            types.remember(written);
        }
    }
    if written.as_ref() == Some(&types) {
        return Ok(());
    }
    let bytes = types.encode();
    let bytes = bytes.map_err(|error| DriverExit::Halted(error.to_string()))?;
    let stored = rt::blocking(move || fs::store(&dir, &path, &bytes)).await;
    stored.map_err(|error| DriverExit::Storage(format!("the types of the state: {error}")))
}

/// Returns `None` if the file is missing or cannot be decoded.
async fn read(path: PathBuf) -> Result<Option<StoredTypes>, DriverExit> {
    let reading = path.clone();
    let bytes = match rt::blocking(move || fs::read(&reading)).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            let path = path.display();
            return Err(DriverExit::Storage(format!("{path}: {error}")));
        }
    };
    let types = StoredTypes::decode(&bytes);
    Ok(types
        .inspect_err(|why| warn!(why, path = %path.display(), "cannot decode the types file, comparing only fingerprints"))
        .ok())
}

/// Compares the program's fingerprint with the fingerprint in the log's charter.
fn fingerprint_differs(
    parts: &DriverParts,
    log: &GroupLog,
    record: Option<&Record>,
) -> Option<String> {
    let charter_id = log_metadata::charter_id(&log.state().metadata)?;
    let record = record?;
    let bound = record.bound.as_ref().map(|binding| &binding.charter);
    let mut charters = bound.into_iter().chain(&record.established);
    let charter = charters.find(|charter| charter.charter_id == charter_id)?;
    let is_same = parts
        .shared
        .program()
        .has_fingerprint(&charter.terms.fingerprint.0);
    (!is_same).then(|| {
        "only a fingerprint is stored, of the program that founded the group, and this program has another; if this \
         program used the data last, `ignore_stored_types(true)` is right"
            .into()
    })
}

/// Whether the log, or a snapshot of it, holds a value of the program's types.
async fn holds_values(log: &GroupLog) -> Result<bool, DriverExit> {
    let state = log.state();
    if state.purged.is_some() || state.metadata.contains_key(&log_metadata::SNAPSHOT_KEY) {
        return Ok(true);
    }
    let mut next = state.first;
    loop {
        let records = log.read(next..state.next(), READ_BYTES).await;
        let records = records.map_err(|error| DriverExit::Storage(error.to_string()))?;
        let Some(last) = records.last() else {
            return Ok(false);
        };
        next = last.id.index + 1;
        let has_value = records.iter().any(|record| {
            matches!(record.kind, Kind::Commands { .. })
                && Entry::decode(&record.payload)
                    .map_or(true, |entry| entry.items.iter().any(is_value))
        });
        if has_value {
            return Ok(true);
        }
    }
}

fn is_value(item: &Item<&[u8]>) -> bool {
    matches!(
        item,
        Item::Commands { .. } | Item::Calls { .. } | Item::Import(_)
    )
}
