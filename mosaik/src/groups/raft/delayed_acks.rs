//! Delayed acknowledgements: a follower holds back answers that give the leader no new information.
//!
//! A leader announces each new commit index immediately, usually without entries. The answer only
//! shows that the follower is alive, but costs as much as an acknowledgement of entries. The answer
//! is therefore sent with the next such acknowledgement, or after a short delay.

use super::{
    pipeline::MAX_IN_FLIGHT,
    types::RaftLogId,
    wire::{ANSWER_FRAME, Answer},
};
use crate::wire::{EncodeError, encode_frame_onto};

/// Maximum number of delayed answers. Well below [`MAX_IN_FLIGHT`], so that the leader never stalls
/// on them.
const MAX_HELD_BACK: usize = MAX_IN_FLIGHT / 4;

/// The unsent answers of one stream.
#[derive(Debug, Default)]
pub(super) struct DelayedAcks {
    frames: Vec<u8>,
    count: usize,
    /// Whether any queued answer carries new information.
    urgent: bool,
    /// The last matching entry that earlier answers report to the leader.
    matched: Option<RaftLogId>,
}

impl DelayedAcks {
    /// Queues the acknowledgement of a request, after which the logs match up to `matched`.
    ///
    /// The acknowledgement is urgent if `always_urgent` is set, or if `matched` is `None` or has
    /// changed.
    pub(super) fn done(
        &mut self,
        always_urgent: bool,
        matched: Option<RaftLogId>,
    ) -> Result<(), EncodeError> {
        self.urgent |= always_urgent || matched.is_none() || matched != self.matched;
        self.matched = matched;
        self.add(Answer::Done)
    }

    /// Queues any other answer. Such answers are always urgent.
    pub(super) fn other(&mut self, answer: Answer) -> Result<(), EncodeError> {
        self.urgent = true;
        self.add(answer)
    }

    fn add(&mut self, answer: Answer) -> Result<(), EncodeError> {
        self.count += 1;
        encode_frame_onto(&answer, ANSWER_FRAME, &mut self.frames)
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Whether the queued answers must be sent now.
    pub(super) fn is_urgent(&self) -> bool {
        self.urgent || self.count >= MAX_HELD_BACK
    }

    /// Removes all queued answers and returns them as encoded frames.
    pub(super) fn take(&mut self) -> Vec<u8> {
        self.count = 0;
        self.urgent = false;
        std::mem::take(&mut self.frames)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::proto::log_id::LogId;
    use crate::groups::raft::types;

    fn at(index: u64) -> Option<RaftLogId> {
        Some(types::raft_log_id(LogId { term: 1, index }))
    }

    /// Takes the queued answers and returns their number.
    fn flush(delayed_acks: &mut DelayedAcks) -> usize {
        let count = delayed_acks.count();
        assert_eq!(delayed_acks.take().is_empty(), count == 0);
        assert_eq!((delayed_acks.count(), delayed_acks.is_urgent()), (0, false));
        count
    }

    #[test]
    fn redundant_ack_waits_for_urgent_ack() {
        let mut delayed_acks = DelayedAcks::default();
        // The leader did not know yet that the logs agree.
        delayed_acks.done(false, at(7)).unwrap();
        assert!(delayed_acks.is_urgent());
        assert_eq!(flush(&mut delayed_acks), 1);

        delayed_acks.done(false, at(7)).unwrap();
        delayed_acks.done(false, at(7)).unwrap();
        assert!(!delayed_acks.is_urgent());
        delayed_acks.done(true, at(8)).unwrap();
        assert!(delayed_acks.is_urgent());
        assert_eq!(flush(&mut delayed_acks), 3);
    }

    #[test]
    fn error_is_never_delayed() {
        let mut delayed_acks = DelayedAcks::default();
        delayed_acks.done(true, at(7)).unwrap();
        assert_eq!(flush(&mut delayed_acks), 1);
        delayed_acks.done(false, at(7)).unwrap();
        assert!(!delayed_acks.is_urgent());
        delayed_acks.other(Answer::Conflict).unwrap();
        assert!(delayed_acks.is_urgent());
        assert_eq!(flush(&mut delayed_acks), 2);
    }

    #[test]
    fn ack_for_empty_log_is_never_delayed() {
        let mut delayed_acks = DelayedAcks::default();
        for _ in 0..2 {
            delayed_acks.done(false, None).unwrap();
            assert!(delayed_acks.is_urgent());
            assert_eq!(flush(&mut delayed_acks), 1);
        }
    }

    #[test]
    fn delayed_acks_are_bounded() {
        let mut delayed_acks = DelayedAcks::default();
        delayed_acks.done(true, at(7)).unwrap();
        delayed_acks.take();
        for n in 1..=MAX_HELD_BACK {
            delayed_acks.done(false, at(7)).unwrap();
            assert_eq!(delayed_acks.is_urgent(), n == MAX_HELD_BACK);
        }
        assert_eq!(flush(&mut delayed_acks), MAX_HELD_BACK);
    }
}
