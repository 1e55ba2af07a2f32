//! `mosaik verify`: checks the files of a backup against its manifest, and the positions of its links.

use std::{
    fs::File,
    io::{BufReader, Write},
    path::Path,
};

use anyhow::{Context as _, ensure};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use mosaik_base::rt;

use super::{
    args::Verify,
    manifest::{Manifest, Saved},
};
use crate::{
    cli::{
        output::{note, printable},
        signal::{End, Interrupt},
    },
    groups::{Export, ExportHeader},
    topics::backup::{Segment, segments_of},
};

/// The size of the read buffer, in bytes.
const BUFFER: usize = 256 * 1024;
const BAR: &str = "checking {bytes} of {total_bytes} {wide_bar} {eta} left";

/// The header of an intact export, and the BLAKE3 digest of its state.
pub(super) type Checked = (ExportHeader, [u8; 32]);

pub(super) async fn run(args: Verify, interrupt: &Interrupt) -> anyhow::Result<End> {
    let manifest = Manifest::read(&args.dir)?;
    if check(&args.dir, &manifest.groups, interrupt)
        .await?
        .is_none()
    {
        return Ok(End::Interrupted);
    }
    manifest.print(args.json)?;
    manifest.gaps.warn();
    let misfits = manifest.links.check();
    ensure!(
        misfits == 0,
        "the files in {} are intact, but {misfits} link(s) do not fit; after a restore, `mosaik status` says how to resume them",
        args.dir.display()
    );
    let doubt = match manifest.links.has_unchecked() {
        true => ", but some of its links cannot be checked",
        false => "",
    };
    note(format_args!(
        "the backup in {} is intact{doubt}",
        args.dir.display()
    ));
    Ok(End::Done)
}

/// Checks the files of these groups, and names each bad file. Returns `None` if a signal arrives.
pub(super) async fn check(
    dir: &Path,
    groups: &[Saved],
    interrupt: &Interrupt,
) -> anyhow::Result<Option<Vec<Checked>>> {
    let dir = dir.to_owned();
    let groups = groups.to_vec();
    tokio::select! {
        biased;
        () = interrupt.raised() => Ok(None),
        checked = rt::blocking(move || check_all(&dir, &groups)) => checked.map(Some),
    }
}

fn check_all(dir: &Path, groups: &[Saved]) -> anyhow::Result<Vec<Checked>> {
    let total = groups
        .iter()
        .flat_map(|saved| {
            [
                saved.bytes,
                saved.segments.map_or(0, |segments| segments.bytes),
            ]
        })
        .fold(0, u64::saturating_add);
    let bar = ProgressBar::new(total).with_style(ProgressStyle::with_template(BAR)?);
    let bar = bar.with_finish(ProgressFinish::AndClear);
    let mut checked = Vec::new();
    for saved in groups {
        let mut hasher = blake3::Hasher::new();
        let header = read(dir, saved, &mut bar.wrap_write(&mut hasher));
        match header.and_then(|header| check_segments(dir, saved, &bar).map(|()| header)) {
            Ok(header) => checked.push((header, hasher.finalize().into())),
            Err(error) => bar.suspend(|| note(format_args!("{error:#}"))),
        }
    }
    let bad = groups.len() - checked.len();
    ensure!(
        bad == 0,
        "the backup in {} is damaged: {bad} of {} files cannot be used",
        dir.display(),
        groups.len()
    );
    Ok(checked)
}

fn check_segments(dir: &Path, saved: &Saved, bar: &ProgressBar) -> anyhow::Result<()> {
    if saved.segments.is_none() {
        return Ok(());
    }
    let folder = saved.folder(dir);
    let mut bad = 0;
    for Segment { id, bytes, .. } in segments(dir, saved)? {
        if let Err(error) = folder.load(id) {
            bar.suspend(|| note(format_args!("{}: {error}", folder.path(id).display())));
            bad += 1;
        }
        bar.inc(bytes);
    }
    ensure!(
        bad == 0,
        "group `{}`: {bad} segment(s) are missing or damaged",
        printable(&saved.group)
    );
    Ok(())
}

/// The segments that the saved state of a topic needs.
pub(super) fn segments(dir: &Path, saved: &Saved) -> anyhow::Result<Vec<Segment>> {
    segments_of(&load(dir, saved)?)
}

pub(super) fn load(dir: &Path, saved: &Saved) -> anyhow::Result<Export> {
    let mut state = Vec::new();
    let room = state.try_reserve_exact(usize::try_from(saved.bytes)?);
    room.context("the state does not fit into memory")?;
    let header = read(dir, saved, &mut state)?;
    Ok(Export {
        header,
        state,
        non_exhaustive: (),
    })
}

/// Copies a group's state to `state`. Fails unless the file is the one that the manifest describes.
fn read(dir: &Path, saved: &Saved, state: &mut dyn Write) -> anyhow::Result<ExportHeader> {
    let path = dir.join(&saved.file);
    let subject = || format!("group `{}`, {}", printable(&saved.group), path.display());
    let mut file = BufReader::with_capacity(BUFFER, File::open(&path).with_context(subject)?);
    let (header, digest) = Export::scan(&mut file, state).with_context(subject)?;
    let mut found = Saved::new(&header, digest, saved.current, saved.types.clone());
    found.segments = saved.segments;
    found.contradicted = saved.contradicted;
    found.plain = saved.plain;
    ensure!(
        found == *saved,
        "{}: this export does not belong to the backup",
        subject()
    );
    Ok(header)
}
