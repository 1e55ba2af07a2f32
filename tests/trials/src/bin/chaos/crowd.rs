//! The mode `crowd`: enough writers to found several groups must form one group, and keep it.
//!
//! Each process makes calls from its start. A second group would therefore acknowledge commands
//! that the final state lacks.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use super::{member::Workload, record::now, run::Run, testbed::VOTERS};

/// The number of spare learners in a group.
const LEARNERS: usize = 2;
/// With this number of writers, three are outsiders: neither voters nor learners.
const MIN_WRITERS: usize = VOTERS + LEARNERS + 3;
const MAX_WRITERS: usize = 20;
/// Maximum time between the starts of two processes.
const STAGGER: Duration = Duration::from_millis(300);
/// The time for which three writers are alone: longer than the waits before a founding.
const ALONE: Duration = Duration::from_secs(25);

/// The writers from which a phase picks three.
#[derive(Clone, Copy)]
enum Among {
    Outsiders,
    Voters,
    All,
}

/// Three writers, and whether they are a majority of the voters.
struct Trio {
    hosts: Vec<usize>,
    has_quorum: bool,
}

/// Runs the mode with the arguments `[WRITERS [SEED]]`.
pub(crate) fn run(args: &[&str]) -> anyhow::Result<()> {
    ensure!(args.len() <= 2, "usage: chaos crowd [WRITERS [SEED]]");
    let writers = args
        .first()
        .map_or(Some(MAX_WRITERS), |it| it.parse().ok())
        .filter(|writers| (MIN_WRITERS..=MAX_WRITERS).contains(writers))
        .with_context(|| format!("WRITERS must be from {MIN_WRITERS} to {MAX_WRITERS}"))?;
    let seed = match args.get(1) {
        Some(seed) => seed.parse().context("SEED must be a number")?,
        None => rand::rng().random(),
    };
    println!("to repeat the random choices: chaos crowd {writers} {seed}");
    let random = &mut StdRng::seed_from_u64(seed);
    Run::new(writers, true, Workload::Light)?.check("crowd", |run| {
        start(run, run.others(&[]), random)?;
        for (name, among) in [
            ("three outsiders cut off", Among::Outsiders),
            ("any three cut off", Among::All),
            ("three voters cut off", Among::Voters),
        ] {
            run.phase(name, |run, leader| {
                let trio = pick(run, leader, among, random)?;
                cut_off(run, trio)
            })?;
        }
        for (name, among) in [
            ("three outsiders restarted first", Among::Outsiders),
            ("any three restarted first", Among::All),
        ] {
            run.phase(name, |run, leader| {
                let trio = pick(run, leader, among, random)?;
                restart_first(run, &trio)?;
                start(run, run.others(&trio.hosts), random)
            })?;
        }
        Ok(())
    })
}

/// Starts `hosts` in random order, and waits until they are served.
fn start(run: &mut Run, mut hosts: Vec<usize>, random: &mut StdRng) -> anyhow::Result<()> {
    let began = Instant::now();
    hosts.shuffle(random);
    for host in &hosts {
        run.testbed.launch(*host, &[])?;
        sleep(STAGGER.mul_f64(random.random()));
    }
    run.testbed.progress(&hosts)?;
    println!("started {hosts:?}: served after {:.1?}", began.elapsed());
    Ok(())
}

/// Waits until all roles are filled, and picks three writers.
fn pick(run: &mut Run, leader: usize, among: Among, random: &mut StdRng) -> anyhow::Result<Trio> {
    let roles = run.testbed.roles(leader, |roles| {
        roles.voters.len() == VOTERS && roles.learners.len() == LEARNERS
    })?;
    let mut hosts: Vec<usize> = (0..run.testbed.members).collect();
    hosts.shuffle(random);
    hosts.retain(|host| match among {
        Among::Outsiders => !roles.voters.contains(host) && !roles.learners.contains(host),
        Among::Voters => roles.voters.contains(host),
        Among::All => true,
    });
    hosts.truncate(3);
    println!(
        "{}: {hosts:?}, with voters {:?} and learners {:?}",
        run.window().name,
        roles.voters,
        roles.learners
    );
    let votes = hosts.iter().filter(|host| roles.voters.contains(host));
    let has_quorum = votes.count() > VOTERS / 2;
    Ok(Trio { hosts, has_quorum })
}

/// Separates the trio from the other hosts. Only the side with the quorum may serve, and must.
fn cut_off(run: &mut Run, trio: Trio) -> anyhow::Result<()> {
    let minority = if trio.has_quorum {
        run.others(&trio.hosts)
    } else {
        trio.hosts
    };
    let majority = run.others(&minority);
    run.testbed.mute(&minority, &majority, true)?;
    run.testbed.mute(&majority, &minority, true)?;
    let cut = now();
    sleep(ALONE);
    run.replaced(&minority)?;
    run.window().cut_off = Some((minority.clone(), cut, now()));
    run.testbed.mute(&minority, &majority, false)?;
    run.testbed.mute(&majority, &minority, false)
}

/// Kills all processes, and lets the trio run alone. The trio must serve only if it has the quorum.
fn restart_first(run: &mut Run, trio: &Trio) -> anyhow::Result<()> {
    run.testbed.kill(&run.others(&[]))?;
    let killed = now();
    for host in &trio.hosts {
        run.testbed.launch(*host, &[])?;
    }
    sleep(ALONE);
    if trio.has_quorum {
        return run.testbed.progress(&trio.hosts);
    }
    run.window().cut_off = Some((trio.hosts.clone(), killed, now()));
    // The pause counts from the moment at which the other hosts start to return.
    run.window().begin = now();
    Ok(())
}
