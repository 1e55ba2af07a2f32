//! Map entries expire on time even when wall clocks step.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik::{
    collections::{Map, MapWriter},
    sim::{Host, World},
};

/// An hour, in milliseconds.
const HOUR: i64 = 3_600_000;
/// The TTL of each key.
const TTL: Duration = Duration::from_secs(20);
/// The tolerated expiry delay.
const LATE: Duration = Duration::from_secs(4);

type Maps = Arc<Mutex<Vec<(String, MapWriter<u64, u64>)>>>;

/// Three members of a map.
struct MapCluster {
    world: World,
    hosts: Vec<Host>,
    maps: Maps,
}

impl MapCluster {
    fn new(seed: u64) -> Self {
        let world = World::new(seed);
        world.set_limit(Duration::from_secs(600));
        let hosts = world.make_hosts(3);
        let maps = Maps::default();
        for host in &hosts {
            let (world, maps) = (world.clone(), maps.clone());
            host.start(move |host| {
                let (world, maps) = (world.clone(), maps.clone());
                async move {
                    let network = host.builder("lives", &world.hosts()).build().await;
                    let network = network.unwrap();
                    let map = Map::builder(&network, "map").founders(3).writer();
                    maps.lock().unwrap().push((host.name().to_owned(), map));
                    std::future::pending::<()>().await;
                }
            });
        }
        Self { world, hosts, maps }
    }

    /// Waits until the map on host `n` is online.
    async fn map(&self, n: usize) -> MapWriter<u64, u64> {
        loop {
            let found = {
                let maps = self.maps.lock().unwrap();
                let mut latest = maps.iter().rev();
                latest
                    .find(|(name, _)| name == self.hosts[n].name())
                    .cloned()
            };
            if let Some((_, map)) = found {
                map.when().online().await;
                return map;
            }
            self.world.sleep(Duration::from_millis(10)).await;
        }
    }

    fn set_clocks(&self, ahead: i64) {
        for host in &self.hosts {
            host.set_clock(ahead);
        }
    }

    /// Waits until `keys` have expired on host `n`, and returns the elapsed time.
    async fn until_gone(&self, n: usize, keys: &[u64]) -> Duration {
        let (map, began) = (self.map(n).await, self.world.elapsed());
        while keys.iter().any(|key| map.contains_key(key)) {
            self.world.sleep(Duration::from_millis(10)).await;
            let took = self.world.elapsed() - began;
            assert!(took < TTL * 10, "{keys:?} did not expire");
        }
        self.world.elapsed() - began
    }
}

/// Checks the expiry of two keys: one inserted before all clocks step, and one after.
fn check_expiry(seed: u64, ahead: i64) {
    let mapped = MapCluster::new(seed);
    mapped.world.run(async {
        let map = mapped.map(0).await;
        mapped.map(1).await;
        mapped.map(2).await;
        mapped.world.sleep(Duration::from_secs(5)).await;
        map.insert_for(1, 1, TTL).await.unwrap();
        mapped.set_clocks(ahead);
        mapped.world.sleep(TTL / 2).await;
        assert!(map.contains_key(&1), "expired early");
        map.insert_for(2, 2, TTL).await.unwrap();
        assert!(map.contains_key(&1), "expired early");
        let took = mapped.until_gone(1, &[1]).await;
        assert!(took < TTL / 2 + LATE, "{took:?}");
        assert!(map.contains_key(&2), "expired early");
        let took = mapped.until_gone(2, &[2]).await;
        assert!(took < TTL / 2 + LATE, "{took:?}");
    });
}

#[test]
#[ignore = "long"]
fn ttl_holds_when_clocks_step_back() {
    check_expiry(1, -HOUR);
}

#[test]
#[ignore = "long"]
fn ttl_holds_when_clocks_step_forward() {
    check_expiry(2, HOUR);
}
