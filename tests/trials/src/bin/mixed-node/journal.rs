//! Appends this process's events to the file that all nodes share.

use std::{fs::File, io::Write as _, path::Path};

use anyhow::Result;

use crate::messages::{Entry, Event, JOURNAL};

pub(crate) struct Journal {
    file: File,
    /// The number of this process.
    pub(crate) process: u32,
}

impl Journal {
    pub(crate) fn open(folder: &Path, process: u32) -> Result<Self> {
        let file = File::options().append(true).open(folder.join(JOURNAL))?;
        Ok(Self { file, process })
    }

    pub(crate) fn note(&self, event: Event) {
        let entry = Entry {
            process: self.process,
            event,
        };
        // A single write keeps the lines of the processes apart.
        let line = serde_json::to_string(&entry).expect("plain data") + "\n";
        let written = (&self.file).write_all(line.as_bytes());
        written.expect("a writable journal");
    }
}
