//! Starts, instructs and stops the nodes' processes, runs the CLI, and waits for conditions.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    mem,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
    time::{Instant, sleep, timeout},
};

use crate::{
    HOPS, WRITES_PER_HOP,
    history::{History, Process},
    messages::{AS_CLI, Feature, Hop, NETWORK, Order, Replica, Scope, WriteId},
    survey::Survey,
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

    /// Starts nodes that write to all features, and returns once they are online.
    pub(crate) async fn start(&mut self, names: &[&'static str], build: &Build) -> Result<()> {
        self.start_as(names, build, Scope::All, Replica::Serves)
            .await
    }

    /// Starts nodes together, and returns once they have confirmed their start and have reported the version of `build`.
    pub(crate) async fn start_as(
        &mut self,
        names: &[&'static str],
        build: &Build,
        scope: Scope,
        replica: Replica,
    ) -> Result<()> {
        for &name in names {
            self.processes += 1;
            let log_path = log_path(&self.folder, name);
            let log = File::options().create(true).append(true).open(log_path)?;
            let child = self
                .command(build)
                .arg(&self.folder)
                .arg(name)
                .arg(self.processes.to_string())
                .arg(serde_json::to_string(&scope)?)
                .arg(serde_json::to_string(&replica)?)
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
            let confirmed = node.await_line().await;
            confirmed
                .with_context(|| format!("{name} has not started as {scope:?}, {replica:?}"))?;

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

    pub(crate) async fn stop_all(&mut self) -> Result<()> {
        while let Some(&name) = self.nodes.keys().next() {
            self.stop(name).await?;
        }
        Ok(())
    }

    /// Ends all nodes at once and without a shutdown, so that none saves a last snapshot.
    pub(crate) async fn kill_all(&mut self) -> Result<()> {
        for node in self.nodes.values_mut() {
            node.child.start_kill()?;
        }
        for (name, mut node) in mem::take(&mut self.nodes) {
            let exit = timeout(LIMIT, node.child.wait()).await;
            exit.with_context(|| format!("{name} does not end"))??;
        }
        Ok(())
    }

    /// Returns all that the nodes have noted so far.
    pub(crate) fn history(&mut self) -> Result<&History> {
        self.history.update()?;
        Ok(&self.history)
    }

    /// Returns the messages that the topic has acknowledged so far.
    pub(crate) fn acknowledged_jobs(&mut self) -> Result<BTreeSet<WriteId>> {
        let jobs = self.history()?.acknowledged.get(&Feature::Queue);
        jobs.cloned().context("the topic has acknowledged no write")
    }

    /// What the process of a running node had noted at the end of the latest start, order or wait.
    pub(crate) fn process(&self, name: &str) -> &Process {
        &self.history.processes[&self.nodes[name].process]
    }

    pub(crate) fn running(&self) -> Vec<&'static str> {
        self.nodes.keys().copied().collect()
    }

    pub(crate) fn is_mixed(&self) -> bool {
        let mut versions = self.nodes.values().map(|node| &node.version);
        let first = versions.next();
        versions.any(|version| Some(version) != first)
    }

    pub(crate) async fn order(&mut self, name: &str, order: Order) -> Result<()> {
        let node = self.nodes.get_mut(name).expect("a running node");
        node.order(name, order).await?;
        self.history.update()
    }

    /// Gives an order to the last node that runs `build`.
    pub(crate) async fn order_one(&mut self, build: &Build, order: Order) -> Result<()> {
        let mut nodes = self.nodes.iter_mut();
        let found = nodes.rfind(|(_, node)| node.version == build.version);
        let (name, node) = found.expect("a node of each build");
        node.order(name, order).await
    }

    pub(crate) async fn order_all(&mut self, order: Order) -> Result<()> {
        for name in self.running() {
            self.order(name, order).await?;
        }
        Ok(())
    }

    /// Has a node read the topic from its first message.
    pub(crate) async fn read_topic(&mut self, name: &str) -> Result<Vec<WriteId>> {
        self.order(name, Order::ReadTopic).await?;
        let messages = self.process(name).topic_read.clone();
        messages.with_context(|| format!("{name} has not noted what it has read"))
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
        self.await_cli(build, &["status", "--may-stop", name]).await
    }

    /// Repeats a command of the CLI until it succeeds, so the command must be idempotent.
    pub(crate) async fn await_cli(&mut self, build: &Build, args: &[&str]) -> Result<()> {
        let succeeded = self.await_condition(async |cluster| cluster.run_cli(build, args).await);
        let context = || format!("`mosaik {}` of {}", args.join(" "), build.version);
        succeeded.await.with_context(context)
    }

    /// Waits until the CLI of `build` shows each running node with its version, and no problem.
    pub(crate) async fn await_healthy(&mut self, build: &Build) -> Result<()> {
        let healthy = self.await_condition(async |cluster| {
            let survey = cluster.survey(build).await?;
            let problems = serde_json::to_string_pretty(&survey.problems)?;
            ensure!(survey.problems.is_empty(), "problems: {problems}");

            let statuses = survey.statuses();
            let shown: BTreeMap<&str, &String> = statuses
                .map(|status| (status.name.as_str(), &status.version))
                .collect();
            let nodes = cluster.nodes.iter();
            let running = nodes.map(|(name, node)| (*name, &node.version)).collect();
            ensure!(shown == running, "it shows {shown:?}, not {running:?}");
            Ok(())
        });
        let context = || format!("`mosaik status` of {}", build.version);
        healthy.await.with_context(context)
    }

    /// Repeats `check` until it succeeds. Fails at once if a node has noted a failed call, or has exited.
    pub(crate) async fn await_condition<T>(
        &mut self,
        check: impl AsyncFn(&Self) -> Result<T>,
    ) -> Result<T> {
        let deadline = Instant::now() + LIMIT;
        loop {
            self.history.update()?;
            verdict::judge_calls(&self.history)?;
            for (name, node) in &mut self.nodes {
                if let Some(status) = node.child.try_wait()? {
                    bail!("{name} has ended with {status}");
                }
            }
            let obstacle = match check(self).await {
                Ok(found) => return Ok(found),
                Err(obstacle) => obstacle,
            };
            if Instant::now() >= deadline {
                return Err(obstacle.context(format!("still after {LIMIT:?}")));
            }
            sleep(POLL).await;
        }
    }

    /// Runs `mosaik status` of `build` once.
    pub(crate) async fn survey(&self, build: &Build) -> Result<Survey> {
        let output = self.cli(build, &["status", "--json"]).await?;
        if output.stdout.is_empty() {
            ensure_success(&output)?;
        }
        let survey: Survey = serde_json::from_slice(&output.stdout)?;
        // The CLI also fails if there are problems, and the caller decides whether those matter.
        if survey.problems.is_empty() {
            ensure_success(&output)?;
        }
        Ok(survey)
    }

    /// Runs a command of the CLI once, and fails if the command does.
    pub(crate) async fn run_cli(&self, build: &Build, args: &[&str]) -> Result<()> {
        let output = self.cli(build, args).await?;
        ensure_success(&output)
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
