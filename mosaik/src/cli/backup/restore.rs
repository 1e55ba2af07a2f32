//! `mosaik restore`: checks all files and all groups, then imports one group after another.

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, stream};
use serde_json::json;

use super::{
    access::{Access, Failure},
    args::Restore,
    manifest::{Manifest, Saved},
    verify::{self, Checked},
};
use crate::{
    cli::{
        import, node,
        output::{note, print, printable},
        peers::settled,
        signal::{End, Interrupt},
    },
    groups::{Export, ImportError, ImportRefused},
    network::Network,
    rt,
};

/// The number of groups that are checked at a time.
const CONCURRENT_CHECKS: usize = 16;
const UNCHANGED: &str = "nothing was restored";

pub(super) async fn run(args: Restore, interrupt: &Interrupt) -> anyhow::Result<End> {
    let access = Access::new(&args.target)?;
    let groups = chosen(&args).context(UNCHANGED)?;
    let checked = verify::check(&args.dir, &groups, interrupt).await;
    let Some(checked) = checked.context(UNCHANGED)? else {
        return Ok(End::Interrupted);
    };
    if args.replace {
        note(
            "warning: the backup replaces the whole state of each group, including writes during the restore",
        );
    }
    let builder = args.target.watcher.builder()?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        let restorer = Restorer {
            network,
            args,
            access,
        };
        let missing = restorer.check_groups(&checked).await.context(UNCHANGED)?;
        let versions = restorer.restore_all(&groups, missing).await?;
        print(results(&groups, &versions, restorer.args.json))?;
        note(format_args!(
            "the backup in {} is restored",
            restorer.args.dir.display()
        ));
        Ok(End::Done)
    })
    .await
}

/// The groups of the backup that the arguments name.
fn chosen(args: &Restore) -> anyhow::Result<Vec<Saved>> {
    let manifest = Manifest::read(&args.dir)?;
    manifest.gaps.warn();
    let mut groups = manifest.groups;
    for name in &args.groups {
        let is_saved = groups.iter().any(|saved| saved.group == *name);
        ensure!(
            is_saved,
            "the backup has no group `{}`; `mosaik verify` lists its groups",
            printable(name)
        );
    }
    groups.retain(|saved| args.groups.is_empty() || args.groups.contains(&saved.group));
    for saved in groups.iter().filter(|saved| !saved.current) {
        note(format_args!(
            "warning: the saved state of `{}` may lack acknowledged writes",
            printable(&saved.group)
        ));
    }
    Ok(groups)
}

struct Restorer {
    network: Network,
    args: Restore,
    access: Access,
}

impl Restorer {
    /// Fails unless each group accepts its state, and names each group that does not. Returns for each
    /// group whether it still lacks the state.
    async fn check_groups(&self, checked: &[Checked]) -> anyhow::Result<Vec<bool>> {
        let checks = stream::iter(checked).map(|checked| self.check_group(checked));
        let answers: Vec<_> = checks.buffered(CONCURRENT_CHECKS).collect().await;
        let mut missing = Vec::new();
        for ((header, _), answer) in checked.iter().zip(answers) {
            match answer {
                Ok(is_missing) => missing.push(is_missing),
                Err(error) => note(format_args!(
                    "cannot restore `{}`: {error:#}",
                    printable(&header.group)
                )),
            }
        }
        let unready = checked.len() - missing.len();
        ensure!(
            unready == 0,
            "{unready} of {} groups cannot take the backup",
            checked.len()
        );
        Ok(missing)
    }

    async fn check_group(&self, checked: &Checked) -> anyhow::Result<bool> {
        let (groups, group) = (self.network.groups(), &checked.0.group);
        let (key, replace) = (self.access.key(group), self.args.replace);
        let attempt = async |at| {
            let answer = groups.check_restore(checked.clone(), at, key, replace);
            accepted(answer.await, groups.is_before_0_1_2(at))
        };
        Ok(self
            .access
            .on_member(&self.network, group, attempt)
            .await?
            .is_some())
    }

    /// Returns the version at which each group got its state, or `None` if an earlier run restored the group.
    async fn restore_all(
        &self,
        groups: &[Saved],
        missing: Vec<bool>,
    ) -> anyhow::Result<Vec<Option<u64>>> {
        let mut versions = Vec::new();
        for (saved, is_missing) in groups.iter().zip(missing) {
            let (done, all) = (versions.len(), groups.len());
            note(format_args!("group {} of {all}", done + 1));
            let version = match is_missing {
                true => self.restore(saved).await,
                false => Ok(None),
            };
            let partial =
                || format!("only {done} of {all} groups are restored; run the command again");
            versions.push(version.with_context(partial)?);
            note(format_args!("`{}` is restored", printable(&saved.group)));
        }
        Ok(versions)
    }

    async fn restore(&self, saved: &Saved) -> anyhow::Result<Option<u64>> {
        let (groups, group) = (self.network.groups(), &saved.group);
        let (key, replace) = (self.access.key(group), self.args.replace);
        let attempt = async |at| {
            let export = self.load(saved).await.map_err(Failure::Lasting)?;
            let header = export.header.clone();
            let answer = groups.restore(export, at, key, replace).await;
            let importing = accepted(answer, groups.is_before_0_1_2(at))?;
            Ok(importing.map(|importing| (importing, header)))
        };
        let started = self.access.on_member(&self.network, group, attempt).await;
        let failed = || format!("cannot restore `{}`", printable(group));
        match started.map_err(anyhow::Error::from).with_context(failed)? {
            Some((mut importing, header)) => {
                let version = import::transfer(&mut importing, &header).await;
                Ok(Some(version.map_err(Failure::Lasting)?))
            }
            None => Ok(None),
        }
    }

    async fn load(&self, saved: &Saved) -> anyhow::Result<Export> {
        let (dir, saved) = (self.args.dir.clone(), saved.clone());
        rt::blocking(move || {
            let mut state = Vec::new();
            let room = state.try_reserve_exact(usize::try_from(saved.bytes)?);
            room.context("the state does not fit into memory")?;
            let header = verify::read(&dir, &saved, &mut state)?;
            Ok(Export { header, state })
        })
        .await
    }
}

/// Judges a member's answer to an offer. Returns `None` if the group is already restored.
fn accepted<T>(answer: Result<T, ImportError>, is_old_member: bool) -> Result<Option<T>, Failure> {
    use ImportError::{Busy, NoImport, Unanswered};
    use ImportRefused::{AlreadyRestored, Closed, HasCommands, NoLeader, NotFounded, Superseded};
    match answer {
        Ok(accepted) => Ok(Some(accepted)),
        Err(NoImport(AlreadyRestored)) => Ok(None),
        Err(NoImport(HasCommands)) if is_old_member => Err(Failure::Lasting(anyhow::anyhow!(
            "it is not empty, and members before version 0.1.2 cannot tell whether an earlier run has \
             restored it; if so, name only the other groups"
        ))),
        Err(NoImport(why)) if why.is_too_large_for_now() => Err(Failure::Passing(why.into())),
        Err(NoImport(HasCommands)) => Err(Failure::Lasting(anyhow::anyhow!(
            "it is not empty; `--replace` discards its state"
        ))),
        Err(
            error @ (Busy | Unanswered(_) | NoImport(Closed | NoLeader | NotFounded | Superseded)),
        ) => Err(Failure::Passing(error.into())),
        Err(error) => Err(Failure::Lasting(error.into())),
    }
}

fn results(groups: &[Saved], versions: &[Option<u64>], json: bool) -> Vec<String> {
    let results = groups.iter().zip(versions);
    if json {
        let results = results.map(|(saved, version)| {
            json!({
                "group": saved.group,
                "bytes": saved.bytes,
                "version": version,
                "already_restored": version.is_none(),
            })
        });
        return vec![json!({ "groups": results.collect::<Vec<_>>() }).to_string()];
    }
    let line = |(saved, version): (&Saved, &Option<u64>)| match version {
        Some(version) => format!("{}: restored at version {version}", printable(&saved.group)),
        None => format!("{}: already restored", printable(&saved.group)),
    };
    results.map(line).collect()
}
