//! Writes the data folders. Each folder is what `kill -9` leaves of a process with all its members.
//!
//! The writer's wall clock is in 2020, and its boot id is made up. So the same windows have ended on every later date, and each
//! machine opens the folders as after a power cut. In an empty folder, with `MOSAIK` as the `mosaik` command of the same version:
//!
//! ```sh
//! echo 00000000-0000-4000-8000-000000000014 > boot_id
//! unshare --map-root-user --mount --net sh -c '
//!     ip link set lo up
//!     mount --bind boot_id /proc/sys/kernel/random/boot_id
//!     TZ=UTC faketime --exclude-monotonic "2020-01-01 00:00:00" released_e8d6340b_write MOSAIK'
//! ```
//!
//! | path | members | |
//! |---|---|---|
//! | `logged` | 1 | the states are in the logs; a few groups also have an early snapshot, which precedes their panics, gaps and deletions |
//! | `snapshots` | 3 | the logs were compacted, so the states are only in snapshots, except for the last charges of the tariff |
//! | `edited` | 1 of 3 | the voters of the roster have declared different options, and two of their disks are lost |
//! | `backup` | | `mosaik backup` of `logged` |
//! | `program.schemas`, `vault.schemas` | | saved declarations with their options |

mod notes;
mod types;

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
    time::UNIX_EPOCH,
};

use anyhow::{Context as _, Result, bail, ensure};
use mosaik::{
    Ctx, GroupError, Network, ProgramSchemas,
    json::Json,
    keyed::DeleteOptions,
    outbox::{GivenUp, operator::Condition},
    streams::Job,
    topics::DurableWorker,
};
use notes::Notes;
use tokio::sync::watch;
use types::*;

/// The groups that have a snapshot in the folder `snapshots`.
const COMPACTED: [&str; 8] = [
    "topic:tasks",
    "topic:webhooks",
    "archive",
    "payer",
    "desk",
    "keys:market",
    "market/1",
    "tariff",
];

/// The tests have the next release of this group, which has no panic and a further revision.
#[mosaik::group(name = "tariff", revision = 2, join = always, command_timeout = "5m")]
#[derive(Default)]
struct Tariff {
    /// Each amount with the revision that has charged it.
    charges: Vec<(u64, u32)>,
}

#[mosaik::group]
impl Tariff {
    #[command]
    fn charge(&mut self, ctx: &Ctx, cents: u64) {
        assert!(cents > 0, "nothing to charge");
        self.charges.push((cents, ctx.revision()));
    }
}

/// The tests declare this group with another secret. No node joins it.
#[mosaik::group(name = "vault", key = "old")]
#[derive(Default)]
struct Vault;

#[mosaik::group]
impl Vault {}

#[tokio::main]
async fn main() -> Result<()> {
    let now = u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    ensure!(YEAR_2020.contains(&now), "set the clock to 2020");
    let args: Vec<String> = std::env::args().skip(1).collect();
    match &args[..] {
        [mosaik] => write_all(mosaik),
        [mosaik, folder] => write(mosaik.as_ref(), folder).await,
        _ => bail!("give the `mosaik` command"),
    }
}

fn write_all(mosaik: &str) -> Result<()> {
    fs::write("program.schemas", program()?.encode())?;
    let vault = ProgramSchemas::default().with_group::<Vault>()?;
    fs::write("vault.schemas", vault.encode())?;
    for folder in ["logged", "snapshots", "edited"] {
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
    fs::remove_dir_all("edited/1")?;
    fs::remove_dir_all("edited/2")?;
    Ok(())
}

async fn write(mosaik: &Path, folder: &str) -> Result<()> {
    let hanging = watch::Sender::new(BTreeSet::new());
    let bank = Bank::Down(hanging.clone());
    let mut nodes = Vec::new();
    while nodes.len() < size_of_folder(folder) {
        nodes.push(start_next(Path::new("."), folder, &nodes, &bank).await?);
    }
    if folder == "edited" {
        return write_roster(&nodes).await;
    }
    let node = &nodes[0];
    write_queues(node).await?;
    write_payments(node, &hanging).await?;
    write_deletions(node).await?;
    write_gap(node, folder, mosaik).await?;
    write_json(node).await?;
    write_charges(node, 100, 200).await?;
    let notes = Notes::read(node, folder, mosaik).await?;
    let path = Path::new(folder).join("notes.json");
    fs::write(path, serde_json::to_vec(&notes)?)?;

    if folder == "snapshots" {
        for group in COMPACTED {
            let compacted = node.groups().compact(group, None).await?;
            ensure!(compacted.is_complete(), "{compacted:?}");
        }
    }
    // The record of a panic matters only while its command is in the log, so one panic follows the snapshots.
    write_charges(node, 300, 400).await?;
    if folder == "logged" {
        let mut backup = Command::new(mosaik);
        run_at(node, folder, backup.args(["backup", "backup"]))?;
    }
    // A worker that had lost its lease would have registered again, after the snapshot or the backup.
    ensure!(Notes::read(node, folder, mosaik).await? == notes);
    await_kill().await
}

async fn await_kill() -> Result<()> {
    println!("written");
    std::future::pending().await
}

/// Leaves two registered workers, two postponed jobs, and a declared queue that an operator has removed.
async fn write_queues(node: &Network) -> Result<()> {
    for _ in 0..2 {
        let worker = worker(node);
        worker.when().online().await;
        tokio::spawn(work(worker));
    }
    let producer = Task::producer(node);
    for id in 1..=TASKS {
        producer.send(Task(id)).await?;
    }
    let operator = topic_operator(node);
    operator.forget_share("tasks", "retired").await?;
    until(async || {
        let postponed = operator.postponed("tasks").await?;
        let count: u64 = postponed.iter().map(|queue| queue.jobs).sum();
        let open = open_jobs(node, "payers").await?;
        Ok(count == POSTPONED.len() as u64 && open == count + RUNNING.len() as u64)
    })
    .await
}

async fn work(mut worker: DurableWorker<Task>) {
    let mut running = Vec::new();
    loop {
        let job = worker.recv().await.expect("the topic runs until the kill");
        if let Some((_, days)) = POSTPONED.iter().find(|(id, _)| *id == job.0) {
            Job::control(&job).retry_after(DAY * *days);
        } else if RUNNING.contains(&job.0) {
            running.push(job);
        } else {
            job.ack();
        }
    }
}

/// Leaves payments with different numbers of failed tries, and one payment that was given up.
async fn write_payments(node: &Network, hanging: &watch::Sender<BTreeSet<u64>>) -> Result<()> {
    let payer = Payer::join(node);
    for id in OPEN_PAYMENTS.into_iter().chain([HOPELESS_PAYMENT]) {
        payer.order(id, id * 100).await?;
    }
    until(async || {
        let given_up = payer.read(Payer::clone).await?.given_up;
        Ok(!given_up.is_empty() && hanging.borrow().iter().eq(&OPEN_PAYMENTS))
    })
    .await
}

/// Deletes one key in each of the three ways, and pauses the balancing.
async fn write_deletions(node: &Network) -> Result<()> {
    let markets = Market::keyed(node);
    for key in [LIVE_MARKET, UNSAVED_MARKET, FORCED_MARKET, CLOSED_MARKET] {
        markets.create(key).await?;
    }
    let desk = Desk::join(node);
    desk.order(LIVE_MARKET, 1).await?;
    desk.order(CLOSED_MARKET, 90).await?;
    ensure!(returned_orders(node).await?.is_empty());
    let unsaved = DeleteOptions::default().without_export();
    markets.delete_with(UNSAVED_MARKET, unsaved).await?;
    let forced = DeleteOptions::default().force();
    markets.delete_with(FORCED_MARKET, forced).await?;
    markets.delete(CLOSED_MARKET).await?;
    Ok(markets.operator().set_balancing(false).await?)
}

/// Skips the middle one of three orders. The file `before-gap.export` has the desk with all three orders still queued.
async fn write_gap(node: &Network, folder: &str, mosaik: &Path) -> Result<()> {
    let operator = outbox_operator(node);
    let hold = operator.hold(&["desk"]).await?;
    for id in [2, FORGED, 3] {
        Desk::join(node).order(LIVE_MARKET, id).await?;
    }
    let mut export = Command::new(mosaik);
    export.args(["group", "export", "desk"]);
    export.arg(Path::new(folder).join("before-gap.export"));
    run(connect(node, folder, &mut export))?;
    hold.release().await?;

    until(async || {
        let lane = operator.get("desk", "orders/1").await?;
        // The desk can skip the forged order only once it has dropped the delivered orders.
        Ok(matches!(lane.condition, Condition::Blocked { .. }) && lane.backlog == 2)
    })
    .await?;
    operator.skip("desk", "orders/1", 3).await?;
    ensure!(returned_orders(node).await? == [(FORGED, GivenUp::Skipped)]);
    Ok(())
}

async fn write_json(node: &Network) -> Result<()> {
    let producer = Webhook::producer(node);
    for webhook in webhooks() {
        producer.send(webhook).await?;
    }
    let json = Json::new(&document())?;
    Payer::join(node).set_terms(json.clone()).await?;
    let archive = Archive::writer(node);
    archive.documents.insert("terms".into(), json).await?;
    Ok(())
}

/// Charges two amounts, with a command that panics between them.
async fn write_charges(node: &Network, first: u64, second: u64) -> Result<()> {
    let tariff = Tariff::join(node);
    tariff.charge(first).await?;
    let failed = tariff.charge(0).await;
    ensure!(matches!(failed, Err(GroupError::Panicked { .. })));
    Ok(tariff.charge(second).await?)
}

/// Lets node 0 found the roster without `recover_after`. It then stores the declarations of two voters that have the option.
async fn write_roster(nodes: &[Network]) -> Result<()> {
    let founder = Roster::join(&nodes[0]);
    founder.add_shift().await?;
    let _later_voters = Vec::from_iter(nodes[1..].iter().map(join_edited_roster));
    founder.when().online().voters(3).await;
    founder.add_shift().await?;
    await_kill().await
}
