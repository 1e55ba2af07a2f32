//! A year in the life of an application, with a real process for each node and each command.
//!
//! Run `cargo run -p mosaik-trials --bin year -- [SEED]`. The seed chooses the rollbacks, the order of the nodes, and the kind
//! of each drill. Linux only, as root or with unprivileged user namespaces. Set `RUST_LOG` to see the nodes' logs.

#[path = "../../../year/mod.rs"]
mod life;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    env, fs,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use life::{Launch, Machines};
use mosaik::Network;
use mosaik_tests::{loopback, node, within};
use mosaik_trials::namespaces::{Net, enter};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tracing_subscriber::EnvFilter;

/// The environment variable that is set inside the namespaces.
const INSIDE: &str = "YEAR_INSIDE";
/// The environment variable that makes this program the `mosaik` command.
const AS_COMMAND: &str = "YEAR_AS_COMMAND";

fn main() -> Result<ExitCode> {
    if env::var_os(AS_COMMAND).is_some() {
        return Ok(mosaik::cli::main());
    }
    let args: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args[..] {
        ["node", launch, data_dir] => serve(serde_json::from_str(launch)?, data_dir.as_ref())?,
        [seed] if env::var_os(INSIDE).is_some() => {
            live(seed.parse().context("the seed must be a number")?)?
        }
        [seed] => enter(INSIDE, &[&[seed]])?,
        [] => enter(INSIDE, &[&["1"]])?,
        _ => bail!("usage: year [SEED]"),
    }
    Ok(ExitCode::SUCCESS)
}

#[tokio::main]
async fn serve(launch: Launch, data_dir: &Path) -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::from_default_env())
        .init();
    let builder = loopback(&launch.network).catch_signals(true);
    let never = Box::pin(std::future::pending());
    Box::pin(life::serve(launch, builder, data_dir, never)).await
}

#[tokio::main]
async fn live(seed: u64) -> Result<()> {
    // All nodes share the loopback interface.
    let _net = Net::bare(0)?;
    let processes = Processes {
        program: env::current_exe()?,
        random: RefCell::new(StdRng::seed_from_u64(seed)),
        running: RefCell::default(),
        disks: tempfile::tempdir()?,
    };
    life::live(&processes).await;
    Ok(())
}

struct Processes {
    program: PathBuf,
    random: RefCell<StdRng>,
    running: RefCell<BTreeMap<String, Child>>,
    disks: TempDir,
}

impl Processes {
    fn take(&self, name: &str) -> Child {
        self.running
            .borrow_mut()
            .remove(name)
            .expect("a running node")
    }
}

impl Machines for Processes {
    const PAUSE: Duration = Duration::from_millis(500);

    fn random(&self, limit: u64) -> u64 {
        self.random.borrow_mut().random_range(0..limit)
    }

    async fn front(&self, network: &str) -> Network {
        node(network, &[]).await
    }

    fn start(&self, launch: &Launch) {
        let child = Command::new(&self.program)
            .arg("node")
            .arg(serde_json::to_string(launch).expect("plain data"))
            .arg(self.disks.path().join(&launch.name))
            .kill_on_drop(true)
            .spawn()
            .expect("a new process");
        self.running.borrow_mut().insert(launch.name.clone(), child);
    }

    async fn stop(&self, name: &str) {
        let mut child = self.take(name);
        let pid = child.id().and_then(|id| Pid::from_raw(id as i32));
        kill_process(pid.expect("a running process"), Signal::TERM).expect("a process to stop");
        let status = within(child.wait()).await.expect("a process to wait for");
        assert!(status.success(), "{name} has ended with {status}");
    }

    async fn kill(&self, name: &str) {
        self.take(name).kill().await.expect("a process to kill");
    }

    fn wipe(&self, name: &str) {
        fs::remove_dir_all(self.disks.path().join(name)).expect("a data directory");
    }

    async fn command(&self, args: &[&str]) -> Result<()> {
        let mut command = Command::new(&self.program);
        command.args(args).env(AS_COMMAND, "1");
        // The command looks for the nodes of its machine in this folder.
        command.env("XDG_RUNTIME_DIR", self.disks.path());
        let output = command.kill_on_drop(true).output().await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}\n{errors}", output.status);
        Ok(())
    }
}
