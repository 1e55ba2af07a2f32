//! Counts messages that were sent to consumers but that no consumer received.
//!
//! A departed consumer may lack messages that another consumer has or may still receive. A message is
//! therefore *decided* (delivered or lost) only once every remaining consumer has acknowledged it
//! or joined after it.

use std::ops::Range;

/// Counts the lost messages of one sequence.
///
/// Only undecided ranges are stored, so memory is bounded by the number of recently lost consumers.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// Messages that a former consumer received.
    received: Ranges,
    /// Messages that a former consumer lacked.
    missing: Ranges,
    /// Sequence number of the first message that is not decided yet.
    undecided: u64,
    /// The number of lost messages.
    count: u64,
}

impl Losses {
    /// Records the ranges that a departed consumer had received and was still missing.
    pub(crate) fn on_gone(&mut self, received: Range<u64>, missing: Range<u64>) {
        let undecided = |range: Range<u64>| range.start.max(self.undecided)..range.end;
        let received = undecided(received);
        let missing = undecided(missing);
        self.received.insert(received);
        self.missing.insert(missing);
    }

    /// Whether a message that is not decided yet may be lost.
    pub(crate) fn is_missing(&self) -> bool {
        !self.missing.0.is_empty()
    }

    /// Decides about the messages before `floor`, which every remaining consumer has acknowledged or joined after.
    /// `received` has the messages that each remaining consumer received. Returns the number of messages lost so far.
    pub(crate) fn decide(&mut self, floor: u64, received: &[Range<u64>]) -> u64 {
        self.undecided = self.undecided.max(floor);
        let mut lost = self.missing.take_before(self.undecided);
        let former = self.received.take_before(self.undecided);
        for range in former.0.iter().chain(received) {
            lost.remove(range);
        }
        self.count += lost.len();
        self.count
    }
}

/// A set of sequence numbers: ranges in ascending order that neither overlap nor touch.
#[derive(Clone, Debug, Default)]
struct Ranges(Vec<Range<u64>>);

impl Ranges {
    fn len(&self) -> u64 {
        self.0.iter().map(|range| range.end - range.start).sum()
    }

    fn insert(&mut self, mut range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        self.0.retain(|other| {
            let apart = other.end < range.start || range.end < other.start;
            if !apart {
                range = range.start.min(other.start)..range.end.max(other.end);
            }
            apart
        });
        let at = self.0.partition_point(|other| other.start < range.start);
        self.0.insert(at, range);
    }

    fn remove(&mut self, range: &Range<u64>) {
        if range.is_empty() {
            return;
        }
        let parts = std::mem::take(&mut self.0).into_iter().flat_map(|part| {
            let before = part.start..part.end.min(range.start);
            let behind = part.start.max(range.end)..part.end;
            [before, behind]
        });
        self.0 = parts.filter(|part| !part.is_empty()).collect();
    }

    /// Removes the numbers before `end` and returns them.
    fn take_before(&mut self, end: u64) -> Self {
        let mut before = self.clone();
        before.remove(&(end..u64::MAX));
        self.remove(&(0..end));
        before
    }
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        Send,
        Join,
        /// A consumer acknowledges the given number of further messages.
        Ack(usize, u64),
        Leave(usize),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            4 => Just(Step::Send),
            1 => Just(Step::Join),
            2 => (0..4usize, 0..8u64).prop_map(|(i, n)| Step::Ack(i, n)),
            1 => (0..4usize).prop_map(Step::Leave),
        ];
        prop::collection::vec(step, 0..200)
    }

    /// Consumers of a sequence, each with the messages that it received.
    #[derive(Default)]
    struct Model {
        losses: Losses,
        consumers: Vec<Range<u64>>,
        /// For each message, whether any consumer was connected and whether any consumer received it.
        datums: Vec<(bool, bool)>,
    }

    impl Model {
        fn leave(&mut self, consumer: usize) -> u64 {
            let received = self.consumers.remove(consumer);
            let next = self.datums.len() as u64;
            let missing = received.end..next;
            self.losses.on_gone(received, missing);
            let floor = self.consumers.iter().map(|received| received.end).min();
            self.losses.decide(floor.unwrap_or(next), &self.consumers)
        }

        fn step(&mut self, step: Step) {
            let next = self.datums.len() as u64;
            match step {
                Step::Send => self.datums.push((!self.consumers.is_empty(), false)),
                Step::Join => self.consumers.push(next..next),
                Step::Ack(i, n) if i < self.consumers.len() => {
                    let received = &mut self.consumers[i];
                    let end = (received.end + n).min(next);
                    for message in received.end..end {
                        self.datums[usize::try_from(message).unwrap()].1 = true;
                    }
                    received.end = end;
                }
                Step::Leave(i) if i < self.consumers.len() => {
                    self.leave(i);
                }
                _ => {}
            }
        }
    }

    proptest! {
        #[test]
        fn losses_match_model(steps in steps()) {
            let mut model = Model::default();
            for step in steps {
                model.step(step);
            }
            while !model.consumers.is_empty() {
                model.leave(0);
            }
            let lost = model.datums.iter().filter(|(sent, received)| *sent && !received);
            prop_assert_eq!(model.losses.count, lost.count() as u64);
        }
    }

    #[test]
    fn message_is_lost_once_no_consumer_can_get_it() {
        let mut losses = Losses::default();
        let remaining = Range { start: 0, end: 10 };
        losses.on_gone(0..10, 10..100);
        assert_eq!(losses.decide(10, from_ref(&remaining)), 0);
        losses.on_gone(0..30, 30..100);
        assert_eq!(losses.decide(100, &[]), 70);
        // The consumer resumes from the buffered messages and is lost again.
        losses.on_gone(0..30, 30..120);
        assert_eq!(losses.decide(120, &[]), 90, "each message counts once");
    }
}
