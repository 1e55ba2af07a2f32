//! Checks the recorded history of a run.

use std::{collections::BTreeSet, fmt::Write as _, ops::Range};

use anyhow::{Context as _, ensure};
use mosaik::sim::history::{Operation, OperationId, check_exactly_once, check_linearizable};
use mosaik_tests::groups::{Op, Sequential};

use super::{
    bank,
    member::Workload,
    record::{self, RecordedOp, now},
    testbed::Testbed,
};

/// Maximum time without an acknowledgement, in milliseconds. The limit tolerates a busy machine but
/// detects a leader that is never replaced.
const LONGEST: u64 = 20_000;
/// While links are broken, the maximum time without an acknowledgement on a host that can be served, in
/// milliseconds. A connection times out after 4 s, and the lead moves 2 s later.
const LONGEST_ON_HOST: u64 = 12_000;
/// While links are broken, the maximum time without an acknowledgement on any host, in milliseconds.
const LONGEST_WITH_LEADER: u64 = 3_000;

/// The time span of one phase, from before the fault until the group is healthy again.
#[derive(Debug)]
pub(crate) struct Window {
    pub(crate) name: &'static str,
    /// Start time, in nanoseconds.
    pub(crate) begin: u64,
    /// End time, in nanoseconds.
    pub(crate) end: u64,
    /// The isolated hosts, and the start and end of their isolation.
    pub(crate) cut_off: Option<(Vec<usize>, u64, u64)>,
    /// The hosts that must be served while links are broken, and the start and end of that time.
    pub(crate) served: Option<(Vec<usize>, u64, u64)>,
    /// Whether every operation started in this window must succeed.
    pub(crate) flawless: bool,
    /// The maximum time without an acknowledged command, in milliseconds. Queries do not count.
    pub(crate) command_pause: Option<u64>,
}

impl Window {
    /// Creates a window that starts now.
    pub(crate) fn new(name: &'static str) -> Self {
        Self {
            name,
            begin: now(),
            end: u64::MAX,
            cut_off: None,
            served: None,
            flawless: false,
            command_pause: None,
        }
    }

    /// Checks the pauses while links were broken, and returns the longest pause of one host.
    fn check_served(&self, asked: &[RecordedOp]) -> anyhow::Result<Option<u64>> {
        let Some((hosts, since, until)) = &self.served else {
            return Ok(None);
        };
        let all = silence(asked.iter(), *since..*until);
        ensure!(
            all < LONGEST_WITH_LEADER,
            "{}: all paused for {all} ms",
            self.name
        );
        let of = |host: &usize| silence(asked.iter().filter(|it| it.host == *host), *since..*until);
        let longest = hosts.iter().map(of).max();
        ensure!(
            longest < Some(LONGEST_ON_HOST),
            "{}: a host paused for {longest:?} ms",
            self.name
        );
        Ok(longest)
    }

    /// If `command_pause` is set, checks and returns the longest time without an acknowledged command.
    fn check_commands(&self, asked: &[RecordedOp]) -> anyhow::Result<Option<u64>> {
        let Some(limit) = self.command_pause else {
            return Ok(None);
        };
        let commands = asked
            .iter()
            .filter(|it| matches!(it.operation.op(), Op::Change(_)));
        let millis = silence(commands, self.begin..self.end);
        ensure!(
            millis <= limit,
            "{}: commands paused for {millis} ms",
            self.name
        );
        Ok(Some(millis))
    }

    /// Checks that no operation both started and succeeded on a host while it was isolated.
    fn check_cut_off(&self, asked: &[RecordedOp]) -> anyhow::Result<()> {
        let Some((hosts, since, until)) = &self.cut_off else {
            return Ok(());
        };
        let within = since..until;
        let there = asked.iter().filter(|asked| {
            hosts.contains(&asked.host) && within.contains(&&asked.operation.invoked())
        });
        let there: Vec<&RecordedOp> = there.collect();
        ensure!(!there.is_empty(), "{}: nothing was asked", self.name);
        let wrong = there.iter().find(|asked| {
            let completed = asked.operation.completed().is_some_and(|at| at < *until);
            completed && asked.operation.ret().is_some()
        });
        ensure!(
            wrong.is_none(),
            "{}: acknowledged by few: {wrong:?}",
            self.name
        );
        Ok(())
    }

    /// If `flawless` is set, checks that no operation started in this window failed.
    fn check_flawless(&self, asked: &[RecordedOp]) -> anyhow::Result<()> {
        let within = self.begin..self.end;
        let wrong = asked
            .iter()
            .find(|asked| within.contains(&asked.operation.invoked()) && asked.is_failure());
        ensure!(
            !self.flawless || wrong.is_none(),
            "{}: failed: {wrong:?}",
            self.name
        );
        Ok(())
    }
}

/// Returns the longest time without an acknowledgement in a span of nanoseconds, in milliseconds.
fn silence<'a>(asked: impl Iterator<Item = &'a RecordedOp>, span: Range<u64>) -> u64 {
    let answered = asked.filter(|asked| asked.operation.ret().is_some());
    let times = answered.filter_map(|asked| asked.operation.completed());
    let times: BTreeSet<u64> = times.filter(|at| span.contains(at)).collect();
    let (mut longest, mut last) = (0, span.start);
    for at in times.into_iter().chain([span.end]) {
        longest = longest.max(at - last);
        last = at;
    }
    longest / 1_000_000
}

/// Checks all guarantees and prints each phase's longest time without an acknowledgement.
pub(crate) fn check(
    mode: &str,
    testbed: &Testbed,
    windows: &[Window],
    states: &[String],
) -> anyhow::Result<()> {
    let mut asked = Vec::new();
    for (host, record) in testbed.records() {
        asked.extend(record::read(*host, record)?);
    }
    let unknown = asked.iter().filter(|asked| asked.unknown);
    let unknown: Vec<&RecordedOp> = unknown.collect();
    ensure!(
        unknown.is_empty(),
        "nobody knows what became of {unknown:?}"
    );
    let mut text = format!("{mode}:\n");
    writeln!(text, "  {:<42} {:>22}", "", "nothing acknowledged for")?;
    for window in windows {
        let millis = silence(asked.iter(), window.begin..window.end);
        writeln!(text, "  {:<42} {millis:>19} ms", window.name)?;
        if let Some(millis) = window.check_served(&asked)? {
            writeln!(text, "    {:<40} {millis:>19} ms", "on one host")?;
        }
        if let Some(millis) = window.check_commands(&asked)? {
            writeln!(text, "    {:<40} {millis:>19} ms", "commands only")?;
        }
        window.check_cut_off(&asked)?;
        window.check_flawless(&asked)?;
        ensure!(millis < LONGEST, "{}: paused for {millis} ms", window.name);
    }
    let first = states.first().context("no state")?;
    let same = states.iter().all(|state| state == first);
    ensure!(same, "replicas differ");
    let ids = first
        .lines()
        .filter_map(|line| line.strip_prefix("applied "));
    let mut applied = Vec::new();
    for id in ids {
        applied.push(OperationId::from(id.parse::<u64>()?));
    }
    let operations: Vec<Operation<Op, u64>> =
        asked.into_iter().map(|asked| asked.operation).collect();
    let changes = operations.iter().cloned();
    let changes = changes.filter(|operation| matches!(operation.op(), Op::Change(_)));
    let changes: Vec<_> = changes.collect();
    check_exactly_once(&changes, &applied)?;
    check_linearizable(&Sequential, &operations)?;
    let known = changes.iter().filter(|change| change.ret().is_some());
    writeln!(
        text,
        "  {} commands acknowledged, {} applied, {} queries: linearizable, each once",
        known.count(),
        applied.len(),
        operations.len() - changes.len(),
    )?;
    if testbed.workload == Workload::Full {
        let records = testbed.records().iter().map(|(_, path)| path.as_path());
        let summary = bank::verdict(records, testbed.states())?;
        writeln!(text, "  {summary}")?;
    }
    print!("{text}");
    Ok(())
}
