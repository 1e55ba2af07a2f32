//! The directory of a backup while it is written.
//!
//! The backup first creates and locks a marker file. At the end it writes the manifest into the marker, and
//! renames the marker. So a directory with the marker holds only the remains of a killed backup, which the
//! next backup may remove. No other file is ever replaced.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use mosaik_base::rt::fs;

use super::manifest::{MANIFEST, Manifest, PLAIN, SEGMENTS};
use crate::cli::output::note;

const MARKER: &str = "manifest.json.unfinished";

/// A locked directory. Dropping it before [`finish`](Self::finish) removes the partial backup.
pub(super) struct Directory {
    path: PathBuf,
    marker: File,
    is_finished: bool,
}

impl Directory {
    pub(super) fn claim(path: &Path) -> anyhow::Result<Self> {
        Self::lock(path).with_context(|| format!("cannot write a backup to {}", path.display()))
    }

    fn lock(path: &Path) -> anyhow::Result<Self> {
        fs::create_top_dir(path)?;
        check_unused(path)?;
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let marker = options.open(path.join(MARKER))?;
        match marker.try_lock() {
            Err(TryLockError::WouldBlock) => bail!("another backup is writing there"),
            locked => locked?,
        }
        // Another backup may have ended since the first check.
        check_unused(path)?;
        ensure!(
            fs::exists(&path.join(MARKER))?,
            "another backup has just ended there"
        );
        let directory = Self {
            path: path.into(),
            marker,
            is_finished: false,
        };
        directory.remove_exports()?;
        fs::sync_dir(path)?;
        Ok(directory)
    }

    /// Writes the manifest. All exports must be on disk already.
    pub(super) fn finish(mut self, manifest: &Manifest) -> io::Result<()> {
        for saved in manifest.groups.iter().filter(|saved| saved.plain) {
            File::create(self.path.join(saved.file.clone() + PLAIN))?;
            fs::sync_dir(&self.path)?;
        }
        let text = serde_json::to_string_pretty(manifest)? + "\n";
        self.marker.set_len(0)?;
        self.marker.write_all(text.as_bytes())?;
        self.marker.sync_all()?;
        fs::rename(&self.path.join(MARKER), &self.path.join(MANIFEST))?;
        self.is_finished = true;
        fs::sync_dir(&self.path)
    }

    fn remove_exports(&self) -> io::Result<()> {
        let files = fs::list(&self.path)?;
        files
            .iter()
            .filter(|file| is_export(file))
            .try_for_each(|file| {
                match file
                    .extension()
                    .is_some_and(|extension| extension == SEGMENTS)
                {
                    true => std::fs::remove_dir_all(file),
                    false => fs::remove(file),
                }
            })
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        let removed = self.remove_exports();
        if let Err(error) = removed.and_then(|()| fs::remove(&self.path.join(MARKER))) {
            note(format_args!(
                "cannot remove the partial backup in {}: {error}",
                self.path.display()
            ));
        }
    }
}

/// Fails unless the directory is empty, or holds only a partial backup.
fn check_unused(path: &Path) -> anyhow::Result<()> {
    let files = fs::list(path)?;
    let has = |name| files.iter().any(|file| file.ends_with(name));
    ensure!(
        !has(MANIFEST),
        "it already holds a backup; name a new directory"
    );
    let is_partial = has(MARKER);
    // The root of a volume has `lost+found`.
    let is_expected = |file: &PathBuf| {
        file.ends_with("lost+found") || file.ends_with(MARKER) || (is_partial && is_export(file))
    };
    ensure!(
        files.iter().all(is_expected),
        "it is not empty; name a new directory"
    );
    Ok(())
}

/// Whether a file has the name of a backup's export, of a draft or mark of that export, or of its folder of segments.
fn is_export(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let Some((stem, draft)) = name.trim_end_matches(PLAIN).split_once(".export") else {
        return false;
    };
    let digest = stem.rsplit_once('-').map_or("", |(_, digest)| digest);
    digest.len() == 16
        && digest.bytes().all(|digit| digit.is_ascii_hexdigit())
        && (draft.is_empty() || matches!(draft.rsplit('.').next(), Some("new" | SEGMENTS)))
}
