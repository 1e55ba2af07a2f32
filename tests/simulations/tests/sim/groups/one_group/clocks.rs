//! One wrong clock beside a voter that is down.

use mosaik_tests::Observed;

use super::{Writers, secs, with_writers};
use crate::groups::clocks::Moments;

const DAY: i64 = 86_400_000;

#[test]
#[ignore = "heavy"]
fn one_wrong_clock_beside_missing_voter_moves_nothing() {
    for (ahead, leader) in [(DAY, 1), (DAY, 0), (-DAY, 1), (-DAY, 0)] {
        with_writers(0, 3, async |it: &mut Writers<Moments>| {
            it.found(3).await;
            let (first, began) = (it.group(0).execute(0).await.unwrap(), it.world.elapsed());
            let check = async |it: &Writers<Moments>, slack| {
                let seen = it.group(0).execute(0).await.unwrap();
                let expected = first + (it.world.elapsed() - began).as_millis() as u64;
                assert!(seen.abs_diff(expected) < slack, "{seen} is not {expected}");
            };
            it.kill(0..3).await;
            it.hosts[1].set_clock(ahead);
            it.start(0..2).await;
            it.online(10).await;
            if it.leader() != Some(leader) {
                it.group(1 - leader)
                    .transfer_leadership(it.hosts[leader].peer())
                    .await
                    .unwrap();
            }
            it.world.sleep(secs(20)).await;
            // The time of the restart is missing.
            check(it, 1500).await;
            let problems = it.network(0).health().problems;
            assert!(
                problems
                    .iter()
                    .any(|it| it.cause.contains("no majority agrees")),
                "{problems:?}"
            );
            it.start([2]).await;
            it.online(10).await;
            check(it, 200).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn group_time_ahead_of_most_clocks_is_reported() {
    with_writers(0, 3, async |it: &mut Writers<Moments>| {
        it.hosts.iter().for_each(|host| host.set_clock(DAY));
        it.found(3).await;
        it.group(0).execute(0).await.unwrap();
        it.hosts.iter().for_each(|host| host.set_clock(0));
        it.until_within(secs(30), "a warning", || {
            it.network(0).health().problems.iter().any(|it| {
                it.cause
                    .contains("the group's time is more than 10 s ahead")
            })
        })
        .await;
    });
}
