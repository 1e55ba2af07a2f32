//! Sends a member's snapshot and log to an operator, as the frames of a [recording](crate::groups::machine::recording).
//!
//! The member only reads, and holds no entry back from compaction. If the operator needs an entry
//! that is gone, the member begins again with its newest snapshot, and the recording has a gap.

use std::{fmt, sync::Arc, time::Duration};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt, wire,
};
use mosaik_groups::{
    machine::{
        recorder::Standing,
        recording::{Frame, Logged, Position, Start, Types},
        unsealed,
    },
    member::{local_member::LocalMember, replica::Replica},
    proto::{log_id::LogId, seal::Point},
    schema::Selection,
    snapshot::format::CHECK_LEN,
};
use mosaik_net::{
    declare::Described,
    transport::{CloseCode, LinkError},
};

use super::{
    request::{Opens, ReadLog},
    transfer::{STALL_TIMEOUT, Transfer},
};

/// The approximate size of a page of entries: 256 KiB.
const PAGE_BYTES: usize = 256 * 1024;
/// The pause between two rounds of pages for a follower, in which a busy group collects many entries.
const PACE: Duration = Duration::from_millis(50);
/// The interval at which an idle member shows a follower that it is alive.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// After this time a follower must ask again, so its rights are checked and logged again.
const LEASE: Duration = Duration::from_secs(60);
/// How long a member may take to settle a doubt, and to reach the end of the operator's recording.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

impl Opens for ReadLog {
    type Upload = ();
    type Download = Frame;

    const TIME_LIMIT: Duration = STALL_TIMEOUT;
    /// A single entry may be much larger than a chunk.
    const MAX_FRAME: usize = wire::MAX_FRAME;
}

/// Waits until the replica may continue a recording that ends at `after`. An error says why it may not.
pub(super) async fn until_ready(
    replica: &Replica,
    after: Option<Position>,
) -> Result<(), ErrorText> {
    let recorder = replica.comparison().recorder();
    let trusted = rt::timeout(READY_TIMEOUT, recorder.until(Standing::is_sound)).await;
    trusted.map_err(|_| "its results are in doubt; ask another member")?;

    // A member that is merely behind must not turn the recording back.
    let own = after.filter(|after| after.charter == replica.charter_id());
    let needed = own
        .and_then(|after| after.last)
        .map_or(0, |last| last.index);
    let reached = rt::timeout(READY_TIMEOUT, replica.progress().wait_for(needed)).await;
    reached.map_err(|_| error_text!("it has not applied entry {needed}; ask another member"))
}

/// Sends the frames that follow `after`. Stops early if the replica stops, or comes into doubt.
pub(super) async fn send(
    member: &LocalMember,
    replica: &Arc<Replica>,
    transfer: Transfer<Frame, ()>,
    after: Option<Position>,
    follows: bool,
) -> Result<(), LinkError> {
    let sender = Sender {
        member,
        replica,
        transfer,
        next: 0,
        selection: None,
        digests: None,
    };
    member
        .while_served(replica, sender.run(after, follows))
        .await
}

struct Sender<'a> {
    member: &'a LocalMember,
    replica: &'a Replica,
    transfer: Transfer<Frame, ()>,
    /// The index of the next entry to send.
    next: u64,
    /// The types and the digests that were sent last.
    selection: Option<Arc<Selection>>,
    digests: Option<Point>,
}

impl Sender<'_> {
    async fn run(mut self, after: Option<Position>, follows: bool) -> Result<(), LinkError> {
        match after {
            Some(after) if self.can_continue(after).await? => self.next = after.next(),
            _ => self.send_snapshot().await?,
        }
        let shared = self.member.shared();
        let mut selections = shared.program().schemas().watch();
        let deadline = rt::now() + LEASE;
        loop {
            self.send_round().await?;
            // An offline member may be cut off, so its follower should look for another member.
            if !follows || rt::now() >= deadline || !shared.status().borrow().online {
                return self.transfer.finish().await;
            }
            // A snapshot replaces the log right after a switch, so a switch ends the pause.
            let next = self.next;
            let switched = selections.wait_for(|now| now.state.switched_at >= Some(next));
            let _ = rt::timeout(PACE, async { drop(switched.await) }).await;
            let advanced = rt::timeout(HEARTBEAT, self.replica.progress().wait_for(next));
            if advanced.await.is_err() {
                self.transfer.send(&Frame::Entries(Vec::new())).await?;
            }
        }
    }

    /// Whether this member's log holds the entries that follow the recording.
    async fn can_continue(&mut self, after: Position) -> Result<bool, LinkError> {
        if after.charter != self.replica.charter_id() {
            return Ok(false);
        }
        let log = self.replica.log();
        let (purged, _) = log.ends();
        let Some(last) = after.last.filter(|last| Some(*last) != purged) else {
            return Ok(purged == after.last);
        };
        log.holds(last).await.map_err(failed)
    }

    async fn send_snapshot(&mut self) -> Result<(), LinkError> {
        let snapshot = self.replica.store().current();
        let header = snapshot.as_ref().map(|snapshot| snapshot.header());
        let shared = self.member.shared();
        let start = Start {
            group: shared.name().into(),
            charter: self.replica.charter_id(),
            epoch: self.replica.epoch(),
            is_placed: shared.program().assigned_name.is_some(),
            types: self.types().await?,
            snapshot_len: header.map_or(0, |header| header.bytes),
        };
        self.transfer.send(&Frame::Start(Box::new(start))).await?;
        self.next = LogId::next_index(header.map(|header| header.last));
        let Some(snapshot) = snapshot else {
            return Ok(());
        };
        for number in 0..snapshot.header().chunks {
            let Ok(Some(chunk)) = snapshot.chunk(number).await else {
                self.replica.store().report_damage();
                return Err(failed("its snapshot is damaged"));
            };
            self.transfer
                .send(&Frame::Chunk(chunk.slice(..chunk.len() - CHECK_LEN)))
                .await?;
        }
        Ok(())
    }

    /// Sends all entries that the member shows, and its digests at the last of them and at the last mark.
    async fn send_round(&mut self) -> Result<(), LinkError> {
        let recorder = self.replica.comparison().recorder();
        // An entry without an outcome in its seal is compared only by the member's own digests.
        let latest = recorder.point();
        let end = self.replica.progress().get().map_or(0, |index| index + 1);
        if !recorder.is_sound() {
            return Err(failed("its results are in doubt"));
        }
        let selection = self.member.shared().program().schemas().get();
        if !self
            .selection
            .as_ref()
            .is_some_and(|sent| Arc::ptr_eq(sent, &selection))
        {
            let types = self.types().await?;
            self.transfer.send(&Frame::Types(types)).await?;
        }
        loop {
            let points = Vec::from_iter(recorder.matched_mark().into_iter().chain(latest));
            let present = points.iter().find(|point| point.index + 1 == self.next);
            if let Some(point) = present.filter(|point| self.digests != Some(**point)) {
                self.digests = Some(*point);
                self.transfer.send(&Frame::Digests(*point)).await?;
            }
            if self.next >= end {
                return Ok(());
            }
            let upcoming = points.iter().find(|point| point.index >= self.next);
            self.send_page(upcoming.map_or(end, |point| end.min(point.index + 1)))
                .await?;
        }
    }

    /// Sends some of the entries before `end`, or a new snapshot if they are gone.
    async fn send_page(&mut self, end: u64) -> Result<(), LinkError> {
        let first = self.next;
        let panics = unsealed::panics(self.replica.log(), self.replica.charter_id());
        let mut panics = panics.map_err(failed)?;
        let mut records = self
            .replica
            .log()
            .read(first..end, PAGE_BYTES)
            .await
            .map_err(failed)?;
        if records
            .first()
            .is_none_or(|record| record.id.index != first)
        {
            self.send_snapshot().await?;
            return match self.next > first {
                true => Ok(()),
                false => Err(failed(format!(
                    "neither its log nor its snapshot has entry {first}"
                ))),
            };
        }

        // An entry may nearly fill a frame, so a large entry gets a page of its own.
        if matches!(&records[..], [_, .., last] if last.payload.len() > PAGE_BYTES) {
            records.pop();
        }
        let mut page = Vec::with_capacity(records.len());
        for record in records {
            let index = record.id.index;
            self.next = index + 1;
            page.push(Logged {
                record,
                panics: panics
                    .extract_if(.., |panic| panic.place.index == index)
                    .collect(),
                results: None,
            });
        }
        self.transfer.send(&Frame::Entries(page)).await
    }

    async fn types(&mut self) -> Result<Types, LinkError> {
        let selection = self.member.shared().program().schemas().get();
        self.selection = Some(selection.clone());
        let draft = selection.running.draft();
        let description = rt::compute(move || draft.finish(Described::Group)).await;
        Ok(Types {
            base: selection.base.clone(),
            program: selection.running.schema.clone(),
            description: serde_json::to_string(&description).map_err(failed)?,
            checks_overflow: cfg!(debug_assertions),
        })
    }
}

/// Ends the stream without finishing it, so that the operator notices the failure.
fn failed(why: impl fmt::Display) -> LinkError {
    tracing::warn!(%why, "this member stops sending its log to an operator");
    LinkError::Stream(CloseCode::NotFound)
}
