//! Leads follow the application's health, and voters and leads spread over zones and nodes.

use std::{io::ErrorKind, time::Duration};

use futures::future::join_all;
use mosaik::{
    Group, Network, PeerId,
    groups::Preference,
    sim::{Host, World},
};
use mosaik_tests::{
    Observed, Simulation, Wait, build_on, groups::rests, machines::Counter, within,
};

const SECOND: Duration = Duration::from_secs(1);

/// Nodes that all join the same durable groups of three voters.
struct Region {
    world: World,
    hosts: Vec<Host>,
    nodes: Vec<Network>,
    /// The groups of each node.
    groups: Vec<Vec<Group<Counter>>>,
    count: usize,
}

fn with_region(count: usize, test: impl AsyncFnOnce(Region)) {
    Simulation::lasting(1800).run(async |world| {
        let region = Region {
            world: world.clone(),
            hosts: Vec::new(),
            nodes: Vec::new(),
            groups: Vec::new(),
            count,
        };
        test(region).await;
    });
}

impl Observed for Region {
    fn wait(&self) -> Wait {
        Wait::secs(60).every_millis(250)
    }

    fn explain(&self) -> String {
        let texts = self.groups.iter().map(|it| it[0].explain().to_string());
        texts.collect()
    }
}

impl Region {
    /// Starts a node for each letter, which names its zone. With `-` a node only spreads, and with `.` it does not.
    async fn grow(&mut self, zones: &str) {
        for zone in zones.chars() {
            let host = self.world.host(&format!("node-{}", self.hosts.len()));
            let builder = host
                .builder("region", &self.hosts)
                .data_dir("/data")
                .founders(3);
            let builder = match zone {
                '-' | '.' => builder.spread(zone == '-'),
                _ => builder.zone(zone),
            };
            let node = build_on(&host, builder).await;
            let join = |n| node.groups().builder(format!("group {n}")).voters(3).join();
            self.groups.push((0..self.count).map(join).collect());
            self.nodes.push(node);
            self.hosts.push(host);
        }
        self.until_quiet().await;
    }

    fn leaders(&self) -> impl Iterator<Item = &Group<Counter>> {
        self.groups.iter().flatten().filter(|it| it.is_leader())
    }

    fn is_quiet(&self) -> bool {
        self.groups.iter().flatten().all(Group::is_online) && self.leaders().all(rests)
    }

    async fn until_quiet(&self) {
        self.until("quiet", || self.is_quiet()).await;
    }

    async fn until_placed(&self) {
        let waits = |it: &Group<Counter>| it.explain().to_string().contains("better placement");
        self.until_within(SECOND * 400, "placed", || {
            !self.leaders().any(waits) && self.is_quiet()
        })
        .await;
    }

    /// Checks that no log grows for `seconds`. Each election and each change of the voters is an entry.
    async fn check_rest(&self, seconds: u64) {
        self.until_quiet().await;
        let versions = || {
            self.groups[0]
                .iter()
                .map(Group::version)
                .collect::<Vec<_>>()
        };
        let before = versions();
        self.world.sleep(Duration::from_secs(seconds)).await;
        assert_eq!(versions(), before);
    }

    fn peer(&self, at: usize) -> PeerId {
        self.hosts[at].peer()
    }

    /// The node that leads the first group.
    fn leader(&self) -> Option<usize> {
        self.groups.iter().position(|it| it[0].is_leader())
    }

    fn has_crowded_zone(&self) -> bool {
        let mut problems = self.nodes.iter().flat_map(|it| it.health().problems);
        problems.any(|it| it.cause.starts_with("zone `"))
    }
}

#[test]
#[ignore = "long"]
fn lead_follows_health_and_stays_among_the_unhealthy() {
    with_region(1, async |mut region| {
        region.grow("...").await;
        let set = |at: usize, preference| region.groups[at][0].set_preference(preference);
        let [first, second, third] = [0, 1, 2].map(|n| (region.leader().unwrap() + n) % 3);
        set(second, Preference::Avoid);
        region.check_rest(1).await;
        set(first, Preference::Avoid);
        region
            .until_within(SECOND, "moved", || region.leader() == Some(third))
            .await;
        set(third, Preference::Avoid);
        region.check_rest(15).await;
        assert_eq!(region.leader(), Some(third));
        set(second, Preference::Neutral);
        region
            .until_within(SECOND, "moved", || region.leader() == Some(second))
            .await;

        // A failure of the storage restarts the member, which must still avoid the lead.
        set(second, Preference::Avoid);
        let (disk, member) = (region.hosts[first].disk(), &region.groups[first][0]);
        disk.fail_writes(Some(ErrorKind::Other));
        within(region.groups[second][0].execute(1)).await.unwrap();
        region
            .until_within(SECOND * 5, "failed", || !member.is_online())
            .await;
        disk.repair();
        region.check_rest(5).await;
        assert_eq!(region.leader(), Some(second));
    });
}

#[test]
#[ignore = "heavy"]
fn voter_gives_way_to_another_zone_and_keeps_its_log() {
    with_region(1, async |mut region| {
        region.grow("aab").await;
        within(region.groups[0][0].execute(7)).await.unwrap();
        region.grow("c").await;
        region.check_rest(40).await;
        assert!(region.has_crowded_zone());
        let is_spread = || {
            assert!(
                region
                    .groups
                    .iter()
                    .all(|it| it[0].local(Counter::value) == Some(7))
            );
            assert_eq!(region.groups[2][0].members().len(), 4);
            !region.has_crowded_zone()
        };
        region.until_within(SECOND * 90, "spread", is_spread).await;
        region.until_placed().await;
        for group in &region.groups {
            within(group[0].execute(1)).await.unwrap();
        }
    });
}

#[test]
#[ignore = "heavy"]
fn lead_returns_after_an_illness_but_not_after_a_transfer() {
    with_region(1, async |mut region| {
        region.grow("---").await;
        region.until_placed().await;
        let [home, second, third] = [0, 1, 2].map(|n| (region.leader().unwrap() + n) % 3);
        let member = &region.groups[home][0];
        member.set_preference(Preference::Avoid);
        region
            .until_within(SECOND, "moved", || !member.is_leader())
            .await;
        member.set_preference(Preference::Neutral);
        region.check_rest(45).await;
        region
            .until_within(SECOND * 30, "back", || member.is_leader())
            .await;
        region.until_quiet().await;
        member
            .transfer_leadership(region.peer(second))
            .await
            .unwrap();
        region.check_rest(75).await;
        let (node, to) = (region.nodes[home].clone(), Some(region.peer(third)));
        let transfer = async move { node.groups().transfer("group 0", to, None).await };
        region.hosts[home].run(transfer).await.unwrap().unwrap();
        region.check_rest(75).await;
        assert_eq!(region.leader(), Some(third));
    });
}

#[test]
#[ignore = "long"]
fn one_writer_without_placement_prevents_all_moves() {
    with_region(1, async |mut region| {
        region.grow("aa.").await;
        region.grow("b").await;
        region.check_rest(75).await;
    });
}

#[test]
#[ignore = "heavy"]
fn sixty_groups_spread_and_survive_the_loss_of_a_zone() {
    with_region(60, async |mut region| {
        region.grow("aab").await;
        region.grow("bcc").await;
        region.until_placed().await;
        for groups in &region.groups {
            let leads = groups.iter().filter(|it| it.is_leader()).count();
            println!("{leads} leads after {:?}", region.world.elapsed());
            assert!((1..=20).contains(&leads), "{leads} leads");
        }
        assert!(!region.has_crowded_zone());
        join_all(region.hosts[..2].iter().map(Host::crash)).await;
        let began = region.world.elapsed();
        for sum in join_all(region.groups[5].iter().map(|it| it.execute(1))).await {
            assert_eq!(sum.unwrap(), 1);
        }
        assert!(region.world.elapsed() - began < Duration::from_secs(5));
    });
}

#[test]
#[ignore = "long"]
fn zone_is_a_risk_only_beside_another_zone() {
    with_region(1, async |mut region| {
        region.grow("aaa").await;
        assert!(!region.has_crowded_zone());
        region.grow("b").await;
        region
            .until_within(SECOND * 10, "crowded", || region.has_crowded_zone())
            .await;
    });
}
