//! Writes the data folders. Each folder is what `kill -9` leaves of a process with all its members.
//!
//! `released_e31e8f2_write DIR MOSAIK`: `DIR` is an empty folder, `MOSAIK` the `mosaik` command of the same version.
//!
//! | folder | members | orders | |
//! |---|---|---|---|
//! | `founded` | 3 | 20 | the old program |
//! | `held` | 3 | 30 | `founded` with the new program, whose switch is held back |
//! | `switched` | 3 | 40 | `held` after the switch, with snapshots and files of events |
//! | `compacted` | 1 | 20 | the old program, with a snapshot and a file of events |

mod types;

use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use mosaik::{Network, ProgramSchemas, groups::Upgrade};
use types::{GROUPS, new, old};

/// Bytes of a log, in MiB, after which a member has stored the state and dropped the first entries.
const LOG_MIB: usize = 66;

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match &args[..] {
        [root, mosaik] => write_all(Path::new(root), mosaik),
        [dir, mosaik, folder] => match folder.as_str() {
            "founded" => found(Path::new(dir), mosaik).await,
            "held" => hold(Path::new(dir)).await,
            "switched" => switch(Path::new(dir), mosaik).await,
            _ => compact(Path::new(dir)).await,
        },
        _ => bail!("give a folder and the `mosaik` command"),
    }
}

fn write_all(root: &Path, mosaik: &str) -> Result<()> {
    for (folder, origin) in [
        ("founded", None),
        ("held", Some("founded")),
        ("switched", Some("held")),
        ("compacted", None),
    ] {
        if let Some(origin) = origin {
            let mut copy = Command::new("cp");
            copy.args(["-a", origin, folder]).current_dir(root);
            ensure!(copy.status()?.success());
        }
        let mut child = Command::new(std::env::current_exe()?)
            .arg(root.join(folder))
            .args([mosaik, folder])
            .stdout(Stdio::piped())
            .spawn()?;
        let output = child.stdout.take().context("no output")?;
        let written = BufReader::new(output).lines().next();
        child.kill()?;
        child.wait()?;
        written.with_context(|| format!("`{folder}` was not written"))??;
    }
    Ok(())
}

async fn found(dir: &Path, mosaik: &str) -> Result<()> {
    let members = old::Member::start(dir, 3).await?;
    for id in 0..20 {
        let member = &members[id as usize % 3];
        member.write(old::Order::numbered(id)).await?;
    }
    let lock = &members[1].book.settlement;
    let guard = lock.acquire(Duration::from_secs(3600)).await?;
    let holder = format!("{} {}", members[1].network.local().id(), guard.token());
    std::fs::write(dir.with_file_name("holder"), holder)?;
    save(&members[0].network, mosaik, &dir.with_file_name("old"))?;
    wait_for_kill().await
}

async fn hold(dir: &Path) -> Result<()> {
    let members = new::Member::start(dir, 3).await?;
    order(&members[0].network, Upgrade::Hold).await;
    for id in 20..30 {
        let member = &members[id as usize % 3];
        member.write(new::Order::numbered(id)).await?;
    }
    wait_for_kill().await
}

async fn switch(dir: &Path, mosaik: &str) -> Result<()> {
    let members = new::Member::start(dir, 3).await?;
    order(&members[0].network, Upgrade::Now).await;
    for number in 0..3 {
        wait_for_events(&dir.join(number.to_string())).await?;
    }
    for id in 30..40 {
        let member = &members[id as usize % 3];
        member.write(new::Order::numbered(id)).await?;
    }
    save(&members[0].network, mosaik, &dir.with_file_name("new"))?;
    wait_for_kill().await
}

async fn compact(dir: &Path) -> Result<()> {
    let member = old::Member::start(dir, 1).await?.remove(0);
    for id in 0..20 {
        if id == 10 {
            // The padding is all zeros, so that the archive stays small.
            for _ in 0..LOG_MIB {
                member.desk.skip("\0".repeat(1024 * 1024)).await?;
            }
            wait_for_events(&dir.join("0")).await?;
        }
        member.write(old::Order::numbered(id)).await?;
    }
    wait_for_kill().await
}

/// Gives an order to each group, as soon as the node has discovered the leader.
async fn order(node: &Network, order: Upgrade) {
    for name in GROUPS {
        while let Err(error) = node.groups().upgrade(name, order, None).await {
            eprintln!("{error}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

async fn wait_for_events(data_dir: &Path) -> Result<()> {
    loop {
        for file in std::fs::read_dir(data_dir.join("groups/snapshots"))? {
            if file?.path().extension().is_some_and(|end| end == "events") {
                return Ok(());
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Saves the program's schemas and an export of each group, in files whose names begin with `stem`.
fn save(node: &Network, mosaik: &str, stem: &Path) -> Result<()> {
    let schemas = ProgramSchemas::of(node).encode();
    std::fs::write(stem.with_extension("schemas"), schemas)?;
    for name in GROUPS {
        let status = Command::new(mosaik)
            .args(["group", "export", name])
            .arg(stem.with_extension(format!("{name}.export")))
            .args(["--network", "released", "--offline"])
            .args(["--bind", "127.0.0.1:0"])
            .args(["--bootstrap", &node.local().ticket().to_string()])
            .stdout(Stdio::null())
            .status()?;
        ensure!(status.success(), "the export of `{name}` failed");
    }
    Ok(())
}

async fn wait_for_kill() -> Result<()> {
    println!("written");
    std::future::pending().await
}
