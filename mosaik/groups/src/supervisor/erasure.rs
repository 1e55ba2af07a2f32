//! Describes the stored logs that an operator wants to delete, and erases them.
//!
//! A synced marker lists the logs before anything goes. A start finishes that list before the program can join a group.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Error, Result, ensure};
use futures::future::BoxFuture;
use mosaik_base::{
    compact::VecSet,
    id::{GroupId, PeerId},
    rt::{self, fs, lock},
    wire,
};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{
    node::{Node, Side},
    resting::RestingLog,
    stored,
};
use crate::{
    member::driver::rescue_copies,
    proto::founding::charter::CharterId,
    storage::{
        LogId, Storage,
        aside::SNAPSHOTS,
        kept,
        log_metadata::{NAME_KEY, charter_id, contradicted},
    },
};

/// Holds a BLAKE3 digest, and then an [`Erasure`].
const MARKER: &str = "groups.deleting";

/// The stored data of a group that does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLog {
    pub name: String,
    pub charter: Option<CharterId>,
    pub last: Option<LogId>,
    /// The voters and learners at the end of the log.
    pub members: BTreeSet<PeerId>,
    /// The folder that gets a copy, if the log may have data that the operator does not mean to lose.
    pub copy: Option<String>,
}

/// Judges the log and the files of each group whose name begins with `prefix`.
///
/// A higher layer registers it at link time, because the program no longer declares such a group.
pub struct Appraiser {
    pub prefix: &'static str,
    pub appraise: fn(RestingLog, Vec<PathBuf>) -> BoxFuture<'static, Appraisal>,
}

inventory::collect!(Appraiser);

/// The data of a group that an erasure may take.
pub struct Appraisal {
    pub keeps_log: bool,
    pub disposable: Vec<PathBuf>,
    pub unfinished: Unfinished,
}

/// The accepted work that an erasure would end.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Unfinished {
    pub jobs: u64,
    pub delayed: u64,
}

impl Appraisal {
    pub const KEEP_ALL: Self = Self {
        keeps_log: true,
        disposable: Vec::new(),
        unfinished: Unfinished {
            jobs: 0,
            delayed: 0,
        },
    };
}

/// One node's part of a deletion.
#[derive(Debug, Serialize, Deserialize)]
pub struct Erasure {
    /// The group that the operator has named. It may have no log on this node.
    pub name: String,
    pub logs: Vec<StoredLog>,
    /// A higher layer's folder, relative to the data directory.
    pub folder: Option<PathBuf>,
    /// The names of the files that go from that folder.
    pub files: Vec<PathBuf>,
}

impl Erasure {
    fn groups(&self) -> VecSet<GroupId> {
        let names = self.logs.iter().map(|log| &log.name).chain([&self.name]);
        names.map(|name| GroupId::from_name(name)).collect()
    }
}

/// Reaches the log directory of a node. Only one task may use it at a time.
pub struct Eraser {
    node: Arc<Node>,
    dir: PathBuf,
}

impl Eraser {
    pub fn of(node: &Arc<Node>) -> Option<Self> {
        Some(Self {
            dir: node.config.dir.clone()?,
            node: node.clone(),
        })
    }

    /// The names of all logs that have one.
    pub async fn names(&self) -> Result<Vec<String>> {
        let Some(storage) = self.storage().await? else {
            return Ok(Vec::new());
        };
        let mut names = Vec::new();
        for (_, state) in storage.states().await? {
            let name = state.metadata.get(&NAME_KEY);
            names.extend(name.map(|name| String::from_utf8_lossy(name).into_owned()));
        }
        Ok(names)
    }

    pub async fn log(&self, name: &str) -> Result<Option<RestingLog>> {
        let group = GroupId::from_name(name);
        let Some(storage) = self.storage().await? else {
            return Ok(None);
        };
        let state = storage.state(group).await?;
        Ok(state.map(|state| RestingLog {
            storage,
            snapshots: self.dir.join(SNAPSHOTS),
            group,
            state,
        }))
    }

    /// Asks the group's [`Appraiser`]. Without a log that it can trust, all data stay.
    pub async fn appraise(&self, name: &str, files: Vec<PathBuf>) -> Result<Appraisal> {
        let log = self.log(name).await?;
        let log = log
            .filter(|log| log.state.last.is_some() && contradicted(&log.state.metadata).is_none());
        let appraiser = inventory::iter::<Appraiser>
            .into_iter()
            .find(|appraiser| name.starts_with(appraiser.prefix));
        Ok(match appraiser.zip(log) {
            Some((appraiser, log)) => (appraiser.appraise)(log, files).await,
            None => Appraisal::KEEP_ALL,
        })
    }

    /// Changes nothing. A contradicted log gets a copy even without `keeps_log`.
    pub async fn describe(&self, name: &str, keeps_log: bool) -> Result<Option<StoredLog>> {
        let Some(log) = self.log(name).await? else {
            return Ok(None);
        };
        let group = log.group;
        let state = &log.state;
        let snapshots = log.snapshots.clone();
        let list = move || fs::list_prefixed(&snapshots, &format!("{group}."));
        if state.last.is_none() && state.metadata.is_empty() && rt::blocking(list).await?.is_empty()
        {
            return Ok(None);
        }
        let is_kept =
            state.last.is_some() && (keeps_log || contradicted(&state.metadata).is_some());
        let members = log.members().await?;
        Ok(Some(StoredLog {
            name: name.into(),
            charter: charter_id(&state.metadata),
            last: state.last,
            members,
            copy: is_kept.then(|| kept::folder(&self.dir, group, state).display().to_string()),
        }))
    }

    /// The exports, damaged folders and earlier copies that no erasure takes. Includes the exports of all names with `prefix`.
    pub async fn rescued(
        &self,
        logs: &[StoredLog],
        name: String,
        prefix: Option<String>,
    ) -> io::Result<Vec<PathBuf>> {
        let dir = self.dir.clone();
        let groups = Vec::from_iter(logs.iter().map(|log| GroupId::from_name(&log.name)));
        rt::blocking(move || rescue_copies(&dir, &groups, &name, prefix.as_deref())).await
    }

    /// Erases the logs, unless the program has joined one of them. Any earlier erasure must be finished.
    pub async fn erase(&self, erasure: &Erasure) -> Result<()> {
        let body = wire::encode(erasure)?;
        self.reserve(erasure.groups())?;
        let dir = self.dir.clone();
        let bytes = [blake3::hash(&body).as_bytes(), &body[..]].concat();
        let mark = move || {
            fs::create_dir_all(&dir)?;
            fs::store(&dir, &dir.join(MARKER), &bytes)
        };
        let marked = rt::blocking(mark).await;
        // After a failure, the marker may exist or not. This step handles both cases.
        let finished = self.finish().await;
        marked?;
        finished
    }

    /// Keeps the program from joining these groups.
    fn reserve(&self, groups: VecSet<GroupId>) -> Result<()> {
        let mut state = lock(&self.node.state);
        for group in &groups {
            let has_failed = lock(&self.node.failed).contains_key(&(*group, Side::Member));
            ensure!(
                !has_failed && !state.joined.contains_key(group),
                "it runs the group"
            );
        }
        state.deleting = groups;
        Ok(())
    }

    /// Whether an erasure may have been interrupted. Blocks for one look at the directory.
    pub fn may_be_unfinished(&self) -> bool {
        !matches!(fs::exists(&self.dir.join(MARKER)), Ok(false))
    }

    /// Carries out the marker's erasure, if there is one. After a failure, its groups cannot be joined.
    pub async fn finish(&self) -> Result<()> {
        let dir = self.dir.clone();
        if let Some(erasure) = rt::retry_blocking(move || read_marker(&dir)).await? {
            lock(&self.node.state).deleting = erasure.groups();
            self.carry_out(&erasure).await?;
            let marker = self.dir.join(MARKER);
            rt::blocking(move || fs::remove(&marker)).await?;
        }
        if !lock(&self.node.state).deleting.is_empty() {
            // The marker must not return once the name is in use again.
            self.sync().await?;
            lock(&self.node.state).deleting = VecSet::new();
        }
        Ok(())
    }

    async fn carry_out(&self, erasure: &Erasure) -> Result<()> {
        // A killed process may have left the marker without a sync.
        self.sync().await?;
        let mut to_copy = Vec::new();
        for log in &erasure.logs {
            let group = GroupId::from_name(&log.name);
            let storage = self.storage().await?.context("the logs are missing")?;
            let state = storage.state(group).await?;
            let Some(state) = state.filter(|state| state.last.is_some()) else {
                continue;
            };
            // A release that ignores the marker may have run on this disk since, and acknowledged commands.
            if state.last != log.last || charter_id(&state.metadata) != log.charter {
                warn!(
                    group = log.name,
                    "the group has run since its deletion began, so it stays"
                );
                return Ok(());
            }
            to_copy.extend(log.copy.is_some().then_some((storage, group)));
        }
        // An operator has ordered the loss of exactly these logs. The files go first, which makes room for the copies.
        if let Some(folder) = &erasure.folder {
            let folder = self.dir.with_file_name(folder);
            let files = erasure.files.clone();
            rt::blocking(move || fs::remove_folder(&folder, &files)).await?;
        }
        for (storage, group) in to_copy {
            kept::keep(&storage, &self.dir, group, &self.node.tasks).await?;
        }
        for log in &erasure.logs {
            let group = GroupId::from_name(&log.name);
            stored::erase_data(&self.node, group)
                .await
                .map_err(Error::msg)?;
            lock(&self.node.state).forget_unjoined(group);
        }
        warn!(group = erasure.name, "the group is deleted");
        Ok(())
    }

    async fn storage(&self) -> Result<Option<Storage>> {
        stored::open(&self.node).await.map_err(Error::msg)
    }

    async fn sync(&self) -> io::Result<()> {
        let dir = self.dir.clone();
        rt::blocking(move || fs::sync_dir(&dir)).await
    }
}

fn read_marker(dir: &Path) -> io::Result<Option<Erasure>> {
    let path = dir.join(MARKER);
    if !fs::exists(&path)? {
        return Ok(None);
    }
    match fs::read(&path)?.split_first_chunk::<32>() {
        Some((digest, body)) if blake3::hash(body) == *digest => {
            wire::decode(body).map(Some).map_err(io::Error::other)
        }
        _ => Err(io::Error::other(format!(
            "{} is damaged; remove it",
            path.display()
        ))),
    }
}
