//! Predicts whether one program can replace another in a running group.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    fit::{Runs, runs},
    model::{GroupSchema, Role},
    selector::Selector,
};
use crate::declare::Transcoder;

/// The types that a program has for one group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GroupTypes {
    current: Arc<GroupSchema>,
    previous: Option<Arc<GroupSchema>>,
}

impl GroupTypes {
    pub(crate) fn of(schemas: &Selector) -> Self {
        Self {
            current: schemas.current().schema.clone(),
            previous: schemas.previous().cloned(),
        }
    }

    /// Describes the deployment over `deployed`. An error says why the members would be refused.
    pub(crate) fn replacing(&self, deployed: &Self) -> Result<String, String> {
        let (old, new) = (&deployed.current, &self.current);
        let runs = runs(new, self.previous.as_deref(), old)?;
        let mut text = String::from(match runs {
            Runs::Previous => "`From` converts the state at the switch",
            Runs::Current if new.differs_from(old) => "translated until the switch",
            Runs::Current => "needs no switch",
        });
        for ((role, _), a, b) in old.differences(new) {
            let is_call = !matches!(role, Role::Keys | Role::State | Role::Reads);
            if is_call
                && let Err(why) =
                    Transcoder::new(&a.full, &b.full).and(Transcoder::new(&b.full, &a.full))
            {
                text += &format!(
                    "; calls between the versions can fail, because of {}: {why}",
                    a.what
                );
            }
        }
        let removed: Vec<_> = old.commands_missing_in(new).collect();
        if runs == Runs::Current && !removed.is_empty() {
            return Err(format!(
                "the log may hold the removed commands: {}",
                removed.join(", ")
            ));
        }
        Ok(text)
    }
}
