//! A consumer's slot at a `TopicProducer`.

use std::sync::Arc;

use mosaik_base::rt;
use mosaik_net::transport::CloseCode;
use tokio::sync::Notify;
use tracing::info;

use super::{
    channels::{Identity, SubscribeOptions, SubscriberState},
    topic_producer::TopicProducer,
};
use crate::{
    consumed::ConsumedBytes,
    info::Counters,
    proto::{receipt::Receipt, record::Piece, ring::CursorId, subscription::Position},
};

/// The handle through which one channel reads the ring.
///
/// Dropping the handle keeps the slot reserved so that the consumer can reconnect. Writers wait for
/// the consumer for up to the topic's `stall`. [`SubscriberSlot::leave`] releases the slot.
#[derive(Debug)]
pub(crate) struct SubscriberSlot {
    topic_producer: Arc<TopicProducer>,
    cursor: CursorId,
    /// Sequence number of the first message to read.
    pub(crate) first: u64,
    /// Notified when there are messages to read or the channel must close.
    pub(crate) wake: Arc<Notify>,
    is_member: bool,
    pub(crate) counters: Arc<Counters>,
}

/// The channel's next action after a read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Next {
    /// Send the batches, or wait for credit if there are none.
    Go,
    /// Wait to be woken.
    Idle,
    /// Close the channel with this code and reason.
    End(CloseCode, &'static str),
}

impl SubscriberSlot {
    /// Allocates a slot for a consumer. A local consumer passes its `consumed_bytes`.
    pub(crate) fn open(
        topic_producer: &Arc<TopicProducer>,
        consumer: Identity,
        resume: Option<Position>,
        consumed_bytes: Option<Arc<ConsumedBytes>>,
        options: SubscribeOptions<'_>,
    ) -> Result<Self, (CloseCode, &'static str)> {
        let attached = topic_producer.admit(consumer, resume, consumed_bytes, options)?;
        Ok(Self {
            topic_producer: topic_producer.clone(),
            cursor: attached.cursor,
            first: attached.first,
            wake: attached.wake,
            is_member: attached.is_member,
            counters: attached.counters,
        })
    }

    /// Appends available records until `limit` bytes are reached. Each call makes one pass, so
    /// messages written meanwhile form a larger batch for the next call.
    pub(crate) fn read(&self, limit: u64, pieces: &mut Vec<Piece>) -> Next {
        let mut state = self.topic_producer.state();
        if let Some((code, reason)) = state.forced_end(self.cursor) {
            return Next::End(code, reason);
        }
        // A member's lease needs no credit.
        if limit == 0 && !self.is_member {
            return Next::Go;
        }
        let before = pieces.len();
        let has_jobs = state.read(self.cursor, limit, pieces);
        if pieces.len() > before || limit == 0 {
            return Next::Go;
        }
        if !has_jobs
            && let Some((code, reason)) = state.closing
            && !state.awaits_ack(self.cursor)
        {
            return Next::End(code, reason);
        }
        state.mark_idle(self.cursor);
        Next::Idle
    }

    /// Waits until there may be records to read. The members of a share also run the share's timers.
    pub(crate) async fn woken(&self) {
        let deadline = || self.topic_producer.state().shares.deadline(self.cursor);
        let Some(deadline) = self.is_member.then(deadline).flatten() else {
            return self.wake.notified().await;
        };
        if rt::timeout_at(deadline, self.wake.notified())
            .await
            .is_err()
        {
            self.topic_producer.state().advance_shares();
            self.topic_producer.wake_waiting();
        }
    }

    /// Records that the consumer drops the messages for their fencing token.
    pub(crate) fn set_fencing(&self) {
        self.topic_producer.state().set_fencing(self.cursor);
        self.topic_producer.wake_waiting();
    }

    /// Completes when the channel must close early, because it stalled or was replaced.
    pub(crate) async fn forced(&self) -> (CloseCode, &'static str) {
        loop {
            let changed = self.topic_producer.changed();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if let Some(end) = self.topic_producer.state().forced_end(self.cursor) {
                return end;
            }
            changed.await;
        }
    }

    /// Records the consumer's received position and consumed bytes.
    pub(crate) fn ack(&self, received: u64, consumed: u64) {
        if self
            .topic_producer
            .state()
            .ack(self.cursor, received, consumed)
        {
            self.topic_producer.wake_waiting();
        }
    }

    /// Handles the receipts of a share's member.
    pub(crate) fn receive(&self, receipts: Vec<Receipt>) {
        if !receipts.is_empty() {
            self.topic_producer.state().receive(self.cursor, receipts);
            // The share may have an earlier deadline now.
            self.wake.notify_one();
            self.topic_producer.wake_waiting();
        }
    }

    /// The acknowledged position and consumed bytes, for detecting a stall. `None` once the slot is
    /// released.
    pub(crate) fn progress(&self) -> Option<(u64, u64)> {
        self.topic_producer.state().progress(self.cursor)
    }

    /// Releases the slot. A consumer disconnected for stalling keeps its reservation, because it
    /// did not choose to leave.
    pub(crate) fn leave(self) {
        {
            let mut state = self.topic_producer.state();
            let channel = state.get_mut(self.cursor);
            if channel.is_some_and(|channel| channel.state == SubscriberState::Connected) {
                state.remove(self.cursor);
            }
        }
        self.topic_producer.refresh();
    }
}

impl Drop for SubscriberSlot {
    fn drop(&mut self) {
        let until = rt::now() + self.topic_producer.topic().options.stall;
        let lost = self.topic_producer.state().lose(self.cursor, until);
        if let Some(peer) = lost {
            let peer = peer.short();
            info!(%peer, "consumer lost; reserving its slot");
        }
        self.topic_producer.refresh();
    }
}
