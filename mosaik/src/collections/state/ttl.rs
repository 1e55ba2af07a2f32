//! Deadlines of the values that have a time to live, and the index of the keys that have a lease.

use std::{
    any::Any, marker::PhantomData, ops::Bound::Included, panic::AssertUnwindSafe, sync::Arc,
    time::Duration,
};

use mosaik_base::{compact::Opaque, wire::Rules};
use serde::{Serialize, Serializer};

use super::{
    codec::{Each, InvalidSnapshot},
    leased::{LeaseId, LeasedKeys},
    rows,
    stamp::{Moment, Stamp},
    table::{Sorted, range},
};

/// The name of the command that only advances time, which removes expired values and leases.
pub(crate) const EXPIRE: &str = "expire";

/// Maximum number of expired values that one command removes. Expiry runs as part of other commands
/// and must not delay them for long. Later commands remove the remaining values.
pub(crate) const MAX_EXPIRED: usize = 4096;

/// The shortest time between two commands that only record the leader's uptime, in milliseconds.
pub(crate) const MIN_INTERVAL: u64 = 50;

/// The milliseconds after which an idle leader records its uptime, if the next lease to end has the given `term` and time
/// `left`. An election loses the uptime since the last command, so this is a small part of both.
pub(crate) fn recording_interval(left: u64, term: u64) -> u64 {
    (left / 10).max((term / 3).clamp(MIN_INTERVAL, 1_000))
}

/// Converts a duration to milliseconds for the wire, rounding up.
pub(crate) fn millis(duration: Duration) -> u64 {
    let millis = duration.as_nanos().div_ceil(1_000_000);
    u64::try_from(millis).unwrap_or(u64::MAX)
}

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

    /// Brings the time in uptime forward to when the leader must record its uptime. `leases` has the milliseconds until
    /// the leases need a command.
    pub(crate) fn with_recording(self, now: Moment, leases: Option<u64>) -> Self {
        let of_old_holder = self.uptime.map(|end| {
            let left = end.saturating_sub(now.uptime);
            left.min(recording_interval(left, u64::MAX))
        });
        let wait = of_old_holder.into_iter().chain(leases).min();
        Self {
            uptime: wait.map(|wait| now.uptime.saturating_add(wait)),
            ..self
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
    tables: Tables,
    keys: PhantomData<K>,
}

impl<K: Clone + Send + Sync + 'static> Deadlines<K> {
    /// Validates decoded deadlines, which must be in order of expiry.
    pub(crate) fn decoded(
        ends: Vec<(u64, K)>,
        stamp_of: &dyn Fn(&K) -> Option<Stamp>,
    ) -> Result<Self, InvalidSnapshot> {
        let mut deadlines = Self::default();
        let mut last = None;
        for (until, key) in ends {
            let stamp = stamp_of(&key).ok_or(InvalidSnapshot::Deadlines)?;
            let is_next = last < Some((until, stamp));
            if !is_next || deadlines.of(stamp).is_some() {
                return Err(InvalidSnapshot::Deadlines);
            }
            last = Some((until, stamp));
            deadlines.set(stamp, until, key);
        }
        Ok(deadlines)
    }

    pub(crate) fn set(&mut self, stamp: Stamp, until: u64, key: K) {
        self.tables.set(stamp, until, Arc::new(key));
    }

    pub(crate) fn forget(&mut self, stamp: Stamp) {
        self.tables.forget(stamp);
    }

    /// Returns the deadline of the value with this stamp, if any.
    pub(crate) fn of(&self, stamp: Stamp) -> Option<u64> {
        self.tables.of(stamp)
    }

    /// Returns the earliest deadline.
    pub(crate) fn next(&self) -> Option<u64> {
        self.tables.next()
    }

    /// Returns up to `MAX_EXPIRED` keys that have expired by `now`, earliest first.
    pub(crate) fn due(&self, now: u64) -> Vec<K> {
        let mut due = Vec::new();
        for (until, key) in self.ascending() {
            if until > now || due.len() == MAX_EXPIRED {
                break;
            }
            due.push(key.clone());
        }
        due
    }

    /// All deadlines, earliest first.
    pub(crate) fn ascending(&self) -> impl ExactSizeIterator<Item = (u64, &K)> {
        let all = self.tables.ascending();
        all.map(|(until, key)| (until, typed(key)))
    }
}

fn typed<K: 'static>(key: &AnyKey) -> &K {
    key.downcast_ref().expect("`set` stores only this type")
}

/// The keys that have a lease, indexed by lease and by version stamp. The id of a lease takes the place of a deadline.
#[derive(Clone, Debug)]
pub(crate) struct LeaseIndex<K>(Deadlines<K>);

impl<K: Clone + Serialize + Send + Sync + 'static> LeaseIndex<K> {
    pub(crate) fn set(&mut self, stamp: Stamp, lease: LeaseId, key: K) {
        self.0.set(stamp, lease.0, key);
    }

    pub(crate) fn forget(&mut self, stamp: Stamp) {
        self.0.forget(stamp);
    }

    /// Returns the lease of the value with this stamp, if any.
    pub(crate) fn of(&self, stamp: Stamp) -> Option<LeaseId> {
        self.0.of(stamp).map(LeaseId)
    }

    pub(crate) fn count(&self, lease: LeaseId) -> usize {
        self.0.tables.at(lease.0).len()
    }

    /// The keys of a lease, in the order in which they were written.
    pub(crate) fn keys(&self, lease: LeaseId) -> Vec<K> {
        let mut keys = Vec::new();
        for key in self.0.tables.at(lease.0) {
            keys.push(typed::<K>(key).clone());
        }
        keys
    }

    pub(crate) fn encode(&self, rules: &Rules) -> LeasedKeys {
        let mut keys = Vec::new();
        for (lease, key) in self.0.ascending() {
            keys.push((LeaseId(lease), rows::encode(key, rules)?));
        }
        Ok(keys)
    }
}

impl<K> Default for LeaseIndex<K> {
    fn default() -> Self {
        Self(Deadlines::default())
    }
}

/// Encodes `(time, key)` in order of expiry.
impl<K: Clone + Serialize + Send + Sync + 'static> Serialize for Deadlines<K> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Each(|| self.ascending()).serialize(serializer)
    }
}

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self {
            tables: Tables::default(),
            keys: PhantomData,
        }
    }
}

type AnyKey = Arc<dyn Any + Send + Sync>;
type ByTime = Sorted<(u64, Stamp), AnyKey>;

/// The deadlines without the type of their keys, so that the trees are compiled once.
#[derive(Debug)]
struct Tables {
    /// The type parameter of [`Deadlines`] decides on unwind safety.
    by_time: AssertUnwindSafe<Opaque<ByTime>>,
    by_stamp: Opaque<Sorted<Stamp, u64>>,
}

impl Tables {
    #[inline(never)]
    fn new(by_time: &ByTime, by_stamp: &Sorted<Stamp, u64>) -> Self {
        Self {
            by_time: AssertUnwindSafe(Opaque::new(by_time.clone())),
            by_stamp: Opaque::new(by_stamp.clone()),
        }
    }

    fn set(&mut self, stamp: Stamp, until: u64, key: AnyKey) {
        self.forget(stamp);
        self.by_time.insert((until, stamp), key);
        self.by_stamp.insert(stamp, until);
    }

    fn forget(&mut self, stamp: Stamp) {
        if let Some(until) = self.by_stamp.remove(&stamp) {
            self.by_time.remove(&(until, stamp));
        }
    }

    fn of(&self, stamp: Stamp) -> Option<u64> {
        self.by_stamp.get(&stamp).copied()
    }

    fn next(&self) -> Option<u64> {
        let ((until, _), _) = self.by_time.get_min()?;
        Some(*until)
    }

    /// The keys with exactly this deadline.
    fn at(&self, until: u64) -> Vec<&AnyKey> {
        let first = (until, Stamp::NEVER);
        let last = (until, Stamp::MAX);
        let by_time: &ByTime = &self.by_time;
        range(by_time, (Included(&first), Included(&last)))
            .map(|(_, key)| key)
            .collect()
    }

    fn ascending(&self) -> Box<dyn ExactSizeIterator<Item = (u64, &AnyKey)> + '_> {
        Box::new(self.by_time.iter().map(|((until, _), key)| (*until, key)))
    }
}

impl Default for Tables {
    fn default() -> Self {
        Self::new(&Sorted::default(), &Sorted::default())
    }
}

/// A derived implementation would be inlined into the user's crate.
impl Clone for Tables {
    fn clone(&self) -> Self {
        Self::new(&self.by_time, &self.by_stamp)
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
