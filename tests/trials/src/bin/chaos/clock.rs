//! The mode `clock`: one wrong clock beside a missing voter must not move the group's time.

use std::{
    process::Command,
    thread::sleep,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, bail, ensure};
use mosaik_tests::DEADLINE;

use super::{member::Workload, run::Run, stamps::millis, testbed::POLL_INTERVAL};

/// The host whose clock stays right.
const RIGHT: usize = 0;
/// The host whose clock is set a day ahead.
const WRONG: usize = 1;
/// The host that is down meanwhile.
const MISSING: usize = 2;
const MEMBERS: [usize; 3] = [RIGHT, WRONG, MISSING];
/// The error of the wrong clock, in milliseconds.
const DAY: i64 = 86_400_000;
/// The maximum error of the group's time, in milliseconds, besides the time of an outage.
const TOLERANCE: i64 = 1_000;
/// The time for which each host leads: longer than the interval at which nodes compare clocks.
const LEAD: Duration = Duration::from_secs(12);

pub(crate) fn run() -> anyhow::Result<()> {
    let library = faketime_library()?;
    let ahead = [
        ("LD_PRELOAD", library.trim()),
        ("FAKETIME", "+1d"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    Run::new(MEMBERS.len(), true, Workload::Stamped)?.check("clock", |run| {
        run.testbed.boot(&run.others(&[]))?;
        run.phase("a clock a day ahead, a voter missing", |run, _| {
            let before = check_time(run, &MEMBERS, RIGHT, 0)?;
            run.testbed.kill(&MEMBERS)?;
            run.testbed.launch(RIGHT, &[])?;
            run.testbed.launch(WRONG, &ahead)?;
            let (_, error) = read_time(run, &[WRONG], "clock")?;
            ensure!(
                (error - DAY).abs() <= TOLERANCE,
                "`faketime` has moved the clock by {error} ms instead of a day"
            );
            run.replaced(&[MISSING])?;
            // While no majority of the clocks agrees, the group's time lacks the outage.
            let outage = millis(SystemTime::now()) - before;
            let mut times = vec![before];
            for leader in [WRONG, RIGHT] {
                times.push(check_time(run, &[RIGHT, WRONG], leader, outage)?);
                sleep(LEAD);
                times.push(check_time(run, &[RIGHT, WRONG], leader, outage)?);
            }
            ensure!(times.is_sorted(), "the group's time decreased: {times:?}");
            run.testbed.boot(&[MISSING])
        })?;
        run.phase("a clock a day ahead, all voters back", |run, _| {
            sleep(LEAD);
            for leader in MEMBERS {
                check_time(run, &MEMBERS, leader, 0)?;
            }
            Ok(())
        })
    })
}

/// Returns the library that `faketime` preloads. `faketime` itself forks, so a member under it
/// would survive a kill.
fn faketime_library() -> anyhow::Result<String> {
    let output = Command::new("faketime")
        .args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"])
        .output()
        .context("cannot run `faketime`: install faketime")?;
    ensure!(output.status.success(), "`faketime` failed: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Checks and returns the group's time under `leader`. The time may lag by `outage` milliseconds.
fn check_time(run: &mut Run, running: &[usize], leader: usize, outage: i64) -> anyhow::Result<i64> {
    let (time, error) = read_time(run, running, &format!("stamp {leader}"))?;
    let figure = format!("under host {leader}, the group's time is off by {error} ms");
    ensure!((-outage - TOLERANCE..=TOLERANCE).contains(&error), figure);
    println!("{figure}");
    Ok(time)
}

/// Asks the hosts in turn until one returns a time. Returns that time, and how far it lies outside
/// the true span of the call.
fn read_time(run: &mut Run, hosts: &[usize], line: &str) -> anyhow::Result<(i64, i64)> {
    let began = Instant::now();
    while began.elapsed() < DEADLINE {
        for host in hosts {
            let asked = millis(SystemTime::now());
            let time: Option<i64> = serde_json::from_str(&run.testbed.ask(*host, line)?)?;
            let answered = millis(SystemTime::now());
            if let Some(time) = time {
                return Ok((time, time - time.max(asked).min(answered)));
            }
        }
        sleep(POLL_INTERVAL);
    }
    bail!("`{line}` returned no time within {DEADLINE:?}")
}
