//! `mosaik group compact`: takes deleted and expired data off the disks.

use anyhow::ensure;

use super::{
    args::Compact,
    each_member::{self, Target},
    node,
    output::{note, printable},
    signal::{End, Interrupt},
    waiting::announced,
};

pub(super) async fn run(args: Compact, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    each_member::run(builder, &args.group, args.key.get(), interrupt, compact).await
}

async fn compact(target: Target<'_>) -> anyhow::Result<()> {
    let name = target.name;
    let groups = target.network.groups();
    let what = format!("the members of `{name}` to rewrite their files, one after another");
    let compacted = announced(what, groups.compact(name, target.key)).await?;
    target.print(compacted.members.iter().map(|(peer, result)| {
        let outcome = match result {
            Ok(copies) if copies.is_empty() => "compacted".into(),
            Ok(copies) => format!("compacted; these rescue copies stay: {}", copies.join(", ")),
            Err(why) => format!("not compacted: {why}"),
        };
        (*peer, outcome)
    }))?;
    let group = printable(name);
    ensure!(
        compacted.is_complete(),
        "some members of `{group}` still have their old entries"
    );
    note(format_args!(
        "all members of `{group}` have erased their logs through version {}",
        compacted.version
    ));
    Ok(())
}
