//! Serves the streams that a peer opens on its discovery connection.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use metrics::counter;
use mosaik_base::{metrics as names, rt};
use tokio::sync::oneshot;

use super::{
    Refusal, exchange,
    frame::{Frame, FrameLink, MAX_FRAME},
    proto::sync::Message,
    rate_limit::PeerLimiter,
    shared::{DiscoveryInner, Input},
};
use crate::transport::{Acceptor, CloseCode, Connection, LinkError};

/// Maximum number of streams served concurrently per connection. Further streams wait to be
/// accepted.
const MAX_SERVED: usize = 32;
/// Timeout for the first frame of a stream, and for finishing a short-lived stream.
const STREAM_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves a connection until it closes, then notifies the driver.
pub(super) async fn connection(shared: Arc<DiscoveryInner>, connection: Connection) {
    let acceptor = Acceptor::new(&connection, MAX_SERVED);
    let limiter = shared.rate_limits.of(connection.peer());
    while let Some((halves, permit)) = acceptor.next().await {
        limiter.stream().await;
        let served = shared.clone();
        let on = connection.clone();
        let limiter = limiter.clone();
        shared.tasks.spawn(async move {
            let link = FrameLink::resume(halves, MAX_FRAME);
            if let Err(error) = stream(&served, &on, link, &limiter).await {
                broke(&served, &on, &error).await;
            }
            drop(permit);
        });
    }
    let closed = connection.closed().await;
    shared
        .send_input(Input::ConnectionEnded(connection, closed))
        .await;
}

async fn stream(
    shared: &Arc<DiscoveryInner>,
    connection: &Connection,
    mut link: FrameLink,
    limiter: &PeerLimiter,
) -> Result<(), LinkError> {
    let peer = connection.peer();
    let Ok(first) = rt::timeout(STREAM_TIMEOUT, link.rx.recv()).await else {
        link.rx.stop(CloseCode::TimedOut);
        return Ok(());
    };
    let answer = match first? {
        Some(Frame::Gossip(first)) => {
            return gossip(shared, connection, link, limiter, first).await;
        }
        Some(Frame::Sync(first @ Message::Hello { .. })) => {
            limiter.exchange().await;
            let outcome = exchange::answer(shared, peer, link, first).await;
            shared.send_input(Input::Answered(peer, outcome)).await;
            return Ok(());
        }
        Some(Frame::Ping) => Frame::Pong,
        Some(Frame::Fetch(wanted)) => {
            let (reply, found) = oneshot::channel();
            let lookup = Input::Lookup {
                from: peer,
                wanted,
                reply,
            };
            shared.send_input(lookup).await;
            Frame::Fetched(found.await.unwrap_or_default())
        }
        Some(Frame::FetchPage(wanted)) => {
            let (reply, found) = oneshot::channel();
            let lookup = Input::LookupPage {
                from: peer,
                wanted,
                reply,
            };
            shared.send_input(lookup).await;
            Frame::Page(found.await.unwrap_or_default())
        }
        Some(Frame::Departed(tombstone)) => {
            return farewell(shared, connection, link, tombstone).await;
        }
        Some(Frame::Sync(_) | Frame::Fetched(_) | Frame::Page(_) | Frame::Pong) => {
            malformed(shared, connection, "a stream begins with a response").await;
            return Ok(());
        }
        None => return Ok(()),
    };
    let answered = rt::timeout(STREAM_TIMEOUT, link.tx.reply(&answer)).await;
    answered.unwrap_or(Ok(()))
}

async fn gossip(
    shared: &Arc<DiscoveryInner>,
    connection: &Connection,
    mut link: FrameLink,
    limiter: &PeerLimiter,
    mut bytes: Bytes,
) -> Result<(), LinkError> {
    loop {
        if limiter.admits_gossip(bytes.len()) {
            shared
                .send_input(Input::Gossip(connection.peer(), bytes))
                .await;
        } else {
            counter!(names::DISCOVERY_GOSSIP_DROPPED).increment(1);
        }
        bytes = match link.rx.recv().await? {
            Some(Frame::Gossip(bytes)) => bytes,
            Some(_) => {
                malformed(shared, connection, "unexpected message on a gossip stream").await;
                return Ok(());
            }
            None => return Ok(()),
        };
    }
}

async fn farewell(
    shared: &Arc<DiscoveryInner>,
    connection: &Connection,
    mut link: FrameLink,
    tombstone: super::proto::entry::SignedEntry,
) -> Result<(), LinkError> {
    match shared.verify(tombstone) {
        Ok(record) if record.peer() == connection.peer() && record.body().departed => {
            shared.send_input(Input::Farewell(record)).await;
        }
        Ok(_) => malformed(shared, connection, "an invalid farewell").await,
        Err(error) => {
            let refusal = Refusal::Entry(error);
            shared
                .send_input(Input::Refused(connection.peer(), refusal))
                .await;
        }
    }
    // Reading to the end acknowledges the tombstone to the sender.
    match rt::timeout(STREAM_TIMEOUT, link.rx.recv()).await {
        Ok(end) => end.map(|_| ()),
        Err(_) => Ok(()),
    }
}

/// Handles a stream error. Only a decoding error closes the connection.
async fn broke(shared: &Arc<DiscoveryInner>, connection: &Connection, error: &LinkError) {
    match error {
        LinkError::Decode(error) => malformed(shared, connection, &error.to_string()).await,
        error => tracing::debug!(peer = %connection.peer().short(), %error, "stream ended"),
    }
}

/// Closes the connection that delivered a malformed message. Other connections are not affected.
async fn malformed(shared: &Arc<DiscoveryInner>, connection: &Connection, what: &str) {
    connection.close(CloseCode::Malformed, what);
    let refusal = Refusal::Malformed(what.into());
    shared
        .send_input(Input::Refused(connection.peer(), refusal))
        .await;
}
