//! Three members of one group, each on a host of its own.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik::{
    Group,
    groups::StateMachine,
    sim::{Host, World},
};
use mosaik_tests::{Observed, Wait};

type Groups<M> = Arc<Mutex<BTreeMap<String, Group<M>>>>;

/// Three members of one group with three founders and otherwise default options.
pub(crate) struct Trio<M: StateMachine> {
    pub(crate) world: World,
    pub(crate) hosts: Vec<Host>,
    groups: Groups<M>,
}

impl<M: StateMachine> Observed for Trio<M> {
    fn wait(&self) -> Wait {
        Wait::secs(30).every_millis(1)
    }

    fn explain(&self) -> String {
        let groups = self.groups.lock().unwrap();
        let texts = groups.values().map(|group| group.explain().to_string());
        texts.collect()
    }
}

impl<M: StateMachine> Trio<M> {
    /// Creates the world and hosts without starting the members.
    pub(crate) fn new(seed: u64) -> Self {
        let world = World::new(seed);
        world.set_limit(Duration::from_secs(600));
        Self {
            hosts: world.make_hosts(3),
            groups: Groups::default(),
            world,
        }
    }

    pub(crate) fn start(&self) {
        for host in &self.hosts {
            let (world, groups) = (self.world.clone(), self.groups.clone());
            host.start(move |host| {
                let (world, groups) = (world.clone(), groups.clone());
                async move {
                    let network = host.builder("trio", &world.hosts()).build().await;
                    let network = network.unwrap();
                    let group = network.groups().builder::<M>("g");
                    let group = group.founders(3).join();
                    let name = host.name().to_owned();
                    groups.lock().unwrap().insert(name, group);
                    std::future::pending::<()>().await;
                }
            });
        }
    }

    /// The group on a host, once it has joined.
    pub(crate) fn group(&self, host: &Host) -> Option<Group<M>> {
        self.groups.lock().unwrap().get(host.name()).cloned()
    }

    /// Whether `holds` is true on every running host.
    pub(crate) fn all(&self, holds: impl Fn(&Group<M>) -> bool) -> bool {
        let up = self.hosts.iter().filter(|host| host.is_up());
        up.map(|host| self.group(host))
            .all(|group| group.is_some_and(|group| holds(&group)))
    }

    /// The index of the first member that considers itself the leader.
    pub(crate) fn leader(&self) -> usize {
        let leads = |host: &Host| {
            let group = self.group(host).unwrap();
            group.leader() == Some(host.peer())
        };
        self.hosts.iter().position(leads).expect("a leader")
    }
}
