//! Takes samples of latency and memory. `tests/compare` compiles this file too.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    time::{Duration, Instant},
};

use anyhow::Context as _;

/// Bytes that are written before each timed sync.
pub(crate) const SYNCED_BYTES: usize = 100;

/// Makes sequential calls up to the deadline, at least one, and returns their latencies.
pub(crate) async fn calls<F>(
    until: Instant,
    mut call: impl FnMut() -> F,
) -> anyhow::Result<Vec<Duration>>
where
    F: Future<Output = anyhow::Result<()>>,
{
    let mut times = vec![];
    loop {
        let started = Instant::now();
        if started >= until && !times.is_empty() {
            return Ok(times);
        }
        call().await?;
        times.push(started.elapsed());
    }
}

/// Writes to `file` and syncs it, `count` times. Returns the latencies.
pub(crate) fn syncs(mut file: &File, count: usize) -> io::Result<Vec<Duration>> {
    let sync = |_| {
        let started = Instant::now();
        file.write_all(&[7; SYNCED_BYTES])?;
        file.sync_data()?;
        Ok(started.elapsed())
    };
    (0..count).map(sync).collect()
}

/// Reads a size such as `VmRSS:` from the status of a process, in bytes. Linux only.
pub(crate) fn memory(process: u32, name: &str) -> anyhow::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).context("needs Linux")?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kibibytes = line.with_context(|| format!("no {name}"))?.trim();
    Ok(kibibytes.trim_end_matches(" kB").parse::<u64>()? * 1024)
}
