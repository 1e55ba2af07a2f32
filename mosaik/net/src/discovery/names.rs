//! Remembers the names of peers after they have left the catalog.
//!
//! A dead voter matters for longer than any process runs. So the file `names` in the data directory has a line with
//! the id and the name of each writer of a group. The writer that was seen last comes last.

use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc, time::Duration};

use mosaik_base::{
    compact::Order as _,
    id::{PeerId, PeerNames},
    rt::{self, fs, lock},
};
use tracing::warn;

use super::{Catalog, Config, Cursor, shared::DiscoveryInner};

const FILE: &str = "names";
/// Maximum number of names of departed peers. Writers are forgotten last.
const MAX_DEPARTED: usize = 1024;
/// The shortest time between two readings of the catalog.
const PAUSE: Duration = Duration::from_millis(200);
/// The time between two attempts to write the file.
const RETRY: Duration = Duration::from_secs(30);
/// The round of a peer that the catalog still lists.
const LISTED: u64 = u64::MAX;

/// The names that a node has learned.
#[derive(Debug, Default)]
pub(super) struct NameTable {
    pub(super) names: PeerNames,
    /// The default name of this process. Its twins on this host have that name too, so it identifies no peer.
    ignored: String,
    peers: BTreeMap<PeerId, Seen>,
    cursor: Cursor,
    /// Counts the readings of the catalog.
    round: u64,
    is_unsaved: bool,
}

#[derive(Debug, Default)]
struct Seen {
    /// The incarnation whose entry has given the name.
    boot: Option<u64>,
    is_writer: bool,
    /// The last round in which the catalog listed the peer, or [`LISTED`].
    round: u64,
}

impl NameTable {
    pub(super) fn read_catalog(&mut self, catalog: &Catalog) {
        self.round += 1;
        for change in self.cursor.advance(catalog) {
            let Some(entry) = change.new.filter(|entry| !entry.lacks_pages()) else {
                if let Some(seen) = self.peers.get_mut(&change.peer) {
                    seen.round = seen.round.min(self.round - 1);
                }
                continue;
            };
            let peer = entry.peer();
            let boot = Some(entry.boot());
            let seen = self.peers.entry(peer).or_default();
            let mut is_new = !seen.is_writer && entry.is_writer();
            seen.is_writer |= is_new;
            seen.round = LISTED;
            if std::mem::replace(&mut seen.boot, boot) != boot
                && let Some(name) = entry.name()
                && self.names.get(peer).unwrap_or(&self.ignored) != name
            {
                self.names.insert(peer, &name);
                is_new = true;
            }
            self.is_unsaved |= is_new && seen.is_writer && self.names.get(peer).is_some();
        }
        while self.peers.len() > catalog.len() + MAX_DEPARTED {
            let rank = |(peer, seen): (&PeerId, &Seen)| {
                (seen.round == LISTED, seen.is_writer, seen.round, *peer)
            };
            if let Some((.., peer)) = self.peers.iter().map(rank).min() {
                self.peers.remove(&peer);
                self.names.remove(peer);
            }
        }
    }

    /// Adds a name from a file or a status, unless the peer has a name.
    pub(super) fn learn(&mut self, peer: PeerId, name: &str) {
        if self.names.get(peer).is_none() && name != self.ignored {
            self.names.insert(peer, name);
            let seen = self.peers.entry(peer).or_default();
            seen.round = seen.round.max(self.round);
            self.is_unsaved |= seen.is_writer;
        }
    }

    fn read_file(&mut self, bytes: &[u8]) {
        for line in String::from_utf8_lossy(bytes).lines() {
            let parts = line.split_once(' ');
            let Some((Ok(peer), name)) = parts.map(|(id, name)| (id.parse(), name)) else {
                warn!("a line of the remembered names is damaged, and left out");
                continue;
            };
            self.round += 1;
            self.learn(peer, name);
            self.peers
                .entry(peer)
                .and_modify(|seen| seen.is_writer = true);
        }
    }

    /// Returns the text of the file if that text has changed.
    fn take_unsaved(&mut self) -> Option<String> {
        std::mem::take(&mut self.is_unsaved).then(|| {
            let mut writers: Vec<_> = self
                .peers
                .iter()
                .filter(|(_, seen)| seen.is_writer)
                .collect();
            writers.order_by_key(|(_, seen)| seen.round);
            let line =
                |(peer, _): (&PeerId, _)| Some(format!("{peer} {}\n", self.names.get(*peer)?));
            writers.into_iter().filter_map(line).collect()
        })
    }
}

pub(super) fn start(shared: &Arc<DiscoveryInner>, config: &Config) {
    let mut table = lock(&shared.names);
    table.ignored.clone_from(&config.default_name);
    if let Some(name) = config
        .name
        .as_ref()
        .filter(|name| **name != config.default_name)
    {
        table.names.insert(shared.me(), name);
    }
    shared.leaving.spawn(follow(shared.clone()));
    if let Some(dir) = config.data_dir.clone() {
        shared.leaving.spawn(keep(shared.clone(), dir));
    }
}

/// Follows the catalog, until dropped.
async fn follow(shared: Arc<DiscoveryInner>) {
    let mut catalogs = shared.snapshots.clone();
    while catalogs.changed().await.is_ok() {
        let catalog = catalogs.borrow_and_update().clone();
        lock(&shared.names).read_catalog(&catalog);
        shared.names_changed.notify_one();
        rt::sleep(PAUSE).await;
    }
}

/// Reads the file in `dir`, and keeps it up to date, until dropped.
async fn keep(shared: Arc<DiscoveryInner>, dir: PathBuf) {
    let path = dir.join(FILE);
    match rt::retry_blocking(move || fs::read(&path)).await {
        Ok(bytes) => lock(&shared.names).read_file(&bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => warn!(%error, "the remembered names cannot be read"),
    }
    loop {
        let Some(text) = lock(&shared.names).take_unsaved() else {
            shared.names_changed.notified().await;
            continue;
        };
        let dir = dir.clone();
        if let Err(error) =
            rt::blocking(move || fs::store(&dir, &dir.join(FILE), text.as_bytes())).await
        {
            warn!(%error, "the names of peers cannot be stored");
            lock(&shared.names).is_unsaved = true;
            rt::sleep(RETRY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::id::SecretKey;

    use super::*;
    use crate::discovery::shared::empty_snapshot;

    #[test]
    fn stored_writer_outlasts_damage_and_passing_peers() {
        let mut table = NameTable::default();
        let writer = SecretKey::generate().peer();
        table.read_file(format!("damaged line\n{writer} orders 2\r\n").as_bytes());
        let catalog = empty_snapshot(&Default::default());
        for _ in 0..MAX_DEPARTED + 10 {
            table.learn(PeerId::from_bytes(rt::random_bytes()), "job");
            table.read_catalog(&catalog);
        }
        assert_eq!(table.peers.len(), MAX_DEPARTED);
        assert_eq!(table.names.get(writer), Some("orders 2"));
    }
}
