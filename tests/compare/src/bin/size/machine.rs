//! The kernel's counters of a member's memory.

use std::fs;

use anyhow::Context as _;
use tokio::process::Child;

use crate::sampling;

/// The greatest resident memory since the start of the process or the last [`reset_peak_memory`], in bytes.
pub(crate) fn peak_memory(process: &Child) -> anyhow::Result<u64> {
    sampling::memory(id(process)?, "VmHWM:")
}

/// Lowers the peak to the present resident memory.
pub(crate) fn reset_peak_memory(process: &Child) -> anyhow::Result<()> {
    Ok(fs::write(
        format!("/proc/{}/clear_refs", id(process)?),
        "5",
    )?)
}

pub(crate) fn id(process: &Child) -> anyhow::Result<u32> {
    process.id().context("a member has exited")
}
