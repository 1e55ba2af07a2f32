//! Starts the processes of one system, and measures each of its rows once.

use std::{process::Stdio, time::Duration};

use anyhow::{Context as _, ensure};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::{sleep, timeout},
};

use crate::{
    child::{CLIENT, SERVER},
    load::Load,
    setup::{Setup, System},
    systems::nats,
};

/// The time limit for each line of a child.
const DEADLINE: Duration = Duration::from_secs(60);
/// The time under load before each restart, and after the last restart.
const BETWEEN_RESTARTS: Duration = Duration::from_millis(700);

pub(crate) async fn run(system: System) -> anyhow::Result<Vec<(Load, f64)>> {
    let dir = tempfile::tempdir()?;
    let setup = Setup::create(system, dir.path())?;
    let _broker = match system {
        System::Nats => Some(nats::start_broker(&setup).await?),
        _ => None,
    };
    let mut servers = vec![Process::start(SERVER, &setup).await?];
    let (mut client, mut figures) = (Process::start(CLIENT, &setup).await?, Vec::new());
    for load in Load::ALL.into_iter().filter(|it| it.applies_to(system)) {
        client.tell(&serde_json::to_string(&load)?).await?;
        if load == Load::Restarts {
            roll(&mut servers, &setup).await?;
            client.tell("stop").await?;
        }
        figures.push((load, client.line().await?.parse()?));
    }
    Ok(figures)
}

/// Adds two servers, and then restarts all three, one after another.
async fn roll(servers: &mut Vec<Process>, setup: &Setup) -> anyhow::Result<()> {
    servers.extend([
        Process::start(SERVER, setup).await?,
        Process::start(SERVER, setup).await?,
    ]);
    for server in servers {
        sleep(BETWEEN_RESTARTS).await;
        drop(server.child.stdin.take());
        ensure!(server.child.wait().await?.success(), "a server has failed");
        *server = Process::start(SERVER, setup).await?;
    }
    sleep(BETWEEN_RESTARTS).await;
    Ok(())
}

struct Process {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    /// Returns when the process is ready.
    async fn start(role: &str, setup: &Setup) -> anyhow::Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .args([role, &serde_json::to_string(setup)?])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let output = BufReader::new(child.stdout.take().context("no stdout")?).lines();
        let mut process = Self { child, output };
        process.line().await?;
        Ok(process)
    }

    async fn tell(&mut self, line: &str) -> anyhow::Result<()> {
        let input = self.child.stdin.as_mut().context("no stdin")?;
        Ok(input.write_all(format!("{line}\n").as_bytes()).await?)
    }

    async fn line(&mut self) -> anyhow::Result<String> {
        let line = timeout(DEADLINE, self.output.next_line()).await??;
        line.context("a process has exited")
    }
}
