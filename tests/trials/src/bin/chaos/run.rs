//! Divides a run into phases, and passes their time windows to the verdict.

use anyhow::Context as _;
use tempfile::TempDir;

use super::{
    member::Workload,
    record::now,
    testbed::Testbed,
    verdict::{self, Window},
};

/// A cluster and the time window of each phase.
pub(crate) struct Run {
    pub(crate) testbed: Testbed,
    windows: Vec<Window>,
    /// The names of the phases to run. If empty, all phases run.
    pub(crate) only: Vec<String>,
    /// Dropped after the testbed, which unmounts the disks in this directory.
    _dir: TempDir,
}

impl Run {
    /// Creates the hosts of the members and of one client, without any process.
    pub(crate) fn new(members: usize, durable: bool, workload: Workload) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        Ok(Self {
            testbed: Testbed::new(dir.path(), members, durable, workload)?,
            windows: Vec::new(),
            only: Vec::new(),
            _dir: dir,
        })
    }

    /// Runs `phases`, and then checks the history.
    pub(crate) fn check(
        mut self,
        mode: &str,
        phases: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        phases(&mut self).with_context(|| format!("{mode}\n{}", self.testbed.explain()))?;
        let states = self.testbed.finish()?;
        verdict::check(mode, &self.testbed, &self.windows, &states)
    }

    /// Calls `inject` with the leader of a healthy group, then waits until the group is healthy
    /// again.
    pub(crate) fn phase(
        &mut self,
        name: &'static str,
        inject: impl FnOnce(&mut Self, usize) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !self.only.is_empty() && !self.only.iter().any(|only| only == name) {
            return Ok(());
        }
        let leader = self.testbed.leader(self.testbed.members, &[])?;
        self.windows.push(Window::new(name));
        inject(self, leader).context(name)?;
        let all = self.others(&[]);
        self.testbed.progress(&all).context(name)?;
        for host in all {
            self.testbed.whole(host).context(name)?;
        }
        self.window().end = now();
        Ok(())
    }

    /// The window of the current phase.
    pub(crate) fn window(&mut self) -> &mut Window {
        let last = self.windows.len() - 1;
        &mut self.windows[last]
    }

    /// Returns all hosts that are not in `without`.
    pub(crate) fn others(&self, without: &[usize]) -> Vec<usize> {
        (0..=self.testbed.members)
            .filter(|host| !without.contains(host))
            .collect()
    }

    /// Kills the leader, and restarts its process once another member leads.
    pub(crate) fn kill_leader(&mut self, leader: usize) -> anyhow::Result<()> {
        self.testbed.kill(&[leader])?;
        self.replaced(&[leader])?;
        self.testbed.boot(&[leader])
    }

    /// Waits until the hosts outside `gone` have their own leader and make progress.
    pub(crate) fn replaced(&mut self, gone: &[usize]) -> anyhow::Result<()> {
        let others = self.others(gone);
        let seen_by = *others.first().context("nobody is left")?;
        self.testbed.leader(seen_by, gone)?;
        self.testbed.progress(&others)
    }
}
