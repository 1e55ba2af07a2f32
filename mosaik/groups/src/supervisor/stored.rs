//! Reaches the logs in a node's data directory, including those of groups that have no running member.

use std::{io, path::Path, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    id::GroupId,
    rt::{self, fs, lock, watch},
    wire,
};
use mosaik_net::declare::{DefaultName, StoredState};
use tokio::sync::oneshot;
use tracing::warn;

use super::{
    disk::REOPEN,
    node::{Node, Side},
    unjoined::Unjoined,
};
use crate::{
    member::{
        driver::stored_schemas,
        peers::{DataDirectory, Stored},
    },
    proto::founding::message::Record,
    storage::{
        GroupState, Op, Storage,
        aside::{self, SNAPSHOTS},
        log_metadata::{self, FOUNDING_KEY, LEFT_KEY, NAME_KEY, UNRECORDED_DEPARTURE, charter_id},
    },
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
            let (answer, answered) = oneshot::channel();
            self.tasks.clone().spawn(async move {
                let listed = in_time(list(&self)).await;
                // The caller may have been cancelled.
                drop(answer.send(listed));
            });
            let listed = answered.await.unwrap_or_else(|_| Err(SHUT_DOWN.into()));
            listed.unwrap_or_else(|why| Stored::unreadable(&why))
        })
    }
}

/// Starts to find the groups of an earlier run that the program does not join, for the node's status. Only the first call
/// has an effect.
pub fn find_unjoined(node: Arc<Node>) {
    if std::mem::replace(&mut lock(&node.state).seeks_unjoined, true) {
        return;
    }
    // The first status must already know of the logs. The directory was just opened, so this check is short.
    let found = node.config.dir.as_deref().map(aside::has_logs);
    if matches!(found, None | Some(Ok(false))) {
        return;
    }
    {
        let state = lock(&node.state);
        let joined = state.joined.keys().copied().collect();
        state.unjoined.send_replace(Unjoined::Unknown {
            joined,
            failure: None,
        });
    }
    node.tasks.clone().spawn(async move {
        loop {
            match list_unjoined(&node).await {
                Ok(()) => return,
                Err(why) => lock(&node.state)
                    .unjoined
                    .send_modify(|logs| logs.on_failure(why.into())),
            }
            rt::sleep(REOPEN).await;
        }
    });
}

async fn list_unjoined(node: &Arc<Node>) -> Result<(), ErrorText> {
    let stored = list(node).await?;
    let mut state_types = VecMap::new();
    for (group, name) in &stored.groups {
        if name.as_deref().and_then(DefaultName::undeclared).is_some()
            && let Some((storage, dir)) = open(node).await?.zip(node.config.dir.as_ref())
            && let Some(state) = state_of(&storage, *group).await?
            && let Some(types) = stored_schemas(&dir.join(SNAPSHOTS), *group, &state).await
        {
            if types.base.is_store() {
                state_types.insert(*group, StoredState::Store);
            } else if let Some(root) = types.base.state().and_then(|full| full.schema.root_name()) {
                state_types.insert(*group, StoredState::Named(root.into()));
            }
        }
    }
    lock(&node.state)
        .unjoined
        .send_modify(|logs| logs.on_listed(stored, state_types));
    Ok(())
}

/// Records that the program has left a group before its member could start. Peers may still count on the stored vote.
pub(super) async fn note_left(node: &Arc<Node>, group: GroupId) {
    if let Err(why) = in_time(mark_left(node, group)).await {
        warn!(?why, "{UNRECORDED_DEPARTURE}");
    }
}

async fn mark_left(node: &Arc<Node>, group: GroupId) -> Result<(), ErrorText> {
    let Some(storage) = open(node).await? else {
        return Ok(());
    };
    let Some(state) = state_of(&storage, group).await? else {
        return Ok(());
    };
    let has_left = state.metadata.contains_key(&LEFT_KEY);
    if has_left || !is_member(&state) {
        return Ok(());
    }
    write(&storage, group, log_metadata::leaves(true)).await
}

/// Whether the disk has the log of a member of this group.
pub async fn has_member(node: &Arc<Node>, group: GroupId) -> Result<bool, ErrorText> {
    let Some(storage) = open(node).await? else {
        return Ok(false);
    };
    let Some(state) = state_of(&storage, group).await? else {
        return Ok(false);
    };
    let has_had_entries = state.last.is_some() || state.purged.is_some();
    Ok(is_member(&state) || has_had_entries)
}

/// Erases the log and the files of a group whose member has ended, and forgets that member's failure.
///
/// The caller must hold an export of the state, or a leader's word that this node is no member.
pub async fn erase(node: &Arc<Node>, group: GroupId) -> Result<(), ErrorText> {
    node.peer_table.set_stopped(group, None);
    erase_data(node, group).await?;
    lock(&node.failed).remove(&(group, Side::Member));
    node.has_failed.send_replace(());
    lock(&node.state).forget_unjoined(group);
    node.placement.on_erase();
    node.peer_table.set_sickness(group, None);
    node.peer_table.own_writers().remove(&group);
    Ok(())
}

pub(super) async fn erase_data(node: &Arc<Node>, group: GroupId) -> Result<(), ErrorText> {
    if let Some(storage) = open(node).await? {
        // A new incarnation keeps a later member from passing for the voter that had this log.
        let boot = rt::random_u64();
        write(&storage, group, Op::Erase { boot }).await?;
    }
    // The log goes first, so that a crash leaves no log that points to a missing snapshot.
    if let Some(dir) = &node.config.dir {
        let snapshots = dir.join(SNAPSHOTS);
        let removed = rt::blocking(move || remove_files(&snapshots, group)).await;
        removed.map_err(ErrorText::of)?;
    }
    Ok(())
}

fn remove_files(dir: &Path, group: GroupId) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    for path in fs::list_prefixed(dir, &format!("{group}."))? {
        fs::remove(&path)?;
    }
    fs::sync_dir(dir)
}

async fn list(node: &Arc<Node>) -> Result<Stored, ErrorText> {
    let mut stored = Stored::default();
    let Some(storage) = open(node).await? else {
        return Ok(stored);
    };
    for (group, state) in storage.states().await.map_err(ErrorText::of)? {
        if let Some(charter) = charter_id(&state.metadata) {
            stored.charters.push((group, *charter.as_bytes()));
        }
        if !is_member(&state) {
            continue;
        }
        let name = state.metadata.get(&NAME_KEY);
        let name = name.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        match state.metadata.get(&LEFT_KEY).map(|mark| &mark[..]) {
            None => stored.groups.push((group, name)),
            // The member has left, and no peer counts on its vote.
            Some([0]) => {}
            Some(_) => stored.left.push((group, name)),
        }
    }
    if let Some(marker) = &*node.marker.borrow() {
        stored.gap = Some(format!(
            "the list of its groups was lost with its damaged logs; once all its groups are online, remove {}",
            marker.display()
        ));
    }
    Ok(stored)
}

/// Opens the storage, unless the directory holds no logs.
pub(super) async fn open(node: &Arc<Node>) -> Result<Option<Storage>, ErrorText> {
    let Some(dir) = node.config.dir.clone() else {
        return Ok(None);
    };
    let has_logs = rt::blocking(move || aside::has_logs(&dir)).await;
    if !has_logs.map_err(ErrorText::of)? {
        return Ok(None);
    }
    // The node keeps trying to open its disk, but this caller gets the first failure.
    let (failed, mut failure) = watch::channel(String::new());
    let opened = node.disk(|_, why, _| drop(failed.send_replace(why)));
    tokio::select! {
        biased;
        storage = opened => Ok(Some(storage.ok_or(SHUT_DOWN)?)),
        _ = failure.changed() => Err(failure.borrow().clone().into()),
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T, ErrorText>>) -> Result<T, ErrorText> {
    rt::timeout(TIMEOUT, work).await.map_err(|_| OPENING)?
}

async fn state_of(storage: &Storage, group: GroupId) -> Result<Option<GroupState>, ErrorText> {
    let state = storage.state(group).await;
    state.map_err(ErrorText::of)
}

async fn write(storage: &Storage, group: GroupId, op: Op) -> Result<(), ErrorText> {
    let written = async { storage.open_group(group).await?.write(vec![op]).await };
    written.await.map_err(ErrorText::of)
}

/// Whether a charter may list the owner of this log.
fn is_member(state: &GroupState) -> bool {
    let Some(bytes) = state.metadata.get(&FOUNDING_KEY) else {
        return false;
    };
    match wire::decode::<Record>(bytes) {
        Ok(record) => record.is_bound(),
        // An unreadable record does not rule a vote out.
        Err(_) => true,
    }
}
