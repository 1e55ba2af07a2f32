//! The tasks, exports and timers of deleted keys.

use std::time::Duration;

use mosaik::{
    Ctx,
    groups::Export,
    keyed::{DeleteOptions, Keyed},
    sim::{Host, World},
};
use mosaik_tests::{Simulation, Wait};

use super::engines::{Engines, Program, builder};
use crate::outbox::site::require;

#[mosaik::group(
    name = "keyed auction",
    per = u32,
    retain_exports = "5m",
    retain_exports_bytes = "256KiB"
)]
#[derive(Default)]
struct Auction {
    bids: String,
}

#[mosaik::group]
impl Auction {
    #[command]
    fn bid(&mut self, bytes: usize) {
        self.bids += &"x".repeat(bytes);
    }

    #[command]
    fn schedule(&mut self, ctx: &Ctx) {
        Self::timers(ctx).close().after(Duration::from_secs(3600));
    }

    #[timer]
    fn close(&mut self) {
        self.bids.clear();
    }
}

const HOUSE: Program = |node| Box::new(Auction::group_builder(node).host_keys());

async fn house(world: &World) -> (Engines, Host, Keyed<Auction>) {
    let host = world.host("house");
    let engines = Engines::none(world).await;
    engines.run(&host, builder(world, &host), HOUSE).await;
    let auctions = Auction::keyed(&engines.desk);
    (engines, host, auctions)
}

async fn open(auctions: &Keyed<Auction>, key: u32, bytes: usize) {
    auctions.create(key).await.unwrap();
    auctions.get(key).bid(bytes).await.unwrap();
}

/// Waits until the host has the exports of exactly these keys.
async fn until_exports(host: &Host, keys: &[u32]) {
    let expected = Vec::from_iter(keys.iter().map(|key| format!("keyed auction/{key}")));
    let check = async || {
        let disk = host.disk();
        let files = disk.files().into_iter();
        let exports = files.filter_map(|file| Export::read(&*disk.read(file)?).ok());
        let mut found = Vec::from_iter(exports.map(|export| export.header.group));
        found.sort();
        require(found == expected, found)
    };
    let wait = Wait::secs(400).every_millis(1000);
    wait.retry("the exports", check).await;
}

#[test]
#[ignore = "long"]
fn exports_of_deleted_keys_keep_their_budget_and_expire() {
    Simulation::DEFAULT.run(async |world| {
        let (_engines, host, auctions) = house(world).await;
        for key in 0..4 {
            open(&auctions, key, 100_000).await;
            auctions.delete(key).await.unwrap();
        }
        let deleted = world.elapsed();
        until_exports(&host, &[2, 3]).await;
        assert!(world.elapsed() - deleted < Duration::from_secs(5));

        open(&auctions, 4, 10).await;
        let options = DeleteOptions::default().without_export();
        auctions.delete_with(4, options).await.unwrap();
        until_exports(&host, &[2, 3]).await;
        until_exports(&host, &[]).await;
        assert!(world.elapsed() - deleted > Duration::from_secs(290));
    });
}

#[test]
#[ignore = "long"]
fn export_of_key_that_was_given_up_as_lost_stays() {
    Simulation::DEFAULT.run(async |world| {
        let (engines, host, auctions) = house(world).await;
        open(&auctions, 1, 10).await;
        // These hosts keep the directory's quorum.
        for other in world.make_hosts(2) {
            engines.run(&other, builder(world, &other), HOUSE).await;
        }
        engines
            .until_ok("three voters", async || {
                let report = engines.desk.groups().report("keys:keyed auction").await;
                let members = report.ok().and_then(|it| Some(it.best()?.members.clone()));
                let voters = members.iter().flatten().filter(|place| place.voter);
                require(voters.count() == 3, &members)
            })
            .await;
        open(&auctions, 2, 10).await;
        engines.crash(std::slice::from_ref(&host)).await;
        auctions.operator().discard("1").await.unwrap_err();
        auctions.operator().forget("1").await.unwrap();
        engines.run(&host, builder(world, &host), HOUSE).await;
        until_exports(&host, &[1]).await;
        let disk = host.disk();
        let is_marked = |file: &std::path::PathBuf| file.to_string_lossy().contains(".deleted-");
        assert!(!disk.files().iter().any(is_marked));
    });
}

#[test]
#[ignore = "long"]
fn deleted_keys_leave_no_tasks() {
    Simulation::DEFAULT.run(async |world| {
        let (_engines, _, auctions) = house(world).await;
        let mut counts = Vec::new();
        for keys in [0..2, 2..8] {
            for key in keys {
                open(&auctions, key, 10).await;
                auctions.delete(key).await.unwrap();
            }
            // A dropped client tries to close its session for half a minute.
            world.sleep(Duration::from_secs(45)).await;
            let metrics = tokio::runtime::Handle::current().metrics();
            counts.push(metrics.num_alive_tasks());
        }
        assert!(counts[1] < counts[0] + 3, "{counts:?}");
    });
}

#[test]
fn deletion_names_pending_timers() {
    Simulation::DEFAULT.run(async |world| {
        let (_engines, _, auctions) = house(world).await;
        let orderly = DeleteOptions::default();
        for (key, options) in [(1, orderly), (2, orderly.force())] {
            auctions.create(key).await.unwrap();
            auctions.get(key).schedule().await.unwrap();
            let deleted = auctions.delete_with(key, options).await.unwrap();
            assert_eq!(deleted.timers, [("close".to_owned(), 1)]);
        }
        open(&auctions, 3, 10).await;
        assert_eq!(auctions.delete_with(3, orderly).await.unwrap().timers, []);
    });
}
