//! Voters that are replaced, lose entries, or run another build.

use std::time::Duration;

use mosaik::{
    groups::{Ctx, StateMachine},
    sim::Conditions,
};
use mosaik_tests::{Observed, machines::Counter};

use super::{Writers, secs, with_writers};

#[test]
#[ignore = "heavy"]
fn replacement_is_ready_only_once_it_votes() {
    for (is_durable, limit) in [(true, 40), (false, 6)] {
        with_writers(0, 7, async |it: &mut Writers| {
            if !is_durable {
                it.node = |node| node;
            }
            it.found(3).await;
            for old in 0..3 {
                it.kill([old]).await;
                it.start([old + 3]).await;
                it.until_within(secs(limit), "ready", || {
                    it.network(old + 3).health().is_ready
                })
                .await;
                assert_eq!(it.place(old + 3, old + 3), Some(true), "{}", it.explain());
            }
            // A writer that replaces nobody does not wait.
            it.start([6]).await;
            it.until_within(secs(2), "ready", || it.network(6).health().is_ready)
                .await;
            it.count_on(0).await;
        });
    }
}

#[test]
#[ignore = "heavy"]
fn new_writer_beside_learners_is_ready_only_once_the_voter_is_replaced() {
    with_writers(0, 6, async |it: &mut Writers| {
        it.options = |group| group.voters(3);
        let leader = it.found(5).await;
        let old = (0..5)
            .find(|at| *at != leader && it.place(leader, *at) == Some(true))
            .unwrap();
        it.kill([old]).await;
        it.start([5]).await;
        it.until_within(secs(40), "ready", || it.network(5).health().is_ready)
            .await;
        assert_eq!(it.place(leader, old), None);
    });
}

#[test]
#[ignore = "long"]
fn restarted_spare_writer_does_not_wait_for_a_missing_voter() {
    with_writers(0, 6, async |it: &mut Writers| {
        it.options = |group| group.voters(3);
        let leader = it.found(6).await;
        it.until_within(secs(10), "five members", || {
            it.group(leader).members().len() == 5
        })
        .await;
        let find = |place| (0..6).find(|at| *at != leader && it.place(leader, *at) == place);
        let (voter, spare) = (find(Some(true)).unwrap(), find(None).unwrap());
        it.kill([voter, spare]).await;
        it.start([spare]).await;
        it.until_within(secs(5), "ready", || it.network(spare).health().is_ready)
            .await;
    });
}

#[test]
#[ignore = "heavy"]
fn volatile_group_survives_crashes_eight_seconds_apart() {
    with_writers(0, 9, async |it: &mut Writers| {
        it.node = |node| node;
        it.options = |group| group.voters(3);
        it.found(3).await;
        for old in 0..6 {
            // Unlike a kill, a crash leaves the connections open for some seconds.
            it.hosts[old].crash().await;
            it.running.remove(&old);
            it.start([old + 3]).await;
            it.world.sleep(secs(8)).await;
        }
        it.count_on(0).await;
    });
}

#[test]
#[ignore = "heavy"]
fn volatile_group_keeps_its_declared_evict_after() {
    with_writers(0, 4, async |it: &mut Writers| {
        it.node = |node| node;
        it.options = |group| group.evict_after(secs(30));
        let leader = it.found(3).await;
        it.kill([(leader + 1) % 3]).await;
        it.start([3]).await;
        assert!(
            it.until_within(secs(40), "a voter", || it.place(leader, 3) == Some(true))
                .await
                > secs(25)
        );
    });
}

#[test]
#[ignore = "long"]
fn rollback_that_a_later_leader_has_overtaken_keeps_the_quorum() {
    for seed in 0..2 {
        with_writers(seed, 3, async |it: &mut Writers| {
            let a = it.found(3).await;
            let [b, c] = [1, 2].map(|n| (a + n) % 3);
            it.count_on(0).await;
            let image = it.hosts[b].disk().image();
            it.cut_off(&[c]);
            for _ in 0..20 {
                it.group(a).execute(1).await.unwrap();
                it.world.sleep(Duration::from_millis(50)).await;
            }
            it.kill([b, c]).await;
            it.hosts[b].disk().restore(&image);
            it.world.heal_all();
            it.cut_off(&[a]);
            it.start([b, c]).await;
            assert_eq!(it.group(b).execute(1).await.unwrap(), 4);
            it.world.heal_all();
            it.until_within(secs(40), "a loss", || it.says(a, "were lost"))
                .await;
            it.online(30).await;
            it.count_on(4).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn follower_that_lost_an_uncommitted_entry_gets_it_again() {
    with_writers(0, 5, async |it: &mut Writers| {
        it.options = |group| {
            group
                .founders(5)
                .heartbeat(secs(1))
                .election_timeout(secs(20), secs(30))
        };
        it.start(0..5).await;
        it.online(120).await;
        it.count_on(0).await;
        let leader = it.leader().unwrap();
        let [b, c, d, e] = [1, 2, 3, 4].map(|n| (leader + n) % 5);
        it.group(b).query(()).await.unwrap();
        let image = it.hosts[b].disk().image();
        it.kill([c, d, e]).await;
        assert!(
            tokio::time::timeout(secs(1), it.group(leader).execute(1))
                .await
                .is_err()
        );
        it.kill([b]).await;
        it.hosts[b].disk().restore(&image);
        it.start([b, c]).await;
        it.online(30).await;
        it.count_on(6).await;
    });
}

/// A build of the counter whose results are higher by 100.
#[derive(Debug, Default)]
struct Odd(Counter);

impl StateMachine for Odd {
    type Command = u64;
    type Output = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = <Counter as StateMachine>::Snapshot;

    fn apply(&mut self, ctx: &Ctx, add: u64) -> u64 {
        self.0.apply(ctx, add) + 100
    }

    fn query(&self, (): ()) -> u64 {
        self.0.value()
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0.snapshot()
    }

    fn restore(snapshot: Self::Snapshot) -> Self {
        Self(Counter::restore(snapshot))
    }
}

#[test]
fn caller_on_follower_of_another_build_gets_the_result_of_the_leader() {
    with_writers(0, 3, async |it: &mut Writers| {
        it.start(0..2).await;
        let host = &it.hosts[2];
        let network = host
            .run(host.builder("one", &it.hosts).data_dir("data").build())
            .await
            .unwrap()
            .unwrap();
        let odd = network
            .groups()
            .builder::<Odd>("g")
            .founders(3)
            .preference(mosaik::groups::Preference::Prefer)
            .join();
        it.until_within(secs(30), "the odd leader", || {
            odd.is_leader() && odd.is_online()
        })
        .await;
        // The leader's response can then overtake the commit.
        it.world.set_conditions(Conditions {
            jitter: Duration::from_millis(10),
            ..Conditions::default()
        });
        it.hosts[0]
            .disk()
            .set_sync_latency(Duration::from_millis(60));
        assert_eq!(it.group(0).execute(1).await.unwrap(), 101);
        // The leader may hand over, because a majority runs the other build.
        for sum in 2..10 {
            assert_eq!(it.group(0).execute(1).await.unwrap() % 100, sum);
        }
    });
}
