//! The connections of one subsystem to the peers of the catalog.

use std::future::pending;

use mosaik_base::{id::PeerId, rt::Tasks};
use tokio::sync::mpsc;

use super::loading::Loading;
use crate::{
    discovery::{Catalog, Cursor, Discovery, Entry},
    tickets::ValidatorsInUse,
    transport::{ConnectError, Connection, Pool},
};

/// The connections of one protocol, the catalog, and the tasks of the network.
#[derive(Clone, Debug)]
pub struct Mesh {
    /// The id of this node.
    pub me: PeerId,
    pub discovery: Discovery,
    pub tasks: Tasks,
    pub validators: ValidatorsInUse,
    pub loading: Loading,
    pool: Pool,
}

impl Mesh {
    pub fn new(pool: Pool, discovery: Discovery, tasks: Tasks) -> Self {
        Self {
            me: discovery.me().peer(),
            discovery,
            tasks,
            validators: ValidatorsInUse::default(),
            loading: Loading::default(),
            pool,
        }
    }

    /// The mesh of another protocol of the same node.
    pub fn with_pool(&self, pool: &Pool) -> Self {
        Self {
            pool: pool.clone(),
            ..self.clone()
        }
    }

    /// Spawns `serve` for each new connection of the pool, dialed or accepted.
    ///
    /// The tasks run in any order, so one that records its connection by peer must ask [`is_replaced`](Self::is_replaced).
    pub fn serve<F: Future<Output = ()> + Send + 'static>(
        &self,
        mut connections: mpsc::Receiver<Connection>,
        serve: impl Fn(Connection) -> F + Send + 'static,
    ) {
        let tasks = self.tasks.clone();
        self.tasks.spawn(async move {
            while let Some(connection) = connections.recv().await {
                tasks.spawn(serve(connection));
            }
        });
    }

    /// The connection to a peer, which is dialed if there is none. A peer outside the catalog has no address.
    pub async fn connect(&self, peer: &PeerId) -> Result<Connection, ConnectError> {
        let entry = self.entry(peer).ok_or(ConnectError::NoAddress)?;
        self.pool.connect(entry.addr()).await
    }

    /// Whether a later connection to the same peer has taken the place of this one.
    pub fn is_replaced(&self, connection: &Connection) -> bool {
        let current = self.pool.get(&connection.peer());
        current.is_some_and(|current| current.stable_id() != connection.stable_id())
    }

    /// The entry of another live peer.
    pub fn entry(&self, peer: &PeerId) -> Option<Entry> {
        self.discovery.catalog().get(peer)
    }

    /// Whether `peer` is this node or is in the catalog.
    pub fn is_live(&self, peer: &PeerId) -> bool {
        *peer == self.me || self.discovery.catalog().contains(peer)
    }

    /// Completes once the catalog has an incarnation of the peer other than `boot`.
    pub async fn rebooted(&self, peer: &PeerId, boot: Option<u64>) {
        let is_other = |entry: Entry| Some(entry.boot()) != boot;
        self.until(|catalog| catalog.get(peer).is_some_and(is_other))
            .await;
    }

    /// Completes when the local entry or the peer's entry changes, which may add a ticket or a tag.
    pub async fn entry_changed(&self, peer: &PeerId) {
        let mut edits = self.discovery.edits();
        let before = self.entry(peer);
        tokio::select! {
            biased;
            Ok(()) = edits.changed() => {}
            () = self.until(|catalog| catalog.get(peer) != before) => {}
        }
    }

    /// Waits until the catalog meets a condition. Never completes if the network stops first.
    pub async fn until(&self, holds: impl FnMut(&Catalog) -> bool) {
        if self.discovery.snapshots().wait_for(holds).await.is_err() {
            pending().await
        }
    }

    /// Forgets the connections that have ended. Call this periodically.
    pub fn sweep(&self) {
        self.pool.sweep();
    }

    /// Closes each connection to a peer's previous incarnation, until the network stops.
    ///
    /// Incarnations are unordered and the catalog may lag behind a connection, so only a change in the catalog
    /// identifies a dead incarnation. Groups leave this to the pool, which first asks whether the old incarnation
    /// lives: a second node with the same key must not cut a voter off.
    pub async fn close_dead_incarnations(self) {
        let mut catalogs = self.discovery.snapshots();
        let mut cursor = Cursor::default();
        loop {
            let catalog = catalogs.borrow_and_update().clone();
            for change in cursor.advance(&catalog) {
                if let Some((old, new)) = change.old.zip(change.new)
                    && old.boot() != new.boot()
                {
                    self.pool.retire(&change.peer, old.boot());
                }
            }
            if catalogs.changed().await.is_err() {
                return;
            }
        }
    }
}
