//! The recorder that clients share.

use std::{
    fmt::{self, Write as _},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{
    digest::Digest,
    operation::{Operation, OperationId, Outcome, Position},
};

/// The maximum number of operations in a history created by [`History::new`].
pub const DEFAULT_CAPACITY: usize = 1_000_000;

/// A chronological record of client requests and answers.
///
/// The handle is cheap to clone and can be shared between threads and tasks. Record an invocation
/// *before* sending the request, and a completion *after* receiving the answer:
///
/// ```
/// use mosaik::sim::history::History;
///
/// let history = History::new();
/// let pending = history.invoke(1, "increment");
/// let answer: Result<u64, std::io::Error> = Ok(7);
/// match answer {
///     Ok(value) => pending.ok(value),
///     // Refused for certain: `pending.failed()`. A broken connection proves nothing.
///     Err(_) => pending.unknown(),
/// }
/// assert_eq!(history.operations()[0].ret(), Some(&7));
/// ```
///
/// Timestamps are sequence numbers assigned during recording. No clock is read, so two runs with
/// the same seed record the same history.
pub struct History<O, R> {
    recording: Arc<Mutex<Recording<O, R>>>,
}

struct Recording<O, R> {
    capacity: usize,
    /// The id of an operation is its index.
    operations: Vec<Operation<O, R>>,
    next_stamp: u64,
}

impl<O, R> History<O, R> {
    /// An empty history for up to [`DEFAULT_CAPACITY`] operations.
    pub fn new() -> Self {
        Self::with_capacity(DEFAULT_CAPACITY)
    }

    /// An empty history for up to `capacity` operations.
    pub fn with_capacity(capacity: usize) -> Self {
        let recording = Recording {
            capacity,
            operations: Vec::new(),
            next_stamp: 0,
        };
        Self {
            recording: Arc::new(Mutex::new(recording)),
        }
    }

    /// Records that `client` is about to request `op`.
    ///
    /// # Panics
    ///
    /// If the history is full: record less, or give it more room with [`History::with_capacity`].
    pub fn invoke(&self, client: u64, op: O) -> Pending<O, R> {
        let mut recording = self.lock();
        let capacity = recording.capacity;
        if recording.operations.len() >= capacity {
            // Unlock before panicking: the other clients' records are still valid.
            drop(recording);
            panic!("the history is full: it takes {capacity} operations, see `with_capacity`");
        }
        let id = OperationId::from(recording.operations.len() as u64);
        let invoked = recording.stamp();
        let operation = Operation::new(id, client, op, invoked);
        recording.operations.push(operation);
        Pending {
            history: self.clone(),
            index: recording.operations.len() - 1,
            id,
        }
    }

    /// Number of operations so far.
    pub fn len(&self) -> usize {
        self.lock().operations.len()
    }

    /// Whether no operation has been invoked yet.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the operations so far, in invocation order. Pending operations have an unknown
    /// outcome.
    pub fn operations(&self) -> Vec<Operation<O, R>>
    where
        O: Clone,
        R: Clone,
    {
        self.lock().operations.clone()
    }

    /// Returns an FNV-1a hash of all recorded operations, for comparing histories.
    ///
    /// The hash is stable across platforms and runs if the [`Debug`](fmt::Debug) output of `O` and
    /// `R` is stable. Avoid `HashMap` in these types, because its order differs between runs.
    pub fn digest(&self) -> u64
    where
        O: fmt::Debug,
        R: fmt::Debug,
    {
        let mut digest = Digest::new();
        for operation in &self.lock().operations {
            writeln!(digest, "{operation}").expect("writing to a digest cannot fail");
        }
        digest.finish()
    }

    fn lock(&self) -> MutexGuard<'_, Recording<O, R>> {
        // Nothing that can panic happens in the middle of a change.
        self.recording
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl<O, R> Recording<O, R> {
    fn stamp(&mut self) -> u64 {
        let stamp = self.next_stamp;
        self.next_stamp += 1;
        stamp
    }
}

impl<O, R> Clone for History<O, R> {
    fn clone(&self) -> Self {
        Self {
            recording: self.recording.clone(),
        }
    }
}

impl<O, R> Default for History<O, R> {
    fn default() -> Self {
        Self::new()
    }
}

impl<O, R> fmt::Debug for History<O, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let recording = self.lock();
        f.debug_struct("History")
            .field("len", &recording.operations.len())
            .field("capacity", &recording.capacity)
            .finish()
    }
}

/// An operation that was invoked and has not completed.
///
/// Dropping this value leaves the outcome unknown, as if the client had crashed.
#[must_use = "an operation that is never completed has an unknown outcome"]
pub struct Pending<O, R> {
    history: History<O, R>,
    index: usize,
    id: OperationId,
}

impl<O, R> Pending<O, R> {
    /// Returns the operation's id. Send it with the request, so that replicas can record the
    /// operations they apply.
    pub fn id(&self) -> OperationId {
        self.id
    }

    /// Records that the operation took effect and returned `ret`.
    pub fn ok(self, ret: R) {
        self.complete(|completed| Outcome::Ok {
            completed,
            ret,
            position: None,
        });
    }

    /// Records that the operation took effect at `position` in the replicated log and returned
    /// `ret`.
    pub fn ok_at(self, ret: R, position: Position) {
        self.complete(|completed| Outcome::Ok {
            completed,
            ret,
            position: Some(position),
        });
    }

    /// Records that the operation has not taken effect and never will.
    pub fn failed(self) {
        self.complete(|completed| Outcome::Failed { completed });
    }

    /// Leaves the outcome unknown, as after a timeout or lost connection. The operation may take
    /// effect at any time, or never.
    pub fn unknown(self) {
        drop(self);
    }

    fn complete(self, outcome: impl FnOnce(u64) -> Outcome<R>) {
        let mut recording = self.history.lock();
        let completed = recording.stamp();
        recording.operations[self.index].set_outcome(outcome(completed));
    }
}

impl<O, R> fmt::Debug for Pending<O, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pending").field(&self.id).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcomes(history: &History<&'static str, u64>) -> Vec<Outcome<u64>> {
        let operations = history.operations();
        operations.iter().map(|o| o.outcome().clone()).collect()
    }

    #[test]
    fn completion_methods_record_outcomes() {
        let history = History::new();
        let open = history.invoke(1, "open");
        history.invoke(2, "ok").ok(7);
        history.invoke(2, "at").ok_at(8, Position::Entry(3));
        history.invoke(2, "failed").failed();
        history.invoke(2, "unknown").unknown();
        drop(history.invoke(3, "crashed"));
        let expected = [
            Outcome::Unknown,
            Outcome::Ok {
                completed: 2,
                ret: 7,
                position: None,
            },
            Outcome::Ok {
                completed: 4,
                ret: 8,
                position: Some(Position::Entry(3)),
            },
            Outcome::Failed { completed: 6 },
            Outcome::Unknown,
            Outcome::Unknown,
        ];
        assert_eq!(outcomes(&history), expected);
        open.ok(1);
        assert_eq!(history.operations()[0].completed(), Some(9));
    }

    #[test]
    fn ids_and_stamps_are_unique_across_threads() {
        let history = History::<u64, u64>::new();
        std::thread::scope(|scope| {
            for client in 0..4 {
                let history = history.clone();
                scope.spawn(move || (0..250).for_each(|op| history.invoke(client, op).ok(op)));
            }
        });
        let operations = history.operations();
        let mut stamps: Vec<u64> = operations
            .iter()
            .flat_map(|o| [Some(o.invoked()), o.completed()])
            .flatten()
            .collect();
        stamps.sort_unstable();
        assert!(stamps.into_iter().eq(0..2000));
        let ids = operations.iter().map(|o| u64::from(o.id()));
        assert!(ids.eq(0..1000));
    }

    #[test]
    fn digest_distinguishes_histories() {
        let record = |ret| {
            let history = History::new();
            history.invoke(1, "get").ok(ret);
            history.digest()
        };
        assert_eq!(record(1), record(1));
        assert_ne!(record(1), record(2));
        // This value must never change, because digests are compared with earlier runs.
        assert_eq!(record(1), 0x3488_e97b_14ed_2b72);
    }

    #[test]
    fn full_history_panics_and_keeps_operations() {
        let history = History::<&str, u64>::with_capacity(1);
        let first = history.invoke(1, "first");
        let overfull = std::panic::AssertUnwindSafe(|| history.invoke(1, "second").unknown());
        let panic = std::panic::catch_unwind(overfull).unwrap_err();
        let message = panic.downcast_ref::<String>().unwrap();
        assert!(message.contains("takes 1 operations"), "{message}");
        first.ok(5);
        assert_eq!(
            (history.len(), history.operations()[0].ret()),
            (1, Some(&5))
        );
    }
}
