//! The mode `distance`: a group that is founded on one site must follow steps in the round trip.

use std::{thread::sleep, time::Duration};

use anyhow::ensure;

use super::{member::Workload, run::Run, wires::Wires};

const MEMBERS: usize = 5;
/// After a step, the maximum time without an acknowledged command, in milliseconds.
const LONGEST_PAUSE: u64 = 10_000;
/// The time for which each round trip lasts: longer than [`LONGEST_PAUSE`].
const HOLD: Duration = Duration::from_secs(15);
/// The fastest of this number of probes counts as the round trip.
const PROBES: usize = 3;
/// The maximum error of the round trip on a busy machine, in milliseconds.
const TOLERANCE: u32 = 90;

pub(crate) fn run() -> anyhow::Result<()> {
    let run = Run::new(MEMBERS, true, Workload::Light)?;
    let wires = &mut Wires::insert(MEMBERS + 1)?;
    wires.set_round_trip(1)?;
    run.check("distance", |run| {
        run.testbed.boot(&run.others(&[]))?;
        run.phase("leader killed at 1 ms", Run::kill_leader)?;
        run.phase("from 1 ms to 1 s", |run, _| step(run, wires, 1000))?;
        run.phase("leader killed at 1 s", Run::kill_leader)?;
        run.phase("from 1 s to 1 ms", |run, _| step(run, wires, 1))?;
        run.phase("from 1 ms to 200 ms", |run, _| step(run, wires, 200))?;
        run.phase("from 200 ms to 1 s", |run, _| step(run, wires, 1000))
    })
}

/// Changes the round trip between all hosts, and checks that the change has taken effect.
fn step(run: &mut Run, wires: &mut Wires, millis: u32) -> anyhow::Result<()> {
    run.window().command_pause = Some(LONGEST_PAUSE);
    wires.set_round_trip(millis)?;
    sleep(HOLD);
    let mut measured = u32::MAX;
    for _ in 0..PROBES {
        measured = measured.min(run.testbed.ask(0, "probe 1")?.parse()?);
    }
    println!("{}: measured {measured} ms", run.window().name);
    ensure!(
        measured.abs_diff(millis) <= TOLERANCE,
        "the round trip is {measured} ms instead of {millis} ms"
    );
    Ok(())
}
