//! Rolls all nodes back to the old build although the topic's level has risen, and checks that this destroys nothing.
//!
//! The nodes join only the topic here, and write nothing. So the topic must keep exactly the messages that the load has left.

use anyhow::{Context as _, Result, ensure};

use crate::{
    ALL_NODES,
    cluster::{Build, Cluster},
    level::UNKNOWN_ENTRY,
    messages::{Replica, Scope, TOPIC_GROUP, WriteId},
    verdict,
};

/// A part of the reason with which an old replica stops at a snapshot of level 5. The old build cannot name that format.
const UNKNOWN_SNAPSHOT: &str = "the state cannot be restored";

/// Lets the old build meet the raise in the log, and then a snapshot of level 5.
///
/// No node may run, and none may have taken a snapshot since the raise.
pub(crate) async fn attempt(
    cluster: &mut Cluster,
    old: &Build,
    new: &Build,
    messages: &[WriteId],
) -> Result<()> {
    let outcome = async {
        run_old(cluster, old, UNKNOWN_ENTRY).await?;
        start_new(cluster, new, messages).await
    };
    outcome
        .await
        .context("a rollback with the raise in the log")?;
    println!("the topic has survived a rollback with the raise in the log");

    let compact = ["group", "compact", TOPIC_GROUP];
    cluster.await_cli(new, &compact).await?;
    cluster.stop_all().await?;

    let outcome = async {
        run_old(cluster, old, UNKNOWN_SNAPSHOT).await?;
        start_new(cluster, new, messages).await
    };
    outcome.await.context("a rollback after a compaction")?;
    println!("the topic has survived a rollback with a snapshot of level 5");
    cluster.stop_all().await
}

/// Runs all nodes with the old build until each replica has stopped for the expected reason.
async fn run_old(cluster: &mut Cluster, old: &Build, reason: &str) -> Result<()> {
    cluster
        .start_as(&ALL_NODES, old, Scope::Topic, Replica::Stops)
        .await?;
    for name in ALL_NODES {
        verdict::judge_stop(cluster.process(name), reason).context(name)?;
    }
    cluster.stop_all().await
}

/// Starts all nodes with the new build, and checks that each of them reads exactly these messages.
async fn start_new(cluster: &mut Cluster, new: &Build, messages: &[WriteId]) -> Result<()> {
    cluster
        .start_as(&ALL_NODES, new, Scope::Topic, Replica::Serves)
        .await?;
    for name in ALL_NODES {
        let found = cluster.read_topic(name).await?;
        ensure!(
            found == messages,
            "the {} messages of {name} differ from the {} that the topic had",
            found.len(),
            messages.len()
        );
    }
    Ok(())
}
