//! Keys that are created while the older program may still return.

use std::time::Duration;

use mosaik::{
    Network,
    groups::{Application, DeclaredGroup, GroupBuilder, SchemaReport, Upgrade},
    sim::{Host, World},
};

use super::engines::{DIRECTORY, Engines, Market, Program, builder, member};
use crate::outbox::site::{SIMULATION, check_words, export, import, require};

const UPGRADE_AFTER: Duration = Duration::from_secs(20);

macro_rules! version {
    ($module:ident($($option:tt)*) { $($field:tt)* } $($method:tt)*) => {
        mod $module {
            #[mosaik::group(per = u32, $($option)*)]
            #[derive(Default)]
            pub(super) struct Market {
                orders: Vec<u64>,
                last: mosaik_tests::Trade,
                $($field)*
            }

            #[mosaik::group]
            impl Market {
                #[command]
                fn submit(&mut self, order: u64) -> usize {
                    self.orders.push(order);
                    self.last = mosaik_tests::Trade::new(order);
                    self.orders.len() - 1
                }

                #[query]
                fn orders(&self) -> Vec<u64> {
                    self.orders.clone()
                }

                $($method)*
            }
        }
    };
}

version!(first(name = "first market") {});
version!(clearing(name = "clearing market") {} #[command] pub(super) fn clear(&mut self) { self.orders.clear() });
version!(titled(name = "titled market") { title: Option<String> } #[command] fn clear(&mut self) { self.orders.clear() });
version!(unfit(name = "unfit market") { limit: u64 });
version!(revised(name = "revised market", revision = 1..=2) {});
version!(timed(name = "timed market") {} #[timer] fn close(&mut self) { self.orders.clear() });

fn market<M: Application + DeclaredGroup>(node: &Network) -> GroupBuilder<M> {
    let builder = node.groups().declared().named("market");
    builder.founders(1).upgrade_after(UPGRADE_AFTER)
}

const FIRST: Program = |node| Box::new(market::<first::Market>(node).host_keys());
const CLEARING: Program = |node| Box::new(market::<clearing::Market>(node).host_keys());
const TITLED: Program = |node| Box::new(market::<titled::Market>(node).host_keys());
const UNFIT: Program = |node| Box::new(market::<unfit::Market>(node).host_keys());
const REVISED: Program = |node| Box::new(market::<revised::Market>(node).host_keys());
/// Without a hold, a restart of all hosts switches to this program at once.
const TIMED: Program = |node| Box::new(market::<timed::Market>(node).host_keys());

impl Engines {
    async fn begin(world: &World, hosts: &[Host], program: Program) -> Self {
        let engines = Self::none(world).await;
        for host in hosts {
            engines.add(host, program).await;
        }
        engines.until_schema(DIRECTORY, 1).await;
        engines
    }

    async fn add(&self, host: &Host, program: Program) {
        self.run(host, builder(&self.world, host), program).await;
        self.until_ok("the directory", async || {
            let member = member(&self.node(host), DIRECTORY).unwrap_or_default();
            require(member.is_online, member.waits)
        })
        .await;
    }

    async fn deploy(&self, host: &Host, program: Program) {
        let node = self.node(host);
        host.run(async move { node.shutdown().await })
            .await
            .unwrap();
        host.kill().await;
        self.add(host, program).await;
    }

    async fn order(&self, group: &str, order: Upgrade) {
        let send = async || self.desk.groups().upgrade(group, order, None).await;
        self.until_ok("the order", send).await;
    }

    async fn schema(&self, group: &str) -> SchemaReport {
        self.until_ok("a report", async || self.desk.groups().schema(group).await)
            .await
    }

    async fn until_schema(&self, group: &str, number: u32) {
        self.until_ok("the switch", async || {
            let report = self.schema(group).await;
            require(report.number == number, report)
        })
        .await;
    }

    /// Checks that a new host joins the key directory, and that a new client reads every key.
    async fn check_newcomers(&self, program: Program) {
        self.add(&self.world.host("new host"), program).await;
        let host = self.world.host("new client");
        let node = mosaik_tests::build_on(&host, builder(&self.world, &host)).await;
        let markets = market::<Market>(&node).keyed();
        for key in self.markets.keys().await.unwrap() {
            let expected = self.markets.get(key).orders().await.unwrap();
            assert_eq!(markets.get(key).orders().await.unwrap(), expected);
        }
    }

    async fn check_serves(&self, key: u32) {
        assert_eq!(self.markets.get(key).submit(0).await.unwrap(), 1, "{key}");
    }
}

#[test]
#[ignore = "long"]
fn first_key_during_hold_is_rolled_back() {
    for newer in [TITLED, REVISED, TIMED] {
        SIMULATION.run(async |world| {
            let hosts = world.make_hosts(1);
            let engines = Engines::begin(world, &hosts, FIRST).await;
            engines.order(DIRECTORY, Upgrade::Hold).await;
            engines.deploy(&hosts[0], newer).await;
            engines.open(1).await;
            engines.markets.create(2).await.unwrap();
            engines.deploy(&hosts[0], newer).await;
            engines.open(2).await;
            world.sleep(2 * UPGRADE_AFTER).await;
            assert!(engines.schema("market/1").await.is_held);
            engines.deploy(&hosts[0], FIRST).await;
            engines.check_serves(1).await;
            engines.check_serves(2).await;
            engines.check_newcomers(FIRST).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn key_on_new_host_during_deployment_is_rolled_back() {
    for newer in [TITLED, TIMED] {
        SIMULATION.run(async |world| {
            let hosts = world.make_hosts(2);
            let engines = Engines::begin(world, &hosts[..1], FIRST).await;
            engines.open(1).await;
            engines.add(&hosts[1], newer).await;
            engines.open(2).await;
            assert_eq!(engines.info(2).await.unwrap().hosts, [hosts[1].peer()]);
            engines.deploy(&hosts[1], newer).await;
            world.sleep(2 * UPGRADE_AFTER).await;
            engines.deploy(&hosts[1], FIRST).await;
            engines.check_serves(2).await;
            engines.check_newcomers(FIRST).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn late_key_switches_with_its_directory() {
    SIMULATION.run(async |world| {
        let hosts = world.make_hosts(1);
        let engines = Engines::begin(world, &hosts, FIRST).await;
        engines.deploy(&hosts[0], REVISED).await;
        world.sleep(UPGRADE_AFTER * 3 / 4).await;
        let created = world.elapsed();
        engines.open(1).await;
        assert_eq!(engines.schema("market/1").await.revision, 1);
        engines.until_schema("market/1", 1).await;
        assert!(world.elapsed() < created + UPGRADE_AFTER);
        engines.open(2).await;
        let report = engines.schema("market/2").await;
        assert_eq!((report.number, report.revision), (0, 2));
        engines.check_newcomers(REVISED).await;
    });
}

#[test]
#[ignore = "long"]
fn new_command_reaches_later_keys_and_keeps_the_hold() {
    SIMULATION.run(async |world| {
        let hosts = world.make_hosts(1);
        let engines = Engines::begin(world, &hosts, FIRST).await;
        engines.order(DIRECTORY, Upgrade::Hold).await;
        engines.deploy(&hosts[0], CLEARING).await;
        engines.until_schema(DIRECTORY, 2).await;
        engines.deploy(&hosts[0], TITLED).await;
        engines.open(1).await;
        let markets = market::<clearing::Market>(&engines.desk).keyed();
        markets.get(1).clear().await.unwrap();
        let report = engines.schema("market/1").await;
        assert!(
            report.is_held && !report.types.contains("title"),
            "{report:?}"
        );

        engines.order(DIRECTORY, Upgrade::Now).await;
        engines.open(2).await;
        let report = engines.schema("market/2").await;
        assert!(
            !report.is_held && report.types.contains("title"),
            "{report:?}"
        );
        engines.check_newcomers(TITLED).await;
    });
}

#[test]
#[ignore = "long"]
fn key_that_is_restored_during_hold_is_rolled_back() {
    SIMULATION.run(async |world| {
        let hosts = world.make_hosts(1);
        let engines = Engines::begin(world, &hosts, FIRST).await;
        engines.open(1).await;
        let saved = export(&engines.desk, "market/1").await.unwrap();
        engines.markets.delete(1).await.unwrap();
        engines.order(DIRECTORY, Upgrade::Hold).await;
        engines.deploy(&hosts[0], TITLED).await;
        engines
            .markets
            .operator()
            .prepare_import("1")
            .await
            .unwrap();
        engines
            .until_ok("the import", async || {
                import(&engines.desk, &saved, false).await
            })
            .await;
        engines.deploy(&hosts[0], FIRST).await;
        engines.check_serves(1).await;
        engines.check_newcomers(FIRST).await;
    });
}

#[test]
fn unfit_program_creates_no_key_during_hold() {
    SIMULATION.run(async |world| {
        let hosts = world.make_hosts(1);
        let engines = Engines::begin(world, &hosts, TITLED).await;
        engines.order(DIRECTORY, Upgrade::Hold).await;
        engines.deploy(&hosts[0], FIRST).await;
        check_words(
            engines.markets.create(1).await.unwrap_err(),
            "lacks `Market.title`",
        );
        engines.order(DIRECTORY, Upgrade::Now).await;
        engines.open(1).await;
        engines.check_newcomers(FIRST).await;
    });
}

#[test]
#[ignore = "long"]
fn unfit_program_creates_no_key_beside_older_keys() {
    SIMULATION.run(async |world| {
        let hosts = world.make_hosts(1);
        let engines = Engines::begin(world, &hosts, FIRST).await;
        engines.open(1).await;
        engines.deploy(&hosts[0], UNFIT).await;
        world.sleep(2 * UPGRADE_AFTER).await;
        check_words(
            engines.markets.create(2).await.unwrap_err(),
            "`Market.limit`",
        );
        engines.deploy(&hosts[0], FIRST).await;
        engines.check_serves(1).await;
        engines.open(2).await;
        engines.check_newcomers(FIRST).await;
    });
}

#[test]
#[ignore = "long"]
fn held_key_restrains_its_directory() {
    SIMULATION.run(async |world| {
        let hosts = world.make_hosts(1);
        let engines = Engines::begin(world, &hosts, FIRST).await;
        engines.open(1).await;
        engines.order("market/1", Upgrade::Hold).await;
        engines.deploy(&hosts[0], TITLED).await;
        world.sleep(2 * UPGRADE_AFTER).await;
        assert_eq!(engines.schema(DIRECTORY).await.number, 1);
        engines.order("market/1", Upgrade::Now).await;
        engines.until_schema(DIRECTORY, 2).await;
        engines.check_newcomers(TITLED).await;
    });
}

#[test]
fn hold_of_unrecorded_types_refuses_new_keys() {
    SIMULATION.run(async |world| {
        let hosts = world.make_hosts(1);
        let engines = Engines::begin(world, &hosts, FIRST).await;
        engines.open(1).await;
        engines.order("market/1", Upgrade::Hold).await;
        engines.deploy(&hosts[0], TITLED).await;
        engines.order(DIRECTORY, Upgrade::Now).await;
        engines.order(DIRECTORY, Upgrade::Hold).await;
        engines.check_serves(1).await;
        check_words(
            engines.markets.create(2).await.unwrap_err(),
            "has not recorded",
        );
        engines.order("market/1", Upgrade::Now).await;
        engines.open(2).await;
        engines.check_newcomers(TITLED).await;
    });
}

#[test]
#[ignore = "long"]
fn key_without_commands_refuses_unfit_program() {
    for is_held in [false, true] {
        SIMULATION.run(async |world| {
            let hosts = world.make_hosts(1);
            let engines = Engines::begin(world, &hosts, FIRST).await;
            if is_held {
                engines.order(DIRECTORY, Upgrade::Hold).await;
            }
            engines.markets.create(1).await.unwrap();
            engines.deploy(&hosts[0], UNFIT).await;
            engines.markets.get(1).submit(0).await.unwrap_err();
            engines.deploy(&hosts[0], FIRST).await;
            engines
                .until_ok("the key", async || engines.markets.get(1).orders().await)
                .await;
            engines.check_newcomers(FIRST).await;
        });
    }
}

#[test]
fn held_key_switches_for_newer_import() {
    SIMULATION.run(async |world| {
        let hosts = world.make_hosts(1);
        let engines = Engines::begin(world, &hosts, FIRST).await;
        engines.order(DIRECTORY, Upgrade::Hold).await;
        engines.deploy(&hosts[0], TITLED).await;
        engines.open(1).await;
        engines.order("market/1", Upgrade::Now).await;
        let saved = export(&engines.desk, "market/1").await.unwrap();
        engines.markets.delete(1).await.unwrap();
        engines
            .markets
            .operator()
            .prepare_import("1")
            .await
            .unwrap();
        engines.order("market/1", Upgrade::Now).await;
        import(&engines.desk, &saved, false).await.unwrap();
        engines.check_serves(1).await;
        engines.check_newcomers(TITLED).await;
    });
}
