//! The state, the timers and the annex that a replica's commands change.
//!
//! They have separate locks, because a command sets timers while it holds the lock of the state.
//! They are copied and replaced only together, as a [`StoredState`].

use std::{
    convert::identity,
    mem,
    sync::{Arc, Mutex, MutexGuard},
};

use mosaik_base::{rt::lock, wire::Window};

use super::{
    AnyLocal, Program, StateType,
    annex::Annex,
    captured::Captured,
    erased_state::{ErasedState, Replace},
    error::RestoreError,
    previous::PreviousState,
    state_type::DynImage,
    stored_state::StoredState,
    timers::SharedTimers,
};
use crate::{
    common::guard::{dropping, guarded},
    proto::timers::Timers,
    schema::{Runs, Selection, Selector},
};

/// The data that all machines of one replica share.
pub(super) struct LiveState {
    pub(super) current: ErasedState,
    /// Set if the program declares a `previous` type, which runs until the group switches to the current type.
    pub(super) previous: Option<PreviousState>,
    /// `None` if neither type has timer methods.
    pub(super) timers: Option<Arc<SharedTimers>>,
    pub(super) annex: Arc<Mutex<Annex>>,
    checkpoint: Mutex<Option<Checkpoint>>,
}

/// A copy in memory, from which a panic is undone faster than from a snapshot.
struct Checkpoint {
    /// Whether the copy has the `previous` type.
    is_previous: bool,
    copy: StoredState<Box<dyn DynImage>>,
}

impl LiveState {
    /// Creates the default state of each of the program's types.
    pub(super) fn new(of: &'static StateType, program: &Program) -> Self {
        let schemas = program.schemas();
        let current = ErasedState::new(of, program.rules().clone());
        let previous = (of.program.previous)().map(|previous| {
            let old_rules = program.previous_rules().clone();
            let rules = program.rules().clone();
            let outage = current.local.outage.clone();
            PreviousState::new(previous, old_rules, of, rules, schemas.clone(), outage)
        });
        Self {
            current,
            previous,
            timers: schemas.has_timers().then(Arc::default),
            annex: Arc::default(),
            checkpoint: Mutex::default(),
        }
    }

    /// Creates default states of the same types, which share nothing with these.
    pub(super) fn blank(&self, schemas: &Arc<Selector>) -> Self {
        let current = ErasedState::new(self.current.of, self.current.rules().clone());
        let blank = |previous: &PreviousState| {
            previous.blank(schemas.clone(), current.local.outage.clone())
        };
        Self {
            previous: self.previous.as_ref().map(blank),
            current,
            timers: self.timers.is_some().then(Arc::default),
            annex: Arc::default(),
            checkpoint: Mutex::default(),
        }
    }

    /// Read access for handles, which always see the current type.
    pub(super) fn local(&self) -> AnyLocal {
        let mut local = self.current.local.clone();
        if let Some(previous) = &self.previous {
            local.converted = Some(previous.converted.clone());
        }
        local
    }

    /// The state of the type that applies the commands in this selection.
    pub(super) fn running(&self, selection: &Selection) -> &ErasedState {
        match &self.previous {
            Some(previous) if selection.runs == Ok(Runs::Previous) => &previous.old,
            _ => &self.current,
        }
    }

    /// The states of the previous type and of the current type.
    pub(super) fn all(&self) -> impl Iterator<Item = &ErasedState> {
        let previous = self.previous.iter().map(|previous| &previous.old);
        previous.chain([&self.current])
    }

    /// Tells readers that their converted copy of the previous state is stale.
    pub(super) fn changed(&self) {
        if let Some(previous) = &self.previous {
            previous.changed();
        }
    }

    /// Keeps the state and its timers between two entries. The applier holds these locks during an entry, and other
    /// threads during a copy.
    pub(super) fn in_step(&self) -> [Option<MutexGuard<'_, ()>>; 2] {
        let previous = self.previous.as_ref().map(|previous| &previous.old);
        [previous, Some(&self.current)].map(|state| Some(state?.local.shared.between_entries()))
    }

    /// Copies the timers and the annex, and the running state with `copy`.
    pub(super) fn capture<S>(
        &self,
        selection: &Selection,
        copy: impl FnOnce(&ErasedState) -> S,
    ) -> StoredState<S> {
        let running = self.running(selection);
        let timers = self.timers.as_deref();
        let leases = running.copy_leases();
        StoredState::capture(selection, timers, &self.annex, leases, || copy(running))
    }

    /// Captures the state between two entries, from any thread. The result writes the group's schema.
    pub(super) fn encoder(
        &self,
        schemas: &Selector,
        copy: impl FnOnce(&ErasedState) -> Captured,
    ) -> Captured {
        let _in_step = self.in_step();
        let selection = schemas.get();
        self.capture(&selection, copy).encoder(selection)
    }

    /// Decodes a state and its timers. Nothing changes until the result is [installed](Self::install).
    pub(super) fn decode(
        &self,
        selection: &Selection,
        window: &mut Window<'_>,
    ) -> Result<StoredState<Replace>, RestoreError> {
        let level = selection.state.level;
        let running = self.running(selection);
        let read = |window: &mut Window<'_>, leases: &[u8]| running.decode(window, level, leases);
        StoredState::decode(selection, window, read, RestoreError::Schema)
    }

    /// The caller must hold [`in_step`](Self::in_step), or an export could pair the new state with the old timers.
    pub(super) fn install(&self, stored: StoredState<Replace>) {
        stored.install(self.timers.as_deref(), &self.annex);
    }

    /// Returns to hidden default states without timers or an annex.
    pub(super) fn reset(&self) -> Result<(), RestoreError> {
        self.all().try_for_each(ErasedState::reset)?;
        *lock(&self.annex) = Annex::default();
        if let Some(timers) = &self.timers {
            *lock(&timers.pending) = Timers::default();
        }
        Ok(())
    }

    /// Replaces the checkpoint. If the state's copy panics, no checkpoint remains, and the result is `false`.
    pub(super) fn keep(&self, selection: &Selection) -> bool {
        let is_previous = selection.runs == Ok(Runs::Previous);
        let copy = self
            .capture(selection, ErasedState::image)
            .try_map(identity);
        let is_kept = copy.is_ok();
        self.set_checkpoint(copy.ok().map(|copy| Checkpoint { is_previous, copy }));
        is_kept
    }

    /// Returns to the checkpoint, if the running type has one.
    pub(super) fn roll_back(&self, selection: &Selection) -> bool {
        let is_previous = selection.runs == Ok(Runs::Previous);
        let checkpoint = lock(&self.checkpoint).take_if(|kept| kept.is_previous == is_previous);
        let Some(Checkpoint { copy, .. }) = checkpoint else {
            return false;
        };
        let running = self.running(selection);
        let restored = copy.try_map(|image| guarded(|| running.replacement(image.into_state())));
        let Ok(restored) = restored else {
            return false;
        };
        let in_step = self.in_step();
        self.install(restored);
        drop(in_step);
        // The copy has become the state, so the next panic needs a new copy.
        self.keep(selection)
    }

    pub(super) fn forget(&self) {
        self.set_checkpoint(None);
    }

    fn set_checkpoint(&self, checkpoint: Option<Checkpoint>) {
        let old = mem::replace(&mut *lock(&self.checkpoint), checkpoint);
        // The drop is user code and may be slow, so it runs outside the lock.
        dropping(|| drop(old));
    }
}
