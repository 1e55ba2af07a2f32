//! The Mainline DHT as a source of peers.
//!
//! `proto::dht` schedules the reads and writes. [`keys`] locates and seals the slots, and
//! [`client`] queries the DHT. [`run`] is the task that connects these parts.

mod client;
mod keys;

use std::{collections::BTreeMap, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::join_all};

use client::Client;
use client::DhtError;
pub(crate) use keys::Keys;

use super::Finder;
use crate::{
    discovery::{
        proto::dht::{Listing, MAX_IPS, Page, ReadContext, Slot, relay, slots},
        shared::DiscoveryInner,
    },
    id::{PeerAddr, PeerId},
    rt::{self, watch},
};

/// A client is kept if it is needed again within this time.
const KEEP: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// The keys that locate and seal the network's slots.
    pub(crate) keys: Keys,
    /// The keys of the other secrets that the node accepts. Their slots are read but never written.
    pub(crate) also_read: Vec<Keys>,
    /// The nodes of the DHT to start from, as `host:port`; the public ones by default.
    pub(crate) bootstrap: Option<Vec<String>>,
}

/// Looks up peers in the DHT and lists this node there, until dropped.
pub(in crate::discovery) async fn run(shared: Arc<DiscoveryInner>, finder: Finder, config: Config) {
    let mut task = Task {
        listing: Listing::new(shared.me(), shared.time()),
        client: None,
        is_hurried: false,
        addr: shared.endpoint.addr(),
        shared,
        finder,
        config,
    };
    loop {
        task.wait().await;
        // The `mainline` thread panics instead of returning errors. The next lookup then starts a
        // new client.
        let looked = AssertUnwindSafe(task.look_up()).catch_unwind().await;
        let error = match looked {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => error,
            Err(_) => DhtError::Start("it panicked".into()),
        };
        task.client = None;
        task.finder.failed(error);
        task.listing.on_failed(task.shared.time());
    }
}

struct Task {
    shared: Arc<DiscoveryInner>,
    finder: Finder,
    config: Config,
    listing: Listing,
    client: Option<Client>,
    /// Where this node can be reached.
    addr: watch::Receiver<PeerAddr>,
    /// Whether a waiting group has brought the first lookup forward.
    is_hurried: bool,
}

impl Task {
    /// Waits until the next lookup is due.
    async fn wait(&mut self) {
        let shared = self.shared.clone();
        let mut snapshots = shared.snapshots.clone();
        let mut awaited = shared.rendezvous.awaited();
        loop {
            let (now, catalog) = (shared.time(), snapshots.borrow_and_update().clone());
            let is_alone = catalog.is_empty();
            let listing = &mut self.listing;
            if !self.is_hurried && awaited.borrow_and_update().is_some() {
                self.is_hurried = true;
                listing.hurry(now);
            }
            listing.on_catalog(now, is_alone, |peer| catalog.contains(peer));
            if listing.is_due(now, is_alone) {
                return;
            }
            let due = shared.instant(listing.deadline());
            if rt::now() + KEEP < due {
                self.client = None;
            }
            tokio::select! {
                biased;
                Ok(()) = awaited.changed() => {}
                Ok(()) = self.addr.changed() => listing.on_moved(shared.time()),
                Ok(()) = snapshots.changed() => {}
                () = rt::sleep_until(due) => {}
            }
        }
    }

    /// Reads the slots, reports the listed peers, and writes if necessary.
    async fn look_up(&mut self) -> Result<(), DhtError> {
        let client = match self.client.take().filter(Client::is_young) {
            Some(client) => client,
            None => Client::start(self.config.bootstrap.as_deref()).await?,
        };
        let minute = rt::unix_millis() / 60_000;
        let pages = read(&client, &self.config.keys, minute).await?;
        for keys in &self.config.also_read {
            let pages = read(&client, keys, minute).await?.into_values();
            let records = pages.flat_map(|page| page.records.into_values());
            for record in records.filter(|record| record.is_fresh(minute)) {
                self.finder.found(record.addr);
            }
        }
        let addr = listed(&self.shared, &self.addr.borrow_and_update());
        let context = ReadContext {
            now: self.shared.time(),
            minute,
            addr: &addr,
            random: rt::random_u64(),
        };
        let catalog = self.shared.snapshots.borrow().clone();
        let is_live = |peer: &PeerId| catalog.contains(peer);
        let listing = &mut self.listing;
        let outcome = listing.on_read(context, &pages, is_live, catalog.is_empty());
        for found in outcome.found {
            self.finder.found(found);
        }
        if let Some(write) = outcome.write {
            let written = client.write(&self.config.keys, &write).await;
            let now = self.shared.time();
            self.listing.on_written(now, rt::random_u64());
            match written {
                // Other nodes are writing concurrently. The next lookup shows which version won.
                Err(error @ DhtError::NotStored(_)) => tracing::debug!(%error, "not listed yet"),
                written => written?,
            }
        } else {
            // The lookup only counts once this node is listed. If two nodes start together, one
            // must find the other.
            self.finder.looked();
        }
        self.client = Some(client);
        Ok(())
    }
}

/// Reads the slots that may hold peers at `minute`, in minutes since 1970.
///
/// # Errors
/// Fails if no slot could be read.
async fn read(client: &Client, keys: &Keys, minute: u64) -> Result<BTreeMap<Slot, Page>, DhtError> {
    let reads = slots(minute).into_iter();
    let reads = reads.map(|slot| async move { (slot, client.read(keys, slot).await) });
    let (mut pages, mut failed) = (BTreeMap::new(), None);
    for (slot, page) in join_all(reads).await {
        match page {
            Ok(page) => drop(pages.insert(slot, page)),
            Err(error) => failed = Some(error),
        }
    }
    match failed {
        Some(error) if pages.is_empty() => Err(error),
        _ => Ok(pages),
    }
}

/// Returns the most widely reachable addresses that fit a record.
fn listed(shared: &DiscoveryInner, addr: &PeerAddr) -> PeerAddr {
    PeerAddr {
        relays: relay(addr).into_iter().cloned().collect(),
        ..shared.offered(addr, MAX_IPS)
    }
}

/// Returns the records in all slots of a network, and the number of unreadable versions.
///
/// # Errors
/// Fails if the DHT does not answer.
#[cfg(feature = "cli")]
pub(crate) async fn published(config: &Config) -> Result<Page, DhtError> {
    let client = Client::start(config.bootstrap.as_deref()).await?;
    let pages = read(&client, &config.keys, rt::unix_millis() / 60_000).await?;
    let mut all = Page::default();
    for page in pages.into_values() {
        all.unreadable += page.unreadable;
        if let Some(seq) = page.seq {
            all.add(seq, Some(page.records.into_values().collect()));
        }
    }
    Ok(all)
}
