//! A key is founded once, whatever happens to its founders.

use std::time::Duration;

use futures::future::join_all;
use mosaik::{insight::Group, keyed::KeyPhase, sim::Host};

use super::engines::{DIRECTORY, EVICT_AFTER, Engines, is_among, markets, member};
use crate::outbox::site::{SIMULATION, export, import};

#[test]
#[ignore = "heavy"]
fn twelve_nodes_in_two_halves_create_one_key() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 12, &[]).await;
        engines.isolate(&world.make_hosts(6));
        let calls = engines
            .nodes()
            .into_iter()
            .zip(0..)
            .map(async |(node, order)| {
                let markets = markets(&node);
                engines
                    .until_ok("the key", async || markets.create(7).await)
                    .await;
                (
                    markets.get(7).submit(order).await.unwrap(),
                    order,
                    world.elapsed(),
                )
            });
        let (mut answers, healed) = futures::join!(join_all(calls), async {
            world.sleep(EVICT_AFTER * 2).await;
            world.heal_all();
            world.elapsed()
        });
        assert_eq!(answers.iter().filter(|it| it.2 < healed).count(), 6);
        answers.sort();
        engines
            .check(7, &Vec::from_iter(answers.iter().map(|it| it.1)))
            .await;
        engines
    });
}

/// The steps of a founder: it has started, has its permit, runs Raft, knows a leader, and serves.
const STEPS: [fn(&Group) -> bool; 5] = [
    |_| true,
    |it| format!("{:?}", it.waits).contains("about to propose"),
    |it| it.term.is_some(),
    |it| it.leader.is_some(),
    |it| it.is_online,
];

/// Waits until a founder of the key 7 has reached a step. Returns the founders, with that founder first.
async fn founders_at(engines: &Engines, step: fn(&Group) -> bool) -> Vec<Host> {
    let first = engines
        .until_ok("a founder", async || {
            engines.split(7).0.first().cloned().ok_or("none")
        })
        .await;
    for _ in 0..1000 {
        if member(&engines.node(&first), "market/7").is_some_and(|it| step(&it)) {
            let mut founders = engines.split(7).0;
            founders.sort_by_key(|it| it.peer() != first.peer());
            return founders;
        }
        engines.world.sleep(Duration::from_millis(2)).await;
    }
    panic!("no founder has reached the step");
}

#[test]
#[ignore = "heavy"]
fn founders_lose_power_during_founding() {
    check_power_cuts(9);
}

#[test]
#[ignore = "longest"]
fn longest_founders_lose_power_at_each_step() {
    check_power_cuts(1);
}

fn check_power_cuts(stride: usize) {
    for victims in [1, 3] {
        SIMULATION.run_and_compare(async |world| {
            let engines = Engines::found(world, 3, &[]).await;
            let mut hosts = world.make_hosts(3);
            // The step of each key is the number of disk changes before the power fails.
            for key in (0..).step_by(stride) {
                println!("{victims} victim(s), step {key}");
                hosts.rotate_left(1);
                let victims = &hosts[..victims];
                victims
                    .iter()
                    .for_each(|it| it.disk().cut_power_after(key.into()));
                let opening = async {
                    engines
                        .until_ok("the key", async || engines.markets.create(key).await)
                        .await;
                    engines.markets.get(key).submit(1).await.unwrap();
                };
                let ((), is_last) = futures::join!(opening, async {
                    world.sleep(Duration::from_secs(1)).await;
                    let is_last = engines.nodes().iter().all(|node| {
                        member(node, &format!("market/{key}")).is_some_and(|it| it.is_online)
                    });
                    engines.crash(victims).await;
                    victims.iter().for_each(|it| it.disk().repair());
                    engines.start(victims).await;
                    is_last
                });
                engines.check(key, &[1]).await;
                if is_last {
                    assert!(key > 6, "a founding has more steps");
                    break;
                }
                engines.markets.delete(key).await.unwrap();
            }
            engines
        });
    }
}

#[test]
#[ignore = "heavy"]
fn founder_that_dies_at_any_step_is_replaced() {
    for step in STEPS {
        SIMULATION.run_and_compare(async |world| {
            let engines = Engines::found(world, 4, &[]).await;
            futures::join!(engines.open(7), async {
                let founders = founders_at(&engines, step).await;
                engines.crash(&founders[..1]).await;
            });
            engines.check(7, &[7]).await;
            engines
        });
    }
}

#[test]
#[ignore = "heavy"]
fn founders_paused_across_new_generation_never_serve() {
    for step in &STEPS[1..3] {
        SIMULATION.run_and_compare(async |world| {
            let engines = Engines::found(world, 5, &[]).await;
            let ((), paused) = futures::join!(engines.open(7), async {
                let mut paused = founders_at(&engines, *step).await;
                paused.truncate(2);
                paused.iter().for_each(Host::pause);
                paused
            });
            let info = engines.info(7).await.unwrap();
            assert!(paused.iter().all(|it| !info.hosts.contains(&it.peer())));
            // Two founders are a quorum of the old generation.
            engines.isolate(&paused);
            paused.iter().for_each(Host::resume);
            let client = markets(&engines.node(&paused[0])).get(7);
            let (position, ()) = futures::join!(client.submit(1).into_future(), async {
                world.sleep(EVICT_AFTER / 2).await;
                world.heal_all();
            });
            assert_eq!(position.unwrap(), 1);
            engines.check(7, &[7, 1]).await;
            engines.until_healthy().await;
            engines
        });
    }
}

#[test]
#[ignore = "heavy"]
fn key_with_wiped_hosts_is_never_founded_empty() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 6, &[7, 8]).await;
        // The directory must keep its quorum, so the victims include its learner.
        let voters = member(&engines.nodes()[0], DIRECTORY).unwrap().voters;
        let mut learner = world.make_hosts(6);
        learner.retain(|host| voters.iter().all(|it| it.peer != host.peer()));
        let key = if is_among(&learner[0], &engines.split(7).0) {
            7
        } else {
            8
        };
        let hosts = engines.check(key, &[key.into()]).await;
        let export = export(&engines.desk, &format!("market/{key}"))
            .await
            .unwrap();
        engines.crash(&hosts).await;
        hosts.iter().for_each(|it| it.disk().wipe());
        engines.start(&hosts).await;
        let (client, operator) = (
            markets(&engines.node(&hosts[0])).get(key),
            engines.markets.operator(),
        );
        let (_, orders) =
            futures::join!(engines.markets.create(key), client.orders().into_future());
        orders.unwrap_err();
        assert_eq!(engines.info(key).await.unwrap().phase, KeyPhase::Founded);
        engines.until_fault(&format!("market/{key}")).await;
        operator.discard(&key.to_string()).await.unwrap();
        operator.prepare_import(&key.to_string()).await.unwrap();
        import(&engines.desk, &export, false).await.unwrap();
        engines.check(key, &[key.into()]).await;
        engines
    });
}
