//! Founders that are lost before the other founders have seen their charter established.

use mosaik_tests::Observed as _;

use super::{Writers, secs, with_writers};

#[test]
#[ignore = "long"]
fn founding_without_a_lost_disk_is_recovered() {
    with_writers(0, 3, async |it: &mut Writers| {
        let [sealed, pledged, lost] = lose_disk_while_founding(it).await;
        it.start([lost]).await;
        let advice = || it.says(sealed, "mosaik group recover");
        it.until_within(secs(30), "advice", advice).await;
        it.stay_offline(&[0, 1, 2], 15).await;
        check_remedy(it, sealed, "one has lost its disk");
        check_remedy(it, pledged, "one has lost its disk");
        check_remedy(it, lost, "what the other members wait for");
        it.group(sealed).recover().await.unwrap();
        it.online(60).await;
        it.count_on(0).await;
    });
}

#[test]
#[ignore = "long"]
fn founding_without_a_sealed_founder_is_ended() {
    with_writers(0, 3, async |it: &mut Writers| {
        let [sealed, pledged, lost] = lose_disk_while_founding(it).await;
        it.kill([sealed]).await;
        it.hosts[sealed].disk().wipe();
        it.start([sealed, lost]).await;
        it.stay_offline(&[0, 1, 2], 15).await;
        assert!(it.says(pledged, "mosaik group end"), "{}", it.explain());
        check_remedy(it, pledged, "one has lost its disk");
        check_remedy(it, lost, "what the other members wait for");

        let groups = it.network(pledged).groups();
        let report = groups.report("g").await.unwrap();
        let charter = report.answers().find_map(|member| member.charter);
        let ended = groups.end_charter("g", charter.unwrap(), None);
        ended.await.unwrap();
        it.online(60).await;
        it.count_on(0).await;
    });
}

/// The first leader is cut off before its first commit, and the other founders hand the group to further writers.
#[test]
#[ignore = "long"]
fn last_founder_in_memory_does_not_split_the_group() {
    with_writers(0, 6, async |it: &mut Writers| {
        it.node = |node| node;
        slow_down(it);
        for at in 0..3 {
            it.start_with(at, 0..3).await;
        }
        let leader = || (0..3).find(|at| it.says(*at, "  leader: "));
        it.until_within(secs(60), "a leader", || leader().is_some())
            .await;
        let last = leader().unwrap();
        it.cut_off(&[last]);
        let founders = Vec::from_iter((0..3).filter(|at| *at != last));
        it.start(3..6).await;
        let has_moved_on = || (3..6).all(|at| it.place(3, at) == Some(true));
        it.until_within(secs(120), "new voters", has_moved_on).await;
        assert_eq!(it.group(3).execute(7).await.unwrap(), 7);

        // The last founder sees both others restart, and none of the three reaches the new voters.
        it.kill(founders.clone()).await;
        it.world.heal_all();
        it.cut_off(&[0, 1, 2]);
        it.start(founders).await;
        it.stay_offline(&[0, 1, 2], 40).await;
        let reason = "may have changed the membership";
        assert!(it.says(last, reason), "{}", it.explain());
        assert_eq!(it.group(3).execute(1).await.unwrap(), 8);
    });
}

/// Checks the advice of a node's health, which must not ask for members that run.
#[track_caller]
fn check_remedy(writers: &Writers, at: usize, words: &str) {
    let health = writers.network(at).health().to_string();
    assert!(health.contains(words), "{health}");
    for wrong in ["start the other members", "voters back"] {
        assert!(!health.contains(wrong), "{health}");
    }
}

/// Returns a founder that has sealed the charter, one that has pledged against it, and one whose disk is empty.
async fn lose_disk_while_founding(it: &mut Writers) -> [usize; 3] {
    let mut order = [0, 1, 2];
    order.sort_by_key(|at| it.hosts[*at].peer());
    let [sealed, pledged, lost] = order;
    slow_down(it);
    it.world.cut(&it.hosts[pledged], &it.hosts[lost]);
    it.start(0..3).await;
    let has_accepted = || it.says(pledged, "bound to charter");
    it.until_within(secs(60), "an acceptance", has_accepted)
        .await;
    // A call of Raft would prove that all founders have accepted.
    it.world.cut_one_way(&it.hosts[sealed], &it.hosts[pledged]);
    let has_sealed = || it.says(sealed, "accepted by all");
    it.until_within(secs(5), "the seal", has_sealed).await;
    it.kill([lost]).await;
    it.hosts[lost].disk().wipe();
    let has_pledged = || it.says(pledged, "abandoned charter");
    it.until_within(secs(30), "a pledge", has_pledged).await;
    it.world.heal_all();
    order
}

/// Makes each step among the first three hosts last long enough for the test to see it.
fn slow_down(it: &Writers) {
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        it.delay(one, other, 100);
    }
}
