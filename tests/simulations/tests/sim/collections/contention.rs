//! The cost of writes that compete, in attempts and in virtual time.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use futures::future::{join_all, try_join_all};
use mosaik::{
    Network,
    collections::{Map, MapWriter},
    sim::{Conditions, World},
};

/// The number of concurrent transactions.
const CALLERS: u64 = 16;

/// Starts a map with three voters. The leader comes first.
async fn maps(world: &World) -> Vec<(MapWriter<u64, u64>, Network)> {
    world.set_conditions(Conditions {
        latency: Duration::from_millis(1),
        ..Conditions::default()
    });
    let hosts = world.make_hosts(3);
    let started = hosts.iter().map(|host| {
        let builder = host.builder("contention", &hosts);
        host.run(async move {
            let network = builder.build().await.unwrap();
            let map = Map::builder(&network, "map").founders(3).writer();
            map.when().online().await;
            (map, network)
        })
    });
    let mut maps = try_join_all(started).await.unwrap();
    maps.sort_by_key(|(map, _)| !map.is_leader());
    maps
}

#[test]
fn only_conflicting_transactions_take_turns() {
    let world = World::new(1);
    world.run(async {
        let maps = maps(&world).await;
        let (map, attempts) = (&maps[0].0, AtomicU64::new(0));
        let copy = |from: u64, to: u64| {
            let attempts = &attempts;
            map.transaction(move |map| {
                attempts.fetch_add(1, Ordering::Relaxed);
                let value = map.get(&from).unwrap_or(0) + 1;
                map.insert(to, value);
                Some(())
            })
        };
        try_join_all((0..CALLERS).map(|_| copy(0, 0)))
            .await
            .unwrap();
        assert_eq!(map.get(&0), Some(CALLERS));
        // Without turns, each commit would fail all transactions but one.
        let attempts = attempts.load(Ordering::Relaxed);
        assert!(attempts <= 3 * CALLERS, "{attempts}");

        let began = world.elapsed();
        copy(0, 0).await.unwrap();
        let commit = world.elapsed() - began;
        // The first transaction fails all others, which then share one commit.
        for copied in join_all((0..CALLERS).map(|key| copy(0, key))).await {
            copied.unwrap();
        }
        let took = world.elapsed() - began;
        assert!(took < 8 * commit, "{took:?}, and {commit:?} for one commit");
        assert_eq!(map.get(&1), Some(CALLERS + 3));
    });
}
