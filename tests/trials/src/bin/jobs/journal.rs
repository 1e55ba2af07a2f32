//! One file in which all workers note their tries, and the rules for that file.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result, bail};
use mosaik::streams::Job;
use serde::{Deserialize, Serialize};

pub(crate) struct Journal {
    path: PathBuf,
    file: File,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    Postponed,
    Started,
    Finished,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Entry {
    stage: Stage,
    offset: u64,
    failures: u32,
    key: u64,
    delay: Option<Duration>,
    at: SystemTime,
}

impl Journal {
    pub(crate) fn open(folder: &Path) -> Result<Self> {
        let path = folder.join("journal");
        let file = File::options().create(true).append(true).open(&path)?;
        Ok(Self { path, file })
    }

    pub(crate) fn note<T>(
        &self,
        stage: Stage,
        job: &Job<T>,
        key: u64,
        delay: Option<Duration>,
    ) -> Result<()> {
        let entry = Entry {
            stage,
            offset: Job::offset(job).context("a job has no offset")?,
            failures: job.failures(),
            key,
            delay,
            at: SystemTime::now(),
        };
        // A single write keeps the lines of the processes apart.
        let line = serde_json::to_string(&entry)? + "\n";
        Ok((&self.file).write_all(line.as_bytes())?)
    }

    /// The offsets of the jobs that have reached a stage.
    pub(crate) fn reached(&self, stage: Stage) -> BTreeSet<u64> {
        let entries = self.entries().into_iter();
        entries
            .filter(|entry| entry.stage == stage)
            .map(|entry| entry.offset)
            .collect()
    }

    pub(crate) fn check(&self) -> Result<()> {
        let mut latest = BTreeMap::new();
        for entry in self.entries() {
            if let Some(earlier) = latest.insert(entry.key, entry)
                && let Some(fault) = entry.fault_after(&earlier)
            {
                bail!("{fault}:\n{earlier:?}\n{entry:?}");
            }
        }
        Ok(())
    }

    fn entries(&self) -> Vec<Entry> {
        let text = fs::read_to_string(&self.path).expect("a readable journal");
        // A worker may be writing the last line.
        let lines = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        lines
            .map(|line| serde_json::from_str(line).expect("an entry"))
            .collect()
    }
}

impl Entry {
    /// Judges this entry by the previous entry of its key.
    fn fault_after(&self, earlier: &Self) -> Option<&'static str> {
        if self.offset != earlier.offset {
            if self.offset < earlier.offset || earlier.stage != Stage::Finished {
                return Some("a key is out of order");
            }
            return (self.failures > 0).then_some("a job has lost a try before its start");
        }
        match (earlier.stage, self.stage) {
            (Stage::Started, Stage::Finished) => None,
            (Stage::Postponed, Stage::Started) => {
                let due = earlier.at + self.delay.unwrap_or_default();
                (self.at < due).then_some("a delay is shortened")
            }
            _ => Some("a job is repeated"),
        }
    }
}
