//! Inspects and kills local processes. Linux only.

use std::{fs, ops::Add};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};

use crate::sampling;

/// Memory usage, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Memory {
    /// The resident set size.
    pub(crate) resident: u64,
    /// Excludes file mappings such as executables, which several processes may share.
    pub(crate) anonymous: u64,
}

impl Add for Memory {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            resident: self.resident + other.resident,
            anonymous: self.anonymous + other.anonymous,
        }
    }
}

pub(crate) fn memory(id: u32) -> anyhow::Result<Memory> {
    Ok(Memory {
        resident: sampling::memory(id, "VmRSS:")?,
        anonymous: sampling::memory(id, "RssAnon:")?,
    })
}

/// Sends `SIGKILL` and waits until the process has exited.
pub(crate) async fn kill(id: u32) -> anyhow::Result<()> {
    let pid = i32::try_from(id).ok().and_then(Pid::from_raw);
    kill_process(pid.context("no process")?, Signal::KILL)?;
    while runs(id) {
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Whether a process is running. A zombie is still listed in `/proc`, but does not count.
pub(crate) fn runs(id: u32) -> bool {
    // If the file is unreadable, the process is gone.
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
    // The program name, in parentheses, may contain any character.
    let state = stat.rsplit_once(')').map(|(_, rest)| rest.trim_start());
    state.is_some_and(|state| !state.starts_with(['Z', 'X']))
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn anonymous_memory_excludes_executable() -> anyhow::Result<()> {
        let held = memory(std::process::id())?;
        assert!(
            held.anonymous > 0 && held.resident > held.anonymous,
            "{held:?}"
        );
        Ok(())
    }

    #[tokio::test]
    async fn killed_process_stops_running() -> anyhow::Result<()> {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn()?;
        assert!(runs(child.id()));
        let held = memory(child.id())?;
        assert!(
            held.anonymous > 0 && held.resident > held.anonymous,
            "{held:?}"
        );
        kill(child.id()).await?;
        assert!(!runs(child.id()));
        child.wait()?;
        Ok(())
    }
}
