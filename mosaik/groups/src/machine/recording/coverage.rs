//! Tracks which entries the compared digests cover, so that a report claims only what was checked.

use std::{
    fmt,
    ops::{Range, RangeInclusive},
};

use super::{error::ReplayError, frame::Gap};
use crate::machine::state::DIGEST_EVERY;

/// The outcome of a `Replay` that has found no difference.
///
/// A recording doesn't have every digest for every entry, so the report lists what could not be
/// compared. Its `Display` gives one line for each such range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayReport {
    /// The number of entries that were applied. An entry may hold many calls, or none.
    pub entries: u64,
    /// The applied entries that no compared digest covers.
    pub unchecked: Vec<Unchecked>,
    /// The places at which the recording lacks entries.
    pub gaps: Vec<Gap>,
    /// Whether the file ends in an incomplete record, because its writer has crashed or is still running.
    pub is_torn: bool,
}

impl ReplayReport {
    /// Whether entries were applied, and `what` was compared for all of them.
    pub fn covers(&self, what: Compared) -> bool {
        self.entries > 0 && self.unchecked.iter().all(|range| range.what != what)
    }
}

impl fmt::Display for ReplayReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} entries were replayed, and no compared digest differs",
            self.entries
        )?;
        for Unchecked { what, entries } in &self.unchecked {
            let (first, last) = entries.clone().into_inner();
            write!(
                f,
                "\nnot compared: the {what} of the entries {first} to {last}"
            )?;
        }
        for gap in &self.gaps {
            write!(f, "\n{gap}")?;
        }
        if self.is_torn {
            f.write_str("\nthe recording ends in an incomplete record")?;
        }
        Ok(())
    }
}

/// Entries for which one kind of digest could not be compared.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unchecked {
    /// The kind of digest.
    pub what: Compared,
    /// The indexes of the entries.
    pub entries: RangeInclusive<u64>,
}

/// A kind of digest that a replay compares with the recorded member's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compared {
    /// The values that commands return, and which timers fire.
    ///
    /// Results are always comparable. Each entry of a group has their digest, and a store has one for its last entry.
    Results,
    /// The emitted events. Both builds must have the same type of event.
    Events,
    /// The whole state, with its timers. Both builds must have the same type of state.
    ///
    /// The state must also hold nothing like a `HashSet`, whose encoding differs between replicas.
    ///
    /// A digest cannot show a difference that a later command has overwritten. An import overwrites
    /// everything, so a digest after an import covers no entry before it.
    States,
    /// The messages that commands and timers send to outboxes. Both builds must have the same type of state.
    Messages,
}

impl fmt::Display for Compared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Results => "results",
            Self::Events => "events",
            Self::States => "states",
            Self::Messages => "outbox messages",
        })
    }
}

/// The progress of the comparison.
#[derive(Clone, Debug, Default)]
pub(super) struct Coverage {
    pub(super) report: ReplayReport,
    /// Whether the program or the recorded member has events.
    pub(super) has_events: bool,
    /// Whether the program or the recorded member has outboxes, and the recording has their digests.
    pub(super) has_messages: bool,
    /// For each kind of digest, the first entry that is neither covered nor listed as unchecked.
    next: [u64; 4],
}

impl Coverage {
    /// Continues at the entry `next`, after a snapshot.
    pub(super) fn begin(&mut self, next: u64) {
        self.next = [next; 4];
    }

    /// Takes the result of comparing a digest after the entry at `index`.
    pub(super) fn compared(
        &mut self,
        what: Compared,
        index: u64,
        is_equal: bool,
    ) -> Result<(), ReplayError> {
        let next = self.next[what as usize];
        let first = match what {
            // The digest of events is reset every `DIGEST_EVERY` entries, so it covers only the entries since that
            // reset. The first window also includes entry 0, which never has events.
            Compared::Events if index > DIGEST_EVERY => {
                next.max(index - (index - 1) % DIGEST_EVERY)
            }
            // Each seal has a digest of its own entry's messages only.
            Compared::Messages => index,
            _ => next,
        };
        if !is_equal {
            let entries = first.min(index)..=index;
            return Err(ReplayError::Differs { what, entries });
        }
        self.skip(what, next..first);
        self.next[what as usize] = index + 1;
        Ok(())
    }

    /// Notes that the entry at `index` has run no command, so that it needs no digest.
    pub(super) fn pass(&mut self, index: u64) {
        for next in self.next.iter_mut().filter(|next| **next == index) {
            *next += 1;
        }
    }

    /// Notes that an import has replaced the state of the entries before `end`, which no later digest can cover.
    pub(super) fn replace_state(&mut self, end: u64) {
        let next = std::mem::replace(&mut self.next[Compared::States as usize], end);
        self.skip(Compared::States, next..end);
    }

    /// Lists all entries before `end` as unchecked, unless a digest has covered them.
    pub(super) fn close(&mut self, end: u64) {
        for what in [Compared::Results, Compared::Events, Compared::States] {
            if what != Compared::Events || self.has_events {
                self.skip(what, self.next[what as usize]..end);
            }
        }
        if self.has_messages {
            self.skip(
                Compared::Messages,
                self.next[Compared::Messages as usize]..end,
            );
        }
    }

    fn skip(&mut self, what: Compared, entries: Range<u64>) {
        if !entries.is_empty() {
            let entries = entries.start..=entries.end - 1;
            self.report.unchecked.push(Unchecked { what, entries });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_of_state_covers_nothing_before_import() {
        let mut coverage = Coverage::default();
        coverage.compared(Compared::States, 4, true).unwrap();
        coverage.replace_state(9);
        coverage.compared(Compared::States, 12, true).unwrap();
        let expected = Unchecked {
            what: Compared::States,
            entries: 5..=8,
        };
        assert_eq!(coverage.report.unchecked, [expected]);
    }

    #[test]
    fn digest_of_events_covers_only_its_own_window() {
        let mut coverage = Coverage {
            has_events: true,
            ..Coverage::default()
        };
        coverage.begin(500);
        coverage.compared(Compared::Events, 2048, true).unwrap();
        coverage.compared(Compared::Results, 2100, true).unwrap();
        let differs = coverage.compared(Compared::Events, 3080, false);
        let expected = ReplayError::Differs {
            what: Compared::Events,
            entries: 3073..=3080,
        };
        assert_eq!(differs, Err(expected));

        coverage.close(2101);
        let unchecked = coverage.report.unchecked.into_iter();
        let expected = [
            (Compared::Events, 500..=1024),
            (Compared::Events, 2049..=2100),
            (Compared::States, 500..=2100),
        ];
        assert_eq!(
            Vec::from_iter(unchecked.map(|range| (range.what, range.entries))),
            expected
        );
    }
}
