//! The state machine of a `Once`.

use mosaik_base::wire::Rules;
use serde::{Deserialize, Serialize};

use crate::collections::{
    cell::state::{CellRead, CellState},
    state::{
        State, Value,
        changes::Edit,
        rows::{Row, Rows, Verb, Written},
        shared::Stamped,
        stamp::Stamp,
    },
};

/// The replicated state of a `Once`: a value that never changes after it is set.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OnceState<T>(pub(super) CellState<T>);

/// A write command for a `Once`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum OnceWrite<T> {
    /// Sets the value if the cell is empty.
    Set(T),
}

/// The result of a write to a `Once`. If the cell was already set, holds the rejected value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnceWrote<T>(pub(crate) Result<(), T>);

/// The only change to a `Once`: its value was set.
#[derive(Clone, Debug)]
pub struct OnceChange<T>(pub(crate) Stamped<T>);

impl<T: Value> OnceState<T> {
    pub(crate) fn get(&self) -> Option<&Stamped<T>> {
        self.0.get()
    }
}

/// Marker that distinguishes a `Once` from a `Cell` in the schema.
#[derive(Debug, Serialize, Deserialize)]
pub struct SetOnce;

impl<T: Value> State for OnceState<T> {
    type Layout = (SetOnce, Option<T>);
    type Snapshot = Option<(Stamp, T)>;
    type Keys = SetOnce;
    type Write = OnceWrite<T>;
    type Wrote = OnceWrote<T>;
    type Answer = OnceWrote<T>;
    type Read = CellRead;
    type Change = OnceChange<T>;

    const UNUSED_LEN: usize = 1;

    fn write(
        &mut self,
        OnceWrite::Set(value): Self::Write,
        edit: &mut Edit<'_, Self::Change>,
    ) -> Self::Wrote {
        if self.get().is_some() {
            return OnceWrote(Err(value));
        }
        let value = Stamped::new(edit.stamps.take(), value);
        edit.changes.record(|| OnceChange(value.clone()));
        self.0.value = Some(value);
        OnceWrote(Ok(()))
    }

    fn is_filled(&self) -> bool {
        self.0.is_filled()
    }

    fn rows<'a>(&'a self, rules: &'a Rules) -> Rows<'a> {
        self.0.rows(rules)
    }

    fn change_row(change: &Self::Change, rules: &Rules) -> Option<Written> {
        Some(Row::new(Verb::Set, &(), &change.0, rules))
    }

    fn reads_still_valid(&self, read: &Self::Read) -> bool {
        self.0.reads_still_valid(read)
    }

    fn last_stamp(&self) -> Stamp {
        self.0.last_stamp()
    }
}

impl<T> Default for OnceState<T> {
    fn default() -> Self {
        Self(CellState::default())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;

    use proptest::{prelude::*, sample::Index};

    use super::*;
    use crate::collections::state::testing::{self, Replica};

    fn writes() -> impl Strategy<Value = Vec<OnceWrite<u8>>> {
        prop::collection::vec((0..4u8).prop_map(OnceWrite::Set), 0..3)
    }

    proptest! {
        #[test]
        fn writes_match_std_model(writes in writes()) {
            let mut replica = Replica::<OnceState<u8>>::default();
            let model = OnceLock::new();
            let mut followed = None;
            for write in writes {
                let (OnceWrote(answer), changes) = replica.write(&write);
                let OnceWrite::Set(value) = write;
                prop_assert_eq!(answer, model.set(value));
                for OnceChange(value) in changes {
                    prop_assert_eq!(followed.replace(*value), None);
                }
                prop_assert_eq!(replica.state.get().map(Stamped::value), model.get());
                prop_assert_eq!(followed.as_ref(), model.get());
            }
        }

        #[test]
        fn replicas_agree(writes in writes(), split: Index) {
            testing::check_replicas::<OnceState<u8>>(&writes, split);
        }

        #[test]
        fn corrupt_snapshot_is_rejected_or_valid(
            writes in writes(), mutations in testing::mutations(), later in writes(),
        ) {
            testing::check_mutated(&writes, &mutations, &later, |state: &OnceState<u8>| {
                assert!(state.get().is_none_or(|value| value.stamp() > Stamp::NEVER));
            });
        }

        #[test]
        fn reads_are_valid_while_stamps_match(
            writes in writes(), later in writes(), probes in prop::collection::vec(Just(()), 0..2),
        ) {
            let read = |state: &OnceState<u8>, (): &(), read: &mut CellRead| {
                let value = state.0.read(read);
                (value.map(Stamped::stamp), value.map(|value| **value))
            };
            testing::check_reads(&writes, &later, &probes, read);
        }
    }
}
