//! Outboxes with real threads and real time: an effect that blocks its thread, and the duration of a backup's holds.

use std::{cell::Cell, sync::Mutex};

use futures::future::join_all;
use mosaik::{
    Ctx,
    insight::Code,
    outbox::{Destination, EffectKey, Inbox, Outbox},
};
use mosaik_tests::{Wait, secret_file, within};

use crate::{
    remedies::{advised, until_green},
    site::Site,
    terminal::{World, run},
};

const HUGE: usize = 17 << 20;
/// The effect blocks its thread on this lock.
static TRAY: Mutex<()> = Mutex::new(());

#[mosaik::group(name = "printer", founders = 1, key = "sesame")]
#[derive(Default)]
struct Printer {
    filed: usize,
    #[inbox]
    inbox: Inbox,
    #[outbox(to = Printer::file)]
    copies: Outbox<String>,
    #[outbox(run = render, then = Self::rendered, timeout = "1s")]
    jobs: Outbox<usize>,
}

#[mosaik::group]
impl Printer {
    #[command]
    fn copy(&mut self, ctx: &Ctx, size: usize) {
        self.copies.send(ctx, "x".repeat(size));
    }

    #[command]
    fn print(&mut self, ctx: &Ctx, size: usize) {
        self.jobs.send(ctx, size);
    }

    #[command(inbox)]
    fn file(&mut self, page: String) {
        self.filed += page.len();
    }

    fn rendered(&mut self, _: usize, page: String) {
        self.file(page);
    }

    #[query]
    fn filed(&self) -> usize {
        self.filed
    }
}

async fn render(_: EffectKey, size: usize) -> Result<String, String> {
    tokio::task::block_in_place(|| drop(TRAY.lock()));
    Ok("x".repeat(size))
}

#[tokio::test(flavor = "multi_thread")]
async fn huge_values_and_blocking_effects_are_named() {
    let mut site = Site::new(World::new("stuck"));
    site.add_node(site.durable()).await;
    let (printer, tray) = (Printer::join(&site.nodes[0]), TRAY.lock());
    let until_problem = async |words: &str| {
        Wait::DEFAULT
            .until_async(async || {
                site.nodes[0]
                    .health()
                    .problems
                    .iter()
                    .any(|it| it.cause.contains(words))
            })
            .await;
    };
    within(printer.print(HUGE)).await.unwrap();
    let refused = within(printer.copy(HUGE)).await.unwrap_err().to_string();
    assert!(refused.contains("could never deliver"), "{refused}");
    within(printer.copy(3)).await.unwrap();
    until_problem("blocks its thread").await;
    drop(tray);
    until_problem("the result of message 1: ").await;
    Wait::DEFAULT
        .until_async(async || printer.filed().await.unwrap() == 3)
        .await;
    skip_first(&site, "jobs").await;
    until_green(&site.nodes, &[]).await;
}

/// Skips the first message of an outbox with the command that health suggests.
async fn skip_first(site: &Site, outbox: &str) {
    let start = format!("outbox skip printer {outbox}");
    let command = advised(&site.nodes, Code::OutboxStuck, &start).await;
    let line = format!(
        "{} 1 --group-key-file {}",
        command.trim_end_matches("NUMBER"),
        secret_file("sesame")
    );
    let (out, code, err) = run(site.command(&Vec::from_iter(line.split_whitespace()))).await;
    let said = [out, err].concat().join("\n");
    assert_eq!(code, 0, "{said}");
}

/// The banks `b0`, `b1` and so on form a ring, in which each pays the next.
#[mosaik::group(name = "ring", founders = 1)]
#[derive(Default)]
struct Bank {
    balance: i64,
    #[inbox]
    inbox: Inbox,
    #[outbox(to = Bank::credit)]
    wires: Outbox<i64>,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn pay(&mut self, ctx: &Ctx, amount: i64) {
        self.balance -= amount;
        self.wires.send(ctx, amount);
    }

    #[command(inbox)]
    fn credit(&mut self, amount: i64) {
        self.balance += amount;
    }
}

/// Prints the duration of the holds. A simulation checks the content of such a backup.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn backup_of_twenty_groups_measurement() {
    const BANKS: usize = 20;
    let next = Destination::<Bank>::new(|sender, builder| {
        let at: usize = sender[1..].parse().unwrap();
        builder.named(format!("b{}", (at + 1) % BANKS))
    });
    let mut site = Site::new(World::new("holds"));
    let node = site.add_node(site.durable().resource(next)).await;
    let join = |at| BankGroup::from(Bank::group_builder(&node).named(format!("b{at}")).join());
    let banks: Vec<_> = (0..BANKS).map(join).collect();
    let pay = async |bank: &BankGroup| within(bank.pay(1)).await.unwrap();
    join_all(banks.iter().map(&pay)).await;

    let mut backup = site.command(&["backup", &site.path("backup")]);
    // The load would starve the discovery that precedes a backup's first line.
    tokio::task::block_in_place(|| backup.err.line());
    let is_done = Cell::new(false);
    let load = banks.iter().map(async |bank| {
        while !is_done.get() {
            pay(bank).await;
        }
    });
    let saving = async {
        let (_, code, notes) = run(backup).await;
        is_done.set(true);
        let notes = notes.join("\n");
        assert!(code == 0 && notes.contains("were held for"), "{notes}");
        println!("{notes}");
    };
    tokio::join!(saving, join_all(load));
}
