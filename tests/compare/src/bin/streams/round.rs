//! Starts the processes of one system and measures each row once.

use std::{process::Stdio, time::Duration};

use anyhow::Context as _;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, Command},
    time::timeout,
};

use crate::{
    child::CHILD,
    links::nats,
    row::{ROWS, Row},
    setup::Setup,
    system::System,
    table::Table,
};

/// The time limit for one set of processes.
const DEADLINE: Duration = Duration::from_secs(30);

/// Rows with the same number of receivers share their processes.
pub(crate) async fn run(system: System, table: &mut Table) -> anyhow::Result<()> {
    for rows in ROWS.chunk_by(|a, b| a.receivers == b.receivers) {
        let dir = tempfile::tempdir()?;
        let setup = Setup::create(system, rows[0].receivers, dir.path())?;
        let mut children = vec![];
        let measured = timeout(DEADLINE, measure(setup, rows, &mut children, table)).await;
        for child in children.iter_mut().rev() {
            child.kill().await?;
        }
        measured.context("a process failed, or a datum was lost")??;
    }
    Ok(())
}

async fn measure(
    mut setup: Setup,
    rows: &[Row],
    children: &mut Vec<Child>,
    table: &mut Table,
) -> anyhow::Result<()> {
    if setup.system == System::Nats {
        children.push(nats::start_server(&setup).await?);
    }
    let mut sender = spawn(&setup)?;
    let mut answers = BufReader::new(sender.stdout.take().context("no stdout")?).lines();
    let sender_index = children.len();
    children.push(sender);
    answers
        .next_line()
        .await?
        .context("the sender did not start")?;
    setup.is_sender = false;
    for _ in 0..setup.receivers {
        children.push(spawn(&setup)?);
    }
    let processes: Vec<_> = children.iter().filter_map(Child::id).collect();
    let requests = children[sender_index].stdin.as_mut().context("no stdin")?;
    for row in rows {
        let request = serde_json::to_string(&(row.load, &processes))? + "\n";
        requests.write_all(request.as_bytes()).await?;
        let answer = answers.next_line().await?.context("the sender exited")?;
        table.add(row, setup.system, answer.parse()?);
    }
    Ok(())
}

fn spawn(setup: &Setup) -> anyhow::Result<Child> {
    Ok(Command::new(std::env::current_exe()?)
        .args([CHILD, &serde_json::to_string(setup)?])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?)
}
