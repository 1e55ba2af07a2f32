//! The Mainline DHT as a source of peers.
//!
//! `proto::dht` schedules the reads and writes. [`keys`] locates and seals the slots, and
//! [`client`] queries the DHT. [`lookup`] orders the requests of one lookup, and [`run`] is the task that repeats it.

mod client;
mod keys;
mod lookup;

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::FutureExt as _;
use mosaik_base::{
    id::PeerAddr,
    rt::{self, watch},
};

use client::{Client, DhtError};
pub use keys::Keys;
pub use lookup::Config;
use lookup::Lookup;
pub use lookup::published;

use super::{Finder, finder::FIRST_LOOKUP};
use crate::discovery::{
    proto::dht::{
        Listing,
        budget::{self, Budget},
    },
    shared::DiscoveryInner,
};

/// A client is kept if it is needed again within this time.
const KEEP: Duration = Duration::from_secs(10);

/// Looks up peers in the DHT and lists this node there, until dropped.
pub(in crate::discovery) async fn run(shared: Arc<DiscoveryInner>, finder: Finder, config: Config) {
    let mut task = Task {
        listing: Listing::new(shared.me(), shared.time()),
        client: None,
        known_nodes: Vec::new(),
        budget: Budget::default(),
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
        task.known_nodes.clear();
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
    /// Nodes of the last client's routing table. They spare the DHT's bootstrap nodes.
    known_nodes: Vec<String>,
    budget: Budget,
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
            let now = shared.time();
            let catalog = snapshots.borrow_and_update().clone();
            let is_alone = catalog.lacks_participants();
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

    /// Runs one lookup. A group that begins to wait ends a slow lookup, so that a hurried one can follow.
    async fn look_up(&mut self) -> Result<(), DhtError> {
        let client = match self.client.take().filter(Client::is_young) {
            Some(client) => client,
            None => self.start_client().await?,
        };
        let is_first = !self.finder.has_looked();
        let may_hurry = !self.is_hurried && is_first;
        let mut awaited = self.shared.rendezvous.awaited();
        let is_awaited = awaited
            .borrow()
            .is_some_and(|since| since.elapsed() < FIRST_LOOKUP);
        let lookup = Lookup {
            shared: &self.shared,
            finder: &self.finder,
            config: &self.config,
            client: &client,
            addr: self.addr.borrow_and_update().clone(),
            minute: rt::unix_millis() / 60_000,
            is_hurried: is_awaited && is_first,
        };
        let is_complete = tokio::select! {
            biased;
            is_complete = lookup.run(&mut self.listing, &mut self.budget) => is_complete?,
            true = awaited.wait_for(Option::is_some).map(|waited| waited.is_ok()), if may_hurry => false,
        };
        if is_complete {
            self.finder.looked();
        }
        self.known_nodes = client.known_nodes().await;
        self.client = Some(client);
        Ok(())
    }

    async fn start_client(&mut self) -> Result<Client, DhtError> {
        let known = Some(self.known_nodes.as_slice()).filter(|nodes| !nodes.is_empty());
        let client = Client::start(known.or(self.config.bootstrap.as_deref())).await?;
        self.budget.on_sent(budget::READ, self.shared.time());
        Ok(client)
    }
}
