//! Answers of a follower that were not told yet: those that tell nothing new wait for one that does.
//!
//! A leader says how far the log is committed as soon as it is, mostly without an entry. The answer to that says at most
//! that the follower is there, and costs as much as one to entries. It is told with the next of those, or after a while.

use super::{
    pipeline::MAX_IN_FLIGHT,
    types::RaftLogId,
    wire::{ANSWER_FRAME, Answer},
};
use crate::wire::{EncodeError, encode_frame_onto};

/// Answers that are held back at most: no leader has to wait for them, which waits for [`MAX_IN_FLIGHT`].
const MAX_HELD_BACK: usize = MAX_IN_FLIGHT / 4;

/// What one stream was not told yet.
#[derive(Debug, Default)]
pub(super) struct DelayedAcks {
    frames: Vec<u8>,
    count: usize,
    /// Whether one of them tells something new.
    urgent: bool,
    /// Up to where the leader knows that the logs agree, by what was answered before.
    matched: Option<RaftLogId>,
}

impl DelayedAcks {
    /// Adds that a request was done, after which the logs agree up to `matched`; it `tells` something new in any case, or
    /// only if they did not agree so far before.
    pub(super) fn done(
        &mut self,
        tells: bool,
        matched: Option<RaftLogId>,
    ) -> Result<(), EncodeError> {
        self.urgent |= tells || matched.is_none() || matched != self.matched;
        self.matched = matched;
        self.add(Answer::Done)
    }

    /// Adds another answer, which does not wait.
    pub(super) fn other(&mut self, answer: Answer) -> Result<(), EncodeError> {
        self.urgent = true;
        self.add(answer)
    }

    fn add(&mut self, answer: Answer) -> Result<(), EncodeError> {
        self.count += 1;
        encode_frame_onto(&answer, ANSWER_FRAME, &mut self.frames)
    }

    /// How many there are.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Whether they are to be told now.
    pub(super) fn is_urgent(&self) -> bool {
        self.urgent || self.count >= MAX_HELD_BACK
    }

    /// All of them, as frames to be told now.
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

    /// Those of `delayed_acks`, which are taken.
    fn told(delayed_acks: &mut DelayedAcks) -> usize {
        let count = delayed_acks.count();
        assert_eq!(delayed_acks.take().is_empty(), count == 0);
        assert_eq!((delayed_acks.count(), delayed_acks.is_urgent()), (0, false));
        count
    }

    #[test]
    fn what_tells_nothing_new_waits_for_what_does() {
        let mut delayed_acks = DelayedAcks::default();
        // The leader did not know yet that the logs agree.
        delayed_acks.done(false, at(7)).unwrap();
        assert!(delayed_acks.is_urgent());
        assert_eq!(told(&mut delayed_acks), 1);

        delayed_acks.done(false, at(7)).unwrap();
        delayed_acks.done(false, at(7)).unwrap();
        assert!(!delayed_acks.is_urgent());
        delayed_acks.done(true, at(8)).unwrap();
        assert!(delayed_acks.is_urgent());
        assert_eq!(told(&mut delayed_acks), 3);
    }

    #[test]
    fn an_error_waits_for_nothing() {
        let mut delayed_acks = DelayedAcks::default();
        delayed_acks.done(true, at(7)).unwrap();
        assert_eq!(told(&mut delayed_acks), 1);
        delayed_acks.done(false, at(7)).unwrap();
        assert!(!delayed_acks.is_urgent());
        delayed_acks.other(Answer::Conflict).unwrap();
        assert!(delayed_acks.is_urgent());
        assert_eq!(told(&mut delayed_acks), 2);
    }

    #[test]
    fn nothing_agrees_with_an_empty_log() {
        let mut delayed_acks = DelayedAcks::default();
        for _ in 0..2 {
            delayed_acks.done(false, None).unwrap();
            assert!(delayed_acks.is_urgent());
            assert_eq!(told(&mut delayed_acks), 1);
        }
    }

    #[test]
    fn so_many_wait_and_no_more() {
        let mut delayed_acks = DelayedAcks::default();
        delayed_acks.done(true, at(7)).unwrap();
        delayed_acks.take();
        for n in 1..=MAX_HELD_BACK {
            delayed_acks.done(false, at(7)).unwrap();
            assert_eq!(delayed_acks.is_urgent(), n == MAX_HELD_BACK);
        }
        assert_eq!(told(&mut delayed_acks), MAX_HELD_BACK);
    }
}
