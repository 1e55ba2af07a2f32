//! Reaches the logs in a node's data directory, including those of groups that have no running member.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tracing::warn;

use super::{
    disk::REOPEN,
    node::{Node, Side},
    unjoined::Unjoined,
};
use crate::{
    groups::{
        member::peers::{DataDirectory, Stored},
        proto::founding::message::Record,
        storage::{
            GroupState, Op, Storage,
            aside::{self, SNAPSHOTS},
            log_metadata::{
                self, FOUNDING_KEY, LEFT_KEY, NAME_KEY, UNRECORDED_DEPARTURE, charter_id,
            },
        },
    },
    id::GroupId,
    rt::{self, fs, lock, watch},
    wire,
};

/// How long a caller waits for the logs. They continue to open after that time.
const TIMEOUT: Duration = Duration::from_secs(10);
const OPENING: &str = "they are still being opened";
const SHUT_DOWN: &str = "the node has shut down";

impl DataDirectory for Node {
    fn stored(self: Arc<Self>) -> BoxFuture<'static, Stored> {
        Box::pin(async move {
            if self.config.dir.is_none() {
                return Stored::default();
            }
            // In a simulation, only the node's own tasks see its disk.
            let (tasks, (answer, answered)) = (self.tasks.clone(), oneshot::channel());
            tasks.spawn(async move {
                let listed = rt::timeout(TIMEOUT, list(self)).await;
                let listed = listed.unwrap_or_else(|_| Err(OPENING.into()));
                // The caller may have been cancelled.
                drop(answer.send(listed));
            });
            let listed = answered.await.unwrap_or_else(|_| Err(SHUT_DOWN.into()));
            listed.unwrap_or_else(|why| Stored::unreadable(&why))
        })
    }
}

/// Starts to find the groups of an earlier run that the program does not join, for the node's status.
pub(crate) fn find_unjoined(node: Arc<Node>) {
    // The first status must already know of the logs. The directory was just opened, so this check is short.
    let found = node.config.dir.as_deref().map(aside::has_logs);
    if matches!(found, None | Some(Ok(false))) {
        return;
    }
    lock(&node.state).unjoined = Unjoined::UNKNOWN;
    node.tasks.clone().spawn(async move {
        loop {
            match list(node.clone()).await {
                Ok(stored) => return lock(&node.state).unjoined.on_listed(stored),
                Err(why) => lock(&node.state).unjoined.on_failure(why),
            }
            rt::sleep(REOPEN).await;
        }
    });
}

/// Records that the program has left a group before its member could start. Peers may still count on the stored vote.
pub(super) async fn note_left(node: &Arc<Node>, group: GroupId) {
    let noted = rt::timeout(TIMEOUT, mark_left(node, group)).await;
    if let Err(why) = noted.unwrap_or_else(|_| Err(OPENING.into())) {
        warn!(why, "{UNRECORDED_DEPARTURE}");
    }
}

async fn mark_left(node: &Arc<Node>, group: GroupId) -> Result<(), String> {
    let Some(storage) = open(node).await? else {
        return Ok(());
    };
    let states = storage.states().await.map_err(|error| error.to_string())?;
    let is_expected =
        |state: &GroupState| is_member(state) && !state.metadata.contains_key(&LEFT_KEY);
    if !states
        .iter()
        .any(|(id, state)| *id == group && is_expected(state))
    {
        return Ok(());
    }
    let mark = log_metadata::leaves(true);
    let written = async { storage.open_group(group).await?.write(vec![mark]).await };
    written.await.map_err(|error| error.to_string())
}

/// Whether the disk has the log of a member of this group.
pub(crate) async fn has_member(node: &Arc<Node>, group: GroupId) -> Result<bool, String> {
    let Some(storage) = open(node).await? else {
        return Ok(false);
    };
    let state = storage.state(group).await.map_err(|it| it.to_string())?;
    Ok(state.is_some_and(|it| is_member(&it) || it.last.or(it.purged).is_some()))
}

/// Erases the log and the files of a group whose member has ended, and forgets that member's failure.
pub(crate) async fn erase(node: &Arc<Node>, group: GroupId) -> Result<(), String> {
    node.peer_table.set_stopped(group, None);
    if let Some(storage) = open(node).await? {
        let erasure = vec![Op::Erase {
            boot: rt::random_u64(),
        }];
        let written = async { storage.open_group(group).await?.write(erasure).await };
        written.await.map_err(|error| error.to_string())?;
    }
    if let Some(dir) = node.config.dir.as_ref().map(|it| it.join(SNAPSHOTS)) {
        let remove = move || {
            fs::create_dir_all(&dir)?;
            let (mut files, prefix) = (fs::list(&dir)?, format!("{group}."));
            files.retain(|it| {
                it.file_name()
                    .is_some_and(|it| it.to_string_lossy().starts_with(&prefix))
            });
            files.iter().try_for_each(|it| fs::remove(it))?;
            fs::sync_dir(&dir)
        };
        rt::blocking(remove)
            .await
            .map_err(|error| error.to_string())?;
    }
    lock(&node.failed).remove(&(group, Side::Member));
    lock(&node.keys).sweep();
    node.peer_table.set_sickness(group, None);
    node.peer_table.own_writers().remove(&group);
    Ok(())
}

/// Opens the storage, unless the directory holds no logs.
async fn open(node: &Arc<Node>) -> Result<Option<Storage>, String> {
    if !has_logs(node).await? {
        return Ok(None);
    }
    let (failed, mut failure) = watch::channel(String::new());
    tokio::select! {
        biased;
        storage = node.disk(|_, why, _| drop(failed.send_replace(why))) => Ok(Some(storage.ok_or(SHUT_DOWN)?)),
        _ = failure.changed() => Err(failure.borrow().clone()),
    }
}

async fn list(node: Arc<Node>) -> Result<Stored, String> {
    let Some(storage) = open(&node).await? else {
        return Ok(Stored::default());
    };
    let states = storage.states().await.map_err(|error| error.to_string())?;
    let (mut groups, mut left) = (Vec::new(), Vec::new());
    for (group, state) in states.iter().filter(|(_, state)| is_member(state)) {
        let name = state.metadata.get(&NAME_KEY);
        let name = name.map(|it| String::from_utf8_lossy(it).into_owned());
        match state.metadata.get(&LEFT_KEY).map(|it| &it[..]) {
            None => groups.push((*group, name)),
            Some([0]) => {}
            Some(_) => left.push((*group, name)),
        }
    }
    let marker = node.marker.borrow().clone();
    let charters = (states.iter())
        .filter_map(|(group, state)| Some((*group, *charter_id(&state.metadata)?.as_bytes())));
    Ok(Stored {
        charters: charters.collect(),
        groups, left,
        gap: marker.map(|marker| {
            format!(
                "the list of its groups was lost with its damaged logs; once all its groups are online, remove {}",
                marker.display()
            )
        }),
    })
}

async fn has_logs(node: &Node) -> Result<bool, String> {
    let dir = node.config.dir.clone();
    let found = rt::blocking(move || dir.map_or(Ok(false), |dir| aside::has_logs(&dir))).await;
    found.map_err(|error| error.to_string())
}

/// Whether a charter may list the owner of this log.
fn is_member(state: &GroupState) -> bool {
    let record = state.metadata.get(&FOUNDING_KEY);
    let record = record.map(|bytes| wire::decode::<Record>(bytes).ok());
    record.is_some_and(|decoded| decoded.is_none_or(|it| it.is_bound()))
}
