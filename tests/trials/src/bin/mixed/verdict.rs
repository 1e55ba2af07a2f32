//! The rules that the history of a trial must meet.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail, ensure};

use crate::{
    ALL_NODES, HOPS, WRITES_PER_HOP,
    history::{History, Process},
    messages::{Feature, WriteId},
};

/// The features whose content the nodes report at the end of the load.
const REPLICATED: [Feature; 5] = [
    Feature::Group,
    Feature::Store,
    Feature::Queue,
    Feature::Outbox,
    Feature::Key,
];

/// Checks that each acknowledged write has taken effect exactly once. The error lists each feature that breaks a rule.
pub(crate) fn judge(history: &History, may_repeat_jobs: bool) -> Result<()> {
    judge_calls(history)?;
    judge_deliveries(history)?;

    let mut results = Vec::new();
    for feature in REPLICATED {
        results.push((feature, judge_replicas(history, feature)));
    }
    results.push((Feature::Stream, judge_stream_order(history)));
    results.push((Feature::Service, judge_handlers(history)));
    results.push((Feature::Queue, judge_jobs(history, may_repeat_jobs)));

    let mut faults = Vec::new();
    for (feature, result) in results {
        if let Err(fault) = result {
            faults.push(format!("{feature:?}: {fault:#}"));
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n"));

    let writes: usize = history.acknowledged.values().map(BTreeSet::len).sum();
    println!("no call has failed, and none of {writes} acknowledged writes is lost or doubled");
    Ok(())
}

/// Prints the traffic between the builds, and checks that each hop has carried writes in both directions.
pub(crate) fn judge_traffic(history: &History, old: &str, new: &str) -> Result<()> {
    println!("{:<10} {old} to {new}  {new} to {old}", "hop");
    for hop in HOPS {
        let name = format!("{hop:?}");
        let forward = history.traffic(hop, old, new);
        let backward = history.traffic(hop, new, old);
        println!("{name:<10} {forward:>14}  {backward:>14}");
        ensure!(
            forward.min(backward) >= WRITES_PER_HOP,
            "too few writes have taken the hop {name} between the builds"
        );
    }
    Ok(())
}

/// Checks that no call has failed.
pub(crate) fn judge_calls(history: &History) -> Result<()> {
    if let Some(first) = history.failures.first() {
        let count = history.failures.len();
        bail!("{count} calls have failed, first: {first}");
    }
    Ok(())
}

/// Checks that each job has run, and that each consumer has read its producers to their last message.
pub(crate) fn judge_deliveries(history: &History) -> Result<()> {
    let jobs = received_by_all(history, Feature::Queue);
    ensure_none_lost(acknowledged(history, Feature::Queue)?, &jobs).context("the queue's jobs")?;

    let last_sent = last_sequences(acknowledged(history, Feature::Stream)?);
    for (number, process) in &history.processes {
        let received = process.received.get(&Feature::Stream);
        let received = received.with_context(|| format!("process {number} has read no stream"))?;
        for (producer, last) in last_sequences(received) {
            // A consumer that stops first misses the rest of the stream.
            if process.outlived.contains(&producer) {
                ensure!(
                    last_sent.get(&producer) == Some(&last),
                    "process {number} has read the stream of process {producer} only up to message {last}"
                );
            }
        }
    }
    Ok(())
}

/// Checks that a process's replica of the topic has stopped, with a reason that contains `expected`.
pub(crate) fn judge_stop(process: &Process, expected: &str) -> Result<()> {
    let reason = process.stop_reason.as_deref();
    let reason = reason.context("the replica has not stopped")?;
    ensure!(
        reason.contains(expected),
        "the replica has stopped with `{reason}`, not with `{expected}`"
    );
    Ok(())
}

/// Checks messages that were read or saved under load. Each write that was acknowledged beforehand must be among them, and
/// later writes may be. None may appear twice, or out of its writer's order.
pub(crate) fn judge_excerpt(acknowledged: &BTreeSet<WriteId>, messages: &[WriteId]) -> Result<()> {
    ensure_none_lost(acknowledged, messages)?;
    ensure_consecutive(messages)
}

/// Checks that all nodes hold the same list, with each acknowledged write once, and in the order of its writer.
fn judge_replicas(history: &History, feature: Feature) -> Result<()> {
    let processes = history.processes.values();
    let reports: Vec<&Vec<WriteId>> = processes
        .filter_map(|process| process.holds.get(&feature))
        .collect();
    ensure!(
        reports.len() == ALL_NODES.len(),
        "only {} nodes have reported",
        reports.len()
    );
    for writes in &reports {
        ensure_exactly_once(acknowledged(history, feature)?, writes)?;
        ensure_consecutive(writes)?;
        ensure!(*writes == reports[0], "two nodes hold different orders");
    }
    Ok(())
}

/// Checks that no consumer has seen a gap or a repetition. A consumer may begin in the middle of a producer's stream.
fn judge_stream_order(history: &History) -> Result<()> {
    for (number, process) in &history.processes {
        let received = &process.received[&Feature::Stream];
        ensure_consecutive(received).with_context(|| format!("in process {number}"))?;
    }
    Ok(())
}

fn judge_handlers(history: &History) -> Result<()> {
    let handled = received_by_all(history, Feature::Service);
    ensure_exactly_once(acknowledged(history, Feature::Service)?, &handled)
}

fn judge_jobs(history: &History, may_repeat_jobs: bool) -> Result<()> {
    let sent = acknowledged(history, Feature::Queue)?;
    let mut jobs = received_by_all(history, Feature::Queue);
    if may_repeat_jobs {
        let runs = jobs.len();
        jobs.sort_unstable();
        jobs.dedup();
        let repeats = runs - jobs.len();
        println!("{repeats} runs of jobs were repetitions, which the old version allows");
    }
    ensure_exactly_once(sent, &jobs).context("the workers")
}

fn ensure_exactly_once(acknowledged: &BTreeSet<WriteId>, writes: &[WriteId]) -> Result<()> {
    ensure_none_lost(acknowledged, writes)?;
    let mut seen = BTreeSet::new();
    for id in writes {
        ensure!(seen.insert(id), "{id:?} is doubled");
        // No call has failed, so there is no write with an unknown outcome.
        ensure!(acknowledged.contains(id), "{id:?} was never acknowledged");
    }
    Ok(())
}

fn ensure_none_lost(acknowledged: &BTreeSet<WriteId>, writes: &[WriteId]) -> Result<()> {
    let present: BTreeSet<WriteId> = writes.iter().copied().collect();
    let lost: Vec<&WriteId> = acknowledged.difference(&present).collect();
    if let Some(first) = lost.first() {
        let count = lost.len();
        bail!("{count} acknowledged writes are lost, first {first:?}");
    }
    Ok(())
}

/// Checks that the writes of each process follow each other without a gap.
fn ensure_consecutive(writes: &[WriteId]) -> Result<()> {
    let mut latest = BTreeMap::new();
    for id in writes {
        if let Some(previous) = latest.insert(id.process, id.sequence) {
            ensure!(id.sequence == previous + 1, "{id:?} follows {previous}");
        }
    }
    Ok(())
}

fn acknowledged(history: &History, feature: Feature) -> Result<&BTreeSet<WriteId>> {
    let writes = history.acknowledged.get(&feature);
    writes.with_context(|| format!("{feature:?} has acknowledged no write"))
}

fn received_by_all(history: &History, feature: Feature) -> Vec<WriteId> {
    let processes = history.processes.values();
    let lists = processes.filter_map(|process| process.received.get(&feature));
    lists.flatten().copied().collect()
}

/// The sequence number of the last write of each process.
fn last_sequences<'a>(writes: impl IntoIterator<Item = &'a WriteId>) -> BTreeMap<u32, u64> {
    let mut last = BTreeMap::new();
    for id in writes {
        last.insert(id.process, id.sequence);
    }
    last
}
