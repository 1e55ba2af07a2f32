//! `mosaik group import`: loads a group's state from a file.

use std::{fs::File, io::BufReader, path::Path, time::Duration};

use anyhow::{Context as _, bail};
use data_encoding::HEXLOWER;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use mosaik_base::{id::PeerId, rt};
use serde_json::json;

use super::{
    args::Import,
    export, keyed, node,
    operator::fields_at,
    output::{note, print, printable},
    pause::{note_each_paused, note_paused},
    peers::settled,
    replace::{self, UNSAVED},
    signal::{End, Interrupt},
    waiting,
    watcher::resolve_any,
};
use crate::{
    groups::{Export, ExportError, ExportHeader, ImportStep, Importing, Refusal},
    network::Network,
};

/// How often the progress bar is redrawn while there is no progress.
const TICK: Duration = Duration::from_millis(200);
const BAR: &str = "{spinner} {msg} {bytes} of {total_bytes} {wide_bar} {bytes_per_sec}, {eta} left";
/// The warning for `--replace`.
const WARNING: &str = "\
the file replaces the group's whole state, including commands that are acknowledged before the import ends.";
const LINKED: &str = "\
the import changes only one end of the group's outbox links, so they may wait afterwards; `mosaik status` then says how to resume them";

pub(super) async fn run(args: Import, interrupt: &Interrupt) -> anyhow::Result<End> {
    if args.replace {
        note(format_args!("warning: {WARNING}"));
        replace::name_network(&args.network.name);
    }
    let file = args.file.clone();
    let read = rt::blocking(move || Export::read(BufReader::new(File::open(file)?)));
    let cannot_read = || format!("cannot read {}", args.file.display());
    let export = read.await.with_context(cannot_read)?;
    if export.header.group != args.group {
        bail!(
            "{} holds the state of group `{}`, not of `{}`",
            args.file.display(),
            printable(&export.header.group),
            args.group
        );
    }
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        keyed::check_name(&network, &args.group)?;
        import(&network, &args, export).await?;
        Ok(End::Done)
    })
    .await
}

async fn import(network: &Network, args: &Import, export: Export) -> anyhow::Result<()> {
    let failed = || format!("cannot import `{}`", args.group);
    let header = export.header.clone();
    let key = args.key.get();
    let groups = network.groups();
    let at = resolve_any(network, args.at.as_deref(), args.survey.answer_time()).await?;
    let at = match at {
        Some(at) => at,
        None => waiting::for_group(network, &args.group, groups.importer(&args.group))
            .await
            .with_context(failed)?
            .with_context(failed)?,
    };
    let fields = Box::pin(fields_at(network, &args.group, at)).await;
    if fields.is_ok_and(|fields| fields.is_linked()) {
        note(format_args!("warning: {LINKED}"));
    }
    if args.replace && !args.saving.no_save {
        save(network, args, at)
            .await
            .map_err(|error| match error.downcast_ref::<ExportError>() {
                // The member would refuse the import too.
                Some(ExportError::Refused(Refusal::Operator { .. })) => error,
                _ => error.context(UNSAVED),
            })
            .with_context(failed)?;
    }
    let importing = groups.import(export, Some(at), key, args.replace);
    let mut importing = importing.await.with_context(failed)?;
    importing.set_pausing(args.paused);
    let version = transfer(&mut importing, &header, true).await?;
    if args.json {
        let imported = json!({
            "group": header.group,
            "version": version,
            "bytes": header.length,
            "at": importing.at().to_string(),
            "exported": {
                "version": header.version,
                "charter": HEXLOWER.encode(&header.charter),
            },
        });
        print([imported.to_string()])?;
    }
    note(format_args!(
        "`{}` has the state of {} from version {version} on",
        args.group,
        args.file.display()
    ));
    if args.paused {
        note_paused(&args.group);
    } else {
        note_each_paused(network, &[args.group.as_str()], args.survey.answer_time()).await;
    }
    Ok(())
}

/// Exports the state that the import discards.
async fn save(network: &Network, args: &Import, at: PeerId) -> anyhow::Result<()> {
    let exporting = network
        .groups()
        .export(&args.group, Some(at), args.key.get())
        .await?;
    if !exporting.is_current() {
        let report = network.groups().report(&args.group).await?;
        let is_empty = report
            .answers()
            .any(|member| member.leads() && member.awaits_restore());
        // An import may be the remedy for a state whose replay has changed its results.
        let is_changed = report.has_leader_with_quorum() && exporting.is_contradicted();
        export::warn_if_contradicted(&exporting);
        if !is_empty && !is_changed {
            bail!("no quorum has confirmed that the copy holds all acknowledged writes");
        }
        note("warning: the saved state may lack acknowledged writes");
    }
    // A pipe has no directory.
    let source = args.file.canonicalize().ok().filter(|file| file.is_file());
    let dir = args
        .saving
        .create_dir(source.as_deref().and_then(Path::parent))?;
    let file = dir.join("state.export");
    export::save(exporting, &file).await?;
    note(format_args!(
        "the current state is saved in {}",
        file.display()
    ));
    Ok(())
}

/// Drives an import to its end. Returns the version from which the group has the state.
pub(super) async fn transfer(
    importing: &mut Importing,
    header: &ExportHeader,
    shows_bar: bool,
) -> anyhow::Result<u64> {
    let failed = || format!("cannot import `{}`", printable(&header.group));
    note(format_args!(
        "importing `{}` as it was at version {} of charter {} through {}, {}",
        printable(&header.group),
        header.version,
        HEXLOWER.encode(&header.charter),
        importing.at(),
        HumanBytes(header.length)
    ));
    let bar = if shows_bar {
        bar(header)?
    } else {
        ProgressBar::hidden()
    };
    let mut version = None;
    while let Some(step) = importing.next().await.with_context(failed)? {
        match step {
            ImportStep::Sent(bytes) => show_progress(&bar, "sent", bytes),
            ImportStep::Replicated(bytes) => show_progress(&bar, "replicated", bytes),
            ImportStep::Imported(at) => version = Some(at),
        }
    }
    bar.finish_and_clear();
    version.with_context(|| format!("{}: the transfer ended without a result", failed()))
}

/// Creates a progress bar, which is visible only if standard error is a terminal.
fn bar(header: &ExportHeader) -> anyhow::Result<ProgressBar> {
    let bar = ProgressBar::new(header.length).with_style(ProgressStyle::with_template(BAR)?);
    bar.enable_steady_tick(TICK);
    Ok(bar)
}

fn show_progress(bar: &ProgressBar, what: &'static str, bytes: u64) {
    if bar.message() != what {
        bar.set_message(what);
        bar.reset();
    }
    bar.set_position(bytes);
}
