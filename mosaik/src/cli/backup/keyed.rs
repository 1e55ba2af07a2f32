//! The keys of keyed groups: holds their lists for a backup, and founds them for a restore.
//!
//! A key that is created after the listing could take messages that the captured sender has dropped. The hold prevents that.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use mosaik_base::{
    compact::VecMap,
    rt::{self, Tasks},
    status::suggest,
};
use tokio::sync::oneshot;
use tracing::Span;

use super::{
    access::{Access, Failure},
    links::warn,
    manifest::Saved,
};
use crate::{
    cli::keyed::{CONCURRENT_KEYS, Family, is_hosted, is_keyed},
    keyed,
    network::Network,
    outbox::operator::Operator,
};

/// The hold of a killed command lapses after this time.
const LEASE: Duration = Duration::from_secs(15);
/// The pause between two renewals.
const RENEWAL: Duration = Duration::from_secs(3);

/// Keeps the keys of one keyed group from being created or deleted. Dropping the value releases the hold.
pub(super) struct Hold {
    pub(super) family: String,
    end: oneshot::Sender<()>,
    ended: oneshot::Receiver<anyhow::Result<()>>,
}

impl Hold {
    pub(super) async fn take(family: &Family<'_>, operator: &Operator) -> anyhow::Result<Self> {
        let (reply, taken) = oneshot::channel();
        let (end, ends) = oneshot::channel();
        let (result, ended) = oneshot::channel();
        let keys = family.operator.clone();
        let id = rt::random_u64();
        // The command's own thread blocks on files, and may be interrupted. A hold that is not released lapses.
        Tasks::new(Span::current()).spawn(operator.renewals.track_future(async move {
            let answer = keys.hold(id, LEASE).await;
            let is_taken = answer.is_ok();
            drop(reply.send(answer));
            if is_taken {
                drop(result.send(keep(&keys, id, ends).await));
            }
        }));
        taken.await??;
        Ok(Self {
            family: family.name.into(),
            end,
            ended,
        })
    }

    /// Fails unless the hold has lasted until now.
    pub(super) async fn release(self) -> anyhow::Result<()> {
        drop(self.end);
        let ended = self
            .ended
            .await?
            .with_context(|| format!("cannot hold the keys of `{}`", self.family));
        Ok(ended.map_err(Failure::Lasting)?)
    }
}

/// A renewal brings a lapsed hold back, so each answer counts.
async fn keep(
    keys: &keyed::Operator,
    id: u64,
    mut ends: oneshot::Receiver<()>,
) -> anyhow::Result<()> {
    let mut has_lasted = true;
    while has_lasted && rt::timeout(RENEWAL, &mut ends).await.is_err() {
        has_lasted = keys.hold(id, LEASE).await?;
    }
    has_lasted &= keys.hold(id, Duration::ZERO).await?;
    ensure!(has_lasted, "the hold has lapsed; run the command again");
    Ok(())
}

/// Founds each of these groups that is a key without hosts. Such a key serves only after its import.
pub(super) async fn prepare(
    network: &Network,
    access: &Access,
    groups: &[&Saved],
) -> anyhow::Result<()> {
    let keys = Vec::from_iter(
        groups
            .iter()
            .filter(|saved| !is_hosted(network, &saved.group))
            .filter_map(|saved| saved.as_key()),
    );
    for name in BTreeSet::from_iter(keys.iter().map(|(family, _)| *family)) {
        if !is_keyed(network, name) {
            continue;
        }
        let operator = &access.family(network, name).operator;
        let founding = stream::iter(keys.iter().filter(|(family, _)| *family == name)).map(
            |(_, key)| async move {
                operator
                    .prepare_import(key)
                    .await
                    .with_context(|| format!("cannot found `{name}/{key}`"))
            },
        );
        founding
            .buffer_unordered(CONCURRENT_KEYS)
            .try_collect::<()>()
            .await
            .map_err(Failure::Lasting)?;
    }
    Ok(())
}

/// The phase of each key, if the name is that of a keyed group.
pub(super) async fn phases(
    network: &Network,
    access: &Access,
    name: &str,
) -> anyhow::Result<Option<VecMap<String, keyed::KeyPhase>>> {
    if !is_keyed(network, name) {
        return Ok(None);
    }
    let family = access.family(network, name);
    let listed = family
        .operator
        .list()
        .await
        .with_context(|| family.unlisted())?;
    Ok(Some(
        listed
            .into_iter()
            .map(|info| (info.key, info.phase))
            .collect(),
    ))
}

/// Fails if a saved key exists on hosts that are away. After the import of its directory, it would get a second history.
pub(super) async fn check_hosted(
    network: &Network,
    access: &Access,
    saved: &[Saved],
) -> anyhow::Result<()> {
    let keys = Vec::from_iter(
        saved
            .iter()
            .filter(|saved| !is_hosted(network, &saved.group))
            .filter_map(Saved::as_key),
    );
    for name in BTreeSet::from_iter(keys.iter().map(|(family, _)| *family)) {
        for (key, phase) in phases(network, access, name).await?.unwrap_or_default() {
            let group = format!("{name}/{key}");
            let is_away = phase == keyed::KeyPhase::Founded
                && keys.contains(&(name, &key))
                && !is_hosted(network, &group);
            ensure!(
                !is_away,
                "no running host holds `{group}`; if its hosts are gone for good, run {} first",
                suggest("keyed delete --force {}", &[&group])
            );
        }
    }
    Ok(())
}

/// Warns of each key of a restored directory that this run has not restored.
pub(super) async fn warn_of_others(network: &Network, access: &Access, restored: &[Saved]) {
    for name in restored.iter().filter_map(Saved::as_directory) {
        if !is_keyed(network, name) {
            continue;
        }
        let listed = access.family(network, name).listed().await;
        let groups = listed
            .inspect_err(|error| warn(&format!("{error:#}")))
            .unwrap_or_default();
        for group in groups
            .iter()
            .filter(|group| restored.iter().all(|saved| saved.group != **group))
        {
            let fate = match is_hosted(network, group) {
                true => "keeps its state",
                false => "is unavailable until its hosts return, or you restore or delete it",
            };
            warn(&format!("`{group}` was not restored, and {fate}"));
        }
    }
}
