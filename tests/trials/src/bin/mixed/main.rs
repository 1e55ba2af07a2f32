//! An upgrade of mosaik itself, with real processes of a released build and of the checkout. Run it as `.ci/long mixed`.
//!
//! Three nodes start with the old build, and write all the time to a group, a store, a stream, a service, a queue, an outbox
//! and a key. They are replaced one by one with the new build, then with the old build, and then with the new build again.
//! Later, a fourth node joins with an empty disk. No call may fail, and no acknowledged write may be lost or doubled.
//!
//! A roll alone proves little, because the leaders could stay on nodes of one build. So whenever both builds run, the trial
//! moves the leaders to each build in turn, and waits until each feature has carried writes in both directions.
//!
//! The queue is a durable topic, which the old build can store only while its format level is 4. The roll back therefore
//! works only because the old CLI holds that level beforehand. After the last roll, the new CLI raises the level, and one
//! node returns with the old build: its replica must stop, while its clients and the other nodes go on (`level.rs`).
//!
//! The last two steps run after the load has ended. All nodes return to the old build, which must stop their replicas and
//! leave the data intact for the new build (`rollback.rs`). Finally, each build restores a backup that the old CLI has made
//! of the raised topic under load (`backup.rs`).
//!
//! `.ci/mixed` builds the nodes' program, `mixed-node`, and then runs `mixed OLD_PROGRAM OLD_VERSION NEW_PROGRAM`.
//! Linux only, as root or with unprivileged user namespaces.

mod backup;
mod cluster;
mod history;
mod level;
#[path = "../mixed-node/messages.rs"]
mod messages;
mod rollback;
mod survey;
mod verdict;

use std::{env, fs, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use backup::Backup;
use cluster::{Build, Cluster};
use messages::{Feature, Hop, Order};
use mosaik_trials::namespaces::{enter, ip};

/// The environment variable that is set inside the namespaces.
const INSIDE: &str = "MIXED_INSIDE";
/// The nodes that found the groups, in the order in which a roll replaces them.
const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
const FRESH_NODE: &str = "node-4";
const ALL_NODES: [&str; 4] = [NODES[0], NODES[1], NODES[2], FRESH_NODE];
/// The two nodes that restore the backup, each as a cluster of its own.
const RESTORED_OLD: &str = "restored-old";
const RESTORED_NEW: &str = "restored-new";
const HOPS: [Hop; 8] = [
    Hop::Group,
    Hop::Store,
    Hop::Stream,
    Hop::Service,
    Hop::QueueSend,
    Hop::QueueJob,
    Hop::Outbox,
    Hop::Key,
];
/// The number of writes that must complete a hop before the trial goes on.
const WRITES_PER_HOP: usize = 20;
/// The number of lines of each log that a failed trial prints.
const LOG_LINES: usize = 15;

fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args[..] {
        [old_program, old_version, new_program, folder] if env::var_os(INSIDE).is_some() => {
            let old = Build::new(old_program, old_version);
            let new = Build::new(new_program, env!("CARGO_PKG_VERSION"));
            trial(folder.as_ref(), &old, &new)
        }
        [_, _, _] => isolate(&args),
        _ => bail!("usage: mixed OLD_PROGRAM OLD_VERSION NEW_PROGRAM"),
    }
}

/// Runs the trial in namespaces, which end all its processes with it. After a failure, keeps the trial's folder.
fn isolate(args: &[&str]) -> Result<()> {
    let folder = tempfile::Builder::new().prefix("mosaik-mixed-").tempdir()?;
    let path = folder.path().to_str().context("a path is not UTF-8")?;
    let args = [args, &[path]].concat();
    let Err(error) = enter(INSIDE, &[&args]) else {
        return Ok(());
    };
    let folder = folder.keep();
    print_logs(&folder)?;
    let place = folder.display();
    Err(error.context(format!("the logs, the journal and the data are in {place}")))
}

fn print_logs(folder: &Path) -> Result<()> {
    for name in ALL_NODES.into_iter().chain([RESTORED_OLD, RESTORED_NEW]) {
        let path = cluster::log_path(folder, name);
        // The trial may have failed before this node's first start.
        if !path.exists() {
            continue;
        }
        let log = fs::read_to_string(&path)?;
        let skipped = log.lines().count().saturating_sub(LOG_LINES);
        eprintln!("--- the end of {}", path.display());
        for line in log.lines().skip(skipped) {
            eprintln!("{line}");
        }
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn trial(folder: &Path, old: &Build, new: &Build) -> Result<()> {
    // The version is the only evidence of the library that a process runs. `Cluster` checks it at each start.
    ensure!(
        old.version != new.version,
        "both builds have the version {}",
        old.version
    );
    ip("link set lo up")?;
    let mut cluster = Cluster::new(folder)?;
    cluster.start(&NODES, old).await?;
    cluster.await_traffic(|_| (old, old)).await?;

    level::hold(&mut cluster, old).await?;
    roll(&mut cluster, old, new, Roll::Forward).await?;
    level::outlast_countdown(&mut cluster, new).await?;
    // Apart from the hold, none of the steps under "Rolling back" in `book/src/versions.md` applies to these nodes: they return
    // to 0.1.3 or later, and no topic is recovered.
    roll(&mut cluster, old, new, Roll::Back).await?;
    roll(&mut cluster, old, new, Roll::Forward).await?;

    level::raise(&mut cluster, old, new).await?;
    let backup = Backup::create(&mut cluster, old, folder).await?;

    cluster.start(&[FRESH_NODE], new).await?;
    println!("{FRESH_NODE} has joined with an empty disk");
    cluster.await_traffic(|_| (new, new)).await?;
    cluster.await_healthy(new).await?;

    cluster.order_all(Order::EndLoad).await?;
    cluster.await_deliveries().await?;
    cluster.order_all(Order::Report).await?;
    let messages = cluster.process(FRESH_NODE).holds[&Feature::Queue].clone();
    // A shutdown would save a snapshot of level 5, and the first rollback below must find the raise in the log.
    cluster.kill_all().await?;

    let history = cluster.history()?;
    // Before 0.1.4, a queue's new leader repeats the jobs whose acknowledgements are not stored yet.
    let may_repeat_jobs = old.version == "0.1.3";
    verdict::judge(history, may_repeat_jobs)?;
    verdict::judge_traffic(history, &old.version, &new.version)?;

    rollback::attempt(&mut cluster, old, new, &messages).await?;
    for (name, build) in [(RESTORED_OLD, old), (RESTORED_NEW, new)] {
        backup.restore(&mut cluster, name, build, &messages).await?;
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Roll {
    Forward,
    Back,
}

/// Replaces the three founders one by one.
async fn roll(cluster: &mut Cluster, old: &Build, new: &Build, direction: Roll) -> Result<()> {
    let (from, to) = match direction {
        Roll::Forward => (old, new),
        Roll::Back => (new, old),
    };
    println!("rolling from {} to {}", from.version, to.version);
    for name in NODES {
        cluster.await_may_stop(name, from).await?;
        cluster.stop(name).await?;
        cluster.start(&[name], to).await?;
        println!("  {name} runs {}", to.version);
        if cluster.is_mixed() {
            exercise_mixed(cluster, old, new).await?;
        }
    }
    Ok(())
}

/// Makes each feature carry writes from the old build to the new build and back, and asks both CLIs for the status.
async fn exercise_mixed(cluster: &mut Cluster, old: &Build, new: &Build) -> Result<()> {
    cluster.await_healthy(old).await?;
    cluster.await_healthy(new).await?;

    // The last round leaves leaders on both builds, so the rolls in both directions stop nodes that lead.
    for (ledger, others) in [(old, new), (new, old)] {
        cluster.order_one(ledger, Order::LeadLedger).await?;
        cluster.order_one(others, Order::LeadOthers).await?;
        let direction = |hop| match hop {
            // The first hop ends at the ledger's leader, and the second begins at the topic's leader.
            Hop::Group | Hop::QueueJob => (others, ledger),
            _ => (ledger, others),
        };
        cluster.await_traffic(direction).await?;
    }
    Ok(())
}
