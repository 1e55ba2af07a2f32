//! A cluster of child processes that tracks its acknowledged writes.

use std::{
    path::Path,
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use futures::future::try_join_all;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::{sleep, timeout},
};

use crate::{
    child::{CHILD, Reply, Request},
    measure::Load,
    peers::System,
    process::{self, Memory},
    retry::DEADLINE,
    seat::{CLIENT, Hosted, MEMBERS, Seat},
};

/// How long to wait for a child to exit after its input is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often to ask whether a member has quiesced.
const QUIESCE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A running cluster. Dropping it ends its processes and removes its files.
pub(crate) struct Cluster {
    /// The members, followed by the client once it has started.
    members: Vec<Remote>,
    client_seat: Seat,
    /// The number of acknowledged writes, which the balance must equal.
    acknowledged: u64,
    /// Dropped after the members, which write to the directory.
    _dir: TempDir,
}

impl Cluster {
    /// Starts all members and waits until each is ready.
    pub(crate) async fn start(system: System, hosted: Hosted) -> anyhow::Result<Self> {
        let dir = TempDir::new()?;
        let path: &Path = dir.path();
        let seats = Seat::all(system, hosted, path.to_owned())?;
        let members: Vec<_> = seats.iter().map(Remote::start).collect::<Result<_, _>>()?;
        let mut cluster = Self {
            members,
            client_seat: Seat {
                number: CLIENT,
                ..seats[0].clone()
            },
            acknowledged: 0,
            _dir: dir,
        };
        for member in &mut cluster.members {
            member.online().await?;
        }
        Ok(cluster)
    }

    /// Starts a client process of mosaik or of the bare program, which gets the index [`CLIENT`].
    pub(crate) async fn start_client(&mut self) -> anyhow::Result<()> {
        self.members.push(Remote::start(&self.client_seat)?);
        self.members[CLIENT].online().await
    }

    /// Returns the indices of the leader and of one follower.
    pub(crate) async fn roles(&mut self) -> anyhow::Result<(usize, usize)> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let mut leaders = vec![];
            for (n, member) in self.members.iter_mut().enumerate() {
                if let Reply::Leads(true) = member.ask(Request::Leads).await? {
                    leaders.push(n);
                }
            }
            if let [leader] = leaders[..] {
                return Ok((leader, (leader + 1) % MEMBERS));
            }
            ensure!(Instant::now() < deadline, "these lead: {leaders:?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until all members of mosaik have quiesced.
    pub(crate) async fn quiesce(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + DEADLINE;
        for member in &mut self.members[..MEMBERS] {
            while !matches!(member.ask(Request::Quiesced).await?, Reply::Quiesced(true)) {
                ensure!(Instant::now() < deadline, "the group does not quiesce");
                sleep(QUIESCE_POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Returns the process ids of the members, followed by the client's.
    pub(crate) fn processes(&self) -> Vec<u32> {
        self.members.iter().map(|member| member.process).collect()
    }

    /// Writes through a member.
    pub(crate) async fn write(
        &mut self,
        member: usize,
        callers: usize,
        span: Duration,
    ) -> anyhow::Result<Load> {
        let request = Request::Write { callers, span };
        let load = self.members[member].load(request).await?;
        self.acknowledged += load.done;
        Ok(load)
    }

    /// Reads through a member and checks that each read returns the acknowledged balance.
    pub(crate) async fn read(
        &mut self,
        member: usize,
        callers: usize,
        span: Duration,
    ) -> anyhow::Result<Load> {
        let expected = self.acknowledged;
        let request = Request::Read {
            callers,
            span,
            expected,
        };
        self.members[member].load(request).await
    }

    /// Kills the member `killed`. Returns the time until each of the `asked` processes has an
    /// acknowledged write, in the order of their indices.
    pub(crate) async fn fail_over(
        &mut self,
        killed: usize,
        asked: &[usize],
    ) -> anyhow::Result<Vec<Duration>> {
        let started = Instant::now();
        process::kill(self.members[killed].process).await?;
        let processes = self.members.iter_mut().enumerate();
        let probes =
            processes
                .filter(|(index, _)| asked.contains(index))
                .map(|(_, remote)| async move {
                    match remote.ask(Request::Probe).await? {
                        Reply::Acknowledged { begun } => anyhow::Ok((started.elapsed(), begun)),
                        other => bail!("not asked for: {other:?}"),
                    }
                });
        let (times, begun): (Vec<_>, Vec<u64>) = try_join_all(probes).await?.into_iter().unzip();
        let balance = self.members[asked[0]].balance().await?;
        // Unacknowledged writes may have been applied too.
        let least = self.acknowledged + asked.len() as u64;
        let possible = least..=self.acknowledged + begun.iter().sum::<u64>();
        ensure!(
            possible.contains(&balance),
            "{balance} after the leader was killed, not in {possible:?}"
        );
        Ok(times)
    }

    /// Kills the member `killed` halfway through a load of the client. Returns the time of the longest write.
    pub(crate) async fn fail_over_under_load(
        &mut self,
        killed: usize,
        callers: usize,
        span: Duration,
    ) -> anyhow::Result<Duration> {
        let id = self.members[killed].process;
        let started = Instant::now();
        let kill = async {
            sleep(span / 2).await;
            ensure!(started.elapsed() < span, "the load ended before the kill");
            process::kill(id).await
        };
        let (load, ()) = tokio::try_join!(self.write(CLIENT, callers, span), kill)?;
        self.check_through(CLIENT).await?;
        Ok(load.longest)
    }

    /// Checks that each member has applied exactly the acknowledged writes.
    pub(crate) async fn check(&mut self) -> anyhow::Result<()> {
        for member in 0..self.members.len() {
            self.check_through(member).await?;
        }
        Ok(())
    }

    /// Checks that one process reads exactly the acknowledged writes.
    pub(crate) async fn check_through(&mut self, member: usize) -> anyhow::Result<()> {
        let acknowledged = self.acknowledged;
        let balance = self.members[member].balance().await?;
        ensure!(
            balance == acknowledged,
            "the balance is {balance}, {acknowledged} acknowledged"
        );
        Ok(())
    }

    /// Returns the total memory usage of all members.
    pub(crate) fn memory(&self) -> anyhow::Result<Memory> {
        let mut sum = Memory::default();
        for member in &self.members[..MEMBERS] {
            sum = sum + process::memory(member.process)?;
        }
        Ok(sum)
    }
}

/// A child process and its pipes.
struct Remote {
    child: Child,
    /// Set to `None` to make the child exit.
    input: Option<ChildStdin>,
    output: Lines<BufReader<ChildStdout>>,
    /// The member's process id. Until `Reply::Online` arrives, this is the child's id.
    process: u32,
}

impl Remote {
    fn start(seat: &Seat) -> anyhow::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        // A secret or a data directory in the caller's environment must not reach the nodes.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"MOSAIK_") {
                command.env_remove(name);
            }
        }
        let mut child = command
            .args([CHILD, &serde_json::to_string(seat)?])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = child.stdout.take().context("no output")?;
        Ok(Self {
            input: child.stdin.take(),
            output: BufReader::new(output).lines(),
            process: child.id().context("it has ended")?,
            child,
        })
    }

    async fn online(&mut self) -> anyhow::Result<()> {
        let Reply::Online { process } = self.reply().await? else {
            bail!("not online first");
        };
        self.process = process;
        Ok(())
    }

    async fn load(&mut self, request: Request) -> anyhow::Result<Load> {
        match self.ask(request).await? {
            Reply::Load(load) => Ok(load),
            other => bail!("not asked for: {other:?}"),
        }
    }

    async fn balance(&mut self) -> anyhow::Result<u64> {
        match self.ask(Request::Balance).await? {
            Reply::Balance(balance) => Ok(balance),
            other => bail!("not asked for: {other:?}"),
        }
    }

    async fn ask(&mut self, request: Request) -> anyhow::Result<Reply> {
        let line = format!("{}\n", serde_json::to_string(&request)?);
        let input = self.input.as_mut().context("it was told to end")?;
        input.write_all(line.as_bytes()).await?;
        let reply = self.reply().await;
        reply.with_context(|| format!("{request:?}"))
    }

    async fn reply(&mut self) -> anyhow::Result<Reply> {
        // Wait past the child's own deadline, so that the child can report the reason.
        match timeout(2 * DEADLINE, self.next())
            .await
            .context("no answer")??
        {
            Reply::Failed(why) => bail!("{why}"),
            reply => Ok(reply),
        }
    }

    /// Returns the next reply, skipping lines printed by libraries.
    async fn next(&mut self) -> anyhow::Result<Reply> {
        loop {
            let line = self.output.next_line().await?;
            let line = line.context("the process has ended")?;
            if let Ok(reply) = serde_json::from_str(&line) {
                return Ok(reply);
            }
        }
    }
}

impl Drop for Remote {
    /// Lets the child stop its server, and waits until no process writes to the directory.
    fn drop(&mut self) {
        self.input = None;
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while matches!(self.child.try_wait(), Ok(None)) || process::runs(self.process) {
            if Instant::now() > deadline {
                // The child may have just exited.
                let _ = self.child.start_kill();
                return;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}
