//! The expected behaviour of a system, as a sequential program.

use std::{fmt::Debug, hash::Hash};

/// The sequential specification of a system: its behaviour with a single copy and one client at a
/// time.
///
/// ```
/// use mosaik::sim::history::Model;
///
/// /// Named counters.
/// struct Counters;
///
/// #[derive(Clone, Debug, PartialEq)]
/// enum Op {
///     Add(&'static str, i64),
///     Get(&'static str),
/// }
///
/// impl Model for Counters {
///     type Op = Op;
///     type Ret = i64;
///     type Key = &'static str;
///     type State = i64;
///
///     fn key(&self, op: &Op) -> &'static str {
///         match op {
///             Op::Add(name, _) | Op::Get(name) => name,
///         }
///     }
///
///     fn initial(&self, _: &&'static str) -> i64 {
///         0
///     }
///
///     fn apply(&self, state: &mut i64, op: &Op) -> i64 {
///         if let Op::Add(_, amount) = op {
///             *state += amount;
///         }
///         *state
///     }
///
///     fn is_read(&self, op: &Op) -> bool {
///         matches!(op, Op::Get(_))
///     }
/// }
/// ```
pub trait Model {
    /// A client request. Equal operations must have the same effect.
    type Op: PartialEq + Debug;
    /// The answer to a request.
    type Ret: PartialEq + Debug;
    /// Identifies an independent part of the state. Use `()` if there is only one part.
    ///
    /// A history is linearizable if and only if each key's history is (locality: Herlihy and Wing,
    /// *Linearizability: a correctness condition for concurrent objects*, 1990). Many short
    /// searches are much faster than one long search, so make parts as small as the operations
    /// allow.
    type Key: Ord + Clone + Debug;
    /// The state of one part. The search keeps many copies.
    type State: Clone + Eq + Hash;

    /// The part of the state that an operation reads or changes.
    fn key(&self, op: &Self::Op) -> Self::Key;

    /// The state of a part before any operation.
    fn initial(&self, key: &Self::Key) -> Self::State;

    /// Applies `op` to `state` and returns the answer. The result must depend only on the
    /// arguments.
    fn apply(&self, state: &mut Self::State, op: &Self::Op) -> Self::Ret;

    /// Whether `op` can never change any state. Returning `false` is always safe, but slower. A
    /// wrong `true` causes wrong verdicts.
    ///
    /// The search ignores reads of unknown outcome, because they have no visible effect. An
    /// answered read is ordered as soon as its answer matches the state.
    fn is_read(&self, op: &Self::Op) -> bool {
        let _ = op;
        false
    }
}
