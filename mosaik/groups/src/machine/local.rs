//! The lock around the state of a replica, and read access to that state.

use std::{
    any::{Any, TypeId},
    fmt,
    marker::PhantomData,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use mosaik_base::rt::lock;

use super::{
    Application, AskError,
    converted::Converted,
    layer::{AnyState, Look},
    outage::{Outage, StateCopy},
    state_type::{DynState, typed, wrong_type},
};
use crate::schema::Runs;

/// Typed read access to the local state. Clones share the state.
pub struct Local<M> {
    shared: Arc<SharedState<M>>,
    /// Replaces `shared` while the `previous` type runs.
    converted: Option<Arc<Converted>>,
    outage: Arc<Outage>,
    /// Restores the type of a converted state. The methods of a handle lack the bound `M: 'static`.
    typed: fn(&dyn Any) -> &M,
    /// False for [`Local::nothing`].
    pub has_state: bool,
}

impl Local<()> {
    pub fn nothing() -> Self {
        Self {
            shared: SharedState::holding(()),
            converted: None,
            outage: Arc::default(),
            typed,
            has_state: false,
        }
    }
}

impl<M> Local<M> {
    /// Calls `read` on the current state, blocking commands meanwhile. Waits while a panic is undone.
    /// Returns `None` while the state is being restored.
    pub fn read<T>(&self, read: impl FnOnce(&M) -> T) -> Option<T> {
        if let Some(slot) = self.hold_whole() {
            return Some(read(&slot.state));
        }
        let held = self.hold(false)?;
        Some(read(self.state(&held)))
    }

    /// Gives access to data that is not replicated, even while the state is torn. The closure must
    /// not expose replicated data.
    pub fn beside<T>(&self, look: impl FnOnce(&M) -> T) -> T {
        look(&self.shared.read().state)
    }

    /// Like `read`, but uses the former state while the state is being restored. Before the first
    /// restore, that is the default state.
    pub fn look<T>(&self, look: impl FnOnce(&M) -> T) -> T
    where
        M: Default,
    {
        if let Some(slot) = self.hold_whole() {
            return look(&slot.state);
        }
        if let Some(held) = self.hold(true) {
            return look(self.state(&held));
        }
        // A state that cannot be converted must not pass for an empty state.
        if let Some(converted) = &self.converted {
            converted.resume_panic();
        }
        look(&M::default())
    }

    #[cfg(test)]
    pub(super) fn is_torn(&self) -> bool {
        self.shared.read().torn
    }

    /// The common case of [`hold`](Self::hold). Without it, a local read takes 7.4 ns in place of 6.3 ns.
    #[inline]
    fn hold_whole(&self) -> Option<RwLockReadGuard<'_, StateSlot<M>>> {
        if self.converted.is_some() {
            return None;
        }
        self.shared.read_whole()
    }

    #[inline(never)]
    fn hold(&self, accepts_former: bool) -> Option<Held<'_, M>> {
        let mut seen = None;
        loop {
            if let Some(converted) = &self.converted
                && let Some(copy) = converted.get()
            {
                if let Some(copy) = copy {
                    return Some(Held::Copy(copy));
                }
            } else if let Some(slot) = self.shared.read_whole() {
                return Some(Held::Locked(slot));
            }
            if accepts_former && let Some(former) = self.outage.former() {
                return Some(Held::Copy(former));
            }
            // This waits for an undo. If no outage has begun or ended, a further try would find no state either.
            if !self.outage.has_changed(&mut seen) {
                return None;
            }
        }
    }

    fn state<'a>(&self, held: &'a Held<'_, M>) -> &'a M {
        match held {
            Held::Locked(slot) => &slot.state,
            Held::Copy(copy) => (self.typed)(&**copy),
        }
    }
}

/// A whole state that does not change.
enum Held<'a, M> {
    Locked(RwLockReadGuard<'a, StateSlot<M>>),
    Copy(StateCopy),
}

impl<M> Clone for Local<M> {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            converted: self.converted.clone(),
            outage: self.outage.clone(),
            ..*self
        }
    }
}

impl<M> fmt::Debug for Local<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local").finish_non_exhaustive()
    }
}

/// A [`Local`] without its type.
#[derive(Clone)]
pub struct AnyLocal {
    pub state_type: TypeId,
    pub(super) shared: Arc<SharedState>,
    /// The same value as `shared`, in a form that can be downcast.
    any: Arc<dyn Any + Send + Sync>,
    /// Replaces `shared` while the `previous` type runs.
    pub(super) converted: Option<Arc<Converted>>,
    pub(super) outage: Arc<Outage>,
}

impl AnyLocal {
    /// Creates the default state.
    pub(super) fn new<M: Application>() -> Self {
        let shared = SharedState::holding(M::default());
        Self::sharing(TypeId::of::<M>(), shared.clone(), shared)
    }

    fn sharing(
        state_type: TypeId,
        shared: Arc<SharedState>,
        any: Arc<dyn Any + Send + Sync>,
    ) -> Self {
        Self {
            state_type,
            shared,
            any,
            converted: None,
            outage: Arc::default(),
        }
    }

    /// Whether a panic could not be undone, so that readers have no state.
    pub fn is_lost(&self) -> bool {
        self.outage.is_lost()
    }

    /// Restores the type. Panics unless the state is an `M`.
    pub fn typed<M: Application>(&self) -> Local<M> {
        let Ok(shared) = self.any.clone().downcast() else {
            wrong_type()
        };
        Local {
            shared,
            converted: self.converted.clone(),
            outage: self.outage.clone(),
            typed,
            has_state: true,
        }
    }

    /// Whether [`Local::read`] finds a state without a wait, and `check` holds during that read.
    pub fn is_readable_and(&self, check: impl FnOnce() -> bool) -> bool {
        if let Some(converted) = &self.converted
            && let Some(state) = converted.get()
        {
            return state.is_some() && check();
        }
        self.shared.read_whole().is_some_and(|_slot| check())
    }

    /// Read access to the state of the current or the previous type, which never converts.
    pub fn unconverted(&self, of: Runs) -> Arc<Look> {
        match (&self.converted, self.shared.clone()) {
            (Some(converted), _) if of == Runs::Previous => converted.source(),
            (_, shared) => Arc::new(move |look| shared.look(look)),
        }
    }
}

impl fmt::Debug for AnyLocal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AnyLocal").finish_non_exhaustive()
    }
}

/// Gives a query read access to the local state.
pub struct Here<'a, M>(&'a SharedState, PhantomData<&'a SharedState<M>>);

impl<'a, M: 'static> Here<'a, M> {
    pub(super) fn new(shared: &'a SharedState) -> Self {
        Self(shared, PhantomData)
    }

    /// Calls `look` on the current state. No command is applied until `look` returns.
    ///
    /// # Errors
    /// Fails while a panicked command is being undone.
    pub fn look<T>(&self, look: impl FnOnce(&M) -> T) -> Result<T, AskError> {
        match self.0.read_whole() {
            Some(slot) => Ok(look(typed(&slot.state))),
            None => Err(AskError::Restoring),
        }
    }
}

impl<M> fmt::Debug for Here<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Here").finish_non_exhaustive()
    }
}

/// A locked state. Handles know its type, so that a local read needs no dynamic call.
pub(super) struct SharedState<M: ?Sized = dyn DynState> {
    /// The applier holds this lock for a whole entry. Whoever else holds it finds the state between two entries.
    entry: Mutex<()>,
    slot: RwLock<StateSlot<M>>,
}

pub(super) struct StateSlot<M: ?Sized = dyn DynState> {
    pub(super) torn: bool,
    /// Whether the state holds a part of an entry that has yet to match its seal.
    pub(super) is_unchecked: bool,
    pub(super) state: M,
}

impl<M> SharedState<M> {
    fn holding(state: M) -> Arc<Self> {
        let slot = StateSlot {
            torn: false,
            is_unchecked: false,
            state,
        };
        Arc::new(Self {
            entry: Mutex::new(()),
            slot: RwLock::new(slot),
        })
    }
}

impl<M: ?Sized> SharedState<M> {
    /// Ignores poisoning. Panics under the lock are caught, so a partial change never poisons it.
    pub(super) fn read(&self) -> RwLockReadGuard<'_, StateSlot<M>> {
        match self.slot.read() {
            Ok(slot) => slot,
            Err(poisoned) => poisoned.into_inner(),
        }
    }

    /// Returns `None` while the state is torn. Waits until an entry that is being applied has met its seal.
    #[inline]
    pub(super) fn read_whole(&self) -> Option<RwLockReadGuard<'_, StateSlot<M>>> {
        let mut slot = self.read();
        if slot.is_unchecked {
            drop(slot);
            slot = self.read_between_entries();
        }
        if slot.torn { None } else { Some(slot) }
    }

    #[cold]
    fn read_between_entries(&self) -> RwLockReadGuard<'_, StateSlot<M>> {
        let _entry = self.between_entries();
        self.read()
    }

    pub(super) fn between_entries(&self) -> MutexGuard<'_, ()> {
        lock(&self.entry)
    }
}

impl SharedState {
    pub(super) fn write(&self) -> RwLockWriteGuard<'_, StateSlot> {
        self.slot.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AnyState for Arc<SharedState> {
    fn look(&self, look: &mut dyn FnMut(&dyn Any)) {
        if let Some(slot) = self.read_whole() {
            look(&slot.state);
        }
    }

    fn change(&self, change: &mut dyn FnMut(&mut dyn Any)) {
        change(&mut self.write().state);
    }
}
