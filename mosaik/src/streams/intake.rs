//! Turns the records of one subscription into items of the consumer's queue.

use std::sync::Arc;

use super::{
    proto::record::{Control, JobHeader, Piece},
    receipts::Receipts,
    receive_queue::{Envelope, Item, ReceiveQueue, Start},
};
use crate::{declare::Plan, id::PeerId, metrics};

/// The receiving end of a local or remote subscription.
pub(super) struct Intake<'a> {
    queue: &'a ReceiveQueue,
    peer: PeerId,
    plan: Option<Arc<Plan>>,
    fence: u64,
    /// Describes the next record.
    job: Option<JobHeader>,
    pub(super) receipts: Arc<Receipts>,
}

impl<'a> Intake<'a> {
    pub(super) fn new(
        queue: &'a ReceiveQueue,
        peer: PeerId,
        plan: Option<Arc<Plan>>,
        start: &Start,
    ) -> Self {
        Self {
            queue,
            peer,
            plan,
            fence: 0,
            job: None,
            receipts: Receipts::new(start.consumed_bytes.clone()),
        }
    }

    /// Returns the number of datums by which the position advances.
    pub(super) fn take(&mut self, piece: Piece) -> u64 {
        let (queue, peer) = (self.queue, self.peer);
        match piece {
            Piece::Datums { count, records } => {
                let job = self
                    .job
                    .take()
                    .map(|header| (header, self.receipts.clone()));
                let envelope = Envelope {
                    plan: self.plan.clone(),
                    fence: self.fence,
                    job,
                };
                queue.deliver(peer, count, Item::Datums(records.into(), envelope));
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
            Piece::Control(Control::Job(header)) => self.job = Some(header),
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
        self.queue.drop_jobs(self.peer);
    }
}
