//! Keys move by themselves while zones or counts improve.

use std::{cell::RefCell, time::Duration};

use mosaik::sim::Host;
use mosaik_tests::Wait;

use super::engines::{ENGINE, Engines, builder, is_among};
use crate::outbox::site::{SIMULATION, require};

/// Longer than the calm that a move needs.
const A_WHILE: Duration = Duration::from_secs(75);

impl Engines {
    /// The number of keys that the directory lists for a host. Checks that at most one key is moving.
    async fn count_on(&self, host: &Host) -> Result<usize, String> {
        let listed = self.markets.operator().list().await;
        let keys = listed.map_err(|error| error.to_string())?;
        let moving = keys.iter().filter(|key| !key.leaving.is_empty());
        assert!(!host.is_up() || moving.count() <= 1, "{keys:?}");
        let hosted = keys.iter().filter(|key| key.hosts.contains(&host.peer()));
        Ok(hosted.count())
    }

    async fn until_count(&self, host: &Host, expected: usize) {
        let check = async || {
            let count = self.count_on(host).await?;
            require(count == expected, count)
        };
        let wait = Wait::secs(110).every_millis(2000);
        wait.retry("the keys of a host", check).await;
    }
}

#[test]
#[ignore = "heavy"]
fn keys_return_to_their_zone_without_a_failed_call() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::none(world).await;
        let hosts = world.make_hosts(4);
        let start = async |at: usize| {
            let builder = builder(world, &hosts[at]).zone(["a", "b", "c", "a"][at]);
            engines.run(&hosts[at], builder, ENGINE).await;
        };
        for at in 0..3 {
            start(at).await;
        }
        engines.until_directory().await;
        for key in 0..2 {
            engines.open(key).await;
        }
        start(3).await;
        engines.until_directory().await;
        engines.crash(&hosts[2..3]).await;
        for key in 0..2 {
            engines.check(key, &[key.into()]).await;
        }
        start(2).await;
        let orders = RefCell::new(vec![0]);
        let calls = async {
            for order in 1.. {
                world.sleep(Duration::from_secs(2)).await;
                engines.markets.get(0).submit(order).await.unwrap();
                orders.borrow_mut().push(order);
                if engines.count_on(&hosts[2]).await == Ok(2) {
                    break;
                }
            }
        };
        futures::join!(calls, engines.until_count(&hosts[2], 2));
        assert!(is_among(&hosts[2], &engines.check(0, &orders.take()).await));
        assert!(is_among(&hosts[2], &engines.check(1, &[1]).await));
        for host in [&hosts[0], &hosts[3]] {
            assert_eq!(engines.count_on(host).await, Ok(1));
        }
        engines
    });
}

#[test]
#[ignore = "heavy"]
fn new_host_gets_keys_after_the_pause_and_they_rest() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 3, &[0, 1, 2]).await;
        let operator = engines.markets.operator();
        assert!(operator.is_balancing().await.unwrap());
        operator.set_balancing(false).await.unwrap();
        assert!(!operator.is_balancing().await.unwrap());
        let new = &world.make_hosts(4)[3..];
        engines.start(new).await;
        world.sleep(A_WHILE).await;
        assert_eq!(engines.count_on(&new[0]).await, Ok(0));

        operator.set_balancing(true).await.unwrap();
        engines.until_count(&new[0], 2).await;
        for key in 0..3 {
            engines.check(key, &[key.into()]).await;
        }
        let settled = operator.list().await.unwrap();
        world.sleep(A_WHILE).await;
        assert_eq!(operator.list().await.unwrap(), settled);
        engines.until_healthy().await;
        engines
    });
}
