//! A busy group whose members have nothing to decide does little besides its entries, and still reacts in time.

use std::time::Duration;

use mosaik::{
    Group,
    sim::{Host, World},
};
use mosaik_tests::{Observed, Wait, groups::rests, machines::Counter, simulated};

use crate::log::capture_module;

const SECOND: Duration = Duration::from_secs(1);
const EVICT_AFTER: Duration = Duration::from_secs(3);
const QUIESCE_AFTER: Duration = SECOND;
/// The time between two commands.
const PAUSE: Duration = Duration::from_millis(20);

/// The members of one group. The first three are its founders.
struct Busy<'w> {
    world: &'w World,
    hosts: Vec<Host>,
    groups: Vec<Group<Counter>>,
}

impl Observed for Busy<'_> {
    fn wait(&self) -> Wait {
        Wait::secs(30).every_millis(5)
    }

    fn explain(&self) -> String {
        let texts = self.groups.iter().map(|group| group.explain().to_string());
        texts.collect()
    }
}

impl Busy<'_> {
    /// Starts the member of the next host.
    async fn join(&mut self) {
        let host = &self.hosts[self.groups.len()];
        let network = simulated(self.world, host).await;
        let joined = host.run(async move {
            let builder = network.groups().builder("busy").founders(3).voters(3);
            let builder = builder.evict_after(EVICT_AFTER);
            (builder.quiesce_after(QUIESCE_AFTER).join(), network)
        });
        let (group, network) = joined.await.unwrap();
        self.groups.push(group);
        host.spawn(async move {
            let _running = network;
            std::future::pending().await
        });
    }

    fn leader(&self) -> usize {
        self.groups.iter().position(Group::is_leader).unwrap()
    }

    /// Awaits `work`, while the member `caller` sends one command after another.
    async fn under_load<T>(&self, caller: usize, work: impl Future<Output = T>) -> T {
        let load = async {
            loop {
                self.groups[caller].execute(1).await.unwrap();
                self.world.sleep(PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = load => never,
        }
    }

    /// Keeps the group busy until its members are steady.
    async fn settle(&self) {
        let settled = self.world.sleep(2 * SECOND);
        self.under_load(self.leader(), settled).await;
    }
}

/// Runs `scenario` with three steady members, and a spare host.
fn with_busy_group(scenario: impl AsyncFnOnce(&mut Busy<'_>)) {
    let world = World::new(1);
    world.run(async {
        let mut busy = Busy {
            world: &world,
            hosts: world.make_hosts(4),
            groups: Vec::new(),
        };
        for _ in 0..3 {
            busy.join().await;
        }
        let is_online = || busy.groups.iter().all(Group::is_online);
        busy.until("online", is_online).await;
        busy.settle().await;
        scenario(&mut busy).await;
    });
}

#[test]
fn steady_driver_takes_few_turns() {
    capture_module("mosaik_groups::member::driver::run", |log| {
        with_busy_group(async |busy| {
            let turns = || log.lines("has taken a turn").len();
            let before = turns();
            busy.settle().await;
            let each_second = (turns() - before) / (3 * 2);
            // At the pace of a member that has work, they would be 35.
            assert!((1..=6).contains(&each_second), "{each_second}");
        });
    });
}

#[test]
#[ignore = "long"]
fn steady_leader_replaces_silent_voter_in_time() {
    with_busy_group(async |busy| {
        busy.join().await;
        let leader = busy.leader();
        let members = || busy.groups[leader].members();
        let has_spare = busy.until("admitted", || members().len() == 4);
        busy.under_load(leader, has_spare).await;
        busy.settle().await;

        // A paused process closes no connection, so only the failure detector notices it.
        let silent = &busy.hosts[(leader + 1) % 3];
        silent.pause();
        let is_evicted = || members().iter().all(|member| member.peer != silent.peer());
        let took = busy
            .under_load(leader, busy.until("evicted", is_evicted))
            .await;
        assert!(took < EVICT_AFTER + SECOND * 3 / 4, "{took:?}");
        silent.resume();
    });
}

#[test]
#[ignore = "long"]
fn member_of_steady_group_comes_online_in_time() {
    with_busy_group(async |busy| {
        let leader = busy.leader();
        busy.join().await;
        let online = busy.until("online", || busy.groups[3].is_online());
        let took = busy.under_load(leader, online).await;
        assert!(took < SECOND / 4, "{took:?}");
    });
}

#[test]
#[ignore = "long"]
fn steady_leader_hands_over_in_time() {
    with_busy_group(async |busy| {
        let leader = busy.leader();
        let successor = busy.hosts[(leader + 1) % 3].peer();
        let began = busy.world.elapsed();
        let transfer = busy.groups[leader].transfer_leadership(successor);
        busy.under_load(leader, transfer).await.unwrap();
        let took = busy.world.elapsed() - began;
        assert!(took < SECOND / 5, "{took:?}");
    });
}

#[test]
#[ignore = "long"]
fn steady_group_quiesces_in_time() {
    with_busy_group(async |busy| {
        let took = busy
            .until("quiesced", || busy.groups.iter().all(rests))
            .await;
        assert!(took < QUIESCE_AFTER + SECOND * 2 / 5, "{took:?}");
    });
}
