//! Requests to the directory and to the hosts of one keyed group.

use std::{
    sync::{Mutex, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use mosaik_base::{
    compact::{VecMap, VecSet},
    id::{GroupId, PeerId, keyed},
    rt::{self, Backoff, Instant, lock},
    status, wire,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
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
    groups::{GroupBuilder, GroupClient, GroupError, layer::CharterId, number},
    operator::Reach,
    outbox::{HostRequest, Undelivered},
};

/// A host that is silent for this time counts as away.
pub(super) const SILENCE: Duration = Duration::from_secs(2);
/// The most surveys that a node has in flight for one keyed group.
const MAX_SURVEYS: usize = 16;
/// The pause after a refusal, which has cost the directory a log entry.
const AFTER_REFUSAL: Duration = Duration::from_millis(500);
/// The pause between two reads of the directory while an operation is in flight.
pub(super) const POLL: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));

pub(super) struct Access {
    pub(super) reach: Reach,
    pub(super) family: String,
    directory: GroupClient<Directory>,
    surveys: Semaphore,
    /// When each host has last let a survey wait. The surveys that have queued meanwhile skip that host.
    silent: Mutex<VecMap<PeerId, Instant>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Returns an [`Answer`].
    Describe(Question),
    /// Returns whether the balancing is on, or `None` while the directory is down.
    IsBalancing,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Question {
    pub(super) key: String,
    pub(super) counts_messages: bool,
}

/// A host's answer about one key.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) candidate: Candidate,
    pub(super) founders: usize,
    /// The charter and the id of the directory that the host follows, if that directory has a leader.
    pub(super) follows: Option<(CharterId, DirectoryId)>,
    pub(super) record: Option<Record>,
    /// The directories of the host's keys, but for the directory that it follows.
    pub(super) others: Vec<DirectoryId>,
    /// Why the key must not be created.
    pub(super) objection: Option<String>,
    /// The messages in the key's outboxes, if they were counted. Only the key's leader counts.
    pub(super) messages: Option<Undelivered>,
    pub(super) remains: Remains,
}

/// The further findings of a key's leader that has counted the messages.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Remains {
    /// Each timer method with pending timers, and their number.
    pub(super) timers: Vec<(String, usize)>,
    /// The encoded positions of the links of a frozen key.
    pub(super) ends: Vec<u8>,
}

impl Access {
    pub(super) fn new(family: &str, directory: GroupBuilder<Directory>) -> Self {
        let reach = Reach::of(&directory);
        let directory = directory.connect();
        // Existing keys work without the directory, so readiness must not wait for this client.
        directory
            .caller()
            .shared
            .as_client
            .is_internal
            .store(true, Ordering::Release);
        Self {
            reach,
            family: family.into(),
            directory,
            surveys: Semaphore::new(MAX_SURVEYS),
            silent: Mutex::default(),
        }
    }

    pub(super) fn me(&self) -> PeerId {
        self.reach.groups.peer_table().mesh().me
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

    /// Applies the changes with no other change between them. A denial does not stop the later changes.
    pub(super) async fn change_all(&self, changes: Vec<Change>) -> Result<Vec<Outcome>, KeyError> {
        let arguments = changes.into_iter().map(|change| (change,));
        let outcomes = self.directory.call_many(number(CHANGE), arguments);
        outcomes.await.map_err(KeyError::Directory)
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
        let catalog = self.reach.catalog();
        let charters: Vec<_> = catalog
            .charters(self.directory.id())
            .chain(
                self.directory
                    .caller()
                    .charter()
                    .map(|charter| *charter.as_bytes()),
            )
            .collect();
        if charters.windows(2).all(|pair| pair[0] == pair[1]) {
            let listed = self.listed().await?;
            // A directory that was founded again is empty until the old hosts have reported their keys.
            if !listed.is_empty() {
                return Ok(listed);
            }
        }
        self.meet(&self.survey("", false).await).await?;
        self.listed().await
    }

    async fn listed(&self) -> Result<Vec<(String, Entry)>, KeyError> {
        let listed = self.directory.ask::<_, Listed>(number(LIST), &()).await;
        listed
            .map_err(KeyError::Directory)?
            .map_err(KeyError::denied)
    }

    /// Whether a live node announces that it holds the founded key.
    pub(super) fn is_announced(&self, key: &str) -> bool {
        let peers = self.reach.groups.peer_table();
        let id = GroupId::from_name(&self.name(key));
        peers
            .local_member(&id)
            .is_some_and(|member| member.announced_charter().is_some())
            || peers.catalog().has_holder(id)
    }

    /// Whether the catalog lists a host that could join the entry's hosts.
    pub(super) fn has_spare(&self, entry: &Entry) -> bool {
        let catalog = self.reach.catalog();
        let hosts = catalog.iter().filter(|node| {
            node.group(self.directory.id())
                .is_some_and(|announced| announced.writer)
        });
        hosts
            .map(|node| node.peer())
            .chain([self.me()])
            .any(|peer| !entry.hosts.contains(&peer))
    }

    /// Asks all live hosts about a key.
    pub(super) async fn survey(&self, key: &str, counts_messages: bool) -> Vec<Answer> {
        let queued = rt::now();
        let _turn = self.surveys.acquire().await;
        let mut hosts = self.hosts();
        lock(&self.silent).retain(|host, _| hosts.contains(host));
        hosts.retain(|host| lock(&self.silent).get(host).is_none_or(|at| *at <= queued));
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
        for (host, answer) in hosts.iter().zip(&answers) {
            if answer.is_err() {
                lock(&self.silent).insert(*host, rt::now());
            }
        }
        let mut answers: Vec<Answer> = answers.into_iter().flatten().flatten().collect();
        let own = self.directory.caller().charter();
        for answer in &mut answers {
            let other = answer
                .follows
                .filter(|(charter, _)| own.is_some_and(|own| own != *charter));
            answer.candidate.is_willing &= answer.follows.is_some() && other.is_none();
            answer
                .others
                .extend(other.map(|(_, id)| id).filter(|id| *id != 0));
        }
        answers
    }

    fn hosts(&self) -> Vec<PeerId> {
        let peers = self.reach.groups.peer_table();
        let id = self.directory.id();
        let mut hosts: Vec<_> = peers.catalog().participants(id).collect();
        hosts.extend(peers.local_member(&id).map(|_| self.me()));
        hosts
    }

    /// Has a host read linearizably whether the balancing is on. Returns `None` if no host can.
    pub(super) async fn is_balancing(&self) -> Option<bool> {
        for host in self.hosts() {
            let asked = self.request(host, Request::IsBalancing);
            if let Ok(Some(Some(is_on))) = rt::timeout(SILENCE, asked).await {
                return Some(is_on);
            }
        }
        None
    }

    async fn request<T: DeserializeOwned>(&self, host: PeerId, request: Request) -> Option<T> {
        let request = Bytes::from(wire::encode(&HostRequest::OfKeyed(request)).ok()?);
        let asked = async {
            let mut line = self.reach.line(self.directory.id(), host).await?;
            line.ask(request, None).await
        };
        let answer = Box::pin(asked).await.inspect_err(
            |error| tracing::debug!(?error, host = %host.short(), "a host does not answer"),
        );
        wire::decode(&answer.ok()?).ok()
    }

    async fn ask(&self, host: PeerId, question: &Question) -> Option<Answer> {
        self.request(host, Request::Describe(question.clone()))
            .await
    }

    /// Tells the directory of the other directories that the hosts have named.
    pub(super) async fn meet(&self, answers: &[Answer]) -> Result<(), KeyError> {
        for other in VecSet::from_iter(answers.iter().flat_map(|answer| &answer.others)) {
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
        if let Some(why) = answers.iter().find_map(|answer| answer.objection.clone()) {
            return Err(KeyError::Invalid(why));
        }
        self.meet(&answers).await?;
        let is_set_aside = !needs_import && has_record(&answers, Stage::SetAside);
        if self.is_announced(key) || has_record(&answers, Stage::Founded) || is_set_aside {
            return Err(KeyError::Unconfirmed(
                "a node holds the key, and the directory has not adopted it yet".into(),
            ));
        }
        let founders = answers.iter().map(|answer| answer.founders).max();
        let founders = founders.ok_or_else(|| KeyError::Unconfirmed("no host answers".into()))?;
        let plan = Plan {
            seen: (
                found.epoch,
                found.entry.as_ref().map(|entry| entry.generation),
            ),
            terms: Terms {
                founders,
                needs_import,
            },
            candidates: answers.into_iter().map(|answer| answer.candidate).collect(),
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
            .map(|answer| answer.candidate)
            .collect();
        candidates.retain(|candidate| new.is_none_or(|new| new == candidate.peer));
        if let Some(new) = new
            && candidates.is_empty()
        {
            return Err(KeyError::Invalid(format!(
                "the target {} does not answer, or is no host of this keyed group",
                new.short()
            )));
        }
        // A refusal would keep the directory awake, and grow its log.
        if let Some(entry) = self.find(key).await?.entry
            && !candidates
                .iter()
                .any(|candidate| candidate.is_willing && !entry.hosts.contains(&candidate.peer))
        {
            let have = entry
                .hosts
                .iter()
                .filter(|host| Some(**host) != old)
                .count();
            return Err(KeyError::TooFewHosts {
                have,
                need: entry.terms.founders,
                full: 0,
            });
        }
        self.step(key, generation, Step::Replace(old, candidates))
            .await
    }

    /// Repeats an attempt after each transient error, for the `command_timeout`.
    pub(super) async fn repeat<'a>(
        &self,
        attempt: &(dyn Fn() -> BoxFuture<'a, Result<(), KeyError>> + Sync),
    ) -> Result<(), KeyError> {
        let patience = self.reach.patience();
        let mut poll = POLL;
        let mut is_in_doubt = false;
        let error = loop {
            let error = match attempt().await {
                Ok(()) => return Ok(()),
                Err(error) if error.is_transient() => error,
                Err(error) => break error,
            };
            is_in_doubt |= matches!(error, KeyError::Directory(GroupError::Timeout(_)));
            let pause = match error {
                KeyError::Held | KeyError::TooFewHosts { .. } => rt::jitter(AFTER_REFUSAL),
                _ => poll.step(),
            };
            if let Err(error) = patience.wait_or(pause, error).await {
                break error;
            }
        };
        // A change that has timed out can still commit, although a later attempt was rejected.
        if is_in_doubt && error.outcome() == status::Outcome::DidNotRun {
            return Err(KeyError::Unconfirmed(error.to_string()));
        }
        Err(error)
    }
}

pub(super) fn wait_if(is_pending: bool, why: &str) -> Result<(), KeyError> {
    match is_pending {
        true => Err(KeyError::Unconfirmed(why.into())),
        false => Ok(()),
    }
}

/// Whether any host has the key in this stage.
pub(super) fn has_record(answers: &[Answer], stage: Stage) -> bool {
    let mut records = answers.iter().filter_map(|answer| answer.record);
    records.any(|record| record.stage == stage)
}
