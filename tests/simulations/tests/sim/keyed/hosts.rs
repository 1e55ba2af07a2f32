//! The choice of a key's hosts, and their change after a death, a move or a drain.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;

use super::engines::{ENGINE, EVICT_AFTER, Engines, Market, builder, is_among};
use crate::outbox::site::{SIMULATION, check_words, require};

#[test]
#[ignore = "heavy"]
fn hosts_are_least_loaded_in_different_zones() {
    SIMULATION.run_and_compare(async |world| {
        let (engines, hosts) = (Engines::none(world).await, world.make_hosts(6));
        let zones = ["a", "a", "a", "b", "b", "c"];
        for (host, zone) in hosts.iter().zip(zones) {
            engines
                .run(host, builder(world, host).zone(zone), ENGINE)
                .await;
        }
        engines.until_directory().await;
        join_all((0..6).map(|key| engines.open(key))).await;
        let mut loads = [0; 6];
        for key in 0..6 {
            let chosen = engines.check(key, &[key.into()]).await;
            let chosen = (0..6).filter(|at| is_among(&hosts[*at], &chosen));
            assert_eq!(
                BTreeSet::from_iter(chosen.clone().map(|at| zones[at])).len(),
                3
            );
            chosen.for_each(|at| loads[at] += 1);
        }
        assert_eq!(loads, [2, 2, 2, 3, 3, 6]);
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn dead_host_is_replaced_and_erases_copy_on_return() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 4, &[7]).await;
        let old = engines.check(7, &[7]).await;
        engines.crash(&old[..1]).await;
        let began = world.elapsed();
        engines.markets.get(7).submit(1).await.unwrap();
        engines.check(7, &[7, 1]).await;
        let waited = world.elapsed() - began;
        assert!(
            waited > EVICT_AFTER && waited < EVICT_AFTER * 3,
            "{waited:?}"
        );
        engines.start(&old[..1]).await;
        engines.until_erased(&old[0]).await;
        assert!(!is_among(&old[0], &engines.check(7, &[7, 1]).await));
        engines.until_healthy().await;
        // A host with a leftover log would refuse the key.
        engines
            .markets
            .operator()
            .move_key("7", old[1].peer(), Some(old[0].peer()))
            .await
            .unwrap();
        assert!(is_among(&old[0], &engines.check(7, &[7, 1]).await));
        engines
    });
}

#[test]
#[ignore = "long"]
fn wiped_host_gets_its_key_again() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 3, &[7]).await;
        let hosts = engines.check(7, &[7]).await;
        engines.crash(&hosts[..1]).await;
        hosts[0].disk().wipe();
        engines.start(&hosts[..1]).await;
        engines.check(7, &[7]).await;
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn key_moves_away_and_back_while_it_serves() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 4, &[7]).await;
        let mut orders = vec![7];
        for round in 0..4 {
            let from = engines.check(7, &orders).await.remove(round % 3).peer();
            let to = engines.split(7).1[0].peer();
            let moving = async {
                let operator = engines.markets.operator();
                match round {
                    0 => drop(
                        engines
                            .desk
                            .groups()
                            .remove("market/7", from, None)
                            .await
                            .unwrap(),
                    ),
                    1 => operator.move_key("7", from, None).await.unwrap(),
                    _ => operator.move_key("7", from, Some(to)).await.unwrap(),
                }
            };
            futures::join!(moving, async {
                for order in 0..10 {
                    engines.markets.get(7).submit(order).await.unwrap();
                    orders.push(order);
                    world.sleep(Duration::from_millis(order * order)).await;
                }
            });
            engines.check(7, &orders).await;
            assert_eq!(engines.split(7).1[0].peer(), from);
        }
        let (hosts, spare) = engines.split(7);
        for (from, to) in [(&hosts[0], &hosts[1]), (&hosts[0], &world.host("desk"))] {
            engines
                .markets
                .operator()
                .move_key("7", from.peer(), Some(to.peer()))
                .await
                .unwrap_err();
        }
        engines.until_erased(&spare[0]).await;
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn drain_moves_all_keys_or_is_refused() {
    SIMULATION.run_and_compare(async |world| {
        let (engines, hosts) = (
            Engines::found(world, 5, &[1, 2, 3]).await,
            world.make_hosts(5),
        );
        let groups = engines.desk.groups();
        engines.node(&hosts[0]).drain().await.unwrap();
        groups.drain_at(hosts[1].peer(), &[]).await.unwrap();
        engines.crash(&hosts[1..2]).await;
        check_words(engines.node(&hosts[2]).drain().await.unwrap_err(), "host");
        check_words(
            groups.drain_at(hosts[3].peer(), &[]).await.unwrap_err(),
            "host",
        );
        let began = world.elapsed();
        engines.open(4).await;
        for key in 1..=4 {
            assert!(!is_among(
                &hosts[0],
                &engines.check(key, &[key.into()]).await
            ));
        }
        assert!(world.elapsed() - began < EVICT_AFTER / 2);
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn move_waits_for_removal_of_wiped_host() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 5, &[7]).await;
        let (old, to) = (engines.check(7, &[7]).await, engines.split(7).1.remove(0));
        let (from, operator) = (old[0].peer(), engines.markets.operator());
        // The target cannot catch up, so the old host keeps its vote.
        old.iter().for_each(|it| world.cut(it, &to));
        let check_move = async |to| match operator.move_key("7", from, to).await {
            Ok(()) => engines.check_removed(7, from, &old[1..]),
            Err(error) => check_words(error, "has not removed the old host"),
        };
        let until_leaving = async |count| {
            let step = async || {
                let info = engines.info(7).await?;
                require(info.leaving.len() == count, info)
            };
            engines.until_ok("other leaving hosts", step).await;
        };
        futures::join!(check_move(Some(to.peer())), async {
            until_leaving(1).await;
            engines.crash(&old[..1]).await;
            old[0].disk().wipe();
            engines.start(&old[..1]).await;
            until_leaving(0).await;
            // The directory no longer lists the old host, but a repeated move must not deny its vote.
            check_move(None).await;
            world.heal_all();
        });
        engines.check(7, &[7]).await;
        engines
    });
}

/// Cuts off the old host (0), the new host (1), or both, as soon as the new host has the key.
fn check_partitioned_change(is_drain: bool, sides: &[&[usize]]) {
    for side in sides {
        SIMULATION.run_and_compare(async |world| {
            let engines = Engines::found(world, 5, &[7]).await;
            let old = engines.check(7, &[7]).await;
            let change = async || match is_drain {
                true => engines
                    .node(&old[0])
                    .drain()
                    .await
                    .map(drop)
                    .map_err(anyhow::Error::from),
                false => Ok(engines
                    .markets
                    .operator()
                    .move_key("7", old[0].peer(), None)
                    .await?),
            };
            let change = async || {
                change().await?;
                engines.check_removed(7, old[0].peer(), &old[1..]);
                anyhow::Ok(())
            };
            let (changed, ()) = futures::join!(change(), async {
                let new = engines
                    .until_ok("a new host", async || {
                        engines
                            .split(7)
                            .0
                            .into_iter()
                            .find(|it| !is_among(it, &old))
                            .ok_or("none")
                    })
                    .await;
                engines.isolate(&Vec::from_iter(
                    side.iter().map(|at| [&old[0], &new][*at].clone()),
                ));
                engines.markets.get(7).submit(1).await.unwrap();
                world.sleep(EVICT_AFTER * 2).await;
                world.heal_all();
            });
            if is_drain && changed.is_err() {
                engines.until_ok("a drain", change).await;
            }
            assert!(!is_among(&old[0], &engines.check(7, &[7, 1]).await));
            engines
        });
    }
}

#[test]
#[ignore = "heavy"]
fn move_ends_despite_partition() {
    check_partitioned_change(false, &[&[1]]);
}

#[test]
#[ignore = "heavy"]
fn drain_ends_despite_partition() {
    check_partitioned_change(true, &[&[0, 1]]);
}

#[test]
#[ignore = "longest"]
fn longest_changes_end_despite_other_partitions() {
    check_partitioned_change(false, &[&[0], &[0, 1]]);
    check_partitioned_change(true, &[&[0], &[1]]);
}

#[test]
#[ignore = "heavy"]
fn move_fails_if_another_host_replaces_target() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 5, &[7]).await;
        let (from, to) = (
            engines.check(7, &[7]).await[0].peer(),
            &engines.split(7).1[..1],
        );
        let patient = Market::group_builder(&engines.desk)
            .named("market")
            .command_timeout(EVICT_AFTER * 6)
            .keyed();
        let moving = patient.operator().move_key("7", from, Some(to[0].peer()));
        let (moved, ()) = futures::join!(moving, async {
            engines
                .until_ok("the target's member", async || {
                    require(engines.split(7).0.len() == 4, "none")
                })
                .await;
            engines.crash(to).await;
        });
        let error = moved.unwrap_err().to_string();
        assert!(error.contains("replaced the target"), "{error}");
        engines.check(7, &[7]).await;
        engines
    });
}
