//! Timers and a leader task under faults, during a deployment and with restores.
//!
//! Each host starts with an older program, and changes to the newest at a random time. An operator keeps
//! importing exports into a second group. In both groups, each timer must fire once, in order and not early.

mod programs;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use mosaik::{
    Network,
    sim::{Fault, Host, Schedule, World},
};
use tokio::time::timeout;

use self::programs::{Book, Member, VERSIONS};
use super::{Plan, Seen, has_damage, network, restores::COPY};

const GROUP: &str = "auction";
const LOTS: u64 = 40;
/// Each host changes its program within this time after the faults begin.
const DEPLOYMENT: Duration = Duration::from_secs(8);
/// Time limit for one export and its import, or for one look at the state.
const ATTEMPT: Duration = Duration::from_secs(10);
/// Time limit for each condition that must hold without faults.
const SETTLING: Duration = Duration::from_secs(120);

/// A node, and its members of the group and of the copy.
type Node = (Network, [Arc<dyn Member>; 2]);

/// State shared by the tasks of a run.
struct Run {
    world: World,
    plan: Plan,
    /// The names of the hosts that the schedule crashes.
    crashed: Vec<String>,
    /// The current process of each host.
    nodes: Mutex<BTreeMap<String, Node>>,
    /// The time from which each host runs the newest program.
    deployed: Mutex<BTreeMap<String, Duration>>,
    /// Whether the clients have stopped.
    is_quiet: Mutex<bool>,
    seen: Mutex<Seen>,
}

/// Runs one world, and panics if a guarantee is violated.
pub(super) fn run(world: &World, schedule: &Schedule, plan: Plan) -> Seen {
    let crashed = schedule
        .steps()
        .iter()
        .filter_map(|step| match &step.fault {
            Fault::Crash(host) => Some(host.clone()),
            _ => None,
        });
    let run = Arc::new(Run {
        world: world.clone(),
        plan,
        crashed: crashed.collect(),
        nodes: Mutex::default(),
        deployed: Mutex::default(),
        is_quiet: Mutex::default(),
        seen: Mutex::default(),
    });
    world.run(Box::pin(async {
        for host in world.hosts() {
            let run = run.clone();
            host.start(move |host| run.clone().run_process(host));
        }
        if has_damage(schedule) {
            run.until("founded", |_| true).await;
        }
        for host in world.hosts() {
            let at = world.elapsed() + world.random_duration(DEPLOYMENT);
            run.deployed.lock().unwrap().insert(host.name().into(), at);
        }
        let restoring = async {
            loop {
                run.try_restore().await;
            }
        };
        tokio::select! {
            biased;
            () = schedule.carry_out(world) => {}
            () = restoring => {}
        }
        run.check_end().await;
    }));
    *run.seen.lock().unwrap()
}

impl Run {
    async fn run_process(self: Arc<Self>, host: Host) {
        let version = || {
            let deployed = self.deployed.lock().unwrap().get(host.name()).copied();
            match deployed.is_some_and(|at| at <= self.world.elapsed()) {
                true => 2,
                false => (self.world.seed() % 2) as usize,
            }
        };
        loop {
            self.nodes.lock().unwrap().remove(host.name());
            let (network, running) = (network(&self.world, self.plan, &host).await, version());
            let members =
                [GROUP, COPY].map(|it| VERSIONS[running](&network, it, self.plan.founders));
            let node = (network.clone(), members.clone());
            self.nodes.lock().unwrap().insert(host.name().into(), node);
            while version() == running {
                if !*self.is_quiet.lock().unwrap() {
                    self.change(&*members[0]).await;
                }
                self.pause(500).await;
            }
            network.shutdown().await;
        }
    }

    async fn pause(&self, longest_millis: u64) {
        let pause = Duration::from_millis(self.world.random(1..longest_millis));
        self.world.sleep(pause).await;
    }

    async fn change(&self, member: &dyn Member) {
        let delay = Duration::from_millis(self.world.random(0..4000));
        let delay = (self.world.random(0..5) > 0).then_some(delay);
        match member.set(self.world.random(1..LOTS), delay).await {
            Ok(()) => self.seen.lock().unwrap().acknowledged += 1,
            Err(_) => self.seen.lock().unwrap().unknown += 1,
        }
    }

    /// Runs `work` in the current process of a host.
    async fn on<T, F>(&self, host: &Host, work: impl FnOnce(Node) -> F) -> anyhow::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = anyhow::Result<T>> + Send + 'static,
    {
        let node = self.nodes.lock().unwrap().get(host.name()).cloned();
        let work = Box::pin(work(node.filter(|_| host.is_up()).context("down")?));
        host.run(async move { timeout(ATTEMPT, work).await })
            .await??
    }

    /// Returns whether the restore has succeeded. Faults and switches fail many restores.
    async fn try_restore(&self) -> bool {
        self.pause(4000).await;
        let hosts = self.world.hosts();
        let host = &hosts[self.world.random(0..hosts.len() as u64) as usize];
        let restoring = self.on(host, |(network, _)| async move {
            let groups = network.groups();
            let mut export = groups.export(GROUP, None, None).await?.collect().await?;
            export.header.group = COPY.into();
            let mut importing = groups.import(export, None, None, true).await?;
            while importing.next().await?.is_some() {}
            Ok(())
        });
        let is_restored = restoring.await.is_ok();
        self.seen.lock().unwrap().imports += u64::from(is_restored);
        is_restored
    }

    /// Checks that the timers and the leader task work after the faults, and that no timer is left over.
    async fn check_end(&self) {
        let [before, _] = self.until("recovered", |_| true).await;
        self.until("firing and leading", |[book, _]| {
            book.closed > before.closed
                && book.periods > before.periods
                && book.steps > before.steps
        })
        .await;
        let restored = timeout(SETTLING, async { while !self.try_restore().await {} });
        assert!(restored.await.is_ok(), "no restore: {}", self.explain());
        *self.is_quiet.lock().unwrap() = true;
        let have_fired = |books: &[Book; 2]| books.iter().all(|book| book.open.is_empty());
        self.until("all fired", have_fired).await;
    }

    /// Waits until the books of each host satisfy `holds`, and returns those of the last host.
    async fn until(&self, what: &str, holds: impl Fn(&[Book; 2]) -> bool) -> [Book; 2] {
        let deadline = self.world.elapsed() + SETTLING;
        loop {
            match self.look(&holds).await {
                Ok(books) => return books,
                Err(_) if self.world.elapsed() < deadline => self.pause(1000).await,
                Err(why) => panic!("not {what}: {why}\n{}", self.explain()),
            }
            self.accept_panics().await;
        }
    }

    /// Follows the remedy for a panic that waits for the old program of a crashed host. Any other wait must end by itself.
    async fn accept_panics(&self) {
        for host in self.world.hosts() {
            let node = self.nodes.lock().unwrap().get(host.name()).cloned();
            let has_crashed = self.crashed.iter().any(|name| name == host.name());
            let Some((network, _)) = node.filter(|_| has_crashed) else {
                continue;
            };
            let peer = host.peer();
            let cause = format!("{} may have acknowledged it", peer.short());
            let explained = network.explain().to_string();
            for group in [GROUP, COPY] {
                let remedy = format!("group repair --from PEER {group}");
                if explained
                    .lines()
                    .any(|line| line.contains(&cause) && line.contains(&remedy))
                {
                    let repairing = self.on(&host, |(network, _)| async move {
                        Ok(network.groups().repair(group, peer, None).await?.len())
                    });
                    // The caller repeats a failed repair until its deadline.
                    let repaired = repairing.await;
                    println!(
                        "seed {}: repair of `{group}`: {repaired:?}",
                        self.world.seed()
                    );
                }
            }
        }
    }

    async fn look(&self, holds: impl Fn(&[Book; 2]) -> bool) -> anyhow::Result<[Book; 2]> {
        let mut books = <[Book; 2]>::default();
        for host in self.world.hosts() {
            let read = self.on(&host, |(_, [group, copy])| async move {
                Ok([group.book().await?, copy.book().await?])
            });
            books = read.await?;
            self.seen.lock().unwrap().queries += 2;
            for book in &books {
                let is_sound = book.timer_faults.is_empty() && book.lead_faults.is_empty();
                assert!(is_sound, "{books:?}");
                let has_leapt = book
                    .span
                    .is_some_and(|(first, last)| last > first + self.world.elapsed() * 2);
                assert!(
                    !has_leapt || self.plan.script != super::Script::WrongClock,
                    "one clock has moved the time: {books:?}"
                );
            }
            ensure!(holds(&books), "{} has {books:?}", host.name());
        }
        Ok(books)
    }

    fn explain(&self) -> String {
        let nodes = self.nodes.lock().unwrap();
        nodes
            .values()
            .map(|it| it.0.explain().to_string())
            .collect()
    }
}
