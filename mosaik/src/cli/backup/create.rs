//! `mosaik backup`: exports each group into a directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};

use super::{
    access::{Access, Failure, RETRY},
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
    id::{GroupId, PeerId},
    network::Network,
    rt,
    status::Role,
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
    if args.groups.is_empty() {
        wanted = reported_groups(network).await;
    }
    let (mut saved, mut fully_read) = (BTreeMap::new(), BTreeSet::new());
    loop {
        // Discovery may find a group late. A group that has left the catalog stays wanted.
        if args.groups.is_empty() {
            wanted.extend(announced_groups(network, &mut fully_read, args.target.timeout).await?);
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
        if !is_current {
            note(format_args!(
                "warning: the state of `{}` may lack acknowledged writes",
                printable(group)
            ));
        }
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

/// The groups in the statuses of the nodes. A member that waits for a ticket is not in the catalog.
async fn reported_groups(network: &Network) -> BTreeSet<String> {
    let survey = watcher::survey(network).await;
    for node in survey.nodes.iter().filter(|node| !node.is_alive()) {
        note(format_args!(
            "warning: node {} gives no status; only the groups that it announces are found",
            printable(&node.name)
        ));
    }
    let groups = survey.statuses().flat_map(|(_, status)| &status.groups);
    let held = groups.filter(|group| !matches!(group.role, Role::Client | Role::Ended));
    held.map(|group| group.name.clone()).collect()
}

/// The groups in the catalog. Waits until the entry of each node has had all its pages once, and records
/// those nodes in `fully_read`.
async fn announced_groups(
    network: &Network,
    fully_read: &mut BTreeSet<PeerId>,
    timeout: Duration,
) -> anyhow::Result<BTreeSet<String>> {
    let (began, mut groups) = (rt::now(), BTreeSet::new());
    loop {
        let mut incomplete = None;
        for entry in network.discovery().catalog().iter() {
            groups.extend(entry.groups().iter().map(|info| info.name.clone()));
            if !entry.lacks_pages() {
                fully_read.insert(entry.peer());
            } else if !fully_read.contains(&entry.peer()) {
                incomplete = Some(entry.peer());
            }
        }
        let Some(peer) = incomplete else {
            return Ok(groups);
        };
        ensure!(
            rt::now() - began < timeout,
            "the list of groups of node {} has not arrived in full; try again, or name the groups",
            peer.short()
        );
        rt::sleep(RETRY).await;
    }
}

/// Starts an export that holds all acknowledged writes of the group.
async fn open(
    network: &Network,
    group: &str,
    access: &Access,
    allow_stale: bool,
) -> anyhow::Result<Exporting> {
    let (groups, key) = (network.groups(), access.key(group));
    let attempt = async |member| {
        // An export delays the member's commands, so a state that would be discarded is not requested.
        let is_old = groups.is_before_0_1_2(member);
        if is_old {
            let why = anyhow!(
                "its online members run a version before 0.1.2, and cannot confirm that the state is \
                 current; `--allow-stale` accepts the state"
            );
            if has_newer_member(network, group) {
                return Err(Failure::Passing(why));
            } else if !allow_stale {
                return Err(Failure::Lasting(why));
            }
        }
        match groups.export(group, Some(member), key).await {
            Ok(exporting) if exporting.is_current() || is_old => Ok(exporting),
            Ok(_) => Err(Failure::Passing(anyhow!(
                "no quorum confirms that its state is current; `--allow-stale` accepts the state"
            ))),
            Err(error @ ExportError::Refused(_)) => Err(Failure::Lasting(error.into())),
            Err(error) => Err(Failure::Passing(error.into())),
        }
    };
    match access.on_member(network, group, attempt).await {
        Err(Failure::Passing(_)) if allow_stale => Ok(open_stale(network, group, key)
            .await
            .map_err(Failure::Lasting)?),
        opened => Ok(opened?),
    }
}

/// Whether the catalog lists a member of the group with version 0.1.2 or later.
fn has_newer_member(network: &Network, group: &str) -> bool {
    let (catalog, id) = (network.discovery().catalog(), GroupId::from_name(group));
    let mut newer = catalog.iter().filter(|entry| !entry.is_before_0_1_2());
    newer.any(|entry| entry.group(id).is_some_and(|info| info.writer))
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
    Ok(network
        .groups()
        .export(group, Some(member.peer), key)
        .await?)
}
