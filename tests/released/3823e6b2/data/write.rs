//! Writes the data folders. Each folder is what `kill -9` leaves of a process with all its members.
//!
//! The writer's wall clock is in 2020, so the same windows have ended on every later date. In an empty
//! folder, with `MOSAIK` as the `mosaik` command of the same version:
//!
//! ```sh
//! TZ=UTC faketime --exclude-monotonic '2020-01-01 00:00:00' released_3823e6b2_write MOSAIK
//! ```
//!
//! | folder | members | |
//! |---|---|---|
//! | `logged` | 1 | all states are only in the logs |
//! | `snapshots` | 3 | the first half of the trades and of the backlog is in snapshots, and the logs add the rest |
//! | `backup` | | `mosaik backup` of `logged` |

mod types;

use std::{
    io::{BufRead as _, BufReader},
    ops::RangeInclusive,
    path::Path,
    process::{Command, Stdio},
    time::UNIX_EPOCH,
};

use anyhow::{Context as _, Result, bail, ensure};
use mosaik::{
    Network,
    outbox::EffectKey,
    streams::Job,
    topics::{DurableWorker, TopicPosition},
};
use types::*;

/// The start of 2021, in seconds.
const PAST: u64 = 1_609_459_200;

#[tokio::main]
async fn main() -> Result<()> {
    ensure!(
        UNIX_EPOCH.elapsed()?.as_secs() < PAST,
        "set the clock to 2020"
    );
    let args: Vec<String> = std::env::args().skip(1).collect();
    match &args[..] {
        [mosaik] => write_all(mosaik),
        [mosaik, folder] => write(mosaik, folder).await,
        _ => bail!("give the `mosaik` command"),
    }
}

fn write_all(mosaik: &str) -> Result<()> {
    for folder in ["logged", "snapshots"] {
        let mut child = Command::new(std::env::current_exe()?)
            .args([mosaik, folder])
            .stdout(Stdio::piped())
            .spawn()?;
        let output = child.stdout.take().context("no output")?;
        let written = BufReader::new(output).lines().next();
        child.kill()?;
        child.wait()?;
        written.with_context(|| format!("`{folder}` was not written"))??;
    }
    Ok(())
}

async fn write(mosaik: &str, folder: &str) -> Result<()> {
    let has_snapshots = folder == "snapshots";
    let count = if has_snapshots { 3 } else { 1 };
    let nodes = start(Path::new("."), folder, count, &Bank::new(DELIVERED)).await?;
    let node = &nodes[0];
    let markets = Market::keyed(node);
    for key in [1, 2, DELETED_MARKET] {
        markets.create(key).await?;
    }
    markets.delete(DELETED_MARKET).await?;
    let worker = worker(node);
    worker.when().online().await;
    tokio::spawn(work(worker));

    let till = Till::join(node);
    till.visit("alice".into()).await?;
    deposit(&till, 1..=DELIVERED).await?;
    until(async || has_backlog(node, DELIVERED).await).await?;
    let mark = till.read(|till| till.receipts.mark()).await?;
    // The hold lets a backlog grow while the receivers run, as the backup requires.
    let _hold = outbox_operator(node).hold(&["till"]).await?;
    deposit(&till, DELIVERED + 1..=20).await?;
    let mut positions = trade(node, 1..=20).await?;
    commit(node, "archive", 5).await?;
    commit(node, "audit", 12).await?;
    if has_snapshots {
        // A repair makes each member store a snapshot, without 64 MiB of log in each group.
        for group in GROUPS {
            let copies = node.groups().repair(group, node.local().id(), None).await?;
            ensure!(copies.len() == count - 1);
        }
    }
    positions.extend(trade(node, 21..=TRADES).await?);
    commit(node, "audit", 25).await?;
    deposit(&till, 21..=DEPOSITS).await?;
    markets.create(LATE_MARKET).await?;

    let payments = payments(node).await?;
    let saved = Saved {
        positions,
        mark,
        payments,
    };
    std::fs::write(
        Path::new(folder).join("saved.json"),
        serde_json::to_vec(&saved)?,
    )?;
    if !has_snapshots {
        run_at(
            node,
            folder,
            Command::new(mosaik).args(["backup", "backup"]),
        )?;
    }
    ensure!(has_backlog(node, DEPOSITS).await?, "the hold has lapsed");
    println!("written");
    std::future::pending().await
}

/// Of each ten jobs, one becomes a dead letter, and one stays open after a failed try.
async fn work(mut worker: DurableWorker<Trade>) {
    let mut running = Vec::new();
    while let Ok(job) = worker.recv().await {
        match job.id % 10 {
            3 => Job::control(&job).never_retry(format!("no account {}", job.id)),
            7 if job.failures() == 0 => Job::control(&job).retry_after(DEADLINE),
            // A new leader repeats the job at once.
            7 => running.push(job),
            _ => drop(job.ack()),
        }
    }
}

async fn deposit(till: &TillGroup, ids: RangeInclusive<u64>) -> Result<()> {
    for id in ids {
        till.deposit("alice".into(), id).await?;
    }
    Ok(())
}

/// Whether the outboxes hold just the deposits after `DELIVERED` through `last`, and all orders for market 0.
async fn has_backlog(node: &Network, last: u64) -> Result<bool> {
    let till = Till::join(node).read(Till::clone).await?;
    let backlog = (last - DELIVERED) as usize;
    let lengths = [
        till.bookings.len(),
        till.receipts.len(),
        till.payments.len(),
    ];
    Ok(lengths == [backlog; 3] && till.orders.len() == backlog + (DELIVERED / LANES) as usize)
}

/// Sends trades, and waits until the queue has stored their results.
async fn trade(node: &Network, ids: RangeInclusive<u64>) -> Result<Vec<TopicPosition>> {
    let tens = ids.end() / 10;
    let producer = Trade::producer(node);
    let mut positions = Vec::new();
    for id in ids {
        positions.push(producer.send_once(id, Trade::new(id)).await?);
    }
    until(async || Ok(queue_lengths(node).await? == (tens, tens as usize))).await?;
    Ok(positions)
}

async fn commit(node: &Network, name: &str, last: u64) -> Result<()> {
    let mut consumer = Trade::consumer_builder(node).name(name).build();
    loop {
        let (trade, position) = consumer.recv().await?;
        if trade.id == last {
            return Ok(consumer.commit(position).await?);
        }
    }
}

async fn payments(node: &Network) -> Result<Vec<(u64, EffectKey)>> {
    let mut payments = Till::join(node).read(Till::clone).await?.paid;
    let queued = outbox_operator(node)
        .messages("till", "payments", DELIVERED + 1, 100)
        .await?;
    payments.extend(queued.iter().map(|message| (message.number, message.key)));
    ensure!(payments.iter().map(|(id, _)| *id).eq(1..=DEPOSITS));
    Ok(payments)
}
