//! The sequence of faults.

use std::{thread::sleep, time::Duration};

use anyhow::{Context as _, bail, ensure};
use rustix::process::Signal;

use super::{
    record::now,
    testbed::{HOSTS, MEMBERS, Testbed},
    verdict::{self, Window},
};

/// Duration of a fault: longer than a lease, an election and a command timeout combined.
const FAULT: Duration = Duration::from_secs(8);

/// A cluster and the time window of each phase.
struct Run {
    testbed: Testbed,
    windows: Vec<Window>,
    /// The names of the phases to run. If empty, all phases run.
    only: Vec<String>,
}

/// Runs all phases, or the phases named in `only`, with logs on disk or in memory.
pub(crate) fn run(mode: &str, only: &[&str]) -> anyhow::Result<()> {
    let durable = match mode {
        "durable" => true,
        "volatile" => false,
        other => bail!("`durable` or `volatile`, not `{other}`"),
    };
    let dir = tempfile::tempdir()?;
    let mut run = Run {
        testbed: Testbed::start(dir.path(), durable)?,
        windows: Vec::new(),
        only: only.iter().map(|name| (*name).to_owned()).collect(),
    };
    let result = run.inject(durable);
    result.with_context(|| format!("{mode}\n{}", run.testbed.explain()))?;
    let states = run.testbed.finish()?;
    verdict::check(mode, &run.testbed, &run.windows, &states)
}

impl Run {
    fn inject(&mut self, durable: bool) -> anyhow::Result<()> {
        let all: Vec<usize> = (0..HOSTS).collect();
        self.phase("nothing", |run, _| run.testbed.progress(&all))?;
        self.phase("leader killed", Self::kill_leader)?;
        self.phase("leader killed again", Self::kill_leader)?;
        self.phase("leader's cable pulled", Self::unplug_leader)?;
        self.phase("split 2|3, leader in the smaller part", |run, leader| {
            let other = (leader + 1) % MEMBERS;
            run.split(&[leader, other])
        })?;
        self.phase("split 1|4, a follower alone", |run, leader| {
            run.split(&[(leader + 1) % MEMBERS])
        })?;
        self.phase("leader heard by nobody", |run, leader| {
            run.one_way(leader, true)
        })?;
        self.phase("leader hears nobody", |run, leader| {
            run.one_way(leader, false)
        })?;
        self.phase("leader stopped, and continued", Self::freeze_leader)?;
        self.phase("split 2|4, leader and client alone", |run, leader| {
            run.split(&[leader, MEMBERS])
        })?;
        self.phase("one link broken", |run, leader| {
            run.break_links(leader, &[(0, 1)], &[])
        })?;
        self.phase("a bridge: one member reaches all", |run, leader| {
            run.break_links(leader, &[(0, 3), (0, 4), (1, 3), (1, 4)], &[])
        })?;
        self.phase("a ring: each reaches two", |run, leader| {
            run.break_links(leader, &[(0, 2), (0, 3), (1, 3), (1, 4), (2, 4)], &[2, 3])
        })?;
        self.phase("client killed, and started again", |run, _| {
            run.testbed.kill(&[MEMBERS])?;
            run.testbed.boot(&[MEMBERS])
        })?;
        self.phase("client stopped, and continued", |run, _| {
            run.freeze(MEMBERS)
        })?;
        if durable {
            self.phase("a follower's disk full", |run, leader| {
                run.fill_disk((leader + 1) % MEMBERS)
            })?;
            self.phase("leader's disk full", Self::fill_disk)?;
            self.phase("all killed at once", |run, _| {
                let members: Vec<usize> = (0..MEMBERS).collect();
                run.testbed.kill(&members)?;
                run.testbed.boot(&members)
            })?;
        }
        self.phase("each restarted in turn", Self::restart_each)
    }

    /// Calls `inject` with the leader of a healthy group, then waits until the group is healthy
    /// again.
    fn phase(
        &mut self,
        name: &'static str,
        inject: impl FnOnce(&mut Self, usize) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !self.only.is_empty() && !self.only.iter().any(|only| only == name) {
            return Ok(());
        }
        let leader = self.testbed.leader(MEMBERS, &[])?;
        self.windows.push(Window::new(name));
        inject(self, leader).context(name)?;
        let all: Vec<usize> = (0..HOSTS).collect();
        self.testbed.progress(&all).context(name)?;
        for host in all {
            self.testbed.whole(host).context(name)?;
        }
        self.window().end = now();
        Ok(())
    }

    fn window(&mut self) -> &mut Window {
        let last = self.windows.len() - 1;
        &mut self.windows[last]
    }

    /// Returns all hosts that are not in `without`.
    fn others(without: &[usize]) -> Vec<usize> {
        (0..HOSTS).filter(|host| !without.contains(host)).collect()
    }

    fn kill_leader(&mut self, leader: usize) -> anyhow::Result<()> {
        self.testbed.kill(&[leader])?;
        self.replaced(&[leader])?;
        self.testbed.boot(&[leader])
    }

    fn unplug_leader(&mut self, leader: usize) -> anyhow::Result<()> {
        self.testbed.plug(leader, false)?;
        self.cut_off(&[leader])?;
        self.testbed.plug(leader, true)
    }

    fn split(&mut self, smaller: &[usize]) -> anyhow::Result<()> {
        let larger = Self::others(smaller);
        self.testbed.mute(smaller, &larger, true)?;
        self.testbed.mute(&larger, smaller, true)?;
        self.cut_off(smaller)?;
        self.testbed.mute(smaller, &larger, false)?;
        self.testbed.mute(&larger, smaller, false)
    }

    /// Breaks links between members, which are counted from the leader. All hosts but the `stranded`
    /// members must be served meanwhile, and the lead may move only once.
    fn break_links(
        &mut self,
        leader: usize,
        links: &[(usize, usize)],
        stranded: &[usize],
    ) -> anyhow::Result<()> {
        let host = |n: &usize| (leader + n) % MEMBERS;
        let set = |testbed: &Testbed, mute| {
            links.iter().try_for_each(|(a, b)| {
                testbed.mute(&[host(a)], &[host(b)], mute)?;
                testbed.mute(&[host(b)], &[host(a)], mute)
            })
        };
        let served = Self::others(&stranded.iter().map(host).collect::<Vec<_>>());
        set(&self.testbed, true)?;
        let broken = now();
        self.testbed.progress(&served)?;
        let settled = self.testbed.leader(leader, &[])?;
        sleep(FAULT);
        self.testbed.progress(&served)?;
        let last = self.testbed.leader(settled, &[])?;
        ensure!(
            last == settled,
            "the lead has moved again, from {settled} to {last}"
        );
        self.window().served = Some((served, broken, now()));
        set(&self.testbed, false)
    }

    /// Records that `smaller` is isolated and must acknowledge nothing, while the other hosts
    /// continue.
    fn cut_off(&mut self, smaller: &[usize]) -> anyhow::Result<()> {
        let cut = now();
        self.replaced(smaller)?;
        sleep(FAULT);
        self.window().cut_off = Some((smaller.to_vec(), cut, now()));
        Ok(())
    }

    fn one_way(&mut self, leader: usize, mute: bool) -> anyhow::Result<()> {
        let (leader, others) = (vec![leader], Self::others(&[leader]));
        let (from, to) = if mute {
            (&leader, &others)
        } else {
            (&others, &leader)
        };
        self.testbed.mute(from, to, true)?;
        self.replaced(&leader)?;
        sleep(FAULT);
        self.testbed.mute(from, to, false)
    }

    fn freeze_leader(&mut self, leader: usize) -> anyhow::Result<()> {
        self.testbed.signal(leader, Signal::STOP)?;
        self.replaced(&[leader])?;
        sleep(FAULT);
        self.testbed.signal(leader, Signal::CONT)
    }

    fn freeze(&mut self, host: usize) -> anyhow::Result<()> {
        self.testbed.signal(host, Signal::STOP)?;
        self.testbed.progress(&Self::others(&[host]))?;
        sleep(FAULT);
        self.testbed.signal(host, Signal::CONT)
    }

    /// Waits until the hosts outside `gone` have their own leader and make progress.
    fn replaced(&mut self, gone: &[usize]) -> anyhow::Result<()> {
        let others = Self::others(gone);
        let seen_by = *others.first().context("nobody is left")?;
        self.testbed.leader(seen_by, gone)?;
        self.testbed.progress(&others)
    }

    fn fill_disk(&mut self, host: usize) -> anyhow::Result<()> {
        self.testbed.fill(host, true)?;
        self.testbed.wait_for_storage_error(host)?;
        self.testbed.progress(&Self::others(&[host]))?;
        sleep(FAULT);
        self.testbed.progress(&Self::others(&[host]))?;
        self.testbed.fill(host, false)
    }

    fn restart_each(&mut self, _: usize) -> anyhow::Result<()> {
        self.window().flawless = true;
        for host in 0..MEMBERS {
            self.testbed.shut_down(host)?;
            self.testbed.progress(&Self::others(&[host]))?;
            self.testbed.boot(&[host])?;
        }
        Ok(())
    }
}
