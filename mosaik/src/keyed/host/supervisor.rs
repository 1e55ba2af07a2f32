//! Starts the task of each key. On the directory's leader, also looks after the keys that have no leader of their own.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures::future::join_all;
use mosaik_base::{
    compact::VecMap,
    id::{GroupKind, keyed},
    rt::{self, Instant, fs, lock, watch},
    status::{Code, Problem, suggest},
};
use tracing::{debug, warn};

use super::{
    balancer, cleaner,
    reconciler::Reconciler,
    records::Records,
    shared::{Host, Kind},
};
use crate::{
    groups::{
        Durability, Refusal,
        layer::{Relation, Selector},
    },
    insight::KeyHost,
    keyed::{
        access::Access,
        error::KeyError,
        proto::{
            directory::{Directory, Entry, Generation, KeyPhase, Step},
            duty::{Record, is_replaced},
        },
    },
    operator::Reach,
};

const TICK: Duration = Duration::from_secs(1);
/// After this time, a key that no host announces is a problem. If it is planned and lacks a founder, it gets a new generation.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long a starting host waits for the directory before it opens its keys.
const FIRST_READ: Duration = Duration::from_secs(3);
/// A freeze ends after this time, or at most twice this time.
const FROZEN: Duration = Duration::from_secs(8);
/// After this time, a planned key gets a new generation although all its founders answer.
const STUCK: Duration = Duration::from_secs(60);

/// Does nothing if this node is a host already. A refusal shows on the directory's member.
pub(crate) fn start(access: Arc<Access>, kind: Kind, schemas: Result<Arc<Selector>, Refusal>) {
    let Reach { groups, options } = &access.reach;
    let family = &access.family;
    let founders = options.founders.unwrap_or(groups.default_founders());
    let mut builder = groups
        .of::<Directory>(keyed::directory_name(family))
        .options(options.clone())
        .durable(Durability::Required)
        .voters(options.voters.max(founders | 1));
    match schemas {
        Ok(schemas) => builder.options.relation.0 = Some(Relation::Places(schemas)),
        Err(why) => builder.refused = Some(why),
    }
    builder.options.is_placed.0 = false;
    builder.options.kind.0 = GroupKind::Directory;
    let Some(data_dir) = groups.data_dir() else {
        // The member is refused, and the node's status says why.
        return drop(builder.join());
    };
    let host = Arc::new_cyclic(|host: &Weak<Host>| {
        builder.options.responder.0 = Some(host.clone());
        Host {
            directory: builder.join(),
            records: Records::new(data_dir, family),
            access: access.clone(),
            kind,
            began: rt::now(),
            founders,
            is_new: Default::default(),
            keys: Mutex::default(),
            changes: watch::Sender::new(false),
            exported: Default::default(),
            problems: Mutex::default(),
        }
    });
    let shared = host.directory.joined().shared.clone();
    if shared.is_answered_by(&*host) {
        groups.singleton::<Arc<dyn KeyHost>>(|_| false, || host.clone());
        shared.tasks().spawn(async move {
            let damaged = open_stored(&host).await;
            futures::join!(
                follow(&host),
                oversee(&host, damaged),
                thaw(&host),
                cleaner::run(&host),
                balancer::run(&host)
            );
        });
    }
}

/// Returns the damaged files.
async fn open_stored(host: &Arc<Host>) -> Vec<std::path::PathBuf> {
    loop {
        match host.records.load().await {
            Ok(loaded) => {
                host.is_new.get_or_init(|| loaded.is_empty());
                let damaged = loaded.iter().filter_map(|record| record.clone().err());
                let damaged = damaged.collect();
                start_reconcilers(host, loaded.into_iter().flatten().collect()).await;
                return damaged;
            }
            Err(error) => {
                warn!(%error, "the records of the keys cannot be read");
                *lock(&host.problems) = vec![host.fault(
                    Code::DiskFailed,
                    format!("the folder `keyed` in the data directory cannot be read: {error}"),
                    "check the disk, and the permissions of the folder",
                )];
                rt::sleep(PATIENCE).await;
            }
        }
    }
}

/// A member of a replaced host would make the key's leader admit it, and remove it again. With many keys, that stalls them all.
/// So the host asks the directory first. Without an answer it opens all members, because keys must work without the directory.
async fn start_reconcilers(host: &Arc<Host>, records: Vec<(String, Record)>) {
    // A key with fewer than three hosts has no quorum that could replace an absent host.
    let (doubtful, certain): (Vec<_>, Vec<_>) = records
        .into_iter()
        .partition(|(_, record)| record.terms.founders > 2);
    for (key, record) in certain {
        Reconciler::start(host, key, Some(record));
    }
    if doubtful.is_empty() {
        return;
    }
    let me = host.access.me();
    let read = host.directory.read(|directory| {
        let replaced = doubtful
            .iter()
            .filter(|(key, record)| is_replaced(directory, me, key, *record));
        BTreeSet::from_iter(replaced.map(|(key, _)| key.clone()))
    });
    let answer = rt::timeout(FIRST_READ, read).await;
    let replaced = answer.ok().and_then(Result::ok).unwrap_or_default();
    for (key, record) in doubtful {
        match replaced.contains(&key) {
            true => Reconciler::start_replaced(host, key, record),
            false => Reconciler::start(host, key, Some(record)),
        }
    }
}

async fn follow(host: &Arc<Host>) {
    let me = host.access.me();
    let shared = &host.directory.joined().shared;
    let mut seen = None;
    loop {
        let version = shared.progress().get();
        let is_online = host.directory.is_online();
        // A task that has just ended may have missed a change.
        let now = (version, is_online, lock(&host.keys).len());
        if seen.replace(now) != Some(now) {
            let listed = select(host, |entry| entry.lists(me).then_some(()));
            for (key, ..) in listed {
                if !lock(&host.keys).contains_key(&key) {
                    Reconciler::start(host, key, None);
                }
            }
            host.changes.send_replace(true);
        }
        mark_doubts(host, is_online);
        host.restrain_directory();
        // The version starts again with a new charter, which only the tick notices.
        let _ = rt::timeout(
            TICK,
            shared
                .progress()
                .wait_for(version.map_or(0, |applied| applied + 1)),
        )
        .await;
    }
}

/// Only its own directory knows whether a frozen key is deleted, so such a key is offline without that directory.
fn mark_doubts(host: &Host, has_directory: bool) {
    let directory = has_directory.then(|| host.directory.look(|directory| directory.id));
    for (member, record) in lock(&host.keys)
        .values()
        .filter_map(|held| held.member.as_ref().zip(held.record))
    {
        let shared = &member.joined().shared;
        let assignment = shared.assignment().unwrap_or_default();
        let is_in_doubt = assignment.is_frozen && directory != Some(record.directory);
        if is_in_doubt != assignment.is_in_doubt {
            shared.wish(|wishes| wishes.assignment.is_in_doubt = is_in_doubt);
        }
    }
}

async fn oversee(host: &Host, mut damaged: Vec<std::path::PathBuf>) {
    let mut since: VecMap<Generation, Instant> = VecMap::new();
    loop {
        damaged.retain(|path| fs::exists(path).unwrap_or(true));
        let mut problems = Vec::from_iter(damaged.iter().map(|path| {
            host.fault(
                Code::FileDamaged,
                format!(
                    "{} is damaged, so this node cannot host that key",
                    path.display()
                ),
                "copy the file from another host of the key, and restart",
            )
        }));
        let mut silent = Vec::new();
        if host.directory.is_leader() && host.directory.is_online() {
            if host.directory.look(Directory::check_whole).is_err() {
                let adopt = suggest("keyed adopt {}", &[&host.access.family]);
                let delete = suggest("keyed delete --force GROUP/KEY", &[]);
                problems.push(host.fault(
                    Code::KeysForeign,
                    "a host has keys of another directory".into(),
                    &format!("start all hosts, and run {adopt}; if those keys were deleted on purpose, then drop each with {delete}"),
                ));
            }
            silent = select(host, |entry| Some(entry.phase));
            silent.retain(|(key, _, phase)| {
                *phase != KeyPhase::Founded || !host.access.is_announced(key)
            });
        }
        since = silent
            .iter()
            .map(|(_, generation, _)| {
                (
                    *generation,
                    since.get(generation).copied().unwrap_or_else(rt::now),
                )
            })
            .collect();
        silent.retain(|(_, generation, _)| since[generation].elapsed() >= PATIENCE);
        problems.extend(
            silent
                .iter()
                .map(|(key, _, phase)| describe(host, key, *phase)),
        );
        *lock(&host.problems) = problems;
        silent.retain(|(.., phase)| *phase == KeyPhase::Planned);
        let plans = silent.iter().map(|(key, generation, _)| {
            plan_again(&host.access, key, *generation, since[generation])
        });
        for error in join_all(plans).await.into_iter().filter_map(Result::err) {
            debug!(%error, "a key cannot be planned again");
        }
        rt::sleep(TICK).await;
    }
}

/// Ends the freezes of deletions whose callers have gone.
async fn thaw(host: &Host) {
    let mut before = Vec::new();
    loop {
        let frozen = select(host, |entry| entry.freeze);
        for (key, generation, id) in frozen.iter().filter(|freeze| before.contains(*freeze)) {
            if host.directory.is_leader()
                && let Err(error) = host.access.step(key, *generation, Step::Thaw(*id)).await
            {
                warn!(%error, key, "an interrupted deletion still stops the commands of a key");
            }
        }
        before = frozen;
        rt::sleep(FROZEN).await;
    }
}

/// The keys of which `pick` returns a fact, in this node's replica of the directory.
fn select<T>(host: &Host, pick: impl Fn(&Entry) -> Option<T>) -> Vec<(String, Generation, T)> {
    let row = |(key, entry): (&String, &Entry)| {
        pick(entry).map(|fact| (key.clone(), entry.generation, fact))
    };
    host.directory
        .look(|directory| directory.entries.iter().filter_map(row).collect())
}

fn describe(host: &Host, key: &str, phase: KeyPhase) -> Problem {
    let name = host.access.name(key);
    let delete = suggest("keyed delete --force {}", &[&name]);
    let forget = suggest("keyed forget {}", &[&name]);
    match phase { KeyPhase::Planned => host.risk(
            Code::KeyPending,
            format!("`{name}` is planned, but its hosts have not founded it yet"),
            &host.watch_advice(),
        ),
        KeyPhase::Founded => host.fault(
            Code::KeyUnhosted,
            format!("no running host holds `{name}`"),
            &format!("bring its hosts back; if they are gone for good, run {delete}, and then restore it from a backup"),
        ),
        KeyPhase::Restored => host.fault(
            Code::KeyUnhosted,
            format!("`{name}` is in the restored directory, but no running host holds it"),
            &format!("bring its hosts back, finish the restore, or run {delete}"),
        ),
        KeyPhase::Deleting => host.risk(
            Code::KeyNotErased,
            format!("`{name}` is deleted, but most of its hosts have not erased it"),
            &format!("if they are gone for good, run {forget}"),
        ),
    }
}

async fn plan_again(
    access: &Access,
    key: &str,
    generation: Generation,
    since: Instant,
) -> Result<(), KeyError> {
    let found = access.find(key).await?;
    let Some(entry) = found
        .entry
        .as_ref()
        .filter(|entry| entry.generation == generation && entry.phase == KeyPhase::Planned)
    else {
        return Ok(());
    };
    let answers = access.survey(key, false).await;
    let willing: Vec<_> = answers
        .iter()
        .filter(|answer| answer.candidate.is_willing)
        .map(|answer| answer.candidate.peer)
        .collect();
    let may_succeed =
        entry.hosts.iter().all(|host| willing.contains(host)) && since.elapsed() < STUCK;
    if may_succeed || willing.len() < entry.terms.founders {
        return Ok(());
    }
    access
        .plan(key, &found, answers, entry.terms.needs_import)
        .await
}
