//! Writes the data folders. Each folder is what `kill -9` leaves of a process with all its members.
//!
//! The writer's wall clock is in 2020, so the same timers are due on every later date. In an empty
//! folder, with `MOSAIK` as the `mosaik` command of the same version:
//!
//! ```sh
//! TZ=UTC faketime --exclude-monotonic '2020-01-01 00:00:00' released_d94efbb0_write MOSAIK
//! ```
//!
//! | folder | members | |
//! |---|---|---|
//! | `logged` | 3 | all timers are only in the log |
//! | `compacted` | 1 | the first timers are in a snapshot; the log adds, moves, cancels and fires timers |
//! | `healed` | 3 | `logged` after damage to node 2, which has rejoined the group but not the store |
//! | `backup` | | `mosaik backup` of `logged` |

mod types;

use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
    time::SystemTime,
};

use anyhow::{Context as _, Result, bail, ensure};
use mosaik::groups::Cursor;
use types::{Alarm::*, *};

/// Bytes of a log, in MiB, after which a member has stored the state and dropped the first entries.
const LOG_MIB: usize = 66;

#[tokio::main]
async fn main() -> Result<()> {
    ensure!(millis(SystemTime::now()) < PAST, "set the clock to 2020");
    let args: Vec<String> = std::env::args().skip(1).collect();
    match &args[..] {
        [mosaik] => write_all(mosaik),
        [mosaik, folder] => match folder.as_str() {
            "logged" => log(Path::new(folder), mosaik).await,
            "compacted" => compact(Path::new(folder)).await,
            _ => heal(Path::new(folder)).await,
        },
        _ => bail!("give the `mosaik` command"),
    }
}

fn write_all(mosaik: &str) -> Result<()> {
    for folder in ["logged", "compacted", "healed"] {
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
    Ok(())
}

async fn log(dir: &Path, mosaik: &str) -> Result<()> {
    let nodes = start(dir, 3).await?;
    let (clocks, shops) = join(&nodes).await;
    set_first_timers(&clocks[0], dir).await?;
    change_timers(&clocks[1]).await?;
    sell(&shops[2]).await?;
    run_at(&nodes[0], Command::new(mosaik).args(["backup", "backup"]))?;
    wait_for_kill().await
}

async fn compact(dir: &Path) -> Result<()> {
    let nodes = start(dir, 1).await?;
    let (clocks, shops) = join(&nodes).await;
    set_first_timers(&clocks[0], dir).await?;
    // The padding is all zeros, so that the archive stays small.
    for _ in 0..LOG_MIB {
        clocks[0].skip("\0".repeat(1024 * 1024)).await?;
    }
    let status = status_when(&nodes[0], "clock", |group| group.snapshot_bytes > 0).await;
    ensure!(status.timers == 10, "{status:?}");
    change_timers(&clocks[0]).await?;
    sell(&shops[0]).await?;
    wait_for_kill().await
}

async fn heal(dir: &Path) -> Result<()> {
    run(Command::new("cp").args(["-a", "logged"]).arg(dir))?;
    std::fs::write(dir.join("2/groups/groups.redb"), "damaged")?;
    let nodes = start(dir, 3).await?;
    let clocks: Vec<_> = nodes.iter().map(Clock::join).collect();
    wait_for_vote(&nodes[2], "clock").await;
    clocks[2].skip(String::new()).await?;
    ensure!(dir.join("2/groups/groups.no-founding").exists());
    wait_for_kill().await
}

/// Fires one timer, saves the cursor after its event, and sets eight timers.
async fn set_first_timers(clock: &ClockGroup, dir: &Path) -> Result<()> {
    let mut follower = clock.follow_from(Cursor::START);
    clock.set(Numbered(0), Some(0)).await?;
    follower.recv().await?;
    std::fs::write(
        dir.join("cursor.json"),
        serde_json::to_vec(&follower.cursor())?,
    )?;
    for (alarm, due) in [
        (Wide(i128::MIN), PAST),
        (Signed(7), PAST),
        (Bare, PAST),
        (Named("früh".into()), PAST + 1),
        (Named("cancelled".into()), PAST),
        (Named("moved".into()), PAST),
        (Numbered(1), PAST),
        (Numbered(u64::MAX), FUTURE),
    ] {
        clock.set(alarm, Some(due)).await?;
    }
    Ok(())
}

async fn change_timers(clock: &ClockGroup) -> Result<()> {
    clock.set(Named("cancelled".into()), None).await?;
    for (alarm, due) in [
        (Named("moved".into()), FUTURE + 1),
        (Numbered(1), 0),
        (Signed(-7), PAST),
        (Numbered(2), PAST + 2),
        (Wide(i128::MAX), FUTURE + 2),
    ] {
        clock.set(alarm, Some(due)).await?;
    }
    while clock.read(|clock| clock.fired.len()).await? < 2 {}
    Ok(())
}

async fn sell(shop: &ShopWriter) -> Result<()> {
    for id in 0..SALES {
        shop.prices.insert(format!("item {id}"), id * 100).await?;
        shop.sales.push_back(id).await?;
        shop.volume.add(3).await?;
    }
    Ok(())
}

async fn wait_for_kill() -> Result<()> {
    println!("written");
    std::future::pending().await
}
