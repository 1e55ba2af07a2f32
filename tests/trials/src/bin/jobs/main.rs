//! Rolling restarts of a queue's storing nodes and workers, under jobs of 10 ms to 20 s with keys and delays.
//! No job may repeat, no key may change its order, and no delay may be shortened.
//!
//! Run `cargo run -p mosaik-trials --bin jobs -- [ROUNDS]`. Each node is a process on loopback. Set `RUST_LOG` to see the nodes' logs.

mod journal;
mod node;

use std::{cell::Cell, env, path::Path, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, bail};
use journal::{Journal, Stage};
use mosaik::topics::DurableProducer;
use mosaik_tests::{Wait, within};
use mosaik_trials::processes::stop;
use node::Order;
use tokio::{
    io::AsyncReadExt as _,
    process::{Child, Command},
    time::sleep,
};
use tracing_subscriber::EnvFilter;

/// A node's name says whether it stores the topic, works, or does both.
const NODES: [&str; 5] = ["store-1", "store-2", "store-work", "work-1", "work-2"];
const ROUNDS: u64 = 5;
const KEYS: u64 = 16;
const LONGEST_JOB: Duration = Duration::from_secs(20);
const WAIT: Wait = Wait::secs(90).every_millis(200);

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
    let args: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args[..] {
        ["node", folder, name] => node::serve(folder.as_ref(), name).await,
        [rounds] => trial(rounds.parse().context("ROUNDS must be a number")?).await,
        [] => trial(ROUNDS).await,
        _ => bail!("usage: jobs [ROUNDS]"),
    }
}

async fn trial(rounds: u64) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let journal = Journal::open(folder)?;
    let mut nodes = futures::future::try_join_all(NODES.map(|name| start(folder, name))).await?;
    let front = node::build(folder, "front").await?;
    let producer = Order::producer(&front);
    within(producer.when().online()).await;

    let is_over = Cell::new(false);
    let restarts = async {
        for round in 0..rounds {
            // The longest job runs while the lead moves, and until its own node stops.
            let order = Order {
                key: round % KEYS,
                takes: LONGEST_JOB,
                delay: None,
            };
            let offset = producer.send(order).await?.offset();
            WAIT.until(|| journal.reached(Stage::Started).contains(&offset))
                .await;
            for (child, name) in nodes.iter_mut().zip(NODES) {
                stop(child).await?;
                *child = start(folder, name).await?;
            }
            journal.check()?;
            println!("all nodes have restarted in round {}", round + 1);
        }
        is_over.set(true);
        Ok(())
    };
    let (sent, ()) = tokio::try_join!(load(&producer, &is_over), restarts)?;
    let jobs = sent + rounds;
    WAIT.until(|| journal.reached(Stage::Finished).len() as u64 == jobs)
        .await;
    for child in nodes.iter_mut().rev() {
        stop(child).await?;
    }
    front.shutdown().await;
    journal.check()?;
    let delays = journal.reached(Stage::Postponed).len();
    println!("{jobs} jobs have run once and in order, {delays} of them after their full delay");
    Ok(())
}

/// Returns the number of jobs that it has sent.
async fn load(producer: &DurableProducer<Order>, is_over: &Cell<bool>) -> Result<u64> {
    let mut sent = 0_u64;
    while !is_over.get() {
        let millis = match sent % 101 {
            50 => 6000,
            20 | 40 | 60 | 80 => 700,
            _ => 10,
        };
        let order = Order {
            key: sent % KEYS,
            takes: Duration::from_millis(millis),
            delay: sent
                .is_multiple_of(37)
                .then_some(Duration::from_secs(1 + sent % 15)),
        };
        producer.send(order).await?;
        sent += 1;
        sleep(Duration::from_millis(50)).await;
    }
    Ok(sent)
}

/// Returns once the node is online.
async fn start(folder: &Path, name: &str) -> Result<Child> {
    let mut child = Command::from(mosaik_tests::command(env::current_exe()?))
        .arg("node")
        .arg(folder)
        .arg(name)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let output = child.stdout.as_mut().context("no stdout")?;
    within(output.read_u8())
        .await
        .with_context(|| format!("{name} has exited"))?;
    Ok(child)
}
