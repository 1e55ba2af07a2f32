//! The sequence of faults in the modes `durable` and `volatile`.

use std::{thread::sleep, time::Duration};

use anyhow::ensure;
use rustix::process::Signal;

use super::{member::Workload, record::now, run::Run, testbed::Testbed};

/// Number of members, and the host of the client.
const MEMBERS: usize = 5;
/// Duration of a fault: longer than a lease, an election and a command timeout combined.
const FAULT: Duration = Duration::from_secs(8);

/// Runs all phases, or the phases named in `only`, with logs on disk or in memory.
pub(crate) fn run(mode: &str, only: &[&str]) -> anyhow::Result<()> {
    let durable = mode == "durable";
    let mut run = Run::new(MEMBERS, durable, Workload::Full)?;
    run.only = only.iter().map(|name| (*name).to_owned()).collect();
    run.testbed.boot(&run.others(&[]))?;
    run.check(mode, |run| run.inject(durable))
}

impl Run {
    fn inject(&mut self, durable: bool) -> anyhow::Result<()> {
        let all = self.others(&[]);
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

    fn unplug_leader(&mut self, leader: usize) -> anyhow::Result<()> {
        self.testbed.plug(leader, false)?;
        self.cut_off(&[leader])?;
        self.testbed.plug(leader, true)
    }

    fn split(&mut self, smaller: &[usize]) -> anyhow::Result<()> {
        let larger = self.others(smaller);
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
        let served = self.others(&stranded.iter().map(host).collect::<Vec<_>>());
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
        let (leader, others) = (vec![leader], self.others(&[leader]));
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
        self.testbed.progress(&self.others(&[host]))?;
        sleep(FAULT);
        self.testbed.signal(host, Signal::CONT)
    }

    fn fill_disk(&mut self, host: usize) -> anyhow::Result<()> {
        self.testbed.fill(host, true)?;
        self.testbed.wait_for_storage_error(host)?;
        self.testbed.progress(&self.others(&[host]))?;
        sleep(FAULT);
        self.testbed.progress(&self.others(&[host]))?;
        self.testbed.fill(host, false)
    }

    fn restart_each(&mut self, _: usize) -> anyhow::Result<()> {
        self.window().flawless = true;
        for host in 0..MEMBERS {
            self.testbed.shut_down(host)?;
            self.testbed.progress(&self.others(&[host]))?;
            self.testbed.boot(&[host])?;
        }
        Ok(())
    }
}
