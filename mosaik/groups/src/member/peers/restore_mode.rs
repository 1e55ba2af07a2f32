//! The mode in which a node's empty groups await a restore.
//!
//! The lift must also reach groups and nodes that do not exist yet, so no group's log can hold it. Each node announces
//! its [`RestoreStage`] in the catalog. A waiting node that finds a lift there records it on disk, and announces it too.
//!
//! A lift lasts as long as the data that it covers. So the record on disk covers durable groups, and in-memory groups need
//! the lift from a running writer.

use std::{
    collections::BTreeSet,
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, ready, select_ok},
};
use mosaik_base::{
    compact::Order as _,
    id::{GroupId, PeerId},
    rt::{self, watch},
};
use mosaik_net::{
    discovery::{Catalog, Entry, EntryError, RestoreStage},
    mesh::Mesh,
};
use tracing::{debug, info, warn};

use super::restore_files::{AWAITED, LIFTED, RestoreRecord, store_lift, store_mode, store_waiting};

/// The pause after a failure to write a file.
const RETRY: Duration = Duration::from_secs(5);
/// The number of nodes that are asked at a time to confirm a lift.
const MAX_ASKED: usize = 3;
/// The pause after none of them has confirmed it.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// The settings with which a node starts.
#[derive(Clone, Debug)]
pub struct RestoreConfig {
    pub is_awaited: bool,
    pub record: RestoreRecord,
    pub data_dir: Option<PathBuf>,
}

/// Finds out whether a peer knows this node's operator's secret.
pub(super) struct IsOperator(
    pub(super) Box<dyn Fn(PeerId) -> BoxFuture<'static, bool> + Send + Sync>,
);

impl fmt::Debug for IsOperator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IsOperator")
    }
}

/// One node's part in a restore.
#[derive(Debug)]
pub struct RestoreMode {
    mesh: Mesh,
    /// Set if a lift needs the operator's secret.
    is_operator: Option<IsOperator>,
    /// Locked while a file is written.
    data_dir: tokio::sync::Mutex<Option<PathBuf>>,
    stage: watch::Sender<Option<RestoreStage>>,
    /// The groups in which another writer has waited. They keep waiting while that writer is down.
    waiting: watch::Sender<BTreeSet<GroupId>>,
}

impl RestoreMode {
    pub(super) fn start(
        mesh: Mesh,
        config: RestoreConfig,
        is_operator: Option<IsOperator>,
    ) -> Arc<Self> {
        let mode = Arc::new(Self {
            mesh,
            is_operator,
            data_dir: config.data_dir.into(),
            stage: watch::Sender::new(None),
            waiting: watch::Sender::new(config.record.waiting),
        });
        if config.record.is_lifted && config.is_awaited {
            mode.set(RestoreStage::LiftedOnDisk);
            mode.mesh.tasks.spawn(mode.clone().follow_lift());
        } else if config.record.is_lifted {
            mode.set(RestoreStage::Lifted);
        } else if config.is_awaited || config.record.has_mode {
            mode.begin(RestoreStage::Awaiting);
        } else if !mode.waiting.borrow().is_empty() {
            mode.begin(RestoreStage::Sharing);
        }
        mode
    }

    pub fn changes(&self) -> watch::Receiver<Option<RestoreStage>> {
        self.stage.subscribe()
    }

    /// Whether an empty group must wait. `is_shared` says that another writer of the group waits.
    pub fn holds(self: &Arc<Self>, group: GroupId, is_shared: bool, is_in_memory: bool) -> bool {
        match self.stage() {
            Some(RestoreStage::Awaiting) => return true,
            Some(RestoreStage::LiftedOnDisk | RestoreStage::AwaitingInMemory) => {
                if is_in_memory && self.advance(RestoreStage::AwaitingInMemory) {
                    info!("empty in-memory groups await a restore");
                }
                return is_in_memory;
            }
            Some(RestoreStage::Lifting | RestoreStage::Lifted) => return false,
            Some(RestoreStage::Sharing) | None => {}
        }
        if is_shared {
            self.waiting
                .send_if_modified(|waiting| waiting.insert(group));
            self.begin(RestoreStage::Sharing);
        }
        self.waiting.borrow().contains(&group)
    }

    /// The stage of any live node, also of this node.
    pub(crate) fn stage_of(&self, peer: PeerId) -> Option<RestoreStage> {
        match peer == self.mesh.me {
            true => self.stage(),
            false => self.mesh.entry(&peer)?.restore_stage(),
        }
    }

    /// Lifts the mode on this node. All nodes follow while the returned guard lives.
    pub async fn order_lift(&self) -> io::Result<impl Sized> {
        struct Order<'a>(&'a RestoreMode);
        impl Drop for Order<'_> {
            fn drop(&mut self) {
                self.0.set(RestoreStage::Lifted);
            }
        }
        self.record(store_lift).await?;
        self.set(RestoreStage::Lifting);
        Ok(Order(self))
    }

    fn begin(self: &Arc<Self>, stage: RestoreStage) {
        if self.set_if(stage, |now| now.is_none()) {
            info!("empty groups await a restore");
            self.mesh.tasks.spawn(self.clone().follow_lift());
            self.mesh.tasks.spawn(self.clone().record_wait(stage));
        }
    }

    /// Keeps the wait on disk, so that it outlasts a restart without the mode.
    async fn record_wait(self: Arc<Self>, stage: RestoreStage) {
        let mut changes = self.waiting.subscribe();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let groups = changes.borrow_and_update().clone();
            let stored = self.record(move |dir| match stage {
                RestoreStage::Awaiting => store_mode(dir),
                _ => store_waiting(dir, &groups),
            });
            if let Err(error) = stored.await {
                warn!(%error, "cannot write `{AWAITED}` in the data directory");
                rt::sleep(RETRY).await;
                changes.mark_changed();
            }
        }
    }

    async fn follow_lift(self: Arc<Self>) {
        let mut catalogs = self.mesh.discovery.snapshots();
        while self.stage() < Some(RestoreStage::Lifting) {
            let own = self.stage();
            let has_news =
                |catalog: &Catalog| catalog.iter().any(|entry| lift_from(&entry, own).is_some());
            if catalogs.wait_for(has_news).await.is_err() {
                return;
            }
            let Some((source, lift)) = self.live_source(own).await else {
                rt::sleep(ASK_AGAIN).await;
                continue;
            };
            while own < Some(RestoreStage::LiftedOnDisk)
                && let Err(error) = self.record(store_lift).await
            {
                warn!(%error, "cannot write `{LIFTED}` in the data directory, so empty groups still wait");
                rt::sleep(RETRY).await;
            }
            if self.advance(lift) {
                info!(source = %source.short(), ?lift, "the wait for a restore is lifted");
            }
        }
    }

    /// Returns a node that answers, and its lift. The catalog can still list writers that are lost with their disks.
    async fn live_source(&self, own: Option<RestoreStage>) -> Option<(PeerId, RestoreStage)> {
        let discovery = &self.mesh.discovery;
        let mut sources: Vec<_> = discovery
            .catalog()
            .iter()
            .filter(|entry| lift_from(entry, own).is_some())
            .map(|entry| (rt::random_u64(), entry))
            .collect();
        sources.order_by_key(|(lot, _)| *lot);
        let asked = sources.into_iter().take(MAX_ASKED).map(|(_, entry)| {
            async move {
                // The exchange replaces the entry of an earlier process with the same key.
                let synced = discovery.sync_with(entry.addr().clone()).await;
                synced.map_err(|error| debug!(%error, "a node with the lift does not answer"))?;
                if let Some(IsOperator(is_operator)) = &self.is_operator
                    && !is_operator(entry.peer()).await
                {
                    debug!("a node with the lift has not proved the operator's secret");
                    return Err(());
                }
                let latest = self.mesh.entry(&entry.peer()).ok_or(())?;
                Ok((entry.peer(), lift_from(&latest, own).ok_or(())?))
            }
            .boxed()
        });
        // `select_ok` needs at least one future.
        let first = select_ok(asked.chain([ready(Err(())).boxed()])).await;
        first.ok().map(|(source, _)| source)
    }

    async fn record(
        &self,
        store: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let data_dir = self.data_dir.lock().await;
        match data_dir.clone() {
            Some(dir) => rt::blocking(move || store(&dir)).await,
            None => Ok(()),
        }
    }

    fn stage(&self) -> Option<RestoreStage> {
        *self.stage.borrow()
    }

    /// Moves on to a later stage. The guard of this node's own order ends `Lifting`.
    fn advance(&self, stage: RestoreStage) -> bool {
        self.set_if(stage, |now| now < Some(stage.min(RestoreStage::Lifting)))
    }

    fn set(&self, stage: RestoreStage) {
        self.set_if(stage, |_| true);
    }

    /// Announces under the lock, so that the entry ends with the latest stage.
    fn set_if(&self, stage: RestoreStage, allows: impl Fn(Option<RestoreStage>) -> bool) -> bool {
        self.stage.send_if_modified(|now| {
            if !allows(*now) {
                return false;
            }
            *now = Some(stage);
            match self.mesh.discovery.set_restore_stage(stage) {
                Ok(()) | Err(EntryError::ShutDown) => {}
                Err(error) => warn!(%error, ?stage, "the stage of the restore cannot be announced"),
            }
            true
        })
    }
}

/// The later stage to which a peer can bring a node in `own`. A peer that is no writer passes on no earlier lift, because
/// it may have outlived the loss of all data.
fn lift_from(entry: &Entry, own: Option<RestoreStage>) -> Option<RestoreStage> {
    let lift = match entry.restore_stage()? {
        RestoreStage::Lifting => RestoreStage::Lifted,
        RestoreStage::Lifted if entry.is_writer() => RestoreStage::Lifted,
        RestoreStage::LiftedOnDisk | RestoreStage::AwaitingInMemory if entry.is_writer() => {
            RestoreStage::LiftedOnDisk
        }
        _ => return None,
    };
    (own < Some(lift)).then_some(lift)
}
