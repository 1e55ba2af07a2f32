//! Moves damaged logs aside, and keeps the marker that forbids founding.
//!
//! The list of a node's groups is lost with its database. The node could therefore found one of its
//! groups again from nothing. So the marker is synced before any file moves, and only an operator
//! removes it.
//!
//! A move survives a crash at any point. The file `groups.moving` names the target folder until the
//! move is complete, and [`prepare`] finishes an interrupted move.

use std::{
    io,
    path::{Path, PathBuf},
};

use mosaik_base::rt::{self, fs};

use super::{
    mark::CommitMark,
    open::{DATABASE, MARK, WAL},
};
use crate::storage::error::OpenError;

/// The subdirectory for snapshots, below the log directory.
pub(crate) const SNAPSHOTS: &str = "snapshots";
/// The marker that forbids founding. Its text is only for operators.
pub(crate) const MARKER: &str = "groups.no-founding";
const FOLDER_PREFIX: &str = "damaged-";
const MOVING: &str = "groups.moving";
/// The file in a folder of damaged logs that describes the damage.
const REASON: &str = "reason.txt";
/// Maximum number of folders with damaged logs. A disk that keeps failing must not fill up.
const MAX_FOLDERS: u32 = 16;

/// Makes `dir` ready to be opened. Returns whether founding is forbidden.
///
/// # Errors
/// Fails on a disk error, or if snapshots show that the database is missing.
pub(crate) fn prepare(dir: &Path) -> Result<bool, OpenError> {
    let fails = |error: io::Error| OpenError::io(dir, &error);
    let snapshots = dir.join(SNAPSHOTS);
    let path = dir.join(DATABASE);
    fs::create_dir_all(&snapshots).map_err(fails)?;
    finish_move(dir).map_err(fails)?;
    if let Some(other) = fs::list(&snapshots).map_err(fails)?.into_iter().next() {
        if !fs::exists(&path).map_err(fails)? {
            return Err(OpenError::Missing { path, other });
        }
        // A file may be visible although the sync of its name has failed.
        fs::sync_dir(&snapshots).map_err(fails)?;
    }
    forbids_founding(dir).map_err(fails)
}

/// Forbids founding, then moves the logs and snapshots into a new folder. Returns that folder.
pub(crate) fn move_aside(dir: &Path, damage: &OpenError) -> io::Result<PathBuf> {
    let name = unused_name(dir)?;
    let folder = dir.join(&name);
    let text = format!(
        "The logs of this node were damaged: {damage}\nThey are kept in {name}.\n\
         While this file exists, the node joins durable groups but founds none.\n\
         Remove this file once every group of the node is online again.\n"
    );
    fs::store(dir, &dir.join(MARKER), text.as_bytes())?;
    fs::create_dir_all(&folder.join(SNAPSHOTS))?;
    // The mark is copied, because `finish_move` replaces it with the mark for a new database.
    if fs::exists(&dir.join(MARK))? {
        fs::store(&folder, &folder.join(MARK), &fs::read(&dir.join(MARK))?)?;
    }
    fs::store(dir, &dir.join(MOVING), name.as_bytes())?;
    fs::store(
        &folder,
        &folder.join(REASON),
        format!("{damage}\n").as_bytes(),
    )?;
    finish_move(dir)?;
    Ok(folder)
}

/// Whether any log was ever opened in `dir`.
pub(crate) fn has_logs(dir: &Path) -> io::Result<bool> {
    for file in [MARK, DATABASE, WAL, MARKER] {
        if fs::exists(&dir.join(file))? {
            return Ok(true);
        }
    }
    has_files(&dir.join(SNAPSHOTS))
}

pub(crate) fn forbids_founding(dir: &Path) -> io::Result<bool> {
    fs::exists(&dir.join(MARKER))
}

/// Removes the marker, if it exists.
pub fn allow_founding(dir: &Path) -> io::Result<()> {
    match fs::remove(&dir.join(MARKER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| fs::sync_dir(dir)),
    }
}

/// The folders with damaged logs.
pub(crate) fn folders(dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::list_prefixed(dir, FOLDER_PREFIX)
}

/// Returns the name of a folder that no move has used.
fn unused_name(dir: &Path) -> io::Result<String> {
    for number in 1..=MAX_FOLDERS {
        let name = format!("{FOLDER_PREFIX}{number}");
        let mut is_used = false;
        for file in [REASON, DATABASE, WAL] {
            is_used |= fs::exists(&dir.join(&name).join(file))?;
        }
        if !is_used && !has_files(&dir.join(&name).join(SNAPSHOTS))? {
            return Ok(name);
        }
    }
    Err(io::Error::other(format!(
        "{MAX_FOLDERS} folders of damaged logs exist; replace the disk, or remove them"
    )))
}

fn has_files(dir: &Path) -> io::Result<bool> {
    match fs::list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        listed => Ok(!listed?.is_empty()),
    }
}

/// Completes the move that `groups.moving` announces, if any. Each step can be repeated.
fn finish_move(dir: &Path) -> io::Result<()> {
    let moving = dir.join(MOVING);
    if !fs::exists(&moving)? {
        return Ok(());
    }
    let folder = dir.join(&*String::from_utf8_lossy(&fs::read(&moving)?));
    CommitMark::create(dir, &dir.join(MARK), rt::random_u64())?;
    for name in [DATABASE, WAL] {
        if fs::exists(&dir.join(name))? {
            fs::rename(&dir.join(name), &folder.join(name))?;
        }
    }
    let snapshots = dir.join(SNAPSHOTS);
    let kept = folder.join(SNAPSHOTS);
    for path in fs::list(&snapshots)? {
        fs::rename(&path, &kept.join(path.file_name().unwrap_or_default()))?;
    }
    for changed in [kept.as_path(), &folder, &snapshots, dir] {
        fs::sync_dir(changed)?;
    }
    fs::remove(&moving)?;
    fs::sync_dir(dir)
}
