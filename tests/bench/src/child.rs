//! Runs this program as a child process that performs part of a benchmark.

use mosaik::Network;
use mosaik_tests::{Child, loopback};

use crate::{collections, discovery, groups};

/// The first argument of a child. The second names the subject, and the rest describe the job.
pub(crate) const CHILD: &str = "--child";

pub(crate) fn start(subject: &str, args: &[&str]) -> Child {
    Child::again(&[&[CHILD, subject], args].concat())
}

/// Dispatches the child's job to its subject.
pub(crate) async fn run(args: &[String]) -> anyhow::Result<()> {
    match args {
        [subject, args @ ..] if subject == groups::SUBJECT => groups::child(args).await,
        [subject, args @ ..] if subject == collections::SUBJECT => collections::child(args).await,
        [subject, args @ ..] if subject == discovery::SUBJECT => discovery::child(args).await,
        other => anyhow::bail!("there are no children for {other:?}"),
    }
}

/// Builds the child's node.
pub(crate) async fn build(name: &str, bootstrap: &[String]) -> anyhow::Result<Network> {
    Ok(loopback(name).bootstrap(bootstrap).build().await?)
}

/// Reads the next line from the parent. Returns `None` when standard input closes.
pub(crate) async fn line() -> anyhow::Result<Option<String>> {
    let line = tokio::task::spawn_blocking(|| std::io::stdin().lines().next().transpose());
    Ok(line.await??)
}
