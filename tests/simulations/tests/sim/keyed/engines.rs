//! The hosts of a keyed group, and a desk that only calls.

use std::{any::Any, cell::RefCell, collections::BTreeMap, fmt::Debug, time::Duration};

use futures::future::join_all;
use mosaik::{
    Builder, Network, PeerId,
    groups::Export,
    insight::{self, Role},
    keyed::{KeyInfo, KeyPhase, Keyed},
    sim::{Host, World},
};
use mosaik_tests::Wait;

use crate::outbox::site::{faults, require};

pub(super) const DIRECTORY: &str = "keys:market";
pub(super) const EVICT_AFTER: Duration = Duration::from_secs(10);

#[mosaik::group(name = "keyed market", per = u32, founders = 3)]
#[derive(Debug, Default)]
pub(super) struct Market {
    pub(super) orders: Vec<u64>,
}

#[mosaik::group]
impl Market {
    /// Returns the order's position.
    #[command]
    pub(super) fn submit(&mut self, order: u64) -> usize {
        self.orders.push(order);
        self.orders.len() - 1
    }

    #[query]
    pub(super) fn orders(&self) -> Vec<u64> {
        self.orders.clone()
    }
}

pub(super) fn markets(node: &Network) -> Keyed<Market> {
    Market::group_builder(node)
        .named("market")
        .evict_after(EVICT_AFTER)
        .keyed()
}

pub(super) type Program = fn(&Network) -> Box<dyn Any + Send>;

pub(super) const ENGINE: Program = |node| {
    Box::new(
        Market::group_builder(node)
            .named("market")
            .evict_after(EVICT_AFTER)
            .host_keys(),
    )
};

pub(super) fn builder(world: &World, host: &Host) -> Builder {
    host.builder("keyed", &world.hosts()).data_dir("/data")
}

/// The status of a node's member of a group.
pub(super) fn member(node: &Network, group: &str) -> Option<insight::Group> {
    let mut groups = node.status().groups.into_iter();
    groups.find(|it| it.name == group && it.role != Role::Client)
}

/// Whether exactly the listed hosts hold a key, and are its three voters.
pub(super) fn is_settled(info: &KeyInfo, nodes: &[Network]) -> Result<(), String> {
    is_settled_in("market", info, nodes)
}

pub(super) fn is_settled_in(family: &str, info: &KeyInfo, nodes: &[Network]) -> Result<(), String> {
    require(
        info.phase == KeyPhase::Founded && info.hosts.len() == 3 && info.leaving.is_empty(),
        info,
    )?;
    let mut holders = 0;
    for node in nodes {
        if let Some(it) = member(node, &format!("{family}/{}", info.key)) {
            let peer = node.local().id();
            let voters = it
                .voters
                .iter()
                .filter(|it| it.missing.is_none() && info.hosts.contains(&it.peer));
            let fits = it.is_online
                && it.role != Role::Learner
                && voters.count() == 3
                && info.hosts.contains(&peer);
            require(fits, (info, peer, it.role, it.waits, it.voters))?;
            holders += 1;
        }
    }
    require(holders == 3, (info, holders))
}

/// A node with its handles.
type Running = (Network, Box<dyn Any + Send>);

pub(super) struct Engines {
    pub(super) world: World,
    pub(super) desk: Network,
    /// The desk's handle.
    pub(super) markets: Keyed<Market>,
    nodes: RefCell<BTreeMap<PeerId, Running>>,
}

impl Engines {
    pub(super) async fn none(world: &World) -> Self {
        let host = world.host("desk");
        let desk = host
            .run(host.builder("keyed", &world.hosts()).build())
            .await
            .unwrap()
            .unwrap();
        Self {
            world: world.clone(),
            markets: markets(&desk),
            desk,
            nodes: RefCell::default(),
        }
    }

    /// Starts the hosts `n1`, `n2` and so on, and opens the keys.
    pub(super) async fn found(world: &World, hosts: usize, keys: &[u32]) -> Self {
        let (hosts, this) = (world.make_hosts(hosts), Self::none(world).await);
        this.start(&hosts).await;
        this.until_directory().await;
        for key in keys {
            this.open(*key).await;
        }
        this
    }

    pub(super) async fn start(&self, hosts: &[Host]) {
        join_all(
            hosts
                .iter()
                .map(|it| self.run(it, builder(&self.world, it), ENGINE)),
        )
        .await;
    }

    pub(super) async fn run(&self, host: &Host, builder: Builder, program: Program) {
        let node = host.run(Box::pin(async move {
            let node = builder.build().await.unwrap();
            (node.clone(), program(&node))
        }));
        let node = node.await.unwrap();
        self.nodes.borrow_mut().insert(host.peer(), node);
    }

    pub(super) async fn crash(&self, hosts: &[Host]) {
        for host in hosts {
            host.crash().await;
            self.nodes.borrow_mut().remove(&host.peer());
        }
    }

    /// Cuts the hosts off from all other hosts and from the desk.
    pub(super) fn isolate(&self, hosts: &[Host]) {
        let mut others = self.world.hosts();
        others.retain(|it| !is_among(it, hosts));
        self.world.partition(hosts, &others);
    }

    pub(super) fn node(&self, host: &Host) -> Network {
        self.nodes.borrow()[&host.peer()].0.clone()
    }

    pub(super) fn nodes(&self) -> Vec<Network> {
        self.nodes
            .borrow()
            .values()
            .map(|it| it.0.clone())
            .collect()
    }

    /// The running hosts with a member of the key, and the running hosts without one.
    pub(super) fn split(&self, key: u32) -> (Vec<Host>, Vec<Host>) {
        let running = self
            .world
            .hosts()
            .into_iter()
            .filter(|it| self.nodes.borrow().contains_key(&it.peer()));
        running.partition(|it| member(&self.node(it), &format!("market/{key}")).is_some())
    }

    /// Creates a key with one order, which is the key's number.
    pub(super) async fn open(&self, key: u32) {
        self.markets.create(key).await.unwrap();
        assert_eq!(self.markets.get(key).submit(key.into()).await.unwrap(), 0);
    }

    /// Waits until the key has settled, checks its orders, and returns its hosts.
    pub(super) async fn check(&self, key: u32, orders: &[u64]) -> Vec<Host> {
        self.until_ok("a settled key", async || {
            is_settled(&self.info(key).await?, &self.nodes())
        })
        .await;
        assert_eq!(self.markets.get(key).orders().await.unwrap(), orders);
        self.split(key).0
    }

    /// Checks that one of `hosts` knows that `old` no longer votes for the key.
    #[track_caller]
    pub(super) fn check_removed(&self, key: u32, old: PeerId, hosts: &[Host]) {
        let has_removed = |host| {
            let member = member(&self.node(host), &format!("market/{key}")).unwrap();
            member.voters.iter().all(|it| it.peer != old)
        };
        assert!(hosts.iter().any(has_removed), "the old host still votes");
    }

    pub(super) async fn info(&self, key: u32) -> Result<KeyInfo, String> {
        let all = self
            .markets
            .operator()
            .list()
            .await
            .map_err(|it| it.to_string())?;
        Ok(all
            .into_iter()
            .find(|it| it.key == key.to_string())
            .ok_or("no such key")?)
    }

    /// Repeats a step until it succeeds.
    pub(super) async fn until_ok<T, E: Debug>(
        &self,
        what: &str,
        step: impl AsyncFn() -> Result<T, E>,
    ) -> T {
        let describe = |error| format!("{error:?}, with the faults {:?}", self.faults());
        let wait = Wait::secs(120).every_millis(1).backing_off();
        wait.retry(what, async || step().await.map_err(describe))
            .await
    }

    pub(super) async fn until_directory(&self) {
        self.until_voters(DIRECTORY).await;
    }

    pub(super) async fn until_voters(&self, directory: &str) {
        let nodes = self.nodes();
        let voters = if nodes.len() < 5 { 3 } else { 5 };
        for node in &nodes {
            self.until_ok("the directory", async || {
                let it = member(node, directory).unwrap_or_default();
                require(
                    it.is_online && (it.voters.len() == voters || it.role == Role::Observer),
                    (it.waits, it.voters),
                )
            })
            .await;
        }
    }

    /// Waits until a host has no record of a key.
    pub(super) async fn until_erased(&self, host: &Host) {
        self.until_ok("no record", async || require(!has_record(host), host))
            .await;
    }

    pub(super) fn faults(&self) -> Vec<String> {
        self.nodes().iter().flat_map(faults).collect()
    }

    pub(super) async fn until_fault(&self, words: &str) {
        self.until_ok(words, async || {
            require(self.faults().iter().any(|it| it.contains(words)), "none")
        })
        .await;
    }

    pub(super) async fn until_healthy(&self) {
        self.until_ok("no fault", async || {
            require(self.faults().is_empty(), "some")
        })
        .await;
    }
}

pub(super) fn is_among(host: &Host, hosts: &[Host]) -> bool {
    hosts.iter().any(|it| it.peer() == host.peer())
}

/// The orders in each export on a host's disk.
pub(super) fn exports(host: &Host) -> Vec<Vec<u64>> {
    let disk = host.disk();
    let exports = disk
        .files()
        .into_iter()
        .filter_map(|it| Export::read(&*disk.read(it)?).ok());
    exports
        .filter(|it| it.header.group != DIRECTORY)
        .map(|it| it.decode::<Market>().unwrap().orders)
        .collect()
}

/// Whether a host's disk has the record of any key. A host removes a record after the key's log.
pub(super) fn has_record(host: &Host) -> bool {
    host.disk()
        .files()
        .iter()
        .any(|it| it.starts_with("/data/keyed"))
}
