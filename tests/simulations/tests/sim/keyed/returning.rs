//! Hosts that come back after their replacement, and clients that outlive all hosts.

use std::time::Duration;

use futures::future::join_all;
use mosaik::sim::Host;

use super::engines::{Engines, Program, builder, has_record, member};
use crate::outbox::site::{SIMULATION, export, import};

#[test]
#[ignore = "heavy"]
fn replaced_host_erases_its_keys_without_joining_them() {
    SIMULATION.run_and_compare(async |world| {
        let engines = Engines::found(world, 3, &[0, 1]).await;
        let hosts = world.make_hosts(4);
        engines.start(&hosts[3..]).await;
        engines.until_directory().await;
        engines.crash(&hosts[..1]).await;
        let versions = async || {
            let version = async |key: u32| {
                engines.check(key, &[key.into()]).await;
                let report = engines.desk.groups().report(format!("market/{key}")).await;
                report.unwrap().best().unwrap().version
            };
            join_all([0, 1].map(version)).await
        };
        let before = versions().await;
        engines.start(&hosts[..1]).await;
        let node = engines.node(&hosts[0]);
        while has_record(&hosts[0]) {
            assert!(member(&node, "market/0").is_none());
            world.sleep(Duration::from_millis(10)).await;
        }
        // A new learner, and its removal, would be entries of the key's log.
        assert_eq!(versions().await, before);
        engines.markets.delete(0).await.unwrap();
        engines.until_healthy().await;
        engines
    });
}

#[mosaik::group(name = "returned till", founders = 1)]
#[derive(Default)]
struct Till {
    cents: u64,
}

#[mosaik::group]
impl Till {
    #[command]
    fn add(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }
}

const TILL: Program = |node| Box::new(Till::group_builder(node).join());

#[test]
#[ignore = "long"]
fn client_follows_restored_group_on_new_host_but_no_empty_one() {
    SIMULATION.run(async |world| {
        let engines = Engines::none(world).await;
        let start = async |host: &Host| {
            engines.run(host, builder(world, host), TILL).await;
        };
        let old = world.host("old");
        start(&old).await;
        let till = Till::connect(&engines.desk);
        till.add(5).await.unwrap();
        let saved = export(&engines.desk, "returned till").await.unwrap();
        engines.crash(&[old]).await;
        start(&world.host("new")).await;
        till.add(1).await.unwrap_err();
        till.add(1).await.unwrap_err();
        import(&engines.desk, &saved, false).await.unwrap();
        let restored = world.elapsed();
        assert_eq!(till.add(1).await.unwrap(), 6);
        assert!(world.elapsed() - restored < Duration::from_secs(5));
    });
}
