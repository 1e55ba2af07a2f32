//! Runs a catalog exchange over a stream.

use std::{sync::Arc, time::Duration};

use mosaik_base::{id::PeerId, rt};
use tokio::sync::oneshot;

use super::{
    Refusal, SyncError,
    frame::{Frame, FrameLink, MAX_FRAME},
    proto::{
        entry::{Record, SignedEntry},
        sync::{Aged, Exchange, Holdings, Input as In, Message, Output as Out},
    },
    shared::{DiscoveryInner, Input},
};
use crate::transport::{CloseCode, Connection, LinkError, LinkReceiver};

pub(super) const SYNC_TIMEOUT: Duration = Duration::from_secs(15);
/// Number of signatures that are verified before the task yields.
const VERIFY_BATCH: usize = 32;

pub(super) async fn begin(
    shared: &Arc<DiscoveryInner>,
    connection: &Connection,
) -> Result<(), SyncError> {
    let exchange = async {
        let link = FrameLink::open(connection, MAX_FRAME).await?;
        run(shared, connection.peer(), link, In::Begin).await
    };
    let outcome = rt::timeout(SYNC_TIMEOUT, exchange).await;
    outcome.unwrap_or(Err(SyncError::TimedOut))
}

/// Answers an exchange whose first message has arrived.
pub(super) async fn answer(
    shared: &Arc<DiscoveryInner>,
    peer: PeerId,
    link: FrameLink,
    first: Message,
) -> Result<(), SyncError> {
    let exchange = run(shared, peer, link, In::Received(first));
    let outcome = rt::timeout(SYNC_TIMEOUT, exchange).await;
    outcome.unwrap_or(Err(SyncError::TimedOut))
}

async fn run(
    shared: &Arc<DiscoveryInner>,
    peer: PeerId,
    link: FrameLink,
    first: In,
) -> Result<(), SyncError> {
    let (reply, holdings) = oneshot::channel();
    shared.send_input(Input::Holdings(peer, reply)).await;
    let holdings = holdings.await.map_err(|_| SyncError::ShutDown)?;
    let FrameLink { mut tx, mut rx } = link;
    let mut exchange = Exchange::new();
    let mut out = Vec::new();
    exchange.handle(first, &holdings, &mut out);
    // Hello and ranges alternate in lockstep. The entries then stream in both directions
    // concurrently, because two full flow-control windows would otherwise deadlock.
    let (ours, mut finished) = 'greeted: loop {
        for output in out.drain(..) {
            match output {
                Out::Send(message) => tx.send(&Frame::Sync(message)).await?,
                Out::Stream { batches, gone } => break 'greeted (Some((batches, gone)), false),
                Out::Finished => break 'greeted (None, true),
                Out::Refute(entry) => refute(shared, peer, entry).await,
                Out::Merge(_) | Out::Suspect(_) => {}
                Out::Abort(why) => return Err(SyncError::Broken(why.into())),
            }
        }
        let message = receive(&mut rx).await?;
        exchange.handle(In::Received(message), &holdings, &mut out);
    };
    let write = async {
        if let Some((batches, gone)) = ours {
            for batch in &batches {
                let message = holdings.batch(batch, shared.time());
                tx.send(&Frame::Sync(message)).await?;
            }
            if !gone.is_empty() {
                tx.send(&Frame::Sync(Message::Gone(gone))).await?;
            }
            tx.send(&Frame::Sync(Message::Done)).await?;
        }
        match tx.finish().await {
            // The peer has finished, and closed the stream right after our `Done`.
            Err(LinkError::Stream(CloseCode::Done)) => Ok(()),
            finished => finished.map_err(SyncError::from),
        }
    };
    let read = async {
        while !finished {
            let message = receive(&mut rx).await?;
            exchange.handle(In::Received(message), &holdings, &mut out);
            for output in out.drain(..) {
                match output {
                    Out::Merge(entries) => merge(shared, peer, entries, &holdings).await,
                    Out::Finished => finished = true,
                    Out::Abort(why) => return Err(SyncError::Broken(why.into())),
                    Out::Suspect(gone) => shared.send_input(Input::Gone(peer, gone)).await,
                    Out::Send(_) | Out::Stream { .. } | Out::Refute(_) => {}
                }
            }
        }
        match rx.recv().await? {
            None => Ok(()),
            Some(_) => Err(SyncError::Broken("message after the end".into())),
        }
    };
    tokio::try_join!(write, read)?;
    let (reply, merged) = oneshot::channel();
    shared.send_input(Input::Flush(reply)).await;
    merged.await.map_err(|_| SyncError::ShutDown)
}

async fn receive(rx: &mut LinkReceiver<Frame>) -> Result<Message, SyncError> {
    match rx.recv().await? {
        Some(Frame::Sync(message)) => Ok(message),
        Some(_) => Err(SyncError::Broken("not a message of an exchange".into())),
        None => Err(SyncError::Broken("ended early".into())),
    }
}

/// Refutes `entry`, under which `from` has declared this node dead.
///
/// Only entries with our own signature are refuted, because a forged version could be too high to
/// supersede.
async fn refute(shared: &Arc<DiscoveryInner>, from: PeerId, entry: SignedEntry) {
    match shared.verify(entry) {
        Ok(record) if record.peer() == shared.me() => {
            shared.send_input(Input::Refute(record.version())).await;
        }
        Ok(_) => {
            let refusal = Refusal::Malformed("another peer's entry in place of this node's".into());
            shared.send_input(Input::Refused(from, refusal)).await;
        }
        Err(error) => {
            let refusal = Refusal::Entry(error);
            shared.send_input(Input::Refused(from, refusal)).await;
        }
    }
}

/// Verifies entries and passes them to the driver. Entries that we already hold byte for byte are
/// not verified again.
async fn merge(
    shared: &Arc<DiscoveryInner>,
    from: PeerId,
    entries: Vec<Aged>,
    holdings: &Holdings,
) {
    let mut verified = Vec::with_capacity(entries.len());
    for (i, aged) in entries.into_iter().enumerate() {
        // Verifying a full batch is slow, so let other tasks run.
        if i % VERIFY_BATCH == VERIFY_BATCH - 1 {
            tokio::task::yield_now().await;
        }
        let age = aged.age();
        match known_or_verified(shared, aged, holdings) {
            Ok(record) => verified.push((record, age)),
            Err(error) => {
                let refusal = Refusal::Entry(error);
                shared.send_input(Input::Refused(from, refusal)).await;
            }
        }
    }
    shared.send_input(Input::Merge(verified, Some(from))).await;
}

fn known_or_verified(
    shared: &Arc<DiscoveryInner>,
    aged: Aged,
    holdings: &Holdings,
) -> Result<Arc<Record>, super::EntryError> {
    let known = holdings.by_signature(&aged.entry);
    match known {
        Some(record) => Ok(record.clone()),
        None => shared.verify(aged.entry),
    }
}

impl Holdings {
    /// Returns our record with exactly these signed bytes.
    fn by_signature(&self, entry: &SignedEntry) -> Option<&Arc<Record>> {
        let peer = entry.claimed_peer()?;
        let (record, _) = self.entries.get(&peer)?;
        (record.signed() == entry).then_some(record)
    }
}
