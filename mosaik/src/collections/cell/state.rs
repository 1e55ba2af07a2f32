//! The state machine of a cell.

use mosaik_base::wire::{Encodable, Rules};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::collections::state::{
    State, Value,
    changes::{Changes, Edit},
    codec::Newest,
    exchange::{self, Exchanged},
    pager::PageError,
    rows::{self, Row, Rows, Verb, Written},
    shared::Stamped,
    stamp::{Mark, Stamp},
};

/// The replicated state of a cell: an optional value.
#[derive(Clone, Debug)]
pub struct CellState<T> {
    pub(in crate::collections) value: Option<Stamped<T>>,
}

/// A write command for a cell.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CellWrite<T> {
    /// Sets the value. Returns [`CellWrote::Done`].
    Set(T),
    /// Sets the value. Returns [`CellWrote::Old`].
    Swap(T),
    /// Sets or removes the value if its version stamp matches. Returns [`CellWrote::Exchanged`].
    CompareExchange {
        /// The expected [version stamp](exchange::guess). `None` expects an empty cell.
        current: Option<Mark>,
        /// The new value. `None` clears the cell.
        new: Option<T>,
    },
    /// Removes the value. Returns [`CellWrote::Old`].
    Clear,
}

/// The result of a write to a cell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CellWrote<T> {
    /// The write was applied and has no return value.
    Done,
    /// The previous value, if any.
    Old(Option<T>),
    /// The result of a `compare_exchange` attempt.
    Exchanged(Exchanged<T>),
}

/// An applied change to a cell.
#[derive(Clone, Debug)]
pub enum CellChange<T> {
    /// A value was written.
    Set {
        /// The previous value, if any.
        old: Option<Stamped<T>>,
        /// The new value.
        new: Stamped<T>,
    },
    /// The value was removed.
    Cleared {
        /// The removed value.
        old: Stamped<T>,
    },
}

/// A transaction's read set for a `Cell` or `Once`: the version stamp of the value, if any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellRead(Option<Option<Stamp>>);

impl<T: Value> CellState<T> {
    pub(crate) fn get(&self) -> Option<&Stamped<T>> {
        self.value.as_ref()
    }

    /// Returns the value and records the read in the read set. Only the first read is kept.
    pub(crate) fn read(&self, read: &mut CellRead) -> Option<&Stamped<T>> {
        read.0.get_or_insert(self.get().map(Stamped::stamp));
        self.get()
    }

    fn put(&mut self, value: T, edit: &mut Edit<'_, CellChange<T>>) -> Option<Stamped<T>> {
        let new = Stamped::new(edit.stamps.take(), value);
        let old = self.value.replace(new.clone());
        edit.changes.record(|| CellChange::Set {
            old: old.clone(),
            new,
        });
        old
    }

    fn clear(&mut self, changes: &mut Changes<CellChange<T>>) -> Option<Stamped<T>> {
        let old = self.value.take()?;
        changes.record(|| CellChange::Cleared { old: old.clone() });
        Some(old)
    }

    fn compare_exchange(
        &mut self,
        current: Option<Mark>,
        new: Option<T>,
        edit: &mut Edit<'_, CellChange<T>>,
    ) -> Exchanged<Stamped<T>> {
        exchange::check(self.get(), current, edit.stamps)?;
        Ok(match new {
            Some(new) => self.put(new, edit),
            None => self.clear(edit.changes),
        })
    }
}

/// Marker that distinguishes a `Cell` from a `Once` in the schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct SetAgain;

impl<T: Value> State for CellState<T> {
    type Layout = (SetAgain, Option<T>);
    type Snapshot = Option<(Stamp, T)>;
    type Keys = SetAgain;
    type Write = CellWrite<T>;
    type Wrote = CellWrote<Stamped<T>>;
    type Answer = CellWrote<T>;
    type Read = CellRead;
    type Change = CellChange<T>;

    const UNUSED_LEN: usize = 1;

    fn write(&mut self, write: Self::Write, edit: &mut Edit<'_, Self::Change>) -> Self::Wrote {
        match write {
            CellWrite::Set(value) => {
                self.put(value, edit);
                CellWrote::Done
            }
            CellWrite::Swap(value) => CellWrote::Old(self.put(value, edit)),
            CellWrite::CompareExchange { current, new } => {
                CellWrote::Exchanged(self.compare_exchange(current, new, edit))
            }
            CellWrite::Clear => CellWrote::Old(self.clear(edit.changes)),
        }
    }

    fn is_filled(&self) -> bool {
        self.value.is_some()
    }

    fn replaced_keys(write: &Self::Write) -> Vec<&dyn Encodable> {
        match write {
            CellWrite::Set(_) | CellWrite::Swap(_) => vec![&()],
            CellWrite::CompareExchange { .. } | CellWrite::Clear => Vec::new(),
        }
    }

    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a> {
        rows::boxed(
            self.value
                .iter()
                .map(|value| Row::new(Verb::Set, &(), value, rules)),
        )
    }

    fn stamped_row(&self, _: &[u8], rules: &Rules) -> Result<Option<(Row, Stamp)>, PageError> {
        let Some(value) = self.get() else {
            return Ok(None);
        };
        let row = Row::new(Verb::Set, &(), value, rules).map_err(PageError::Failed)?;
        Ok(Some((row, value.stamp())))
    }

    fn change_row(change: &Self::Change, rules: &Rules) -> Option<Written> {
        Some(match change {
            CellChange::Set { new, .. } => Row::new(Verb::Set, &(), new, rules),
            CellChange::Cleared { .. } => Ok(Row::bare(Verb::Cleared)),
        })
    }

    fn reads_still_valid(&self, read: &Self::Read) -> bool {
        let stamp = self.get().map(Stamped::stamp);
        read.0.is_none_or(|seen| seen == stamp)
    }

    fn last_stamp(&self) -> Stamp {
        self.get().map_or(Stamp::NEVER, Stamped::stamp)
    }
}

impl<T> Default for CellState<T> {
    fn default() -> Self {
        Self { value: None }
    }
}

/// Encodes the stamp and the value, if there is one.
impl<T: Serialize> Serialize for CellState<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let value = self.value.as_ref().map(|value| (value.stamp(), value));
        value.serialize(serializer)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for CellState<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let read = <Option<(Stamp, T)>>::deserialize(deserializer)?;
        if let Some((stamp, _)) = &read {
            Newest::default().check(*stamp).map_err(de::Error::custom)?;
        }
        let value = read.map(|(stamp, value)| Stamped::new(stamp, value));
        Ok(Self { value })
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::Index};

    use super::*;
    use crate::collections::state::testing::{self, Replica};

    type Write = CellWrite<u8>;

    fn writes() -> impl Strategy<Value = Vec<Write>> {
        let value = || 0..4u8;
        let write = prop_oneof![
            value().prop_map(CellWrite::Set),
            value().prop_map(CellWrite::Swap),
            (testing::guesses(), prop::option::of(value()))
                .prop_map(|(current, new)| CellWrite::CompareExchange { current, new }),
            Just(CellWrite::Clear),
        ];
        prop::collection::vec(write, 0..20)
    }

    fn follow(followed: &mut Option<u8>, changes: Vec<CellChange<u8>>) {
        for change in changes {
            match change {
                CellChange::Set { old, new } => {
                    assert_eq!(followed.replace(*new), old.map(|old| *old));
                }
                CellChange::Cleared { old } => assert_eq!(followed.take(), Some(*old)),
            }
        }
    }

    proptest! {
        #[test]
        fn writes_match_option_model(
            writes in writes(),
            exchanges in prop::collection::vec((prop::option::of(0..4u8), any::<bool>()), 20),
        ) {
            let mut replica = Replica::<CellState<u8>>::default();
            let mut behind = replica.state.clone();
            let mut model = None;
            let mut followed = None;
            for (write, (current, is_behind)) in writes.into_iter().zip(exchanges) {
                if let CellWrite::CompareExchange { new, .. } = write {
                    if !is_behind {
                        behind = replica.state.clone();
                    }
                    let ask = |current| {
                        let (answer, changes) =
                            replica.write(&CellWrite::CompareExchange { current, new });
                        follow(&mut followed, changes);
                        match answer {
                            CellWrote::Exchanged(exchanged) => exchanged,
                            other => panic!("{other:?}"),
                        }
                    };
                    let outcome = testing::exchange(behind.get(), current.as_ref(), ask);
                    let actual = model;
                    prop_assert_eq!(outcome, if actual == current {
                        model = new;
                        Ok(actual)
                    } else {
                        Err(actual)
                    });
                } else {
                    let (answer, changes) = replica.write(&write);
                    prop_assert_eq!(answer, match write {
                        CellWrite::Set(value) => {
                            model = Some(value);
                            CellWrote::Done
                        }
                        CellWrite::Swap(value) => CellWrote::Old(model.replace(value)),
                        _ => CellWrote::Old(model.take()),
                    });
                    follow(&mut followed, changes);
                }
                prop_assert_eq!(replica.state.get().map(|value| **value), model);
                prop_assert_eq!(followed, model);
            }
        }

        #[test]
        fn replicas_agree(writes in writes(), split: Index) {
            testing::check_replicas::<CellState<u8>>(&writes, split);
        }

        #[test]
        fn corrupt_snapshot_is_rejected_or_valid(
            writes in writes(), mutations in testing::mutations(), later in writes(),
        ) {
            testing::check_mutated(&writes, &mutations, &later, |state: &CellState<u8>| {
                assert!(state.get().is_none_or(|value| value.stamp() > Stamp::NEVER));
            });
        }

        #[test]
        fn reads_are_valid_while_stamps_match(
            writes in writes(), later in writes(), probes in prop::collection::vec(Just(()), 0..2),
        ) {
            let read = |state: &CellState<u8>, (): &(), read: &mut CellRead| {
                let value = state.read(read);
                (value.map(Stamped::stamp), value.map(|value| **value))
            };
            testing::check_reads(&writes, &later, &probes, read);
        }
    }
}
