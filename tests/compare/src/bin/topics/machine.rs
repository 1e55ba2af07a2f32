//! The kernel's counters and its page cache.

use std::{fs, io, path::Path};

use anyhow::Context as _;
use rustix::fs::{Advice, fadvise};
use tokio::process::Child;

/// The mean number of bytes that the processes have caused to be written to a disk.
pub(crate) fn written(processes: &[Child]) -> anyhow::Result<f64> {
    let each = processes.iter().map(|it| counter(it, "io", "write_bytes:"));
    Ok(each.sum::<anyhow::Result<f64>>()? / processes.len() as f64)
}

/// The greatest resident memory since the start of the process, in MiB.
pub(crate) fn peak_memory(process: &Child) -> anyhow::Result<f64> {
    Ok(counter(process, "status", "VmHWM:")? / 1024.0)
}

fn counter(process: &Child, file: &str, name: &str) -> anyhow::Result<f64> {
    let id = process.id().context("a server has exited")?;
    let text = fs::read_to_string(format!("/proc/{id}/{file}"))?;
    let value = text.split_whitespace().skip_while(|it| *it != name).nth(1);
    Ok(value.with_context(|| format!("no {name}"))?.parse()?)
}

/// Syncs all files beneath `path`, and drops them from the page cache.
pub(crate) fn evict(path: &Path) -> io::Result<()> {
    let evicted = if path.is_dir() {
        fs::read_dir(path).and_then(|mut all| all.try_for_each(|it| evict(&it?.path())))
    } else if path.is_file() {
        fs::File::open(path).and_then(|file| {
            file.sync_all()?;
            Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
        })
    } else {
        Ok(())
    };
    match evicted {
        // The servers are running, and may remove files.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        evicted => evicted,
    }
}
