//! `mosaik group verify` and `mosaik group repair`: compare the members of a group, and make them equal.

use anyhow::bail;
use futures::FutureExt as _;

use super::{
    args::{Repair, Verify},
    keyed, names, node,
    output::{Output, note, printable},
    peers::settled,
    signal::{End, Interrupt},
    waiting::announced,
    watcher::resolve,
};
use crate::network::Network;

pub(super) async fn run(args: Verify, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        let work = |name| verify(&network, &args, name).boxed_local();
        keyed::each_group(&network, &args.group, args.key.get(), &work).await?;
        Ok(End::Done)
    })
    .await
}

async fn verify(network: &Network, args: &Verify, name: String) -> anyhow::Result<()> {
    let name = name.as_str();
    keyed::check_name(network, name).await?;
    let prefix = keyed::prefix(&args.group, name);
    let groups = network.groups();
    let what = format!("the members of `{name}` to compare their states");
    let found = announced(what, groups.verify(name, args.key.get())).await?;
    let mut out = Output::new();
    for (peer, digest) in &found.members {
        let line = match digest {
            Ok(digest) if found.unconfirmed.contains(peer) => {
                format!("{peer}  {digest:016x}  unconfirmed")
            }
            Ok(digest) => format!("{peer}  {digest:016x}"),
            Err(why) => format!("{peer}  {}", printable(why)),
        };
        let _ = out.line(format!("{prefix}{line}").as_bytes())?;
    }
    let _ = out.flush()?;
    let (group, version) = (printable(name), found.version);
    if !found.has_states {
        note(format_args!(
            "{prefix}the state has no stable encoding, so only the results of commands were compared"
        ));
    }
    let report = groups.report(name).await?;
    if !found.is_equal() {
        names::learn_members(network, std::slice::from_ref(&report)).await;
        for (peer, digest) in &found.members {
            match digest {
                Ok(digest) => note(format_args!(
                    "{prefix}{} has the digest {digest:016x}",
                    peer.short()
                )),
                Err(_) => note(format_args!("{prefix}{} has given no digest", peer.short())),
            }
        }
    }
    for member in report.answers() {
        if let Some(why) = member.changed_by_restart() {
            note(format_args!("{prefix}{} was {why}", member.peer.short()));
        }
    }
    if !report.has_leader_with_quorum() {
        note(format_args!("`{group}` has no leader with a quorum"));
    }
    if !found.is_equal() {
        bail!("the members of `{group}` differ at version {version}, or were not all compared");
    }
    note(format_args!(
        "all members of `{group}` are equal at version {version}"
    ));
    Ok(())
}

pub(super) async fn repair(args: Repair, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        let groups = network.groups();
        keyed::check_name(&network, &args.group).await?;
        let from = resolve(&network, &args.from, args.survey.answer_time()).await?;
        let key = args.key.get();
        let what = format!("the members to copy the state of {}", from.short());
        let repaired = match args.run_effects {
            true => announced(what, groups.repair_and_run_effects(&args.group, from, key)).await?,
            false => announced(what, groups.repair(&args.group, from, key)).await?,
        };
        let count = repaired.len();
        note(format_args!(
            "{count} other members of `{}` now have the state of {}",
            printable(&args.group),
            from.short()
        ));
        let report = groups.report(&args.group).await?;
        for place in report.best().into_iter().flat_map(|best| &best.members) {
            if place.peer != from && !repaired.contains(&place.peer) {
                note(format_args!(
                    "{} is away, and is compared when it returns",
                    place.peer.short()
                ));
            }
        }
        Ok(End::Done)
    })
    .await
}
