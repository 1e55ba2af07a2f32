//! Starts the processes and injects faults into them.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use mosaik_tests::Child;
use mosaik_trials::namespaces::{self, Net};
use rustix::process::{Pid, Signal, kill_process};

use super::member::{Roles, Workload};

/// The default number of voters in a group.
pub(crate) const VOTERS: usize = 5;
/// Size of each member's disk.
const DISK: &str = "96m";
/// Timeout for each step, far above the time needed even on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Number of acknowledged commands that count as progress for a host.
const PROGRESS: u64 = 20;
/// Replaces [`PROGRESS`] under a light workload.
const LIGHT_PROGRESS: u64 = 3;

/// A group of processes.
pub(crate) struct Testbed {
    net: Net,
    dir: PathBuf,
    /// Number of members. The client runs on the host after the last member.
    pub(crate) members: usize,
    pub(crate) workload: Workload,
    durable: bool,
    children: Vec<Option<Child>>,
    /// The host and the history file of every process that was started.
    records: Vec<(usize, PathBuf)>,
}

impl Testbed {
    /// Creates the hosts and their disks, without any process.
    pub(crate) fn new(
        dir: &Path,
        members: usize,
        durable: bool,
        workload: Workload,
    ) -> anyhow::Result<Self> {
        let testbed = Self {
            net: Net::new(members + 1)?,
            members,
            workload,
            dir: dir.to_owned(),
            durable,
            children: (0..=members).map(|_| None).collect(),
            records: Vec::new(),
        };
        if durable {
            for host in 0..members {
                let disk = testbed.disk(host);
                fs::create_dir_all(&disk)?;
                let mut mount = std::process::Command::new("mount");
                let args = format!("-t tmpfs -o size={DISK} tmpfs {}", disk.display());
                namespaces::run(&mut mount, &args)?;
            }
        }
        Ok(testbed)
    }

    /// Collects the `explain()` output of all running hosts.
    pub(crate) fn explain(&mut self) -> String {
        let mut text = String::new();
        for host in 0..=self.members {
            if let Ok(message) = self.ask(host, "explain") {
                text += &format!("host {host}: {message}\n");
            }
        }
        text
    }

    /// The host and the history file of every process that was started.
    pub(crate) fn records(&self) -> &[(usize, PathBuf)] {
        &self.records
    }

    fn disk(&self, host: usize) -> PathBuf {
        self.dir.join(format!("disk-{host}"))
    }

    /// Starts the processes of these hosts, and waits until they are online and no voter is lacking.
    pub(crate) fn boot(&mut self, hosts: &[usize]) -> anyhow::Result<()> {
        for host in hosts {
            self.launch(*host, &[])?;
        }
        for host in hosts {
            if self.workload == Workload::Full {
                self.child(*host)?.expect("online");
            }
            self.whole(*host)?;
            self.ask(*host, "go")?;
        }
        Ok(())
    }

    /// Starts the process of a host with additional environment variables, and does not wait.
    pub(crate) fn launch(&mut self, host: usize, env: &[(&str, &str)]) -> anyhow::Result<()> {
        let boot = self.records.len() + 1;
        let record = self.dir.join(format!("record-{boot}"));
        self.records.push((host, record.clone()));
        let dir = if host >= self.members {
            PathBuf::from("client")
        } else if self.durable {
            self.disk(host).join("data")
        } else {
            PathBuf::from("-")
        };
        let mut command = self.net.on(host);
        command.arg(std::env::current_exe()?).args([
            "member",
            &host.to_string(),
            &(self.members + 1).to_string(),
            &boot.to_string(),
        ]);
        command.arg(record).arg(dir);
        command.arg(serde_json::to_string(&self.workload)?);
        command.envs(env.iter().copied());
        self.children[host] = Some(Child::command(command));
        Ok(())
    }

    /// Waits until `host` is online and sees the full number of voters.
    pub(crate) fn whole(&mut self, host: usize) -> anyhow::Result<()> {
        let voters = self.members.min(VOTERS);
        if self.workload == Workload::Full || host == self.members {
            return self.ask(host, &format!("voters {voters}")).map(drop);
        }
        self.roles(host, |roles| roles.voters.len() == voters)
            .map(drop)
    }

    /// Waits until the member on `host` is online and sees roles that satisfy `wanted`.
    pub(crate) fn roles(
        &mut self,
        host: usize,
        wanted: impl Fn(&Roles) -> bool,
    ) -> anyhow::Result<Roles> {
        let began = Instant::now();
        loop {
            let roles: Roles = serde_json::from_str(&self.ask(host, "roles")?)?;
            if roles.online && wanted(&roles) {
                return Ok(roles);
            }
            ensure!(began.elapsed() < LIMIT, "host {host} still sees {roles:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn child(&mut self, host: usize) -> anyhow::Result<&mut Child> {
        let child = self.children[host].as_mut();
        child.with_context(|| format!("host {host} does not run"))
    }

    /// Sends a line to a process and returns the reply.
    pub(crate) fn ask(&mut self, host: usize, line: &str) -> anyhow::Result<String> {
        let word = line.split(' ').next().unwrap_or_default().to_owned();
        let child = self.child(host)?;
        child.tell(line);
        let answer = child.expect(&word);
        let rest = answer.strip_prefix(&word).unwrap_or(&answer);
        Ok(rest.trim().to_owned())
    }

    /// Waits until `seen_by` reports a leader that is not in `gone` and that confirms its
    /// leadership.
    pub(crate) fn leader(&mut self, seen_by: usize, gone: &[usize]) -> anyhow::Result<usize> {
        let began = Instant::now();
        while began.elapsed() < LIMIT {
            let seen: Option<usize> = self.ask(seen_by, "leader")?.parse().ok();
            if let Some(leader) = seen.filter(|leader| !gone.contains(leader))
                && self.ask(leader, "leader")? == leader.to_string()
            {
                return Ok(leader);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        bail!("no leader within {LIMIT:?}\n{}", self.explain())
    }

    /// Waits until a member says that its log cannot be written.
    pub(crate) fn wait_for_storage_error(&mut self, host: usize) -> anyhow::Result<()> {
        let began = Instant::now();
        while began.elapsed() < LIMIT {
            if self.ask(host, "explain")?.contains("storage") {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        bail!("host {host} does not notice\n{}", self.explain())
    }

    /// Waits until commands of all these hosts are acknowledged again.
    pub(crate) fn progress(&mut self, hosts: &[usize]) -> anyhow::Result<()> {
        let needed = match self.workload {
            Workload::Full => PROGRESS,
            Workload::Light | Workload::Stamped => LIGHT_PROGRESS,
        };
        let mut before = Vec::new();
        for host in hosts {
            before.push(self.count(*host)?);
        }
        let began = Instant::now();
        for (host, before) in hosts.iter().zip(before) {
            while self.count(*host)? < before + needed {
                if began.elapsed() > LIMIT {
                    bail!("host {host} makes no progress\n{}", self.explain());
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    fn count(&mut self, host: usize) -> anyhow::Result<u64> {
        Ok(self.ask(host, "count")?.parse()?)
    }

    /// Kills processes, all at once.
    pub(crate) fn kill(&mut self, hosts: &[usize]) -> anyhow::Result<()> {
        for host in hosts {
            self.signal(*host, Signal::KILL)?;
        }
        for host in hosts {
            self.children[*host] = None;
        }
        Ok(())
    }

    pub(crate) fn signal(&mut self, host: usize, signal: Signal) -> anyhow::Result<()> {
        let pid = i32::try_from(self.child(host)?.id())?;
        let pid = Pid::from_raw(pid).context("no process")?;
        Ok(kill_process(pid, signal)?)
    }

    /// Stops a process's workers, then shuts the process down gracefully.
    pub(crate) fn shut_down(&mut self, host: usize) -> anyhow::Result<()> {
        self.ask(host, "stop")?;
        self.ask(host, "shutdown")?;
        self.children[host] = None;
        Ok(())
    }

    /// Connects or disconnects a host's network link.
    pub(crate) fn plug(&self, host: usize, plugged: bool) -> anyhow::Result<()> {
        self.net.plug(host, plugged)
    }

    /// Starts or stops dropping all packets from the hosts in `from` to the hosts in `to`.
    pub(crate) fn mute(&self, from: &[usize], to: &[usize], mute: bool) -> anyhow::Result<()> {
        for from in from {
            for to in to {
                self.net.mute(*from, *to, mute)?;
            }
        }
        Ok(())
    }

    /// Fills a member's disk, or frees the space again.
    pub(crate) fn fill(&self, host: usize, full: bool) -> anyhow::Result<()> {
        let ballast = self.disk(host).join("ballast");
        if !full {
            return Ok(fs::remove_file(ballast)?);
        }
        use std::io::Write as _;
        let mut file = fs::File::create(ballast)?;
        let block = vec![0; 64 * 1024];
        // Write large blocks until the disk is full, then fill the remainder page by page.
        for block in [&block[..], &block[..4096]] {
            while file.write_all(block).is_ok() {}
        }
        Ok(())
    }

    /// The path of a member's state file.
    fn state(&self, host: usize) -> PathBuf {
        self.dir.join(format!("state-{host}"))
    }

    /// The paths of all members' state files.
    pub(crate) fn states(&self) -> impl Iterator<Item = PathBuf> + '_ {
        (0..self.members).map(|host| self.state(host))
    }

    /// Stops all workers and returns each member's state.
    pub(crate) fn finish(&mut self) -> anyhow::Result<Vec<String>> {
        for host in 0..=self.members {
            self.ask(host, "stop")?;
        }
        let mut states = Vec::new();
        for host in 0..self.members {
            let path = self.state(host);
            self.ask(host, &format!("state {}", path.display()))?;
            states.push(fs::read_to_string(path)?);
        }
        ensure!(!states.is_empty(), "no states");
        Ok(states)
    }
}

impl Drop for Testbed {
    /// Kills the processes and unmounts the disks, so that the directory can be removed.
    fn drop(&mut self) {
        self.children.clear();
        for host in (0..self.members).filter(|_| self.durable) {
            let mut unmount = std::process::Command::new("umount");
            let disk = self.disk(host);
            if let Err(error) = namespaces::run(&mut unmount, &format!("{}", disk.display())) {
                eprintln!("{error:#}");
            }
        }
    }
}
