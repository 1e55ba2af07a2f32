//! Keeps a copy of a log that must be erased, but that this program cannot export.
//!
//! The copy is a log directory with one group. Only an operator removes it.

use std::{
    io,
    path::{Path, PathBuf},
};

use mosaik_base::{
    id::GroupId,
    rt::{self, Tasks, fs},
};
use tracing::warn;

use super::{
    handle::Storage,
    log_metadata::TYPES_KEY,
    redb::aside::SNAPSHOTS,
    state::{GroupState, Op},
};

/// The folder of all copies, below the log directory.
pub(crate) const KEPT: &str = "kept";

/// The folder for the copy of this log. A repeated attempt gets the same folder, and another log never does.
pub(crate) fn folder(dir: &Path, group: GroupId, state: &GroupState) -> PathBuf {
    let name = format!("{}.{}.{:016x}", group.short(), state.next(), state.boot);
    dir.join(KEPT).join(name)
}

/// Copies the log, and takes its snapshots along. The caller must then erase the log. Safe to repeat after a crash.
pub(crate) async fn keep(
    storage: &Storage,
    dir: &Path,
    group: GroupId,
    tasks: &Tasks,
) -> anyhow::Result<()> {
    let Some(state) = storage.state(group).await? else {
        return Ok(());
    };
    let folder = folder(dir, group, &state);
    let from = dir.join(SNAPSHOTS);
    let to = folder.join(SNAPSHOTS);
    let created = to.clone();
    rt::blocking(move || fs::create_dir_all(&created)).await?;
    let copy = Storage::open(&folder, tasks).await?;
    let copied = copy_log(storage, &copy, group, &state).await;
    copy.close().await;
    copied?;
    let has_types = state.metadata.contains_key(&TYPES_KEY);
    rt::blocking(move || take_files(&from, &to, group, has_types)).await?;
    warn!(path = %folder.display(), "a log is erased without an export, so a copy is kept");
    Ok(())
}

async fn copy_log(
    from: &Storage,
    to: &Storage,
    group: GroupId,
    state: &GroupState,
) -> anyhow::Result<()> {
    let log = to.open_group(group).await?;
    // This erases only an earlier attempt at the same copy.
    let mut start = vec![Op::Erase { boot: state.boot }];
    start.extend(state.purged.map(Op::Purge));
    log.write(start).await?;
    let mut rest = state.first..state.next();
    while let Some(records) = from.read_next(group, &mut rest).await? {
        log.write(vec![Op::Append(records)]).await?;
    }
    let mut end = Vec::from_iter(state.vote.map(Op::Vote));
    end.extend(state.committed.map(Op::Committed));
    for (key, value) in &state.metadata {
        end.push(Op::SetMetadata(*key, Some(value.clone())));
    }
    Ok(log.write(end).await?)
}

fn take_files(from: &Path, to: &Path, group: GroupId, has_types: bool) -> io::Result<()> {
    for path in fs::list_prefixed(from, &format!("{group}."))? {
        let target = to.join(path.file_name().unwrap_or_default());
        match path.extension().and_then(|extension| extension.to_str()) {
            // A move needs no room, and also works for a file that cannot be read.
            Some("snapshot") => fs::rename(&path, &target)?,
            Some("types") if !has_types => fs::store(to, &target, &fs::read(&path)?)?,
            _ => {}
        }
    }
    fs::sync_dir(to)?;
    fs::sync_dir(from)
}
