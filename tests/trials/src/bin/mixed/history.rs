//! Reads the nodes' journal while it grows, and sorts its entries for the verdict.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{BufRead as _, BufReader},
    path::Path,
};

use anyhow::{Context as _, Result};

use crate::messages::{Entry, Event, Feature, Hop, JOURNAL, WriteId};

/// All that the nodes have noted, up to the last call of [`update`](Self::update).
pub(crate) struct History {
    journal: BufReader<File>,
    /// The beginning of a line that a node is still writing.
    partial_line: Vec<u8>,
    /// The latest process of each peer id.
    latest_process: BTreeMap<String, u32>,
    /// The number of writes for each hop, version of its first node, and version of its second node.
    traffic: BTreeMap<(Hop, String, String), usize>,
    pub(crate) processes: BTreeMap<u32, Process>,
    pub(crate) acknowledged: BTreeMap<Feature, BTreeSet<WriteId>>,
    pub(crate) failures: Vec<String>,
}

/// One run of a node, from its start to its exit.
#[derive(Default)]
pub(crate) struct Process {
    pub(crate) version: String,
    /// The writes that its consumer, its handler and its worker have got, in their order.
    pub(crate) received: BTreeMap<Feature, Vec<WriteId>>,
    /// The number of its writes to the queue that are acknowledged.
    pub(crate) sent_jobs: usize,
    /// Its report, which only the processes at the end of the load give.
    pub(crate) holds: BTreeMap<Feature, Vec<WriteId>>,
    /// The result of its latest read of the whole topic.
    pub(crate) topic_read: Option<Vec<WriteId>>,
    /// Why its replica of the topic has stopped, if the driver has expected a stop.
    pub(crate) stop_reason: Option<String>,
    /// The processes that have flushed their stream before this process began to stop.
    pub(crate) outlived: BTreeSet<u32>,
    is_stopping: bool,
}

impl History {
    /// Creates an empty journal in `folder`.
    pub(crate) fn create(folder: &Path) -> Result<Self> {
        Ok(Self {
            journal: BufReader::new(File::create_new(folder.join(JOURNAL))?),
            partial_line: Vec::new(),
            latest_process: BTreeMap::new(),
            traffic: BTreeMap::new(),
            processes: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            failures: Vec::new(),
        })
    }

    /// Reads the entries that are new in the journal.
    pub(crate) fn update(&mut self) -> Result<()> {
        loop {
            self.journal.read_until(b'\n', &mut self.partial_line)?;
            if !self.partial_line.ends_with(b"\n") {
                return Ok(());
            }
            let entry = serde_json::from_slice(&self.partial_line)?;
            self.partial_line.clear();
            self.add(entry)?;
        }
    }

    /// The number of writes that have taken a hop from a node of the version `from` to a node of the version `to`.
    pub(crate) fn traffic(&self, hop: Hop, from: &str, to: &str) -> usize {
        let key = (hop, from.to_owned(), to.to_owned());
        self.traffic.get(&key).copied().unwrap_or(0)
    }

    fn add(&mut self, entry: Entry) -> Result<()> {
        let process = self.processes.entry(entry.process).or_default();
        match entry.event {
            Event::Started { peer, version } => {
                process.version = version;
                self.latest_process.insert(peer, entry.process);
            }
            Event::ReplicaStopped(reason) => process.stop_reason = Some(reason),
            Event::Acknowledged(feature, id) => {
                if feature == Feature::Queue {
                    process.sent_jobs += 1;
                }
                self.acknowledged.entry(feature).or_default().insert(id);
            }
            Event::Received(feature, id) => process.received.entry(feature).or_default().push(id),
            Event::Travelled { hop, from, to } => {
                let key = (hop, self.version_of(&from)?, self.version_of(&to)?);
                *self.traffic.entry(key).or_default() += 1;
            }
            Event::Failed(feature, error) => {
                let number = entry.process;
                let version = &process.version;
                let failure = format!("{feature:?}, in process {number} of {version}: {error}");
                self.failures.push(failure);
            }
            Event::LoadEnded => {
                for other in self.processes.values_mut() {
                    if !other.is_stopping {
                        other.outlived.insert(entry.process);
                    }
                }
            }
            Event::Stopping => process.is_stopping = true,
            Event::Holds(feature, writes) => {
                process.holds.insert(feature, writes);
            }
            Event::TopicRead(messages) => process.topic_read = Some(messages),
        }
        Ok(())
    }

    /// The version that a node runs at the present place in the journal. A node keeps its peer id when it restarts.
    fn version_of(&self, peer: &str) -> Result<String> {
        let process = self.latest_process.get(peer);
        let process = process.with_context(|| format!("no node has the id {peer}"))?;
        Ok(self.processes[process].version.clone())
    }
}
