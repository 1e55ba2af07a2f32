//! Fetches the released segments that a member lacks, and judges whether that member is complete.

use std::collections::BTreeSet;

use bytes::Bytes;
use mosaik_base::{id::PeerId, rt};
use tracing::debug;

use super::{
    maintenance::{MAX_SURVEY_PAUSE, MIN_SURVEY_PAUSE},
    replica::{RECHECK, TopicReplica},
};
use crate::topics::{
    client::access::Host,
    message::{Failure, Request},
    segment::is_unknown_format,
    state::log::{Log, SegmentId},
};

pub(crate) async fn run(replica: &TopicReplica) {
    // An empty replica lacks nothing, so the replica must catch up first. `replica` keeps the channel open.
    let mut status = replica.group.joined().shared.status().subscribe();
    drop(status.wait_for(|status| status.works()).await);
    let range = |log: &Log| (log.start, log.released());
    loop {
        let seen = replica.look(range).await;
        let mut missing = compare(replica).await;
        if !missing.is_empty() {
            fetch_all(replica, missing).await;
            missing = compare(replica).await;
        }
        let pause = if missing.is_empty() {
            MIN_SURVEY_PAUSE
        } else {
            RECHECK
        };
        let earliest = rt::now() + pause;
        if replica.holdings.borrow().is_complete {
            tokio::select! {
                biased;
                () = replica.has_lost.notified() => {}
                () = replica.until_work(move |log| (range(log) != seen).then_some(())) => {}
                () = rt::sleep(if missing.is_empty() { MAX_SURVEY_PAUSE } else { RECHECK }) => {}
            }
        }
        rt::sleep_until(earliest).await;
    }
}

/// Lets the group know whether this member is complete.
pub(crate) async fn inform_group(replica: &TopicReplica) {
    let shared = &replica.group.joined().shared;
    let mut status = shared.status().subscribe();
    let mut holdings = replica.holdings.subscribe();
    while status.wait_for(|status| status.online).await.is_ok() {
        compare(replica).await;
        loop {
            let missing = {
                let current = holdings.borrow_and_update();
                if current.is_complete {
                    0
                } else {
                    // The files may not have been counted yet, and zero would claim that none is missing.
                    current.missing.max(1)
                }
            };
            shared.wish(|wishes| wishes.missing_files = Some(missing));
            tokio::select! {
                biased;
                _ = status.wait_for(|status| !status.online) => break,
                _ = holdings.changed() => {}
            }
        }
        // The others may release segments while this member is offline.
        shared.wish(|wishes| wishes.missing_files = None);
    }
}

/// Returns the missing segments, and publishes the member's holdings.
async fn compare(replica: &TopicReplica) -> BTreeSet<SegmentId> {
    let lacking = |log: &Log| {
        let held = replica.held.borrow();
        let missing: BTreeSet<_> = log
            .released_segments()
            .map(|segment| segment.id)
            .filter(|id| !held.contains(id))
            .collect();
        (missing, log.sealed().all(|id| held.contains(&id)))
    };
    let (missing, has_sealed) = replica.look(lacking).await;
    replica.note(|holdings| {
        holdings.nowhere.retain(|id| missing.contains(id));
        holdings.missing = missing.len();
        holdings.is_complete = missing.len() == holdings.nowhere.len();
    });
    if missing.is_empty() && has_sealed {
        replica.set_trouble(None);
    }
    missing
}

async fn fetch_all(replica: &TopicReplica, missing: BTreeSet<SegmentId>) {
    let me = replica.group.peer();
    let mut sources: Vec<_> = replica
        .access
        .hosts()
        .into_iter()
        .filter(|peer| *peer != me)
        .map(|peer| (peer, None))
        .collect();
    let listed = sources.len();
    // The oldest segments may be dropped before their turn comes.
    for id in missing.into_iter().rev() {
        // A file that cannot be read is replaced, unless a later version has written it.
        let is_settled = replica.look(|log| id.end.offset <= log.start.offset).await
            || replica
                .verify(id)
                .await
                .unwrap_or_else(|error| is_unknown_format(&error));
        let lacking = match is_settled {
            true => None,
            false if replica.check_room().await.is_err() => return,
            false => fetch(replica, id, &mut sources).await,
        };
        let members = replica.group.members();
        let is_nowhere = |lacking: &Vec<_>| {
            lacking.len() == listed
                && !members.is_empty()
                && members
                    .iter()
                    .all(|member| member.peer == me || lacking.contains(&member.peer))
        };
        replica
            .holdings
            .send_if_modified(|holdings| match &lacking {
                Some(lacking) if is_nowhere(lacking) => holdings.nowhere.insert(id),
                Some(_) => holdings.nowhere.remove(&id),
                None => {
                    holdings.nowhere.remove(&id);
                    holdings.missing = holdings.missing.saturating_sub(1);
                    true
                }
            });
    }
}

/// Stores one segment, or returns the nodes that lack it. A source that fails is removed.
async fn fetch(
    replica: &TopicReplica,
    id: SegmentId,
    sources: &mut Vec<(PeerId, Option<Host>)>,
) -> Option<Vec<PeerId>> {
    let mut lacking = Vec::new();
    while let Some((peer, host)) = sources.get_mut(lacking.len()) {
        let fetched = async {
            let host = match host {
                Some(host) => host,
                None => host.insert(replica.access.dial(*peer).await?),
            };
            match host.ask::<Option<Bytes>>(&Request::Fetch(id)).await? {
                Some(file) => replica
                    .put(id, file)
                    .await
                    .map(|()| true)
                    .map_err(Failure::unavailable),
                None => Ok(false),
            }
        };
        match fetched.await {
            Ok(true) => return None,
            Ok(false) => lacking.push(*peer),
            Err(error) => {
                debug!(topic = replica.access.topic(), peer = %peer.short(), %error, "a segment cannot be fetched");
                sources.remove(lacking.len());
            }
        }
    }
    Some(lacking)
}
