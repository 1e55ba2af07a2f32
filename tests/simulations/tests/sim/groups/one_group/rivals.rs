//! Two charters that meet, because their writers had known nothing of each other.

use mosaik_tests::Observed;

use super::{Writers, secs, with_writers};

/// Founds a charter on each half of the hosts, and lets them meet. Returns the id and the token of the younger.
async fn found_twice(it: &mut Writers) -> ([u8; 16], u64) {
    let half = it.hosts.len() / 2;
    for side in [0..half, half..2 * half] {
        for at in side.clone() {
            it.start_with(at, side.clone()).await;
        }
        it.group(side.start).execute(1).await.unwrap();
        // A charter's id tells its age in seconds.
        it.world.sleep(secs(2)).await;
    }
    let leader = it
        .groups()
        .skip(half)
        .find(|group| group.is_leader())
        .unwrap();
    let token = leader.leader_token().await.unwrap();
    let charter = it
        .network(half)
        .groups()
        .report("g")
        .await
        .unwrap()
        .charters()
        .pop_first()
        .unwrap();
    it.network(0)
        .discovery()
        .sync_with(it.hosts[half].addr())
        .await
        .unwrap();
    (charter, token)
}

async fn token(it: &Writers) -> u64 {
    it.group(it.leader().unwrap()).leader_token().await.unwrap()
}

#[test]
#[ignore = "heavy"]
fn younger_charter_is_not_ready_and_its_end_raises_tokens_for_good() {
    with_writers(0, 6, async |it: &mut Writers| {
        let (charter, ended) = found_twice(it).await;
        it.until_within(secs(30), "one side ready", || {
            (0..6).all(|at| it.network(at).health().is_ready == (at < 3))
        })
        .await;
        let version = it.group(0).version();
        assert!(token(it).await < ended);
        it.network(0)
            .groups()
            .end_charter("g", charter, None)
            .await
            .unwrap();
        it.until_within(secs(10), "a new entry", || it.group(0).version() > version)
            .await;
        it.kill(0..6).await;
        it.start(0..3).await;
        it.online(10).await;
        assert!(token(it).await > ended);
    });
}

#[test]
fn survivor_in_development_mode_gets_greater_tokens() {
    with_writers(0, 2, async |it: &mut Writers| {
        it.node = |node| node;
        it.options = |group| group.founders(1);
        let (_, ended) = found_twice(it).await;
        it.until_within(secs(30), "superseded", || it.says(1, "superseded"))
            .await;
        mosaik_tests::within(async {
            while token(it).await <= ended {
                it.world.sleep(secs(1)).await;
            }
        })
        .await;
    });
}

#[test]
#[ignore = "long"]
fn recovered_charter_is_as_old_as_its_ancestor() {
    with_writers(0, 6, async |it: &mut Writers| {
        let meet = |side: std::ops::Range<usize>| side.clone().map(move |at| (at, side.clone()));
        for (at, known) in meet(0..3) {
            it.start_with(at, known).await;
        }
        it.group(0).execute(1).await.unwrap();
        it.kill(0..3).await;
        for (at, known) in meet(3..6) {
            it.start_with(at, known).await;
        }
        it.group(3).execute(1).await.unwrap();
        it.start([0]).await;
        it.until_within(secs(20), "advice", || it.says(0, "recovery"))
            .await;
        it.group(0).recover().await.unwrap();
        let is_ready = |at| it.network(at).health().is_ready;
        it.until_within(secs(30), "one side ready", || {
            is_ready(0) && !(3..6).any(is_ready)
        })
        .await;
    });
}
