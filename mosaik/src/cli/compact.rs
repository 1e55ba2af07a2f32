//! `mosaik group compact`: takes deleted and expired data off the disks.

use anyhow::ensure;
use futures::FutureExt as _;

use super::{
    args::Compact,
    keyed, node,
    output::{Output, note, printable},
    peers::settled,
    signal::{End, Interrupt},
    waiting::announced,
};
use crate::network::Network;

pub(super) async fn run(args: Compact, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        let work = |name| compact(&network, &args, name).boxed_local();
        keyed::each_group(&network, &args.group, args.key.get(), &work).await?;
        Ok(End::Done)
    })
    .await
}

async fn compact(network: &Network, args: &Compact, name: String) -> anyhow::Result<()> {
    let name = name.as_str();
    keyed::check_name(network, name).await?;
    let prefix = keyed::prefix(&args.group, name);
    let what = format!("the members of `{name}` to rewrite their files, one after another");
    let compacted = announced(what, network.groups().compact(name, args.key.get())).await?;
    let mut out = Output::new();
    for (peer, result) in &compacted.members {
        let outcome = match result {
            Ok(copies) if copies.is_empty() => "compacted".into(),
            Ok(copies) => format!("compacted; these rescue copies stay: {}", copies.join(", ")),
            Err(why) => format!("not compacted: {why}"),
        };
        let _ = out.line(format!("{prefix}{peer}  {}", printable(&outcome)).as_bytes())?;
    }
    let _ = out.flush()?;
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
