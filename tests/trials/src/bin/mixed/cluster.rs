//! Starts, instructs and stops the nodes' processes, runs the CLI, and waits for conditions.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

use crate::{
    HOPS, WRITES_PER_HOP,
    history::History,
    messages::{AS_CLI, Hop, NETWORK, Order},
    verdict,
};

/// The limit of each wait. The book allows 45 seconds for the longest of them, a shutdown.
const LIMIT: Duration = Duration::from_secs(60);
/// The pause between two checks of a condition.
const POLL: Duration = Duration::from_millis(200);

/// The nodes' program, built against one version of the library.
pub(crate) struct Build {
    program: PathBuf,
    pub(crate) version: String,
}

impl Build {
    pub(crate) fn new(program: &str, version: &str) -> Self {
        Self {
            program: program.into(),
            version: version.to_owned(),
        }
    }
}

pub(crate) struct Cluster {
    folder: PathBuf,
    nodes: BTreeMap<&'static str, Node>,
    /// The number of processes that have been started.
    processes: u32,
    history: History,
}

struct Node {
    child: Child,
    process: u32,
    version: String,
}

/// The part of `mosaik status --json` that the trial reads.
#[derive(Deserialize)]
struct Survey {
    problems: Vec<serde_json::Value>,
    nodes: Vec<SurveyedNode>,
}

#[derive(Deserialize)]
struct SurveyedNode {
    /// `None` if the node has not answered.
    status: Option<NodeStatus>,
}

#[derive(Deserialize)]
struct NodeStatus {
    name: String,
    version: String,
}

/// The file that gets the standard error of all processes of a node.
pub(crate) fn log_path(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.log"))
}

impl Cluster {
    pub(crate) fn new(folder: &Path) -> Result<Self> {
        Ok(Self {
            folder: folder.to_owned(),
            nodes: BTreeMap::new(),
            processes: 0,
            history: History::create(folder)?,
        })
    }

    /// Starts nodes together, and returns once they are online and have reported the version of `build`.
    pub(crate) async fn start(&mut self, names: &[&'static str], build: &Build) -> Result<()> {
        for &name in names {
            self.processes += 1;
            let log_path = log_path(&self.folder, name);
            let log = File::options().create(true).append(true).open(log_path)?;
            let child = self
                .command(build)
                .arg(&self.folder)
                .arg(name)
                .arg(self.processes.to_string())
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(log)
                .spawn()
                .with_context(|| format!("cannot run {}", build.program.display()))?;
            let node = Node {
                child,
                process: self.processes,
                version: build.version.clone(),
            };
            self.nodes.insert(name, node);
        }
        for name in names {
            let node = self.nodes.get_mut(name).expect("a started node");
            let online = node.await_line().await;
            online.with_context(|| format!("{name} has not come online"))?;

            self.history.update()?;
            let reported = &self.history.processes[&node.process].version;
            ensure!(
                *reported == build.version,
                "{} has the library {reported}, not {}",
                build.program.display(),
                build.version
            );
        }
        Ok(())
    }

    /// Shuts a node down, and waits until its process has exited.
    pub(crate) async fn stop(&mut self, name: &str) -> Result<()> {
        let mut node = self.nodes.remove(name).expect("a running node");
        drop(node.child.stdin.take());
        let exit = timeout(LIMIT, node.child.wait()).await;
        let status = exit.with_context(|| format!("{name} does not stop"))??;
        ensure!(status.success(), "{name} has ended with {status}");
        Ok(())
    }

    /// Stops all nodes, and returns all that they have noted.
    pub(crate) async fn finish(mut self) -> Result<History> {
        while let Some(&name) = self.nodes.keys().next() {
            self.stop(name).await?;
        }
        self.history.update()?;
        Ok(self.history)
    }

    pub(crate) fn is_mixed(&self) -> bool {
        let mut versions = self.nodes.values().map(|node| &node.version);
        let first = versions.next();
        versions.any(|version| Some(version) != first)
    }

    /// Gives an order to the last node that runs `build`.
    pub(crate) async fn order_one(&mut self, build: &Build, order: Order) -> Result<()> {
        let mut nodes = self.nodes.iter_mut();
        let found = nodes.rfind(|(_, node)| node.version == build.version);
        let (name, node) = found.expect("a node of each build");
        node.order(name, order).await
    }

    pub(crate) async fn order_all(&mut self, order: Order) -> Result<()> {
        for (name, node) in &mut self.nodes {
            node.order(name, order).await?;
        }
        Ok(())
    }

    /// Waits until further writes have completed each hop, between the builds that `direction` returns for it.
    pub(crate) async fn await_traffic<'a>(
        &mut self,
        direction: impl Fn(Hop) -> (&'a Build, &'a Build),
    ) -> Result<()> {
        let count = |history: &History, hop| {
            let (from, to) = direction(hop);
            history.traffic(hop, &from.version, &to.version)
        };
        self.history.update()?;
        let before = HOPS.map(|hop| count(&self.history, hop));
        self.await_condition(async |cluster| {
            for (hop, before) in HOPS.into_iter().zip(before) {
                let (from, to) = direction(hop);
                let writes = count(&cluster.history, hop) - before;
                ensure!(
                    writes >= WRITES_PER_HOP,
                    "only {writes} writes have taken the hop {hop:?} from {} to {}",
                    from.version,
                    to.version
                );
            }
            Ok(())
        })
        .await
    }

    /// Waits until the workers and the consumers have got all that was sent to them.
    pub(crate) async fn await_deliveries(&mut self) -> Result<()> {
        self.await_condition(async |cluster| verdict::judge_deliveries(&cluster.history))
            .await
    }

    /// Asks the CLI of `build` until it lets a node stop, as the book's procedure for a deployment does.
    pub(crate) async fn await_may_stop(&mut self, name: &str, build: &Build) -> Result<()> {
        self.await_condition(async |cluster| {
            let output = cluster.cli(build, &["status", "--may-stop", name]).await?;
            ensure_success(&output)
        })
        .await
    }

    /// Waits until the CLI of `build` shows each running node with its version, and no problem.
    pub(crate) async fn await_healthy(&mut self, build: &Build) -> Result<()> {
        let healthy = self.await_condition(async |cluster| {
            let output = cluster.cli(build, &["status", "--json"]).await?;
            // The CLI also fails if there are problems, but then it prints them.
            if output.stdout.is_empty() {
                ensure_success(&output)?;
            }
            let survey: Survey = serde_json::from_slice(&output.stdout)?;
            let problems = serde_json::to_string_pretty(&survey.problems)?;
            ensure!(survey.problems.is_empty(), "problems: {problems}");

            let statuses = survey.nodes.iter().flat_map(|node| &node.status);
            let shown: BTreeMap<&str, &String> = statuses
                .map(|status| (status.name.as_str(), &status.version))
                .collect();
            let nodes = cluster.nodes.iter();
            let running = nodes.map(|(name, node)| (*name, &node.version)).collect();
            ensure!(shown == running, "it shows {shown:?}, not {running:?}");
            ensure_success(&output)
        });
        let context = || format!("`mosaik status` of {}", build.version);
        healthy.await.with_context(context)
    }

    /// Repeats `check` until it succeeds. Fails at once if a node has noted a failed call, or has exited.
    async fn await_condition(&mut self, check: impl AsyncFn(&Self) -> Result<()>) -> Result<()> {
        let deadline = Instant::now() + LIMIT;
        loop {
            self.history.update()?;
            verdict::judge_calls(&self.history)?;
            for (name, node) in &mut self.nodes {
                if let Some(status) = node.child.try_wait()? {
                    bail!("{name} has ended with {status}");
                }
            }
            let Err(obstacle) = check(self).await else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                return Err(obstacle.context(format!("still after {LIMIT:?}")));
            }
            sleep(POLL).await;
        }
    }

    async fn cli(&self, build: &Build, args: &[&str]) -> Result<Output> {
        let mut command = self.command(build);
        command.env(AS_CLI, "1");
        command.args(args).args(["--network", NETWORK, "--offline"]);
        let output = timeout(LIMIT, command.output()).await;
        Ok(output.context("the CLI hangs")??)
    }

    fn command(&self, build: &Build) -> Command {
        let mut command = Command::new(&build.program);
        // The nodes and the CLI find each other through this folder.
        command.env("XDG_RUNTIME_DIR", &self.folder);
        command.kill_on_drop(true);
        command
    }
}

impl Node {
    /// Returns once the node has carried the order out.
    async fn order(&mut self, name: &str, order: Order) -> Result<()> {
        let context = || format!("{name} has not carried out {order:?}");
        let line = serde_json::to_string(&order)? + "\n";
        let input = self.child.stdin.as_mut().expect("a piped stdin");
        let written = input.write_all(line.as_bytes()).await;
        written.with_context(context)?;
        self.await_line().await.with_context(context)
    }

    /// Waits for the empty line with which the node confirms its start or an order.
    async fn await_line(&mut self) -> Result<()> {
        let output = self.child.stdout.as_mut().expect("a piped stdout");
        let read = timeout(LIMIT, output.read_u8()).await?;
        read.context("its process has exited")?;
        Ok(())
    }
}

fn ensure_success(output: &Output) -> Result<()> {
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "the CLI has ended with {}: {errors}",
        output.status
    );
    Ok(())
}
