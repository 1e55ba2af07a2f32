//! Clean stops of volatile writers: the writers that stay keep their charter, and none of their writes fails.

use std::{cell::Cell, collections::BTreeMap, ops::Range, time::Duration};

use futures::{FutureExt as _, StreamExt as _, future::join_all};
use mosaik::{
    Group, Network,
    collections::Map,
    groups::{Event, GroupBuilder, Preference},
    sim::{Conditions, World},
};
use mosaik_tests::{
    Observed, Simulation, Wait, campaign_seeds, machines::Counter, simulated, within,
};

const MS: Duration = Duration::from_millis(1);

type Options = fn(GroupBuilder<Counter>) -> GroupBuilder<Counter>;

#[derive(Clone, Copy, Debug)]
enum Stop {
    Shutdown,
    Leave,
}

/// The running writers of one counter, by host.
struct Writers {
    world: World,
    options: Options,
    running: BTreeMap<usize, (Network, Group<Counter>)>,
    /// The number of acknowledged writes.
    sum: Cell<u64>,
}

/// Runs `test` once `count` writers are members. The latency is in milliseconds.
fn with_writers(
    seeds: Range<u64>,
    count: usize,
    latency: u32,
    options: Options,
    test: impl AsyncFn(&mut Writers),
) {
    Simulation::DEFAULT
        .hosts(count)
        .run_each(seeds, async |world| {
            world.set_conditions(Conditions {
                latency: MS * latency,
                jitter: MS * latency / 2,
                ..Conditions::default()
            });
            let mut writers = Writers {
                world: world.clone(),
                options,
                running: BTreeMap::new(),
                sum: Cell::new(0),
            };
            for at in 0..count {
                writers.start(at).await;
            }
            writers.settle().await;
            test(&mut writers).await;
        });
}

impl Observed for Writers {
    fn wait(&self) -> Wait {
        Wait::DEFAULT.every_millis(2)
    }

    fn explain(&self) -> String {
        let nodes = self.running.values();
        nodes.map(|(node, _)| node.explain().to_string()).collect()
    }
}

impl Writers {
    async fn start(&mut self, at: usize) {
        let network = simulated(&self.world, &self.world.hosts()[at]).await;
        let group = (self.options)(network.groups().builder("counter")).join();
        self.running.insert(at, (network, group));
    }

    fn group(&self, at: usize) -> &Group<Counter> {
        &self.running[&at].1
    }

    async fn write(&self, group: &Group<Counter>) {
        let written = group.execute(1).await;
        assert!(written.is_ok(), "{written:?}: {}", group.explain());
        self.sum.set(self.sum.get() + 1);
    }

    /// Waits until all writers are members, and writes on each.
    async fn settle(&self) {
        for (_, group) in self.running.values() {
            let is_whole = || group.members().len() == self.running.len();
            self.until("all are members", is_whole).await;
            self.write(group).await;
        }
    }

    /// The hosts of the writers, with the leader's first.
    fn ranked(&self) -> Vec<usize> {
        let mut hosts: Vec<usize> = self.running.keys().copied().collect();
        hosts.sort_by_key(|at| !self.group(*at).is_leader());
        hosts
    }

    /// Stops these writers, `gap` apart, while all other writers have writes in flight. Returns the time of the stops.
    async fn check_stop(&mut self, hosts: &[usize], stop: Stop, gap: Duration) -> Duration {
        let stopped: Vec<_> = hosts
            .iter()
            .map(|at| self.running.remove(at).unwrap())
            .collect();
        let began = self.world.elapsed();
        let took = Cell::new(None);
        let stops = (0..).zip(&stopped).map(async |(nth, (network, group))| {
            self.world.sleep(gap * nth).await;
            match stop {
                Stop::Shutdown => network.shutdown().await,
                Stop::Leave => group.leave().await,
            }
        });
        let stops = join_all(stops).map(|_| took.set(self.world.elapsed().checked_sub(began)));
        let writes = self.running.values().map(async |(_, group)| {
            let mut events = group.events();
            while took.get().is_none() {
                // A sole voter writes in no time.
                tokio::join!(
                    self.write(group),
                    self.write(group),
                    self.world.sleep(MS * 10)
                );
            }
            self.write(group).await;
            while let Some(Some(event)) = events.next().now_or_never() {
                assert!(!matches!(event, Event::Refounded { .. }), "{stop:?}");
            }
        });
        tokio::join!(join_all(writes), stops);
        for (_, group) in self.running.values() {
            assert_eq!(group.query(()).await.unwrap(), self.sum.get());
        }
        for (network, _) in stopped {
            network.shutdown().await;
        }
        took.get().unwrap()
    }

    /// Like `check_stop`, for stops at one moment on one site, which must not wait for a time limit.
    async fn check_quick_stop(&mut self, hosts: &[usize], stop: Stop) {
        let took = self.check_stop(hosts, stop, Duration::ZERO).await;
        assert!(took < MS * 900, "{stop:?} of {hosts:?} took {took:?}");
    }

    /// Starts a second writer, and waits until the leader has admitted it.
    async fn admit(&mut self, at: usize) {
        let leader = self.group(self.ranked()[0]).clone();
        self.until("alone", || leader.members().len() == 1).await;
        self.start(at).await;
        self.until("admitted", || leader.members().len() == 2).await;
    }
}

#[test]
#[ignore = "long"]
fn either_of_two_writers_stops_and_returns() {
    let cases: [Options; 3] = [|it| it, |it| it.founders(2), |it| it.voters(1)];
    for options in cases {
        with_writers(1..2, 2, 2, options, async |it| {
            for (rank, stop) in [
                (0, Stop::Shutdown),
                (1, Stop::Shutdown),
                (0, Stop::Leave),
                (1, Stop::Leave),
            ] {
                let at = it.ranked()[rank];
                it.check_quick_stop(&[at], stop).await;
                it.start(at).await;
                it.settle().await;
            }
        });
    }
}

#[test]
fn distant_leader_that_prefers_the_lead_stops() {
    with_writers(
        1..2,
        2,
        100,
        |it| it.founders(2),
        async |it| {
            let leader = it.ranked()[0];
            it.group(leader).set_preference(Preference::Prefer);
            it.check_stop(&[leader], Stop::Shutdown, Duration::ZERO)
                .await;
        },
    );
}

#[test]
#[ignore = "long"]
fn either_writer_stops_during_the_promotion_of_the_second() {
    for stop in [Stop::Leave, Stop::Shutdown] {
        with_writers(
            1..2,
            2,
            4,
            |it| it,
            async |it| {
                let mut gone = 1;
                it.check_quick_stop(&[gone], stop).await;
                // Before the first delay, the new writer knows no member that it could notify.
                for delay in (8..60).step_by(8) {
                    for stops_leader in [false, true] {
                        it.admit(gone).await;
                        it.world.sleep(MS * delay).await;
                        if stops_leader {
                            gone = 1 - gone;
                        }
                        it.check_quick_stop(&[gone], stop).await;
                    }
                }
            },
        );
    }
}

#[test]
#[ignore = "long"]
fn three_writers_stop_in_any_order() {
    let cases: [&[&[usize]]; 4] = [&[&[0], &[1]], &[&[1, 2]], &[&[0, 1]], &[&[0, 2]]];
    with_writers(
        1..2,
        3,
        2,
        |it| it.founders(3),
        async |it| {
            for rounds in cases {
                let ranked = it.ranked();
                for ranks in rounds {
                    let hosts: Vec<_> = ranks.iter().map(|rank| ranked[*rank]).collect();
                    it.check_quick_stop(&hosts, Stop::Shutdown).await;
                }
                for rank in rounds.concat() {
                    it.start(ranked[rank]).await;
                }
                it.settle().await;
            }
            it.check_quick_stop(&[0, 1, 2], Stop::Shutdown).await;
        },
    );
}

#[test]
fn stop_beside_a_crashed_writer_gives_up_early() {
    for rank in 0..2 {
        with_writers(
            1..2,
            2,
            2,
            |it| it.founders(2),
            async |it| {
                let at = it.ranked()[rank];
                it.world.hosts()[1 - at].crash().await;
                let (network, group) = &it.running[&at];
                let ended = tokio::time::timeout(MS * 3000, group.events().count());
                assert!(tokio::join!(network.shutdown(), ended).1.is_ok());
            },
        );
    }
}

#[mosaik::replicated(name = "stopping.notes")]
struct Notes {
    lines: Map<u64, u64>,
}

#[test]
fn store_is_written_while_the_other_node_is_dropped() {
    for gone in 0..2 {
        Simulation::DEFAULT.hosts(2).run(async |world| {
            world.set_conditions(Conditions::lan());
            let mut nodes = Vec::new();
            for host in world.hosts() {
                let network = simulated(world, &host).await;
                let notes = Notes::writer(&network);
                nodes.push((network, notes));
            }
            for (_, notes) in &nodes {
                within(notes.when().voters(2)).await;
                notes.lines.insert(0, 0).await.unwrap();
            }
            drop(nodes.remove(gone));
            let notes = &nodes[0].1;
            for line in 1..50 {
                let written = tokio::time::timeout(MS * 500, notes.lines.insert(line, line));
                written.await.unwrap().unwrap();
            }
            assert_eq!(notes.view().lines.len(), 50);
        });
    }
}

mod campaign {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn writers_come_and_go() {
        let cases: [Options; 3] = [|it| it, |it| it.founders(2), |it| it.voters(1)];
        for seed in campaign_seeds(0..3) {
            let count = [4, 3, 3][seed as usize % 3];
            with_writers(
                seed..seed + 1,
                count,
                4,
                cases[seed as usize % 3],
                async |it| {
                    for round in 0..6 {
                        let mut hosts = it.ranked();
                        hosts.sort_by_cached_key(|_| it.world.random_duration(MS * 1000));
                        hosts.truncate(count - 1 - round % 2);
                        let stop = if round % 3 == 2 {
                            Stop::Leave
                        } else {
                            Stop::Shutdown
                        };
                        let gap = it.world.random_duration(MS * 40);
                        it.check_stop(&hosts, stop, gap).await;
                        for at in &hosts {
                            it.start(*at).await;
                        }
                        for at in hosts {
                            within(it.group(at).when().online()).await;
                        }
                    }
                },
            );
        }
    }
}
