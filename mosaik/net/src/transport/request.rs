//! The steps of a request on its own stream: open and send, accept, await the answer, and reply.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use mosaik_base::rt;
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::debug;

use super::{Arrival, CloseCode, Connection, Halves, Link, LinkError, LinkReceiver, LinkSender};

/// Puts a time limit on steps of a link.
pub fn within<T>(
    limit: Duration,
    steps: impl Future<Output = Result<T, LinkError>>,
) -> impl Future<Output = Result<T, LinkError>> {
    rt::timeout(limit, steps).map(|done| done.unwrap_or(Err(LinkError::TIMED_OUT)))
}

/// Ends both directions of a stream that will not be served.
pub fn refuse((mut send, (mut recv, _)): Halves, code: CloseCode) -> Result<(), LinkError> {
    send.reset(code);
    recv.stop(code);
    Ok(())
}

impl LinkError {
    /// The error of [`within`].
    pub const TIMED_OUT: Self = Self::Stream(CloseCode::TimedOut);
}

impl<Tx: Serialize, Rx: DeserializeOwned> Link<Tx, Rx> {
    /// Opens a stream whose frames are at most `limit` bytes, and sends its first frame.
    pub async fn request(
        connection: &Connection,
        limit: usize,
        first: &Tx,
    ) -> Result<Self, LinkError> {
        let mut link = Self::open(connection, limit).await?;
        link.tx.send(first).await?;
        Ok(link)
    }

    /// Continues the stream with other types of frames.
    pub fn cast<T: Serialize, R: DeserializeOwned>(self, limit: usize) -> Link<T, R> {
        Link::resume(self.into_halves(), limit)
    }
}

impl<T> LinkReceiver<T> {
    /// Waits until the next frame can be received, however long its transfer takes. Fails with
    /// [`LinkError::TIMED_OUT`] if no byte arrives for the time `silence`. Calls `on_progress` whenever bytes arrive.
    pub async fn wait_for_frame(
        &mut self,
        silence: Duration,
        mut on_progress: impl FnMut(),
    ) -> Result<(), LinkError> {
        loop {
            let arrival = within(silence, self.arrival(Duration::ZERO)).await?;
            on_progress();
            if arrival == Arrival::Whole {
                return Ok(());
            }
        }
    }
}

impl<T: DeserializeOwned> LinkReceiver<T> {
    /// The next frame. The end of the stream counts as [`LinkError::Truncated`]. Cancel-safe.
    pub async fn answer(&mut self) -> Result<T, LinkError> {
        self.recv().await?.ok_or(LinkError::Truncated)
    }
}

impl<T: Serialize> LinkSender<T> {
    /// Sends the last frame, and waits until the peer has acknowledged all data.
    pub async fn reply(mut self, last: &T) -> Result<(), LinkError> {
        self.send(last).await?;
        self.finish().await
    }
}

/// Accepts the streams that a peer opens on one connection.
#[derive(Debug)]
pub struct Acceptor<'a> {
    connection: &'a Connection,
    permits: Arc<Semaphore>,
}

impl<'a> Acceptor<'a> {
    /// While `permits` streams hold their permit, further streams wait to be accepted.
    pub fn new(connection: &'a Connection, permits: usize) -> Self {
        Self {
            connection,
            permits: Arc::new(Semaphore::new(permits)),
        }
    }

    /// The next stream with its permit, or `None` once the connection has ended.
    pub async fn next(&self) -> Option<(Halves, OwnedSemaphorePermit)> {
        let permit = self.permits.clone().acquire_owned().await.ok()?;
        let peer = || self.connection.peer().short();
        let accepted = self.connection.accept_bi().await;
        let accepted =
            accepted.inspect_err(|error| debug!(peer = %peer(), %error, "connection ended"));
        let (send, recv) = accepted.ok()?;
        Some(((send, (recv, Default::default())), permit))
    }
}
