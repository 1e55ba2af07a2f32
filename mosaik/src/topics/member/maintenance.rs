//! Writes the sealed segments, deletes the dropped ones, and rereads the rest.

use std::{collections::BTreeSet, io, time::Duration};

use mosaik_base::rt::{self, fs};
use tracing::warn;

use super::{
    files::Found,
    replica::{RECHECK, TopicReplica},
};
use crate::topics::{
    segment,
    state::log::{Log, SegmentId},
};

/// The shortest time between two comparisons of the files with the manifest.
pub(super) const MIN_SURVEY_PAUSE: Duration = Duration::from_millis(200);
/// The longest time between two such comparisons.
pub(super) const MAX_SURVEY_PAUSE: Duration = Duration::from_secs(10);
/// The least time between the rereading of two files.
const SCRUB_FILE_PAUSE: Duration = Duration::from_secs(5);
/// The least time between the starts of two passes over all files.
const SCRUB_PASS_INTERVAL: Duration = Duration::from_secs(600);

/// Lists the files at a start. No file is read, so a start takes the same time at any size.
pub(crate) async fn find_files(replica: &TopicReplica) {
    loop {
        let found = replica.on_disk(|files| files.prepare()).await;
        replica.set_trouble(found.as_ref().err());
        match found {
            Ok(found) => return replica.held.send_modify(|held| held.extend(sound(&found))),
            Err(_) => rt::sleep(RECHECK).await,
        }
    }
}

pub(crate) async fn write_sealed(replica: &TopicReplica) {
    let held = replica.held.subscribe();
    let next = move |log: &Log| {
        let id = log.sealed().find(|id| !held.borrow().contains(id))?;
        let excerpt = log.tail.excerpt(id.first - 1, id.end.offset, u64::MAX);
        Some((id, log.layouts.clone(), excerpt))
    };
    loop {
        let (id, mut layouts, excerpt) = replica.until_work(next.clone()).await;
        let make = move || {
            let blocks = excerpt.load()?;
            layouts.retain(|id, _| blocks.iter().any(|block| block.layout == *id));
            let layouts = layouts.into_values().map(|(layout, _)| layout).collect();
            segment::encode(layouts, &blocks).map_err(io::Error::other)
        };
        if replica.store(id, make).await.is_err() {
            // The holdings have the error, or the node's health has the shortage.
            rt::sleep(RECHECK).await;
        }
    }
}

pub(crate) async fn sweep(replica: &TopicReplica) {
    let facts = |log: &Log| (log.start, log.pins.is_empty());
    loop {
        let seen = replica.look(facts).await;
        if let Err(error) = sweep_once(replica).await {
            warn!(topic = replica.access.topic(), %error, "dropped segments cannot be deleted now");
        }
        let earliest = rt::now() + MIN_SURVEY_PAUSE;
        _ = rt::timeout(
            MAX_SURVEY_PAUSE,
            replica.until_work(move |log| (facts(log) != seen).then_some(())),
        )
        .await;
        rt::sleep_until(earliest).await;
    }
}

/// Notices vanished files, and deletes those before the topic's start.
///
/// A file never goes just because the manifest lacks it. Otherwise a group that was founded empty would erase all files.
async fn sweep_once(replica: &TopicReplica) -> anyhow::Result<()> {
    let held = replica.held.borrow().clone();
    let mut found = replica.on_disk(|files| files.list()).await?;
    for id in held.difference(&sound(&found)) {
        replica.lose(*id, "the file is gone");
    }
    if !replica.group.is_online() {
        return Ok(());
    }
    let foreign = replica
        .look(|log| {
            found
                .iter()
                .filter(|file| !file.id.is_some_and(|id| log.knows(id)))
                .count()
        })
        .await;
    replica.note(|holdings| holdings.foreign = foreign);
    let may_go = |log: &Log, file: &Found| file.id.is_some_and(|id| log.may_delete(id));
    replica
        .look(|log| found.retain(|file| may_go(log, file)))
        .await;
    if found.is_empty() {
        return Ok(());
    }
    // A restore can move the start back, so only the current state decides.
    let _deleting = replica.deleting.lock().await;
    replica
        .group
        .read(|log| found.retain(|file| may_go(log, file)))
        .await?;
    replica.held.send_modify(|held| {
        found
            .iter()
            .filter_map(|file| file.id)
            .for_each(|id| _ = held.remove(&id))
    });
    let remove = |file: &Found| fs::remove_if_present(&file.path);
    Ok(rt::blocking(move || found.iter().try_for_each(remove)).await?)
}

pub(crate) async fn scrub(replica: &TopicReplica) {
    loop {
        let list = |log: &Log| {
            let ids: Vec<_> = log.released_segments().map(|segment| segment.id).collect();
            (!ids.is_empty()).then_some(ids)
        };
        let mut ids = replica.until_work(list).await;
        let began = rt::now();
        // Frequent restarts must not keep the last files from being read.
        let first = rt::random_u64() as usize % ids.len();
        ids.rotate_left(first);
        for id in ids {
            if replica.holds(&id) {
                rt::sleep(SCRUB_FILE_PAUSE).await;
                let read = rt::retry(|| replica.read_file(id, move |files| files.load(id))).await;
                // After any other failure the file counts as missing, which is logged and repaired.
                if let Some(error) = read.err().filter(segment::is_unknown_format) {
                    let topic = replica.access.topic();
                    warn!(topic, file = id.file_name(), %error, "a segment cannot be read");
                }
            }
        }
        rt::sleep_until(began + SCRUB_PASS_INTERVAL).await;
    }
}

fn sound(found: &[Found]) -> BTreeSet<SegmentId> {
    found
        .iter()
        .filter(|file| !file.is_damaged)
        .filter_map(|file| file.id)
        .collect()
}
