//! The state that the tasks of a host share, and the host's answers to other nodes.

use std::{
    any::TypeId,
    collections::BTreeSet,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    id::{
        GroupId, PeerId, Sentence,
        keyed::{MAX_HOSTED, directory_name},
    },
    rt::{self, lock, watch},
    status::{self, Alert, Code, Problem, Severity, Subject, line_name, suggest},
    wire::{self, EncodeError},
};
use mosaik_net::discovery;
use tokio::sync::Notify;

use super::records::Records;
use crate::{
    groups::{
        Group, Groups, Options, Refusal,
        facts::LocalGroup,
        layer::{Caller, Placed, Responder, Selector},
    },
    insight::KeyHost,
    keyed::{
        access::{Access, Answer, Question, Remains, Request, SILENCE},
        proto::{
            directory::{Directory, KeyPhase},
            duty::{Record, Stage},
            placement::Candidate,
        },
    },
    operator::Reach,
    outbox::{self, FinalLink, HostRequest, Inquiry, KeyRecord, LinkId, Positions, Undelivered},
};

/// The catalog can list a killed host for this long.
const STAYS_LISTED: Duration = Duration::from_secs(8);
/// The most problems that a host lists.
const MAX_PROBLEMS: usize = 16;

/// The functions that need the program's types.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    pub(crate) state: TypeId,
    pub(crate) join: fn(&Groups, String, Options, Option<Refusal>) -> Group<()>,
    pub(crate) connect: fn(&Groups, String, Options) -> Caller,
    pub(crate) is_key: fn(&str) -> bool,
}

pub(super) struct Host {
    pub(super) access: Arc<Access>,
    pub(super) kind: Kind,
    pub(super) began: rt::Instant,
    pub(super) founders: usize,
    pub(super) directory: Group<Directory>,
    pub(super) records: Records,
    /// Whether the host had no key at its start.
    pub(super) is_new: std::sync::OnceLock<bool>,
    /// The keys that have a task.
    pub(super) keys: Mutex<VecMap<String, Held>>,
    /// Notified after each change of the directory. `false` until the stored keys are opened.
    pub(super) changes: watch::Sender<bool>,
    /// Notified after each export that may expire.
    pub(super) exported: Notify,
    /// The problems that belong to no task of a key.
    pub(super) problems: Mutex<Vec<Problem>>,
}

/// The state of a key's task.
#[derive(Clone, Default)]
pub(super) struct Held {
    pub(super) record: Option<Record>,
    pub(super) member: Option<Group<()>>,
    /// Why the task's duty keeps failing.
    pub(super) failure: Option<String>,
}

impl Host {
    /// Says why this node cannot begin to host a key, if it cannot. Fails if the disk does.
    pub(super) async fn objection(&self, key: &str) -> Result<Option<String>, ErrorText> {
        let name = self.access.name(key);
        let me = self.access.me().short();
        if !(self.kind.is_key)(key) {
            return Ok(Some(format!(
                "{key:?} does not have the type of the keys on {me}"
            )));
        }
        let is_stray =
            self.access.reach.groups.holds(&name).await? && self.held(key).record.is_none();
        Ok(is_stray.then(|| format!("{me} has a group `{name}` that it does not know as a key; give the keyed group another name, or replace that node")))
    }

    /// Why this program cannot run the recorded types, if a hold or a key depends on them.
    fn misfit(&self) -> Option<String> {
        let selection = self.schemas().get();
        let Some(Placed::Unfit(why)) = &selection.placed else {
            return None;
        };
        // The record is outdated if this host runs all its keys, as after `ignore_stored_types` or the deletion of all older keys.
        let runs_all = {
            let keys = lock(&self.keys);
            let is_refused = |member: &Group<()>| member.joined().shared.routes().borrow().is_err();
            !keys.is_empty()
                && !keys
                    .values()
                    .filter_map(|held| held.member.as_ref())
                    .any(is_refused)
        };
        let is_needed = !runs_all
            && self
                .directory
                .look(|directory| !directory.entries.is_empty());
        (selection.state.is_held || is_needed).then(|| why.clone())
    }

    fn has_key_that_needs_order(&self) -> bool {
        let keys = lock(&self.keys);
        let mut members = keys.values().filter_map(|held| held.member.as_ref());
        members.any(|member| member.joined().shared.program().schemas().needs_order())
    }

    /// Keeps the directory from switching by itself while the keys cannot follow.
    pub(super) fn restrain_directory(&self) {
        let is_held = self.schemas().get().awaits_switch()
            && (self.misfit().is_some() || self.has_key_that_needs_order());
        self.schemas().upgrade().is_held_by_placed = is_held;
    }

    /// Says why a rollback would lose a new key, if it would.
    fn rollback_objection(&self) -> Option<String> {
        if let Some(why) = self.misfit() {
            let me = self.access.me().short();
            let upgrade = suggest("group upgrade {}", &[&directory_name(&self.access.family)]);
            return Some(format!(
                "the keys have types that {me} cannot run: {why}; deploy a program that fits, or give new keys its types with {upgrade}"
            ));
        }
        let selection = self.schemas().get();
        let is_unrecorded = selection.state.is_held
            && !selection.awaits_switch()
            && self.has_key_that_needs_order();
        is_unrecorded.then(|| {
            let upgrade = suggest("group upgrade {}", &[&self.access.family]);
            format!("the keys are held at types that the directory has not recorded, so a rollback would lose a new key; roll back, or run {upgrade}")
        })
    }

    /// The directory's schemas, which have the hold and the types for new keys.
    pub(super) fn schemas(&self) -> &Arc<Selector> {
        self.directory.joined().shared.program().schemas()
    }

    /// A problem that needs an operator.
    pub(super) fn fault(&self, code: Code, cause: String, remedy: &str) -> Problem {
        self.subject()
            .fault(code, cause, remedy)
            .raising(Alert::KeysStuck)
    }

    pub(super) fn risk(&self, code: Code, cause: impl Into<Sentence>, remedy: &str) -> Problem {
        self.subject().risk(code, cause, remedy)
    }

    pub(super) fn watch_advice(&self) -> String {
        let list = suggest("keyed list {}", &[&self.access.family]);
        format!("if this lasts, see {list} and the node's log")
    }

    fn subject(&self) -> Subject {
        Subject::new(status::Kind::Group, &line_name(&self.access.family))
    }

    /// The members of two generations never meet, so only the catalog shows a key that serves under two directories.
    fn doubled_keys(&self) -> Vec<Problem> {
        let discovery = &self.access.reach.groups.peer_table().mesh().discovery;
        let catalog = discovery.catalog();
        let me = discovery.me();
        let differs = |peer: &discovery::Entry, id| {
            let [own, other] = [&me, peer].map(|entry| entry.group(id)?.charter);
            own.zip(other).is_some_and(|(own, other)| own != other)
        };
        let strangers = Vec::from_iter(
            catalog
                .iter()
                .filter(|entry| differs(entry, self.directory.id())),
        );
        let keys = lock(&self.keys);
        let members = keys.values().filter_map(|held| held.member.as_ref());
        members
            .filter(|member| {
                strangers
                    .iter()
                    .any(|stranger| differs(stranger, member.id()))
            })
            .map(|member| {
                let end = suggest("group end --charter ID {}", &[self.directory.name()]);
                self.fault(
                    Code::FoundedTwice,
                    format!(
                        "`{}` has a second history under another directory",
                        member.name()
                    ),
                    &format!("end one charter of the directory with {end}"),
                )
            })
            .collect()
    }

    fn held(&self, key: &str) -> Held {
        lock(&self.keys).get(key).cloned().unwrap_or_default()
    }

    /// Without a count, the key is not deleted. The count of a frozen key is final.
    async fn count_messages(
        &self,
        member: &Group<()>,
        record: Record,
    ) -> Option<(Undelivered, Remains)> {
        let Reach { groups, options } = &self.access.reach;
        if record.freeze.is_some() {
            groups.flush_frozen(member.id()).await?;
        }
        let client = (self.kind.connect)(groups, member.name().into(), options.clone());
        client
            .shared
            .as_client
            .is_internal
            .store(true, Ordering::Release);
        let (messages, ends) = outbox::undelivered(&client).await.ok()?;
        let remains = Remains {
            timers: groups.count_timers(member.id()).await.unwrap_or_default(),
            ends: record.freeze.map(|_| ends).unwrap_or_default(),
        };
        Some((messages, remains))
    }

    async fn until_open(&self) {
        // `self` owns the sender, so the channel stays open.
        drop(self.changes.subscribe().wait_for(|is_open| *is_open).await);
    }

    async fn answer_sender(&self, inquiry: Inquiry) -> Result<Vec<u8>, EncodeError> {
        match inquiry {
            Inquiry::Positions(outbox) => {
                self.until_open().await;
                let founded = |(key, held): (&String, &Held)| {
                    held.record
                        .filter(|record| record.stage == Stage::Founded)?;
                    Some((key.clone(), held.member.as_ref()?.id()))
                };
                let keys = lock(&self.keys).iter().filter_map(founded).collect();
                wire::encode(&Positions::read(&self.access.reach.groups, &outbox, keys))
            }
            Inquiry::Deletions { key, link } => {
                let read = self
                    .directory
                    .read(|directory| key_record(directory, &key, &link));
                wire::encode(&read.await.ok())
            }
        }
    }

    async fn describe(&self, question: Question) -> Answer {
        let key = &question.key;
        self.until_open().await;
        let groups = &self.access.reach.groups;
        let objection = match self.held(key).record {
            Some(_) => Ok(None),
            None => self
                .objection(key)
                .await
                .map(|why| why.or_else(|| self.rollback_objection())),
        };
        let Held {
            record,
            member,
            failure,
        } = self.held(key);
        // The member of a deleted key has stopped, even if its state cannot be saved.
        let is_stuck = failure.is_some()
            && member.is_none()
            && record.is_some_and(|record| {
                self.directory
                    .look(|directory| directory.tombstones.contains(&record.generation))
            });
        let own = self.directory.look(|directory| directory.id);
        let others: BTreeSet<_> = lock(&self.keys)
            .values()
            .filter_map(|held| Some(held.record?.directory))
            .filter(|id| *id != own)
            .collect();
        let is_unfit = is_stuck
            || groups.is_draining()
            || !groups.peer_table().own_writers().has(&self.directory.id())
            || record.is_some_and(|record| record.stage == Stage::SetAside)
            || member.as_ref().is_some_and(|member| {
                is_evicted(member) || member.joined().shared.routes().borrow().is_err()
            });
        let counted = match member
            .filter(|member| question.counts_messages && member.is_leader())
            .zip(record)
        {
            Some((member, record)) => rt::timeout(SILENCE, self.count_messages(&member, record))
                .await
                .ok()
                .flatten(),
            None => None,
        };
        let (messages, remains) = counted.unzip();
        Answer {
            candidate: Candidate {
                peer: self.access.me(),
                zone: groups
                    .peer_table()
                    .spreading()
                    .zone()
                    .map(|zone| zone.to_string()),
                load: groups.memberships_beside(self.directory.id()),
                is_willing: !is_unfit && others.is_empty() && objection == Ok(None),
            },
            founders: self.founders,
            follows: self
                .directory
                .caller()
                .charter()
                .map(|charter| (charter, own)),
            record: record.filter(|_| !is_stuck),
            others: others.into_iter().collect(),
            objection: objection.unwrap_or_default(),
            messages,
            remains: remains.unwrap_or_default(),
        }
    }
}

impl Responder for Host {
    fn answer(&self, request: Bytes) -> BoxFuture<'_, Result<Vec<u8>, EncodeError>> {
        Box::pin(async move {
            match wire::decode(&request) {
                Ok(HostRequest::OfSender(inquiry)) => self.answer_sender(inquiry).await,
                Ok(HostRequest::OfKeyed(Request::Describe(question))) => {
                    wire::encode(&self.describe(question).await)
                }
                Ok(HostRequest::OfKeyed(Request::IsBalancing)) => {
                    wire::encode(&self.directory.read(Directory::is_balancing).await.ok())
                }
                // The caller takes this host for silent.
                Err(_) => Ok(Vec::new()),
            }
        })
    }
}

impl KeyHost for Host {
    fn family_of(&self, member: &Arc<LocalGroup>) -> Option<&str> {
        Arc::ptr_eq(member, &self.directory.joined().shared).then_some(&self.access.family)
    }

    fn is_starting(&self) -> bool {
        !*self.changes.borrow()
    }

    /// A new host may have taken the place of any absent host. A deployment must not stop the next host before the keys have moved.
    fn awaited_key(&self) -> Option<String> {
        let groups = &self.access.reach.groups;
        let me = self.access.me();
        let load = groups.memberships_beside(self.directory.id()) + lock(&self.keys).len();
        let may_replace = self.is_new.get() == Some(&true) && load < MAX_HOSTED;
        let entries = self.directory.look(|directory| directory.entries.clone());
        let catalog = self.access.reach.catalog();
        let mut founded = entries
            .iter()
            .filter(|(_, entry)| entry.phase == KeyPhase::Founded);
        founded.find_map(|(key, entry)| {
            let name = self.access.name(key);
            let id = GroupId::from_name(&name);
            let holds = |peer: &&PeerId| match **peer == me {
                true => self.held(key).member.is_some(),
                false => catalog.holders(id).any(|holder| holder == **peer),
            };
            let (present, absent): (Vec<&PeerId>, Vec<_>) =
                entry.hosts.union(&entry.leaving).partition(holds);
            let is_doubtful = self.began.elapsed() < STAYS_LISTED && !entry.lists(me);
            let is_short =
                is_doubtful || !absent.is_empty() || present.len() < entry.terms.founders;
            let is_awaited =
                (may_replace && is_short) || (absent.contains(&&me) && entry.hosts.contains(&me));
            (is_awaited && present.len() > entry.terms.founders / 2).then_some(name)
        })
    }

    fn problems(&self) -> Vec<Problem> {
        let mut problems = self.doubled_keys();
        problems.extend_from_slice(&lock(&self.problems));
        for (key, held) in lock(&self.keys).iter() {
            if held
                .record
                .is_some_and(|record| record.stage == Stage::SetAside)
            {
                let name = self.access.name(key);
                let cause = format!(
                    "this node has set another history of `{name}` aside, and saved it in `groups/exports`"
                );
                let forget = suggest("keyed forget {}", &[&name]);
                let remedy = format!("{forget} erases that history, and keeps the export");
                problems.push(self.fault(Code::KeySetAside, cause, &remedy));
            }
            problems.extend(held.failure.as_ref().map(|why| {
                let name = Sentence::from(format!("`{}`: ", self.access.name(key)));
                let cause = name.then(Sentence::decode(why));
                self.risk(Code::KeyPending, cause, &self.watch_advice())
            }));
        }
        if problems.len() > MAX_PROBLEMS {
            let more = problems.split_off(MAX_PROBLEMS - 1);
            let cause = format!("{} more keys have problems", more.len());
            problems.push(
                match more
                    .iter()
                    .any(|problem| problem.severity == Severity::Fault)
                {
                    true => self.fault(Code::MoreKeys, cause, &self.watch_advice()),
                    false => self.risk(Code::MoreKeys, cause, &self.watch_advice()),
                },
            );
        }
        problems
    }
}

fn key_record(directory: &Directory, key: &str, link: &LinkId) -> KeyRecord {
    let entry = directory.entries.get(key);
    let is_unlisted = entry.is_none_or(|entry| entry.phase == KeyPhase::Deleting);
    let encoded = directory.final_ends(key);
    let ends = encoded
        .iter()
        .filter_map(|ends| FinalLink::read(ends, link));
    KeyRecord {
        is_unknown: is_unlisted && directory.check_whole().is_ok(),
        was_deleted: directory.has_deleted(key),
        ends: ends.collect(),
    }
}

pub(super) fn is_evicted(member: &Group<()>) -> bool {
    let assignment = member.joined().shared.assignment();
    assignment.is_some_and(|assignment| assignment.is_evicted)
}
