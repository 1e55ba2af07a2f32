//! Copies a snapshot to a member whose log is sound, but that is behind, or whose own state is wrong or damaged.

use std::{io, sync::atomic::AtomicBool, time::Duration};

use futures::TryFutureExt as _;
use mosaik_base::{rt, wire::MAX_FRAME};
use mosaik_net::transport::{CloseCode, Connection, Halves, Link, LinkError, within};

use super::replica::Replica;
use crate::{
    message::peer::{GroupHeader, Header},
    snapshot::{
        chunks::{self, ReceiveError, STALL_TIMEOUT},
        format::{Header as SnapshotHeader, Snapshot},
        store::SnapshotStore,
    },
};

/// How long the source may take to write a new snapshot.
const WRITING: Duration = Duration::from_secs(300);
/// How long the source waits until it has applied the entries that the snapshot must cover.
const CATCHING_UP: Duration = Duration::from_secs(5);
/// The interval at which the source repeats its request for a snapshot. Raft ignores a request while it
/// writes an earlier snapshot.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// Snapshots for copies may take a tenth of the time in which the source could apply commands.
const TIME_PER_CLONE: u32 = 10;

/// Sends a snapshot that covers the entry at `least`, and writes a new snapshot first if needed.
pub(super) async fn serve(replica: &Replica, least: u64, halves: Halves) -> Result<(), LinkError> {
    let snapshot = rt::timeout(WRITING, covering(replica, least)).await;
    let snapshot = snapshot.or(Err(LinkError::TIMED_OUT))?;
    let snapshot = snapshot.ok_or(LinkError::Stream(CloseCode::NotFound))?;
    let mut link = Link::<SnapshotHeader, ()>::resume(halves, MAX_FRAME);
    link.tx.send(snapshot.header()).await?;
    chunks::send(replica.store(), &snapshot, 0, &mut link.tx).await?;
    link.tx.finish().await
}

async fn covering(replica: &Replica, least: u64) -> Option<Snapshot> {
    let node = replica.node()?;
    let comparison = replica.comparison();
    let recorder = comparison.recorder();
    let covers = |snapshot: &Snapshot| snapshot.header().last.index >= least;
    let mut offered = comparison.offered();
    // Without a draft or a spare, a member that is behind itself has nothing to wait for.
    let has_draft = comparison.drafts().facts().is_some();
    if recorder.position().index < Some(least)
        && recorder.is_behind()
        && !has_draft
        && replica.store().spare().is_none()
    {
        return None;
    }
    tokio::select! {
        biased;
        () = replica.progress().wait_for(least) => {}
        Ok(spare) = offered.wait_for(|spare| spare.as_ref().is_some_and(covers)).map_ok(|spare| spare.clone()) => {
            return spare;
        }
        () = rt::sleep(CATCHING_UP) => return None,
    }
    let mut status = node.status();
    loop {
        let before = status.borrow_and_update().snapshot;
        if let Some(current) = replica.store().current().filter(covers) {
            return Some(current);
        }
        // The progress is ahead of the state if the replica has undone entries.
        let is_short = recorder.is_behind() && recorder.position().index < Some(least);
        if is_short || !recorder.is_sound() {
            return None;
        }
        if let Some(due) = recorder.copy_budget().due_after(TIME_PER_CLONE) {
            rt::sleep_until(due).await;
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
    let broken = |error| match error {
        LinkError::TIMED_OUT => io::ErrorKind::TimedOut.into(),
        error => io::Error::other(error.to_string()),
    };
    let halves = Header::Group(header).open(connection).await;
    let mut link = Link::<(), SnapshotHeader>::resume(halves.map_err(broken)?, MAX_FRAME);
    let header = within(WRITING + STALL_TIMEOUT, link.rx.recv()).await;
    let header = header.map_err(broken)?.ok_or(io::ErrorKind::NotFound)?;
    let numbers = 0..header.chunks;
    let mut receiving = store.receive(header).await?;
    let has_moved = AtomicBool::new(false);
    let received = chunks::receive(
        &mut receiving,
        numbers,
        &mut link.rx,
        STALL_TIMEOUT,
        &has_moved,
    )
    .await;
    received.map_err(|error| match error {
        ReceiveError::Link(error) => broken(error),
        ReceiveError::Store(error) => error,
    })?;
    receiving.finish().await
}
