//! Moves the chunks of a snapshot over a stream: to a follower, to an observer, or to a member that needs a copy.
//!
//! Those protocols differ in how they agree on the snapshot's header and on the first chunk. From there on, each chunk is
//! one frame without an encoding, so it is sent without a copy. A transfer may take any time, but the receiver gives up
//! once no byte arrives for a while.

use std::{
    io,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use mosaik_net::transport::{CloseCode, LinkError, LinkReceiver, LinkSender, within};

use super::{format::Snapshot, receive::Receiving, store::SnapshotStore};

/// How long a transfer may make no progress.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a sender waits for room for one chunk. It cannot see single bytes leave, so this allows for 4 KiB a second.
const SEND_TIMEOUT: Duration = Duration::from_secs(64);

#[derive(Debug)]
pub(crate) enum SendError {
    /// A chunk cannot be read. The snapshot has logged the cause, and the store was asked for a new snapshot.
    Damaged,
    Link(LinkError),
}

impl From<SendError> for LinkError {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Damaged => Self::Stream(CloseCode::NotFound),
            SendError::Link(error) => error,
        }
    }
}

#[derive(Debug)]
pub(crate) enum ReceiveError {
    Link(LinkError),
    /// A chunk is damaged, or cannot be written.
    Store(io::Error),
}

/// Sends the chunks from number `first` on.
pub(crate) async fn send<T>(
    store: &SnapshotStore,
    snapshot: &Snapshot,
    first: u64,
    tx: &mut LinkSender<T>,
) -> Result<(), SendError> {
    for number in first..snapshot.header().chunks {
        let Ok(Some(chunk)) = snapshot.chunk(number).await else {
            store.report_damage();
            return Err(SendError::Damaged);
        };
        let sent = within(SEND_TIMEOUT, tx.send_frame(chunk)).await;
        sent.map_err(SendError::Link)?;
    }
    Ok(())
}

/// Receives the chunks with the given numbers, unless no byte arrives for `stall_timeout`. Sets `has_moved` whenever
/// bytes arrive.
pub(crate) async fn receive<T>(
    receiving: &mut Receiving,
    numbers: Range<u64>,
    rx: &mut LinkReceiver<T>,
    stall_timeout: Duration,
    has_moved: &AtomicBool,
) -> Result<(), ReceiveError> {
    for number in numbers {
        let on_progress = || has_moved.store(true, Relaxed);
        let arrived = rx.wait_for_frame(stall_timeout, on_progress).await;
        arrived.map_err(ReceiveError::Link)?;
        let frame = rx.recv_frame().await;
        let chunk = frame.and_then(|frame| frame.ok_or(LinkError::Truncated));
        let chunk = chunk.map_err(ReceiveError::Link)?;
        // The store may hold the beginning from an interrupted transfer.
        if number >= receiving.next() {
            receiving.push(chunk).await.map_err(ReceiveError::Store)?;
        }
    }
    Ok(())
}
