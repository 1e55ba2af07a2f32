//! Fetches the released segments that a member lacks, and judges whether that member is complete.

use std::collections::BTreeSet;

use bytes::Bytes;
use tracing::debug;

use super::{
    chores::SURVEY,
    keeper::{Keeper, RECHECK},
};
use crate::{
    id::PeerId,
    rt,
    topics::{
        client::access::Host,
        message::{Failure, Request},
        state::log::{Log, SegmentId},
    },
};

pub(crate) async fn run(keeper: &Keeper) {
    // An empty replica lacks nothing, so the replica must catch up first. The keeper keeps the channel open.
    let mut status = keeper.group.joined().shared.status().subscribe();
    drop(status.wait_for(|status| status.works()).await);
    let range = |log: &Log| (log.start, log.released());
    loop {
        let seen = keeper.look(range).await;
        let mut missing = compare(keeper).await;
        if !missing.is_empty() {
            fetch_all(keeper, missing).await;
            missing = compare(keeper).await;
        }
        rt::sleep(if missing.is_empty() {
            SURVEY.0
        } else {
            RECHECK
        })
        .await;
        if keeper.holdings.borrow().is_complete {
            tokio::select! {
                biased;
                () = keeper.has_lost.notified() => {}
                () = keeper.until(|log| (range(log) != seen).then_some(())) => {}
                () = rt::sleep(if missing.is_empty() { SURVEY.1 } else { RECHECK }) => {}
            }
        }
    }
}

/// Lets the group know whether this member is complete.
pub(crate) async fn inform_group(keeper: &Keeper) {
    let shared = &keeper.group.joined().shared;
    let (mut status, mut holdings) = (shared.status().subscribe(), keeper.holdings.subscribe());
    while status.wait_for(|it| it.online).await.is_ok() {
        compare(keeper).await;
        loop {
            let missing = {
                let it = holdings.borrow_and_update();
                if it.is_complete { 0 } else { it.missing.max(1) }
            };
            shared.wish(|it| it.missing_files = Some(missing));
            tokio::select! {
                biased;
                _ = status.wait_for(|it| !it.online) => break,
                _ = holdings.changed() => {}
            }
        }
        // The others may release segments while this member is offline.
        shared.wish(|it| it.missing_files = None);
    }
}

/// Returns the missing segments, and publishes the member's holdings.
async fn compare(keeper: &Keeper) -> BTreeSet<SegmentId> {
    let lacking = |log: &Log| {
        let held = keeper.held.borrow();
        let missing: BTreeSet<_> = log
            .released_segments()
            .map(|it| it.id)
            .filter(|it| !held.contains(it))
            .collect();
        (missing, log.sealed().all(|it| held.contains(&it)))
    };
    let (missing, has_sealed) = keeper.look(lacking).await;
    keeper.note(|it| {
        it.nowhere.retain(|id| missing.contains(id));
        (it.missing, it.is_complete) = (missing.len(), missing.len() == it.nowhere.len());
    });
    if missing.is_empty() && has_sealed {
        keeper.set_trouble(None);
    }
    missing
}

async fn fetch_all(keeper: &Keeper, missing: BTreeSet<SegmentId>) {
    let me = keeper.group.peer();
    let mut sources: Vec<_> = keeper
        .access
        .hosts()
        .into_iter()
        .filter(|it| *it != me)
        .map(|it| (it, None))
        .collect();
    let listed = sources.len();
    // The oldest segments may be dropped before their turn comes.
    for id in missing.into_iter().rev() {
        // A file that cannot be read is replaced.
        let is_settled = keeper.look(|log| id.end.offset <= log.start.offset).await
            || matches!(keeper.verify(id).await, Ok(true));
        let lacking = match is_settled {
            true => None,
            false if keeper.check_room().await.is_err() => return,
            false => fetch(keeper, id, &mut sources).await,
        };
        let members = keeper.group.members();
        let is_nowhere = |lacking: &Vec<_>| {
            lacking.len() == listed
                && !members.is_empty()
                && members
                    .iter()
                    .all(|it| it.peer == me || lacking.contains(&it.peer))
        };
        keeper.holdings.send_if_modified(|it| match &lacking {
            Some(lacking) if is_nowhere(lacking) => it.nowhere.insert(id),
            Some(_) => it.nowhere.remove(&id),
            None => {
                it.nowhere.remove(&id);
                it.missing = it.missing.saturating_sub(1);
                true
            }
        });
    }
}

/// Stores one segment, or returns the nodes that lack it. A source that fails is removed.
async fn fetch(
    keeper: &Keeper,
    id: SegmentId,
    sources: &mut Vec<(PeerId, Option<Host>)>,
) -> Option<Vec<PeerId>> {
    let mut lacking = Vec::new();
    while let Some((peer, host)) = sources.get_mut(lacking.len()) {
        let fetched = async {
            let host = match host {
                Some(host) => host,
                None => host.insert(keeper.access.dial(*peer).await?),
            };
            match host.ask::<Option<Bytes>>(&Request::Fetch(id)).await? {
                Some(file) => keeper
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
                debug!(topic = keeper.access.topic(), peer = %peer.short(), %error, "a segment cannot be fetched");
                sources.remove(lacking.len());
            }
        }
    }
    Some(lacking)
}
