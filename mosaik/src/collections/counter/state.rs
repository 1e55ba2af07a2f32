//! The state machine of a counter.

use mosaik_base::wire::Rules;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::collections::state::{
    State,
    changes::Edit,
    codec::InvalidSnapshot,
    rows::{Row, Rows, Verb, Written},
    stamp::Stamp,
};

/// The replicated state of a counter, initially zero.
#[derive(Clone, Copy, Debug, Default)]
pub struct CounterState {
    value: i128,
    /// The version stamp of the last change.
    changed: Stamp,
}

/// A write command for a counter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CounterWrite {
    /// Adds to the counter. Returns the sum.
    Add(i128),
    /// Sets the counter. Returns the previous value.
    Swap(i128),
}

/// The result of a write to a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CounterWrote(pub(crate) i128);

/// An applied change to a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CounterChange {
    pub(crate) old: i128,
    pub(crate) new: i128,
}

/// A transaction's read set for a counter: the version stamp of the last change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CounterRead(Option<Stamp>);

impl CounterState {
    pub(crate) fn get(&self) -> i128 {
        self.value
    }

    /// Records a read of the counter in the read set.
    pub(crate) fn read(&self, read: &mut CounterRead) {
        read.0.get_or_insert(self.changed);
    }
}

impl State for CounterState {
    type Layout = Counter;
    type Snapshot = (i128, Stamp);
    type Keys = Counter;
    type Write = CounterWrite;
    type Wrote = CounterWrote;
    type Answer = CounterWrote;
    type Read = CounterRead;
    type Change = CounterChange;

    const UNUSED_LEN: usize = 2;

    fn write(&mut self, write: CounterWrite, edit: &mut Edit<'_, CounterChange>) -> CounterWrote {
        let old = self.value;
        let (new, answer) = match write {
            CounterWrite::Add(number) => {
                if old.checked_add(number).is_none() && !edit.saturates {
                    crate::groups::layer::refuse(format!(
                        "the sum of {old} and {number} does not fit a counter"
                    ));
                }
                let sum = old.saturating_add(number);
                (sum, sum)
            }
            CounterWrite::Swap(number) => (number, old),
        };
        if new != old {
            self.value = new;
            self.changed = edit.stamps.take();
            edit.changes.record(|| CounterChange { old, new });
        }
        CounterWrote(answer)
    }

    fn is_filled(&self) -> bool {
        self.value != 0
    }

    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a> {
        Box::new(std::iter::once(Row::new(
            Verb::Set,
            &(),
            &self.value,
            rules,
        )))
    }

    fn change_row(change: &Self::Change, rules: &Rules) -> Option<Written> {
        Some(Row::new(Verb::Set, &(), &change.new, rules))
    }

    fn reads_still_valid(&self, CounterRead(seen): &CounterRead) -> bool {
        seen.is_none_or(|seen| seen == self.changed)
    }

    fn last_stamp(&self) -> Stamp {
        self.changed
    }
}

/// The type that represents a counter in the schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct Counter {
    counter: i128,
}

impl Serialize for CounterState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.value, self.changed).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for CounterState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (value, changed) = <(i128, Stamp)>::deserialize(deserializer)?;
        let is_sound = changed != Stamp::MAX && (value == 0 || changed > Stamp::NEVER);
        if !is_sound {
            return Err(de::Error::custom(InvalidSnapshot::Stamps));
        }
        Ok(Self { value, changed })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::{prelude::*, sample::Index};

    use super::*;
    use crate::collections::state::testing::{self, Replica};

    fn writes() -> impl Strategy<Value = Vec<CounterWrite>> {
        let number = || {
            prop_oneof![
                8 => -3..4i128,
                1 => prop::sample::select(vec![i128::MIN, i128::MAX]),
            ]
        };
        let write = prop_oneof![
            4 => number().prop_map(CounterWrite::Add),
            1 => number().prop_map(CounterWrite::Swap),
        ];
        prop::collection::vec(write, 0..20)
    }

    proptest! {
        #[test]
        fn writes_match_integer_model(writes in writes()) {
            let mut replica = Replica::<CounterState>::default();
            let model = Cell::new(0_i128);
            let mut followed = 0;
            for write in writes {
                let (CounterWrote(answer), changes) = replica.write_marked(&write);
                prop_assert_eq!(answer, match write {
                    CounterWrite::Add(number) => {
                        model.set(model.get().saturating_add(number));
                        model.get()
                    }
                    CounterWrite::Swap(number) => model.replace(number),
                });
                for CounterChange { old, new } in changes {
                    prop_assert_eq!(std::mem::replace(&mut followed, new), old);
                }
                prop_assert_eq!(replica.state.get(), model.get());
                prop_assert_eq!(followed, model.get());
            }
        }

        #[test]
        fn replicas_agree(writes in writes(), split: Index) {
            testing::check_replicas::<CounterState>(&writes, split);
        }

        #[test]
        fn corrupt_snapshot_is_rejected_or_valid(
            writes in writes(), mutations in testing::mutations(), later in writes(),
        ) {
            testing::check_mutated(&writes, &mutations, &later, |state: &CounterState| {
                assert!(state.get() == 0 || state.last_stamp() > Stamp::NEVER);
            });
        }

        #[test]
        fn reads_are_valid_while_stamps_match(
            writes in writes(), later in writes(), probes in prop::collection::vec(Just(()), 0..2),
        ) {
            let read = |state: &CounterState, (): &(), read: &mut CounterRead| {
                state.read(read);
                (state.last_stamp(), state.get())
            };
            testing::check_reads(&writes, &later, &probes, read);
        }
    }
}
