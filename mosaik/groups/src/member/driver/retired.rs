//! The file that marks a group from which this node has retired.
//!
//! A retired node erases its log at its next start. Without the file, enough such nodes would found an empty group while
//! the remaining voters are away, and acknowledge commands in it.

use std::{io, path::PathBuf};

use mosaik_base::rt::{self, fs};

use super::parts::{DriverExit, DriverParts};

fn path(parts: &DriverParts) -> Option<PathBuf> {
    let name = format!("{}.retired", parts.shared.id());
    Some(parts.dir.as_ref()?.join(name))
}

/// Creates the file, if the group is durable.
pub(super) async fn mark(parts: &DriverParts) -> Result<(), DriverExit> {
    let Some((dir, path)) = parts.dir.clone().zip(path(parts)) else {
        return Ok(());
    };
    let store = move || fs::create_dir_all(&dir).and_then(|()| fs::store(&dir, &path, &[]));
    rt::retry_blocking(store).await.map_err(DriverExit::storage)
}

/// Returns the file if it exists. A member that holds a charter again needs no file, so the file is removed.
pub(super) async fn find(
    parts: &DriverParts,
    has_charter: bool,
) -> Result<Option<PathBuf>, DriverExit> {
    let Some(path) = path(parts) else {
        return Ok(None);
    };
    let find = move || -> io::Result<_> {
        match fs::exists(&path)? {
            true if has_charter => fs::remove(&path).map(|()| None),
            exists => Ok(exists.then(|| path.clone())),
        }
    };
    rt::retry_blocking(find).await.map_err(DriverExit::storage)
}
