//! The groups of a backup fit together.

use std::{cell::Cell, time::Duration};

use futures::future::join_all;
use mosaik::{
    Ctx,
    insight::{Code, OutboxFlow},
    outbox::{Destination, Inbox, Outbox, operator::Condition},
    sim::Conditions,
};
use mosaik_tests::within;
use serde::{Deserialize, Serialize, Serializer, ser::Error as _};

use super::{Banks, Said};
use crate::{
    remedies::until_green,
    site::{Site, Start as _, machine},
    terminal::{World, run, simulate, simulation},
};

impl Banks {
    /// Runs a command while all banks pay.
    async fn under_load(&self, args: &[&str]) -> Said {
        join_all((0..self.banks.len()).map(|at| self.pay(at, 1))).await;
        // Load during the discovery that precedes the first line would only lengthen the simulation.
        let mut started = self.start(args);
        started.err.line().await;
        let is_done = &Cell::new(false);
        let load = (0..self.banks.len()).map(|at| async move {
            while !is_done.get() {
                self.pay(at, at as i64 + 1).await;
            }
        });
        let command = async {
            let said = Said::of(started, 0).await;
            is_done.set(true);
            said
        };
        tokio::join!(command, join_all(load)).0
    }

    /// Each link must work, and no money may be lost or doubled.
    async fn check_sum(&self) {
        join_all((0..self.banks.len()).map(|at| self.pay(at, 1))).await;
        let balances = self.settled().await;
        assert!(balances.iter().any(|it| *it != 0));
        assert_eq!(balances.iter().sum::<i64>(), 0, "{balances:?}");
    }

    async fn condition(&self, group: &str) -> Condition {
        self.operator().get(group, "wires").await.unwrap().condition
    }
}

#[test]
fn backup_under_load_conserves_the_sum() {
    simulate(async {
        check_backup_under_load(3).await;
    });
}

#[test]
#[ignore = "long"]
fn backup_of_twenty_groups_conserves_the_sum() {
    simulate(async {
        check_backup_under_load(20).await;
    });
}

async fn check_backup_under_load(banks: usize) {
    let (old, new) = (Banks::new(banks).await, Banks::with(banks, true).await);
    let dir = old.path("backup");
    let said = old.under_load(&["backup", &dir]).await;
    said.has("were held for");
    old.check_sum().await;
    assert!(!old.run(0, &["verify", &dir]).await.all.contains("warning"));

    // As after an interruption, one group is imported and still held.
    new.run(0, &["restore", &dir, "b0"])
        .await
        .has("stay held until `b1`");
    new.run(0, &["restore", &dir])
        .await
        .has("b0: already restored");
    new.check_sum().await;
}

#[test]
#[ignore = "long"]
fn replace_under_load_and_its_copy_conserve_the_sum() {
    simulate(async {
        let site = Banks::new(3).await;
        let (dir, copies) = (site.path("backup"), site.path("copies"));
        site.under_load(&["backup", &dir]).await;
        site.under_load(&["restore", &dir, "--replace", "--save-to", &copies])
            .await;
        site.check_sum().await;
        let copy = std::fs::read_dir(copies).unwrap().next().unwrap().unwrap();
        site.run(
            0,
            &[
                "restore",
                copy.path().to_str().unwrap(),
                "--replace",
                "--no-save",
            ],
        )
        .await;
        site.check_sum().await;
    });
}

#[test]
fn partial_restore_holds_until_the_receivers_run() {
    simulate(async {
        let (old, new) = (Banks::new(3).await, Banks::new(3).await);
        let dir = old.path("backup");
        old.pay(2, 1).await;
        // The first message of `b0` is in the backup, so an empty `b1` would take it.
        let _holds = old.operator().hold(&["b0"]).await.unwrap();
        old.pay(0, 10).await;
        old.run(0, &["backup", &dir]).await;
        new.run(0, &["restore", &dir, "b0", "b2"]).await;
        assert_eq!(new.condition("b0").await, Condition::HeldByRestore);
        assert_eq!(new.condition("b2").await, Condition::Open);
        // Nothing tells `b2` from a live group any more.
        new.run(0, &["restore", &dir, "b1"])
            .await
            .has("stay held until `b2`");
        assert_eq!(new.settled().await, [-9, 10, -1]);
        new.follow(Code::OutboxHeld, "outbox resume b1", "").await;
        assert_eq!(new.condition("b1").await, Condition::Open);
        until_green(&new.nodes, &[]).await;
    });
}

#[test]
fn replace_in_two_runs_loses_no_message() {
    simulate(async {
        let site = Banks::new(2).await;
        let dir = site.path("backup");
        let holds = site.operator().hold(&["b0"]).await.unwrap();
        site.pay(0, 10).await;
        site.run(0, &["backup", &dir]).await;
        holds.release().await.unwrap();
        site.settled().await;
        let replace = async |group| {
            site.run(0, &["restore", &dir, group, "--replace", "--no-save"])
                .await
        };
        replace("b0").await.has("stay held until `b1`");
        replace("b1").await;
        assert_eq!(site.settled().await, [-10, 10]);

        // The idle sender learns that its receiver has gone back.
        replace("b1").await.has("`wires` of `b0` now waits");
        site.until_flow("b0", OutboxFlow::Waiting).await;
    });
}

#[test]
#[ignore = "long"]
fn message_between_two_replacements_arrives() {
    simulate(async {
        let site = Banks::new(2).await;
        let dir = site.path("backup");
        site.pay(0, 1).await;
        site.settled().await;
        site.run(0, &["backup", &dir]).await;
        let replace = async |group| {
            site.run(0, &["restore", &dir, group, "--replace", "--no-save"])
                .await
        };
        // The receiver has an earlier import, and stands at the saved position.
        site.run(0, &["restore", &dir, "--replace", "--no-save"])
            .await;
        replace("b0").await.has("stay held until `b1`");
        site.pay(0, 10).await;
        replace("b1").await;
        site.pay(1, 100).await;
        assert_eq!(site.settled().await, [89, -89]);
    });
}

#[test]
fn only_a_receiver_keeps_a_hold_and_a_lift_ends_it() {
    simulate(async {
        let (old, new) = (Banks::new(3).await, Banks::with(3, true).await);
        let dir = old.path("backup");
        old.run(0, &["backup", &dir]).await;
        new.run(0, &["restore", &dir, "b0", "b1"]).await;
        assert_eq!(new.condition("b0").await, Condition::Open);
        assert_eq!(new.condition("b1").await, Condition::HeldByRestore);
        new.run(0, &["restore", "--lift"]).await;
        new.pay(1, 5).await;
        assert_eq!(new.settled().await, [0, -5, 5]);
    });
}

/// Encoding a closed gate fails.
const CLOSED: u64 = 4711;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Gate(#[serde(serialize_with = "pass")] u64);

fn pass<S: Serializer>(gate: &u64, to: S) -> Result<S::Ok, S::Error> {
    if *gate != CLOSED {
        return to.serialize_u64(*gate);
    }

    Err(S::Error::custom("closed"))
}

#[mosaik::group(name = "vault")]
#[derive(Default)]
struct Vault {
    #[inbox]
    inbox: Inbox,
    gate: Gate,
}

#[mosaik::group]
impl Vault {
    #[command(inbox)]
    fn set(&mut self, gate: u64) {
        self.gate = Gate(gate);
    }
}

#[test]
fn failed_or_interrupted_backup_releases_its_holds() {
    simulate(async {
        let site = Banks::new(1).await;
        let vault = VaultGroup::from(
            Vault::group_builder(&site.nodes[0])
                .key("sesame")
                .founders(1)
                .join(),
        );
        site.pay(0, 1).await;
        within(vault.set(CLOSED)).await.unwrap();
        let dir = site.path("backup");
        let mut backup = site.start(&["backup", &dir]);
        // A hold lasts only for a few round trips, so those must be slow.
        let slow = Conditions {
            latency: Duration::from_millis(200),
            ..Conditions::default()
        };
        simulation().set_link(&backup.host, &machine(), Some(slow));
        site.until_flow("b0", OutboxFlow::Held).await;
        backup.interrupt();
        let (_, code, notes) = run(backup).await;
        assert_eq!(code, 130);
        assert!(!notes.concat().contains("were held"), "{notes:?}");
        assert_eq!(site.condition("b0").await, Condition::Open);

        site.run(1, &["backup", &dir, "--timeout", "2s"])
            .await
            .has("cannot export `vault`");
        assert_eq!(site.condition("b0").await, Condition::Open);
    });
}

#[mosaik::group(name = "teller")]
#[derive(Default)]
struct Teller {
    #[outbox(to = Vault::set)]
    gates: Outbox<u64>,
}

#[mosaik::group]
impl Teller {
    #[command]
    fn send(&mut self, ctx: &Ctx, gate: u64) {
        self.gates.send(ctx, gate);
    }
}

#[test]
fn hold_of_linked_groups_ends_before_encoding() {
    simulate(async {
        let mut site = Site::new(World::new("outboxes"));
        let to_vault = Destination::<Vault>::new(|_, builder| builder.key("sesame"));
        let node = site.add_node(site.durable().resource(to_vault)).await;
        let site = Banks {
            banks: Vec::new(),
            site,
        };
        let teller = Teller::group_builder(&node).key("sesame").founders(1);
        let teller = TellerGroup::from(teller.join());
        let [vault, unrelated] = ["vault", "unrelated"].map(|name| {
            let builder = Vault::group_builder(&node).named(name).key("sesame");
            VaultGroup::from(builder.founders(1).join())
        });
        within(unrelated.set(1)).await.unwrap();
        within(vault.set(CLOSED)).await.unwrap();
        within(teller.when().online()).await;

        let dir = site.path("backup");
        let mut backup = site.start(&["backup", &dir]);
        backup.err.expect("2 group(s) were held").await;
        backup.err.expect("asking `vault` again").await;
        // The vault can be encoded only once this message has arrived, so a link that is still held fails the backup.
        within(teller.send(1)).await.unwrap();
        let said = Said::of(backup, 0).await;
        said.has("2 group(s) were held");
        // The unrelated vault has an inbox, but no link.
        assert!(!said.all.contains("1 group(s) were held"), "{said:?}");
        let verified = site.run(0, &["verify", &dir]).await;
        assert!(!verified.all.contains("warning"), "{verified:?}");
    });
}

#[test]
#[ignore = "long"]
fn stale_group_is_saved_without_a_hold() {
    simulate(async {
        let site = Banks::new(1).await;
        let other =
            mosaik_tests::loopback(&site.world.network).bootstrap([site.nodes[0].local().addr()]);
        let other = other.data_dir(site.path("other")).start().await;
        let vaults = [&site.nodes[0], &other]
            .map(|it| VaultGroup::from(Vault::group_builder(it).key("sesame").founders(2).join()));
        within(vaults[0].set(1)).await.unwrap();
        site.pay(0, 1).await;
        other.shutdown().await;
        within(vaults[0].when().offline()).await;
        let dir = site.path("backup");
        site.run(0, &["backup", &dir, "--allow-stale", "--timeout", "5s"])
            .await
            .has("1 group(s) were held");
        site.run(0, &["verify", &dir])
            .await
            .has("`vault` was saved without a hold")
            .has("links cannot be checked");
    });
}
