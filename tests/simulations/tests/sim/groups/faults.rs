//! Groups under faults. Every history is linearizable, every acknowledged command is applied
//! exactly once, and the group recovers after the last fault.

use std::{ops::Range, time::Duration};

use mosaik::{Group, sim::World};
use mosaik_tests::{
    groups::{campaign, followers, kinds},
    machines::Counter,
    report_seeds, simulated, within,
};

/// Runs seeds of the named kind, and checks that commands and queries completed.
fn survive(name: &str, seeds: Range<u64>) {
    let kinds = kinds();
    let kind = kinds.iter().find(|kind| kind.name == name).unwrap();
    let (seeds, seen) = campaign(kind, seeds);
    println!("{name}: {seen:?}");
    report_seeds(&format!("groups: {name}"), seeds);
    assert!(seen.acknowledged > seeds && seen.queries > 0, "{seen:?}");
    assert_eq!(seen.imports > 0, kind.plan.restores, "{seen:?}");
}

#[test]
fn durable_group_survives_one_seed() {
    survive("durable, 3 and an observer", 1..2);
}

/// A leader that reopens its storage after a failure can lead again as the same member. A follower
/// then sees no leader change, but must still abandon its stream to the stopped replica, which
/// rejects every command.
#[test]
#[ignore = "long"]
fn forwarding_resumes_after_leader_reopens_log() {
    survive("durable, 3, bad disks", 2_003_635..2_003_636);
}

#[test]
#[ignore = "heavy"]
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

mod campaign {
    use mosaik_tests::{campaign_seeds, campaign_size};

    use super::*;

    #[test]
    #[ignore = "long"]
    fn durable_groups_survive_crashes_of_all() {
        survive("durable, 3 and an observer", campaign_seeds(0..6));
    }

    #[test]
    #[ignore = "long"]
    fn volatile_groups_survive_partitions_and_pauses() {
        survive("volatile, 5 and an observer", campaign_seeds(1000..1004));
    }

    #[test]
    #[ignore = "long"]
    fn volatile_groups_survive_one_crash() {
        survive("volatile, 3, a crash", campaign_seeds(2000..2004));
    }

    #[test]
    #[ignore = "long"]
    fn durable_groups_survive_bad_disks() {
        survive("durable, 3, bad disks", campaign_seeds(3000..3005));
    }

    #[test]
    #[ignore = "long"]
    fn durable_groups_survive_failed_syncs() {
        survive("durable, 3, failed syncs", campaign_seeds(14_001..14_007));
    }

    #[test]
    #[ignore = "long"]
    fn durable_groups_survive_damaged_files() {
        survive("durable, 3, damaged files", campaign_seeds(15_001..15_007));
        survive("durable, 5, damaged files", campaign_seeds(16_001..16_003));
    }

    #[test]
    #[ignore = "long"]
    fn groups_agree_with_an_odd_member_under_faults() {
        survive("durable, 3, an odd member", campaign_seeds(17_001..17_007));
        survive("volatile, 5, an odd member", campaign_seeds(18_001..18_003));
    }

    #[test]
    #[ignore = "long"]
    fn exports_and_imports_survive_faults() {
        survive("durable, 3, restores", campaign_seeds(19_001..19_006));
    }

    #[test]
    #[ignore = "long"]
    fn timers_and_leader_tasks_survive_all_faults() {
        // An even seed adds timers to a running group, and an odd seed changes them.
        survive("timers, 3", campaign_seeds(40_000..40_002));
        let kinds = [
            "bad disks",
            "failed syncs",
            "damaged files",
            "broken links",
            "far",
        ];
        // Short campaigns meet these faults only without timers.
        for (seed, kind) in (40_003..).zip(kinds).take(campaign_size(kinds.len(), 0)) {
            survive(&format!("timers, {kind}"), campaign_seeds(seed..seed + 1));
        }
    }

    #[test]
    #[ignore = "long"]
    fn quiescing_durable_groups_survive_crashes() {
        survive("lazy, 3", campaign_seeds(7000..7008));
    }

    #[test]
    #[ignore = "long"]
    fn quiescing_groups_survive_partitions_and_pauses() {
        survive("lazy, volatile, 5", campaign_seeds(8000..8006));
    }

    #[test]
    #[ignore = "long"]
    fn groups_across_an_ocean_survive_crashes() {
        survive("far, durable, 3", campaign_seeds(9000..9002));
    }

    #[test]
    #[ignore = "long"]
    fn two_members_survive_crashes() {
        survive("durable, 2", campaign_seeds(4000..4010));
    }

    #[test]
    #[ignore = "long"]
    fn seven_members_survive_crashes() {
        survive("durable, 7", campaign_seeds(5000..5002));
    }

    #[test]
    #[ignore = "long"]
    fn one_founder_survives_crashes() {
        survive("durable, 1", campaign_seeds(6000..6008));
    }

    #[test]
    #[ignore = "long"]
    fn clients_survive_serving_member_crashes() {
        survive("durable, 3, and clients", campaign_seeds(10_000..10_003));
    }

    #[test]
    #[ignore = "long"]
    fn clients_of_quiescing_groups_survive_faults() {
        survive(
            "lazy, volatile, 5, and clients",
            campaign_seeds(11_000..11_004),
        );
    }

    #[test]
    #[ignore = "long"]
    fn reads_survive_transfers_and_changes_of_voters() {
        survive("steered, durable, 4", campaign_seeds(70_000..70_002));
        survive("steered, volatile, 4", campaign_seeds(71_000..71_002));
        survive("steered, volatile, 5", campaign_seeds(72_000..72_002));
    }

    #[test]
    #[ignore = "long"]
    fn batched_commands_survive_crashes() {
        survive(
            "crowded, durable, 3, and a client",
            campaign_seeds(12_000..12_004),
        );
    }

    #[test]
    #[ignore = "long"]
    fn batched_commands_survive_partitions_and_pauses() {
        survive("crowded, volatile, 5", campaign_seeds(13_000..13_003));
    }

    #[test]
    #[ignore = "long"]
    fn groups_survive_broken_links() {
        survive(
            "broken links, 3, an observer and a client",
            campaign_seeds(30_000..30_002),
        );
        survive("broken links, lazy, 5", campaign_seeds(31_000..31_002));
    }

    #[test]
    #[ignore = "long"]
    fn groups_survive_many_writers_slow_links_and_a_wrong_clock() {
        survive("durable, 10", campaign_seeds(60_000..60_001));
        if campaign_size(true, false) {
            survive("durable, 20", campaign_seeds(61_000..61_001));
        }
        survive("steps in the round trip", campaign_seeds(62_000..62_002));
        survive("timers, a wrong clock", campaign_seeds(63_000..63_002));
    }
}
