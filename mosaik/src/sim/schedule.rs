//! Fault schedules, which can be generated, written by hand, printed and shrunk.

use std::{collections::BTreeSet, fmt, io, path::PathBuf, time::Duration};

use mosaik_base::{
    compact::{Order as _, VecMap},
    rt::{self, disk::Damage},
};

use super::{Conditions, DiskImage, Host, World};

/// Longer than any schedule.
const FOR_EVER: Duration = Duration::from_secs(1 << 32);

/// A fault to inject. Hosts are identified by name.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Fault {
    /// Traffic between these hosts and all other hosts is dropped.
    Partition(Vec<String>),
    /// Traffic from the first host to the second is dropped.
    OneWay(String, String),
    /// The conditions apply to the link between two hosts, or to all links if `None`.
    Degrade(Option<(String, String)>, Conditions),
    /// The host is down. Its program restarts when the fault ends.
    Crash(String),
    /// As [`Crash`](Self::Crash), and its disk is lost too.
    CrashAndWipe(String),
    /// The host is paused.
    Pause(String),
    /// The host's wall clock is ahead by this number of milliseconds, or behind if negative.
    Clock(String, i64),
    /// All I/O on the host's disk blocks.
    DiskStall(String),
    /// Writes and syncs on the host's disk fail.
    DiskError(String),
    /// The host's disk has no free space.
    DiskFull(String),
    /// Syncs on the host's disk fail, while writes reach the cache.
    SyncError(String),
    /// The host's process is killed, and this file is damaged. The program restarts when the fault ends.
    DamageFile(String, PathBuf, Damage),
    /// As [`DamageFile`](Self::DamageFile), but the file gets the contents that it had when a fault last
    /// began or ended.
    RollBackFile(String, PathBuf),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partition(side) => write!(f, "partition: {} from all others", side.join(", ")),
            Self::OneWay(from, to) => write!(f, "nothing passes from {from} to {to}"),
            Self::Degrade(Some((a, b)), to) => write!(f, "between {a} and {b}: {to:?}"),
            Self::Degrade(None, to) => write!(f, "between all: {to:?}"),
            Self::Crash(host) => write!(f, "{host} crashes"),
            Self::CrashAndWipe(host) => write!(f, "{host} crashes and loses its disk"),
            Self::Pause(host) => write!(f, "{host} is paused"),
            Self::Clock(host, ahead) => write!(f, "the clock of {host} is {ahead} ms ahead"),
            Self::DiskStall(host) => write!(f, "the disk of {host} stalls"),
            Self::DiskError(host) => write!(f, "the disk of {host} fails"),
            Self::DiskFull(host) => write!(f, "the disk of {host} is full"),
            Self::SyncError(host) => write!(f, "syncs of {host} fail"),
            Self::DamageFile(host, path, damage) => {
                write!(
                    f,
                    "{host} is killed, and {} suffers {damage:?}",
                    path.display()
                )
            }
            Self::RollBackFile(host, path) => {
                write!(f, "{host} is killed, and {} is rolled back", path.display())
            }
        }
    }
}

/// A fault with its start time and duration.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The start time, relative to the start of the schedule.
    pub at: Duration,
    /// The duration of the fault.
    pub lasts: Duration,
    /// The fault to inject.
    pub fault: Fault,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, lasts, fault } = self;
        write!(f, "at {at:.1?} for {lasts:.1?}: {fault}")
    }
}

/// Faults in order of start time. If faults overlap, a link or host recovers only when the last
/// fault that affects it ends.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Schedule {
    steps: Vec<Step>,
}

impl Schedule {
    /// Creates a schedule without faults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a fault that starts `at` after the start of the schedule.
    #[must_use]
    pub fn with(mut self, at: Duration, lasts: Duration, fault: Fault) -> Self {
        self.steps.push(Step { at, lasts, fault });
        self.steps.order_by_key(|step| step.at);
        self
    }

    /// Returns the faults in order of start time.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// Returns a schedule with only the faults at these zero-based indices.
    #[must_use]
    pub fn only(&self, numbers: &[usize]) -> Self {
        let steps = numbers.iter().filter_map(|n| self.steps.get(*n));
        Self {
            steps: steps.cloned().collect(),
        }
    }

    /// Returns the time at which the last fault ends.
    pub fn ends(&self) -> Duration {
        let ends = self.steps.iter().map(|step| step.at + step.lasts);
        ends.max().unwrap_or_default()
    }

    /// Injects the faults into `world`. Completes when all faults have ended and been repaired.
    pub async fn carry_out(&self, world: &World) {
        let mut times: BTreeSet<Duration> = BTreeSet::new();
        for step in &self.steps {
            times.extend([step.at, step.at + step.lasts]);
        }
        let began = rt::now();
        let mut applied = AppliedFaults::default();
        for time in times {
            let images = self.images(world, time);
            rt::sleep_until(began + time).await;
            let lasts = |step: &&Step| step.at <= time && time < step.at + step.lasts;
            let active: Vec<_> = self
                .steps
                .iter()
                .filter(lasts)
                .map(|step| &step.fault)
                .collect();
            tracing::debug!(?active, "faults");
            applied.reconcile(world, &active).await;
            self.damage(world, time, &images);
        }
    }

    /// Copies the disks on which a file is rolled back at `time`.
    fn images(&self, world: &World, time: Duration) -> VecMap<String, DiskImage> {
        let hosts = world.hosts().into_iter().filter(|host| {
            let mut steps = self.steps.iter().filter(|step| step.at == time);
            steps.any(
                |step| matches!(&step.fault, Fault::RollBackFile(name, _) if name == host.name()),
            )
        });
        hosts
            .map(|host| (host.name().to_owned(), host.disk().image()))
            .collect()
    }

    /// Damages the files of the faults that begin at `time`.
    fn damage(&self, world: &World, time: Duration, images: &VecMap<String, DiskImage>) {
        for step in self.steps.iter().filter(|step| step.at == time) {
            for host in world.hosts() {
                let found = match (&step.fault, images.get(host.name())) {
                    (Fault::DamageFile(name, path, damage), _) if name == host.name() => {
                        host.disk().damage(path, *damage)
                    }
                    (Fault::RollBackFile(name, path), Some(image)) if name == host.name() => {
                        host.disk().restore_file(image, path)
                    }
                    _ => continue,
                };
                tracing::debug!(%step, found, "damaged a file");
            }
        }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.steps {
            writeln!(f, "{step}")?;
        }
        Ok(())
    }
}

/// The faults currently applied to the world.
#[derive(Debug, Default)]
struct AppliedFaults {
    cut: BTreeSet<(String, String)>,
    degraded: BTreeSet<(String, String)>,
    down: BTreeSet<String>,
    paused: BTreeSet<String>,
    clocks: BTreeSet<String>,
    disks: BTreeSet<String>,
}

impl AppliedFaults {
    /// Applies the `active` faults and repairs all others.
    async fn reconcile(&mut self, world: &World, active: &[&Fault]) {
        let hosts = world
            .hosts()
            .into_iter()
            .map(|host| (host.name().to_owned(), host));
        let hosts: VecMap<String, Host> = hosts.collect();
        self.links(world, &hosts, active);
        self.clocks(&hosts, active);
        self.disks(&hosts, active);
        self.pauses(&hosts, active);
        self.crashes(&hosts, active).await;
    }

    fn links(&mut self, world: &World, hosts: &VecMap<String, Host>, active: &[&Fault]) {
        let names: Vec<_> = hosts.keys().cloned().collect();
        let mut cut = BTreeSet::new();
        let mut degraded = VecMap::new();
        for from in &names {
            for to in &names {
                let link = (from.clone(), to.clone());
                for fault in active {
                    match fault {
                        Fault::Partition(side) if side.contains(from) != side.contains(to) => {
                            cut.insert(link.clone());
                        }
                        Fault::OneWay(a, b) if (a, b) == (from, to) => {
                            cut.insert(link.clone());
                        }
                        Fault::Degrade(None, conditions) => {
                            degraded.insert(link.clone(), conditions);
                        }
                        Fault::Degrade(Some((a, b)), conditions)
                            if (a, b) == (from, to) || (b, a) == (from, to) =>
                        {
                            degraded.insert(link.clone(), conditions);
                        }
                        _ => {}
                    }
                }
            }
        }
        for (from, to) in cut.symmetric_difference(&self.cut) {
            let now = cut.contains(&(from.clone(), to.clone()));
            world.set_cut(&hosts[from], &hosts[to], now);
        }
        for (from, to) in &self.degraded {
            world.set_link(&hosts[from], &hosts[to], None);
        }
        for ((from, to), conditions) in &degraded {
            world.set_link(&hosts[from], &hosts[to], Some((*conditions).clone()));
        }
        self.cut = cut;
        self.degraded = degraded.into_keys().collect();
    }

    fn clocks(&mut self, hosts: &VecMap<String, Host>, active: &[&Fault]) {
        for host in std::mem::take(&mut self.clocks) {
            hosts[&host].set_clock(0);
        }
        for fault in active {
            if let Fault::Clock(host, ahead) = fault
                && let Some(found) = hosts.get(host)
            {
                found.set_clock(*ahead);
                self.clocks.insert(host.clone());
            }
        }
    }

    fn disks(&mut self, hosts: &VecMap<String, Host>, active: &[&Fault]) {
        for host in std::mem::take(&mut self.disks) {
            hosts[&host].disk().repair();
        }
        for fault in active {
            let (Fault::DiskStall(name)
            | Fault::DiskError(name)
            | Fault::DiskFull(name)
            | Fault::SyncError(name)) = fault
            else {
                continue;
            };
            let Some(disk) = hosts.get(name).map(Host::disk) else {
                continue;
            };
            match fault {
                Fault::DiskStall(_) => disk.stall(FOR_EVER),
                Fault::DiskFull(_) => disk.set_capacity(Some(0)),
                Fault::SyncError(_) => disk.fail_syncs(Some(io::ErrorKind::Other)),
                _ => disk.fail_writes(Some(io::ErrorKind::Other)),
            }
            self.disks.insert(name.clone());
        }
    }

    fn pauses(&mut self, hosts: &VecMap<String, Host>, active: &[&Fault]) {
        let pauses = active.iter().filter_map(|fault| match fault {
            Fault::Pause(host) if hosts.contains_key(host) => Some(host.clone()),
            _ => None,
        });
        let paused: BTreeSet<_> = pauses.collect();
        for host in paused.difference(&self.paused) {
            hosts[host].pause();
        }
        for host in self.paused.difference(&paused) {
            hosts[host].resume();
        }
        self.paused = paused;
    }

    async fn crashes(&mut self, hosts: &VecMap<String, Host>, active: &[&Fault]) {
        let mut down = BTreeSet::new();
        for fault in active {
            let (Fault::Crash(name)
            | Fault::CrashAndWipe(name)
            | Fault::DamageFile(name, ..)
            | Fault::RollBackFile(name, _)) = fault
            else {
                continue;
            };
            let Some(host) = hosts.get(name) else {
                continue;
            };
            if !self.down.contains(name) {
                match fault {
                    Fault::Crash(_) | Fault::CrashAndWipe(_) => host.crash().await,
                    _ => host.kill().await,
                }
            }
            if matches!(fault, Fault::CrashAndWipe(_)) {
                host.disk().wipe();
            }
            down.insert(name.clone());
        }
        for host in self.down.difference(&down) {
            hosts[host].restart().await;
        }
        self.down = down;
    }
}
