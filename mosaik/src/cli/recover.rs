//! `mosaik group recover`: founds a group again from the latest surviving log after quorum loss.

use std::time::Duration;

use anyhow::{Context as _, bail};
use indicatif::{ProgressBar, ProgressStyle};
use mosaik_base::{id::PeerId, status::suggest};

use super::{
    args::Recover,
    keyed, names, node,
    output::{note, printable},
    peers::settled,
    signal::{End, Interrupt},
    waiting::announced,
    watcher::resolve,
};

/// How often the spinner is redrawn.
const TICK: Duration = Duration::from_millis(200);
const BAR: &str = "{spinner} {msg}, {elapsed}";
const WARNING: &str = "\
this founds the group again from the latest log of the running members. Commands that none of them has are lost. If the
majority is only unreachable, it may continue: then there are two groups, and you must discard one of them.
Recover only if the majority is permanently lost, or is shut down and stays down.";

pub(super) async fn run(args: Recover, interrupt: &Interrupt) -> anyhow::Result<End> {
    note(format_args!("warning: {WARNING}"));
    if !args.yes {
        bail!("nothing was done; give `--yes` to confirm, before any `--`");
    }
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        keyed::check_name(&network, &args.group)?;
        let groups = network.groups();
        let at = resolve(&network, &args.at, args.survey.answer_time()).await?;
        let recovered = groups.recover_at(&args.group, at, args.key.get());
        let bar = bar(&args, at)?;
        let what = format!("{} to found `{}` again", at.short(), args.group);
        let recovered = announced(what, recovered).await;
        bar.finish_and_clear();
        recovered.with_context(|| format!("{} did not recover `{}`", at.short(), args.group))?;
        let wait = suggest("group wait {}", &[&args.group]);
        note(format_args!(
            "`{}` was founded again at {}; {wait} shows when the others have its state",
            args.group,
            at.short()
        ));
        Ok(End::Done)
    })
    .await
}

/// Creates a spinner with the elapsed time, visible only if standard error is a terminal.
fn bar(args: &Recover, at: PeerId) -> anyhow::Result<ProgressBar> {
    let bar = ProgressBar::new_spinner().with_style(ProgressStyle::with_template(BAR)?);
    let at = names::known().label(at);
    bar.set_message(format!("{at} recovers `{}`", printable(&args.group)));
    bar.enable_steady_tick(TICK);
    Ok(bar)
}
