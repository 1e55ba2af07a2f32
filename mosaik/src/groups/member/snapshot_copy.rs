//! Copies a snapshot to a member whose log is sound, but whose own state is odd or damaged.

use std::{io, time::Duration};

use bytes::Bytes;

use super::{panic_poll::NoteRun, replica::Replica};
use crate::{
    groups::{
        message::peer::{GroupHeader, Header},
        snapshot::{
            format::{Header as SnapshotHeader, Snapshot},
            store::SnapshotStore,
        },
    },
    id::MemberId,
    rt,
    transport::{CloseCode, Connection, Halves, Link, LinkError, within},
    wire::MAX_FRAME,
};

/// How long the source may take to write a new snapshot.
const WRITING: Duration = Duration::from_secs(300);
/// How long the source waits until it has applied the entries that the snapshot must cover.
const CATCHING_UP: Duration = Duration::from_secs(5);
/// How long the transfer of one chunk may take.
const STALL: Duration = Duration::from_secs(10);
/// The interval at which the source repeats its request for a snapshot. Raft ignores a request while it
/// writes an earlier snapshot.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Sends a snapshot that covers the entry at `least`, and writes a new snapshot first if needed.
pub(super) async fn serve(
    replica: &Replica,
    to: MemberId,
    note: NoteRun<'_>,
    least: u64,
    halves: Halves,
) -> Result<(), LinkError> {
    // The receiver drops the unsettled records that the snapshot covers. Such a record must first get its chance to
    // overrule this replica, or else the rounds that count on the record must learn of this replica's build.
    // No round asks an observer, so none may wait for an observer's build either.
    let membership = replica.comparison().membership();
    let is_member = membership.is_some_and(|membership| membership.members().contains(&to));
    let has_met = is_member && has_reached(replica.panics().meet(to, note).await)?;
    let snapshot = rt::timeout(WRITING, covering(replica, least, has_met)).await;
    let snapshot = snapshot.or(Err(LinkError::TIMED_OUT))?;
    let snapshot = snapshot.ok_or(LinkError::Stream(CloseCode::NotFound))?;
    // The receiver keeps the records that are settled by now.
    has_reached(replica.panics().inform(to).await)?;
    let mut link = Link::<SnapshotHeader, ()>::resume(halves, MAX_FRAME);
    link.tx.send(snapshot.header()).await?;
    let mut link = link.cast::<Bytes, ()>(MAX_FRAME);
    for number in 0..snapshot.header().chunks {
        let Ok(Some(chunk)) = snapshot.chunk(number).await else {
            replica.store().report_damage();
            return Err(LinkError::Stream(CloseCode::NotFound));
        };
        within(STALL, link.tx.send(&chunk)).await?;
    }
    link.tx.finish().await
}

/// Whether an exchange of records has taken place. A member whose snapshot is damaged runs no replica that could take part.
fn has_reached(exchange: Result<(), LinkError>) -> Result<bool, LinkError> {
    match exchange {
        Ok(()) => Ok(true),
        Err(LinkError::Stream(CloseCode::NotFound)) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn covering(replica: &Replica, least: u64, has_met: bool) -> Option<Snapshot> {
    let node = replica.node()?;
    let applied = replica.progress().wait_for(least);
    rt::timeout(CATCHING_UP, applied).await.ok()?;
    let mut status = node.status();
    loop {
        let before = status.borrow_and_update().snapshot;
        let current = replica.store().current();
        if let Some(current) = current.filter(|snapshot| snapshot.header().last.index >= least) {
            return Some(current);
        }
        if has_met {
            // The receiver will answer callers from this state, so an unsettled record must not overrule it any more.
            replica.panics().note_online();
        }
        if !replica.comparison().recorder().gates().allows_snapshot() {
            return None;
        }
        node.snapshot().await.ok()?;
        // The next round checks the result.
        drop(rt::timeout(ASK_AGAIN, status.wait_for(|now| now.snapshot != before)).await);
    }
}

/// Receives a member's snapshot into `store`, without making it current.
pub(super) async fn fetch(
    connection: &Connection,
    header: GroupHeader,
    store: &SnapshotStore,
) -> io::Result<Snapshot> {
    let broken = |error: LinkError| io::Error::other(error.to_string());
    let halves = Header::Group(header).open(connection).await;
    let mut link = Link::<(), SnapshotHeader>::resume(halves.map_err(broken)?, MAX_FRAME);
    let header = rt::timeout(WRITING + STALL, link.rx.recv()).await;
    let header = header.map_err(|_| io::ErrorKind::TimedOut)?;
    let header = header.map_err(broken)?.ok_or(io::ErrorKind::NotFound)?;
    let mut link = link.cast::<(), Bytes>(MAX_FRAME);
    let chunks = header.chunks;
    let mut receiving = store.receive(header).await?;
    for _ in 0..chunks {
        let chunk = rt::timeout(STALL, link.rx.recv()).await;
        let chunk = chunk.map_err(|_| io::ErrorKind::TimedOut)?;
        let chunk = chunk.map_err(broken)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        receiving.push(chunk).await?;
    }
    receiving.finish().await
}
