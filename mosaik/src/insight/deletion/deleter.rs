//! A node's side of a deletion. The node checks each erasure itself, whatever the operator has found.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::BoxFuture;
use mosaik_base::{
    compact::{VecMap, VecSet},
    error_text::{ErrorText, error_text},
    id::{TOPIC_PREFIX, keyed, topic_folder},
    rt::{self, fs, lock},
    wire::{self, EncodeError},
};
use tokio::sync::{Mutex, oneshot};

use super::proto::{Answer, Backlog, Holding, Request};
use crate::{
    groups::{
        Groups,
        facts::GroupFacts,
        layer::{Appraisal, Eraser, Erasure, Responder, StoredLog},
    },
    insight::{inventory::Inventory, node::Insight},
};

/// The kind of setting that an outbox with `to` adds to a schema.
const LINK_SETTING: &str = "outbox";
/// How long a leader may take to report on its outboxes.
const REPORT_TIME: Duration = Duration::from_secs(2);
/// The interval at which those reports are read meanwhile.
const REPORT_CHECK: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(crate) struct Deleter {
    insight: Insight,
    /// Held during each request, because a node has one marker.
    turn: Arc<Mutex<()>>,
}

impl Responder for Deleter {
    fn answer(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<u8>, EncodeError>> {
        Box::pin(async move {
            let answer = match wire::decode(&request) {
                Ok(request) => self.execute(request).await,
                Err(error) => Err(error_text!("it cannot read the request: {error}")),
            };
            wire::encode(&answer)
        })
    }
}

impl Deleter {
    /// Finishes an interrupted erasure, and then serves requests. The program must not have joined a group yet.
    pub(crate) async fn start(insight: &Insight) {
        let groups = &insight.sources.groups;
        if let Some(eraser) = groups.eraser().filter(Eraser::may_be_unfinished)
            && let Err(error) = Box::pin(eraser.finish()).await
        {
            // The other groups must start. The next request or start tries again.
            tracing::error!(%error, "a deletion cannot be finished");
        }
        let make = || Self {
            insight: insight.clone(),
            turn: Arc::default(),
        };
        let deleter: Arc<dyn Responder> = groups.singleton::<Self>(|_| false, make);
        groups
            .peer_table()
            .own_writers()
            .set_deleter(Arc::downgrade(&deleter));
    }

    /// Works in a task of the node, so a caller that gives up interrupts no erasure.
    pub(super) async fn execute(&self, request: Request) -> Answer {
        let turn = self.turn.clone().lock_owned().await;
        let (answer, answered) = oneshot::channel();
        let deleter = self.clone();
        self.insight.sources.mesh.tasks.spawn(async move {
            let result = deleter.handle(request).await;
            drop(turn);
            // The caller may have been cancelled.
            drop(answer.send(result.map_err(ErrorText::of)));
        });
        answered
            .await
            .unwrap_or_else(|_| Err("it has shut down".into()))
    }

    fn groups(&self) -> &Groups {
        &self.insight.sources.groups
    }

    async fn handle(&self, request: Request) -> Result<Holding> {
        if let Some(eraser) = self.groups().eraser() {
            eraser.finish().await?;
        }
        match request {
            Request::Inspect(group) => self.inspect(&group).await,
            Request::Erase(group, logs) => self.erase(&group, logs).await,
        }
    }

    async fn erase(&self, group: &str, logs: Vec<StoredLog>) -> Result<Holding> {
        let holding = self.inspect(group).await?;
        ensure!(!holding.runs, "it runs the group");
        ensure!(holding.logs == logs, "its logs have changed meanwhile");
        if let Some(eraser) = self.groups().eraser()
            && holding.has_data()
        {
            // Only a node with a secret knows that the request comes from an operator.
            ensure!(holding.has_secret, "it has no operator's secret");
            let erasure = Erasure {
                name: group.into(),
                logs,
                folder: folder(group),
                files: holding.files,
            };
            eraser.erase(&erasure).await?;
        }
        lock(&self.insight.sightings).forget(group);
        let rest = self.inspect(group).await?;
        ensure!(!rest.has_data(), "its logs have changed meanwhile");
        Ok(rest)
    }

    async fn inspect(&self, group: &str) -> Result<Holding> {
        let groups = self.groups();
        let senders = senders(groups, group).await;
        let has_seen = lock(&self.insight.sightings).has(group);
        let has_client = Inventory::has_handle(&self.insight.sources, group);
        let mut holding = Holding {
            runs: groups.has_member(group),
            has_client,
            has_secret: groups.has_operator_secret(),
            has_seen,
            senders,
            ..Holding::default()
        };
        if !holding.runs
            && let Some((eraser, dir)) = groups.eraser().zip(groups.data_dir())
        {
            read_disk(&eraser, dir, group, &mut holding).await?;
            add_stopped_senders(groups, &eraser, &mut holding).await?;
        }
        let names = groups.peer_table().mesh().discovery.names();
        for member in BTreeSet::from_iter(holding.logs.iter().flat_map(|log| &log.members)) {
            holding
                .names
                .extend(names.get(*member).map(|name| (*member, name.to_owned())));
        }
        Ok(holding)
    }
}

async fn read_disk(eraser: &Eraser, dir: &Path, group: &str, holding: &mut Holding) -> Result<()> {
    holding.key_of = recorded_family(dir, group).await?;
    let mut files = Vec::new();
    if let Some(folder) = folder(group) {
        let folder = dir.join(folder);
        files = rt::blocking(move || fs::files_in(&folder)).await?;
    }
    let appraisal = match group.starts_with(TOPIC_PREFIX) {
        true => eraser.appraise(group, files.clone()).await?,
        false => Appraisal {
            keeps_log: false,
            disposable: files.clone(),
            ..Appraisal::KEEP_ALL
        },
    };
    holding.unfinished = appraisal.unfinished;
    holding
        .logs
        .extend(eraser.describe(group, appraisal.keeps_log).await?);
    let disposable = VecSet::from_iter(appraisal.disposable);
    for path in files {
        match disposable.contains(&path) {
            true => holding.files.extend(path.file_name().map(PathBuf::from)),
            false => holding.kept.push(path.display().to_string()),
        }
    }
    let family = keyed::family_of_directory(group).map(str::to_owned);
    if family.is_some() {
        for name in eraser.names().await? {
            if recorded_family(dir, &name).await? == family {
                holding.logs.extend(eraser.describe(&name, false).await?);
            }
        }
    }
    // The exports of deleted keys count too.
    let keys = family.map(|family| keyed::group_name(&family, ""));
    let rescued = eraser.rescued(&holding.logs, group.into(), keys).await?;
    holding
        .kept
        .extend(rescued.iter().map(|path| path.display().to_string()));
    holding
        .kept
        .extend(holding.logs.iter().filter_map(|log| log.copy.clone()));
    Ok(())
}

/// The keyed group for which this node hosts the group. A plain group may be named like a key.
async fn recorded_family(dir: &Path, group: &str) -> Result<Option<String>> {
    let Some((family, key)) = keyed::split(group) else {
        return Ok(None);
    };
    let record = keyed::record_path(&keyed::records_dir(dir, family), key);
    let is_recorded = rt::blocking(move || fs::exists(&record)).await?;
    Ok(is_recorded.then(|| family.into()))
}

/// The folder with a topic's segments or a host's records, relative to the data directory.
fn folder(group: &str) -> Option<PathBuf> {
    match keyed::family_of_directory(group) {
        Some(family) => Some(keyed::records_dir(Path::new(""), family)),
        None => group.strip_prefix(TOPIC_PREFIX).map(topic_folder),
    }
}

async fn add_stopped_senders(
    groups: &Groups,
    eraser: &Eraser,
    holding: &mut Holding,
) -> Result<()> {
    for name in eraser.names().await? {
        let is_erased = holding.logs.iter().any(|log| log.name == name);
        if !is_erased
            && groups.joined_options(&name).is_none()
            && let Some(log) = eraser.log(&name).await?
            && log.may_have_setting(LINK_SETTING).await
        {
            holding.senders.push((name, Backlog::Stopped));
        }
    }
    Ok(())
}

/// Waits for reports that cover all messages which are queued by now.
async fn senders(groups: &Groups, group: &str) -> Vec<(String, Backlog)> {
    let mut applied = VecMap::new();
    for member in groups.joined_or_failed() {
        applied.insert(member.id(), member.progress().get());
    }
    let is_stale = |member: &GroupFacts| {
        let wanted = applied.get(&member.id).copied().flatten();
        !member.layers.outboxes.is_empty() && member.layers.reported < wanted
    };
    let began = rt::now();
    while groups.facts().joined.iter().any(is_stale) && began.elapsed() < REPORT_TIME {
        rt::sleep(REPORT_CHECK).await;
    }
    let receiver = keyed::family_of_directory(group).unwrap_or(group);
    let mut senders = Vec::new();
    for member in groups.facts().joined {
        let outboxes = &member.layers.outboxes;
        if !outboxes.is_empty() && !is_stale(&member) {
            let mut links = outboxes
                .iter()
                .filter(|link| link.to.as_deref() == Some(receiver));
            let backlog = match links.any(|link| link.backlog > 0) {
                true => Backlog::Queued,
                false => Backlog::Empty,
            };
            senders.push((member.name, backlog));
        } else if groups.has_setting(member.id, LINK_SETTING) {
            senders.push((member.name, Backlog::Unreported));
        }
    }
    senders
}
