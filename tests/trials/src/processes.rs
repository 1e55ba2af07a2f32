//! Ends the processes of nodes.

use anyhow::{Context as _, Result, ensure};
use mosaik_tests::within;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

/// Sends SIGTERM, and waits for the exit.
///
/// # Errors
/// Fails if the node has already exited, or exits with an error.
pub async fn stop(child: &mut Child) -> Result<()> {
    let pid = child.id().and_then(|id| Pid::from_raw(id as i32));
    kill_process(pid.context("a node has exited")?, Signal::TERM)?;
    let status = within(child.wait()).await?;
    ensure!(status.success(), "a node has ended with {status}");
    Ok(())
}
