//! Reads the CPU time of processes from the Linux scheduler, which counts in nanoseconds.

use std::{collections::HashMap, fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, ensure};

/// The user and kernel time of each thread, in nanoseconds.
#[derive(Debug)]
pub(crate) struct CpuTime(HashMap<PathBuf, u64>);

impl CpuTime {
    pub(crate) fn read(processes: &[u32]) -> anyhow::Result<Self> {
        let mut threads = HashMap::new();
        for id in processes {
            for thread in fs::read_dir(format!("/proc/{id}/task"))? {
                let path = thread?.path().join("schedstat");
                // If the file is unreadable, the thread has just exited.
                if let Ok(stat) = fs::read_to_string(&path) {
                    let (nanos, _) = stat.split_once(' ').context("malformed schedstat")?;
                    threads.insert(path, nanos.parse()?);
                }
            }
        }
        ensure!(!threads.is_empty(), "this kernel has no schedstat");
        Ok(Self(threads))
    }

    /// Leaves out any thread that exited between the two readings.
    pub(crate) fn since(&self, earlier: &Self) -> Duration {
        let used = self
            .0
            .iter()
            .map(|(thread, now)| now - earlier.0.get(thread).unwrap_or(&0));
        Duration::from_nanos(used.sum())
    }
}
