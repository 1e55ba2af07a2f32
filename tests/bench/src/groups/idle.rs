//! Measures the processor time and memory of idle groups.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use mosaik::{Group, Network, groups::Durability};
use mosaik_tests::{Child, groups::rests, machines::Counter, unique};

use super::{SUBJECT, child::IDLE};
use crate::{
    child::{self, line},
    nodes::online,
    plan::Plan,
    process,
    table::{Figure, Row, Target},
};

/// Target processor time of a process with 1,000 groups, in cores.
const CORES: f64 = 0.25;
/// Target memory of the average group, in bytes.
const AVERAGE_SIZE: f64 = 256.0 * 1024.0;
/// Target memory of one more group, in bytes.
const SIZE: f64 = 200.0 * 1024.0;
/// How long processor time is measured.
const SPAN: Duration = Duration::from_secs(10);
const QUICK_SPAN: Duration = Duration::from_secs(2);
/// How long the groups may take to quiesce.
const QUIESCE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of groups between two progress lines of a child.
const PROGRESS: usize = 10;
/// The input line that makes a child measure its processor time.
const MEASURE: &str = "measure ";

/// One set of processes.
struct Case {
    name: &'static str,
    groups: u32,
    processes: usize,
}

const CASES: [Case; 2] = [
    Case {
        name: "1,000 idle groups, one node",
        groups: 1000,
        processes: 1,
    },
    Case {
        name: "100 idle groups, each of three processes",
        groups: 100,
        processes: 3,
    },
];

pub(super) async fn run(plan: &Plan) -> anyhow::Result<()> {
    for case in &CASES {
        let cost = measure(plan, case)?;
        let cores = CORES * f64::from(case.groups) / 1000.0;
        Row {
            case: case.name,
            reference: None,
            ours: Figure::Cores(cost.cores),
            target: Some(Target::AtMost(Figure::Cores(cores))),
        }
        .print();
        Row {
            case: "  memory of one of them",
            reference: None,
            ours: Figure::Size(cost.average_bytes),
            target: Some(Target::AtMost(Figure::Size(AVERAGE_SIZE))),
        }
        .print();
        Row {
            case: "  memory of one more",
            reference: None,
            ours: Figure::Size(cost.bytes),
            target: Some(Target::AtMost(Figure::Size(SIZE))),
        }
        .print();
    }
    Ok(())
}

/// The highest cost of idle groups in any process.
#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    cores: f64,
    /// The memory of each group after the first.
    bytes: f64,
    /// The memory of each group, with its part of what all groups share.
    average_bytes: f64,
}

/// Starts processes that join the same groups, and collects their costs.
fn measure(plan: &Plan, case: &Case) -> anyhow::Result<Cost> {
    let (name, count) = (unique("bench"), case.groups.to_string());
    let founders = case.processes.to_string();
    let mut args = vec![IDLE, &name, &count, &founders];
    let first = child::start(SUBJECT, &args);
    let ticket = first.expect("ticket ");
    args.push(ticket.trim_start_matches("ticket "));
    let others = (1..case.processes).map(|_| child::start(SUBJECT, &args));
    let mut children: Vec<Child> = std::iter::once(first).chain(others).collect();
    let mut cost = Cost::default();
    for child in &children {
        let line = child.expect("average ");
        let average = line.trim_start_matches("average ").parse()?;
        cost.average_bytes = cost.average_bytes.max(average);
        let line = child.expect("online ");
        cost.bytes = cost.bytes.max(line.trim_start_matches("online ").parse()?);
    }
    let span = if plan.is_quick() { QUICK_SPAN } else { SPAN };
    for child in &mut children {
        child.tell(&format!("{MEASURE}{}", span.as_millis()));
    }
    for child in &children {
        let line = child.expect("cores ");
        cost.cores = cost.cores.max(line.trim_start_matches("cores ").parse()?);
    }
    Ok(cost)
}

/// Waits until all groups are quiesced.
async fn quiesced(groups: &[Group<Counter>]) {
    for group in groups {
        while !rests(group) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Joins `count` groups and measures on request, until standard input closes.
pub(super) async fn run_member(
    network: &Network,
    count: u32,
    founders: usize,
) -> anyhow::Result<()> {
    let join = |n| {
        let builder = network.groups().builder(format!("idle {n}"));
        builder
            .founders(founders)
            .durable(Durability::Volatile)
            .join()
    };
    let at_start = process::memory()?;
    // The first group also pays for what all groups share, such as connections and pages of code.
    let first: Group<Counter> = join(0);
    online(&first).await?;
    let before = process::memory()?;
    let groups: Vec<_> = [first].into_iter().chain((1..count).map(join)).collect();
    for (n, group) in groups.iter().enumerate() {
        online(group).await?;
        if n % PROGRESS == 0 {
            println!("{n} of {count} are there");
        }
    }
    let after = process::memory()?;
    let each = |since, groups| after.saturating_sub(since) as f64 / f64::from(groups);
    println!("average {}", each(at_start, count));
    println!("online {}", each(before, count - 1));
    while let Some(line) = line().await? {
        let millis = line.strip_prefix(MEASURE).context("not told to measure")?;
        // Groups quiesce after they have been idle for a while.
        tokio::time::timeout(QUIESCE_TIMEOUT, quiesced(&groups)).await?;
        let (started, before) = (Instant::now(), process::cpu()?);
        tokio::time::sleep(Duration::from_millis(millis.parse()?)).await;
        let used = process::cpu()?.saturating_sub(before);
        println!("cores {}", used.div_duration_f64(started.elapsed()));
    }
    Ok(())
}
