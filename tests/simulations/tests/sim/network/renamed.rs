//! Nothing is founded or joined under a default name beside a log whose declaration may have been renamed.
//!
//! One binary stands for both builds, so the older build opens its groups under the default names at run time.

use std::time::Duration;

use mosaik::{
    Network,
    collections::Map,
    sim::{Host, World},
};
use mosaik_tests::{Simulation, build_on, within};

const OLD_TILL: &str = concat!(env!("CARGO_PKG_NAME"), "/OldTill");

#[mosaik::group(name = "till before its renaming")]
#[derive(Default)]
struct OldTill {
    sold: u64,
}

#[mosaik::group]
impl OldTill {
    #[command]
    fn sell(&mut self) -> u64 {
        self.sold += 1;
        self.sold
    }
}

#[mosaik::group]
#[derive(Default)]
struct RenamedTill {
    sold: u64,
}

#[mosaik::group]
impl RenamedTill {
    #[command]
    fn sell(&mut self) -> u64 {
        self.sold += 1;
        self.sold
    }
}

#[mosaik::replicated]
struct RenamedStock(Map<u8, u8>);

#[mosaik::stream(retain = "1d", join = tag("renamed notes"))]
struct RenamedNote {
    text: String,
}

macro_rules! tenant {
    ($name:ident) => {
        #[mosaik::group(per = u32)]
        #[derive(Default)]
        struct $name {
            visits: u64,
        }

        #[mosaik::group]
        impl $name {
            #[command]
            fn visit(&mut self) -> u64 {
                self.visits += 1;
                self.visits
            }
        }
    };
}

tenant!(OldTenant);
tenant!(RenamedTenant);

/// Kills the host's node, if any, and starts another.
async fn start(host: &Host) -> Network {
    start_beside(host, &[]).await
}

async fn start_beside(host: &Host, peers: &[Host]) -> Network {
    host.crash().await;
    host.restart().await;
    let builder = host.builder("renamed", peers).data_dir("/data");
    build_on(host, builder.operator_secret("sesame")).await
}

/// Sells a ticket in the till that has this name.
async fn sell_in(node: &Network, name: &str) -> u64 {
    let till = OldTillGroup::from(OldTill::group_builder(node).named(name).join());
    till.sell().await.unwrap()
}

/// Checks that the node stays unready, and says how to keep or delete the log with the name `old`.
async fn check_refuses(world: &World, node: &Network, old: &str) {
    world.sleep(Duration::from_secs(30)).await;
    let explanation = node.explain().to_string();
    for advice in [format!("name = \"{old}\""), "mosaik delete".to_owned()] {
        assert!(explanation.contains(&advice), "{explanation}");
    }
    assert!(!node.health().is_ready);
}

#[test]
fn renamed_group_waits_until_its_old_log_is_deleted() {
    Simulation::DEFAULT.run(async |world| {
        let host = world.host("shop");
        let node = start(&host).await;
        assert_eq!(sell_in(&node, OLD_TILL).await, 1);

        let node = start(&host).await;
        let till = RenamedTill::join(&node);
        assert!(till.sell().await.is_err());
        check_refuses(world, &node, OLD_TILL).await;
        // A name that the program has chosen is free.
        assert_eq!(sell_in(&node, "second till").await, 1);

        node.delete(OLD_TILL, &[]).await.unwrap();
        within(till.when().online()).await;
        assert_eq!(till.sell().await.unwrap(), 1);
    });
}

#[test]
fn node_with_old_log_joins_no_group_that_an_empty_node_has_founded() {
    Simulation::DEFAULT.run(async |world| {
        let hosts = world.make_hosts(2);
        let node = start(&hosts[0]).await;
        assert_eq!(sell_in(&node, OLD_TILL).await, 1);
        hosts[0].crash().await;

        let empty = start(&hosts[1]).await;
        let founded = RenamedTill::join(&empty);
        within(founded.when().online()).await;
        let node = start_beside(&hosts[0], &hosts[1..]).await;
        let till = RenamedTill::join(&node);
        let sold = till.sell().await;
        assert!(sold.is_err(), "{sold:?}");
        check_refuses(world, &node, OLD_TILL).await;

        node.delete(OLD_TILL, &[]).await.unwrap();
        within(till.when().online()).await;
    });
}

#[test]
fn empty_node_founds_nothing_beside_a_peer_with_an_old_log() {
    Simulation::DEFAULT.run(async |world| {
        let hosts = world.make_hosts(2);
        let node = start(&hosts[0]).await;
        assert_eq!(sell_in(&node, OLD_TILL).await, 1);

        let node = start(&hosts[0]).await;
        let _waiting = RenamedTill::join(&node);
        let empty = start_beside(&hosts[1], &hosts[..1]).await;
        let till = RenamedTill::join(&empty);
        world.sleep(Duration::from_secs(90)).await;
        let sold = till.sell().await;
        assert!(sold.is_err(), "{sold:?}");
        check_refuses(world, &empty, OLD_TILL).await;

        node.delete(OLD_TILL, &[]).await.unwrap();
        assert_eq!(till.sell().await.unwrap(), 1);
    });
}

#[test]
fn group_with_its_own_log_continues_beside_a_retired_log() {
    Simulation::DEFAULT.run(async |world| {
        let host = world.host("shop");
        let node = start(&host).await;
        assert_eq!(sell_in(&node, OLD_TILL).await, 1);
        assert_eq!(RenamedTill::join(&node).sell().await.unwrap(), 1);

        let node = start(&host).await;
        assert_eq!(RenamedTill::join(&node).sell().await.unwrap(), 2);
    });
}

/// A keyed group has no default name, so a renaming can't separate it from its shards.
#[test]
fn renamed_keyed_group_never_counts_from_the_start_again() {
    Simulation::DEFAULT.run(async |world| {
        let host = world.host("shop");
        let node = start(&host).await;
        let old = OldTenant::group_builder(&node).host_keys();
        if old.create(1).await.is_ok() {
            assert_eq!(old.get(1).visit().await.unwrap(), 1);
        }

        let node = start(&host).await;
        let new = RenamedTenant::group_builder(&node).host_keys();
        match new.create(1).await {
            Ok(()) => assert_eq!(new.get(1).visit().await.unwrap(), 2),
            Err(error) => assert!(error.to_string().contains("declare `name`"), "{error}"),
        }
    });
}

#[test]
fn group_of_renamed_package_waits_for_its_old_log() {
    Simulation::DEFAULT.run(async |world| {
        let host = world.host("shop");
        let node = start(&host).await;
        assert_eq!(sell_in(&node, "old-shop/OldTill").await, 1);

        let node = start(&host).await;
        let till = RenamedTill::join(&node);
        check_refuses(world, &node, "old-shop/OldTill").await;

        assert_eq!(sell_in(&node, "old-shop/OldTill").await, 2);
        within(till.when().online()).await;
    });
}

#[test]
fn group_that_drops_its_name_option_waits() {
    Simulation::DEFAULT.run(async |world| {
        let host = world.host("shop");
        let node = start(&host).await;
        let old = RenamedTill::group_builder(&node).named(OLD_TILL).join();
        within(old.when().online()).await;

        let node = start(&host).await;
        let _till = RenamedTill::join(&node);
        check_refuses(world, &node, OLD_TILL).await;
    });
}

#[test]
fn renamed_store_waits_beside_its_old_log() {
    for old in [
        concat!(env!("CARGO_PKG_NAME"), "/OldStock"),
        "old-shop/OldStock",
    ] {
        Simulation::DEFAULT.run(async |world| {
            let host = world.host("shop");
            let node = start(&host).await;
            let stock = Map::<u8, u8>::writer(&node, old);
            stock.insert(1, 1).await.unwrap();

            let node = start(&host).await;
            let _stock = RenamedStock::writer(&node);
            check_refuses(world, &node, old).await;
        });
    }
}

#[test]
fn renamed_topic_waits_beside_its_old_log() {
    for old in [
        concat!(env!("CARGO_PKG_NAME"), "/OldNote"),
        "old-shop/OldNote",
    ] {
        Simulation::DEFAULT.run(async |world| {
            let host = world.host("shop");
            let node = start(&host).await;
            RenamedNote::topic_builder(&node).named(old).join();
            world.sleep(Duration::from_secs(10)).await;

            let node = start(&host).await;
            RenamedNote::topic_builder(&node).join();
            check_refuses(world, &node, old).await;
        });
    }
}

#[test]
fn logs_with_chosen_or_declared_names_stop_nothing() {
    Simulation::DEFAULT.run(async |world| {
        let host = world.host("shop");
        let node = start(&host).await;
        for name in ["till", "tills/north", "tills/Berlin"] {
            sell_in(&node, name).await;
        }
        RenamedNote::topic_builder(&node).join();
        RenamedNote::topic_builder(&node)
            .named("rooms/Lobby")
            .join();
        let stock = Map::<u8, u8>::writer(&node, "stocks/Berlin");
        stock.insert(1, 1).await.unwrap();
        world.sleep(Duration::from_secs(10)).await;

        let node = start(&host).await;
        assert_eq!(RenamedTill::join(&node).sell().await.unwrap(), 1);
    });
}
