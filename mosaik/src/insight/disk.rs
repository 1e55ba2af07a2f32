//! Measures a data directory and its file system. All functions block.

use std::{fs, io, path::Path};

use crate::status::Disk;

/// Folders below this depth are not counted.
const MAX_DEPTH: usize = 4;

/// Adds up the files only if their size is not `known`.
pub(super) fn measure(dir: &Path, known: Option<u64>) -> io::Result<Disk> {
    let (free_bytes, total_bytes) = crate::rt::fs::space(dir)?.unwrap_or_default();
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
