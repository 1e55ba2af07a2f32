//! Serves local readers while the state of a replica is hidden.
//!
//! While a panic is undone, no whole state exists, so readers wait. The undo needs nothing of their
//! runtime. A replica that restarts does need the runtime, so its readers get the former state.

use std::{
    any::Any,
    sync::{
        Arc, Condvar, LazyLock, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use mosaik_base::rt::lock;

/// A state of the program's current type, outside the replica's lock.
pub(super) type StateCopy = Arc<dyn Any + Send + Sync>;
/// Returns the former state, which may need a conversion from the `previous` type.
type Convert = Box<dyn FnOnce() -> Option<StateCopy> + Send>;

/// The reason why a state is hidden. The current and the previous type share one value.
#[derive(Default)]
pub struct Outage {
    inner: Mutex<Inner>,
    undone: Condvar,
    is_lost: AtomicBool,
}

#[derive(Default)]
struct Inner {
    /// The number of times that an outage has begun or ended.
    changes: u64,
    is_undoing: bool,
    former: Option<Arc<LazyLock<Option<StateCopy>, Convert>>>,
}

impl Outage {
    /// Makes readers wait. The caller must still hold the lock of the state that it has torn.
    pub(super) fn begin_undo(&self) {
        self.change().is_undoing = true;
    }

    /// Gives readers the former state. The caller must still hold the lock of the state that it has hidden.
    pub(super) fn begin_restore(&self, former: Convert) {
        self.change().former = Some(Arc::new(LazyLock::new(former)));
    }

    /// Records that the state is readable again, and drops the former state.
    pub(super) fn end(&self) {
        let mut inner = self.change();
        inner.is_undoing = false;
        self.is_lost.store(false, Ordering::SeqCst);
        let former = inner.former.take();
        drop(inner);
        self.undone.notify_all();
        drop(former);
    }

    /// Releases the readers of an undo that has not made the state readable.
    pub(super) fn abandon_undo(&self) {
        let mut inner = lock(&self.inner);
        if std::mem::take(&mut inner.is_undoing) {
            self.is_lost.store(true, Ordering::SeqCst);
            self.undone.notify_all();
        }
    }

    /// Whether an undo has failed, and no state has been restored since.
    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::SeqCst)
    }

    /// Waits for an undo. Returns whether an outage may have begun or ended since the last call with
    /// `seen`, so that a read between the calls must be repeated.
    pub(super) fn has_changed(&self, seen: &mut Option<u64>) -> bool {
        let inner = self
            .undone
            .wait_while(lock(&self.inner), |inner| inner.is_undoing);
        let changes = Some(inner.unwrap_or_else(PoisonError::into_inner).changes);
        std::mem::replace(seen, changes) != changes
    }

    /// The last state that readers saw before the restore in progress.
    pub(super) fn former(&self) -> Option<StateCopy> {
        let former = lock(&self.inner).former.clone()?;
        (**former).clone()
    }

    /// Calls `read` until no undo overlaps the call, but repeats it at most `retries` times.
    pub(super) fn between_undos<T>(&self, mut retries: u32, read: impl Fn() -> T) -> T {
        let mut seen = None;
        self.has_changed(&mut seen);
        loop {
            let result = read();
            if retries == 0 || !self.has_changed(&mut seen) {
                return result;
            }
            retries -= 1;
        }
    }

    fn change(&self) -> MutexGuard<'_, Inner> {
        let mut inner = lock(&self.inner);
        inner.changes += 1;
        inner
    }
}
