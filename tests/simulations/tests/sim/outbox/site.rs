//! A group on hosts of its own, and the steps of its operator.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use mosaik::{
    Builder, Group, Network,
    groups::{Application, DeclaredGroup, Export, Upgrade, UpgradeError},
    insight::{self, OutboxFlow, Severity},
    outbox::operator::Operator,
    sim::{Host, World},
};
use mosaik_tests::build_on;

pub(crate) use crate::waits::{SIMULATION, WAIT, require};

#[track_caller]
pub(crate) fn check_words(text: impl ToString, words: &str) {
    let text = text.to_string();
    assert!(text.contains(words), "no `{words}` in: {text}");
}

/// Starts a node without groups.
pub(crate) async fn desk(world: &World) -> Network {
    let host = world.host("desk");
    let builder = host.builder("outboxes", &world.hosts());
    build_on(&host, builder).await
}

pub(crate) async fn export(node: &Network, group: &str) -> anyhow::Result<Export> {
    let exporting = node.groups().export(group, None, None).await?;
    anyhow::ensure!(exporting.is_current(), "no quorum confirms the state");
    Ok(exporting.collect().await?)
}

pub(crate) async fn import(node: &Network, export: &Export, replace: bool) -> anyhow::Result<()> {
    let mut importing = node
        .groups()
        .import(export.clone(), None, None, replace)
        .await?;
    while importing.next().await?.is_some() {}
    Ok(())
}

pub(crate) fn faults(node: &Network) -> Vec<String> {
    let problems = node.health().problems.into_iter();
    problems
        .filter(|it| it.severity == Severity::Fault)
        .map(|it| it.cause)
        .collect()
}

/// A node's place in a group.
#[derive(Clone)]
pub(crate) struct Seat {
    pub(crate) network: Network,
    pub(crate) group: &'static str,
    pub(crate) founders: usize,
}

impl Seat {
    pub(crate) fn join<M: Application + DeclaredGroup>(&self) -> Group<M> {
        let builder = self.network.groups().declared().named(self.group);
        builder.founders(self.founders).join()
    }

    pub(crate) fn status(&self) -> insight::Group {
        let mut groups = self.network.status().groups.into_iter();
        groups
            .find(|it| it.name == self.group && it.role != insight::Role::Client)
            .unwrap_or_default()
    }
}

pub(crate) type Program<H> = fn(&Seat) -> H;

#[derive(Clone)]
pub(crate) struct Node<H> {
    pub(crate) host: Host,
    pub(crate) seat: Seat,
    pub(crate) handle: H,
}

/// The hosts on which [`Hosted::found`] starts a group's members.
pub(crate) fn member_hosts(world: &World, group: &str, members: usize) -> Vec<Host> {
    (0..members)
        .map(|n| world.host(&format!("{group}{n}")))
        .collect()
}

pub(crate) struct Hosted<H> {
    pub(crate) world: World,
    pub(crate) hosts: Vec<Host>,
    group: &'static str,
    pub(crate) configure: Box<dyn Fn(Builder) -> Builder>,
    nodes: RefCell<BTreeMap<String, Node<H>>>,
}

impl<H: Clone + Send + 'static> Hosted<H> {
    pub(crate) async fn found(
        world: &World,
        group: &'static str,
        members: usize,
        program: Program<H>,
        configure: impl Fn(Builder) -> Builder + 'static,
    ) -> Self {
        let site = Self {
            world: world.clone(),
            hosts: member_hosts(world, group, members),
            group,
            configure: Box::new(configure),
            nodes: RefCell::default(),
        };
        site.start(program).await;
        site
    }

    /// Starts the hosts that are down, and waits until all members are online.
    pub(crate) async fn start(&self, program: Program<H>) {
        for host in self.hosts.iter().filter(|host| !host.is_up()) {
            self.launch(host, program).await;
        }
        self.until_online().await;
    }

    /// Starts a program on any host that is down, without waiting for its member.
    pub(crate) async fn launch(&self, host: &Host, program: Program<H>) {
        let group = self.group;
        let founders = self.hosts.len();
        let builder = (self.configure)(host.builder("outboxes", &self.world.hosts()));
        let started = host.run(Box::pin(async move {
            let network = builder.build().await.unwrap();
            let seat = Seat {
                network,
                group,
                founders,
            };
            (program(&seat), seat)
        }));
        let (handle, seat) = started.await.unwrap();
        let node = Node {
            host: host.clone(),
            seat,
            handle,
        };
        self.nodes.borrow_mut().insert(host.name().into(), node);
    }

    pub(crate) async fn until_online(&self) {
        for node in self.running() {
            self.until_ok("an online member", || {
                require(node.seat.status().is_online, &node.host)
            })
            .await;
        }
    }

    /// Shuts one node down, so that its peers learn of its absence at once.
    pub(crate) async fn stop(&self, host: &Host) {
        let network = self.node(host).seat.network;
        host.run(async move { network.shutdown().await })
            .await
            .unwrap();
        host.crash().await;
    }

    /// Shuts one node down, and starts a program on its data.
    pub(crate) async fn replace(&self, host: &Host, program: Program<H>) {
        self.stop(host).await;
        self.start(program).await;
    }

    pub(crate) async fn deploy(&self, program: Program<H>) {
        for host in &self.hosts {
            self.replace(host, program).await;
        }
    }

    pub(crate) async fn switch(&self) -> Result<u32, UpgradeError> {
        let network = self.network().await;
        network
            .groups()
            .upgrade(self.group, Upgrade::Now, None)
            .await
    }

    pub(crate) async fn crash(&self) {
        for host in &self.hosts {
            host.crash().await;
        }
    }

    /// Loses all data, and founds the group again.
    pub(crate) async fn begin_empty(&self, program: Program<H>) {
        self.crash().await;
        self.hosts.iter().for_each(|it| it.disk().wipe());
        self.start(program).await;
    }

    pub(crate) async fn export(&self) -> Export {
        export(&self.network().await, self.group).await.unwrap()
    }

    pub(crate) async fn import(&self, export: &Export, replace: bool) {
        import(&self.network().await, export, replace)
            .await
            .unwrap();
    }

    /// The node that has started last on this host.
    pub(crate) fn node(&self, host: &Host) -> Node<H> {
        self.nodes.borrow()[host.name()].clone()
    }

    pub(crate) fn running(&self) -> Vec<Node<H>> {
        let nodes = self.nodes.borrow();
        nodes
            .values()
            .filter(|it| it.host.is_up())
            .cloned()
            .collect()
    }

    fn find_leader(&self) -> Result<Node<H>, String> {
        let all = self.running().into_iter().map(|it| (it.seat.status(), it));
        let leaders =
            all.filter(|(status, it)| status.is_online && status.leader == Some(it.host.peer()));
        Ok(leaders
            .max_by_key(|(status, _)| status.term)
            .ok_or("no leader")?
            .1)
    }

    pub(crate) async fn leader(&self) -> Node<H> {
        self.until_ok("a leader", || self.find_leader()).await
    }

    pub(crate) async fn handle(&self) -> H {
        self.leader().await.handle
    }

    pub(crate) async fn network(&self) -> Network {
        self.leader().await.seat.network
    }

    pub(crate) async fn status(&self) -> insight::Group {
        self.leader().await.seat.status()
    }

    pub(crate) async fn operator(&self) -> Operator {
        Operator::new(self.network().await.groups())
    }

    /// Lets time pass, in which something must not happen.
    pub(crate) async fn pass(&self, seconds: u64) {
        self.world.sleep(Duration::from_secs(seconds)).await;
    }

    /// Polls `check`, whose error describes the present state.
    pub(crate) async fn until_ok<T>(&self, what: &str, check: impl Fn() -> Result<T, String>) -> T {
        WAIT.find(what, || check().map_err(|state| self.with_faults(&state)))
            .await
    }

    fn with_faults(&self, state: &str) -> String {
        let faults = Vec::from_iter(self.running().iter().map(|it| faults(&it.seat.network)));
        format!("{state} in `{}`, with the faults {faults:?}", self.group)
    }

    /// Waits for a fault with these words on the leader, and returns its cause.
    pub(crate) async fn until_fault(&self, words: &str) -> String {
        self.until_ok(words, || {
            let mut all = faults(&self.find_leader()?.seat.network).into_iter();
            Ok(all.find(|it| it.contains(words)).ok_or("no such fault")?)
        })
        .await
    }

    pub(crate) async fn until_healthy(&self) {
        self.until_ok("no fault", || {
            require(faults(&self.find_leader()?.seat.network).is_empty(), "some")
        })
        .await;
    }

    pub(crate) async fn until_flow(&self, flow: OutboxFlow) {
        self.until_ok(&format!("{flow:?}"), || {
            let outboxes = self.find_leader()?.seat.status().outboxes;
            require(outboxes.iter().any(|it| it.flow == flow), outboxes)
        })
        .await;
    }
}
