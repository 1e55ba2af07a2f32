//! Checks linearizability without a log, by searching for an order that explains the answers.

use std::collections::BTreeMap;

use super::{
    model::Model,
    operation::Operation,
    part::{OperationOf, Part},
    report::Report,
    search::{Chains, Search, Verdict},
    violation::Violation,
};

/// The maximum number of configurations that [`check_linearizable`] explores per key.
///
/// A configuration takes about 250 bytes plus a copy of the state. With a small state, the search
/// gives up after about 250 MB and a few seconds.
pub const DEFAULT_LIMIT: u64 = 1_000_000;

/// Checks that a history is linearizable: that every operation seems to take effect at one instant
/// between its invocation and its completion (Herlihy and Wing, 1990).
///
/// A failed operation has no effect. An operation of unknown outcome may take effect once, at any
/// time after its invocation, or never.
///
/// ```
/// use mosaik::sim::history::{History, Model, Violation, check_linearizable};
///
/// /// A register that holds 0 at first.
/// struct Register;
///
/// #[derive(Clone, Debug, PartialEq)]
/// enum Op {
///     Write(u64),
///     Read,
/// }
///
/// impl Model for Register {
///     type Op = Op;
///     type Ret = u64;
///     type Key = ();
///     type State = u64;
///
///     fn key(&self, _: &Op) {}
///
///     fn initial(&self, _: &()) -> u64 {
///         0
///     }
///
///     fn apply(&self, state: &mut u64, op: &Op) -> u64 {
///         if let Op::Write(value) = op {
///             *state = *value;
///         }
///         *state
///     }
/// }
///
/// let history = History::new();
/// let write = history.invoke(1, Op::Write(5));
/// history.invoke(2, Op::Read).ok(5); // The write is in flight: both 0 and 5 would be right.
/// write.ok(5);
/// assert!(check_linearizable(&Register, &history.operations()).is_ok());
///
/// history.invoke(2, Op::Read).ok(0);
/// let violation = check_linearizable(&Register, &history.operations()).unwrap_err();
/// assert!(matches!(violation, Violation::NotLinearizable { .. }));
/// println!("{violation}");
/// ```
///
/// # Method
///
/// Each key is checked with the search of Wing and Gong (*Testing and verifying concurrent
/// objects*, 1993). The search uses the memoisation of Lowe (*Testing for linearizability*, 2017).
/// The problem is NP-complete (Gibbons and Korach, *Testing shared memories*, 1997). For a typical
/// history, time is linear in its length. Each concurrent operation on a key, and each write of
/// unknown outcome, can double the time.
///
/// # Errors
///
/// - [`Violation::NotLinearizable`] for the first key whose answers no order explains.
/// - [`Violation::TooHard`] if no such key was found, but a search reached [`DEFAULT_LIMIT`].
/// - [`Violation::Malformed`] if an id is used twice or an operation completes before it begins.
pub fn check_linearizable<M: Model>(
    model: &M,
    operations: &[Operation<M::Op, M::Ret>],
) -> Result<Report, Violation> {
    check_linearizable_within(model, operations, DEFAULT_LIMIT)
}

/// Like [`check_linearizable`], but explores up to `limit` configurations per key.
///
/// A configuration is the set of operations ordered so far and the resulting state. Every 64
/// attempted operations count as one more configuration, so the limit also bounds time.
///
/// # Errors
///
/// See [`check_linearizable`].
pub fn check_linearizable_within<M: Model>(
    model: &M,
    operations: &[Operation<M::Op, M::Ret>],
    limit: u64,
) -> Result<Report, Violation> {
    let mut report = Report::of(operations)?;
    let mut parts: BTreeMap<M::Key, Vec<&OperationOf<M>>> = BTreeMap::new();
    for operation in operations {
        let key = model.key(operation.op());
        parts.entry(key).or_default().push(operation);
    }
    report.keys = parts.len();
    let mut too_hard = None;
    for (key, operations) in parts {
        let part = Part::new(model, operations);
        match search(model, &key, &part, limit) {
            Ok(steps) => report.steps += steps,
            Err(violation @ Violation::TooHard { .. }) => too_hard = too_hard.or(Some(violation)),
            Err(violation) => return Err(violation),
        }
    }
    too_hard.map_or(Ok(report), Err)
}

/// Searches for an order of one part, and returns the cost in steps.
fn search<M: Model>(
    model: &M,
    key: &M::Key,
    part: &Part<'_, M>,
    limit: u64,
) -> Result<u64, Violation> {
    // An order rarely needs consecutive uncertain operations, and excluding them is much faster.
    let mut search = Search::new(model, key, part, Chains::None);
    let mut verdict = search.run(limit);
    let mut steps = search.cost();
    if matches!(verdict, Verdict::Refuted(_)) && !part.uncertain.is_empty() {
        let mut search = Search::new(model, key, part, Chains::Any);
        verdict = search.run(limit.saturating_sub(steps));
        steps += search.cost();
    }
    match verdict {
        Verdict::Found => Ok(steps),
        Verdict::Refuted(best) => Err(part.explain(model, key, &best)),
        Verdict::GivenUp => Err(Violation::TooHard {
            key: format!("{key:?}"),
            limit,
            ok: part.certain.len(),
            unknown: part.uncertain.len(),
        }),
    }
}
