//! Snapshot transfer between members.
//!
//! The leader offers a snapshot, and sends it from the first chunk that the receiver lacks. The
//! receiver installs the snapshot and answers. A retry of the same snapshot resumes where the
//! transfer broke. The stream provides flow control. The receiver reports its progress, and either
//! side gives up after [`STALL_TIMEOUT`] without any.

use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use mosaik_base::{id::MemberId, rt};
use mosaik_net::transport::{Link, LinkError, LinkReceiver, LinkSender};
use openraft::{
    RPCTypes, StoredMembership,
    errors::{ReplicationClosed, StreamingError},
    raft::SnapshotResponse,
    type_config::alias::{SnapshotMetaOf, SnapshotOf},
};

use super::{
    connections::Purpose,
    network::{CallError, NetworkContext, open},
    serve::{self, Opened, ServeError, Server},
    types::{self, RaftVote, Types},
    wire::{self, CHUNK_FRAME, OFFER_FRAME, Offer, OfferAnswer, ProtocolViolation, RECEIVING},
};
use crate::{
    snapshot::{
        chunks::{self, ReceiveError, STALL_TIMEOUT, SendError},
        format::{Header, Snapshot},
    },
    storage::Vote,
};

/// Maximum number of snapshots that a process sends concurrently.
pub(super) const MAX_SNAPSHOTS: usize = 2;
/// Interval between the receiver's `Working` messages.
const WORKING: Duration = Duration::from_secs(2);
/// How long checking and installing a snapshot may take.
const MAX_INSTALL: Duration = Duration::from_secs(600);

/// Sends a snapshot to a member, and returns the member's answer after the install.
pub(super) async fn send(
    shared: &NetworkContext,
    to: MemberId,
    vote: RaftVote,
    snapshot: SnapshotOf<Types, Snapshot>,
    cancel: impl Future<Output = ReplicationClosed>,
) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
    let sent = transfer(shared, to, types::vote(&vote), &snapshot.snapshot);
    let sent = tokio::select! {
        biased;
        closed = cancel => return Err(StreamingError::Closed(closed)),
        sent = sent => sent,
    };
    match sent {
        Ok(vote) => Ok(SnapshotResponse::new(types::raft_vote(vote))),
        Err(error) => Err(error.of(shared, to, RPCTypes::InstallSnapshot).into()),
    }
}

async fn transfer(
    shared: &NetworkContext,
    to: MemberId,
    vote: Vote,
    snapshot: &Snapshot,
) -> Result<Vote, CallError> {
    if snapshot.is_damaged() {
        shared.store.report_damage();
        return Err(CallError::Damaged);
    }
    let mut slot = pin!(shared.slots.snapshots.acquire());
    let _permit = loop {
        match rt::timeout(RECEIVING, &mut slot).await {
            // The semaphore is never closed.
            Ok(permit) => break permit.ok(),
            // The member waits for this leader and not for its own disk, so it only lags.
            Err(_) => shared.heartbeat.last_transfer.note(to, rt::now()),
        }
    };
    let halves = open(shared, to, Purpose::Snapshot).await?;
    let mut link = Link::<Offer, OfferAnswer>::new(halves, OFFER_FRAME);
    let header = snapshot.header();
    link.tx
        .send(&Offer {
            vote,
            header: header.clone(),
        })
        .await?;
    let first = match recv_answer(&mut link.rx).await? {
        OfferAnswer::From(first) if first <= header.chunks => first,
        OfferAnswer::Done(vote) => return Ok(vote),
        OfferAnswer::From(_) | OfferAnswer::Working | OfferAnswer::Receiving => {
            return Err(ProtocolViolation::Answer.into());
        }
    };
    let transfer = shared.store.transfers().send(to, header);
    let mut link = link.cast::<(), OfferAnswer>(CHUNK_FRAME);
    let sent = chunks::send(&shared.store, snapshot, first, &mut link.tx);
    // Other errors of the sender are left to the receiver, whose answer gives the reason why it has stopped reading.
    let vote = tokio::select! {
        biased;
        // openraft retries with the current snapshot.
        Err(SendError::Damaged) = sent => return Err(CallError::Damaged),
        vote = installed(shared, to, &mut link.rx) => vote?,
    };
    transfer.complete();
    Ok(vote)
}

/// Follows the receiver's progress, and returns its vote after the install.
async fn installed(
    shared: &NetworkContext,
    to: MemberId,
    rx: &mut LinkReceiver<OfferAnswer>,
) -> Result<Vote, CallError> {
    loop {
        match recv_answer(rx).await? {
            OfferAnswer::Receiving => shared.heartbeat.last_transfer.note(to, rt::now()),
            OfferAnswer::Working => {}
            OfferAnswer::Done(vote) => return Ok(vote),
            OfferAnswer::From(_) => return Err(ProtocolViolation::Answer.into()),
        }
    }
}

async fn recv_answer(rx: &mut LinkReceiver<OfferAnswer>) -> Result<OfferAnswer, CallError> {
    let received = rt::timeout(STALL_TIMEOUT, rx.recv()).await;
    let answer = received.map_err(|_| CallError::Late(STALL_TIMEOUT))??;
    let answer = answer.ok_or(LinkError::Truncated)?;
    if let OfferAnswer::Done(vote) = answer {
        wire::check_vote(vote)?;
    }
    Ok(answer)
}

/// Serves a leader's snapshot stream.
pub(super) async fn serve(
    server: &Server,
    from: MemberId,
    (send, recv): Opened,
) -> Result<(), ServeError> {
    let Link { mut tx, mut rx } = Link::<OfferAnswer, Offer>::resume((send, recv), CHUNK_FRAME);
    let taken = async {
        let vote = take(server, from, &mut tx, &mut rx).await?;
        Ok(tx.send(&OfferAnswer::Done(vote)).await?)
    };
    let taken = taken.await;
    serve::end(tx.into_half(), taken).await
}

/// Receives and installs the offered snapshot. Returns this member's vote afterwards.
async fn take(
    server: &Server,
    from: MemberId,
    tx: &mut LinkSender<OfferAnswer>,
    rx: &mut LinkReceiver<Offer>,
) -> Result<Vote, ServeError> {
    let offer = rt::timeout(STALL_TIMEOUT, rx.recv()).await;
    let offer = offer.map_err(|_| ServeError::Late)??;
    let offer = offer.ok_or(LinkError::Truncated)?;
    let Offer { vote, header } = server.checked(from, offer)?;
    let meta = meta(&header)?;
    // Only a higher vote can refuse the offer: any other vote means that the snapshot is installed.
    let mine = server.vote();
    if mine.term > vote.term {
        return Ok(mine);
    }
    let held = server.held();
    if held.committed >= Some(header.last) {
        // This member has already committed all entries of the snapshot.
        return Ok(vote);
    }
    // Receive one snapshot at a time, across all senders. The latest offer comes from the latest
    // leader.
    let turn = server.turns.take((Purpose::Snapshot, server.me)).await;
    let turn = turn.ok_or(ServeError::Superseded)?;
    let install = async {
        let snapshot = receive(server, header, tx, rx).await?;
        let snapshot = SnapshotOf::<Types, _> { meta, snapshot };
        working(tx, server.install(vote, snapshot)).await
    };
    tokio::select! {
        biased;
        () = turn.superseded() => Err(ServeError::Superseded),
        installed = install => installed,
    }
}

async fn receive(
    server: &Server,
    header: Header,
    tx: &mut LinkSender<OfferAnswer>,
    rx: &mut LinkReceiver<Offer>,
) -> Result<Snapshot, ServeError> {
    let count = header.chunks;
    let mut receiving = server.store.receive(header).await?;
    let first = receiving.next();
    tx.send(&OfferAnswer::From(first)).await?;
    let has_moved = AtomicBool::new(false);
    let received = {
        let received = chunks::receive(&mut receiving, first..count, rx, STALL_TIMEOUT, &has_moved);
        let mut received = pin!(received);
        loop {
            if let Ok(received) = rt::timeout(RECEIVING, &mut received).await {
                break received;
            }
            if has_moved.swap(false, Relaxed) {
                tx.send(&OfferAnswer::Receiving).await?;
            }
        }
    };
    received.map_err(|error| match error {
        ReceiveError::Link(LinkError::TIMED_OUT) => ServeError::Late,
        ReceiveError::Link(error) => error.into(),
        ReceiveError::Store(error) => error.into(),
    })?;
    working(tx, async { Ok(receiving.finish().await?) }).await
}

/// Runs `work`, and periodically sends `Working` so that the sender does not time out.
async fn working<T>(
    tx: &mut LinkSender<OfferAnswer>,
    work: impl Future<Output = Result<T, ServeError>>,
) -> Result<T, ServeError> {
    let mut work = pin!(rt::timeout(MAX_INSTALL, work));
    loop {
        tokio::select! {
            biased;
            done = &mut work => return done.map_err(|_| ServeError::Late)?,
            () = rt::sleep(WORKING) => tx.send(&OfferAnswer::Working).await?,
        }
    }
}

/// Converts a received header to openraft's metadata.
fn meta(header: &Header) -> Result<SnapshotMetaOf<Types>, ProtocolViolation> {
    let membership = types::decode_membership(&header.membership);
    let membership =
        membership.map_err(|error| ProtocolViolation::Membership(error.to_string()))?;
    let at = header.membership_at.map(types::raft_log_id);
    Ok(SnapshotMetaOf::<Types> {
        last_log_id: Some(types::raft_log_id(header.last)),
        last_membership: StoredMembership::new(at, membership),
    })
}
