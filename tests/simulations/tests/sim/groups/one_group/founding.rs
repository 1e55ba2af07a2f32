//! Writers that start together, or in any order.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use futures::future::join_all;
use mosaik::sim::Conditions;
use mosaik_tests::{Observed, build_on, machines::Counter};

use super::{Writers, secs, with_writers};

/// The peers whose addresses a writer gets.
#[derive(Clone, Copy, Debug)]
enum Meeting {
    All,
    FirstToStart,
    LastStarted,
    Stored,
}

/// Starts writers within 20 s, on links that are as uneven as a busy machine. Each calls at once.
fn start_in_any_order(seeds: Range<u64>, most: u64) {
    for seed in seeds {
        let meeting = [
            Meeting::All,
            Meeting::FirstToStart,
            Meeting::LastStarted,
            Meeting::Stored,
        ][seed as usize % 4];
        let count = (6 + seed / 4 * 7 % (most - 5)) as usize;
        with_writers(seed, count, async |it: &mut Writers| {
            let world = it.world.clone();
            if let Meeting::Stored = meeting {
                meet_and_stop(it).await;
            }
            let span = [Duration::from_millis(10), secs(2), secs(20)][seed as usize % 3];
            println!("{count} writers, {meeting:?}, within {span:?}");
            for (a, b) in it
                .hosts
                .iter()
                .flat_map(|a| it.hosts.iter().map(move |b| (a, b)))
            {
                let latency = Duration::from_millis([1, 1, 30, 300][world.random(0..4) as usize]);
                world.set_link(
                    a,
                    b,
                    Some(Conditions {
                        latency,
                        ..Conditions::default()
                    }),
                );
            }
            let mut calls = Vec::new();
            for at in 0..count {
                world
                    .sleep(world.random_duration(span / count as u32))
                    .await;
                let known = match meeting {
                    Meeting::All => 0..count,
                    Meeting::FirstToStart => 0..1,
                    Meeting::LastStarted => at.saturating_sub(1)..at,
                    Meeting::Stored => 0..0,
                };
                it.start_with(at, known).await;
                let group = it.group(at).clone();
                calls.push(tokio::spawn(async move {
                    group.when().online().await;
                    group.execute(1).await
                }));
            }
            it.until_within(secs(90), "all answers", || {
                calls.iter().all(|call| call.is_finished())
            })
            .await;
            let sums: BTreeSet<_> = join_all(calls)
                .await
                .into_iter()
                .map(|sum| sum.unwrap().unwrap())
                .collect();
            assert_eq!(sums.len(), count, "{}", it.explain());
        });
    }
}

/// Lets all nodes store their peers.
async fn meet_and_stop(it: &mut Writers) {
    let mut nodes = Vec::new();
    for host in &it.hosts {
        let builder = host.builder("one", &it.hosts[..1]).data_dir("data");
        nodes.push(build_on(host, builder).await);
    }
    // The file is written at most every ten seconds.
    it.world.sleep(secs(11)).await;
    it.kill(0..nodes.len()).await;
}

#[test]
fn three_writers_are_online_within_a_second_and_a_half() {
    with_writers(0, 3, async |it: &mut Writers| {
        it.found(3).await;
        assert!(
            it.world.elapsed() < Duration::from_millis(1500),
            "{:?}",
            it.world.elapsed()
        );
    });
}

#[test]
#[ignore = "long"]
fn halves_with_late_links_found_once_and_early_calls_succeed() {
    with_writers(0, 6, async |it: &mut Writers| {
        it.options = |group| group.command_timeout(secs(3));
        it.cut_off(&[0, 1, 2]);
        it.start(0..6).await;
        let (sums, ()) = tokio::join!(join_all(it.groups().map(|group| group.execute(1))), async {
            it.stay_offline(&[0, 3], 4).await;
            assert!(
                it.says(0, "no answer from bootstrap peer"),
                "{}",
                it.explain()
            );
            it.world.heal_all();
        });
        assert_eq!(sums.into_iter().map(Result::unwrap).max(), Some(6));
    });
}

#[test]
#[ignore = "long"]
fn early_calls_of_observer_and_client_outlast_a_dead_bootstrap_address() {
    with_writers(0, 6, async |it: &mut Writers| {
        it.start(0..3).await;
        let mut nodes = Vec::new();
        for host in &it.hosts[3..5] {
            nodes.push(
                host.run(host.builder("one", &it.hosts).build())
                    .await
                    .unwrap()
                    .unwrap(),
            );
        }
        let options = |at: usize| {
            nodes[at]
                .groups()
                .builder::<Counter>("g")
                .founders(3)
                .command_timeout(secs(3))
        };
        let (observer, client) = (options(0).observe(), options(1).connect());
        let sums = tokio::join!(observer.execute(1), client.execute(1));
        assert_eq!(sums.0.unwrap() + sums.1.unwrap(), 3);
    });
}

#[test]
#[ignore = "long"]
fn stored_peers_are_awaited_beyond_a_failed_dial() {
    with_writers(0, 6, async |it: &mut Writers| {
        meet_and_stop(it).await;
        it.cut_off(&[0, 1, 2]);
        for at in 0..6 {
            it.start_with(at, []).await;
        }
        it.stay_offline(&[0, 3], 6).await;
        it.world.heal_all();
        it.online(15).await;
        it.count_on(0).await;
    });
}

#[test]
#[ignore = "heavy"]
fn minority_of_known_writers_founds_nothing() {
    with_writers(0, 7, async |it: &mut Writers| {
        it.start(0..7).await;
        // The writers have met by then, and have not yet proposed.
        it.world.sleep(Duration::from_millis(300)).await;
        let mut order: Vec<_> = (0..7).collect();
        order.sort_by_key(|at| it.hosts[*at].peer());
        let (many, few) = order.split_at(4);
        it.cut_off(few);
        it.stay_offline(few, 50).await;
        assert!(
            it.says(few[0], "4 of 7 known writers")
                && it.says(few[0], &it.hosts[many[1]].peer().short()),
            "{}",
            it.explain()
        );
        assert_eq!(it.group(many[0]).execute(7).await.unwrap(), 7);
        it.world.heal_all();
        it.online(30).await;
        it.count_on(7).await;
    });
}

#[test]
#[ignore = "heavy"]
fn old_nodes_that_join_together_found_once() {
    for seed in 0..3 {
        with_writers(seed, 6, async |it: &mut Writers| {
            let mut nodes = Vec::new();
            for at in 0..6 {
                (0..at).for_each(|other| {
                    it.delay(at, other, if at / 3 == other / 3 { 1 } else { 800 })
                });
                nodes.push(it.build(at, 0..6).await);
            }
            it.world.sleep(secs(70)).await;
            for (at, node) in nodes.into_iter().enumerate() {
                it.join(at, node);
            }
            it.online(120).await;
            it.count_on(0).await;
        });
    }
}

#[test]
fn later_calls_of_client_time_out_while_founders_are_missing() {
    with_writers(0, 3, async |it: &mut Writers| {
        it.start(0..2).await;
        let network = it.build(2, 0..2).await;
        let options = network.groups().builder::<Counter>("g");
        let client = options.command_timeout(secs(1)).connect();
        for limit in [22, 2] {
            let call = tokio::time::timeout(secs(limit), client.execute(1));
            assert!(call.await.unwrap().is_err());
        }
    });
}

mod campaign {
    use mosaik_tests::campaign_seeds;

    use super::*;

    #[test]
    #[ignore = "long"]
    fn writers_in_any_order_found_one_charter() {
        start_in_any_order(campaign_seeds(0..12), 14);
    }

    #[test]
    #[ignore = "a campaign, to be run by hand"]
    fn longest_starts_of_fifty_writers_found_one_charter() {
        start_in_any_order(campaign_seeds(0..200), 50);
    }
}
