//! Requests to the directory and to the hosts of one keyed group.

use std::{sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::{
    error::KeyError,
    machine::{CHANGE, FIND, Found, LIST, Listed},
    proto::{
        directory::{
            Change, Directory, DirectoryId, Entry, Generation, Outcome, Plan, Step, Terms,
        },
        duty::{Record, Stage},
        placement::Candidate,
    },
};
use crate::{
    groups::{GroupBuilder, GroupClient, Groups, Options, number},
    id::{GroupId, PeerId, keyed},
    rt, wire,
};

/// A host that is silent for this time counts as away.
pub(super) const SILENCE: Duration = Duration::from_secs(2);
/// The most surveys that a node has in flight for one keyed group.
const MAX_SURVEYS: usize = 16;

pub(super) struct Access {
    pub(super) groups: Groups,
    pub(super) family: String,
    pub(super) options: Options,
    directory: GroupClient<Directory>,
    surveys: Semaphore,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Question {
    pub(super) key: String,
    pub(super) counts_messages: bool,
}

/// A host's answer about one key.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) candidate: Candidate,
    pub(super) founders: usize,
    pub(super) record: Option<Record>,
    /// The directories of the host's keys, but for the directory that it follows.
    pub(super) others: Vec<DirectoryId>,
    /// Why the key must not be created.
    pub(super) objection: Option<String>,
    /// The number of messages in the key's outboxes, if they were counted. Only the key's leader counts.
    pub(super) messages: Option<u64>,
}

impl Access {
    pub(super) fn new(family: &str, directory: GroupBuilder<Directory>) -> Self {
        let (groups, options) = (directory.groups.clone(), directory.options.clone());
        let directory = directory.connect();
        // Existing keys work without the directory, so readiness must not wait for this client.
        directory
            .caller()
            .shared
            .is_link
            .store(true, Ordering::Release);
        Self {
            groups,
            family: family.into(),
            options,
            directory,
            surveys: Semaphore::new(MAX_SURVEYS),
        }
    }

    pub(super) fn me(&self) -> PeerId {
        self.groups.peer_table().mesh().me
    }

    pub(super) fn name(&self, key: &str) -> String {
        keyed::group_name(&self.family, key)
    }

    pub(super) async fn change(&self, change: Change) -> Result<usize, KeyError> {
        let outcome = self
            .directory
            .call::<_, Outcome>(number(CHANGE), &(change,))
            .await;
        outcome
            .map_err(KeyError::Directory)?
            .map_err(KeyError::denied)
    }

    pub(super) async fn step(
        &self,
        key: &str,
        generation: Generation,
        step: Step,
    ) -> Result<(), KeyError> {
        self.change(Change::Step(key.into(), generation, step))
            .await
            .map(drop)
    }

    /// Fails for a key that only another directory may know.
    pub(super) async fn find(&self, key: &str) -> Result<Found, KeyError> {
        let found: Found = self
            .directory
            .ask(number(FIND), &(key.to_owned(),))
            .await
            .map_err(KeyError::Directory)?;
        (found.is_whole || found.entry.is_some())
            .then_some(found)
            .ok_or(KeyError::OtherDirectory)
    }

    pub(super) async fn list(&self) -> Result<Vec<(String, Entry)>, KeyError> {
        let listed = self.directory.ask::<_, Listed>(number(LIST), &()).await;
        listed
            .map_err(KeyError::Directory)?
            .map_err(KeyError::denied)
    }

    /// Whether a live node announces that it holds the founded key.
    pub(super) fn is_announced(&self, key: &str) -> bool {
        let (peers, id) = (
            self.groups.peer_table(),
            GroupId::from_name(&self.name(key)),
        );
        peers
            .local_member(&id)
            .is_some_and(|it| it.announced_charter().is_some())
            || peers
                .catalog()
                .iter()
                .any(|it| it.group(id).is_some_and(|it| it.charter.is_some()))
    }

    /// Asks all live hosts about a key.
    pub(super) async fn survey(&self, key: &str, counts_messages: bool) -> Vec<Answer> {
        let _turn = self.surveys.acquire().await;
        let (peers, id) = (self.groups.peer_table(), self.directory.id());
        let mut hosts: Vec<_> = peers
            .catalog()
            .iter()
            .filter(|it| it.group(id).is_some())
            .map(|it| it.peer())
            .collect();
        hosts.extend(peers.local_member(&id).map(|_| self.me()));
        let question = Question {
            key: key.into(),
            counts_messages,
        };
        let answers = join_all(
            hosts
                .iter()
                .map(|host| rt::timeout(SILENCE, self.ask(*host, &question))),
        )
        .await;
        answers.into_iter().flatten().flatten().collect()
    }

    async fn ask(&self, host: PeerId, question: &Question) -> Option<Answer> {
        let question = Bytes::from(wire::encode(question).ok()?);
        let asked = async {
            self.groups
                .line(self.directory.id(), host, &self.options)
                .await?
                .ask(question)
                .await
        };
        let answer = Box::pin(asked).await.inspect_err(
            |error| tracing::debug!(?error, host = %host.short(), "a host does not answer"),
        );
        // A later version may append fields.
        Some(wire::decode_first(&answer.ok()?).ok()?.0)
    }

    /// Tells the directory of the other directories that the hosts have named.
    pub(super) async fn meet(&self, answers: &[Answer]) -> Result<(), KeyError> {
        for other in answers.iter().flat_map(|it| &it.others) {
            self.change(Change::Meet(*other)).await?;
        }
        Ok(())
    }

    /// Plans a new generation, unless a host has the key. `answers` must be newer than `found`.
    pub(super) async fn plan(
        &self,
        key: &str,
        found: &Found,
        answers: Vec<Answer>,
        needs_import: bool,
    ) -> Result<(), KeyError> {
        if let Some(why) = answers.iter().find_map(|it| it.objection.clone()) {
            return Err(KeyError::Invalid(why));
        }
        self.meet(&answers).await?;
        let is_held = |record: Record| {
            record.stage == Stage::Founded || (record.stage == Stage::SetAside && !needs_import)
        };
        if self.is_announced(key) || answers.iter().filter_map(|it| it.record).any(is_held) {
            return Err(KeyError::Unconfirmed(
                "a node holds the key, and the directory has not adopted it yet".into(),
            ));
        }
        let founders = answers.iter().map(|it| it.founders).max();
        let founders = founders.ok_or_else(|| KeyError::Unconfirmed("no host answers".into()))?;
        let plan = Plan {
            seen: (found.epoch, found.entry.as_ref().map(|it| it.generation)),
            terms: Terms {
                founders,
                needs_import,
            },
            candidates: answers.into_iter().map(|it| it.candidate).collect(),
        };
        self.change(Change::Plan(key.into(), plan)).await.map(drop)
    }

    /// Adds the host `new`, or else the best host, in the place of `old`.
    pub(super) async fn replace(
        &self,
        key: &str,
        generation: Generation,
        old: Option<PeerId>,
        new: Option<PeerId>,
    ) -> Result<(), KeyError> {
        let mut candidates: Vec<_> = self
            .survey(key, false)
            .await
            .into_iter()
            .map(|it| it.candidate)
            .collect();
        candidates.retain(|it| new.is_none_or(|new| new == it.peer));
        // A refusal would keep the directory awake, and grow its log.
        if let Some(entry) = self.find(key).await?.entry
            && !candidates
                .iter()
                .any(|it| it.is_willing && !entry.hosts.contains(&it.peer))
        {
            let have = entry.hosts.iter().filter(|it| Some(**it) != old).count();
            return Err(KeyError::TooFewHosts {
                have,
                need: entry.terms.founders,
                full: 0,
            });
        }
        self.step(key, generation, Step::Replace(old, candidates))
            .await
    }
}
