//! Hosts whose processes lack file descriptors for a while.

use std::time::Duration;

use super::engines::Engines;
use crate::outbox::site::SIMULATION;

#[test]
#[ignore = "heavy"]
fn key_created_during_shortage_is_founded_afterwards() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 3, &[]).await;
        // The shortage begins at the key's record, at its types, and at its snapshots.
        for key in [0, 2, 5] {
            for host in world.hosts() {
                host.disk().fail_opens_after(key.into());
            }
            let shortage = async {
                world.sleep(Duration::from_secs(2)).await;
                let health = format!("{:?}", engines.nodes()[0].health());
                world.hosts().iter().for_each(|host| host.disk().repair());
                health
            };
            let (created, health) = futures::join!(engines.markets.create(key), shortage);
            created.unwrap();
            engines.check(key, &[]).await;
            assert!(health.contains("ulimit -n"), "{health}");
        }
        engines
    });
}
