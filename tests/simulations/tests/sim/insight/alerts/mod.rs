//! No probe, status or alert is green while an operator has to act, and none is red while nobody has to.

mod accidents;
mod keyed;
mod rules;
mod statuses;
mod update;

use std::{any::Any, collections::BTreeMap, time::Duration};

use mosaik::{
    Group, Network,
    groups::StateMachine,
    insight::Survey,
    sim::{Host, World},
};
use mosaik_tests::{Observed, Simulation, Wait, build_on, machines::Counter, within};

use crate::groups::differences::Ledger;

const SECOND: Duration = Duration::from_secs(1);

/// Durable nodes, all of which are founders.
struct Founders {
    world: World,
    hosts: Vec<Host>,
    nodes: BTreeMap<usize, Network>,
    /// The handles that must outlive a step of a scenario.
    kept: Vec<Box<dyn Any>>,
}

fn with_founders<T>(count: usize, test: impl AsyncFnOnce(&mut Founders) -> T) -> T {
    Simulation::lasting(7200).run(async |world| {
        let mut site = Founders {
            world: world.clone(),
            hosts: world.make_hosts(count),
            nodes: BTreeMap::new(),
            kept: Vec::new(),
        };
        test(&mut site).await
    })
}

impl Observed for Founders {
    fn wait(&self) -> Wait {
        Wait::secs(90).every_millis(100)
    }

    fn explain(&self) -> String {
        self.healths()
    }
}

impl Founders {
    /// Starts a node, after killing any earlier process on its host.
    async fn start(&mut self, at: usize) -> Network {
        let host = &self.hosts[at];
        host.kill().await;
        let builder = host.builder("alerts", &self.hosts).name(host.name());
        let builder = builder.data_dir("data").founders(self.hosts.len());
        let node = build_on(host, builder).await;
        self.nodes.insert(at, node.clone());
        node
    }

    async fn member<M: StateMachine>(&mut self, at: usize) -> Group<M> {
        let group = self.start(at).await.groups().join::<M>("sums");
        self.kept.push(Box::new(group.clone()));
        group
    }

    async fn found<M: StateMachine>(&mut self) -> Vec<Group<M>> {
        let mut groups = Vec::new();
        for at in 0..self.hosts.len() {
            groups.push(self.member(at).await);
        }
        self.until_sound().await;
        groups
    }

    async fn counters(&mut self) -> Vec<Group<Counter>> {
        let groups = self.found::<Counter>().await;
        within(groups[0].execute(1)).await.unwrap();
        groups
    }

    /// Kills all members after a command, and starts them with a build in which that command has another effect.
    async fn restart_with_edit(&mut self) -> Group<Ledger<1>> {
        let groups = self.found::<Ledger<0>>().await;
        within(groups[0].execute(10)).await.unwrap();
        for host in &self.hosts {
            host.kill().await;
        }
        for at in 1..self.hosts.len() {
            self.member::<Ledger<1>>(at).await;
        }
        self.member(0).await
    }

    fn running(&self) -> impl Iterator<Item = &Network> {
        let running = self.nodes.iter().filter(|(at, _)| self.hosts[**at].is_up());
        running.map(|(_, node)| node)
    }

    fn healths(&self) -> String {
        self.running().map(|it| it.health().to_string()).collect()
    }

    async fn until_said(&self, words: &str) {
        self.until(words, || self.healths().contains(words)).await;
    }

    async fn until_sound(&self) {
        self.until("no problem", || {
            self.running().all(|it| it.health().problems.is_empty())
        })
        .await;
    }

    async fn survey(&self, at: usize) -> Survey {
        let node = self.nodes[&at].clone();
        let asking = async move { node.survey(SECOND).await };
        self.hosts[at].run(asking).await.unwrap()
    }
}
