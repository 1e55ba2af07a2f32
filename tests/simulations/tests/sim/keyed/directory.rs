//! Keys outlive a directory that is down, stale, lost or founded twice.

use std::{assert_matches, io::ErrorKind, time::Duration};

use mosaik::{GroupError, keyed::KeyError, sim::Host};

use super::engines::{DIRECTORY, ENGINE, Engines, builder, exports, markets, member};
use crate::outbox::site::{SIMULATION, check_words, export, import, require};

#[test]
#[ignore = "heavy"]
fn hosts_restart_and_serve_while_directory_is_down() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 5, &[7]).await;
        engines.check(7, &[7]).await;
        let (hosts, others) = engines.split(7);
        engines.crash(&world.make_hosts(5)).await;
        engines.start(&hosts[..2]).await;
        let node = engines.node(&hosts[0]);
        engines.markets.get(7).submit(1).await.unwrap();
        markets(&node).get(7).submit(2).await.unwrap();
        assert!(!member(&node, DIRECTORY).unwrap().is_online);
        let (created, called) = futures::join!(engines.markets.create(8), async {
            engines.markets.get(9).orders().await
        });
        assert_matches!(created, Err(KeyError::Directory(_)));
        assert!(!matches!(called.unwrap_err(), GroupError::UnknownKey(_)));
        engines.start(&others).await;
        engines.check(7, &[7, 1, 2]).await;
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn older_directory_adopts_keys_and_erases_nothing() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 4, &[6, 7]).await;
        let (desk, older) = (
            &engines.markets,
            export(&engines.desk, DIRECTORY).await.unwrap(),
        );
        let from = engines.check(7, &[7]).await[0].peer();
        desk.operator().move_key("7", from, None).await.unwrap();
        desk.delete(6).await.unwrap();
        engines.open(8).await;
        import(&engines.desk, &older, true).await.unwrap();
        desk.create(8).await.unwrap();
        engines.check(8, &[8]).await;
        assert!(
            engines
                .check(7, &[7])
                .await
                .iter()
                .all(|it| it.peer() != from)
        );
        // The directory has forgotten the deletion, and must not found that key empty.
        desk.create(6).await.unwrap();
        engines.until_fault("market/6").await;
        assert!(engines.split(6).0.is_empty());
        desk.operator().discard("6").await.unwrap();
        engines.until_healthy().await;
        engines
    });
}

#[test]
#[ignore = "long"]
fn deletion_known_from_backup_is_not_confirmed() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 3, &[7]).await;
        let desk = &engines.markets;
        desk.delete(7).await.unwrap();
        // The first deletion is known for sure.
        desk.delete(7).await.unwrap();
        let older = export(&engines.desk, DIRECTORY).await.unwrap();
        import(&engines.desk, &older, true).await.unwrap();
        let deleted = desk.delete(7).await;
        assert_matches!(deleted, Err(KeyError::Unknown));
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn move_fails_if_directory_is_restored_meanwhile() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 5, &[7]).await;
        let from = engines.check(7, &[7]).await[0].peer();
        let older = export(&engines.desk, DIRECTORY).await.unwrap();
        let to = engines.split(7).1.remove(0);
        let moving = engines
            .markets
            .operator()
            .move_key("7", from, Some(to.peer()));
        let (moved, ()) = futures::join!(moving, async {
            engines
                .until_ok("the target's member", async || {
                    require(engines.split(7).0.len() == 4, "none")
                })
                .await;
            engines.crash(&[to]).await;
            import(&engines.desk, &older, true).await.unwrap();
        });
        check_words(moved.unwrap_err(), "during the move");
        engines.check(7, &[7]).await;
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn repeated_move_waits_for_unlisted_member() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 5, &[7]).await;
        let hosts = engines.check(7, &[7]).await;
        let (from, to) = (hosts[0].peer(), engines.split(7).1[0].peer());
        let older = export(&engines.desk, DIRECTORY).await.unwrap();
        engines.crash(&hosts[..1]).await;
        let moving = async || {
            let operator = engines.markets.operator();
            operator.move_key("7", from, Some(to)).await
        };
        let target = engines.until_ok("the target's member", async || {
            require(engines.split(7).0.len() == 3, "none")
        });
        tokio::select! {
            biased;
            () = target => {}
            moved = moving() => panic!("no member before {moved:?}"),
        }
        import(&engines.desk, &older, true).await.unwrap();
        engines.until_ok("the move", moving).await;
        engines.check_removed(7, from, &hosts[1..]);
        engines
    });
}

async fn charter(node: &mosaik::Network, group: &str) -> [u8; 16] {
    let report = node.groups().report(group).await.unwrap();
    report.answers().find_map(|it| it.charter).unwrap()
}

/// Ends a charter of the directory, and waits until the other charter knows of its keys.
async fn end(engines: &Engines, charter: [u8; 16]) {
    let groups = engines.desk.groups();
    engines
        .until_ok("the charter's end", async || {
            groups.end_charter(DIRECTORY, charter, None).await
        })
        .await;
    engines.until_fault("keys of another directory").await;
    let created = engines.markets.create(9).await;
    assert_matches!(created, Err(KeyError::OtherDirectory));
}

#[test]
#[ignore = "heavy"]
fn lost_directory_founds_nothing_until_adoption() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 5, &[7]).await;
        let lost = [&engines.check(7, &[7]).await[..1], &engines.split(7).1].concat();
        let charter = charter(&engines.desk, DIRECTORY).await;
        engines.crash(&lost).await;
        lost.iter().for_each(|it| it.disk().wipe());
        engines.start(&lost).await;
        end(&engines, charter).await;
        engines.markets.get(7).submit(1).await.unwrap();
        assert_eq!(engines.markets.operator().adopt().await.unwrap(), 1);
        assert_eq!(engines.markets.keys().await.unwrap(), [7]);
        engines.open(9).await;
        engines.check(7, &[7, 1]).await;
        engines.until_healthy().await;
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn new_directory_never_lists_no_key_beside_old_hosts() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 5, &[7]).await;
        let lost = [&engines.check(7, &[7]).await[..1], &engines.split(7).1].concat();
        let charter = charter(&engines.desk, DIRECTORY).await;
        engines.crash(&lost).await;
        let groups = engines.desk.groups();
        engines
            .until_ok("the charter's end", async || {
                groups.end_charter(DIRECTORY, charter, None).await
            })
            .await;
        lost.iter().for_each(|it| it.disk().wipe());
        engines.start(&lost).await;
        let markets = markets(&engines.node(&lost[0]));
        engines
            .until_ok("a refusal", async || {
                let keys = markets.keys().await;
                assert!(keys.is_err(), "{keys:?}");
                require(matches!(keys, Err(KeyError::OtherDirectory)), keys)
            })
            .await;
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn new_nodes_that_are_cut_off_found_no_key() {
    SIMULATION.run_and_compare(async |world| {
        let (engines, hosts) = (Engines::none(world).await, world.make_hosts(6));
        engines.isolate(&hosts[3..]);
        for host in &hosts {
            let builder = builder(world, host)
                .name(host.name())
                .founded_by(["n1", "n2", "n3"]);
            engines.run(host, builder, ENGINE).await;
        }
        engines.open(7).await;
        let new = markets(&engines.node(&hosts[3]));
        assert_matches!(new.create(7).await, Err(KeyError::Directory(_)));
        world.heal_all();
        new.create(7).await.unwrap();
        assert_eq!(new.get(7).orders().await.unwrap(), [7]);
        engines.until_directory().await;
        // The desk offers the directory only the hosts that it has found again since the partition.
        let has_found_all = || engines.desk.discovery().catalog().len() == hosts.len();
        let found = async || require(has_found_all(), "too few peers");
        engines.until_ok("all hosts", found).await;
        engines.open(8).await;
        // The directory's choice overrides `founded_by`.
        assert_eq!(engines.check(8, &[8]).await[0].name(), "n4");
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn history_under_second_directory_is_set_aside() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 3, &[7]).await;
        let new = &world.make_hosts(6)[3..];
        engines.isolate(new);
        engines.start(new).await;
        let node = engines.node(&new[0]);
        let rivals = markets(&node);
        for key in [7, 8] {
            engines
                .until_ok("a key", async || rivals.create(key).await)
                .await;
            rivals.get(key).submit(100).await.unwrap();
        }
        let charter = charter(&node, DIRECTORY).await;
        world.heal_all();
        engines.until_fault("`market/7` has a second history").await;
        end(&engines, charter).await;
        assert_eq!(engines.markets.operator().adopt().await.unwrap(), 1);
        engines.until_fault("aside").await;
        engines.check(7, &[7]).await;
        engines.check(8, &[100]).await;
        assert_eq!(rivals.get(7).orders().await.unwrap(), [7]);
        engines.markets.operator().forget("7").await.unwrap();
        for host in new {
            engines
                .until_ok("an export", async || {
                    require(exports(host).contains(&vec![100]), exports(host))
                })
                .await;
        }
        engines.until_healthy().await;
        engines
    });
}

/// Abandons a deletion of the key 7 once the hosts have frozen it.
async fn freeze(engines: &Engines, hosts: &[Host]) {
    let record = |host: &Host| {
        let mut files = host.disk().files().into_iter();
        host.disk()
            .read(files.find(|it| it.extension().is_some_and(|it| it == "key"))?)
    };
    let before = record(&hosts[0]);
    let frozen = async {
        while hosts.iter().any(|it| record(it) == before) {
            engines.world.sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = frozen => {}
        deleted = engines.markets.delete(7) => panic!("no freeze before {deleted:?}"),
    }
}

#[test]
#[ignore = "heavy"]
fn frozen_key_is_offline_until_directory_returns() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 5, &[7]).await;
        let (hosts, client) = (engines.check(7, &[7]).await, engines.markets.get(7));
        let lost = [&hosts[2..], &engines.split(7).1].concat();
        freeze(&engines, &hosts).await;
        engines.crash(&lost).await;
        engines.until_fault("a deletion has stopped").await;
        engines
            .until_ok("an offline client", async || {
                require(!client.is_online(), "online")
            })
            .await;
        engines.start(&lost).await;
        engines
            .until_ok("a thaw", async || client.submit(1).await)
            .await;
        engines.check(7, &[7, 1]).await;
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn frozen_key_is_offline_until_new_directory_adopts_it() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 5, &[7]).await;
        let hosts = engines.check(7, &[7]).await;
        let lost = [&hosts[2..], &engines.split(7).1].concat();
        let charter = charter(&engines.desk, DIRECTORY).await;
        freeze(&engines, &hosts).await;
        engines.crash(&lost).await;
        lost.iter().for_each(|it| it.disk().wipe());
        engines.start(&lost).await;
        end(&engines, charter).await;
        engines.until_directory().await;
        // Each host looks at the directory once a second.
        world.sleep(Duration::from_secs(2)).await;
        for host in &hosts[..2] {
            let it = member(&engines.node(host), "market/7").unwrap();
            assert!(!it.is_online, "{it:?}");
        }
        engines.markets.operator().adopt().await.unwrap();
        engines
            .until_ok("a thaw", async || engines.markets.get(7).submit(1).await)
            .await;
        engines.check(7, &[7, 1]).await;
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn follower_that_missed_the_freeze_is_offline_too() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 5, &[7]).await;
        let hosts = engines.check(7, &[7]).await;
        engines.crash(&hosts[..1]).await;
        // The first host lacks this order, so it cannot become the leader.
        engines.markets.get(7).submit(1).await.unwrap();
        freeze(&engines, &hosts[1..]).await;
        engines
            .crash(&[&hosts[2..], &engines.split(7).1].concat())
            .await;
        engines.start(&hosts[..1]).await;
        engines
            .until_ok("an offline follower", async || {
                let it = member(&engines.node(&hosts[0]), "market/7").unwrap_or_default();
                let waits = format!("{:?}", it.waits);
                require(
                    !it.is_online && waits.contains("a deletion has stopped"),
                    waits,
                )
            })
            .await;
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn end_erases_the_copy_of_a_key_only_after_an_export() {
    for is_readable in [true, false] {
        SIMULATION.run_and_compare(async |world| {
            let engines = Engines::found(world, 3, &[7]).await;
            let (hosts, groups) = (engines.check(7, &[7]).await, engines.desk.groups());
            let charter = charter(&engines.desk, "market/7").await;
            // The restart empties the cache of the log.
            engines.crash(&hosts).await;
            engines.start(&hosts[..1]).await;
            // Without a quorum, a charter ends only after the time for an election.
            let ended = engines.until_ok("the lone host's verdict", async || {
                let disk = hosts[0].disk();
                let report = groups
                    .report("market/7")
                    .await
                    .map_err(|it| it.to_string())?;
                let has_charter = report.answers().any(|it| it.charter.is_some());
                require(has_charter, &report)?;
                disk.fail_reads((!is_readable).then_some(ErrorKind::Other));
                let ended = groups.end_charter("market/7", charter, None).await;
                disk.repair();
                require(!format!("{ended:?}").contains("JustLost"), &ended).map(|()| ended)
            });
            let ended = ended.await;
            assert_eq!(ended.is_ok(), is_readable, "{ended:?}");
            if is_readable {
                assert_eq!(exports(&hosts[0]), [[7]]);
            } else {
                // Two hosts are a quorum only if both have their copy.
                engines.crash(&hosts[..1]).await;
                engines.start(&hosts[..2]).await;
                let orders =
                    engines.until_ok("a quorum", async || engines.markets.get(7).orders().await);
                assert_eq!(orders.await, [7]);
            }
            engines
        });
    }
}
