//! The markers of nodes that have ended.
//!
//! An unlocked file proves that its node has ended, but any process removes such a file, and a missing file proves
//! nothing. So whoever removes the file first leaves an empty marker, which is named after the node's incarnation.

use std::{fs::File, io, path::Path};

const SUFFIX: &str = ".ended";

/// Records that the incarnation `boot` has ended.
pub(super) fn mark(dir: &Path, boot: u64) -> io::Result<()> {
    File::create(dir.join(format!(".{boot:016x}{SUFFIX}"))).map(drop)
}

/// Returns the incarnation if `name` is the name of a marker.
pub(super) fn boot_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix('.')?.strip_suffix(SUFFIX)?;
    u64::from_str_radix(digits, 16).ok()
}
