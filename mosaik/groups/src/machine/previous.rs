//! The older type of a group, which applies the commands until `From` converts its state.

use std::{any::Any, marker::PhantomData, sync::Arc};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    wire::Rules,
};

use super::{
    Application,
    captured::Captured,
    converted::Converted,
    erased_state::{ErasedState, IntoCurrent, state_of},
    layer::{Content, Worth},
    outage::Outage,
    state_type::{DynState, StateType, typed, wrong_type},
};
use crate::{
    common::guard::guarded,
    schema::{Runs, Selector},
};

/// The type that `#[mosaik::group(previous = …)]` names.
#[derive(Debug)]
pub struct Previous<M>(PreviousType, PhantomData<fn() -> M>);

impl<M: Application> Previous<M> {
    /// Declares `Old` as the previous type.
    pub fn of<Old: Application + Clone + Into<M>>() -> Self {
        let previous = PreviousType {
            state: StateType::of::<Old>(),
            copy: |old| Box::new(typed::<Old>(old).clone()),
            convert: |old| match old.downcast::<Old>() {
                Ok(old) => Box::<M>::new(Old::into(*old)),
                Err(_) => wrong_type(),
            },
        };
        Self(previous, PhantomData)
    }
}

/// A [`Previous`] without either type.
#[derive(Clone, Copy, Debug)]
pub struct PreviousType {
    pub state: &'static StateType,
    copy: fn(&dyn Any) -> Box<dyn DynState>,
    convert: IntoCurrent,
}

impl PreviousType {
    pub(super) fn of<M: Application>() -> Option<Self> {
        Some(M::previous_type()?.0)
    }
}

/// The state of the previous type.
pub(super) struct PreviousState {
    of: PreviousType,
    pub(super) old: ErasedState,
    current: &'static StateType,
    /// The encoding rules of the current type.
    rules: Arc<Rules>,
    pub(super) converted: Arc<Converted>,
}

impl PreviousState {
    /// Creates the default state of the previous type.
    pub(super) fn new(
        of: PreviousType,
        old_rules: Arc<Rules>,
        current: &'static StateType,
        rules: Arc<Rules>,
        schemas: Arc<Selector>,
        outage: Arc<Outage>,
    ) -> Self {
        let mut old = ErasedState::new(of.state, old_rules);
        old.local.outage = outage;
        old.into_current = Some(of.convert);
        let source = old.local.unconverted(Runs::Current);
        let shared = old.local.shared.clone();
        let convert = move || {
            guarded(|| {
                let copy = (of.copy)(&shared.read_whole()?.state);
                Some((of.convert)(copy) as Box<dyn Any + Send + Sync>)
            })
        };
        Self {
            of,
            old,
            current,
            rules,
            converted: Arc::new(Converted::new(schemas, source, Box::new(convert))),
        }
    }

    /// Creates another default state of the previous type.
    pub(super) fn blank(&self, schemas: Arc<Selector>, outage: Arc<Outage>) -> Self {
        let old_rules = self.old.rules().clone();
        let rules = self.rules.clone();
        Self::new(self.of, old_rules, self.current, rules, schemas, outage)
    }

    /// Converts a copy of the state to the current type. An error says why the switch fails.
    pub(super) fn convert(&self) -> Result<Captured, ErrorText> {
        // During a replay the state is hidden from readers, but complete.
        let old = guarded(|| (self.of.copy)(&self.old.local.shared.read().state));
        self.convert_state(old.map_err(|message| format!("`Clone` panicked: {message}"))?)
    }

    /// Like `convert`, for an encoded state of the previous type.
    pub(super) fn convert_encoded(&self, bytes: &[u8]) -> Result<Captured, ErrorText> {
        self.convert_state(state_of(self.of.state, bytes).map_err(ErrorText::of)?)
    }

    /// Notifies readers of the current type that the state has changed.
    pub(super) fn changed(&self) {
        self.converted.invalidate();
    }

    fn convert_state(&self, old: Box<dyn DynState>) -> Result<Captured, ErrorText> {
        let before = contents(self.of.state, &*old);
        let new = guarded(|| (self.of.convert)(old));
        let new = new.map_err(|message| format!("`From` panicked: {message}"))?;
        check_kept(&before, contents(self.current, &*new))?;
        let taken = guarded(|| new.image());
        Ok(Captured::new(self.current, self.rules.clone(), taken))
    }
}

fn contents(of: &StateType, state: &dyn DynState) -> Vec<Content> {
    (of.layer)().map_or_else(Vec::new, |layer| layer.contents(state))
}

fn check_kept(old: &[Content], mut new: Vec<Content>) -> Result<(), ErrorText> {
    let declared = Vec::from_iter(new.iter().map(|content| content.field));
    for Content {
        field,
        what,
        facts,
        worth,
    } in old
    {
        let is_declared = declared.contains(field);
        match new.iter().position(|content| content.facts == *facts) {
            Some(at) => drop(new.remove(at)),
            None if *worth == Worth::Always || (*worth == Worth::WhileDeclared && is_declared) => {
                return Err(error_text!(
                    "`From` would drop {what}; move that field into the new state"
                ));
            }
            None => {}
        }
    }
    Ok(())
}
