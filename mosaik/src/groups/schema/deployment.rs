//! Predicts whether one program can replace another in a running group.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    fit::{Runs, runs},
    model::{GroupSchema, Role, STATE},
    revision::Revisions,
    selector::Selector,
};
use crate::{
    schema::{FullSchema, Transcoder},
    wire,
};

/// The types that a program has for one group. The clause of each revision has the whole declared range.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GroupTypes {
    current: Arc<GroupSchema>,
    previous: Option<Arc<GroupSchema>>,
}

impl GroupTypes {
    pub(crate) fn of(schemas: &Selector) -> Self {
        let program = schemas.current();
        let mut current = program.schema.with_revisions(program.revisions);
        if let Some(state) = Arc::make_mut(&mut current).parts.get_mut(&STATE) {
            let events = wire::encode(&program.events);
            Arc::make_mut(&mut state.full)
                .attach(events.expect("postcard can encode every schema"));
        }
        let previous = schemas.previous().zip(schemas.previous_revisions());
        Self {
            current,
            previous: previous.map(|(schema, revisions)| schema.with_revisions(revisions)),
        }
    }

    pub(crate) fn state(&self) -> Option<&FullSchema> {
        self.current.state().map(Arc::as_ref)
    }

    pub(crate) fn state_mut(&mut self) -> Option<&mut FullSchema> {
        let state = Arc::make_mut(&mut self.current).parts.get_mut(&STATE)?;
        Some(Arc::make_mut(&mut state.full))
    }

    /// The declared type of the events, if any. The outer `None` means that version 0.1.1 has saved
    /// these types, without their events.
    fn events(&self) -> Result<Option<Option<Arc<FullSchema>>>, String> {
        let attached = self.current.state().and_then(|state| state.attachment());
        let events = attached.map(wire::decode).transpose();
        events.map_err(|error| format!("the saved type of the events is damaged: {error}"))
    }

    /// Checks that event followers of each program can read the events of the other. Returns a note.
    fn check_events(&self, deployed: &Self) -> Result<&'static str, String> {
        match (deployed.events()?, self.events()?) {
            (None, Some(Some(_))) | (Some(Some(_)), None) => {
                Ok("; the events are not checked, because one file is from mosaik 0.1.1")
            }
            (Some(Some(_)), Some(None)) => {
                Err("`follow` fails on old clients, because the events are removed".into())
            }
            (Some(Some(old)), Some(Some(new))) if old.differs_from(&new) => {
                Transcoder::check_reader(&new, &old).map_err(|why| {
                    format!("`follow` fails on old clients, which cannot read new events: {why}")
                })?;
                Transcoder::check_reader(&old, &new).map_err(|why| {
                    format!("`follow` fails on new clients, which cannot read old events: {why}")
                })?;
                Ok("")
            }
            _ => Ok(""),
        }
    }

    /// Describes the deployment over `deployed`. An error says why the members would be refused.
    pub(crate) fn replacing(&self, deployed: &Self) -> Result<String, String> {
        let (old, new) = (&deployed.current, &self.current);
        let previous = self.previous.as_deref();
        let runs = runs(new, previous, old)?;
        runs.in_revision(revisions(new), previous.map(revisions), old.revision())?;
        let rises = new.revision() > old.revision();
        let mut text = String::from(match runs {
            Runs::Previous => "`From` converts the state at the switch",
            Runs::Current if new.differs_besides_revision(old) => "translated until the switch",
            Runs::Current if rises => "keeps its behaviour until the switch",
            Runs::Current => "needs no switch",
        });
        if rises {
            text += &format!(", which begins revision {}", new.revision());
        }
        text += &new.store_notes(old);
        // The files do not say whether the deployed program has reached its newest revision.
        let running = previous.filter(|_| runs == Runs::Previous).unwrap_or(new);
        let oldest = revisions(running).oldest;
        if oldest > revisions(old).oldest {
            text += &format!(
                "; each member must have reached revision {oldest} first, or it refuses to start"
            );
        }
        for ((role, _), a, b) in old.differences(new) {
            let is_call = !matches!(role, Role::Keys | Role::State | Role::Reads);
            if is_call
                && !old.never_writes(a)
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
        Ok(text + self.check_events(deployed)?)
    }
}

fn revisions(saved: &GroupSchema) -> Revisions {
    saved.revision_clause().unwrap_or_default()
}
