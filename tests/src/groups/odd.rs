//! A build of the registers that handles some commands differently.

use mosaik::groups::{Ctx, StateMachine};

use crate::machines::{Change, Registers};

/// The register that only the odd build writes.
pub(super) const SPOILED: u64 = u64::MAX;
/// The bit that the odd build sets in some results. The clients ignore this bit.
pub(super) const MARK: u64 = 1 << 63;
/// The distance between the ids of the commands that the odd build handles differently.
const EVERY: u64 = 40;
/// The first id from which the odd build behaves like all others, so that the group can settle.
const UNTIL: u64 = 200;

/// Registers with the same types as [`Registers`], and another behaviour.
#[derive(Debug, Default)]
pub(super) struct Odd(pub(super) Registers);

impl StateMachine for Odd {
    type Command = Change;
    type Output = u64;
    type Query = u64;
    type Answer = u64;
    type Snapshot = Registers;

    fn apply(&mut self, ctx: &Ctx, change: Change) -> u64 {
        let (id, add) = (change.id, change.add);
        let value = self.0.apply(ctx, change);
        if id >= UNTIL || !id.is_multiple_of(EVERY) {
            return value;
        }
        self.0.set(SPOILED, id + 1);
        // Half of the differences show in the state alone.
        if add.is_multiple_of(2) {
            value | MARK
        } else {
            value
        }
    }

    fn query(&self, key: u64) -> u64 {
        self.0.get(key)
    }

    fn snapshot(&self) -> Registers {
        self.0.clone()
    }

    fn restore(snapshot: Registers) -> Self {
        Self(snapshot)
    }
}
