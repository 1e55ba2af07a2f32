//! `mosaik backup`: exports each group into a directory.

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use mosaik_base::{compact::VecMap, id::keyed::directory_name, rt};

use super::{
    access::{Access, Failure},
    args::Backup,
    directory::Directory,
    keyed::Hold,
    links::{Links, warn},
    manifest::{MANIFEST, Manifest, Saved},
    saver::{Saver, Stale},
    search::Search,
    together,
};
use crate::{
    cli::{
        keyed::CONCURRENT_KEYS,
        operator,
        output::note,
        peers::settled,
        signal::{End, Interrupt},
    },
    network::Network,
    outbox::operator::Operator,
};

pub(super) async fn run(args: Backup, interrupt: &Interrupt) -> anyhow::Result<End> {
    let access = Access::new(&args.target)?;
    let builder = args.target.watcher.builder()?;
    let directory = Directory::claim(&args.dir)?;
    if let Some(Err(error)) = args.reuse.as_deref().map(Manifest::read) {
        warn(&format!("`--reuse` may find no segments: {error:#}"));
    }
    let work = async |network: &Network, operator: &Operator| {
        let began = rt::unix_millis();
        settled(network).await;
        let mut search = Search::new(network, &args, &access);
        let groups = save_all(network, operator, &args, &access, &mut search).await;
        let (groups, links) = groups.context("no backup was made")?;
        let Search { gaps, silent, .. } = search;
        let manifest = Manifest::new(args.target.watcher.network(), began, groups, gaps, links)?;
        let cannot_write = || format!("cannot write {}", args.dir.join(MANIFEST).display());
        directory.finish(&manifest).with_context(cannot_write)?;
        manifest.print(args.json)?;
        manifest.gaps.warn();
        // A link that waits is no reason to keep the states from their owner.
        manifest.links.check();
        // The saved states may be the last that anybody gets, so they stay.
        ensure!(
            silent.is_empty(),
            "the backup in {} may be incomplete, because these nodes have not listed their groups: {}; start or \
             repair them, or name the groups to save",
            args.dir.display(),
            silent.join(", ")
        );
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
    };
    operator::with(
        builder,
        interrupt,
        access.keys.clone(),
        args.target.timeout(),
        work,
    )
    .await
}

/// The keyed and the linked groups come last. If a further such group appears meanwhile, all of them are saved again.
async fn save_all(
    network: &Network,
    operator: &Operator,
    args: &Backup,
    access: &Access,
    search: &mut Search<'_>,
) -> anyhow::Result<(Vec<Saved>, Links)> {
    let saver = Saver {
        network,
        access,
        stale: match args.allow_stale {
            true => Stale::All,
            false => Stale::NONE,
        },
        dir: &args.dir,
        earlier: args.reuse.as_deref(),
        topics: &[],
    };
    let mut saved = VecMap::<String, Option<Saved>>::new();
    let mut linked = Vec::new();
    let mut links = Links::default();
    let mut families = 0;
    loop {
        let wanted = search.wanted().await?;
        if let Some(group) = wanted.iter().find(|group| !saved.contains_key(*group)) {
            note(format_args!(
                "group {} of {}",
                saved.len() + 1,
                wanted.len()
            ));
            let export = saver.save_unless_linked(group, true).await?;
            if export.is_none() {
                linked.push(group.clone());
            }
            saved.insert(group.clone(), export);
        } else if saved.values().any(Option::is_none) || families < search.families.len() {
            families = search.families.len();
            saved.retain(|group, _| !search.is_of_family(group));
            linked.retain(|group| !search.is_of_family(group));
            let (holds, keys) = hold_keys(saver, operator, search).await?;
            let saving = stream::iter(&keys).map(|group| saver.save_unless_linked(group, false));
            let exports: Vec<_> = saving.buffered(CONCURRENT_KEYS).try_collect().await?;
            for (group, export) in keys.into_iter().zip(exports) {
                if export.is_none() {
                    linked.push(group.clone());
                }
                saved.insert(group, export);
            }
            let exports;
            (exports, links) =
                together::save(saver, operator, &linked, holds, &search.plain).await?;
            saved.extend(
                exports
                    .into_iter()
                    .map(|export| (export.group.clone(), Some(export))),
            );
        } else {
            break;
        }
    }
    ensure!(
        !saved.is_empty(),
        "no group was found\n{}",
        network.explain()
    );
    let mut groups: Vec<Saved> = saved.into_values().flatten().collect();
    for saved in &mut groups {
        saved.plain = search.is_lookalike(&saved.group);
    }
    Ok((groups, links))
}

/// Returns the holds of all keyed groups, and the names of their directories and keys.
async fn hold_keys(
    saver: Saver<'_>,
    operator: &Operator,
    search: &mut Search<'_>,
) -> anyhow::Result<(Vec<Hold>, Vec<String>)> {
    let mut holds = Vec::new();
    let mut groups = Vec::new();
    for name in &search.families {
        let family = saver.access.family(saver.network, name);
        let held =
            async { anyhow::Ok((Hold::take(&family, operator).await?, family.groups().await?)) };
        groups.push(directory_name(name));
        match Box::pin(held).await.with_context(|| family.unlisted()) {
            Ok((hold, named)) => {
                holds.push(hold);
                groups.extend(named.keys);
                search.plain.extend(named.plain);
            }
            Err(error) if matches!(saver.stale, Stale::All) => {
                warn(&format!("{error:#}"));
                search.gaps.unlisted.insert(name.clone());
                groups.extend(family.announced());
            }
            Err(error) => return Err(Failure::Lasting(error).into()),
        }
    }
    groups.retain(|group| search.is_of_family(group) && !search.skips(group));
    Ok((holds, groups))
}
