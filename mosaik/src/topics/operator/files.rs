//! Checks the members' files, and finds the segments that are gone for good.

use std::collections::{BTreeMap, BTreeSet};

use mosaik_base::{id::PeerId, status::suggest};

use super::{
    connection::Connection,
    view::{FileCheck, OperatorError, offsets},
};
use crate::topics::{
    message::{Failure, Request},
    state::log::SegmentId,
};

type Segments = BTreeMap<SegmentId, bool>;

pub(super) async fn verify(topic: &Connection, peer: PeerId) -> Result<FileCheck, Failure> {
    let mut sound = 0;
    let mut bad = Vec::new();
    for id in topic
        .ask::<Segments>(peer, &Request::Segments)
        .await?
        .into_keys()
    {
        match topic.ask(peer, &Request::Verify(id)).await? {
            true => sound += 1,
            false => bad.push(id),
        }
    }
    // Retention may have deleted files meanwhile.
    let retained: Segments = topic.ask(peer, &Request::Segments).await?;
    bad.retain(|id| retained.contains_key(id));
    Ok(FileCheck {
        sound,
        bad: offsets(&bad),
    })
}

/// The segments of which no node has a sound file. Fails unless all members answer.
pub(super) async fn nowhere(topic: &Connection) -> Result<BTreeSet<SegmentId>, OperatorError> {
    let members: BTreeSet<_> = topic
        .summary()
        .await?
        .members
        .into_iter()
        .map(|(peer, _)| peer)
        .collect();
    let silent = |peer: PeerId, why: Failure| {
        let group = topic.0.caller.shared.name();
        let remove = suggest("group remove {} {}", &[group, &peer.short()]);
        OperatorError::Unavailable(format!(
            "the node {} may have the files: {why}; start it, or remove it with {remove}",
            peer.short()
        ))
    };
    let mut lacking: Option<BTreeSet<_>> = None;
    for &peer in &members {
        let mut own: Segments = topic
            .ask(peer, &Request::Segments)
            .await
            .map_err(|why| silent(peer, why))?;
        own.retain(|id, is_held| {
            !*is_held && lacking.as_ref().is_none_or(|lacking| lacking.contains(id))
        });
        lacking = Some(own.into_keys().collect());
    }
    // A file may have been put back, and a former member may still have its copy.
    let mut lacking = lacking.unwrap_or_default();
    let mut peers = members;
    peers.extend(topic.0.hosts());
    for peer in peers {
        for id in lacking.clone() {
            match topic.ask(peer, &Request::Verify(id)).await {
                Ok(true) => _ = lacking.remove(&id),
                Ok(false) => {}
                Err(why) => return Err(silent(peer, why)),
            }
        }
    }
    Ok(lacking)
}
