//! The processor time of a process, and the size of a directory.

use std::{fs, io, path::Path};

use anyhow::Context as _;

/// The unit of the times in `/proc`, which Linux fixes at 100 a second.
const TICKS_PER_SECOND: f64 = 100.0;

/// The user and kernel time of all threads, in seconds. Threads that have exited count too.
pub(crate) fn processor_time(process: u32) -> anyhow::Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The program name, in parentheses, may contain any character. `utime` and `stime` are the fields 14 and 15.
    let (_, fields) = stat.rsplit_once(')').context("malformed stat")?;
    let mut ticks = 0.0;
    for field in fields.split_whitespace().skip(11).take(2) {
        ticks += field.parse::<f64>()?;
    }
    Ok(ticks / TICKS_PER_SECOND)
}

/// The sum of the lengths of all files beneath `path`, in bytes.
pub(crate) fn disk_bytes(path: &Path) -> io::Result<u64> {
    let bytes = fs::metadata(path).and_then(|metadata| {
        if metadata.is_dir() {
            let entries = fs::read_dir(path)?;
            entries.map(|entry| disk_bytes(&entry?.path())).sum()
        } else {
            Ok(metadata.len())
        }
    });
    match bytes {
        // The members are running, and may remove files.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        bytes => bytes,
    }
}
