//! Runs a program in namespaces of its own. Its processes reach only each other, and none outlives the run.

use std::env;

use anyhow::ensure;
use tokio::process::Command;

/// The first argument of the process inside the namespaces.
pub(crate) const ISOLATED: &str = "--isolated";

/// Runs this program again, with [`ISOLATED`] before `args`. Removes its temporary files afterwards.
pub(crate) async fn isolate(args: &[String]) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let mut child = Command::new("unshare")
        .args([
            "--map-root-user",
            "--net",
            "--pid",
            "--mount-proc",
            "--kill-child",
        ])
        .args([
            "sh",
            "-c",
            r#"PATH="$PATH:/usr/sbin"; ip link set lo up && "$0" "$@""#,
        ])
        .arg(env::current_exe()?)
        .arg(ISOLATED)
        .args(args)
        .env("TMPDIR", dir.path())
        .spawn()?;
    tokio::select! {
        status = child.wait() => ensure!(status?.success(), "the comparison has failed"),
        _ = tokio::signal::ctrl_c() => child.kill().await?,
    }
    Ok(dir.close()?)
}
