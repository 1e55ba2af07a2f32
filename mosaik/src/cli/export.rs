//! `mosaik group export`: writes the state of a group to a file.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use data_encoding::HEXLOWER;
use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use mosaik_base::rt::{
    self,
    fs::{self, File},
};

use super::{
    args::Export,
    keyed, node,
    output::{note, printable},
    peers::settled,
    signal::{End, Interrupt},
    waiting::announced,
    watcher::resolve_any,
};
use crate::{
    groups::{ExportError, ExportHeader, Exporting},
    network::Network,
};

/// How often the progress bar is redrawn while no data arrives.
const TICK: Duration = Duration::from_millis(200);
const BAR: &str = "{spinner} {bytes} of {total_bytes} {wide_bar} {bytes_per_sec}, {eta} left";

pub(super) async fn run(args: Export, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        keyed::check_name(&network, &args.group)?;
        export(&network, &args).await?;
        Ok(End::Done)
    })
    .await
}

async fn export(network: &Network, args: &Export) -> anyhow::Result<()> {
    let failed = || format!("cannot export `{}`", args.group);
    let key = args.key.get();
    let groups = network.groups();
    let at = resolve_any(network, args.at.as_deref(), args.survey.answer_time()).await?;
    let what = format!("a member of `{}` to prepare its state", args.group);
    let exporting = announced(what, groups.export(&args.group, at, key)).await;
    if let Err(ExportError::NoMember { .. }) = exporting {
        // If no node takes part in the group, the advice to name a member would be wrong.
        groups.report(&args.group).await.with_context(failed)?;
    }
    let exporting = exporting.with_context(failed)?;
    warn_if_contradicted(&exporting);
    save(exporting, &args.file).await?;
    note(format_args!("{} is written", args.file.display()));
    Ok(())
}

pub(super) fn warn_if_contradicted(exporting: &Exporting) {
    if exporting.is_contradicted() {
        let group = &exporting.header().group;
        note(format_args!("warning: {}", describe_contradicted(group)));
    }
}

pub(super) fn describe_contradicted(group: &str) -> String {
    format!(
        "this state of `{}` is not the one that its log records, so a group that takes the state may repeat \
         finished effects under new keys",
        printable(group)
    )
}

/// Writes an export to a file, which exists only once it is complete on disk. Returns the file's digest.
pub(super) async fn save(exporting: Exporting, path: &Path) -> anyhow::Result<[u8; 32]> {
    let bar = bar(exporting.header().length)?;
    copy(exporting, path, &bar).await
}

/// Like [`save`], with a progress bar that several exports can share.
pub(super) async fn copy(
    mut exporting: Exporting,
    path: &Path,
    bar: &ProgressBar,
) -> anyhow::Result<[u8; 32]> {
    let header = exporting.header().clone();
    bar.suspend(|| {
        note(format_args!(
            "exporting `{}` at version {} of charter {} from {}, {}",
            printable(&header.group),
            header.version,
            HEXLOWER.encode(&header.charter),
            exporting.at(),
            HumanBytes(header.length)
        ))
    });
    let failed = || format!("cannot export `{}`", printable(&header.group));
    let cannot_write = || format!("cannot write {}", path.display());
    let mut draft = Draft::create(path, header.clone()).with_context(cannot_write)?;
    while let Some(chunk) = exporting.next().await.with_context(failed)? {
        draft.push(&chunk).with_context(cannot_write)?;
        bar.inc(chunk.len() as u64);
    }
    draft.finish().with_context(cannot_write)
}

/// Creates a progress bar, which is visible only if standard error is a terminal.
pub(super) fn bar(length: u64) -> anyhow::Result<ProgressBar> {
    let bar = ProgressBar::new(length).with_style(ProgressStyle::with_template(BAR)?);
    bar.enable_steady_tick(TICK);
    Ok(bar.with_finish(ProgressFinish::AndClear))
}

/// A temporary file next to the destination. Dropping an unfinished draft removes the file.
///
/// The file is closed between two writes, because a backup writes a thousand drafts at once.
struct Draft {
    header: ExportHeader,
    path: PathBuf,
    partial: PathBuf,
    /// The offset of the next write.
    at: u64,
    hasher: blake3::Hasher,
    finished: bool,
}

impl Draft {
    fn create(path: &Path, header: ExportHeader) -> io::Result<Self> {
        let at = header.encode([0; 32])?.len() as u64;
        let hasher = header.hasher()?;
        let partial = temp_sibling(path)?;
        Ok(Self {
            at,
            hasher,
            path: path.into(),
            partial,
            finished: false,
            header,
        })
    }

    fn push(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.hasher.update(chunk);
        File::open(&self.partial)?.write_at(self.at, chunk)?;
        self.at += chunk.len() as u64;
        Ok(())
    }

    /// Writes the header with the content digest, then renames the file to its destination.
    fn finish(mut self) -> io::Result<[u8; 32]> {
        let digest = self.hasher.finalize();
        let header = self.header.encode(*digest.as_bytes())?;
        let mut file = File::open(&self.partial)?;
        file.write_at(0, &header)?;
        file.sync()?;
        fs::rename(&self.partial, &self.path)?;
        self.finished = true;
        let dir = self.path.parent().filter(|dir| !dir.as_os_str().is_empty());
        fs::sync_dir(dir.unwrap_or(Path::new(".")))?;
        Ok(digest.into())
    }
}

/// Creates a file with an unused name next to `path`.
fn temp_sibling(path: &Path) -> io::Result<PathBuf> {
    loop {
        let temp_sibling = path.with_added_extension(format!("{:016x}.new", rt::random_u64()));
        match File::create_new_private(&temp_sibling) {
            // The random name is taken; try another.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => return created.map(|_| temp_sibling),
        }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.finished
            && let Err(error) = fs::remove(&self.partial)
        {
            note(format_args!(
                "cannot remove {}: {error}",
                self.partial.display()
            ));
        }
    }
}
