//! The operations on keys, without the program's types.

#[cfg(feature = "cli")]
use std::time::Duration;
use std::{fmt, sync::Arc};

use futures::{FutureExt, future::BoxFuture};
use mosaik_base::{
    id::{PeerId, keyed},
    status::suggest,
};

use super::{
    access::{Access, wait_if},
    deletion::{self, DeleteOptions, Deleted},
    error::KeyError,
    proto::{
        directory::{Change, Entry, Generation, KeyPhase},
        notes,
    },
};
use crate::{
    groups::{Groups, Options},
    key::check_key,
};

/// Lists and changes the keys of a keyed group, as `mosaik keyed` does. Keys are given as text.
///
/// Each operation is retried for the `command_timeout`, and then fails with the last [`KeyError`].
#[derive(Clone)]
pub struct Operator(pub(super) Arc<Access>);

/// A key as its directory lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyInfo {
    /// The key as text.
    pub key: String,
    /// The key's phase.
    pub phase: KeyPhase,
    /// Whether [`Keyed::keys`](super::Keyed::keys) lists the key.
    pub exists: bool,
    /// The nodes that hold the key, or are fetching it.
    pub hosts: Vec<PeerId>,
    /// The nodes that are giving the key up.
    pub leaving: Vec<PeerId>,
}

impl Operator {
    /// Connects to the named keyed group. The options `key`, `tickets` and `command_timeout` count.
    pub fn new(groups: &Groups, name: &str, options: Options) -> Self {
        Self(Arc::new(Access::new(
            name,
            groups.of(keyed::directory_name(name)).options(options),
        )))
    }

    /// Lists the keys of all phases, in the order of their texts.
    ///
    /// # Errors
    /// If the directory is down, or a host has keys of another directory.
    pub async fn list(&self) -> Result<Vec<KeyInfo>, KeyError> {
        let info = |(key, entry): (String, Entry)| KeyInfo {
            key,
            phase: entry.phase,
            exists: entry.exists(),
            hosts: entry.hosts.into_iter().collect(),
            leaving: entry.leaving.into_iter().collect(),
        };
        Ok(self.0.list().await?.into_iter().map(info).collect())
    }

    /// Whether [`Keyed::keys`](super::Keyed::keys) lists a key. Its hosts may be away.
    ///
    /// # Errors
    /// If the directory is down, or a host has keys of another directory.
    pub async fn exists(&self, key: &str) -> Result<bool, KeyError> {
        let found = self.0.find(key).await?;
        Ok(found.entry.is_some_and(|entry| entry.exists()))
    }

    /// See [`Keyed::create`](super::Keyed::create).
    ///
    /// # Errors
    /// See [`KeyError`].
    pub async fn create(&self, key: &str) -> Result<(), KeyError> {
        self.found(key, false).await
    }

    /// Founds a key that serves only after an [import](Groups::import), also in the place of a deleted key. Does nothing
    /// if the key is [`Founded`](KeyPhase::Founded).
    ///
    /// # Errors
    /// See [`KeyError`].
    pub async fn prepare_import(&self, key: &str) -> Result<(), KeyError> {
        self.found(key, true).await
    }

    /// See [`Keyed::delete`](super::Keyed::delete).
    ///
    /// # Errors
    /// See [`KeyError`].
    pub async fn delete(&self, key: &str) -> Result<(), KeyError> {
        let options = DeleteOptions::default();
        self.delete_with(key, options).await.map(drop)
    }

    /// See [`Keyed::delete_with`](super::Keyed::delete_with).
    ///
    /// # Errors
    /// See [`KeyError`].
    pub async fn delete_with(
        &self,
        key: &str,
        options: DeleteOptions,
    ) -> Result<Deleted, KeyError> {
        deletion::delete(&self.0, key, options).await
    }

    /// Deletes a key, even if it is unavailable or its outboxes have messages.
    ///
    /// # Errors
    /// [`KeyError::Unconfirmed`] while most of its hosts are away. If they are gone for good, call [`forget`](Self::forget).
    pub async fn discard(&self, key: &str) -> Result<(), KeyError> {
        let options = DeleteOptions::default().force();
        self.delete_with(key, options).await.map(drop)
    }

    /// Frees the name of a deleted key, so that it can get a second history. Hosts of the first history that return
    /// can serve it until they reach the directory.
    ///
    /// After an orderly deletion, the links of the second history start clean. After a forced deletion, the links that the first
    /// history has used wait for `mosaik outbox resume`.
    ///
    /// For a key that exists, lets hosts erase the other histories that they have set aside. Their exports stay.
    ///
    /// # Errors
    /// [`KeyError::Invalid`] if there is nothing to forget.
    pub async fn forget(&self, key: &str) -> Result<(), KeyError> {
        match self.0.change(Change::Forget(key.into())).await? {
            0 => Err(KeyError::Invalid(
                "the key is not deleted, and no other history of it is known".into(),
            )),
            _ => Ok(()),
        }
    }

    /// Moves a key from one host to the host `to`, or else to the best other host. Returns once `from` is no member.
    ///
    /// The balancing may move the key again, unless it is [paused](Self::set_balancing).
    ///
    /// A majority of the key's voters confirms the removal. A silent member can delay the confirmation by 5 s.
    ///
    /// # Errors
    /// If no host can take the key, or `to` fails during the move. A deletion of the key or a restore of the directory also
    /// fails the move. After [`KeyError::Unconfirmed`], the move continues.
    pub async fn move_key(
        &self,
        key: &str,
        from: PeerId,
        to: Option<PeerId>,
    ) -> Result<(), KeyError> {
        let found = self.0.find(key).await?;
        let epoch = found.epoch;
        let entry = found.entry.ok_or(KeyError::Unknown)?;
        let has_target = to.is_some_and(|target| entry.hosts.contains(&target));
        if entry.phase != KeyPhase::Founded {
            return Err(KeyError::Invalid("only a founded key can move".into()));
        } else if entry.hosts.contains(&from) && has_target {
            return Err(KeyError::Invalid("the target hosts the key already".into()));
        } else if entry.hosts.contains(&from) {
            self.0
                .replace(key, entry.generation, Some(from), to)
                .await?;
        } else if !has_target && (to.is_some() || !entry.lists(from)) {
            if to.is_none() {
                self.check_left(key, from).await?;
            }
            return Err(KeyError::Invalid(format!(
                "{} does not host the key",
                from.short()
            )));
        }
        self.0
            .repeat(&|| {
                self.check_moved(key, (epoch, entry.generation), from, to)
                    .boxed()
            })
            .await
    }

    /// Pauses or resumes the moves that even out zones and counts. A move that has been chosen still ends.
    ///
    /// The directory stores the choice, so it outlasts restarts. Absent and drained hosts are replaced in any case.
    ///
    /// # Errors
    /// If the directory is down, or this node is no host and lacks the operator's secret.
    pub async fn set_balancing(&self, is_on: bool) -> Result<(), KeyError> {
        self.0.change(notes::set_balancing(is_on)).await.map(drop)
    }

    /// Whether the balancing is not paused.
    ///
    /// # Errors
    /// If the directory is down, or no host answers.
    pub async fn is_balancing(&self) -> Result<bool, KeyError> {
        let access = &self.0;
        // The answer shows that this node has found the hosts.
        if let Err(error @ KeyError::Directory(_)) = access.find("").await {
            return Err(error);
        }
        if let Some(is_on) = access.is_balancing().await {
            return Ok(is_on);
        }
        Err(KeyError::Unconfirmed("no host has answered".into()))
    }

    /// Takes over the keys that hosts hold under other directories, and returns the number of those directories.
    ///
    /// Start all hosts first. Afterwards, a key whose hosts are all away can be created again.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub async fn adopt(&self) -> Result<usize, KeyError> {
        let access = &self.0;
        // The answer shows that this node has found the hosts.
        if let Err(error @ KeyError::Directory(_)) = access.find("").await {
            return Err(error);
        }
        access.meet(&access.survey("", false).await).await?;
        let count = access.change(Change::Adopt).await?;
        let is_pending = async || {
            access
                .survey("", false)
                .await
                .iter()
                .any(|answer| !answer.others.is_empty())
        };
        let directory = keyed::directory_name(&access.family);
        let end = suggest("group end --charter ID {}", &[&directory]);
        let why = format!(
            "a host still follows another directory; if two directories run, {end} ends one"
        );
        self.0
            .repeat(&|| async { wait_if(is_pending().await, &why) }.boxed())
            .await?;
        Ok(count)
    }

    /// Keeps keys from being founded or deleted during `lease`. Returns whether the hold `id` was in force.
    #[cfg(feature = "cli")]
    pub(crate) async fn hold(&self, id: u64, lease: Duration) -> Result<bool, KeyError> {
        let millis = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
        Ok(self.0.change(Change::Hold { id, millis }).await? > 0)
    }

    /// Asks the key's own members. The directory omits a member whose disk was wiped, or that has yet to claim the key
    /// after a restore.
    async fn check_left(&self, key: &str, peer: PeerId) -> Result<(), KeyError> {
        let report = self.0.reach.groups.report(self.0.name(key)).await;
        let report = report.map_err(|error| KeyError::Unconfirmed(error.to_string()))?;
        wait_if(
            !report.confirms_removal(peer),
            "the key's leader has not removed the old host",
        )
    }

    /// `seen` is the directory's epoch and the key's generation before the move.
    async fn check_moved(
        &self,
        key: &str,
        seen: (u64, Generation),
        from: PeerId,
        to: Option<PeerId>,
    ) -> Result<(), KeyError> {
        let found = self.0.find(key).await?;
        // A deletion and a restore also take `from` off the list.
        let is_same = |entry: &Entry| {
            entry.phase == KeyPhase::Founded && (found.epoch, entry.generation) == seen
        };
        let entry = found.entry.filter(is_same).ok_or_else(|| {
            KeyError::Invalid(
                "the key has been deleted, or its directory restored, during the move".into(),
            )
        })?;
        wait_if(entry.lists(from), "the new host has not caught up")?;
        self.check_left(key, from).await?;
        match to.filter(|target| !entry.hosts.contains(target)) {
            Some(to) => Err(KeyError::Invalid(format!(
                "the key has left {}, but another host has replaced the target {}",
                from.short(),
                to.short()
            ))),
            None => Ok(()),
        }
    }

    fn found<'a>(
        &'a self,
        key: &'a str,
        needs_import: bool,
    ) -> BoxFuture<'a, Result<(), KeyError>> {
        Box::pin(async move {
            check_key(key).map_err(|why| KeyError::Invalid(why.into()))?;
            match self.try_found(key, needs_import).await {
                Err(error) if error.is_transient() && !matches!(error, KeyError::Directory(_)) => {}
                known => return known,
            }
            self.0
                .repeat(&|| self.try_found(key, needs_import).boxed())
                .await?;
            // From now on, the key needs no directory.
            self.0
                .repeat(&|| {
                    async { wait_if(!self.0.is_announced(key), "no host announces the key") }
                        .boxed()
                })
                .await
        })
    }

    async fn try_found(&self, key: &str, needs_import: bool) -> Result<(), KeyError> {
        let found = self.0.find(key).await?;
        match found
            .entry
            .as_ref()
            .map(|entry| (entry.phase, entry.terms.needs_import))
        {
            _ if found.is_deleted && !needs_import => return Err(KeyError::Deleted),
            Some((KeyPhase::Founded, _)) => {
                let delete = suggest("keyed delete --force {}", &[&self.0.name(key)]);
                let why = format!(
                    "no running host holds the key; if its hosts are gone for good, run {delete} first"
                );
                return wait_if(needs_import && !self.0.is_announced(key), &why);
            }
            Some((KeyPhase::Restored, _)) if !needs_import => return Ok(()),

            Some((KeyPhase::Planned, is_for_import)) if is_for_import || !needs_import => {}
            _ => {
                self.0
                    .plan(key, &found, self.0.survey(key, false).await, needs_import)
                    .await?
            }
        }
        wait_if(true, "the hosts are still founding the key")
    }
}

impl fmt::Debug for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Operator").field(&self.0.family).finish()
    }
}
