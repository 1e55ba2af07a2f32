//! Decodes the values of a snapshot and a log, and applies none of them.

use mosaik_base::error_text::ErrorText;

use super::{
    Machine,
    entry::{Entry, Item},
    import::{ImportContext, Imports, Step},
    state::State,
};

const SWITCHED: &str = "the data holds a switch to other types";

/// Checks that a machine can read stored data in its base schema.
pub(crate) struct Trial {
    machine: Machine,
    imports: Imports,
}

impl Trial {
    /// Checks the content of the snapshot, if there is one.
    pub(crate) fn begin(machine: Machine, snapshot: Option<&[u8]>) -> Result<Self, ErrorText> {
        let mut imports = Imports::default();
        if let Some(content) = snapshot {
            let (state, rest) = State::decode(content).map_err(ErrorText::of)?;
            if state.schema.tag.number > 0 {
                return Err(SWITCHED.into());
            }
            machine.check_state(rest).map_err(ErrorText::of)?;
            imports = state.imports;
        }
        Ok(Self { machine, imports })
    }

    /// Checks the next entry of the log.
    pub(crate) fn check(&mut self, payload: &[u8]) -> Result<(), ErrorText> {
        let entry = Entry::decode(payload).map_err(ErrorText::of)?;
        for item in entry.items {
            if let Some(batch) = item.batch() {
                let checked = self.machine.check(batch.count, batch.commands, &mut |_| {});
                checked.map_err(ErrorText::of)?;
            }
            match item {
                Item::Switch(_) | Item::SwitchInPlace(_) => return Err(SWITCHED.into()),
                Item::Import(step) => self.check_import(*step)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn check_import(&mut self, step: Step) -> Result<(), ErrorText> {
        // This context refuses no import, so each state that a replay could restore is decoded.
        let context = ImportContext {
            commands: false,
            superseded: false,
            uptime: 0,
        };
        let mut checked = Ok(());
        self.imports.take(step, context, |state| {
            checked = self.machine.check_state(state);
            checked.is_ok()
        });
        checked.map_err(ErrorText::of)
    }
}
