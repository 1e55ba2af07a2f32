//! The steps of one round. Each round has new members, and ends with a check of all their rows.

use std::{
    io,
    ops::Range,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use tokio::{
    process::Child,
    time::{interval, sleep, timeout},
};

use crate::{
    machine,
    member::Order,
    plan::{Setup, Subject},
    reference,
    rows::Digest,
    systems::{FOUNDERS, System, WRITER, data_dir, etcd::Etcd, mosaik::Mosaik, retry},
    table::{Reference, Table},
    usage,
    writes::{Paced, Writer},
};

/// The time limit for one round.
const DEADLINE: Duration = Duration::from_secs(1800);
/// The time that the writes continue after a step, so that its late effects count.
const AFTERMATH: Duration = Duration::from_secs(2);
/// The same time after a routine snapshot. It is longer, because mosaik then purges the log in many small steps.
const PURGE_TIME: Duration = Duration::from_secs(10);
/// The time between two samples of the disk.
const DISK_INTERVAL: Duration = Duration::from_millis(100);
/// The turnover writes each row four times. A snapshot is due when the log has three times the size of the last one.
const TURNOVER_EDITIONS: Range<u8> = 100..104;

pub(crate) async fn run(setup: Setup, has_turnover: bool, table: &mut Table) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let sheet = Sheet {
        setup,
        table,
        state_memory: Reference::None,
    };
    let measured = Box::pin(measure(sheet, dir.path(), has_turnover));
    timeout(DEADLINE, measured).await??;
    Ok(dir.close()?)
}

async fn measure(mut sheet: Sheet<'_>, dir: &Path, has_turnover: bool) -> anyhow::Result<()> {
    match sheet.setup.subject {
        Subject::Mosaik(shape) => {
            let state = megabytes(reference::memory(shape, sheet.setup.rows()).await?);
            sheet.add("state", "in memory, MB", state, Reference::None);
            sheet.state_memory = Reference::Fixed(state);
            let system = Mosaik {
                shape,
                dir: dir.into(),
            };
            let mut round = Round::start(&system, dir, sheet).await?;
            Box::pin(round.common_steps()).await?;
            round.export().await?;
            round.panic().await?;
            if has_turnover {
                round.fill("turnover", TURNOVER_EDITIONS).await?;
            }
            round.check(round.writer.ledger().digest()).await?;
            round.empty().await?;
            round.stop().await
        }
        Subject::Etcd => {
            let system = Etcd::new(dir.into()).await?;
            let mut round = Round::start(&system, dir, sheet).await?;
            Box::pin(round.common_steps()).await?;
            round.check(round.writer.ledger().digest()).await?;
            round.stop().await
        }
    }
}

struct Round<'a, S> {
    system: &'a S,
    dir: &'a Path,
    sheet: Sheet<'a>,
    writer: Writer<'a, S>,
    /// The processes, by index.
    members: Vec<Child>,
}

impl<'a, S: System> Round<'a, S> {
    async fn start(system: &'a S, dir: &'a Path, sheet: Sheet<'a>) -> anyhow::Result<Self> {
        let members = (0..FOUNDERS).map(|member| system.spawn(member));
        let members = members.collect::<anyhow::Result<_>>()?;
        catch_up(system, FOUNDERS).await?;
        Ok(Self {
            system,
            dir,
            writer: Writer::new(system, sheet.setup.rows()),
            sheet,
            members,
        })
    }

    async fn common_steps(&mut self) -> anyhow::Result<()> {
        self.fill("load", 0..1).await?;
        self.restart("restart with a log").await?;
        self.compact().await?;
        self.restart("restart").await?;
        self.snapshot().await?;
        self.join().await
    }

    /// Writes all rows in bulk, once for each edition.
    async fn fill(&mut self, step: &str, editions: Range<u8>) -> anyhow::Result<()> {
        self.reset_peaks()?;
        let began = Instant::now();
        let filled = async {
            for edition in editions {
                self.writer.fill(edition).await?;
            }
            catch_up(self.system, self.members.len()).await
        };
        let ((), disk) = with_peak_disk(self.dir, filled).await?;
        let seconds = began.elapsed().as_secs_f64();
        self.sheet.add(step, "time, s", seconds, Reference::None);
        self.sheet.memory(step, &self.members)?;
        self.sheet.disk(step, "peak disk, MB", disk);
        Ok(())
    }

    async fn snapshot(&mut self) -> anyhow::Result<()> {
        const STEP: &str = "routine snapshot";
        self.reset_peaks()?;
        let taken = self.writer.beside(async {
            let began = self.system.snapshot().await?;
            sleep(PURGE_TIME).await;
            Ok(began)
        });
        let ((began, mut paced), disk) = with_peak_disk(self.dir, taken).await?;
        paced.forget_before(began);
        self.sheet.memory(STEP, &self.members)?;
        self.sheet.writes(STEP, &paced);
        self.sheet.disk(STEP, "peak disk, MB", disk);
        Ok(())
    }

    async fn compact(&mut self) -> anyhow::Result<()> {
        const STEP: &str = "compact";
        self.reset_peaks()?;
        let began = Instant::now();
        let compacted = self.writer.beside(async {
            self.system.compact().await?;
            let seconds = began.elapsed().as_secs_f64();
            sleep(AFTERMATH).await;
            Ok(seconds)
        });
        let ((seconds, paced), disk) = with_peak_disk(self.dir, compacted).await?;
        self.sheet.add(STEP, "time, s", seconds, Reference::Etcd);
        self.sheet.memory(STEP, &self.members)?;
        self.sheet.writes(STEP, &paced);
        self.sheet.disk(STEP, "peak disk, MB", disk);
        let disk = largest_disk(self.dir)?;
        self.sheet.disk(STEP, "disk afterwards, MB", disk);
        Ok(())
    }

    /// Kills a follower with `SIGKILL`, and starts it again.
    async fn restart(&mut self, step: &str) -> anyhow::Result<()> {
        let mut member = WRITER + 1;
        if self.system.leads(member).await? {
            member += 1;
        }
        self.members[member].kill().await?;
        self.members[member] = self.system.spawn(member)?;
        self.await_start(step, member).await?;
        self.sheet.memory(step, &self.members[member..=member])
    }

    async fn join(&mut self) -> anyhow::Result<()> {
        const STEP: &str = "new member";
        retry(async || self.system.admit().await).await?;
        self.reset_peaks()?;
        self.members.push(self.system.spawn(FOUNDERS)?);
        let paced = self.await_start(STEP, FOUNDERS).await?;
        self.sheet.memory(STEP, &self.members)?;
        self.sheet.writes(STEP, &paced);
        Ok(())
    }

    /// Measures a process that was just spawned, until its member has caught up with the single writes.
    async fn await_start(&mut self, step: &str, member: usize) -> anyhow::Result<Paced> {
        let began = Instant::now();
        let started = self.writer.beside(async {
            retry(async || self.system.catch_up(member).await).await?;
            let seconds = began.elapsed().as_secs_f64();
            let processor = usage::processor_time(machine::id(&self.members[member])?)?;
            sleep(AFTERMATH).await;
            Ok((seconds, processor))
        });
        let ((seconds, processor), paced) = started.await?;
        self.sheet.add(step, "time, s", seconds, Reference::None);
        self.sheet
            .add(step, "processor time, s", processor, Reference::Tenth);
        Ok(paced)
    }

    /// Fails unless each member holds exactly the expected rows.
    async fn check(&self, expected: Digest) -> anyhow::Result<()> {
        let rows = self.writer.ledger().rows();
        for member in 0..self.members.len() {
            let held = retry(async || self.system.digest(member, rows).await).await?;
            ensure!(
                held == expected,
                "member {member} holds {held:?}, not {expected:?}"
            );
        }
        Ok(())
    }

    fn reset_peaks(&self) -> anyhow::Result<()> {
        self.members.iter().try_for_each(machine::reset_peak_memory)
    }

    async fn stop(self) -> anyhow::Result<()> {
        for mut member in self.members {
            member.kill().await?;
        }
        Ok(())
    }
}

impl Round<'_, Mosaik> {
    async fn export(&mut self) -> anyhow::Result<()> {
        const STEP: &str = "export";
        self.reset_peaks()?;
        let began = Instant::now();
        let exported = self.writer.beside(self.system.order(Order::Export));
        let ((), paced) = exported.await?;
        let seconds = began.elapsed().as_secs_f64();
        self.sheet.add(STEP, "time, s", seconds, Reference::None);
        self.sheet.writes(STEP, &paced);
        self.sheet.memory(STEP, &self.members)
    }

    async fn panic(&mut self) -> anyhow::Result<()> {
        const STEP: &str = "panic";
        self.reset_peaks()?;
        let began = Instant::now();
        let undone = self.writer.beside(async {
            self.system.order(Order::Panic).await?;
            catch_up(self.system, self.members.len()).await?;
            let time = began.elapsed();
            // Each member takes a snapshot after its rebuild, which takes about as long.
            sleep(time + AFTERMATH).await;
            Ok(time.as_secs_f64())
        });
        let (seconds, _) = undone.await?;
        self.sheet.add(STEP, "time, s", seconds, Reference::None);
        self.sheet.memory(STEP, &self.members)
    }

    async fn empty(&mut self) -> anyhow::Result<()> {
        retry(async || self.system.order(Order::Clear).await).await?;
        self.system.compact().await?;
        let disk = megabytes(largest_disk(self.dir)?);
        self.sheet.add("emptied", "disk, MB", disk, Reference::None);
        self.check(Digest::default()).await
    }
}

/// The column of one round in the table.
struct Sheet<'a> {
    setup: Setup,
    table: &'a mut Table,
    state_memory: Reference,
}

impl Sheet<'_> {
    fn add(&mut self, step: &str, name: &str, value: f64, reference: Reference) {
        self.table
            .add(self.setup, format!("{step}: {name}"), value, reference);
    }

    /// Adds the highest peak of these members.
    fn memory(&mut self, step: &str, members: &[Child]) -> anyhow::Result<()> {
        let mut peak = 0;
        for member in members {
            peak = peak.max(machine::peak_memory(member)?);
        }
        self.add(step, "peak memory, MB", megabytes(peak), self.state_memory);
        Ok(())
    }

    fn disk(&mut self, step: &str, name: &str, bytes: u64) {
        let rows = Reference::Fixed(self.setup.megabytes as f64);
        self.add(step, name, megabytes(bytes), rows);
    }

    fn writes(&mut self, step: &str, paced: &Paced) {
        let longest = paced.longest().as_secs_f64() * 1e3;
        self.add(step, "longest write, ms", longest, Reference::Etcd);
        self.add(step, "writes a second", paced.rate, Reference::None);
    }
}

/// Waits until the first `count` members have applied all acknowledged writes.
async fn catch_up(system: &impl System, count: usize) -> anyhow::Result<()> {
    for member in 0..count {
        let caught_up = retry(async || system.catch_up(member).await).await;
        caught_up.with_context(|| format!("member {member} does not catch up"))?;
    }
    Ok(())
}

/// Runs a step, and also returns the largest sample of a data directory, in bytes.
async fn with_peak_disk<T>(
    dir: &Path,
    step: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, u64)> {
    let mut step = Box::pin(step);
    let mut ticks = interval(DISK_INTERVAL);
    let mut peak = 0;
    loop {
        tokio::select! {
            output = &mut step => return Ok((output?, peak.max(largest_disk(dir)?))),
            _ = ticks.tick() => peak = peak.max(largest_disk(dir)?),
        }
    }
}

/// The size of the largest data directory, in bytes.
fn largest_disk(dir: &Path) -> io::Result<u64> {
    let mut largest = 0;
    for member in 0..=FOUNDERS {
        largest = largest.max(usage::disk_bytes(&data_dir(dir, member))?);
    }
    Ok(largest)
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}
