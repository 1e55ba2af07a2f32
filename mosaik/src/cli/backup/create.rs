//! `mosaik backup`: exports each group into a directory.

use anyhow::{Context as _, ensure};

use super::{
    access::Access,
    args::Backup,
    directory::Directory,
    links::{Links, warn},
    manifest::{Gaps, MANIFEST, Manifest, Saved},
    saver::Saver,
    search::Search,
    together,
};
use crate::{
    cli::{
        operator,
        output::note,
        peers::settled,
        signal::{End, Interrupt},
    },
    compact::VecMap,
    network::Network,
    outbox::operator::Operator,
    rt,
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
        let groups = save_all(network, operator, &args, &access).await;
        let (groups, gaps, links) = groups.context("no backup was made")?;
        let manifest = Manifest::new(args.target.watcher.network(), began, groups, gaps, links)?;
        let cannot_write = || format!("cannot write {}", args.dir.join(MANIFEST).display());
        directory.finish(&manifest).with_context(cannot_write)?;
        manifest.print(args.json)?;
        manifest.gaps.warn();
        // A link that waits is no reason to keep the states from their owner.
        manifest.links.check();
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
        args.target.timeout,
        work,
    )
    .await
}

/// The linked groups come last. If a further linked group appears meanwhile, all of them are saved again.
async fn save_all(
    network: &Network,
    operator: &Operator,
    args: &Backup,
    access: &Access,
) -> anyhow::Result<(Vec<Saved>, Gaps, Links)> {
    let saver = Saver {
        network,
        access,
        allow_stale: args.allow_stale,
        dir: &args.dir,
        earlier: args.reuse.as_deref(),
        topics: &[],
    };
    let (mut search, mut saved) = (
        Search::new(network, args),
        VecMap::<String, Option<Saved>>::new(),
    );
    let (mut linked, mut links) = (Vec::new(), Links::default());
    loop {
        let wanted = search.wanted().await?;
        if let Some(group) = wanted.iter().find(|group| !saved.contains_key(*group)) {
            note(format_args!(
                "group {} of {}",
                saved.len() + 1,
                wanted.len()
            ));
            let export = saver.save_unless_linked(group).await?;
            linked.extend(export.is_none().then(|| group.clone()));
            saved.insert(group.clone(), export);
        } else if saved.values().any(Option::is_none) {
            let exports;
            (exports, links) = together::save(saver, operator, &linked).await?;
            saved.extend(exports.into_iter().map(|it| (it.group.clone(), Some(it))));
        } else {
            break;
        }
    }
    ensure!(
        !saved.is_empty(),
        "no group was found\n{}",
        network.explain()
    );
    Ok((saved.into_values().flatten().collect(), search.gaps, links))
}
