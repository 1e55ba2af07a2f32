//! The file of events beside a snapshot file.
//!
//! The log keeps some entries that a snapshot covers. A replica cannot apply those entries again,
//! so this file keeps their events across a restart. It never leaves the node.
//!
//! The file holds a format byte, [`SavedEvents`] as postcard, and the BLAKE3 digest of both.

use std::{
    io,
    path::{Path, PathBuf},
};

use mosaik_base::{
    rt::{
        self,
        fs::{self, File},
    },
    wire,
};

use crate::{proto::journal::SavedEvents, storage::OpenError};

/// The extension of the file, whose name is otherwise that of its snapshot.
pub(super) const EXTENSION: &str = "events";
/// The format that this version writes and reads.
const FORMAT: u8 = 1;

/// The path of the events that belong to a snapshot file.
pub(super) fn path(snapshot: &Path) -> PathBuf {
    snapshot.with_extension(EXTENSION)
}

/// Writes and syncs the file. The caller must sync the directory.
pub(super) fn write(snapshot: &Path, events: &SavedEvents) -> io::Result<()> {
    let mut bytes = wire::encode(&(FORMAT, events)).map_err(io::Error::other)?;
    let digest = blake3::hash(&bytes);
    bytes.extend_from_slice(digest.as_bytes());
    let file = File::create_private(&path(snapshot))?;
    file.write_at(0, &bytes)?;
    file.sync_data()
}

/// Fails if a later version has written the file. A replica would run without those events, and its next snapshot would remove them.
pub(super) fn check_format(snapshot: &Path) -> Result<(), OpenError> {
    let path = path(snapshot);
    let bytes = match fs::read(&path) {
        Err(error) if rt::is_transient(&error) => return Err(OpenError::io(&path, &error)),
        // The state is whole without a missing or unreadable file.
        read => read.unwrap_or_default(),
    };
    match bytes.split_last_chunk::<32>() {
        Some((content @ [found, ..], digest))
            if *found > FORMAT && blake3::hash(content) == *digest =>
        {
            Err(OpenError::format(&path, *found, FORMAT))
        }
        _ => Ok(()),
    }
}

/// Returns `None` if the snapshot has no events, as after a transfer from another member.
pub(super) fn read(snapshot: &Path) -> io::Result<Option<SavedEvents>> {
    let bytes = match fs::read(&path(snapshot)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    match bytes.split_last_chunk() {
        Some((content @ [FORMAT, events @ ..], digest)) if blake3::hash(content) == *digest => {
            let events: SavedEvents = wire::decode(events).map_err(io::Error::other)?;
            match events.is_sound() {
                true => Ok(Some(events)),
                false => Err(io::Error::other("the events are out of order")),
            }
        }
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the file is damaged, or has a newer format",
        )),
    }
}

/// Removes the file for good if it may hold events of the entries through `index`. After a restart, event followers then get a reset.
pub(super) fn remove_if_any_through(snapshot: &Path, index: u64) -> io::Result<()> {
    match read(snapshot) {
        Ok(None) => Ok(()),
        Ok(Some(events)) if events.first().is_none_or(|first| first > index) => Ok(()),
        Err(error) if rt::is_transient(&error) => Err(error),
        // A damaged file holds its data too.
        Ok(Some(_)) | Err(_) => {
            fs::remove(&path(snapshot))?;
            snapshot.parent().map_or(Ok(()), fs::sync_dir)
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::proto::{founding::charter::CharterId, journal::Journal};

    #[test]
    fn events_out_of_order_are_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = dir.path().join("group.1.snapshot");
        for (indexes, is_read) in [
            ([2, 3], true),
            ([1, 2], false),
            ([2, 2], false),
            ([2, 0], false),
        ] {
            let floor = 1_u64;
            let run = indexes.map(|index: u64| (index, "event")).to_vec();
            let events = wire::encode(&(floor, vec![("schema", run)])).unwrap();
            write(&snapshot, &wire::decode(&events).unwrap()).unwrap();
            assert_eq!(read(&snapshot).is_ok(), is_read, "{indexes:?}");
        }
    }

    #[test]
    fn damaged_file_is_an_error_and_missing_file_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = dir.path().join("group.1.snapshot");
        assert_eq!(read(&snapshot).unwrap(), None);

        let mut journal = Journal::default();
        let charter = CharterId::from_bytes([1; 16]);
        journal.emit(&Bytes::from_static(b"schema"), b"event");
        journal.commit(charter, 1);
        let events = journal.save(charter, 1).unwrap();
        write(&snapshot, &events).unwrap();
        assert_eq!(read(&snapshot).unwrap(), Some(events));

        let whole = std::fs::read(path(&snapshot)).unwrap();
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped[..], &whole[..at]] {
                std::fs::write(path(&snapshot), damaged).unwrap();
                assert!(read(&snapshot).is_err(), "byte {at}");
                assert_eq!(check_format(&snapshot), Ok(()), "byte {at}");
            }
        }
    }
}
