//! One lookup: reads a network's slots, reports their peers, and lists this node if necessary.
//!
//! A node without peers lists itself first, and then reads the other slots. So of two nodes that start together, one
//! finds the other. A node with peers reads its own slot last, because all slots decide whether it writes.
//!
//! In a small DHT, the requests keep to a [`Budget`], unless a group waits for the lookup.

use std::{sync::Mutex, time::Duration};

use futures::future::join;
use mosaik_base::{
    compact::VecMap,
    id::PeerAddr,
    rt::{self, join_all, lock},
};

use super::{
    super::Finder,
    client::{Client, DhtError},
    keys::Keys,
};
use crate::discovery::{
    local_entry::offered,
    proto::dht::{
        Listing, MAX_IPS, Page, ReadContext, Record, Slot,
        budget::{Budget, READ, WRITE},
        relay, slots,
    },
    shared::DiscoveryInner,
};

/// How long a hurried lookup lets the own slot go first. A DHT that takes longer is large, or far away.
const HEAD_START: Duration = Duration::from_millis(200);

#[derive(Clone, Debug)]
pub struct Config {
    /// The keys that locate and seal the network's slots.
    pub keys: Keys,
    /// The keys of the other secrets that the node accepts. Their slots are read but never written.
    pub also_read: Vec<Keys>,
    /// The nodes of the DHT to start from, as `host:port`; the public ones by default.
    pub bootstrap: Option<Vec<String>>,
}

pub(super) struct Lookup<'a> {
    pub(super) shared: &'a DiscoveryInner,
    pub(super) finder: &'a Finder,
    pub(super) config: &'a Config,
    pub(super) client: &'a Client,
    /// Where this node can be reached.
    pub(super) addr: PeerAddr,
    /// The wall clock, in minutes since 1970.
    pub(super) minute: u64,
    /// Whether a group waits for this lookup.
    pub(super) is_hurried: bool,
}

type Pages = VecMap<Slot, Page>;
type SharedBudget<'a> = Mutex<&'a mut Budget>;

impl Lookup<'_> {
    /// Returns whether the lookup is complete: it has met a peer, or has read the other slots after listing this node.
    ///
    /// # Errors
    /// Fails if the DHT does not answer.
    pub(super) async fn run(
        &self,
        listing: &mut Listing,
        budget: &mut Budget,
    ) -> Result<bool, DhtError> {
        let budget = &Mutex::new(budget);
        if !self.shared.snapshots.borrow().is_empty() {
            let pages = self.read_others(|_| true, budget).await;
            return Ok(!self.list(listing, pages, budget).await?);
        }
        let mut listed = Box::pin(self.list(listing, Pages::new(), budget));
        let first = match self.is_hurried {
            true => rt::timeout(HEAD_START, &mut listed).await.ok(),
            false => Some((&mut listed).await),
        };
        let Some(has_written) = first.transpose()? else {
            return Ok(!join(listed, self.read_others(|_| true, budget)).await.0?);
        };
        let hour = self.own_slot().hour;
        self.read_others(|slot| slot.hour == hour, budget).await;
        if self.is_hurried && self.meets_peer().await {
            return Ok(true);
        }
        self.read_others(|slot| slot.hour != hour, budget).await;
        Ok(!has_written || self.is_listed(budget).await)
    }

    /// Reads the own slot, and writes it if `pages` and that slot call for it. Returns whether there was a write.
    async fn list(
        &self,
        listing: &mut Listing,
        mut pages: Pages,
        budget: &SharedBudget<'_>,
    ) -> Result<bool, DhtError> {
        let keys = &self.config.keys;
        let own = self.own_slot();
        match self.read(keys, own, budget).await {
            Ok(page) => drop(pages.insert(own, page)),
            Err(error) if pages.is_empty() => return Err(error),
            Err(error) => tracing::debug!(%error, "failed to read this node's slot"),
        }
        let context = ReadContext {
            now: self.shared.time(),
            minute: self.minute,
            addr: &self.listed_addr(),
            random: rt::random_u64(),
        };
        let catalog = self.shared.snapshots.borrow().clone();
        let write = listing.on_read(
            context,
            &pages,
            |peer| catalog.contains(peer),
            catalog.lacks_participants(),
        );
        let Some(write) = write else {
            return Ok(false);
        };
        self.spend(WRITE, budget).await;
        let written = self.client.write(keys, &write).await;
        listing.on_written(self.shared.time(), rt::random_u64());
        match written {
            // Other nodes are writing concurrently. The next lookup shows which version won.
            Err(error @ DhtError::NotStored(_)) => tracing::debug!(%error, "not listed yet"),
            written => written?,
        }
        Ok(true)
    }

    /// Whether the catalog lists a peer soon. That peer knows the others, so further requests are needless.
    async fn meets_peer(&self) -> bool {
        let mut catalogs = self.shared.snapshots.clone();
        let met = catalogs.wait_for(|catalog| !catalog.lacks_participants());
        matches!(rt::timeout(HEAD_START, met).await, Ok(Ok(_)))
    }

    /// Whether the own slot has this node. Also reports a peer that has written to that slot at the same time.
    async fn is_listed(&self, budget: &SharedBudget<'_>) -> bool {
        let page = self.read(&self.config.keys, self.own_slot(), budget).await;
        page.is_ok_and(|page| page.records.contains_key(&self.shared.me()))
    }

    /// Reads the selected slots but the own one, those of this hour first. Returns the pages of the node's own secret.
    async fn read_others(
        &self,
        selects: impl Fn(&Slot) -> bool,
        budget: &SharedBudget<'_>,
    ) -> Pages {
        let own = self.own_slot();
        let Config {
            keys, also_read, ..
        } = self.config;
        let slots: Vec<_> = slots(self.minute).into_iter().filter(selects).collect();
        let mut wanted: Vec<_> = slots
            .iter()
            .filter(|slot| **slot != own)
            .map(|slot| (*slot, None))
            .collect();
        for other in also_read {
            wanted.extend(slots.iter().map(|slot| (*slot, Some(other))));
        }
        wanted.sort_by_cached_key(|(slot, _)| (slot.hour != own.hour, rt::random_u64()));
        // The lock is fair, so the requests start in this order.
        let turn = tokio::sync::Mutex::new(());
        let reads = wanted.into_iter().map(async |(slot, other)| {
            let turn = turn.lock().await;
            self.spend(READ, budget).await;
            drop(turn);
            let page = self
                .client
                .read(other.unwrap_or(keys), slot, |record| self.report(record))
                .await;
            let page = page.inspect_err(|error| tracing::debug!(%error, "failed to read a slot"));
            Some((slot, page.ok().filter(|_| other.is_none())?))
        });
        join_all(reads).await.into_iter().flatten().collect()
    }

    async fn read(
        &self,
        keys: &Keys,
        slot: Slot,
        budget: &SharedBudget<'_>,
    ) -> Result<Page, DhtError> {
        self.spend(READ, budget).await;
        self.client
            .read(keys, slot, |record| self.report(record))
            .await
    }

    /// Waits until the packets fit the budget, if the budget applies.
    async fn spend(&self, packets: usize, budget: &SharedBudget<'_>) {
        if !self.is_hurried && self.client.needs_budget().await {
            let due = lock(budget).due(packets, rt::random_u64());
            rt::sleep_until(self.shared.instant(due)).await;
        }
        lock(budget).on_sent(packets, self.shared.time());
    }

    fn report(&self, record: &Record) {
        if record.is_of_other(&self.shared.me(), self.minute) {
            self.finder.found(record.addr.clone());
        }
    }

    fn own_slot(&self) -> Slot {
        Slot::of(&self.shared.me(), self.minute)
    }

    /// The addresses that fit a record: the external ones, the one that reaches the DHT, and the most widely reachable.
    fn listed_addr(&self) -> PeerAddr {
        let mut preferred = self.shared.endpoint.external();
        let routed = self
            .addr
            .ips
            .iter()
            .find(|socket| Some(socket.ip()) == self.client.local_ip);
        preferred.extend(routed.filter(|_| preferred.len() < MAX_IPS));
        PeerAddr {
            peer: self.addr.peer,
            ips: offered(&self.addr.ips, &preferred, MAX_IPS),
            relays: relay(&self.addr).into_iter().cloned().collect(),
        }
    }
}

/// Returns the records in all slots of a network, and the number of unreadable versions.
///
/// # Errors
/// Fails if the DHT does not answer.
pub async fn published(config: &Config) -> Result<Page, DhtError> {
    let client = Client::start(config.bootstrap.as_deref()).await?;
    let slots = slots(rt::unix_millis() / 60_000).into_iter();
    let pages = join_all(slots.map(|slot| client.read(&config.keys, slot, |_| {}))).await;
    if pages.iter().all(Result::is_err) {
        return Err(DhtError::Silent);
    }
    let mut all = Page::default();
    for page in pages.into_iter().flatten() {
        all.unreadable += page.unreadable;
        if let Some(seq) = page.seq {
            all.add(seq, Some(page.records.into_values().collect()));
        }
    }
    Ok(all)
}
