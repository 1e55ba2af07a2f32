//! Nodes that run the builds, and the record of all that they have acknowledged.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::join_all;
use mosaik::{
    GroupError, Network,
    groups::Exporting,
    insight::Severity,
    sim::{Host, World},
};
use mosaik_tests::{Observed, Wait, build_on};

use super::builds::{Bank, Build, Member};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Orderly,
    Kill,
    PowerCut,
}

type Node = (Network, Arc<dyn Member>);

pub(super) struct Office {
    pub(super) world: World,
    pub(super) bank: Bank,
    /// The build with which each host starts next.
    builds: Mutex<BTreeMap<usize, Build>>,
    nodes: Mutex<BTreeMap<usize, Node>>,
    invoices: AtomicU64,
    /// The acknowledged result of each invoice, or `None` for a panic.
    results: Mutex<BTreeMap<u64, Option<u64>>>,
}

impl Office {
    /// Starts a build on the first three hosts.
    pub(super) async fn open(world: &World, build: Build) -> Arc<Self> {
        let office = Arc::new(Self {
            world: world.clone(),
            bank: Bank::default(),
            builds: Mutex::default(),
            nodes: Mutex::default(),
            invoices: AtomicU64::default(),
            results: Mutex::default(),
        });
        join_all((0..3).map(|at| office.add(at, build))).await;
        office
    }

    /// Starts a build on a host that has had no node.
    pub(super) async fn add(self: &Arc<Self>, at: usize, build: Build) {
        self.builds.lock().unwrap().insert(at, build);
        let office = self.clone();
        self.host(at)
            .start(move |host| office.clone().program(host, at));
        self.until_online(at).await;
    }

    async fn program(self: Arc<Self>, host: Host, at: usize) {
        self.nodes.lock().unwrap().remove(&at);
        let network = loop {
            let builder = host.builder("replay", &self.world.hosts());
            // The disk may fail at the start.
            match builder
                .data_dir("data")
                .resource(self.bank.clone())
                .build()
                .await
            {
                Ok(network) => break network,
                Err(_) => self.world.sleep(Duration::from_secs(1)).await,
            }
        };
        let member = self.builds.lock().unwrap()[&at](&network);
        self.nodes.lock().unwrap().insert(at, (network, member));
    }

    pub(super) fn host(&self, at: usize) -> Host {
        self.world.hosts()[at].clone()
    }

    pub(super) fn node(&self, at: usize) -> Option<Node> {
        let node = self.nodes.lock().unwrap().get(&at).cloned();
        node.filter(|_| self.host(at).is_up())
    }

    fn running(&self) -> Vec<Node> {
        let hosts = 0..self.world.hosts().len();
        hosts.filter_map(|at| self.node(at)).collect()
    }

    pub(super) fn leader(&self) -> Option<usize> {
        (0..3).find(|at| self.node(*at).is_some_and(|(_, it)| it.is_leader()))
    }

    pub(super) async fn give_lead(&self, to: usize) {
        let (_, leader) = self.node(self.leader().unwrap()).unwrap();
        leader.hand_over(self.host(to).peer()).await;
    }

    pub(super) async fn repair_from(&self, at: usize) {
        let (network, _) = self.node(at).unwrap();
        let repaired = network
            .groups()
            .repair("invoices", self.host(at).peer(), None);
        assert_eq!(
            Box::pin(repaired).await.unwrap().len(),
            self.running().len() - 1
        );
    }

    /// Waits until each member counts towards a majority again, after any repair.
    pub(super) async fn until_confirmed(&self) {
        let (network, _) = self.node(0).unwrap();
        let is_confirmed = async || {
            let verified = Box::pin(network.groups().verify("invoices", None)).await;
            verified.is_ok_and(|it| it.is_equal() && it.unconfirmed.is_empty())
        };
        self.until_async("confirmed members", is_confirmed).await;
    }

    /// Exports the state of a host through the first host.
    pub(super) async fn export(&self, at: usize) -> Exporting {
        let (network, _) = self.node(0).unwrap();
        let export = network
            .groups()
            .export("invoices", Some(self.host(at).peer()), None);
        Box::pin(export).await.unwrap()
    }

    pub(super) async fn stop(&self, at: usize, stop: Stop) {
        let host = self.host(at);
        if let Some((network, _)) = self.node(at).filter(|_| stop == Stop::Orderly) {
            // A fault may crash the host first.
            host.run(async move { network.shutdown().await }).await.ok();
        }
        match stop {
            Stop::Orderly | Stop::Kill => host.kill().await,
            Stop::PowerCut => host.crash().await,
        }
        self.nodes.lock().unwrap().remove(&at);
    }

    pub(super) async fn start(&self, at: usize, build: Build) {
        self.launch(at, build).await;
        self.until_online(at).await;
    }

    /// Like `start`, without waiting for the member.
    pub(super) async fn launch(&self, at: usize, build: Build) {
        self.builds.lock().unwrap().insert(at, build);
        self.host(at).restart().await;
    }

    /// Stops all of these hosts, and then starts a build on them.
    pub(super) async fn deploy(&self, hosts: &[usize], stop: Stop, build: Build) {
        join_all(hosts.iter().map(|at| self.stop(*at, stop))).await;
        join_all(hosts.iter().map(|at| self.start(*at, build))).await;
    }

    async fn until_online(&self, at: usize) {
        let is_online = || self.node(at).is_some_and(|(_, it)| it.is_online());
        self.until("an online member", is_online).await;
    }

    /// Settles a new invoice through a host. Returns whether that has succeeded, or `None` without an answer.
    pub(super) async fn settle(&self, at: usize, parts: u64) -> Option<bool> {
        let (_, member) = self.node(at)?;
        let invoice = self.invoices.fetch_add(1, Relaxed);
        let settled = async move { member.settle(invoice, parts).await };
        let result = match self.host(at).run(settled).await.ok()? {
            Ok(sum) => Some(sum),
            Err(GroupError::Panicked { .. }) => None,
            Err(_) => return None,
        };
        self.results.lock().unwrap().insert(invoice, result);
        Some(result.is_some())
    }

    /// Settles three sound invoices, and waits until all invoices are paid.
    pub(super) async fn work(&self, at: usize) {
        for _ in 0..3 {
            assert_eq!(self.settle(at, 1).await, Some(true), "{}", self.explain());
        }
        let has_paid = |(_, member): &Node| !member.is_loaded() || member.books().1 == 0;
        let is_paid = || self.running().iter().all(has_paid);
        self.until("paid invoices", is_paid).await;
    }

    /// Forgets the result of the last invoice, which an operator gives up.
    pub(super) fn give_up_last(&self) {
        let (invoice, _) = self.results.lock().unwrap().pop_last().unwrap();
        self.bank.0.lock().unwrap().remove(&invoice);
    }

    /// Lets a timer panic.
    pub(super) async fn fail_timer(&self, at: usize) {
        let (network, member) = self.node(at).unwrap();
        let invoice = self.invoices.fetch_add(1, Relaxed);
        member.settle_later(invoice).await.unwrap();
        let has_panicked = || format!("{:?}", network.health()).contains("have panicked");
        self.until("a timer's panic", has_panicked).await;
        self.results.lock().unwrap().insert(invoice, None);
    }

    pub(super) fn faults(&self, at: usize) -> Vec<String> {
        let problems = self.node(at).unwrap().0.health().problems.into_iter();
        let faults = problems.filter(|it| it.severity == Severity::Fault);
        faults.map(|it| it.cause).collect()
    }

    /// The names of a host's snapshots.
    pub(super) fn snapshots(&self, at: usize) -> Vec<std::path::PathBuf> {
        let mut files = self.host(at).disk().files();
        files.retain(|file| file.extension().is_some_and(|it| it == "snapshot"));
        files
    }

    pub(super) fn check_keys(&self) {
        for (invoice, keys) in &*self.bank.0.lock().unwrap() {
            assert_eq!(keys.len(), 1, "the keys of invoice {invoice}");
        }
    }

    /// Checks that all replicas have the acknowledged results, and that exactly their invoices were paid, under one key each.
    pub(super) async fn check(&self) {
        let books = || Vec::from_iter(self.running().iter().map(|(_, it)| it.books()));
        let is_calm = || {
            if !self.running().iter().all(|(_, member)| member.is_online()) {
                return false;
            }
            let mut all = books();
            all.dedup();
            matches!(all[..], [(_, 0)])
        };
        self.until("equal replicas without a backlog", is_calm)
            .await;
        let (applied, _) = books().remove(0);
        for (invoice, result) in &*self.results.lock().unwrap() {
            assert_eq!(applied.get(invoice), result.as_ref(), "invoice {invoice}");
        }
        self.check_keys();
        assert!(self.bank.0.lock().unwrap().keys().eq(applied.keys()));
    }

    /// Checks that a new member, a new observer and a new client read the books of the host `at`, whose build they run.
    pub(super) async fn check_newcomers(&self, at: usize) {
        let (_, member) = self.node(at).unwrap();
        let mut nodes = Vec::new();
        for name in ["new member", "new observer", "new client"] {
            let host = self.world.host(name);
            let builder = host.builder("replay", &[self.host(at)]).data_dir("data");
            nodes.push(build_on(&host, builder.resource(self.bank.clone())).await);
        }
        for books in member.read_on(&nodes).await.unwrap() {
            assert_eq!(books, member.books());
        }
    }

    /// Like `check`, and no member has had an alarm.
    pub(super) async fn check_healthy(&self) {
        self.check().await;
        let hosts = 0..self.world.hosts().len();
        for at in hosts.filter(|at| self.node(*at).is_some()) {
            assert_eq!(self.faults(at), [""; 0]);
        }
    }
}

impl Observed for Office {
    fn wait(&self) -> Wait {
        Wait::secs(120).backing_off()
    }

    fn explain(&self) -> String {
        let nodes = self.running().into_iter();
        nodes.map(|(it, _)| it.explain().to_string()).collect()
    }
}
