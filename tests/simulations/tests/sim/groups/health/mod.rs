//! A handle is online only while its calls are served, and the group says what is wrong.

mod links;
mod log;
mod majority;

use std::time::Duration;

use futures::future::join_all;
use mosaik::{
    Group, Network,
    groups::{GroupBuilder, GroupClient},
    sim::{Host, World},
};
use mosaik_tests::{Fleet, Observed, Simulation, Wait, extends, machines::Counter, within};

/// Each handle must be offline this long after its group has stopped working.
const OFFLINE_WITHIN: Duration = Duration::from_millis(1500);

/// Durable voters, of which the first leads, with an observer and a client on the last two hosts.
struct Handles {
    fleet: Fleet,
    voters: Vec<Group<Counter>>,
    observer: Group<Counter>,
    client: GroupClient<Counter>,
}

extends!(Handles, fleet: Fleet);

fn counter(node: &Network) -> GroupBuilder<Counter> {
    node.groups().builder("counter").founders(3)
}

/// Runs `test` on a site with `voters` voters, once for each of `seeds` seeds.
fn with_handles(seeds: u64, voters: usize, test: impl AsyncFn(Handles)) {
    Simulation::DEFAULT.run_each(0..seeds, async |world| {
        test(Handles::new(world, voters).await).await;
    });
}

impl Observed for Handles {
    fn wait(&self) -> Wait {
        Wait::secs(60)
    }

    fn explain(&self) -> String {
        let members = self
            .voters
            .iter()
            .chain([&self.observer])
            .map(Group::explain);
        members
            .chain([self.client.explain()])
            .map(|it| it.to_string())
            .collect()
    }
}

impl Handles {
    async fn new(world: &World, count: usize) -> Self {
        let mut fleet = Fleet::new(world, count + 2, |host, hosts| {
            host.builder("health", hosts).data_dir("/data")
        });
        fleet.nodes = join_all((0..count + 2).map(|at| fleet.start(at))).await;
        let nodes = &fleet.nodes;
        let site = Self {
            voters: nodes[..count].iter().map(|it| counter(it).join()).collect(),
            observer: counter(&nodes[count]).observe(),
            client: counter(&nodes[count + 1]).connect(),
            fleet,
        };
        within(site.voters[0].when().online().voters(count)).await;
        site.lead(0).await;
        site.until("all online", || !site.online().contains(&false))
            .await;
        within(site.client.execute(0)).await.unwrap();
        site
    }

    /// Moves the lead to a voter.
    async fn lead(&self, at: usize) {
        let to = self.hosts[at].peer();
        within(async {
            while !self.voters[at].is_leader() {
                // Only the leader succeeds.
                join_all(self.voters.iter().map(|it| it.transfer_leadership(to))).await;
                self.world.sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
    }

    /// Whether each voter, the observer and the client are online.
    fn online(&self) -> Vec<bool> {
        let members = self.voters.iter().chain([&self.observer]);
        members
            .map(Group::is_online)
            .chain([self.client.is_online()])
            .collect()
    }

    fn name(&self, at: usize) -> String {
        self.hosts[at].peer().short()
    }

    fn cut(&self, links: &[(usize, usize)]) {
        for (a, b) in links {
            self.world.cut(&self.hosts[*a], &self.hosts[*b]);
        }
    }

    /// Checks that a condition holds for `seconds`.
    async fn check_for(&self, seconds: u64, what: &str, holds: impl Fn() -> bool) {
        for _ in 0..seconds * 100 {
            assert!(holds(), "not {what}: {}", self.explain());
            self.world.sleep(Duration::from_millis(10)).await;
        }
    }

    async fn until_explained(&self, at: usize, words: &str) {
        let is_said = || self.voters[at].explain().to_string().contains(words);
        self.until(words, is_said).await;
    }
}
