//! `mosaik backup`: exports each group into a directory.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, ensure};

use super::{
    access::{Access, Failure},
    args::Backup,
    directory::Directory,
    manifest::{MANIFEST, Manifest, Saved, file_name},
};
use crate::{
    cli::{
        export, node,
        output::{note, printable},
        peers::settled,
        signal::{End, Interrupt},
        watcher,
    },
    groups::{ExportError, Exporting, MemberRole},
    network::Network,
    rt,
};

pub(super) async fn run(args: Backup, interrupt: &Interrupt) -> anyhow::Result<End> {
    let access = Access::new(&args.target)?;
    let builder = watcher::builder(&args.target.network.name, &args.target.node)?;
    let directory = Directory::claim(&args.dir)?;
    node::with(builder, interrupt, |network| async move {
        let began = rt::unix_millis();
        settled(&network).await;
        let groups = save_all(&network, &args, &access).await;
        let groups = groups.context("no backup was made")?;
        let manifest = Manifest::new(&args.target.network.name, began, groups)?;
        let cannot_write = || format!("cannot write {}", args.dir.join(MANIFEST).display());
        directory.finish(&manifest).with_context(cannot_write)?;
        manifest.print(args.json)?;
        note(format_args!(
            "the backup in {} is complete",
            args.dir.display()
        ));
        Ok(End::Done)
    })
    .await
}

async fn save_all(network: &Network, args: &Backup, access: &Access) -> anyhow::Result<Vec<Saved>> {
    let mut wanted: BTreeSet<String> = args.groups.iter().cloned().collect();
    let mut saved = BTreeMap::new();
    loop {
        // Discovery may find a group late. A group that has left the catalog stays wanted.
        if args.groups.is_empty() {
            for entry in network.discovery().catalog().iter() {
                wanted.extend(entry.groups().iter().map(|info| info.name.clone()));
            }
        }
        let Some(group) = wanted.iter().find(|group| !saved.contains_key(*group)) else {
            break;
        };
        note(format_args!(
            "group {} of {}",
            saved.len() + 1,
            wanted.len()
        ));
        let exporting = open(network, group, access, args.allow_stale).await;
        let exporting =
            exporting.with_context(|| format!("cannot export `{}`", printable(group)))?;
        let (header, is_current) = (exporting.header().clone(), exporting.is_current());
        let digest = export::save(exporting, &args.dir.join(file_name(group))).await?;
        saved.insert(group.clone(), Saved::new(&header, digest, is_current));
    }
    ensure!(
        !saved.is_empty(),
        "no group was found\n{}",
        network.explain()
    );
    Ok(saved.into_values().collect())
}

/// Starts an export that holds all acknowledged writes of the group.
async fn open(
    network: &Network,
    group: &str,
    access: &Access,
    allow_stale: bool,
) -> anyhow::Result<Exporting> {
    let (groups, key) = (network.groups(), access.key(group));
    let attempt = async |member| match groups.export(group, Some(member), key).await {
        Ok(exporting) if exporting.is_current() => Ok(exporting),
        Ok(_) => Err(Failure::Passing(anyhow!(
            "no quorum confirms that its state is current, or its members run a version before 0.1.2; \
             `--allow-stale` accepts the state"
        ))),
        Err(error @ ExportError::Refused(_)) => Err(Failure::Lasting(error.into())),
        Err(error) => Err(Failure::Passing(error.into())),
    };
    match access.on_member(network, group, attempt).await {
        Err(Failure::Passing(_)) if allow_stale => Ok(open_stale(network, group, key)
            .await
            .map_err(Failure::Lasting)?),
        opened => Ok(opened?),
    }
}

/// Starts an export from the member that has applied the most.
async fn open_stale(
    network: &Network,
    group: &str,
    key: Option<&str>,
) -> anyhow::Result<Exporting> {
    let report = network.groups().report(group).await?;
    ensure!(
        report.charters().len() <= 1,
        "its members hold different charters; `mosaik group end` ends one"
    );
    let members = report
        .answers()
        .filter(|it| matches!(it.role, MemberRole::Voter | MemberRole::Learner));
    let member = members.max_by_key(|member| member.version);
    let member = member.context("no member with a state answers")?;
    let exporting = network
        .groups()
        .export(group, Some(member.peer), key)
        .await?;
    if !exporting.is_current() {
        note(format_args!(
            "warning: the state of `{}` may lack acknowledged writes",
            printable(group)
        ));
    }
    Ok(exporting)
}
