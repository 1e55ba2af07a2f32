//! The operations on keys, without the program's types.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};

use super::{
    access::{Access, Answer, SILENCE, has_record},
    error::KeyError,
    proto::{
        directory::{Change, Entry, Generation, KeyPhase, Step},
        duty::Stage,
    },
};
use crate::{
    groups::{Groups, Options},
    id::{PeerId, keyed},
    key::check_key,
    outbox::Undelivered,
    rt::{self, Backoff},
    status::suggest,
};

/// The pause after a refusal, which has cost the directory a log entry.
const AFTER_REFUSAL: Duration = Duration::from_millis(500);
/// The pause between two reads of the directory while an operation is in flight.
const POLL: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));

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
        self.remove(key, true).await
    }

    /// Deletes a key, even if it is unavailable or its outboxes have messages.
    ///
    /// # Errors
    /// [`KeyError::Unconfirmed`] while most of its hosts are away. If they are gone for good, call [`forget`](Self::forget).
    pub async fn discard(&self, key: &str) -> Result<(), KeyError> {
        self.remove(key, false).await
    }

    /// Frees the name of a deleted key, so that it can get a second history. Hosts of the first history that return
    /// can serve it until they reach the directory.
    ///
    /// A lane that has delivered to the first history waits for `mosaik outbox resume`.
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
    /// A majority of the key's voters confirms that. A silent member can delay the confirmation by 5 s.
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
        let (epoch, entry) = (found.epoch, found.entry.ok_or(KeyError::Unknown)?);
        let has_target = to.is_some_and(|it| entry.hosts.contains(&it));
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
        self.repeat(&|| {
            self.check_moved(key, (epoch, entry.generation), from, to)
                .boxed()
        })
        .await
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
                .any(|it| !it.others.is_empty())
        };
        let directory = keyed::directory_name(&access.family);
        let end = suggest("group end --charter ID {}", &[&directory]);
        let why = format!(
            "a host still follows another directory; if two directories run, {end} ends one"
        );
        self.repeat(&|| async { wait_if(is_pending().await, &why) }.boxed())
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
        let is_same =
            |it: &Entry| it.phase == KeyPhase::Founded && (found.epoch, it.generation) == seen;
        let entry = found.entry.filter(is_same).ok_or_else(|| {
            KeyError::Invalid(
                "the key has been deleted, or its directory restored, during the move".into(),
            )
        })?;
        wait_if(entry.lists(from), "the new host has not caught up")?;
        self.check_left(key, from).await?;
        match to.filter(|it| !entry.hosts.contains(it)) {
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
            check_key(key).map_err(KeyError::Invalid)?;
            match self.try_found(key, needs_import).await {
                Err(error) if error.is_transient() && !matches!(error, KeyError::Directory(_)) => {}
                known => return known,
            }
            self.repeat(&|| self.try_found(key, needs_import).boxed())
                .await?;
            // From now on, the key needs no directory.
            self.repeat(&|| {
                async { wait_if(!self.0.is_announced(key), "no host announces the key") }.boxed()
            })
            .await
        })
    }

    async fn try_found(&self, key: &str, needs_import: bool) -> Result<(), KeyError> {
        let found = self.0.find(key).await?;
        match found
            .entry
            .as_ref()
            .map(|it| (it.phase, it.terms.needs_import))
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

    fn remove<'a>(
        &'a self,
        key: &'a str,
        keeps_messages: bool,
    ) -> BoxFuture<'a, Result<(), KeyError>> {
        Box::pin(async move {
            let target = OnceLock::new();
            self.repeat(&|| self.try_remove(key, keeps_messages, &target).boxed())
                .await
        })
    }

    /// `target` keeps the attempts of one call to one generation. It holds `None` if the key was gone before the call.
    async fn try_remove(
        &self,
        key: &str,
        keeps_messages: bool,
        target: &OnceLock<Option<Generation>>,
    ) -> Result<(), KeyError> {
        let found = self.0.find(key).await?;
        let Some(entry) = found.entry else {
            let is_deleted = found.is_deleted && !found.may_return;
            if is_deleted {
                target.get_or_init(|| None);
            }
            let answers = self.0.survey(key, false).await;
            let is_held = has_record(&answers, Stage::Founded);
            wait_if(is_held, "a host still holds the key")?;
            return is_deleted.then_some(()).ok_or(KeyError::Unknown);
        };
        let generation = Some(entry.generation);
        if target.get().is_some_and(|it| *it != generation) {
            return Err(KeyError::Invalid(
                "the key has been restored or created again meanwhile, and is not deleted again"
                    .into(),
            ));
        }
        // The directory may plan an unfounded key again, and that is still the same key.
        if entry.phase != KeyPhase::Planned {
            target.get_or_init(|| generation);
        }
        let step = |step| self.0.step(key, entry.generation, step);
        if keeps_messages && matches!(entry.phase, KeyPhase::Founded | KeyPhase::Restored) {
            // A frozen key cannot drop the messages that it has delivered, so it must be empty before.
            let answers = self.0.survey(key, true).await;
            let has_outboxes = check_empty(&answers)?;
            if has_outboxes {
                check_present(&entry, &answers)?;
            }
            let id = rt::random_u64();
            step(Step::Freeze(id)).await?;
            let deleted = async {
                check_empty(&self.frozen(key, id, has_outboxes).await?)?;
                step(Step::Delete(Some(id))).await
            };
            if let Err(error) = deleted.await {
                return step(Step::Thaw(id)).await.and(Err(error));
            }
        } else if entry.phase != KeyPhase::Deleting {
            // A planned key may be founded, and send messages, before this step arrives.
            step(Step::Delete(keeps_messages.then(rt::random_u64))).await?;
            target.get_or_init(|| generation);
        }
        let forget = suggest("keyed forget {}", &[&self.0.name(key)]);
        Err(KeyError::Unconfirmed(format!(
            "most hosts have yet to erase the key; if they are gone for good, run {forget}"
        )))
    }

    /// Returns answers with a count that the leader has made after the hosts had stored the freeze.
    async fn frozen(&self, key: &str, id: u64, needs_all: bool) -> Result<Vec<Answer>, KeyError> {
        // A host that is added later begins frozen.
        let entry = self.0.find(key).await?.entry.ok_or(KeyError::Unknown)?;
        let (began, mut pause, mut is_frozen) = (rt::now(), POLL, false);
        loop {
            let answers = self.0.survey(key, is_frozen).await;
            let is_late = began.elapsed() > 2 * SILENCE;
            if answers.iter().any(|it| it.messages.is_some()) || (is_frozen && is_late) {
                return Ok(answers);
            }
            if needs_all && !is_frozen {
                check_present(&entry, &answers)?;
            }
            let has_stopped =
                |it: &Answer| match it.record.filter(|it| it.generation == entry.generation) {
                    Some(record) => record.freeze == Some(id),
                    None => !needs_all || !entry.hosts.contains(&it.candidate.peer),
                };
            if !is_frozen && answers.iter().all(has_stopped) {
                is_frozen = true;
                continue;
            }
            if is_late {
                return Err(KeyError::Undelivered(
                    "a host has not stopped its commands".into(),
                ));
            }
            rt::sleep(pause.step()).await;
        }
    }

    async fn repeat<'a>(
        &self,
        attempt: &(dyn Fn() -> BoxFuture<'a, Result<(), KeyError>> + Sync),
    ) -> Result<(), KeyError> {
        let patience = self.0.reach.patience();
        let mut poll = POLL;
        loop {
            let error = match attempt().await {
                Err(error) if error.is_transient() => error,
                result => return result,
            };
            let pause = match error {
                KeyError::Held | KeyError::TooFewHosts { .. } => rt::jitter(AFTER_REFUSAL),
                _ => poll.step(),
            };
            patience.wait_or(pause, error).await?;
        }
    }
}

/// A host that misses the freeze could take the lead after the count, and accept a command that sends a message.
fn check_present(entry: &Entry, answers: &[Answer]) -> Result<(), KeyError> {
    let mut hosts = entry.hosts.union(&entry.leaving);
    match hosts.find(|host| answers.iter().all(|it| it.candidate.peer != **host)) {
        Some(host) => Err(KeyError::Undelivered(format!(
            "its host {} does not answer, and could still add messages; bring that host back, or wait for its replacement",
            host.short()
        ))),
        None => Ok(()),
    }
}

/// Returns whether the key has outboxes.
fn check_empty(answers: &[Answer]) -> Result<bool, KeyError> {
    let counts = answers.iter().filter_map(|answer| answer.messages);
    let why = match counts.max_by_key(|messages| messages.count) {
        Some(messages) if messages.count == 0 => return Ok(messages.has_outboxes),
        Some(Undelivered { count, .. }) => format!(
            "{count} message(s) wait in its outboxes; if callers keep adding messages, stop those callers first"
        ),
        None => "it has no leader that could check its outboxes".into(),
    };
    Err(KeyError::Undelivered(why))
}

fn wait_if(is_pending: bool, why: &str) -> Result<(), KeyError> {
    match is_pending {
        true => Err(KeyError::Unconfirmed(why.into())),
        false => Ok(()),
    }
}

impl fmt::Debug for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Operator").field(&self.0.family).finish()
    }
}
