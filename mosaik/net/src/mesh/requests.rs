//! Many requests in flight on one stream. Each request has an id, and is answered in any order.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use futures::FutureExt as _;
use mosaik_base::{rt::lock, wire};
use serde::Serialize;
use tokio::sync::mpsc::{self, Permit, error::TrySendError};

use crate::transport::{LinkError, SendHalf};

/// Capacity that a write buffer retains between writes: 16 KiB.
const RETAINED_CAPACITY: usize = 16 * 1024;
/// Approximate maximum size of one write: 64 KiB.
pub const WRITE: usize = 64 * 1024;

/// The callers' end of a stream with messages `M`. A waiter `W` stands for each request in flight. Clones share
/// the stream.
#[derive(Debug)]
pub struct Requests<M, W> {
    queue: mpsc::Sender<M>,
    table: Table<W>,
}

/// The end that the stream's task holds. Dropping it drops all waiters, and refuses further requests.
#[derive(Debug)]
pub struct Outbox<M, W> {
    queue: mpsc::Receiver<M>,
    table: Table<W>,
}

/// The waiters by the ids of their requests.
#[derive(Debug)]
pub struct Table<W>(Arc<Mutex<Waiters<W>>>);

#[derive(Debug)]
struct Waiters<W> {
    next_id: u64,
    is_closed: bool,
    by_id: BTreeMap<u64, W>,
}

/// The stream had ended, so the request was not sent.
#[derive(Debug)]
pub struct Unsent;

impl<M, W> Requests<M, W> {
    /// At most `backlog` messages wait to be written. Further requests wait for room.
    pub fn new(backlog: usize) -> (Self, Outbox<M, W>) {
        let (sender, queue) = mpsc::channel(backlog);
        let table = Table(Arc::new(Mutex::new(Waiters {
            next_id: 0,
            is_closed: false,
            by_id: BTreeMap::new(),
        })));
        let requests = Self {
            queue: sender,
            table: table.clone(),
        };
        (requests, Outbox { queue, table })
    }

    /// Waits for room in the queue. A caller that gives up meanwhile leaves no request behind.
    pub async fn reserve(&self) -> Result<Permit<'_, M>, Unsent>
    where
        M: Send,
    {
        match self.queue.try_reserve() {
            Ok(room) => Ok(room),
            Err(TrySendError::Closed(())) => Err(Unsent),
            // Boxed, because this is rare and each call's future would carry it.
            Err(TrySendError::Full(())) => self.queue.reserve().boxed().await.or(Err(Unsent)),
        }
    }

    /// Queues the message for a new id.
    pub fn send(
        &self,
        room: Permit<'_, M>,
        waiter: W,
        message: impl FnOnce(u64) -> M,
    ) -> Result<(), Unsent> {
        let id = {
            let mut waiters = lock(&self.table.0);
            if waiters.is_closed {
                return Err(Unsent);
            }
            let id = waiters.next_id;
            waiters.next_id += 1;
            waiters.by_id.insert(id, waiter);
            id
        };
        room.send(message(id));
        Ok(())
    }

    pub fn is_closed(&self) -> bool {
        lock(&self.table.0).is_closed
    }

    pub fn table(&self) -> &Table<W> {
        &self.table
    }
}

impl<W> Table<W> {
    /// Removes the waiter of an answered request.
    pub fn take(&self, id: u64) -> Option<W> {
        lock(&self.0).by_id.remove(&id)
    }

    /// Whether at least `count` waiters match. Looks at the latest waiters first.
    pub fn has(&self, count: usize, matches: impl Fn(&W) -> bool) -> bool {
        let waiters = lock(&self.0);
        let matching = waiters
            .by_id
            .values()
            .rev()
            .filter(|waiter| matches(waiter));
        matching.take(count).count() == count
    }
}

impl<M: Serialize, W> Outbox<M, W> {
    /// Writes the queued messages in batches, until all callers are gone.
    ///
    /// Callers that were answered together call again together. So while several waiters are `in_step`, all
    /// runnable callers may enqueue before a write.
    pub async fn write(
        &mut self,
        half: &mut SendHalf,
        in_step: fn(&W) -> bool,
    ) -> Result<(), LinkError> {
        let mut bytes = Vec::new();
        loop {
            let first = tokio::select! {
                biased;
                first = self.queue.recv() => first,
                error = half.upkeep() => return Err(error),
            };
            let Some(first) = first else {
                return Ok(());
            };
            if self.table.has(2, in_step) {
                tokio::task::yield_now().await;
            }
            wire::encode_frame_onto(&first, wire::MAX_FRAME, &mut bytes)?;
            while bytes.len() < WRITE
                && let Ok(next) = self.queue.try_recv()
            {
                wire::encode_frame_onto(&next, wire::MAX_FRAME, &mut bytes)?;
            }
            if bytes.len() >= wire::MIN_SHARED {
                // We would free most of this buffer anyway, so the carrier takes it instead of a copy.
                let chunk = std::mem::take(&mut bytes).into();
                half.write_chunks(&mut [chunk]).await?;
            } else {
                half.write_all(&bytes).await?;
                reset_buffer(&mut bytes);
            }
        }
    }
}

impl<M, W> Drop for Outbox<M, W> {
    fn drop(&mut self) {
        let mut waiters = lock(&self.table.0);
        waiters.is_closed = true;
        waiters.by_id.clear();
    }
}

impl<M, W> Clone for Requests<M, W> {
    fn clone(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            table: self.table.clone(),
        }
    }
}

impl<W> Clone for Table<W> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// Clears a write buffer for reuse, and frees any excess capacity.
pub fn reset_buffer(bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.shrink_to(RETAINED_CAPACITY);
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn cancelled_request_is_not_sent() {
        let (requests, mut outbox) = Requests::new(1);
        let send = |waiter| {
            let room = requests.reserve().now_or_never()?;
            Some(room.and_then(|room| requests.send(room, waiter, |id| id)))
        };
        assert!(matches!(send('a'), Some(Ok(()))) && send('b').is_none());
        assert_eq!(outbox.queue.try_recv(), Ok(0));
        assert_matches!(send('c'), Some(Ok(())));
        assert_eq!(outbox.queue.try_recv(), Ok(1));
        assert_eq!(requests.table().take(1), Some('c'));
        drop(outbox);
        assert_matches!(send('d'), Some(Err(Unsent)));
        assert_eq!(requests.table().take(0), None);
    }
}
