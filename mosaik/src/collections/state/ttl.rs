//! Deadlines of the values that have a time to live.

use super::{
    stamp::{Moment, Stamp},
    table::{Sorted, Table as _},
};

/// Maximum number of expired values that one command removes. Expiry runs as part of other commands
/// and must not delay them for long. Later commands remove the remaining values.
pub(crate) const MAX_EXPIRED: usize = 4096;

/// The next expiry on each clock of the group, in milliseconds. `None` means that nothing expires
/// on that clock.
#[derive(Copy, Clone, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// In time since the Unix epoch.
    pub(crate) clock: Option<u64>,
    /// In total time during which the group had a leader.
    pub(crate) uptime: Option<u64>,
}

impl Expiry {
    /// Returns the earlier expiry on each clock.
    pub(crate) fn or(self, other: Self) -> Self {
        let earlier = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
        Self {
            clock: earlier(self.clock, other.clock),
            uptime: earlier(self.uptime, other.uptime),
        }
    }

    pub(crate) fn is_due(self, now: Moment) -> bool {
        self.clock.is_some_and(|at| at <= now.clock)
            || self.uptime.is_some_and(|at| at <= now.uptime)
    }
}

/// The deadlines of values, indexed by time and by version stamp. Values without a time to live
/// cost nothing.
///
/// Times are Unix milliseconds on the group's clock.
#[derive(Clone, Debug)]
pub(crate) struct Deadlines<K> {
    by_time: Sorted<(u64, Stamp), K>,
    by_stamp: Sorted<Stamp, u64>,
}

impl<K: Clone + Send + Sync + 'static> Deadlines<K> {
    pub(crate) fn set(&mut self, stamp: Stamp, until: u64, key: K) {
        self.forget(stamp);
        self.by_time.insert((until, stamp), key);
        self.by_stamp.insert(stamp, until);
    }

    pub(crate) fn forget(&mut self, stamp: Stamp) {
        if let Some(until) = self.by_stamp.remove(&stamp) {
            self.by_time.remove(&(until, stamp));
        }
    }

    /// Returns the deadline of the value with this stamp, if any.
    pub(crate) fn of(&self, stamp: Stamp) -> Option<u64> {
        self.by_stamp.get(&stamp).copied()
    }

    /// Returns the earliest deadline.
    pub(crate) fn next(&self) -> Option<u64> {
        let ((until, _), _) = self.by_time.get_min()?;
        Some(*until)
    }

    /// Returns up to `MAX_EXPIRED` keys that have expired by `now`, earliest first.
    pub(crate) fn due(&self, now: u64) -> Vec<K> {
        let due = self
            .by_time
            .iter()
            .take_while(|((until, _), _)| *until <= now);
        due.take(MAX_EXPIRED).map(|(_, key)| key.clone()).collect()
    }

    /// All deadlines, earliest first.
    pub(crate) fn ascending(&self) -> impl ExactSizeIterator<Item = (u64, &K)> {
        let all = self.by_time.ascending();
        all.map(|((until, _), key)| (*until, key))
    }
}

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self {
            by_time: Sorted::default(),
            by_stamp: Sorted::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::state::stamp::Stamps;

    #[test]
    fn due_keys_are_ordered_and_limited() {
        let mut stamps = Stamps::default();
        let mut deadlines = Deadlines::default();
        assert_eq!(deadlines.next(), None);
        let [one, two, three] = std::array::from_fn(|_| stamps.take());
        deadlines.set(one, 30, 'a');
        deadlines.set(two, 10, 'b');
        deadlines.set(three, 10, 'c');
        assert_eq!(deadlines.next(), Some(10));
        assert!(deadlines.due(9).is_empty());
        assert_eq!(deadlines.due(10), ['b', 'c']);
        assert_eq!(deadlines.due(30), ['b', 'c', 'a']);
        assert_eq!((deadlines.of(one), deadlines.of(two)), (Some(30), Some(10)));
        deadlines.set(two, 40, 'b');
        deadlines.forget(three);
        deadlines.forget(three);
        assert_eq!(deadlines.due(40), ['a', 'b']);
        for _ in 0..MAX_EXPIRED {
            deadlines.set(stamps.take(), 20, 'd');
        }
        assert_eq!(deadlines.due(u64::MAX), ['d'; MAX_EXPIRED]);
        assert_eq!(deadlines.ascending().len(), MAX_EXPIRED + 2);
    }
}
