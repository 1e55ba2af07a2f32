//! `mosaik restore`: checks all files and all groups, then imports one group after another.
//!
//! A program may join a group only once another is restored, and a key needs its directory. The command therefore works in
//! rounds, each with the groups that are ready. The wait for a restore is lifted last, so an interrupted restore leaves the rest waiting.

use std::{cell::RefCell, path::Path};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, stream};
use mosaik_base::{
    compact::{Order as _, VecMap},
    id::GroupId,
    rt,
};
use serde_json::json;

use super::{
    access::{Access, Failure, RETRY},
    args::Restore,
    directory::Directory,
    keyed,
    links::Links,
    manifest::{Gaps, Manifest, Saved},
    release::{self, Release},
    saver::{Saver, Stale, is_linked},
    segments::Delivery,
    together,
    verify::{self, Checked},
};
use crate::{
    cli::{
        export, import,
        keyed::{CONCURRENT_KEYS, is_hosted},
        operator,
        output::{note, print, printable},
        pause::note_each_paused,
        peers::settled,
        replace::{self, UNSAVED},
        signal::{End, Interrupt},
    },
    groups::{Export, ImportError, ImportRefused},
    keyed::KeyPhase,
    network::Network,
    operator::Patience,
    outbox::operator::Operator,
};

/// The number of groups that are checked at a time.
const CONCURRENT_CHECKS: usize = 16;
/// The largest state of a key that is imported beside others, in bytes: 16 MiB.
const SMALL: u64 = 16 << 20;
const UNCHANGED: &str = "nothing was restored";
const UNLIFTED: &str =
    "the groups are restored, but some nodes still wait; run `mosaik restore --lift`";
const STILL_WAITING: &str =
    "empty groups still await a restore; restore the whole backup, or run `mosaik restore --lift`";
const PAUSED: &str = "the restored groups are paused, so their timers, leader tasks and outboxes wait for `mosaik group unpause NAME`";
const JOIN_FIRST: &str = "groups that the backup lacks stay offline until the end, so the program must not wait for them before it joins the others";

pub(super) async fn run(args: Restore, interrupt: &Interrupt) -> anyhow::Result<End> {
    let args = &args;
    let Some(dir) = &args.dir else {
        return only_lift(args, interrupt).await;
    };
    let access = Access::new(&args.target)?;
    let manifest = Manifest::read(dir).context(UNCHANGED)?;
    // The copy that `--replace` has made may hold only a part of the network.
    let is_copy = dir
        .canonicalize()?
        .file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with(replace::COPY));
    let groups = chosen(&manifest, args).context(UNCHANGED)?;
    let checked = verify::check(dir, &groups, interrupt).await;
    let Some(checked) = checked.context(UNCHANGED)? else {
        return Ok(End::Interrupted);
    };
    if args.replace {
        note(
            "warning: the backup replaces the whole state of each group, including writes during the restore",
        );
        replace::name_network(args.target.watcher.network());
    }
    let builder = args.target.watcher.builder()?;
    let work = async |network: &Network, operator: &Operator| {
        settled(network).await;
        let keys = manifest
            .groups
            .iter()
            .filter(|saved| saved.as_key().is_some());
        let keys = Vec::from_iter(keys.map(|saved| saved.group.as_str()));
        let restorer = Restorer {
            deleted: RefCell::default(),
            converted: RefCell::default(),
            network,
            operator,
            links: &manifest.links,
            keys: &keys,
            args,
            dir,
            groups: &groups,
            checked,
            access: access.for_import(),
            export_access: access.clone(),
        };
        let versions = restorer.restore_all().await?;
        if args.paused {
            Box::pin(restorer.pause_earlier(&versions)).await?;
        }
        restorer.release().await?;
        if network.groups().is_restore_awaited() {
            match args.lift || (args.groups.is_empty() && !is_copy) {
                true => lift(network).await.context(UNLIFTED)?,
                false => note(STILL_WAITING),
            }
        }
        Box::pin(keyed::warn_of_others(network, &access, &groups)).await;
        print(results(&groups, &versions, args.json))?;
        note(format_args!("the backup in {} is restored", dir.display()));
        if args.paused {
            note(PAUSED);
        } else {
            let names = Vec::from_iter(groups.iter().map(|saved| saved.group.as_str()));
            note_each_paused(network, &names, args.target.answer_time()).await;
        }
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

async fn only_lift(args: &Restore, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = args.target.watcher.builder()?;
    let keys = args.target.keys.read()?;
    let work = async |network: &Network, operator: &Operator| {
        let patience = Patience::new(args.target.timeout());
        let is_found = || {
            network
                .discovery()
                .catalog()
                .iter()
                .any(|entry| entry.is_writer())
        };
        settled(network).await;
        while !is_found() {
            ensure!(
                !patience.is_over(),
                "no writer of any group was found\n{}",
                network.explain()
            );
            settled(network).await;
        }
        match network.groups().is_restore_awaited() {
            true => {
                lift(network).await?;
                release::all(network, operator, args.target.answer_time()).await?;
            }
            false => note("no running node awaits a restore"),
        }
        print(results(&[], &[], args.json))?;
        Ok(End::Done)
    };
    operator::with(builder, interrupt, keys, args.target.timeout(), work).await
}

async fn lift(network: &Network) -> anyhow::Result<()> {
    network.groups().lift_await_restore().await?;
    note("the network no longer awaits a restore");
    Ok(())
}

/// The groups of the backup that the arguments name.
fn chosen(manifest: &Manifest, args: &Restore) -> anyhow::Result<Vec<Saved>> {
    manifest.gaps.warn();
    let mut groups = manifest.groups.clone();
    let is_family = |name: &str| {
        manifest
            .groups
            .iter()
            .any(|saved| saved.as_directory() == Some(name))
    };
    let covers = |name: &str, saved: &Saved| {
        let family = saved
            .as_key()
            .map(|(family, _)| family)
            .or(saved.as_directory());
        saved.group == name || (family == Some(name) && is_family(name))
    };
    for name in &args.groups {
        let is_saved = groups.iter().any(|saved| covers(name, saved));
        ensure!(
            is_saved,
            "the backup has no group `{}`; `mosaik verify DIR` lists its groups",
            printable(name)
        );
    }
    manifest.links.check();
    if !args.groups.is_empty() {
        groups.retain(|saved| args.groups.iter().any(|name| covers(name, saved)));
        manifest.links.warn_of_halves(&Vec::from_iter(
            groups.iter().map(|saved| saved.group.clone()),
        ));
    }
    for saved in groups.iter().filter(|saved| !saved.current) {
        ensure!(
            args.run_effects || !saved.contradicted,
            "{}; `--run-effects` accepts that",
            export::describe_contradicted(&saved.group)
        );
        note(format_args!(
            "warning: the saved state of `{}` may lack acknowledged writes",
            printable(&saved.group)
        ));
    }
    Ok(groups)
}

struct Restorer<'a> {
    network: &'a Network,
    operator: &'a Operator,
    links: &'a Links,
    /// The groups of the backup that may be keys.
    keys: &'a [&'a str],
    args: &'a Restore,
    dir: &'a Path,
    groups: &'a [Saved],
    /// In the order of `groups`.
    checked: Vec<Checked>,
    access: Access,
    export_access: Access,
    /// The keys that this run leaves deleted.
    deleted: RefCell<Vec<String>>,
    /// The groups that may have to convert their states, and whether each is a store.
    converted: RefCell<VecMap<String, bool>>,
}

/// Marks a failure that a repetition cannot mend.
#[derive(Debug, thiserror::Error)]
#[error("the backup does not fit the running program")]
struct Unfit;

/// The groups whose states `--replace` discards.
#[derive(Default)]
struct Live<'a> {
    linked: Vec<String>,
    others: Vec<&'a str>,
}

/// By position in the backup, the version at which a group got its state, or `None` if an earlier run restored the group.
type Versions = VecMap<usize, Option<u64>>;

impl Restorer<'_> {
    async fn restore_all(&self) -> anyhow::Result<Vec<Option<u64>>> {
        let mut versions = Versions::new();
        let all = self.groups.len();
        let partial =
            |done| format!("only {done} of {all} groups are restored; run the command again");
        let mut holds = Vec::new();
        if self.args.replace && !self.network.groups().is_restore_awaited() {
            Box::pin(keyed::check_hosted(self.network, &self.access, self.groups))
                .await
                .context(UNCHANGED)?;
        }
        while versions.len() < all {
            let outcome = || match versions.len() {
                0 => UNCHANGED.into(),
                done => partial(done),
            };
            let ready = self.next_round(&versions).await.with_context(outcome)?;
            let deliveries = Box::pin(self.bring(&ready)).await.with_context(outcome)?;
            if self.args.replace {
                let live = self.live(&ready).await.with_context(outcome)?;
                // A live sender would give a restored receiver messages that the restored sender lacks.
                let held = self.operator.hold(&live.linked).await;
                holds.push(
                    held.context("cannot hold the outboxes")
                        .with_context(outcome)?,
                );
                if !self.args.saving.no_save {
                    self.save(&live)
                        .await
                        .context(UNSAVED)
                        .with_context(outcome)?;
                }
            }
            let imported = Box::pin(self.import(ready, deliveries, &mut versions)).await;
            let is_unfit = imported.as_ref().is_err_and(anyhow::Error::is::<Unfit>);
            imported.with_context(|| match versions.len() {
                done if is_unfit => format!("only {done} of {all} groups are restored"),
                done => partial(done),
            })?;
            Box::pin(self.skip_deleted(&mut versions)).await?;
        }
        // The imports have replaced these holds, so a release would not find them.
        drop(holds);
        Ok(versions.into_values().collect())
    }

    async fn import(
        &self,
        ready: VecMap<usize, bool>,
        mut deliveries: VecMap<usize, Delivery<'_>>,
        versions: &mut Versions,
    ) -> anyhow::Result<()> {
        // A sender without a hold delivers from its import on, and any group may create keys from its import on.
        let rank = |at: usize| {
            let group = &self.groups[at].group;
            // A conversion may fail, so it comes before other states are discarded. A store creates no keys.
            let is_store = self.converted.borrow().get(group).copied();
            let is_first = is_store == Some(true) && self.groups[at].as_key().is_none();
            (
                self.links.unheld.contains(group),
                !is_first,
                self.groups[at].as_directory().is_none(),
                is_store.is_none(),
            )
        };
        let mut ready = Vec::from_iter(ready);
        ready.order_by_key(|(at, _)| (rank(*at), *at));
        let is_small = |at: usize| is_small_key(&self.groups[at]) && !rank(at).0;
        for batch in ready.chunk_by(|(one, _), (next, _)| is_small(*one) && is_small(*next)) {
            let imports = stream::iter(batch.iter().zip(versions.len() + 1..)).map(
                |(&(at, is_missing), number)| {
                    note(format_args!("group {number} of {}", self.groups.len()));
                    let delivery = deliveries.remove(&at);
                    async move {
                        match is_missing {
                            true => (at, self.restore(&self.groups[at], delivery).await),
                            false => (at, Ok(None)),
                        }
                    }
                },
            );
            let mut imports = imports.buffer_unordered(CONCURRENT_KEYS);
            while let Some((at, version)) = imports.next().await {
                versions.insert(at, version?);
                note(format_args!(
                    "`{}` is restored",
                    printable(&self.groups[at].group)
                ));
            }
        }
        Ok(())
    }

    /// A repeated restore keeps the changes since its first run, and the deletion of a key is such a change.
    async fn skip_deleted(&self, done: &mut Versions) -> anyhow::Result<()> {
        let earlier = done.iter().filter(|(_, version)| version.is_none());
        for family in Vec::from_iter(earlier.filter_map(|(at, _)| self.groups[*at].as_directory()))
        {
            let listed = keyed::phases(self.network, &self.access, family).await?;
            for (at, saved @ Saved { group, .. }) in self.groups.iter().enumerate() {
                if let Some((of, key)) = saved.as_key()
                    && let Some(listed) = &listed
                    && of == family
                    && !done.contains_key(&at)
                    && !self.args.groups.contains(group)
                    && listed
                        .get(key)
                        .is_none_or(|phase| *phase == KeyPhase::Deleting)
                {
                    note(printable(&format!(
                        "`{group}` has been deleted since its directory was restored; name it to restore it"
                    )));
                    done.insert(at, None);
                    self.deleted.borrow_mut().push(group.clone());
                }
            }
        }
        Ok(())
    }

    /// The positions of the groups that the next round asks. A key without hosts is founded once its directory is restored.
    async fn due(&self, done: &Versions) -> anyhow::Result<Vec<usize>> {
        let saved = |at: &usize| &self.groups[*at];
        let mut due = Vec::from_iter((0..self.groups.len()).filter(|at| !done.contains_key(at)));
        let pending = Vec::from_iter(due.iter().map(saved).filter_map(Saved::as_directory));
        due.retain(|at| {
            saved(at)
                .as_key()
                .is_none_or(|(family, _)| !pending.contains(&family))
                || is_hosted(self.network, &saved(at).group)
        });
        keyed::prepare(
            self.network,
            &self.access,
            &Vec::from_iter(due.iter().map(saved)),
        )
        .await?;
        Ok(due)
    }

    /// Brings the segments of topics to their members, before any state of the round changes.
    async fn bring(
        &self,
        ready: &VecMap<usize, bool>,
    ) -> anyhow::Result<VecMap<usize, Delivery<'_>>> {
        let mut deliveries = VecMap::new();
        for (at, is_missing) in ready {
            let saved = &self.groups[*at];
            if *is_missing && saved.segments.is_some_and(|segments| segments.count > 0) {
                let brought =
                    Delivery::bring(self.network, self.operator, &self.access, self.dir, saved)
                        .await;
                let brought = brought.with_context(|| format!("cannot restore `{}`", saved.group));
                deliveries.insert(*at, brought.map_err(Failure::Lasting)?);
            }
        }
        Ok(deliveries)
    }

    /// Pauses the groups that this run has skipped, because the run that has restored them may have lacked `--paused`.
    async fn pause_earlier(&self, versions: &[Option<u64>]) -> anyhow::Result<()> {
        let groups = self.network.groups();
        for (Saved { group, .. }, version) in self.groups.iter().zip(versions) {
            let is_deleted = self.deleted.borrow().contains(group);
            if version.is_none() && !is_deleted {
                let paused = groups.set_paused(group, true, self.access.key(group)).await;
                paused.with_context(|| {
                    format!("`{}` is restored, but may not be paused", printable(group))
                })?;
            }
        }
        Ok(())
    }

    async fn release(&self) -> anyhow::Result<()> {
        let release = Release {
            network: self.network,
            operator: self.operator,
            access: &self.export_access,
            links: self.links,
            keys: self.keys,
            restored: self
                .groups
                .iter()
                .map(|saved| &saved.group)
                .filter(|group| !self.deleted.borrow().contains(group))
                .collect(),
            is_last: self.args.lift,
        };
        release.vouch_for_links().await?;
        if self.args.replace {
            release.check_replaced().await?;
        }
        release.run().await
    }

    /// Waits until all remaining groups accept their states, or a round may begin with some. Returns for each
    /// of these groups whether it still lacks the state. A failure names each group that does not accept.
    async fn next_round(&self, done: &Versions) -> anyhow::Result<VecMap<usize, bool>> {
        let all = self.groups.len();
        let mut asked = Box::pin(self.due(done)).await?;
        let mut ready = VecMap::new();
        let mut refused = 0;
        let mut waits_since = None;
        loop {
            let is_late =
                waits_since.is_some_and(|since| rt::now() - since >= self.args.target.timeout());
            let checks = stream::iter(std::mem::take(&mut asked)).map(|at| async move {
                (
                    at,
                    self.check_group(&self.groups[at], &self.checked[at]).await,
                )
            });
            let answers: Vec<_> = checks.buffered(CONCURRENT_CHECKS).collect().await;
            for (at, answer) in answers {
                let group = &self.groups[at].group;
                match answer {
                    Ok(is_missing) => _ = ready.insert(at, is_missing),
                    Err(Failure::Passing(why)) if !is_late => {
                        if waits_since.is_none() {
                            note(printable(&format!("waiting for `{group}`: {why:#}")));
                        }
                        asked.push(at);
                    }
                    Err(Failure::Passing(why) | Failure::Lasting(why)) => {
                        note(printable(&format!("cannot restore `{group}`: {why:#}")));
                        refused += 1;
                    }
                }
            }
            let is_awaited = self.network.groups().is_restore_awaited();
            let are_absent = !asked.iter().any(|at| self.exists(*at));
            // Before a state is discarded, each group that exists must have answered. In a live network, all must exist.
            let may_begin = match self.args.replace {
                true => is_awaited && are_absent,
                false => is_awaited || are_absent,
            };
            let is_decided = if refused > 0 {
                is_awaited
            } else {
                may_begin && !ready.is_empty()
            };
            if asked.is_empty() || is_decided {
                if is_late && refused > 0 && is_awaited {
                    note(JOIN_FIRST);
                }
                ensure!(
                    refused == 0,
                    "{refused} of {all} groups cannot take the backup"
                );
                return Ok(ready);
            }
            waits_since.get_or_insert_with(rt::now);
            rt::sleep(RETRY).await;
        }
    }

    /// Whether any node takes part in the group at this position.
    fn exists(&self, at: usize) -> bool {
        let id = GroupId::from_name(&self.groups[at].group);
        self.network
            .discovery()
            .catalog()
            .iter()
            .any(|entry| entry.group(id).is_some())
    }

    async fn check_group(&self, saved: &Saved, checked: &Checked) -> Result<bool, Failure> {
        let groups = self.network.groups();
        let group = &checked.0.group;
        let key = self.access.key(group);
        let replace = self.args.replace;
        let attempt = async |at| {
            let types = saved.schema().map_err(Failure::Lasting)?;
            let is_topic = saved.segments.is_some();
            let answer = groups.check_restore(checked.clone(), types, at, key, replace, is_topic);
            accepted(answer.await)
        };
        let answer = self.access.round(self.network, group, &attempt).await?;
        if replace && let Some(converts) = answer {
            let types = saved.schema().map_err(Failure::Lasting)?;
            let is_store = types.is_some_and(|schema| schema.is_store());
            // A member converts an earlier state of a store without asking for its types.
            if converts || is_store {
                self.converted
                    .borrow_mut()
                    .insert(saved.group.clone(), is_store);
            }
        }
        Ok(answer.is_some())
    }

    /// A group that awaits a restore has no state.
    async fn live(&self, ready: &VecMap<usize, bool>) -> anyhow::Result<Live<'_>> {
        let groups = self.network.groups();
        let mut live = Live::default();
        for name in ready.keys().map(|at| &self.groups[*at].group) {
            let report = groups.report(name).await?;
            if report
                .answers()
                .any(|member| member.leads() && member.awaits_restore())
            {
                continue;
            }
            let silent = || format!("`{}` does not answer", printable(name));
            let attempt = async |member| is_linked(self.network, name, member).await;
            let answer = self.access.on_member(self.network, name, attempt).await;
            if answer.map_err(anyhow::Error::from).with_context(silent)? {
                live.linked.push(name.clone());
            } else {
                live.others.push(name);
            }
        }
        Ok(live)
    }

    /// Saves the current states as a backup of its own.
    async fn save(&self, live: &Live<'_>) -> anyhow::Result<()> {
        if live.linked.is_empty() && live.others.is_empty() {
            return Ok(());
        }
        let began = rt::unix_millis();
        let dir = self.args.saving.create_dir(Some(self.dir))?;
        let directory = Directory::claim(&dir)?;
        let mut stale = Vec::new();
        let linked = live.linked.iter().map(String::as_str);
        for group in linked.chain(live.others.iter().copied()) {
            if self.is_changed(group).await? {
                stale.push(group);
            }
        }
        let saver = Saver {
            network: self.network,
            access: &self.export_access,
            stale: Stale::Only(&stale),
            dir: &dir,
            earlier: Some(self.dir),
            topics: &[],
        };
        let plain = self.groups.iter().filter(|saved| saved.plain);
        let plain = plain.map(|saved| saved.group.clone()).collect();
        // Segments can take long. A first pass fetches them, so that the saved states are those just before the imports.
        if self.groups.iter().any(|saved| saved.segments.is_some()) {
            for early in Box::pin(together::save(
                saver,
                self.operator,
                &live.linked,
                Vec::new(),
                &plain,
            ))
            .await?
            .0
            {
                rt::fs::remove(&dir.join(&early.file))?;
            }
        }
        let (mut saved, links) =
            together::save(saver, self.operator, &live.linked, Vec::new(), &plain).await?;
        for name in &live.others {
            saved.push(saver.save(name).await?);
        }
        for saved in &mut saved {
            saved.plain = plain.contains(&saved.group);
        }
        saved.order_by(|a, b| a.group.cmp(&b.group));
        let network = self.args.target.watcher.network();
        directory.finish(&Manifest::new(
            network,
            began,
            saved,
            Gaps::default(),
            links,
        )?)?;
        note(format_args!(
            "the current states are saved in {}",
            dir.display()
        ));
        Ok(())
    }

    /// Whether a member cannot reproduce an entry. Its state is then never current, and the restore may be the remedy.
    async fn is_changed(&self, group: &str) -> anyhow::Result<bool> {
        let report = self.network.groups().report(group).await?;
        Ok(report.has_leader_with_quorum()
            && report
                .answers()
                .any(|member| member.changed_by_restart().is_some()))
    }

    async fn restore(
        &self,
        saved: &Saved,
        mut delivery: Option<Delivery<'_>>,
    ) -> anyhow::Result<Option<u64>> {
        let groups = self.network.groups();
        let group = &saved.group;
        let key = self.access.key(group);
        let replace = self.args.replace;
        let attempt = async |at| {
            let export = self.load(saved).await.map_err(Failure::Lasting)?;
            let header = export.header.clone();
            let types = saved.schema().map_err(Failure::Lasting)?;
            let answer = groups
                .restore(export, types, at, key, replace, saved.segments.is_some())
                .await;
            let importing = accepted(answer)?;
            Ok(importing.map(|importing| (importing, header)))
        };
        let failed = || format!("cannot restore `{}`", printable(group));
        if let Some(delivery) = &mut delivery {
            let confirmed = Box::pin(delivery.confirm()).await;
            confirmed.with_context(failed).map_err(Failure::Lasting)?;
        }
        let started = self.access.on_member(self.network, group, attempt).await;
        match started.map_err(anyhow::Error::from).with_context(failed)? {
            Some((mut importing, header)) => {
                importing.set_pausing(self.args.paused);
                let version = import::transfer(&mut importing, &header, !is_small_key(saved)).await;
                Ok(Some(version.map_err(failed_import)?))
            }
            None => Ok(None),
        }
    }

    async fn load(&self, saved: &Saved) -> anyhow::Result<Export> {
        let dir = self.dir.to_owned();
        let saved = saved.clone();
        rt::blocking(move || verify::load(&dir, &saved)).await
    }
}

fn failed_import(error: anyhow::Error) -> anyhow::Error {
    let is_unfit = matches!(
        error.downcast_ref::<ImportError>(),
        Some(ImportError::NoImport(ImportRefused::Unreadable(_)))
    );
    let error = anyhow::Error::from(Failure::Lasting(error));
    match is_unfit {
        true => error.context(Unfit),
        false => error,
    }
}

fn is_small_key(saved: &Saved) -> bool {
    saved.as_key().is_some() && saved.bytes <= SMALL && saved.segments.is_none()
}

/// Judges a member's answer to an offer. Returns `None` if the group is already restored.
fn accepted<T>(answer: Result<T, ImportError>) -> Result<Option<T>, Failure> {
    use ImportError::{Busy, NoImport, Unanswered};
    use ImportRefused::{AlreadyRestored, Closed, HasCommands, NoLeader, NotFounded, Superseded};
    match answer {
        Ok(accepted) => Ok(Some(accepted)),
        Err(NoImport(AlreadyRestored)) => Ok(None),
        Err(error @ NoImport(ImportRefused::Layout)) => Err(Failure::Lasting(anyhow::anyhow!(
            "{error}; if the group had not yet switched to new types, that is the program from before the deployment"
        ))),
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
