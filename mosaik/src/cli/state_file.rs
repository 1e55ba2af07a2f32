//! The file in which `mosaik sub --state` keeps its position, as JSON.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use mosaik_base::rt::{self, Instant, fs};
use mosaik_streams::Position;

use super::output::note;

/// The minimum time between two writes.
const INTERVAL: Duration = Duration::from_secs(1);

/// Saves the position of the printed messages once a second, and when it is dropped.
pub(super) struct StateFile {
    path: PathBuf,
    position: Position,
    is_saved: bool,
    written: Instant,
}

impl StateFile {
    /// A missing or empty file is the start.
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let context = || format!("cannot read a position from {}", path.display());
        let text = match std::fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.with_context(context)?,
        };
        let position = match text.trim_start_matches('\u{feff}').trim() {
            "" => Position::default(),
            json => serde_json::from_str(json).with_context(context)?,
        };
        let mut file = Self {
            path: std::path::absolute(path)?,
            position,
            is_saved: false,
            written: rt::now(),
        };
        // Fail before anything is printed if the file cannot be written.
        file.save()?;
        Ok(file)
    }

    pub(super) fn position(&self) -> &Position {
        &self.position
    }

    pub(super) fn set(&mut self, position: Position) {
        self.is_saved &= self.position == position;
        self.position = position;
    }

    pub(super) fn due(&self) -> Instant {
        self.written + INTERVAL
    }

    pub(super) fn save(&mut self) -> anyhow::Result<()> {
        self.written = rt::now();
        if std::mem::replace(&mut self.is_saved, true) {
            return Ok(());
        }
        let dir = self.path.parent().unwrap_or(&self.path);
        fs::store(dir, &self.path, &serde_json::to_vec(&self.position)?)
            .with_context(|| format!("cannot write {}", self.path.display()))
    }
}

impl Drop for StateFile {
    fn drop(&mut self) {
        if let Err(error) = self.save() {
            note(format_args!("error: {error:#}"));
        }
    }
}
