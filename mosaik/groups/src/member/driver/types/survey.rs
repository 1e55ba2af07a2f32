//! Asks a changing set of peers for their schemas.

use std::{future::pending, time::Duration};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use mosaik_base::{
    compact::VecMap,
    id::{GroupId, PeerId},
    rt::{self, Instant},
};
use mosaik_net::transport::{Connection, LinkError};
use tracing::debug;

use crate::member::schema_status::SchemaStatus;

/// The delay before a peer is asked again.
const RETRY: Duration = Duration::from_secs(2);

/// The peer, the serial number and the result of a request.
type Answered = (PeerId, u64, Result<SchemaStatus, LinkError>);

/// The schema status of each peer in a set.
#[derive(Default)]
pub(super) struct Survey {
    peers: VecMap<PeerId, Asked>,
    requests: FuturesUnordered<BoxFuture<'static, Answered>>,
}

struct Asked {
    /// A new number means that the peer may have restarted.
    serial: u64,
    /// The result of the last request, which is `Some(None)` after a failure.
    answer: Option<Option<SchemaStatus>>,
    /// When the last request ended. `None` while a request is in flight.
    ended: Option<Instant>,
}

impl Survey {
    /// Sets the peers, and asks the new ones. Failed requests are repeated, and all others if `repeats`.
    pub(super) fn ask(
        &mut self,
        group: GroupId,
        peers: VecMap<PeerId, (u64, Connection)>,
        is_full: bool,
        repeats: bool,
    ) {
        self.peers.retain(|peer, asked| {
            peers
                .get(peer)
                .is_some_and(|(serial, _)| *serial == asked.serial)
        });
        for (peer, (serial, connection)) in peers {
            let is_due = |asked: &Asked| {
                (repeats || matches!(asked.answer, Some(None)))
                    && asked.ended.is_some_and(|at| at.elapsed() >= RETRY)
            };
            if !self.peers.get(&peer).is_none_or(is_due) {
                continue;
            }
            self.peers
                .entry(peer)
                .or_insert(Asked {
                    serial,
                    answer: None,
                    ended: None,
                })
                .ended = None;
            let request = SchemaStatus::fetch(connection, group, is_full).map(move |status| {
                let status =
                    status.inspect_err(|error| debug!(%peer, %error, "no schema received"));
                (peer, serial, status)
            });
            self.requests.push(request.boxed());
        }
    }

    /// Waits until a request ends. This method is cancel safe.
    pub(super) async fn answered(&mut self) {
        let Some((peer, serial, status)) = self.requests.next().await else {
            return pending().await;
        };
        if let Some(asked) = self
            .peers
            .get_mut(&peer)
            .filter(|asked| asked.serial == serial)
        {
            (asked.answer, asked.ended) = (Some(status.ok()), Some(rt::now()));
        }
    }

    /// Returns `None` until the first request has ended, and `Some(None)` if the last request failed.
    pub(super) fn answer(&self, peer: &PeerId) -> Option<Option<&SchemaStatus>> {
        self.peers.get(peer)?.answer.as_ref().map(Option::as_ref)
    }

    pub(super) fn serials(&self) -> VecMap<PeerId, u64> {
        self.peers
            .iter()
            .map(|(peer, asked)| (*peer, asked.serial))
            .collect()
    }

    /// Takes an answer whose schemas have not been taken yet.
    pub(super) fn take_full(&mut self) -> Option<(PeerId, SchemaStatus)> {
        self.peers.iter_mut().find_map(|(peer, asked)| {
            let status = asked.answer.as_mut()?.as_mut()?;
            let schemas = Some(status.schemas.take()?);
            Some((
                *peer,
                SchemaStatus {
                    schemas,
                    ..status.clone()
                },
            ))
        })
    }
}
