//! Turns the records of one subscription into items of the consumer's queue.

use std::sync::Arc;

use crate::{
    id::PeerId,
    metrics,
    schema::Plan,
    streams::{
        consumer::{
            receipts::{Receipts, Ticket},
            receive_queue::{Envelope, Item, ReceiveQueue, Start},
        },
        proto::record::{Control, JobHeader, KeyOrder, Piece},
    },
};

/// The receiving end of a local or remote subscription.
pub(super) struct Intake<'a> {
    queue: &'a ReceiveQueue,
    peer: PeerId,
    plan: Option<Arc<Plan>>,
    fence: u64,
    /// Describes the next record.
    job: Option<(JobHeader, Option<KeyOrder>)>,
    /// Whether the producer knows that the consumer drops its datums, or cannot be notified.
    knows_fence: bool,
    /// The fencing token arrives before the first datum.
    has_datums: bool,
    pub(crate) receipts: Arc<Receipts>,
}

impl<'a> Intake<'a> {
    /// A producer that `is_legacy` is older than version 0.1.2.
    pub(crate) fn new(
        queue: &'a ReceiveQueue,
        peer: PeerId,
        plan: Option<Arc<Plan>>,
        start: &Start,
        epoch: u64,
        is_legacy: bool,
    ) -> Self {
        let prefetch = queue.desk().map_or(0, |desk| desk.prefetch());
        let receipts = Receipts::new(start.consumed_bytes.clone(), is_legacy, epoch, prefetch);
        if let Some(desk) = queue.desk() {
            desk.subscribed(peer, receipts.clone());
        }
        Self {
            queue,
            peer,
            plan,
            fence: 0,
            job: None,
            knows_fence: is_legacy,
            has_datums: false,
            receipts,
        }
    }

    /// Returns `true` once if the producer must learn that the consumer drops its datums.
    pub(super) fn take_fencing(&mut self) -> bool {
        let is_fenced = self.has_datums && self.fence < self.queue.fence();
        is_fenced && !std::mem::replace(&mut self.knows_fence, true)
    }

    /// Hands back the jobs that the application has not seen.
    pub(super) fn drop_jobs(&self) {
        self.queue.drop_jobs(self.peer);
    }

    /// Returns the number of datums by which the position advances.
    pub(crate) fn take(&mut self, piece: Piece) -> u64 {
        let (queue, peer) = (self.queue, self.peer);
        match piece {
            Piece::Datums { count, records } => {
                self.has_datums = true;
                let job = self.job.take().map(|(header, order)| Ticket {
                    header,
                    order,
                    receipts: self.receipts.clone(),
                });
                let envelope = Envelope {
                    plan: self.plan.clone(),
                    fence: self.fence,
                    job,
                };
                queue.deliver(peer, count, Item::Datums(records.into(), envelope));
                if let Some(desk) = queue.desk() {
                    desk.job_arrived();
                }
                return count;
            }
            Piece::Control(Control::Gap { missed }) => {
                metrics::missed(missed);
                queue.deliver(peer, missed, Item::Lagged(missed));
                return missed;
            }
            Piece::Control(Control::Skip { count }) => {
                queue.skip(peer, count);
                return count;
            }
            Piece::Control(Control::Fence { token }) => {
                self.fence = token;
                queue.raise_fence(token);
            }
            Piece::Control(Control::Job(header)) => self.job = Some((header, None)),
            Piece::Control(Control::KeyedJob(header, order)) => {
                self.job = Some((header, Some(order)))
            }
            Piece::Control(Control::HistoryEnd) => queue.deliver(peer, 0, Item::HistoryEnd),
            Piece::Control(Control::HistoryIncomplete) => queue.report_incomplete_history(peer),
            Piece::Control(Control::Revoked) => {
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
        if let Some(desk) = self.queue.desk() {
            desk.unsubscribed(self.peer);
        }
    }
}
