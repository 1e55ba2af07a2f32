//! Creates a directory that is private to the user, and removes the leftovers of crashes.

use std::{
    fs::{self, DirBuilder, File},
    io,
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use mosaik_base::rt;

use super::ended;
use crate::discovery::proto::millis;

/// Maximum number of directory entries that are read.
pub(super) const MAX_NAMES: usize = 65_536;
/// Age at which a temporary file counts as left over from a crash, and all running nodes have seen a marker.
const STALE: Duration = Duration::from_secs(60);

/// Returns the network's directory in `root`. Creates both directories if necessary and checks that
/// they are private.
pub(super) fn open(root: &Path, network: &str) -> io::Result<PathBuf> {
    let dir = root.join(network);
    let mut builder = DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(root)?;
    check_private(root)?;
    builder.create(&dir)?;
    check_private(&dir)?;
    tidy(root)?;
    tidy(&dir)?;
    Ok(dir)
}

/// Refuses a directory that other users own or can write to. They could make us dial arbitrary
/// peers and remove files.
#[cfg(unix)]
fn check_private(dir: &Path) -> io::Result<()> {
    use std::os::unix::fs::MetadataExt as _;

    let refuse = |why: &str| {
        let text = format!("{} {why}", dir.display());
        Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
    };
    let found = fs::symlink_metadata(dir)?;
    if !found.is_dir() {
        return refuse("is not a directory");
    }
    // A newly created file reveals our own user id.
    let name = format!(".owner-{:016x}", rt::random_u64());
    let probe = dir.join(name);
    let owner = File::create_new(&probe).and_then(|file| file.metadata());
    let removed = fs::remove_file(&probe);
    if owner?.uid() != found.uid() {
        return refuse("belongs to another user; remove it or choose another");
    }
    removed?;
    if found.mode() & 0o022 != 0 {
        return refuse("is writable by other users; remove that permission");
    }
    Ok(())
}

#[cfg(not(unix))]
fn check_private(_dir: &Path) -> io::Result<()> {
    Ok(())
}

/// Removes the temporary files that crashes have left, and old markers.
fn tidy(dir: &Path) -> io::Result<()> {
    for item in fs::read_dir(dir)?.take(MAX_NAMES) {
        let item = item?;
        let name = item.file_name();
        let name = name.to_str().unwrap_or_default();
        let temporary = ended::boot_of(name).is_some()
            || name.starts_with(".owner-")
            || (name.starts_with('.') && name.ends_with(".tmp"));
        if temporary && let Err(error) = remove_stale(&item.path()) {
            tracing::debug!(%error, "temporary file of the rendezvous not removed");
        }
    }
    Ok(())
}

fn remove_stale(path: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(path)?;
    let modified = found.modified()?.duration_since(UNIX_EPOCH);
    let modified = modified.map_err(io::Error::other)?;
    let age = rt::unix_millis().saturating_sub(millis(modified));
    if found.is_file() && age >= millis(STALE) && File::open(path)?.try_lock().is_ok() {
        fs::remove_file(path)?;
    }
    Ok(())
}
