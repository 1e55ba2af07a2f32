//! Measures a data directory and its file system. All functions block.

use std::{fs, io, path::Path};

use crate::status::Disk;

/// Folders below this depth are not counted.
const MAX_DEPTH: usize = 4;

/// Adds up the files only if their size is not `known`.
pub(super) fn measure(dir: &Path, known: Option<u64>) -> io::Result<Disk> {
    let (free_bytes, total_bytes) = space(dir)?;
    Ok(Disk {
        used_bytes: known.unwrap_or_else(|| used(dir, MAX_DEPTH)),
        free_bytes,
        total_bytes,
        ..Disk::default()
    })
}

/// Skips the files that vanish meanwhile, and folders such as `lost+found` that the process may not read.
fn used(dir: &Path, depth: usize) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() && depth > 0 => used(&entry.path(), depth - 1),
        Ok(found) if found.is_file() => found.len(),
        _ => 0,
    };
    fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(size)
        .sum()
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn space(dir: &Path) -> io::Result<(u64, u64)> {
    let found = rustix::fs::statvfs(dir)?;
    Ok((
        found.f_bavail.saturating_mul(found.f_frsize),
        found.f_blocks.saturating_mul(found.f_frsize),
    ))
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
fn space(_: &Path) -> io::Result<(u64, u64)> {
    Ok((0, 0))
}
