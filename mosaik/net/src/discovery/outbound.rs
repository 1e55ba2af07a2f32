//! Outgoing requests and messages. Each runs in its own task under a deadline.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt,
};
use tokio::sync::mpsc;

use super::{
    DialError, Refusal, SyncError, exchange,
    frame::{Frame, FrameLink, MAX_FRAME},
    proto::{
        entry::{Record, Version},
        liveness::Probe,
        pages::{Page, PageId},
        sync::Aged,
    },
    shared::{DiscoveryInner, Input},
};
use crate::transport::{CloseCode, ConnectError, Connection, LinkError, SHORT_BREAK};

/// How long the answer to a heartbeat may take before the peer is suspected.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a suspect has to answer a probe, dial included.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Mean delay between failed dials of a lost peer.
const REDIAL_PAUSE: Duration = Duration::from_millis(250);
/// How long a fetch may take, dial included.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of attempts to fetch a hinted entry.
const FETCH_ATTEMPTS: u32 = 5;
/// Mean delay before the first retry of a fetch. The delay doubles with each retry.
const FETCH_RETRY: Duration = Duration::from_millis(100);
/// Maximum number of concurrent page requests to one peer.
const PAGES_AT_ONCE: usize = 8;
/// Maximum number of gossip messages queued for one neighbour. Further messages are dropped.
pub(super) const GOSSIP_QUEUE: usize = 128;

/// A peer to dial, as known when the dial starts. A failed dial is no evidence against a later
/// incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) addr: PeerAddr,
    /// The incarnation whose entry lists `addr`.
    pub(super) boot: Option<u64>,
}

/// Sends gossip to one peer, dialing it if need be, until the queue is closed or the link breaks.
pub(super) async fn gossip(
    shared: Arc<DiscoveryInner>,
    addr: PeerAddr,
    number: u64,
    mut queue: mpsc::Receiver<Bytes>,
) {
    let peer = addr.peer;
    let mut refused = false;
    if let Err(error) = send_gossip(&shared, &addr, &mut queue).await {
        tracing::debug!(peer = %peer.short(), %error, "gossip link failed");
        refused = matches!(&error, SyncError::Dial(error) if proves_life(error));
    }
    shared
        .send_input(Input::LinkEnded(peer, number, refused))
        .await;
}

async fn send_gossip(
    shared: &DiscoveryInner,
    addr: &PeerAddr,
    queue: &mut mpsc::Receiver<Bytes>,
) -> Result<(), SyncError> {
    let connection = shared.dial(addr).await?;
    let mut link = FrameLink::open(&connection, MAX_FRAME).await?;
    while let Some(bytes) = queue.recv().await {
        link.tx.send(&Frame::Gossip(bytes)).await?;
    }
    Ok(link.tx.finish().await?)
}

/// Exchanges catalogs with a peer and reports the result to the driver. `due` is true if the driver
/// scheduled the exchange.
pub(super) async fn sync(
    shared: Arc<DiscoveryInner>,
    target: Target,
    due: bool,
) -> Result<(), SyncError> {
    let outcome = match shared.dial(&target.addr).await {
        Ok(connection) => exchange::begin(&shared, &connection).await,
        Err(error) => Err(error.into()),
    };
    let result = outcome.clone();
    let synced = Input::Synced {
        target,
        due,
        result,
    };
    shared.send_input(synced).await;
    outcome
}

/// Whether a failed dial proves that the peer is alive, because the peer authenticated and then
/// declined the connection.
pub(super) fn proves_life(error: &DialError) -> bool {
    let DialError::Connect(error) = error;
    matches!(
        error,
        ConnectError::Refused {
            code: CloseCode::Duplicate
                | CloseCode::Superseded
                | CloseCode::NoCapacity
                | CloseCode::IdentityInUse,
            ..
        }
    )
}

/// Pings a neighbour, to detect a failure before the connection times out.
pub(super) async fn heartbeat(
    shared: Arc<DiscoveryInner>,
    connection: Connection,
    max_stretch: u32,
) {
    let answer = shared
        .lag
        .timeout(
            HEARTBEAT_TIMEOUT,
            max_stretch,
            ask(&connection, &Frame::Ping),
        )
        .await;
    // A broken connection is reported separately, so only a timeout matters here.
    if answer.is_none() {
        let missed = Input::Missed(connection.peer(), connection.boot());
        shared.send_input(missed).await;
    }
}

/// Pings a suspect and reports whether it is alive.
pub(super) async fn probe(
    shared: Arc<DiscoveryInner>,
    addr: PeerAddr,
    probe: Probe,
    max_stretch: u32,
) {
    let answered = async {
        while !is_alive(&shared, &addr).await {
            // The timeouts of the transport do not grow with our lag, so their errors prove little then.
            if !shared.lag.is_overloaded() {
                return false;
            }
            pause_between_dials(&shared).await;
        }
        true
    };
    let alive = shared
        .lag
        .timeout(PROBE_TIMEOUT, max_stretch, answered)
        .await;
    shared
        .send_input(Input::Probed(probe, alive == Some(true)))
        .await;
}

async fn is_alive(shared: &DiscoveryInner, addr: &PeerAddr) -> bool {
    if let Some(open) = shared.pool.get(&addr.peer) {
        match ask(&open, &Frame::Ping).await {
            // A live peer may have closed an idle or duplicate connection, so dial it.
            Err(LinkError::Connection(closed))
                if matches!(
                    closed.code,
                    CloseCode::Done | CloseCode::Duplicate | CloseCode::TimedOut
                ) => {}
            answer => return matches!(answer, Ok(Some(Frame::Pong))),
        }
    }
    match shared.connect(addr).await {
        Ok(connection) => matches!(ask(&connection, &Frame::Ping).await, Ok(Some(Frame::Pong))),
        Err(error) => proves_life(&error.into()),
    }
}

async fn pause_between_dials(shared: &DiscoveryInner) {
    rt::sleep(rt::jitter(REDIAL_PAUSE * shared.lag.patience())).await;
}

/// Dials a lost peer until it answers, at most for [`SHORT_BREAK`]. The driver exchanges catalogs with it then.
pub(super) async fn redial(shared: Arc<DiscoveryInner>, addr: PeerAddr) {
    let peer = addr.peer;
    let dial = async {
        while let Err(error) = shared.connect(&addr).await {
            tracing::trace!(peer = %peer.short(), %error, "a lost peer does not answer yet");
            pause_between_dials(&shared).await;
        }
    };
    if rt::timeout(SHORT_BREAK, dial).await.is_err() {
        tracing::debug!(peer = %peer.short(), "a lost peer did not come back soon");
    }
    shared.send_input(Input::Redialed(peer)).await;
}

/// Fetches a peer's entry from `source`. Retries, because `source` may still be fetching the entry
/// itself.
pub(super) async fn fetch(
    shared: Arc<DiscoveryInner>,
    wanted: PeerId,
    version: Version,
    source: PeerAddr,
) {
    let mut backoff = rt::Backoff::new(FETCH_RETRY, Duration::MAX);
    for attempt in 0..FETCH_ATTEMPTS {
        if attempt > 0 {
            rt::sleep(backoff.delay()).await;
        }
        let ask = async {
            let connection = shared.pool.connect(&source).await?;
            let question = Frame::Fetch(wanted);
            ask(&connection, &question).await.map_err(SyncError::from)
        };
        let Some(Ok(Some(Frame::Fetched(found)))) = rt::timeout_awake(FETCH_TIMEOUT, ask).await
        else {
            break;
        };
        let Some(Aged { entry, age_millis }) = found else {
            continue;
        };
        match shared.verify(entry) {
            Ok(record) if record.peer() == wanted && record.version() >= version => {
                let age = Duration::from_millis(age_millis);
                let merge = Input::Merge(vec![(record, age)], Some(source.peer));
                shared.send_input(merge).await;
                break;
            }
            Ok(_) => {}
            Err(error) => {
                let refusal = Refusal::Entry(error);
                shared
                    .send_input(Input::Refused(source.peer, refusal))
                    .await;
                break;
            }
        }
    }
    shared.send_input(Input::Fetched(wanted)).await;
}

/// Fetches pages of the entry of `peer`, each from the first of `sources` that has it.
pub(super) async fn pages(
    shared: Arc<DiscoveryInner>,
    wait: Duration,
    peer: PeerId,
    mut wanted: Vec<PageId>,
    sources: Vec<PeerAddr>,
) {
    rt::sleep(wait).await;
    let mut pages = Vec::new();
    for source in sources {
        if wanted.is_empty() {
            break;
        }
        let connected = rt::timeout_awake(FETCH_TIMEOUT, shared.pool.connect(&source)).await;
        let Some(Ok(connection)) = connected else {
            continue;
        };
        let fetch = |id: PageId| {
            let connection = &connection;
            async move {
                let question = Frame::FetchPage(id);
                match rt::timeout_awake(FETCH_TIMEOUT, ask(connection, &question)).await? {
                    Ok(Some(Frame::Page(found))) => Page::read(&id, found?),
                    _ => None,
                }
            }
        };
        let asked = futures::stream::iter(wanted.clone()).map(fetch);
        let found = asked.buffer_unordered(PAGES_AT_ONCE).collect::<Vec<_>>();
        pages.extend(found.await.into_iter().flatten());
        wanted.retain(|id| pages.iter().all(|page| page.id() != id));
    }
    shared.send_input(Input::Pages(peer, pages)).await;
}

/// Sends our tombstone on all `connections`. Completes when every peer has received it or
/// disconnected.
pub(super) async fn farewell(connections: Vec<Connection>, tombstone: Arc<Record>) {
    let frame = Frame::Departed(tombstone.signed().clone());
    let send = |connection: Connection| {
        let frame = &frame;
        async move {
            let mut link = FrameLink::open(&connection, MAX_FRAME).await?;
            link.tx.send(frame).await?;
            link.tx.finish().await
        }
    };
    let mut sending: FuturesUnordered<_> = connections.into_iter().map(send).collect();
    while let Some(sent) = sending.next().await {
        if let Err(error) = sent {
            tracing::debug!(%error, "failed to send the tombstone to a peer");
        }
    }
}

async fn ask(connection: &Connection, question: &Frame) -> Result<Option<Frame>, LinkError> {
    let mut link = FrameLink::request(connection, MAX_FRAME, question).await?;
    link.rx.recv().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authenticated_refusal_proves_peer_alive() {
        let refused = |code| {
            let reason = String::new();
            DialError::Connect(ConnectError::Refused { code, reason })
        };
        for code in [
            CloseCode::Duplicate,
            CloseCode::Superseded,
            CloseCode::NoCapacity,
            CloseCode::IdentityInUse,
        ] {
            assert!(proves_life(&refused(code)));
        }
        assert!(!proves_life(&refused(CloseCode::NetworkMismatch)));
        assert!(!proves_life(&DialError::Connect(ConnectError::TimedOut)));
    }
}
