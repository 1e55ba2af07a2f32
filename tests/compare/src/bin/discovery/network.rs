//! The processes of one network, and what each of them knows.

use std::{
    collections::BTreeSet,
    env, fs,
    num::NonZeroUsize,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, ChildStdout, Command},
    sync::watch,
    task::JoinHandle,
    time::sleep,
};

use crate::node;

/// How long a network may take to settle.
const LIMIT: Duration = Duration::from_secs(120);
/// The unit of the processor times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
pub(crate) enum System {
    Mosaik,
    Serf,
}

pub(crate) struct Network {
    processes: Vec<Process>,
    began: Instant,
    /// The folder in which mosaik's nodes find each other.
    folder: TempDir,
}

struct Process {
    child: Child,
    view: watch::Receiver<View>,
    reader: JoinHandle<anyhow::Result<()>>,
}

#[derive(Default)]
struct View {
    members: BTreeSet<String>,
    deaths: usize,
    probes: usize,
}

impl Network {
    /// Starts all nodes at once, on the first `cores` cores.
    pub(crate) fn start(system: System, nodes: usize, cores: NonZeroUsize) -> anyhow::Result<Self> {
        let began = Instant::now();
        let folder = tempfile::tempdir()?;
        let mut processes = Vec::new();
        for at in 0..nodes {
            // The nodes yield to this program, or the first of them would delay the start of the others.
            let mut command = Command::new("nice");
            command.args([
                "-n",
                "19",
                "taskset",
                "-c",
                &format!("0-{}", cores.get() - 1),
            ]);
            match system {
                System::Mosaik => command
                    .arg(env::current_exe()?)
                    .arg(node::FLAG)
                    .env("XDG_RUNTIME_DIR", folder.path()),
                System::Serf => command
                    .args([
                        "serf",
                        "agent",
                        "-retry-join=127.0.0.1:10000",
                        "-retry-interval=1s",
                    ])
                    .arg(format!("-node=n{at}"))
                    .arg(format!("-bind=127.0.0.1:{}", 10_000 + at))
                    .arg(format!("-rpc-addr=127.0.0.1:{}", 20_000 + at))
                    .arg(format!("-encrypt={}=", "A".repeat(43))),
            };
            let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
            let (sender, view) = watch::channel(View::default());
            let reader = tokio::spawn(read(child.stdout.take().context("no pipe")?, sender));
            processes.push(Process {
                child,
                view,
                reader,
            });
        }
        Ok(Self {
            processes,
            began,
            folder,
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.processes.len()
    }

    pub(crate) fn age(&self) -> Duration {
        self.began.elapsed()
    }

    /// Waits until each node lists all nodes, and returns how long that has taken.
    pub(crate) async fn settle(&self) -> Option<Duration> {
        let began = Instant::now();
        while began.elapsed() < LIMIT {
            if self.views().all(|view| view.members.len() == self.len()) {
                return Some(began.elapsed());
            }
            sleep(Duration::from_millis(100)).await;
        }
        None
    }

    pub(crate) fn deaths(&self) -> usize {
        self.views().map(|view| view.deaths).sum()
    }

    pub(crate) fn probes(&self) -> usize {
        self.views().map(|view| view.probes).sum()
    }

    pub(crate) fn signal(
        &self,
        is_chosen: impl Fn(usize) -> bool,
        signal: Signal,
    ) -> anyhow::Result<()> {
        for (at, process) in self.processes.iter().enumerate() {
            if is_chosen(at) {
                kill_process(process.id()?, signal)?;
            }
        }
        Ok(())
    }

    pub(crate) fn processor_time(&self) -> anyhow::Result<Duration> {
        let mut total = Duration::ZERO;
        for process in &self.processes {
            let stat =
                fs::read_to_string(format!("/proc/{}/stat", process.id()?.as_raw_nonzero()))?;
            // The 14th and 15th fields are the times in user and in kernel mode.
            for ticks in stat.split(' ').skip(13).take(2) {
                total += TICK * ticks.parse()?;
            }
        }
        Ok(total)
    }

    /// Kills the nodes. Fails if one of them has ended by itself.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        let has_ended = self
            .processes
            .iter()
            .any(|process| process.reader.is_finished());
        self.signal(|_| true, Signal::KILL)?;
        for mut process in self.processes {
            process.child.wait().await?;
            process.reader.await??;
        }
        anyhow::ensure!(!has_ended, "a node has ended during the measurement");
        Ok(self.folder.close()?)
    }

    fn views(&self) -> impl Iterator<Item = watch::Ref<'_, View>> {
        self.processes.iter().map(|process| process.view.borrow())
    }
}

impl Process {
    fn id(&self) -> anyhow::Result<Pid> {
        let id = self.child.id().context("a node has ended")?;
        Pid::from_raw(id.try_into()?).context("no process id")
    }
}

async fn read(log: ChildStdout, view: watch::Sender<View>) -> anyhow::Result<()> {
    let mut lines = BufReader::new(log).lines();
    while let Some(line) = lines.next_line().await? {
        let name_after = |event: &str| line.split_once(event)?.1.split(' ').next();
        view.send_modify(|view| {
            if let Some(name) = name_after(node::JOINED) {
                view.members.insert(name.into());
            } else if let Some(name) = name_after(node::FAILED) {
                view.members.remove(name);
                view.deaths += 1;
            } else if line.contains(node::PROBED) {
                view.probes += 1;
            }
        });
    }
    Ok(())
}

/// The bytes that all nodes have sent, with the headers of their packets.
pub(crate) fn loopback_bytes() -> anyhow::Result<u64> {
    let table = fs::read_to_string("/proc/net/dev")?;
    let (_, counters) = table.split_once("lo:").context("no loopback interface")?;
    Ok(counters
        .split_whitespace()
        .next()
        .context("no counters")?
        .parse()?)
}
