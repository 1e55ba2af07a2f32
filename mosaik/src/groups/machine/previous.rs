//! The older type of a group, which applies the commands until `From` converts its state.

use std::{any::TypeId, sync::Arc};

use super::{
    Application, Interface,
    converted::Converted,
    erased_machine::{Encode, ErasedMachine, Machine, guarded, state_of},
    layer::{Content, Layer, Worth},
};
use crate::{
    groups::schema::{Runs, Selector},
    wire::Rules,
};

/// The type that `#[mosaik::group(previous = …)]` names.
#[derive(Debug)]
pub struct Previous<M> {
    pub(super) type_id: TypeId,
    pub(super) interface: fn() -> Interface,
    pub(crate) layer: fn() -> Option<&'static dyn Layer>,
    pub(super) start: Start<M>,
}

/// Creates the previous state. Takes the rules of the previous type and of the current type.
type Start<M> = fn([Arc<Rules>; 2], Arc<Selector>) -> (Arc<dyn PreviousState>, Arc<Converted<M>>);

impl<M: Application> Previous<M> {
    /// Declares `Old` as the previous type.
    pub fn of<Old: Application + Clone + Into<M>>() -> Self {
        Self {
            type_id: TypeId::of::<Old>(),
            interface: Old::interface,
            layer: Old::layer_of_state,
            start: |[old_rules, rules], schemas| {
                let old = ErasedMachine::<Old>::with(old_rules);
                let local = old.local();
                let source = local.erased(Runs::Current);
                let convert = move || {
                    guarded(|| local.read(Old::clone).map(Old::into)).unwrap_or_else(|why| {
                        tracing::error!(why, "converting the previous state panicked");
                        None
                    })
                };
                let converted = Arc::new(Converted::new(schemas, source, Box::new(convert)));
                (
                    Arc::new(Pair {
                        old,
                        rules,
                        converted: converted.clone(),
                    }),
                    converted,
                )
            },
        }
    }
}

/// The state of the previous type, without either type.
pub(super) trait PreviousState: Send + Sync {
    /// Returns a machine that shares the state.
    fn machine(&self) -> Box<dyn Machine>;

    /// Converts a copy of the state to the current type. An error says why the switch fails.
    fn convert(&self) -> Result<Encode, String>;

    /// Like `convert`, for an encoded state of the previous type.
    fn convert_encoded(&self, bytes: &[u8]) -> Result<Encode, String>;

    /// Notifies readers of the current type that the state has changed.
    fn changed(&self);
}

struct Pair<Old, New> {
    old: ErasedMachine<Old>,
    rules: Arc<Rules>,
    converted: Arc<Converted<New>>,
}

impl<Old: Application + Into<New>, New: Application> Pair<Old, New> {
    fn convert_state(&self, old: Old) -> Result<Encode, String> {
        let before = contents(&old);
        let new: New =
            guarded(|| old.into()).map_err(|message| format!("`From` panicked: {message}"))?;
        check_kept(&before, contents(&new))?;
        Ok(ErasedMachine::holding(new, self.rules.clone()).snapshot())
    }
}

impl<Old: Application + Clone + Into<New>, New: Application> PreviousState for Pair<Old, New> {
    fn machine(&self) -> Box<dyn Machine> {
        Box::new(self.old.clone())
    }

    fn convert(&self) -> Result<Encode, String> {
        // During a replay the state is hidden from readers, but complete.
        let old = guarded(|| self.old.local().beside(Old::clone));
        self.convert_state(old.map_err(|message| format!("`Clone` panicked: {message}"))?)
    }

    fn convert_encoded(&self, bytes: &[u8]) -> Result<Encode, String> {
        self.convert_state(state_of(bytes).map_err(|error| error.to_string())?)
    }

    fn changed(&self) {
        self.converted.invalidate();
    }
}

fn contents<M: Application>(state: &M) -> Vec<Content> {
    M::layer_of_state().map_or_else(Vec::new, |layer| layer.contents(state))
}

fn check_kept(old: &[Content], mut new: Vec<Content>) -> Result<(), String> {
    let declared = Vec::from_iter(new.iter().map(|it| it.field));
    for Content {
        field,
        what,
        facts,
        worth,
    } in old
    {
        let is_declared = declared.contains(field);
        match new.iter().position(|it| it.facts == *facts) {
            Some(at) => drop(new.remove(at)),
            None if *worth == Worth::Always || (*worth == Worth::WhileDeclared && is_declared) => {
                return Err(format!(
                    "`From` would drop {what}; move that field into the new state"
                ));
            }
            None => {}
        }
    }
    Ok(())
}
