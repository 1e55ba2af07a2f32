//! Routine work on a group with a large state, which publishes a block to a durable topic five times a second.
//!
//! The trial takes a backup, deploys a release with a new field, lets the group switch to it, and kills the leader of the
//! topic. It prints the longest time without a block during each step. No block may be lost or repeated.
//!
//! Run `cargo run -p mosaik-trials --bin routine -- [MEGABYTES]`. Each node is a process. Linux only, as root or with
//! unprivileged user namespaces. Set `RUST_LOG` to see the nodes' logs.

mod node;

use std::{
    cell::Cell,
    env,
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::try_join_all;
use mosaik::{
    Network,
    groups::{MemberRole, Upgrade},
};
use mosaik_tests::Wait;
use mosaik_trials::{
    namespaces::{Net, enter},
    processes::stop,
};
use node::{Block, GROUP, Launch, NETWORK, ROW_BYTES, Role, old};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
    time::timeout,
};
use tracing_subscriber::EnvFilter;

/// The environment variable that is set inside the namespaces.
const INSIDE: &str = "ROUTINE_INSIDE";
/// The environment variable that makes this program the `mosaik` command.
const AS_COMMAND: &str = "ROUTINE_AS_COMMAND";
const MEGABYTES: &str = "200";
/// A step also covers this many later blocks, so that it includes the work that it leaves behind, such as a snapshot.
const LATER_BLOCKS: u64 = 25;
/// The longest gap during the backup or the switch. A step that waits for an encoding of the state takes several seconds.
const MAX_GAP: Duration = Duration::from_secs(2);
const PATIENCE: Duration = Duration::from_secs(180);
const WAIT: Wait = Wait::at_most(PATIENCE).every_millis(200);

fn main() -> Result<ExitCode> {
    if env::var_os(AS_COMMAND).is_some() {
        return Ok(mosaik::cli::main());
    }
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
    let args: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args[..] {
        ["node", launch] => node::serve(serde_json::from_str(launch)?)?,
        [megabytes] if env::var_os(INSIDE).is_some() => {
            trial(megabytes.parse().context("MEGABYTES must be a number")?)?
        }
        [megabytes] => enter(INSIDE, &[&[megabytes]])?,
        [] => enter(INSIDE, &[&[MEGABYTES]])?,
        _ => bail!("usage: routine [MEGABYTES]"),
    }
    Ok(ExitCode::SUCCESS)
}

#[tokio::main]
async fn trial(megabytes: u64) -> Result<()> {
    // All nodes share the loopback interface.
    let _net = Net::bare(0)?;
    let folder = tempfile::tempdir()?;
    let front = mosaik_tests::node(NETWORK, &[]).await;
    let blocks = Blocks::default();
    tokio::select! {
        biased;
        failed = blocks.read(&front) => failed?,
        done = Box::pin(operate(&front, folder.path(), &blocks, megabytes)) => done?,
    }
    println!(
        "all {} blocks have arrived once and in order",
        blocks.height.get()
    );
    front.shutdown().await;
    Ok(())
}

async fn operate(front: &Network, folder: &Path, blocks: &Blocks, megabytes: u64) -> Result<()> {
    let start_three = |name: &str, role| {
        let data_dirs = [1, 2, 3].map(|number| folder.join(format!("{name}-{number}")));
        try_join_all(data_dirs.map(|data_dir| Node::start(front, data_dir, role)))
    };
    let mut storage = start_three("storage", Role::Storage).await?;
    let mut members = start_three("sequencer", Role::OldSequencer).await?;
    let client = old::Sequencer::group_builder(front).named(GROUP).connect();
    let client = old::SequencerClient::from(client);
    for _ in 0..megabytes {
        client.add_rows(1_000_000 / ROW_BYTES as u64).await?;
    }
    blocks.await_later_blocks().await;

    println!("the longest time without a block, with a state of {megabytes} MB:");
    blocks.measure("at rest", async { Ok(()) }).await?;
    let backup = blocks.measure("backup", back_up(front, folder)).await?;
    let groups = front.groups();
    groups.upgrade(GROUP, Upgrade::Hold, None).await?;
    blocks
        .measure("deployment", deploy(front, &mut members))
        .await?;
    let switching = async {
        groups.upgrade(GROUP, Upgrade::Release, None).await?;
        let is_switched = async || {
            groups
                .schema(GROUP)
                .await
                .is_ok_and(|schema| schema.number == 1)
        };
        WAIT.until_async(is_switched).await;
        Ok(())
    };
    let switch = blocks.measure("switch", switching).await?;
    blocks
        .measure("killed storage node", kill_leader(front, &mut storage))
        .await?;

    ensure!(
        backup.max(switch) <= MAX_GAP,
        "the backup or the switch has stopped the blocks"
    );
    Ok(())
}

async fn back_up(front: &Network, folder: &Path) -> Result<()> {
    let mut command = Command::new(env::current_exe()?);
    command.arg("backup").arg(folder.join("backup"));
    command.args(["--offline", "--network", NETWORK]);
    command.args(["--bootstrap", &front.local().ticket().to_string()]);
    // The command looks for the nodes of its machine in this folder.
    command.env(AS_COMMAND, "1").env("XDG_RUNTIME_DIR", folder);
    let output = command.kill_on_drop(true).output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "the backup has failed:\n{errors}");
    Ok(())
}

/// Replaces the members one at a time.
async fn deploy(front: &Network, members: &mut [Node]) -> Result<()> {
    let all_vote = async || {
        front.groups().report(GROUP).await.is_ok_and(|report| {
            let online = report.answers().filter(|member| member.online);
            online
                .filter(|member| member.role == MemberRole::Voter)
                .count()
                == 3
        })
    };
    for member in members {
        stop(&mut member.child).await?;
        *member = Node::start(front, member.data_dir.clone(), Role::NewSequencer).await?;
        WAIT.until_async(all_vote).await;
    }
    Ok(())
}

async fn kill_leader(front: &Network, storage: &mut [Node]) -> Result<()> {
    let report = front.groups().report("topic:blocks").await?;
    let leader = report.best().and_then(|best| best.leader);
    let leader = leader.context("the topic has no leader")?.to_string();
    let node = storage.iter_mut().find(|node| node.id == leader);
    Ok(node.context("the leader is unknown")?.child.kill().await?)
}

struct Node {
    child: Child,
    id: String,
    data_dir: PathBuf,
}

impl Node {
    /// Returns once the node is online.
    async fn start(front: &Network, data_dir: PathBuf, role: Role) -> Result<Self> {
        let launch = Launch {
            role,
            data_dir,
            bootstrap: front.local().addr(),
        };
        let mut child = Command::new(env::current_exe()?)
            .args(["node", &serde_json::to_string(&launch)?])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("no stdout")?).lines();
        let id = timeout(PATIENCE, lines.next_line()).await??;
        Ok(Self {
            child,
            id: id.with_context(|| format!("{launch:?} has exited"))?,
            data_dir: launch.data_dir,
        })
    }
}

/// The consumer's record of the blocks that have arrived.
#[derive(Default)]
struct Blocks {
    height: Cell<u64>,
    /// The longest time between two blocks since the present step began.
    longest_gap: Cell<Duration>,
}

impl Blocks {
    /// Returns only with an error.
    async fn read(&self, front: &Network) -> Result<()> {
        let mut consumer = Block::consumer(front);
        let mut last = Instant::now();
        loop {
            let (Block { height }, _) = consumer.recv().await?;
            let gap = std::mem::replace(&mut last, Instant::now()).elapsed();
            self.longest_gap.set(self.longest_gap.get().max(gap));
            // The consumer may have subscribed after the first block.
            let before = self.height.replace(height);
            ensure!(
                before == 0 || height == before + 1,
                "block {height} follows block {before}"
            );
        }
    }

    /// Runs a step, and prints and returns its longest gap.
    async fn measure(
        &self,
        name: &str,
        step: impl Future<Output = Result<()>>,
    ) -> Result<Duration> {
        self.longest_gap.set(Duration::ZERO);
        step.await
            .with_context(|| format!("in the step \"{name}\""))?;
        self.await_later_blocks().await;
        let gap = self.longest_gap.get();
        println!("{name:>20}: {:>5} ms", gap.as_millis());
        Ok(gap)
    }

    async fn await_later_blocks(&self) {
        let goal = self.height.get() + LATER_BLOCKS;
        WAIT.until(|| self.height.get() >= goal).await;
    }
}
