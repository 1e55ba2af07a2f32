//! Announces the servers of a node in the catalog, together with the node's readiness.

use std::{
    fmt,
    sync::{Arc, Mutex, Once, OnceLock},
    time::Duration,
};

use mosaik_base::{
    error_text::ErrorText,
    rt::{self, lock, watch},
};
use mosaik_net::mesh::Mesh;

/// The interval at which a node with a server checks its readiness.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Offers {
    mesh: Mesh,
    /// A higher layer judges readiness, and starts later.
    source: OnceLock<Source>,
    /// The announced readiness. The lock orders the checks and their edits of the entry.
    is_ready: Mutex<bool>,
    watching: Once,
}

struct Source {
    is_ready: Box<dyn Fn() -> bool + Send + Sync>,
    changes: watch::Receiver<()>,
}

impl Offers {
    pub(super) fn new(mesh: Mesh) -> Arc<Self> {
        Arc::new(Self {
            mesh,
            source: OnceLock::new(),
            is_ready: Mutex::new(true),
            watching: Once::new(),
        })
    }

    /// Sets the check of readiness. It also runs after each of the `changes`, and must not use services.
    pub(super) fn follow(
        &self,
        is_ready: Box<dyn Fn() -> bool + Send + Sync>,
        changes: watch::Receiver<()>,
    ) {
        self.source.get_or_init(|| Source { is_ready, changes });
    }

    /// Announces a new instance of a service.
    pub(super) fn add(self: &Arc<Self>, service: &str) -> Result<(), ErrorText> {
        (self.watching).call_once(|| self.mesh.tasks.spawn(self.clone().watch()));
        let mut is_ready = lock(&self.is_ready);
        self.check(&mut is_ready);
        let offered = (self.mesh.discovery).offer_service(service, rt::random_u64(), *is_ready);
        offered.map_err(ErrorText::of)
    }

    async fn watch(self: Arc<Self>) {
        let Some(mut changes) = self.source.get().map(|source| source.changes.clone()) else {
            return;
        };
        while rt::timeout(INTERVAL, changes.changed()).await.ok() != Some(Err(watch::Closed)) {
            let mut is_ready = lock(&self.is_ready);
            if self.mesh.discovery.me().services().next().is_some() {
                self.check(&mut is_ready);
            }
        }
    }

    fn check(&self, announced: &mut bool) {
        let is_ready = self.source.get().is_none_or(|source| (source.is_ready)());
        if std::mem::replace(announced, is_ready) != is_ready {
            self.mesh.discovery.set_ready(is_ready);
        }
    }
}

impl fmt::Debug for Offers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Offers").finish_non_exhaustive()
    }
}
