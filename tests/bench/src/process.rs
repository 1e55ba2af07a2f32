//! Reads this process's resource usage from `/proc`. Linux only.

use std::{fs, time::Duration};

use anyhow::Context as _;

use crate::sampling;

/// Clock ticks per second, the unit in which Linux reports processor time.
const TICKS: u32 = 100;

/// Processor time that this process has used.
pub(crate) fn cpu() -> anyhow::Result<Duration> {
    let stat = fs::read_to_string("/proc/self/stat").context("only Linux tells")?;
    // The program name, in parentheses, may contain any character.
    let (_, fields) = stat.rsplit_once(')').context("no name of a program")?;
    let mut fields = fields.split_whitespace().skip(11);
    let mut ticks = || anyhow::Ok(fields.next().context("too few fields")?.parse::<u32>()?);
    let ticks = ticks()? + ticks()?;
    Ok(Duration::from_secs(1) * ticks / TICKS)
}

/// Resident memory of this process, in bytes.
pub(crate) fn memory() -> anyhow::Result<u64> {
    sampling::memory(std::process::id(), "VmRSS:")
}

/// Resident memory without the pages of the executable, which processes share and the kernel reclaims at any time.
pub(crate) fn private_memory() -> anyhow::Result<u64> {
    sampling::memory(std::process::id(), "RssAnon:")
}

/// Peak resident memory of this process, in bytes.
pub(crate) fn peak() -> anyhow::Result<u64> {
    sampling::memory(std::process::id(), "VmHWM:")
}

/// Bytes that the loopback interface has sent so far, for all processes.
pub(crate) fn loopback() -> anyhow::Result<u64> {
    let table = fs::read_to_string("/proc/net/dev").context("only Linux tells")?;
    let counts = table
        .lines()
        .find_map(|line| line.trim().strip_prefix("lo:"));
    let sent = counts.context("no loopback")?.split_whitespace().nth(8);
    Ok(sent.context("too few counts")?.parse()?)
}
