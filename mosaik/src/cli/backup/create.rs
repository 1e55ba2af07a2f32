//! `mosaik backup`: exports each group into a directory.

use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};

use super::{
    access::{Access, Failure},
    args::Backup,
    directory::Directory,
    manifest::{Gaps, MANIFEST, Manifest, Saved, file_name},
    search::Search,
};
use crate::{
    cli::{
        export, node,
        output::{note, printable},
        peers::settled,
        signal::{End, Interrupt},
    },
    compact::VecMap,
    groups::{ExportError, Exporting, MemberRole, Unavailable},
    id::GroupId,
    network::Network,
    rt,
};

pub(super) async fn run(args: Backup, interrupt: &Interrupt) -> anyhow::Result<End> {
    let access = Access::new(&args.target)?;
    let builder = args.target.watcher.builder()?;
    let directory = Directory::claim(&args.dir)?;
    node::with(builder, interrupt, |network| async move {
        let began = rt::unix_millis();
        settled(&network).await;
        let groups = save_all(&network, &args, &access).await;
        let (groups, gaps) = groups.context("no backup was made")?;
        let manifest = Manifest::new(args.target.watcher.network(), began, groups, gaps)?;
        let cannot_write = || format!("cannot write {}", args.dir.join(MANIFEST).display());
        directory.finish(&manifest).with_context(cannot_write)?;
        manifest.print(args.json)?;
        manifest.gaps.warn();
        let scope = match args.groups.is_empty() {
            true => "that the running nodes know",
            false => "that were named",
        };
        note(format_args!(
            "{} group(s) {scope} are saved in {}",
            manifest.groups.len(),
            args.dir.display()
        ));
        Ok(End::Done)
    })
    .await
}

async fn save_all(
    network: &Network,
    args: &Backup,
    access: &Access,
) -> anyhow::Result<(Vec<Saved>, Gaps)> {
    let (mut search, mut saved) = (Search::new(network, args), VecMap::new());
    loop {
        let wanted = search.wanted().await?;
        let Some(group) = wanted.iter().find(|group| !saved.contains_key(*group)) else {
            break;
        };
        note(format_args!(
            "group {} of {}",
            saved.len() + 1,
            wanted.len()
        ));
        let export = save(network, group, access, args.allow_stale, &args.dir).await?;
        saved.insert(group.clone(), export);
    }
    ensure!(
        !saved.is_empty(),
        "no group was found\n{}",
        network.explain()
    );
    Ok((saved.into_values().collect(), search.gaps))
}

/// Exports one group into the directory of a backup.
pub(super) async fn save(
    network: &Network,
    group: &str,
    access: &Access,
    allow_stale: bool,
    dir: &Path,
) -> anyhow::Result<Saved> {
    let exporting = open(network, group, access, allow_stale).await;
    let exporting = exporting.with_context(|| format!("cannot export `{}`", printable(group)))?;
    let (header, is_current) = (exporting.header().clone(), exporting.is_current());
    if !is_current {
        note(format_args!(
            "warning: the state of `{}` may lack acknowledged writes",
            printable(group)
        ));
    }
    let digest = export::save(exporting, &dir.join(file_name(group))).await?;
    Ok(Saved::new(&header, digest, is_current))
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
    ensure!(
        !report.answers().any(|it| it.awaits_restore()),
        Unavailable::AwaitsRestore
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
