//! Records the clients' operations in files that survive a killed process.
//!
//! One line is written before a command is sent, and one after it is answered. Each line is a
//! single unbuffered write. Times come from the machine's monotonic clock, in nanoseconds.

use std::{
    collections::BTreeMap,
    fmt::Display,
    fs::{File, OpenOptions},
    io::Write as _,
    path::Path,
    sync::Mutex,
};

use anyhow::{Context as _, bail};
use mosaik::sim::history::{Operation, OperationId};
use mosaik_tests::{groups::Op, machines::Change};

/// Reads the monotonic clock, in nanoseconds.
pub(crate) fn now() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    let nanos = now.tv_sec * 1_000_000_000 + now.tv_nsec;
    u64::try_from(nanos).unwrap_or(0)
}

/// Writes the history of one process's clients.
#[derive(Debug)]
pub(crate) struct Recorder(Mutex<File>);

impl Recorder {
    /// Opens `path` for appending.
    pub(crate) fn new(path: &str) -> anyhow::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path);
        let file = file.with_context(|| format!("cannot open {path}"))?;
        Ok(Self(Mutex::new(file)))
    }

    /// Records that a client is about to start an operation.
    pub(crate) fn invoke(&self, id: u64, client: u64, op: &Op) -> anyhow::Result<()> {
        let what = match op {
            Op::Change(change) => format!("change {} {}", change.key, change.add),
            Op::Get(key) => format!("get {key}"),
        };
        self.write(&format!("invoke {id} {} {client} {what}", now()))
    }

    /// Records that an operation succeeded and returned `value`.
    pub(crate) fn ok(&self, id: u64, value: u64) -> anyhow::Result<()> {
        self.write(&format!("ok {id} {} {value}", now()))
    }

    /// Records that an operation failed without effect, with its error message.
    pub(crate) fn failed(&self, id: u64, message: &impl Display) -> anyhow::Result<()> {
        let message = message.to_string().replace('\n', " | ");
        self.write(&format!("failed {id} {} {message}", now()))
    }

    /// Records that an operation's outcome is unknown.
    pub(crate) fn unknown(&self, id: u64) -> anyhow::Result<()> {
        self.write(&format!("unknown {id} {}", now()))
    }

    fn write(&self, line: &str) -> anyhow::Result<()> {
        let mut file = self.0.lock().ok().context("another client has panicked")?;
        Ok(file.write_all(format!("{line}\n").as_bytes())?)
    }
}

/// An operation from the history of one host.
#[derive(Debug)]
pub(crate) struct RecordedOp {
    pub(crate) host: usize,
    pub(crate) operation: Operation<Op, u64>,
    /// Whether the outcome was recorded as unknown. A killed process records no outcome at all.
    pub(crate) unknown: bool,
    /// The error message, if the operation failed.
    pub(crate) message: String,
}

impl RecordedOp {
    /// Whether the operation returned with a failure or an unknown outcome.
    pub(crate) fn is_failure(&self) -> bool {
        let answered = self.operation.completed().is_some();
        self.unknown || (answered && self.operation.ret().is_none())
    }
}

/// Reads one history file of a host.
pub(crate) fn read(host: usize, path: &Path) -> anyhow::Result<Vec<RecordedOp>> {
    let text = std::fs::read_to_string(path);
    let text = text.with_context(|| format!("cannot read {}", path.display()))?;
    let mut asked: BTreeMap<u64, RecordedOp> = BTreeMap::new();
    // A killed process may have written a partial line.
    let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
    for line in whole.lines() {
        let mut words = line.split(' ');
        let what = words.next().unwrap_or_default();
        let rest: Vec<&str> = words.collect();
        let number = |at: usize| -> anyhow::Result<u64> {
            let word = rest.get(at).with_context(|| format!("short: {line}"))?;
            Ok(word.parse()?)
        };
        let (id, at) = (number(0)?, number(1)?);
        if what == "invoke" {
            let op = match rest.get(3).copied() {
                Some("change") => Op::Change(Change {
                    id,
                    key: number(4)?,
                    add: number(5)?,
                }),
                Some("get") => Op::Get(number(4)?),
                _ => bail!("not understood: {line}"),
            };
            let operation = Operation::new(OperationId::from(id), number(2)?, op, at);
            let begun = RecordedOp {
                host,
                operation,
                unknown: false,
                message: String::new(),
            };
            asked.insert(id, begun);
            continue;
        }
        let Some(mut begun) = asked.remove(&id) else {
            bail!("answered before it was asked: {line}");
        };
        begun.operation = match what {
            "ok" => begun.operation.ok(at, number(2)?),
            "failed" => {
                begun.message = rest[2..].join(" ");
                begun.operation.failed(at)
            }
            "unknown" => begun.operation,
            _ => bail!("not understood: {line}"),
        };
        begun.unknown = what == "unknown";
        asked.insert(id, begun);
    }
    Ok(asked.into_values().collect())
}
