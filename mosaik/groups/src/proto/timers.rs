//! The pending timers of a group, and the order in which they fire.
//!
//! All times are group times, in milliseconds since 1970. Timers fire by due time, then by method name,
//! then by key. That order is part of the log's meaning, so no version may change it.

use std::{num::NonZeroU64, sync::Arc};

use imbl::{OrdMap, OrdSet};
use mosaik_base::{
    compact::VecMap,
    error_text::{ErrorText, error_text},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The key of a timer, without its type. The encoding is part of the disk format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AnyKey {
    /// An integer. A signed integer is shifted, so that the order stays.
    Number(u64),
    /// A string, or a larger integer in hexadecimal.
    Text(Arc<str>),
}

impl AnyKey {
    /// The key of a timer method that takes none.
    pub(crate) const NONE: Self = Self::Number(0);
}

/// A timer method, as a group's schema records it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerMethod {
    pub name: String,
    /// The name of the key's type. Empty if the method takes no key.
    pub key: String,
    /// The period in milliseconds.
    pub every: Option<NonZeroU64>,
}

impl TimerMethod {
    /// Writes the method for a schema. This text is part of the disk format.
    pub(crate) fn clause(&self) -> String {
        let mut clause = format!("timer {}({})", self.name, self.key);
        clause.extend(self.every.map(|every| format!(" every {every} ms")));
        clause
    }

    /// Reads a [clause](Self::clause).
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (name, rest) = text.strip_prefix("timer ")?.split_once('(')?;
        let (key, rest) = rest.split_once(')')?;
        let period = || rest.strip_prefix(" every ")?.strip_suffix(" ms");
        let every = match rest {
            "" => None,
            _ => Some(period()?.parse().ok()?),
        };
        Some(Self {
            name: name.into(),
            key: key.into(),
            every,
        })
    }

    /// Whether one of `methods` can run the timers of this method. The period may differ.
    pub(crate) fn is_among(&self, methods: &[Self]) -> bool {
        methods.iter().any(|other| {
            (&other.name, &other.key) == (&self.name, &self.key)
                && other.every.is_some() == self.every.is_some()
        })
    }
}

/// The pending timers, by method name. A clone shares their memory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Timers(VecMap<String, Table>);

impl Timers {
    /// Sets a timer, or moves it.
    pub fn set(&mut self, method: &str, key: AnyKey, due: u64) {
        self.0.entry(method.into()).or_default().set(key, due);
    }

    /// Returns whether the timer was set.
    pub fn cancel(&mut self, method: &str, key: &AnyKey) -> bool {
        let Some(table) = self.0.get_mut(method) else {
            return false;
        };
        let was_set = table.remove(key);
        // Equal timers must have equal encodings.
        if table.due.is_empty() {
            self.0.remove(method);
        }
        was_set
    }

    pub fn due(&self, method: &str, key: &AnyKey) -> Option<u64> {
        self.0.get(method)?.due.get(key).copied()
    }

    /// The timers of one method with their due times, in the order of firing.
    pub fn of(&self, method: &str) -> impl Iterator<Item = &(u64, AnyKey)> {
        self.0
            .get(method)
            .into_iter()
            .flat_map(|table| &table.order)
    }

    pub fn len(&self) -> usize {
        self.0.values().map(|table| table.due.len()).sum()
    }

    /// The time at which the leader must propose a firing. A period that has not begun needs one at once.
    pub fn next(&self, methods: &[TimerMethod]) -> Option<u64> {
        let next = |method: &TimerMethod| match self.first(method) {
            Some((due, _)) => Some(*due),
            None => method.every.map(|_| 0),
        };
        methods.iter().filter_map(next).min()
    }

    /// Begins the first period of each periodic method that has no timer yet.
    pub(crate) fn begin_periods(&mut self, methods: &[TimerMethod], now: u64) {
        for method in methods {
            if let (Some(every), None) = (method.every, self.first(method)) {
                self.set(&method.name, AnyKey::NONE, now.saturating_add(every.get()));
            }
        }
    }

    /// Takes the first timer that is due. A periodic timer moves to the end of the current period.
    pub(crate) fn take_due<'a>(
        &mut self,
        methods: &'a [TimerMethod],
        now: u64,
    ) -> Option<(&'a str, AnyKey)> {
        let firsts = methods
            .iter()
            .filter_map(|method| Some((method, self.first(method)?)));
        let (method, (due, key)) = firsts.min_by_key(|&(method, (due, _))| (*due, &method.name))?;
        let late = now.checked_sub(*due)?;
        let key = key.clone();
        self.cancel(&method.name, &key);
        if let Some(every) = method.every {
            // Missed periods are skipped, and the timer keeps its phase.
            let due = now.saturating_add(every.get() - late % every);
            self.set(&method.name, key.clone(), due);
        }
        Some((&method.name, key))
    }

    /// Returns the timers after a switch from the methods `old` to `new`. A changed period begins again.
    ///
    /// # Errors
    /// Fails if a timer that a command has set would be lost.
    pub(crate) fn switched(
        &self,
        old: &[TimerMethod],
        new: &[TimerMethod],
    ) -> Result<Self, ErrorText> {
        let mut after = self.clone();
        for method in old.iter().filter(|method| !new.contains(method)) {
            if let (Some(table), None) = (after.0.remove(&method.name), method.every) {
                return Err(error_text!(
                    "the new types lack the {}, which is still set {} time(s); keep that method, or order \
                     the switch once those timers have fired",
                    method.clause(),
                    table.due.len()
                ));
            }
        }
        Ok(after)
    }

    fn first(&self, method: &TimerMethod) -> Option<&(u64, AnyKey)> {
        self.0.get(&method.name)?.order.get_min()
    }
}

/// The timers of one method.
#[derive(Clone, Debug, Default)]
struct Table {
    due: OrdMap<AnyKey, u64>,
    order: OrdSet<(u64, AnyKey)>,
}

impl Table {
    fn set(&mut self, key: AnyKey, due: u64) {
        if let Some(before) = self.due.insert(key.clone(), due) {
            self.order.remove(&(before, key.clone()));
        }
        self.order.insert((due, key));
        debug_assert_eq!(self.order.len(), self.due.len(), "each timer fires once");
    }

    fn remove(&mut self, key: &AnyKey) -> bool {
        let due = self.due.remove(key);
        due.is_some_and(|due| self.order.remove(&(due, key.clone())).is_some())
    }
}

impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.order.iter().collect::<Vec<_>>().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Table {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut table = Self::default();
        for (due, key) in Vec::<(u64, AnyKey)>::deserialize(deserializer)? {
            table.set(key, due);
        }
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn methods<const N: usize>(texts: [&str; N]) -> [TimerMethod; N] {
        texts.map(|text| {
            let method = TimerMethod::parse(text).unwrap();
            assert_eq!(method.clause(), text);
            method
        })
    }

    proptest! {
        #[test]
        fn timers_match_a_plain_map(
            steps in prop::collection::vec((0..5, 0..2_usize, 0..6_u64, 0..20_u64), 0..60)
        ) {
            let methods = methods(["timer b(u64)", "timer a(u64)"]);
            let mut timers = Timers::default();
            let mut model = VecMap::new();
            for (step, method, key, time) in steps {
                let id = (methods[method].name.as_str(), AnyKey::Number(key));
                match step {
                    0 | 1 => {
                        timers.set(id.0, id.1.clone(), time);
                        model.insert(id.clone(), time);
                    }
                    2 => assert_eq!(timers.cancel(id.0, &id.1), model.remove(&id).is_some()),
                    3 => {
                        let first = model.iter().map(|(id, due)| (*due, id.clone())).min();
                        let first = first.filter(|(due, _)| *due <= time).map(|(_, id)| id);
                        assert_eq!(timers.take_due(&methods, time), first);
                        model.retain(|id, _| Some(id) != first.as_ref());
                    }
                    _ => timers = postcard::from_bytes(&postcard::to_stdvec(&timers).unwrap()).unwrap(),
                }
                assert_eq!(timers.due(id.0, &id.1), model.get(&id).copied());
                assert_eq!(timers.next(&methods), model.values().min().copied());
                assert_eq!(timers.len(), model.len());
            }
        }
    }

    #[test]
    fn period_keeps_its_phase_and_fires_once_when_late() {
        let methods = methods(["timer seal() every 100 ms"]);
        let mut timers = Timers::default();
        assert_eq!(timers.next(&methods), Some(0));
        for (now, fired, next) in [(5, 0, 105), (104, 0, 105), (105, 1, 205), (750, 1, 805)] {
            timers.begin_periods(&methods, now);
            let count = std::iter::from_fn(|| timers.take_due(&methods, now)).count();
            assert_eq!((count, timers.next(&methods)), (fired, Some(next)), "{now}");
        }
    }

    #[test]
    fn switch_restarts_changed_period_and_loses_no_timer() {
        let old = methods(["timer close(u64)", "timer seal() every 100 ms"]);
        let mut timers = Timers::default();
        timers.begin_periods(&old, 0);
        assert_eq!(timers.switched(&old, &[]).unwrap().len(), 0);
        timers.set("close", AnyKey::Number(1), 500);
        assert_eq!(timers.switched(&old, &old).unwrap().next(&old), Some(100));
        let new = methods(["timer close(u64)", "timer seal() every 7 ms"]);
        let after = timers.switched(&old, &new).unwrap();
        assert_eq!((after.len(), after.next(&new)), (1, Some(0)));
        let why = timers.switched(&old, &methods(["timer close(i64)"]));
        assert!(
            why.unwrap_err()
                .contains("close(u64), which is still set 1")
        );
    }

    #[test]
    fn other_texts_are_no_timers() {
        for text in [
            "timer.write",
            "timer a(",
            "timer a() every 0 ms",
            "timer a().write",
        ] {
            assert_eq!(TimerMethod::parse(text), None, "{text}");
        }
    }
}
