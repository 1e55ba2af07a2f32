//! Round trips and disks that become slower than they were at the founding.

use std::time::Duration;

use mosaik::sim::Conditions;
use mosaik_tests::Observed;

use super::{Writers, secs, with_writers};

fn round_trip(millis: u64) -> Conditions {
    Conditions {
        latency: Duration::from_millis(millis) / 2,
        ..Conditions::default()
    }
}

/// Sends commands from each member in turn for `seconds`, and returns the longest call.
async fn longest_call(it: &Writers, seconds: u64) -> Duration {
    let (end, mut longest) = (it.world.elapsed() + secs(seconds), Duration::ZERO);
    while it.world.elapsed() < end {
        for group in it.groups() {
            let began = it.world.elapsed();
            assert!(group.execute(1).await.is_ok(), "{}", it.explain());
            longest = longest.max(it.world.elapsed() - began);
            it.world.sleep(Duration::from_millis(300)).await;
        }
    }
    longest
}

/// Kills the leader, starts it again, and returns the time for which the group had no leader.
async fn failover(it: &mut Writers) -> Duration {
    longest_call(it, 1).await;
    let leader = it.leader().unwrap();
    it.kill([leader]).await;
    let took = it
        .until_within(secs(30), "a leader", || it.leader().is_some())
        .await;
    longest_call(it, 1).await;
    it.start([leader]).await;
    it.online(60).await;
    took
}

#[test]
#[ignore = "heavy"]
fn step_in_round_trip_pauses_group_for_less_than_ten_seconds() {
    for (seed, millis, idle) in [(0, 200, 0), (1, 1000, 0), (2, 1000, 10), (3, 400, 10)] {
        with_writers(seed, 3, async |it: &mut Writers| {
            it.found(3).await;
            it.count_on(0).await;
            // An idle group quiesces.
            it.world.sleep(secs(idle)).await;
            it.world.set_conditions(round_trip(millis));
            let longest = longest_call(it, 15).await;
            println!("{millis} ms: {longest:?}");
            assert!(longest < secs(10));
        });
    }
}

#[test]
#[ignore = "heavy"]
fn failover_works_at_one_second_and_is_fast_again_afterwards() {
    for seed in 0..4 {
        with_writers(seed, 3, async |it: &mut Writers| {
            it.found(3).await;
            let before = failover(it).await;
            it.world.set_conditions(round_trip(1000));
            longest_call(it, 10).await;
            let slow = failover(it).await;
            it.world.set_conditions(Conditions::default());
            it.world.sleep(secs(60)).await;
            assert!(!it.explain().contains("timing"), "{}", it.explain());
            let after = failover(it).await;
            println!("{before:?}, {slow:?}, {after:?}");
            assert!(after <= before * 3 / 2);
        });
    }
}

#[test]
#[ignore = "long"]
fn leader_behind_slow_link_hands_over() {
    with_writers(0, 3, async |it: &mut Writers| {
        let slow = it.found(3).await;
        (0..3).for_each(|other| it.delay(slow, other, 100));
        it.until_within(secs(20), "another leader", || {
            it.leader().is_some_and(|leader| leader != slow)
        })
        .await;
        longest_call(it, 3).await;
        assert!(!it.says(it.leader().unwrap(), "timing"), "{}", it.explain());
    });
}

#[test]
#[ignore = "heavy"]
fn slowness_that_follows_the_lead_moves_it_once_a_minute() {
    with_writers(0, 3, async |it: &mut Writers| {
        let mut slow = it.found(3).await;
        for expected in [secs(7)..secs(20), secs(60)..secs(80)] {
            (0..3).for_each(|other| it.delay(slow, other, 100));
            let has_moved = || it.leader().is_some_and(|leader| leader != slow);
            let began = it.world.elapsed();
            while !has_moved() && it.world.elapsed() - began < expected.end {
                longest_call(it, 1).await;
            }
            let took = it.world.elapsed() - began;
            assert!(expected.contains(&took), "{took:?}");
            (0..3).for_each(|other| it.delay(slow, other, 1));
            slow = it.leader().unwrap();
        }
    });
}

#[test]
#[ignore = "long"]
fn leader_with_slow_spells_keeps_the_lead() {
    with_writers(0, 3, async |it: &mut Writers| {
        let leader = it.found(3).await;
        for millis in [100, 1].repeat(6) {
            (0..3).for_each(|other| it.delay(leader, other, millis));
            it.group(leader).execute(1).await.unwrap();
            it.world.sleep(secs(2)).await;
            assert_eq!(it.leader(), Some(leader));
        }
    });
}

#[test]
#[ignore = "long"]
fn paused_follower_changes_no_timing() {
    with_writers(0, 3, async |it: &mut Writers| {
        let leader = it.found(3).await;
        let follower = &it.hosts[(leader + 1) % 3];
        for step in 0..20 {
            if step % 5 < 3 {
                follower.pause()
            } else {
                follower.resume()
            }
            it.group(leader).execute(1).await.unwrap();
            it.world.sleep(Duration::from_millis(500)).await;
            assert!(!it.says(leader, "timing"), "{}", it.explain());
        }
    });
}

#[test]
#[ignore = "long"]
fn members_whose_votes_take_long_to_store_elect_a_leader() {
    with_writers(0, 3, async |it: &mut Writers| {
        let leader = it.found(3).await;
        it.count_on(0).await;
        it.hosts
            .iter()
            .for_each(|host| host.disk().set_sync_latency(Duration::from_millis(400)));
        it.kill([leader]).await;
        it.until_within(secs(60), "a leader", || it.leader().is_some())
            .await;
        it.count_on(3).await;
    });
}
