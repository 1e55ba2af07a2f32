//! Measures a data directory and its file system. All functions block.

use std::{fs, io, path::Path};

use mosaik_base::{rt, status::Disk};

/// Folders below this depth are not counted.
const MAX_DEPTH: usize = 4;

/// Adds up the files only if their size is not `known`.
pub(super) fn measure(dir: &Path, known: Option<u64>) -> io::Result<Disk> {
    let (free_bytes, total_bytes) = rt::fs::space(dir)?.unwrap_or_default();
    Ok(Disk {
        used_bytes: known.map_or_else(|| used(dir, MAX_DEPTH), Ok)?,
        free_bytes,
        total_bytes,
        ..Disk::default()
    })
}

/// Skips the files that vanish meanwhile, and folders such as `lost+found` that the process may not read.
fn used(dir: &Path, depth: usize) -> io::Result<u64> {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() && depth > 0 => used(&entry.path(), depth - 1),
        Ok(found) if found.is_file() => Ok(found.len()),
        _ => Ok(0),
    };
    match fs::read_dir(dir) {
        Ok(entries) => entries.flatten().map(size).sum(),
        Err(error) if rt::is_transient(&error) => Err(rt::shortage::noted(error)),
        Err(_) => Ok(0),
    }
}
