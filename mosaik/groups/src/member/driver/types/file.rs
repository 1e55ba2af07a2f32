//! Keeps the schemas of a replica's values on disk, and checks them before any value is read.
//!
//! The schemas are in a file. The log holds a copy, which replaces a file that is missing or damaged.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::GroupId,
    rt::{self, fs},
    wire,
};
use tracing::warn;

use super::super::parts::{DriverExit, DriverParts};
use crate::{
    common::error::Refusal,
    machine::{Entry, Item, trial::Trial},
    member::schema_status::StoredSchemas,
    proto::founding::message::Record,
    schema::{FIRST_REVISION, GroupSchema, Placed, SchemaState, Selector},
    snapshot::store::SnapshotStore,
    storage::{GroupLog, GroupState, Kind, OpenError, READ_BYTES, log_metadata},
};

/// The format of the file: this byte, the encoded [`StoredSchemas`], and the BLAKE3 digest of both.
const FORMAT: u8 = 2;

/// The advice for a program that does not fit the stored schemas.
const ADVICE: &str = "start the program that wrote it, give a renamed field its old name as a \
                      `#[serde(alias)]`, give the group another name, or set \
                      `ignore_stored_types(true)` if the bytes mean the same";

/// The advice if `ignore_stored_types` does not help.
const UNCHANGED: &str = "the program that wrote the data still starts";

/// Why the file gives no schemas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lost {
    Missing,
    Damaged,
}

impl Lost {
    /// The advice if neither the log nor the fingerprint gives the schemas.
    ///
    /// Since 0.1.1, a program writes the group's older schema until the switch. The program that used
    /// such data last may therefore misread it. Only 0.1.0 leaves no file.
    fn advice(self, path: &Path) -> String {
        let (what, first_release) = match self {
            Self::Missing => (
                "is missing",
                ". Only if mosaik 0.1.0 was the last to write this data, and did so with this program's types, set \
                 `ignore_stored_types(true)`; with data of a later version, that can swap fields",
            ),
            Self::Damaged => ("is damaged", ""),
        };
        format!(
            "{} {what}, so only a fingerprint is known, of the program that founded the group, and this program has \
             another; restore the file, start once with the founding types, or name them as `previous`{first_release}",
            path.display()
        )
    }
}

/// Selects the schemas that the log was written with. A log without values gets the program's types,
/// unless an older program may return.
///
/// # Errors
/// Fails if stored values would be misread, if a later version has stored the schemas, or on a disk error.
pub(crate) async fn open(
    parts: &DriverParts,
    log: &GroupLog,
    record: Option<&Record>,
) -> Result<StoredSchemas, DriverExit> {
    let schemas = parts.shared.program().schemas();
    let mut stored = unswitched(schemas.current().schema.clone());
    let has_values = holds_values(log).await?;
    if let Some(path) = path(parts) {
        let copy = log.metadata(log_metadata::TYPES_KEY);
        if let Some(copy) = &copy {
            check_format(&path, copy)?;
        }
        let copy = copy.and_then(|copy| decode(&copy).ok());
        let file = read(path.clone(), copy.is_some()).await?;
        if has_values || (file.is_ok() && (has_unfit_placer(schemas) || is_held(log).await?)) {
            let known = file.clone().or_else(|lost| {
                let path = path.display();
                let warn = |_: &_| warn!(%path, ?lost, "restoring the types file from the log");
                copy.inspect(warn).ok_or(lost)
            });
            let found = known.or_else(|lost| {
                let base = by_fingerprint(parts, log, record);
                base.map(unswitched)
                    .ok_or_else(|| lost.advice(&path).into())
            });
            stored = fitting(parts, log, found).await?.map_err(|why| {
                // The folder of the snapshots is beside the logs.
                let dir = path.ancestors().nth(2).unwrap_or(&path).to_path_buf();
                DriverExit::Refused(Refusal::StoredTypes {
                    dir,
                    why: why.into(),
                })
            })?;
        } else if let Some(base) = older_base(schemas, file.as_ref().ok()) {
            stored = unswitched(base);
        }
        stored.base = schemas
            .preview(&stored.base, &stored.state)
            .extended_base(|_| false);
        if file.as_ref() != Ok(&stored) {
            store(parts, &stored).await?;
        }
    }
    schemas.set_base(stored.base.clone());
    schemas.set_state(&stored.state);
    schemas.upgrade().has_values = has_values;
    Ok(stored)
}

/// Whether this program cannot run the types that the group's placer has recorded. If an empty group took the program's
/// types, no program could run all groups of that placer.
fn has_unfit_placer(schemas: &Selector) -> bool {
    let placer = schemas.placer();
    placer.is_some_and(|placer| matches!(placer.get().placed, Some(Placed::Unfit(_))))
}

/// Returns the older schema in which a placed group without values must begin, so that a rollback stays possible.
fn older_base(schemas: &Selector, file: Option<&StoredSchemas>) -> Option<Arc<GroupSchema>> {
    let placer = schemas.placer()?.get();
    match (file, &placer.placed) {
        (Some(StoredSchemas { base, state }), _) => {
            let is_older = state.tag.number == 0 && schemas.preview(base, state).is_pending();
            is_older.then(|| base.clone())
        }
        (None, Some(Placed::Older { schema, .. })) => Some(schema.clone()),
        (None, _) => None,
    }
}

/// Returns the schemas in which this program reads the stored values, or the reason for a refusal.
async fn fitting(
    parts: &DriverParts,
    log: &GroupLog,
    found: Result<StoredSchemas, ErrorText>,
) -> Result<Result<StoredSchemas, ErrorText>, DriverExit> {
    let schemas = parts.shared.program().schemas();
    let current = &schemas.current().schema;
    let known = found.clone().unwrap_or_default();
    let checked = found.and_then(|found| check(schemas, found));
    if checked.is_ok()
        || !parts.resolved.options.ignore_stored_types
        || !may_ignore(current, &known)
    {
        return Ok(checked);
    }
    // The option vouches only for the bytes. In another revision, a replay would change results.
    let own = unswitched(current.at_revision(known.base.revision()));
    let own = match check(schemas, own) {
        Ok(own) => own,
        refused => return Ok(refused),
    };
    // Once the file is replaced, the earlier program is refused. So this program must read all values first.
    schemas.set_base(own.base.clone());
    Ok(match Box::pin(decode_values(parts, log)).await? {
        Ok(()) => Ok(own),
        Err(why) => Err(error_text!(
            "`ignore_stored_types` is set, but this program cannot decode the data: {why}; {UNCHANGED}"
        )),
    })
}

fn check(schemas: &Selector, stored: StoredSchemas) -> Result<StoredSchemas, ErrorText> {
    let selection = schemas.preview(&stored.base, &stored.state);
    let Err(why) = &selection.runs else {
        return Ok(stored);
    };
    let current = schemas.current();
    let may_mean_the_same = current.revisions.contains(selection.written.revision())
        && current.schema.store_commands() == selection.written.store_commands()
        && may_ignore(&current.schema, &stored);
    let advice = if may_mean_the_same { ADVICE } else { UNCHANGED };
    Err(error_text!("{why}; {advice}"))
}

/// Whether `ignore_stored_types` has an effect.
fn may_ignore(current: &GroupSchema, stored: &StoredSchemas) -> bool {
    stored.state.tag.number == 0 && current.may_reinterpret(&stored.base)
}

/// Decodes the snapshot and the entries that follow it. The inner error says why a value cannot be decoded.
async fn decode_values(
    parts: &DriverParts,
    log: &GroupLog,
) -> Result<Result<(), ErrorText>, DriverExit> {
    let snapshot = match &parts.dir {
        Some(dir) => SnapshotStore::peek(dir, log).await,
        None => Ok(None),
    };
    let state = log.state();
    let mut next = state.first;
    let mut content = None;
    match snapshot {
        Ok(Some(snapshot)) => {
            next = next.max(snapshot.header().last.index + 1);
            content = Some(snapshot.content().await.map_err(DriverExit::storage)?);
        }
        Ok(None) => {}
        Err(error) if error.is_transient() => return Err(DriverExit::storage(error)),
        Err(error @ OpenError::Format { .. }) => return Err(DriverExit::halted(error)),
        Err(error) => return Ok(Err(ErrorText::of(error))),
    }
    let machine = (parts.machine)();
    let mut trial = match rt::blocking(move || Trial::begin(machine, content.as_deref())).await {
        Ok(trial) => trial,
        Err(why) => return Ok(Err(error_text!("the snapshot: {why}"))),
    };
    loop {
        let records = log.read(next..state.next().max(next), READ_BYTES).await;
        let records = records.map_err(DriverExit::storage)?;
        if records.is_empty() {
            return Ok(Ok(()));
        }
        for record in &records {
            next = record.id.index + 1;
            if matches!(record.kind, Kind::Commands { .. })
                && let Err(why) = trial.check(&record.payload)
            {
                return Ok(Err(error_text!("entry {}: {why}", record.id.index)));
            }
        }
    }
}

pub(super) fn unswitched(base: Arc<GroupSchema>) -> StoredSchemas {
    StoredSchemas {
        base,
        state: SchemaState::default(),
    }
}

/// Whether this program can read a log that no founding record names. Version 0.1.0 has stored no schemas for it.
pub(crate) async fn can_read(parts: &DriverParts, log: &GroupLog) -> Result<bool, DriverExit> {
    let Some(path) = path(parts) else {
        return Ok(false);
    };
    if log.metadata(log_metadata::TYPES_KEY).is_none() && read(path, false).await?.is_err() {
        return Ok(false);
    }
    match open(parts, log, None).await {
        Err(DriverExit::Refused(_)) => Ok(false),
        opened => opened.map(|_| true),
    }
}

/// The schemas of a log that no member has opened, if they can be read.
pub(crate) async fn stored_schemas(
    dir: &Path,
    group: GroupId,
    state: &GroupState,
) -> Option<StoredSchemas> {
    match read(path_in(dir, group), true).await {
        Ok(Ok(file)) => Some(file),
        Ok(Err(_)) => decode(state.metadata.get(&log_metadata::TYPES_KEY)?).ok(),
        // The file has a later format, and the copy may be out of date.
        Err(_) => None,
    }
}

/// Whether a member of `group` has opened its log on this disk, or the disk does not tell.
pub(crate) fn may_have_run(dir: &Path, group: GroupId) -> bool {
    fs::exists(&path_in(dir, group)).unwrap_or(true)
}

fn path(parts: &DriverParts) -> Option<PathBuf> {
    Some(path_in(parts.dir.as_ref()?, parts.shared.id()))
}

fn path_in(dir: &Path, group: GroupId) -> PathBuf {
    dir.join(format!("{group}.types"))
}

/// Replaces the file, if the group is durable.
pub(super) async fn store(parts: &DriverParts, stored: &StoredSchemas) -> Result<(), DriverExit> {
    let Some((dir, path)) = parts.dir.clone().zip(path(parts)) else {
        return Ok(());
    };
    let bytes = encode(stored)?;
    let stored = rt::retry_blocking(move || fs::store(&dir, &path, &bytes)).await;
    stored.map_err(|error| DriverExit::Storage(format!("the types of the state: {error}")))
}

pub(super) fn encode(stored: &StoredSchemas) -> Result<Vec<u8>, DriverExit> {
    let mut bytes = wire::encode(&(FORMAT, stored)).map_err(DriverExit::halted)?;
    bytes.extend(*blake3::hash(&bytes).as_bytes());
    Ok(bytes)
}

fn decode(bytes: &[u8]) -> Result<StoredSchemas, ErrorText> {
    match bytes.split_last_chunk::<32>() {
        Some((content @ [FORMAT, schemas @ ..], digest)) if blake3::hash(content) == *digest => {
            wire::decode(schemas).map_err(ErrorText::of)
        }
        _ => Err("it is damaged, or has another format".into()),
    }
}

/// Halts the member if `bytes` are intact and have a later format. A refusal would let an orphaned log be erased.
fn check_format(path: &Path, bytes: &[u8]) -> Result<(), DriverExit> {
    match bytes.split_last_chunk::<32>() {
        Some((content @ [found, ..], digest))
            if *found > FORMAT && blake3::hash(content) == *digest =>
        {
            Err(DriverExit::halted(OpenError::format(path, *found, FORMAT)))
        }
        _ => Ok(()),
    }
}

/// Reads the file, and outlasts transient errors. Another read error counts as damage only if the log has a copy.
async fn read(path: PathBuf, has_copy: bool) -> Result<Result<StoredSchemas, Lost>, DriverExit> {
    let reading = path.clone();
    let bytes = rt::retry_blocking(move || fs::read(&reading)).await;
    if let Ok(bytes) = &bytes {
        check_format(&path, bytes)?;
    }
    let path = path.display();
    let types = match bytes {
        Ok(bytes) => decode(&bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Err(Lost::Missing)),
        Err(error) if has_copy => Err(ErrorText::of(error)),
        Err(error) => return Err(DriverExit::Storage(format!("{path}: {error}"))),
    };
    Ok(types.map_err(|why| {
        warn!(?why, %path, "cannot read the types file");
        Lost::Damaged
    }))
}

/// Finds the base by the fingerprint in the log's charter. The first release stored nothing else.
fn by_fingerprint(
    parts: &DriverParts,
    log: &GroupLog,
    record: Option<&Record>,
) -> Option<Arc<GroupSchema>> {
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
    candidates.find_map(|schema| {
        let revision = match charter {
            Some(charter) => schema.revision_with(charter.terms.fingerprint.0)?,
            None => FIRST_REVISION,
        };
        Some(schema.at_revision(revision))
    })
}

/// Whether the log, or a snapshot of it, holds a value of the program's types.
pub(crate) async fn holds_values(log: &GroupLog) -> Result<bool, DriverExit> {
    let state = log.state();
    if state.purged.is_some() || state.metadata.contains_key(&log_metadata::SNAPSHOT_KEY) {
        return Ok(true);
    }
    has_item(log, |item| item.uses_types()).await
}

/// Whether the last order in a log without values is a hold.
async fn is_held(log: &GroupLog) -> Result<bool, DriverExit> {
    let mut is_held = false;
    has_item(log, |item| {
        if let Item::Hold(holds) = item {
            is_held = *holds;
        }
        false
    })
    .await?;
    Ok(is_held)
}

/// Whether the log has such an item, or an entry that cannot be decoded.
async fn has_item(
    log: &GroupLog,
    mut is_wanted: impl FnMut(&Item<&[u8]>) -> bool,
) -> Result<bool, DriverExit> {
    let state = log.state();
    let mut next = state.first;
    loop {
        let records = log.read(next..state.next(), READ_BYTES).await;
        let records = records.map_err(DriverExit::storage)?;
        let Some(last) = records.last() else {
            return Ok(false);
        };
        next = last.id.index + 1;
        let is_found = records.iter().any(|record| {
            matches!(record.kind, Kind::Commands { .. })
                && Entry::decode(&record.payload)
                    .map_or(true, |entry| entry.items.iter().any(&mut is_wanted))
        });
        if is_found {
            return Ok(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test]
    async fn later_format_halts_unless_it_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("g.types");
        let mut bytes = vec![FORMAT + 1];
        bytes.extend(*blake3::hash(&bytes).as_bytes());
        std::fs::write(&path, &bytes).unwrap();
        let halted = DriverExit::halted(OpenError::format(&path, FORMAT + 1, FORMAT));
        assert_eq!(read(path.clone(), true).await.err(), Some(halted));

        bytes[0] += 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_matches!(read(path, true).await, Ok(Err(Lost::Damaged)));
    }

    #[test]
    fn only_data_of_first_release_may_ignore_types() {
        let path = Path::new("g.types");
        let missing = Lost::Missing.advice(path);
        assert!(missing.starts_with("g.types is missing"), "{missing}");
        let (_, advice) = missing.split_once("Only if mosaik 0.1.0").unwrap();
        assert!(advice.contains("ignore_stored_types"), "{missing}");
        let damaged = Lost::Damaged.advice(path);
        assert!(!damaged.contains("ignore_stored_types"), "{damaged}");
    }
}
