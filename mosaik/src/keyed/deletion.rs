//! Deletes a key.
//!
//! An orderly deletion freezes the key, checks that its outboxes are empty, and commits the deletion under that freeze.
//! It then records the final positions of the key's links in the directory.

use std::sync::{Mutex, OnceLock};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    id::PeerId,
    rt::{self, lock},
    status::suggest,
};
use tracing::warn;

use super::{
    access::{Access, Answer, POLL, SILENCE, has_record, wait_if},
    error::KeyError,
    proto::{
        directory::{Change, Entry, Generation, KeyPhase, Step},
        duty::Stage,
        notes::Deletion,
    },
};
use crate::outbox::Undelivered;

/// The choices of [`Keyed::delete_with`](super::Keyed::delete_with). By default, a deletion waits for empty outboxes, and leaves exports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    is_forced: bool,
    omits_export: bool,
}

impl DeleteOptions {
    /// Deletes the key even if it is unavailable, or its outboxes have messages. Those messages are lost.
    #[must_use]
    pub fn force(mut self) -> Self {
        self.is_forced = true;
        self
    }

    /// Lets the hosts erase the key without an export, so that only backups keep its state.
    #[must_use]
    pub fn without_export(mut self) -> Self {
        self.omits_export = true;
        self
    }
}

/// The result of a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deleted {
    /// Each timer method with timers that will never fire, and their number.
    ///
    /// The list is empty if the key had no leader, or was deleted before the call.
    pub timers: Vec<(String, usize)>,
}

pub(super) fn delete<'a>(
    access: &'a Access,
    key: &'a str,
    options: DeleteOptions,
) -> BoxFuture<'a, Result<Deleted, KeyError>> {
    Box::pin(async move {
        let removal = Removal {
            access,
            key,
            options,
            target: OnceLock::new(),
            timers: Mutex::default(),
            unrecorded: Mutex::default(),
        };
        access.repeat(&|| removal.attempt().boxed()).await?;
        let timers = lock(&removal.timers).clone();
        if !timers.is_empty() {
            let key = access.name(key);
            warn!(key, ?timers, "the timers of a deleted key will not fire");
        }
        Ok(Deleted { timers })
    })
}

/// The state that the attempts of one call share.
struct Removal<'a> {
    access: &'a Access,
    key: &'a str,
    options: DeleteOptions,
    /// Keeps the attempts to one generation. Holds `None` if the key was gone before the call.
    target: OnceLock<Option<Generation>>,
    timers: Mutex<Vec<(String, usize)>>,
    /// The note with the final positions, until the directory has confirmed it.
    unrecorded: Mutex<Option<Change>>,
}

impl Removal<'_> {
    async fn attempt(&self) -> Result<(), KeyError> {
        self.record_ends().await?;
        let found = self.access.find(self.key).await?;
        let Some(entry) = found.entry else {
            let is_deleted = found.is_deleted && !found.may_return;
            if is_deleted {
                self.target.get_or_init(|| None);
            }
            let answers = self.access.survey(self.key, false).await;
            let is_held = has_record(&answers, Stage::Founded);
            wait_if(is_held, "a host still holds the key")?;
            if !is_deleted {
                return Err(KeyError::Unknown);
            }
            return Ok(());
        };
        let generation = Some(entry.generation);
        if self
            .target
            .get()
            .is_some_and(|target| *target != generation)
        {
            return Err(KeyError::Invalid(
                "the key has been restored or created again meanwhile, and is not deleted again"
                    .into(),
            ));
        }
        // The directory may plan an unfounded key again, and that is still the same key.
        if entry.phase != KeyPhase::Planned {
            self.target.get_or_init(|| generation);
        }
        let is_forced = self.options.is_forced;
        if !is_forced && matches!(entry.phase, KeyPhase::Founded | KeyPhase::Restored) {
            self.delete_in_order(&entry).await?;
        } else if entry.phase != KeyPhase::Deleting {
            if entry.phase == KeyPhase::Founded {
                self.note_timers(&self.access.survey(self.key, true).await);
            }
            // A planned key may be founded, and send messages, before this step arrives.
            let step = Step::Delete((!is_forced).then(rt::random_u64));
            self.commit(entry.generation, vec![step]).await?;
            self.target.get_or_init(|| generation);
        }
        let forget = suggest("keyed forget {}", &[&self.access.name(self.key)]);
        Err(KeyError::Unconfirmed(format!(
            "most hosts have yet to erase the key; if they are gone for good, run {forget}"
        )))
    }

    async fn delete_in_order(&self, entry: &Entry) -> Result<(), KeyError> {
        let step = |step| self.access.step(self.key, entry.generation, step);
        // A frozen key cannot drop the messages that it has delivered, so it must be empty before.
        let answers = self.access.survey(self.key, true).await;
        let has_outboxes = check_empty(&answers)?;
        if has_outboxes {
            check_present(entry, &answers)?;
        }
        let id = rt::random_u64();
        step(Step::Freeze(id)).await?;
        if let Err(error) = self.delete_frozen(entry.generation, id, has_outboxes).await {
            return step(Step::Thaw(id)).await.and(Err(error));
        }
        self.record_ends().await
    }

    async fn delete_frozen(
        &self,
        generation: Generation,
        id: u64,
        has_outboxes: bool,
    ) -> Result<(), KeyError> {
        let (answers, have_all_stopped) = self.frozen(id, has_outboxes).await?;
        check_empty(&answers)?;
        self.note_timers(&answers);
        // A deletion also succeeds if another caller has deleted the key, perhaps after a thaw. The first step fails then.
        let steps = vec![Step::Founded, Step::Delete(Some(id))];
        let is_own = self.commit(generation, steps).await?;
        let leader = answers
            .into_iter()
            .find(|answer| !answer.remains.ends.is_empty() && is_frozen(answer, generation, id));
        // No host has taken a command between the count and the deletion, so the positions are final.
        if is_own
            && have_all_stopped
            && let Some(leader) = leader
        {
            *lock(&self.unrecorded) = Some(self.note(generation, leader.remains.ends));
        }
        Ok(())
    }

    /// Commits steps that end with the deletion, together with its note. Returns whether the earlier steps have succeeded too.
    async fn commit(&self, generation: Generation, steps: Vec<Step>) -> Result<bool, KeyError> {
        let deletion = steps.len() - 1;
        let change = |step| Change::Step(self.key.into(), generation, step);
        let mut changes = Vec::from_iter(steps.into_iter().map(change));
        changes.push(self.note(generation, Vec::new()));
        let outcomes = self.access.change_all(changes).await?;
        outcomes[deletion].map_err(KeyError::denied)?;
        Ok(outcomes.iter().all(Result::is_ok))
    }

    fn note(&self, generation: Generation, ends: Vec<u8>) -> Change {
        let deletion = Deletion {
            time: rt::unix_millis(),
            is_forced: self.options.is_forced,
            has_export: !self.options.omits_export,
            ends,
        };
        deletion.noted(self.key, generation)
    }

    async fn record_ends(&self) -> Result<(), KeyError> {
        let note = lock(&self.unrecorded).clone();
        if let Some(note) = note {
            self.access.change(note).await?;
            *lock(&self.unrecorded) = None;
        }
        Ok(())
    }

    fn note_timers(&self, answers: &[Answer]) {
        if let Some(leader) = answers.iter().find(|answer| answer.messages.is_some()) {
            lock(&self.timers).clone_from(&leader.remains.timers);
        }
    }

    /// Returns answers with a count that the leader has made after the hosts had stored the freeze.
    ///
    /// Also returns whether all hosts had stored the freeze. Without `needs_all`, a silent host is not awaited.
    async fn frozen(&self, id: u64, needs_all: bool) -> Result<(Vec<Answer>, bool), KeyError> {
        // A host that is added later begins frozen.
        let found = self.access.find(self.key).await?;
        let entry = found.entry.ok_or(KeyError::Unknown)?;
        let began = rt::now();
        let mut pause = POLL;
        let mut may_count = false;
        let mut have_all_stopped = false;
        loop {
            let answers = self.access.survey(self.key, may_count).await;
            let is_late = began.elapsed() > 2 * SILENCE;
            if answers.iter().any(|answer| answer.messages.is_some()) || (may_count && is_late) {
                return Ok((answers, have_all_stopped));
            }
            if needs_all && !may_count {
                check_present(&entry, &answers)?;
            }
            let is_awaited = |answer: &Answer| {
                !has_stopped(&entry, answer, id) && (needs_all || holds(answer, entry.generation))
            };
            if !may_count && !answers.iter().any(is_awaited) {
                may_count = true;
                have_all_stopped = silent_host(&entry, &answers).is_none()
                    && answers.iter().all(|answer| has_stopped(&entry, answer, id));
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
}

fn holds(answer: &Answer, generation: Generation) -> bool {
    let record = answer.record;
    record.is_some_and(|record| record.generation == generation)
}

fn is_frozen(answer: &Answer, generation: Generation, id: u64) -> bool {
    let freeze = answer.record.and_then(|record| record.freeze);
    holds(answer, generation) && freeze == Some(id)
}

/// Whether a node can accept no command for the key during the freeze `id`.
fn has_stopped(entry: &Entry, answer: &Answer, id: u64) -> bool {
    match holds(answer, entry.generation) {
        true => is_frozen(answer, entry.generation, id),
        false => !entry.hosts.contains(&answer.candidate.peer),
    }
}

fn silent_host(entry: &Entry, answers: &[Answer]) -> Option<PeerId> {
    let mut hosts = entry.hosts.union(&entry.leaving).copied();
    hosts.find(|host| answers.iter().all(|answer| answer.candidate.peer != *host))
}

/// A host that misses the freeze could take the lead after the count, and accept a command that sends a message.
fn check_present(entry: &Entry, answers: &[Answer]) -> Result<(), KeyError> {
    match silent_host(entry, answers) {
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
