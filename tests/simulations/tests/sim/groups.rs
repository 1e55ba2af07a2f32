//! Groups under faults. Every history is linearizable, every acknowledged command is applied
//! exactly once, and the group recovers after the last fault.

use std::time::Duration;

use mosaik::{Group, sim::World};
use mosaik_tests::{
    groups::{campaign, followers, kinds},
    machines::Counter,
    report_seeds, simulated, within,
};

/// Runs `seeds` seeds of the named kind, and checks that commands and queries completed.
fn survive(name: &str, first: u64, seeds: u64) {
    let kinds = kinds();
    let kind = kinds.iter().find(|kind| kind.name == name).unwrap();
    let (seeds, seen) = campaign(kind, first..first + seeds);
    println!("{name}: {seen:?}");
    report_seeds(&format!("groups: {name}"), seeds);
    assert!(seen.acknowledged > seeds && seen.queries > 0, "{seen:?}");
    assert_eq!(seen.imports > 0, kind.plan.restores, "{seen:?}");
}

#[test]
fn durable_group_survives_one_seed() {
    survive("durable, 3 and an observer", 1, 1);
}

#[test]
#[ignore = "long"]
fn durable_groups_survive_a_few_seeds() {
    survive("durable, 3 and an observer", 2, 1);
    survive("durable, 3, and clients", 10_001, 1);
    survive("durable, 2", 4001, 1);
}

#[test]
#[ignore = "long"]
fn volatile_groups_survive_a_few_seeds() {
    survive("volatile, 5 and an observer", 1001, 1);
    survive("lazy, volatile, 5", 8001, 1);
    survive("crowded, volatile, 5", 13_001, 1);
}

#[test]
#[ignore = "long"]
fn durable_groups_survive_crashes_of_all() {
    survive("durable, 3 and an observer", 0, 6);
}

#[test]
#[ignore = "long"]
fn volatile_groups_survive_partitions_and_pauses() {
    survive("volatile, 5 and an observer", 1000, 4);
}

#[test]
#[ignore = "long"]
fn volatile_groups_survive_one_crash() {
    survive("volatile, 3, a crash", 2000, 4);
}

#[test]
#[ignore = "long"]
fn durable_groups_survive_bad_disks() {
    survive("durable, 3, bad disks", 3000, 5);
}

#[test]
#[ignore = "long"]
fn durable_group_survives_failing_disks_for_a_few_seeds() {
    survive("durable, 3, failed syncs", 14_001, 2);
    survive("durable, 3, damaged files", 15_001, 2);
}

#[test]
#[ignore = "long"]
fn durable_groups_survive_failed_syncs() {
    survive("durable, 3, failed syncs", 14_003, 4);
}

#[test]
#[ignore = "long"]
fn durable_groups_survive_damaged_files() {
    survive("durable, 3, damaged files", 15_003, 4);
    survive("durable, 5, damaged files", 16_001, 2);
}

#[test]
#[ignore = "long"]
fn groups_survive_an_odd_member_and_restores_for_one_seed() {
    survive("durable, 3, an odd member", 17_001, 1);
    survive("durable, 3, restores", 19_001, 1);
}

#[test]
#[ignore = "long"]
fn groups_repair_an_odd_member_under_faults() {
    survive("durable, 3, an odd member", 17_002, 5);
    survive("volatile, 5, an odd member", 18_001, 2);
}

#[test]
#[ignore = "long"]
fn exports_and_imports_survive_faults() {
    survive("durable, 3, restores", 19_002, 4);
}

#[test]
#[ignore = "long"]
fn timers_and_leader_tasks_survive_all_faults() {
    // An even seed adds timers to a running group, and an odd seed changes them.
    survive("timers, 3", 40_000, 2);
    let kinds = [
        "bad disks",
        "failed syncs",
        "damaged files",
        "broken links",
        "far",
    ];
    for (seed, kind) in (40_003..).zip(kinds) {
        survive(&format!("timers, {kind}"), seed, 1);
    }
}

/// A leader that reopens its storage after a failure can lead again as the same member. A follower
/// then sees no leader change, but must still abandon its stream to the stopped replica, which
/// rejects every command.
#[test]
#[ignore = "long"]
fn forwarding_resumes_after_leader_reopens_log() {
    survive("durable, 3, bad disks", 2_003_635, 1);
}

#[test]
#[ignore = "long"]
fn quiescing_durable_groups_survive_crashes() {
    survive("lazy, 3", 7000, 8);
}

#[test]
#[ignore = "long"]
fn quiescing_groups_survive_partitions_and_pauses() {
    survive("lazy, volatile, 5", 8000, 6);
}

#[test]
#[ignore = "long"]
fn groups_across_an_ocean_survive_crashes() {
    survive("far, durable, 3", 9000, 2);
}

#[test]
#[ignore = "long"]
fn two_members_survive_crashes() {
    survive("durable, 2", 4000, 10);
}

#[test]
#[ignore = "long"]
fn seven_members_survive_crashes() {
    survive("durable, 7", 5000, 2);
}

#[test]
#[ignore = "long"]
fn one_founder_survives_crashes() {
    survive("durable, 1", 6000, 8);
}

#[test]
#[ignore = "long"]
fn clients_survive_serving_member_crashes() {
    survive("durable, 3, and clients", 10_000, 3);
}

#[test]
#[ignore = "long"]
fn clients_of_quiescing_groups_survive_faults() {
    survive("lazy, volatile, 5, and clients", 11_000, 4);
}

#[test]
#[ignore = "long"]
fn batched_commands_survive_crashes() {
    survive("crowded, durable, 3, and a client", 12_000, 4);
}

#[test]
#[ignore = "long"]
fn batched_commands_survive_partitions_and_pauses() {
    survive("crowded, volatile, 5", 13_000, 3);
}

#[test]
#[ignore = "long"]
fn followers_catch_up_and_fail_over() {
    let (before, after) = followers(20);
    println!("seen by 20 followers within {before:?}, within {after:?} after a crash");
    assert!(before < Duration::from_secs(1), "{before:?}");
    assert!(after < Duration::from_secs(10), "{after:?}");
}

#[test]
#[ignore = "long"]
fn observer_detects_lost_quorum() {
    let world = World::new(11);
    world.run(async {
        let hosts = world.make_hosts(3);
        let mut networks = Vec::new();
        let mut groups: Vec<Group<Counter>> = Vec::new();
        for (n, host) in hosts.iter().enumerate() {
            let network = simulated(&world, host).await;
            let builder = network.groups().builder("counter").founders(2);
            groups.push(if n < 2 {
                builder.join()
            } else {
                builder.observe()
            });
            networks.push(network);
        }
        let observer = &groups[2];
        within(observer.when().online()).await;
        assert_eq!(within(observer.execute(1)).await.unwrap(), 1);
        // The observer reaches both voters, but the voters cannot reach each other.
        world.cut(&hosts[0], &hosts[1]);
        within(observer.when().offline()).await;
        let lacks = || {
            let explanation = observer.explain().to_string();
            explanation.contains("1 of the 2 voters needed are connected")
        };
        let reported = async {
            while !lacks() {
                world.sleep(Duration::from_millis(100)).await;
            }
        };
        within(reported).await;
        world.sleep(Duration::from_secs(30)).await;
        assert!(!observer.is_online());
        world.heal(&hosts[0], &hosts[1]);
        within(observer.when().online()).await;
        assert_eq!(within(observer.execute(1)).await.unwrap(), 2);
    });
}

#[test]
#[ignore = "long"]
fn groups_survive_broken_links() {
    survive("broken links, 3, an observer and a client", 30_000, 2);
    survive("broken links, lazy, 5", 31_000, 2);
}

#[test]
#[ignore = "long"]
fn groups_survive_many_writers_slow_links_and_a_wrong_clock() {
    survive("durable, 10", 60_000, 1);
    survive("durable, 20", 61_000, 1);
    survive("steps in the round trip", 62_000, 2);
    survive("timers, a wrong clock", 63_000, 2);
}
