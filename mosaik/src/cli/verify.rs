//! `mosaik group verify` and `mosaik group repair`: compare the members of a group, and make them equal.

use anyhow::bail;

use super::{
    args::{Repair, Verify},
    each_member::{self, Target},
    keyed, names, node,
    output::{note, printable},
    peers::settled,
    signal::{End, Interrupt},
    waiting::announced,
    watcher::resolve,
};

pub(super) async fn run(args: Verify, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    each_member::run(builder, &args.group, args.key.get(), interrupt, verify).await
}

async fn verify(target: Target<'_>) -> anyhow::Result<()> {
    let name = target.name;
    let prefix = &target.prefix;
    let groups = target.network.groups();
    let what = format!("the members of `{name}` to compare their states");
    let found = announced(what, groups.verify(name, target.key)).await?;
    target.print(found.members.iter().map(|(peer, digest)| {
        let result = match digest {
            Ok(digest) => format!("{digest:016x}"),
            Err(why) => why.clone(),
        };
        (*peer, result)
    }))?;
    let group = printable(name);
    let version = found.version;
    if !found.has_states {
        note(format_args!(
            "{prefix}the state has no stable encoding, so only the results of commands were compared"
        ));
    }
    let report = groups.report(name).await?;
    if !found.is_equal() {
        // Standard output has only ids. Notes also name the nodes, which helps to choose the source of a repair.
        names::learn_members(target.network, std::slice::from_ref(&report)).await;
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
            note(format_args!(
                "{prefix}{} reports that {why}",
                member.peer.short()
            ));
        }
    }
    if !report.has_leader_with_quorum() {
        note(format_args!("`{group}` has no leader with a quorum"));
    }
    if !found.is_equal() {
        let digests = found
            .members
            .iter()
            .map(|(_, digest)| digest.as_ref().ok().copied());
        let verdict = verdict(&Vec::from_iter(digests));
        bail!("at version {version}, the members of `{group}` {verdict}");
    }
    note(format_args!(
        "all members of `{group}` are equal at version {version}"
    ));
    Ok(())
}

/// Says why members with these digests are not known to be equal.
fn verdict(digests: &[Option<u64>]) -> String {
    let given = Vec::from_iter(digests.iter().flatten());
    let differ = given.iter().any(|digest| *digest != given[0]);
    let missing = digests.len() - given.len();
    let uncompared = format!("{missing} of {} gave no digest", digests.len());
    match (differ, missing) {
        (true, 0) => "differ".into(),
        (true, _) => format!("differ, and {uncompared}"),
        (false, _) => format!("were not all compared: {uncompared}, and no difference was found"),
    }
}

pub(super) async fn repair(args: Repair, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        let groups = network.groups();
        keyed::check_name(&network, &args.group)?;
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

#[cfg(test)]
mod tests {
    use super::verdict;

    #[test]
    fn verdict_tells_a_difference_from_a_missing_digest() {
        assert_eq!(verdict(&[Some(1), Some(1), Some(2)]), "differ");
        assert_eq!(
            verdict(&[None, Some(1), Some(2)]),
            "differ, and 1 of 3 gave no digest"
        );
        assert_eq!(
            verdict(&[Some(1), None, Some(1)]),
            "were not all compared: 1 of 3 gave no digest, and no difference was found"
        );
    }
}
