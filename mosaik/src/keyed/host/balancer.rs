//! On the directory's leader, starts one [move](crate::keyed::proto::balance) after another. The key's movers carry each out.

use std::{collections::BTreeSet, time::Duration};

use mosaik_base::{id::PeerId, rt};
use tracing::{debug, info};

use super::shared::Host;
use crate::{
    groups::MemberRole,
    keyed::{
        error::KeyError,
        proto::{
            balance::{may_move, next_move},
            directory::{Change, Directory, Entry},
        },
    },
};

const TICK: Duration = Duration::from_secs(1);
/// How long the same hosts must run before a key moves. A rolling restart thus causes no moves.
const STEADY_AFTER: Duration = Duration::from_secs(60);
/// The interval of the rounds while the directory does not change. A key or a host may have recovered meanwhile.
const RECHECK: Duration = Duration::from_secs(60);
/// The most moves that one round finds impossible before it gives up.
const MAX_TRIES: usize = 64;

enum Round {
    Done,
    /// A backup is copying keys, and would lose its source by a move.
    Disturbed,
}

pub(super) async fn run(host: &Host) {
    let mut roster = Vec::new();
    let mut calm_since = rt::now();
    let mut last_round = None;
    loop {
        rt::sleep(TICK).await;
        let current = other_hosts(host);
        if current != roster {
            roster = current;
            calm_since = rt::now();
        }
        // Each host times the calm, because a zone that returns also moves the directory's lead.
        if !host.directory.is_leader() || !host.directory.is_online() {
            continue;
        }
        let version = host.directory.version();
        let is_due = last_round.is_none_or(|(seen, again)| seen != version || again <= rt::now());
        if roster.is_empty() || calm_since.elapsed() < STEADY_AFTER || !is_due {
            continue;
        }
        last_round = Some((version, rt::now() + RECHECK));
        match Box::pin(round(host)).await {
            Ok(Round::Done) => {}
            Ok(Round::Disturbed) => calm_since = rt::now(),
            Err(error) => debug!(%error, "a key is not moved for now"),
        }
    }
}

/// Each other host with its incarnation, and whether it is not drained.
fn other_hosts(host: &Host) -> Vec<(PeerId, u64, bool)> {
    let catalog = host.access.reach.catalog();
    let hosts = catalog.iter().filter_map(|node| {
        let is_writer = node.group(host.directory.id())?.writer;
        Some((node.peer(), node.boot(), is_writer))
    });
    hosts.collect()
}

/// Starts the best move that is possible.
async fn round(host: &Host) -> Result<Round, KeyError> {
    let access = &host.access;
    let answers = access.survey("", false).await;
    let mut hosts = Vec::from_iter(answers.into_iter().map(|answer| answer.candidate));
    // A host says only for a given key whether it would take that key.
    hosts.iter_mut().for_each(|host| host.is_willing = true);
    let mut skipped = BTreeSet::new();
    for _ in 0..MAX_TRIES {
        let choose = |directory: &Directory| {
            let next = next_move(directory, &hosts, &skipped)?;
            Some((directory.entries.get(&next.key)?.clone(), next))
        };
        let Some((entry, next)) = host.directory.look(choose) else {
            break;
        };
        let answers = access.survey(&next.key, false).await;
        let target = answers
            .iter()
            .find(|answer| answer.candidate.peer == next.to.peer);
        if target.is_some_and(|answer| answer.record.is_some()) {
            // An earlier copy is in the way of only this key.
            skipped.insert(next.key);
        } else if !target.is_some_and(|answer| answer.candidate.is_willing) {
            hosts
                .iter_mut()
                .filter(|host| host.peer == next.to.peer)
                .for_each(|host| host.is_willing = false);
        } else if !is_sound(host, &next.key, &entry).await {
            skipped.insert(next.key);
        } else {
            let read = host.directory.read(|directory| {
                let is_same = directory.entries.get(&next.key) == Some(&entry);
                let is_current = is_same && may_move(directory, &hosts);
                (is_current, directory.is_held(), directory.id)
            });
            let (is_current, is_held, id) = read.await.map_err(KeyError::Directory)?;
            if is_held {
                // This change does nothing but remove the lapsed hold of a killed backup.
                access.change(Change::Meet(id)).await?;
                return Ok(Round::Disturbed);
            }
            if is_current {
                let key = access.name(&next.key);
                info!(key, to = %next.to.peer.short(), "moving a key to balance the hosts");
                access.change(next.change()).await?;
            }
            break;
        }
    }
    Ok(Round::Done)
}

/// Whether each host of a key is an online voter of the only charter.
async fn is_sound(host: &Host, key: &str, entry: &Entry) -> bool {
    let access = &host.access;
    let Ok(report) = access.reach.groups.report(access.name(key)).await else {
        return false;
    };
    let works = |peer: &PeerId| {
        let mut views = report.answers();
        views.any(|view| view.peer == *peer && view.online && view.role == MemberRole::Voter)
    };
    report.charters().len() == 1 && entry.hosts.iter().all(works)
}
