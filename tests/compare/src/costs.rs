//! The processor time of mosaik: for a command to a keyed group, and for an idle group.

use std::time::Instant;

use tokio::time::sleep;

use crate::{
    case::Case,
    cluster::Cluster,
    cpu::CpuTime,
    peers::System,
    plan::Plan,
    seat::{CLIENT, Hosted, MEMBERS},
    table::Table,
};

/// The callers of a keyed group, and the largest number of its keys.
const CALLERS: u32 = 100;
/// A keyed group is warmed up for this multiple of a load's duration, and then measured for as long.
const KEYED_SPANS: u32 = 2;
/// Quiesced members settle for this multiple of a load's duration, and are then measured for as long.
const IDLE_SPANS: u32 = 10;

/// Measures each selected row once, with clusters of its own.
pub(crate) async fn run(plan: &Plan, table: &mut Table) -> anyhow::Result<()> {
    for (keys, cost, rate) in [
        (1, Case::OneKeyCost, Case::OneKeyRate),
        (CALLERS, Case::ManyKeysCost, Case::ManyKeysRate),
    ] {
        if plan.has_any(&[cost, rate]) {
            let commands = keyed_commands(plan, keys).await?;
            table.note(System::Mosaik, cost, commands.seconds_each);
            table.note(System::Mosaik, rate, commands.rate);
        }
    }
    if plan.has_any(&[Case::IdleGroup, Case::IdleNodes, Case::IdleRatio]) {
        idle(plan, table).await?;
    }
    Ok(())
}

struct Commands {
    /// The processor time of the members and the client, divided by the number of commands.
    seconds_each: f64,
    rate: f64,
}

/// Each caller stays with one of the `keys`, and sends one command after another.
async fn keyed_commands(plan: &Plan, keys: u32) -> anyhow::Result<Commands> {
    let span = plan.span() * KEYED_SPANS;
    let mut cluster = Cluster::start(System::Mosaik, Hosted::Keys(keys)).await?;
    cluster.start_client().await?;
    cluster.write(CLIENT, CALLERS as usize, span).await?;

    let processes = cluster.processes();
    let before = CpuTime::read(&processes)?;
    let load = cluster.write(CLIENT, CALLERS as usize, span).await?;
    let used = CpuTime::read(&processes)?.since(&before);
    cluster.check_through(CLIENT).await?;
    Ok(Commands {
        seconds_each: used.as_secs_f64() / load.done as f64,
        rate: load.rate,
    })
}

/// The two clusters run side by side, so that the machine's noise hits both alike.
///
/// Each has a fourth node as its client, whose own processor time is not counted.
async fn idle(plan: &Plan, table: &mut Table) -> anyhow::Result<()> {
    let span = plan.span() * IDLE_SPANS;
    let mut without_group = Cluster::start(System::Mosaik, Hosted::Nothing).await?;
    without_group.start_client().await?;
    let mut with_group = Cluster::start(System::Mosaik, Hosted::OneGroup).await?;
    with_group.start_client().await?;
    with_group.write(CLIENT, 1, plan.span() / 10).await?;
    with_group.quiesce().await?;
    sleep(span).await;

    let cores = async |cluster: &Cluster| {
        let processes = cluster.processes();
        let members = &processes[..MEMBERS];
        let before = CpuTime::read(members)?;
        let started = Instant::now();
        sleep(span).await;
        let used = CpuTime::read(members)?.since(&before);
        anyhow::Ok(used.div_duration_f64(started.elapsed()))
    };
    let (group, nodes) = tokio::try_join!(cores(&with_group), cores(&without_group))?;
    with_group.check().await?;
    table.note(System::Mosaik, Case::IdleGroup, group);
    table.note(System::Mosaik, Case::IdleNodes, nodes);
    table.note(System::Mosaik, Case::IdleRatio, group / nodes);
    Ok(())
}
