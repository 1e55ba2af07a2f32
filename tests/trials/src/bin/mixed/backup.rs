//! Saves the raised topic with the old CLI, and restores that backup into new clusters. After a raise, this is the only way
//! back to the old build.

use std::{collections::BTreeSet, path::Path};

use anyhow::{Context as _, Result, ensure};

use crate::{
    cluster::{Build, Cluster},
    messages::{Replica, Scope, TOPIC_GROUP, WriteId},
    verdict,
};

pub(crate) struct Backup {
    path: String,
    /// The messages that were acknowledged before the backup began.
    acknowledged: BTreeSet<WriteId>,
}

impl Backup {
    /// Saves the topic below `folder` with the CLI of `build`, while the load goes on.
    pub(crate) async fn create(
        cluster: &mut Cluster,
        build: &Build,
        folder: &Path,
    ) -> Result<Self> {
        let path = folder.join("backup").display().to_string();
        let acknowledged = cluster.acknowledged_jobs()?;
        let saved = cluster
            .run_cli(build, &["backup", path.as_str(), TOPIC_GROUP])
            .await;
        saved.with_context(|| format!("`mosaik backup` of {}", build.version))?;
        println!("the CLI of {} has saved the topic", build.version);
        Ok(Self { path, acknowledged })
    }

    /// Restores the backup into a cluster of one node with an empty disk. No other node may run.
    ///
    /// The original topic has grown since the backup, so the restored messages must be the beginning of its `messages`.
    pub(crate) async fn restore(
        &self,
        cluster: &mut Cluster,
        name: &'static str,
        build: &Build,
        messages: &[WriteId],
    ) -> Result<()> {
        cluster
            .start_as(&[name], build, Scope::Topic, Replica::FoundsAlone)
            .await?;
        let restored = cluster
            .run_cli(build, &["restore", self.path.as_str()])
            .await;
        restored.with_context(|| format!("`mosaik restore` of {}", build.version))?;

        let found = cluster.read_topic(name).await?;
        verdict::judge_excerpt(&self.acknowledged, &found).context(name)?;
        ensure!(
            messages.starts_with(&found),
            "{name} has other messages than the original topic"
        );
        println!("{} has restored {} messages", build.version, found.len());
        cluster.stop(name).await
    }
}
