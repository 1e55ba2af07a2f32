//! Keeps the schemas of a replica's values on disk, and checks them before any value is read.

use std::{io, path::PathBuf, sync::Arc};

use tracing::warn;

use super::run::{DriverExit, DriverParts};
use crate::{
    groups::{
        api::error::Refusal,
        machine::{Entry, Item},
        member::schema_status::StoredSchemas,
        proto::founding::message::Record,
        schema::{GroupSchema, SchemaState},
        storage::{GroupLog, Kind, log_metadata},
    },
    rt::{self, fs},
    wire,
};

/// The format of the file: this byte, the encoded [`StoredSchemas`], and the BLAKE3 digest of both.
const FORMAT: u8 = 2;

/// Approximate size of one log read when scanning for values: 1 MiB.
const READ_BYTES: usize = 1024 * 1024;

/// Selects the schemas that the log was written with. A log without values gets the program's types.
///
/// # Errors
/// Fails if stored values would be misread, or on a disk error.
pub(super) async fn open(
    parts: &DriverParts,
    log: &GroupLog,
    record: Option<&Record>,
) -> Result<StoredSchemas, DriverExit> {
    let schemas = parts.shared.program().schemas();
    let unswitched = |base| StoredSchemas {
        base,
        state: SchemaState::default(),
    };
    let mut stored = unswitched(schemas.current().schema.clone());
    let has_values = holds_values(log).await?;
    if let Some(path) = path(parts) {
        let file = read(path.clone()).await?;
        if has_values {
            let found = file
                .clone()
                .map_or_else(|| by_fingerprint(parts, log, record).map(unswitched), Ok);
            let has_switched = file.as_ref().is_some_and(|file| file.state.tag.number > 0);
            let fitting = found.and_then(|found| {
                schemas
                    .preview(&found.base, &found.state)
                    .runs
                    .clone()
                    .map(|_| found)
            });
            match fitting {
                Ok(found) => stored = found,
                Err(_) if parts.resolved.options.ignore_stored_types && !has_switched => {}
                Err(why) => {
                    // The folder of the snapshots is beside the logs.
                    let dir = path.ancestors().nth(2).unwrap_or(&path).to_path_buf();
                    return Err(DriverExit::Refused(Refusal::StoredTypes { dir, why }));
                }
            }
        }
        stored.base = schemas
            .preview(&stored.base, &stored.state)
            .extended_base(|_| false);
        if file.as_ref() != Some(&stored) {
            store(parts, &stored).await?;
        }
    }
    schemas.set_base(stored.base.clone());
    schemas.set_state(&stored.state);
    schemas.upgrade().has_values = has_values;
    Ok(stored)
}

fn path(parts: &DriverParts) -> Option<PathBuf> {
    Some(
        parts
            .dir
            .as_ref()?
            .join(format!("{}.types", parts.shared.id())),
    )
}

/// Replaces the file, if the group is durable.
pub(super) async fn store(parts: &DriverParts, stored: &StoredSchemas) -> Result<(), DriverExit> {
    let Some((dir, path)) = parts.dir.clone().zip(path(parts)) else {
        return Ok(());
    };
    let mut bytes =
        wire::encode(&(FORMAT, stored)).map_err(|error| DriverExit::Halted(error.to_string()))?;
    bytes.extend(*blake3::hash(&bytes).as_bytes());
    let stored = rt::blocking(move || fs::store(&dir, &path, &bytes)).await;
    stored.map_err(|error| DriverExit::Storage(format!("the types of the state: {error}")))
}

fn decode(bytes: &[u8]) -> Result<StoredSchemas, String> {
    match bytes.split_last_chunk::<32>() {
        Some((content @ [FORMAT, schemas @ ..], digest)) if blake3::hash(content) == *digest => {
            wire::decode(schemas).map_err(|error| error.to_string())
        }
        _ => Err("it is damaged, or has another format".into()),
    }
}

/// Returns `None` if the file is missing or cannot be decoded.
async fn read(path: PathBuf) -> Result<Option<StoredSchemas>, DriverExit> {
    let reading = path.clone();
    let bytes = match rt::blocking(move || fs::read(&reading)).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            let path = path.display();
            return Err(DriverExit::Storage(format!("{path}: {error}")));
        }
    };
    let types = decode(&bytes);
    Ok(types
        .inspect_err(|why| warn!(why, path = %path.display(), "cannot decode the types file, comparing only fingerprints"))
        .ok())
}

/// Finds the base by the fingerprint in the log's charter. The first release stored nothing else.
fn by_fingerprint(
    parts: &DriverParts,
    log: &GroupLog,
    record: Option<&Record>,
) -> Result<Arc<GroupSchema>, String> {
    let charter_id = log_metadata::charter_id(&log.state().metadata);
    let charter = record.and_then(|record| {
        let bound = record.bound.as_ref().map(|binding| &binding.charter);
        let mut charters = bound.into_iter().chain(&record.established);
        charters.find(|charter| Some(charter.charter_id) == charter_id)
    });
    let schemas = parts.shared.program().schemas();
    // If only commands have changed, both types match, and the older type wrote the log.
    let mut candidates = schemas
        .previous()
        .into_iter()
        .chain([&schemas.current().schema]);
    let found = candidates.find(|schema| {
        charter.is_none_or(|charter| schema.fingerprints.contains(&charter.terms.fingerprint.0))
    });
    found.cloned().ok_or_else(|| {
        "only a fingerprint is stored, of the program that founded the group, and this program has another; start \
         once with unchanged types, or name them as `previous`; if this program used the data last, \
         `ignore_stored_types(true)` is right"
            .into()
    })
}

/// Whether the log, or a snapshot of it, holds a value of the program's types.
pub(super) async fn holds_values(log: &GroupLog) -> Result<bool, DriverExit> {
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
    item.batch().is_some() || matches!(item, Item::Import(_) | Item::Switch(_))
}
