//! Saves a member's state as an export file, before the member replaces that state.
//!
//! The state may be the last copy of some commands. The files are in `exports`, beside the log, and
//! only an operator removes them. The exception is a file whose name has the mark of a placer's deletion.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use mosaik_base::{
    id::GroupId,
    rt::{
        self,
        fs::{self, Dir, File},
    },
};

use super::parts::{DriverExit, DriverParts};
use crate::{
    machine::image::{Image, ImageReader},
    proto::{fencing, founding::charter::CharterId},
    snapshot::export_file::ExportHeader,
    storage::{aside, kept},
};

/// The directory of the files, below the directory of the log.
const EXPORTS: &str = "exports";
/// Maximum number of characters of the group's name in a file name.
const MAX_NAME: usize = 64;

impl DriverParts {
    /// Keeps a copy of a log whose state cannot be exported. The caller must then erase the log.
    pub(super) async fn keep_log(&self) -> Result<(), DriverExit> {
        let Some(dir) = self.dir.as_deref().and_then(Path::parent) else {
            return Ok(());
        };
        let kept = Box::pin(kept::keep(
            &self.storage,
            dir,
            self.shared.id(),
            &self.tasks,
        ))
        .await;
        kept.map_err(|error| DriverExit::Storage(format!("the log cannot be copied: {error}")))
    }

    /// Writes `image` to a new export file, and returns the path once the file is durable. Returns
    /// `None` if the group keeps nothing on disk.
    ///
    /// The image must be in the schema that the group writes at the time of this call.
    ///
    /// # Errors
    /// Fails if the state cannot be encoded, or on a disk error. No partial file remains.
    pub(super) fn save_state(
        &self,
        charter_id: CharterId,
        image: Image,
    ) -> impl Future<Output = io::Result<Option<PathBuf>>> + Send + use<> {
        self.save_state_for(charter_id, image, None)
    }

    /// Like `save_state`. With a `remover`, the file is among the [`expiring_states`] of that placer.
    pub(super) fn save_state_for(
        &self,
        charter_id: CharterId,
        image: Image,
        remover: Option<GroupId>,
    ) -> impl Future<Output = io::Result<Option<PathBuf>>> + Send + use<> {
        // The directory of the snapshots is beside the log.
        let dir = self.dir.as_ref().map(|dir| dir.with_file_name(EXPORTS));
        let mut header = ExportHeader {
            group: self.shared.name().into(),
            charter: *charter_id.as_bytes(),
            version: image.last().index,
            layout: self.shared.program().schemas().get().written.fingerprint(),
            length: 0,
            floor: fencing::unimplied(charter_id, image.floor),
            non_exhaustive: (),
        };
        async move {
            let Some(dir) = dir else {
                return Ok(None);
            };
            let creating = dir.clone();
            let create = move || fs::create_dir_all(&creating).and_then(|()| Dir::open(&creating));
            let parts = image.read().await?;
            let folder = rt::retry_blocking(create).await?;
            header.length = parts.len();
            let path = dir.join(file_name(&header, remover));
            let partial = path.with_added_extension("new");
            let written = write(&partial, &header, parts).await;
            rt::blocking(move || {
                if let Err(error) = written.and_then(|()| fs::rename(&partial, &path)) {
                    // The file may not exist, and the first error is the cause.
                    drop(fs::remove(&partial));
                    return Err(error);
                }
                folder.sync().map(|()| Some(path))
            })
            .await
        }
    }
}

/// The random part keeps a file from replacing an earlier file of the same version.
fn file_name(header: &ExportHeader, remover: Option<GroupId>) -> String {
    let name = safe_name(&header.group);
    let stem = format!("{name}.{}.{:016x}", header.version, rt::random_u64());
    match remover {
        Some(placer) => format!("{stem}{}{}.export", mark(placer), rt::unix_millis()),
        None => format!("{stem}.export"),
    }
}

/// Precedes the time in the name of a file that may expire. No safe name has a dot, so no other file has this mark.
fn mark(placer: GroupId) -> String {
    format!(".deleted-{}-", placer.short())
}

/// An export that a placer's host may remove.
#[derive(Debug)]
pub struct ExpiringState {
    pub path: PathBuf,
    /// In milliseconds since 1970.
    pub written: u64,
    pub bytes: u64,
}

/// The files below the log directory `dir` that the deletions of a placer have left.
pub fn expiring_states(dir: &Path, placer: GroupId) -> io::Result<Vec<ExpiringState>> {
    let mark = mark(placer);
    let written = |path: &Path| {
        let stem = path.file_name()?.to_str()?.strip_suffix(".export")?;
        stem.rsplit_once(&mark)?.1.parse::<u64>().ok()
    };
    let mut states = Vec::new();
    for path in fs::list_prefixed(&dir.join(EXPORTS), "")? {
        if let Some(written) = written(&path) {
            let bytes = File::open_read_only(&path)?.len()?;
            states.push(ExpiringState {
                path,
                written,
                bytes,
            });
        }
    }
    Ok(states)
}

fn safe_name(group: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    group.chars().take(MAX_NAME).map(safe).collect()
}

/// The exports, damaged folders and copies of `logs` below the log directory `dir`. No erasure takes these files.
pub fn rescue_copies(
    dir: &Path,
    logs: &[GroupId],
    name: &str,
    prefix: Option<&str>,
) -> io::Result<Vec<PathBuf>> {
    let mut paths = saved_states(dir, name, prefix)?;
    paths.extend(aside::folders(dir)?);
    for group in logs {
        paths.extend(fs::list_prefixed(&dir.join(kept::KEPT), &group.short())?);
    }
    Ok(paths)
}

/// The files below the log directory `dir` that may belong to `group`, or to a group whose name begins with `prefix`.
fn saved_states(dir: &Path, group: &str, prefix: Option<&str>) -> io::Result<Vec<PathBuf>> {
    let dir = dir.join(EXPORTS);
    let mut files = fs::list_prefixed(&dir, &format!("{}.", safe_name(group)))?;
    if let Some(prefix) = prefix {
        files.extend(fs::list_prefixed(&dir, &safe_name(prefix))?);
    }
    Ok(files)
}

/// Writes and syncs the file.
async fn write(path: &Path, header: &ExportHeader, mut parts: ImageReader) -> io::Result<()> {
    let path = path.to_path_buf();
    let file = Arc::new(rt::retry_blocking(move || File::create_private(&path)).await?);
    let mut hasher = Box::new(header.hasher()?);
    let mut at = header.encode([0; 32])?.len() as u64;
    while let Some(part) = parts.next().await? {
        let file = file.clone();
        let len = part.len() as u64;
        let append = move || {
            hasher.update(&part);
            file.write_at(at, &part).map(|()| hasher)
        };
        hasher = rt::blocking(append).await?;
        at += len;
    }
    let start = header.encode(*hasher.finalize().as_bytes())?;
    rt::blocking(move || file.write_at(0, &start).and_then(|()| file.sync_data())).await
}
