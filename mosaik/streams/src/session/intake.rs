//! Turns the records of one subscription into items of the consumer's queue.

use std::sync::Arc;

use mosaik_base::{id::PeerId, metrics, schema::Plan};

use crate::{
    consumer::{
        receipts::{Receipts, Ticket},
        receive_queue::{Envelope, Item, ReceiveQueue, Start},
    },
    proto::{
        fence::Fence,
        receipt::Receipt,
        record::{Control, Piece},
    },
};

/// The receiving end of a local or remote subscription.
pub(super) struct Intake<'a> {
    queue: &'a ReceiveQueue,
    peer: PeerId,
    plan: Option<Arc<Plan>>,
    fence: Fence,
    /// Describes the next record.
    job: Option<Ticket>,
    /// Whether the producer knows that the consumer drops its messages.
    knows_fence: bool,
    /// The fencing token arrives before the first message.
    has_messages: bool,
    /// Whether the consumer is new to this producer, and its position has not advanced yet.
    is_at_start: bool,
    pub(crate) receipts: Arc<Receipts>,
}

impl<'a> Intake<'a> {
    pub(crate) fn new(
        queue: &'a ReceiveQueue,
        peer: PeerId,
        plan: Option<Arc<Plan>>,
        start: &Start,
        epoch: u64,
    ) -> Self {
        let prefetch = queue.tracker().map_or(0, |tracker| tracker.prefetch());
        let receipts = Receipts::new(start.consumed_bytes.clone(), start.began, epoch, prefetch);
        if let Some(tracker) = queue.tracker() {
            tracker.subscribed(peer, receipts.clone());
        }
        Self {
            queue,
            peer,
            plan,
            fence: Fence::default(),
            job: None,
            knows_fence: false,
            has_messages: false,
            is_at_start: start
                .position
                .is_none_or(|position| position.epoch != epoch),
            receipts,
        }
    }

    /// Returns `true` once if the producer must learn that the consumer drops its messages.
    pub(super) fn take_fencing(&mut self) -> bool {
        let is_fenced = self.has_messages && self.queue.is_fenced(self.fence);
        is_fenced && !std::mem::replace(&mut self.knows_fence, true)
    }

    /// Gives a worker's lease up, and hands back the jobs that the application has not seen.
    pub(super) fn drop_jobs(&self) {
        if let Some(tracker) = self.queue.tracker() {
            self.receipts.end();
            tracker.wake_unleased();
        }
        self.queue.drop_jobs(self.peer);
    }

    /// Returns the number of messages by which the position advances.
    pub(crate) fn take(&mut self, piece: Piece) -> u64 {
        let queue = self.queue;
        let peer = self.peer;
        let is_at_start = self.is_at_start;
        if matches!(
            piece,
            Piece::Datums { .. } | Piece::Control(Control::Gap { .. } | Control::Skip { .. })
        ) {
            self.is_at_start = false;
        }
        match piece {
            Piece::Datums { count, records } => {
                self.has_messages = true;
                let envelope = Envelope {
                    plan: self.plan.clone(),
                    fence: self.fence,
                    job: self.job.take(),
                };
                queue.deliver(peer, count, Item::Datums(records.into(), envelope));
                if let Some(tracker) = queue.tracker() {
                    tracker.job_arrived();
                }
                return count;
            }
            Piece::Control(Control::Gap { missed }) => {
                metrics::missed(missed);
                let gap = match is_at_start {
                    true => Item::Forgotten(missed),
                    false => Item::Lagged(missed),
                };
                queue.deliver(peer, missed, gap);
                return missed;
            }
            Piece::Control(Control::Skip { count }) => {
                queue.skip(peer, count);
                return count;
            }
            Piece::Control(Control::Fence(fence)) => {
                self.fence = fence;
                queue.raise_fence(fence);
            }
            Piece::Control(Control::Job(header)) => self.job = Some(self.receipts.ticket(header)),
            Piece::Control(Control::Lease(grant)) => {
                self.receipts.extend_lease(grant);
                queue.wake();
            }
            Piece::Control(Control::Checkpoint) => self.receipts.add(Receipt::Checkpoint),
            Piece::Control(Control::Recall(jobs)) => {
                queue.drop_jobs_if(peer, |seq| jobs.binary_search(&seq).is_ok());
            }
            Piece::Control(Control::HistoryEnd) => queue.deliver(peer, 0, Item::HistoryEnd),
            Piece::Control(Control::HistoryIncomplete) => queue.report_incomplete_history(peer),
            Piece::Control(Control::Revoked) => {
                self.receipts.revoke();
                queue.drop_jobs(peer);
                queue.deliver(peer, 0, Item::Revoked(self.receipts.clone()));
            }
            Piece::Control(Control::End { .. } | Control::PaceAcks { .. } | Control::AckNow) => {}
        }
        0
    }
}

impl Drop for Intake<'_> {
    /// The producer gives the jobs of an ended subscription to other members.
    fn drop(&mut self) {
        self.drop_jobs();
        if let Some(tracker) = self.queue.tracker() {
            tracker.unsubscribed(self.peer);
        }
    }
}
