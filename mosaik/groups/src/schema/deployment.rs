//! Predicts whether one program can replace another in a running group.

use std::sync::Arc;

use mosaik_base::{
    error_text::{ErrorText, error_text},
    schema::{FullSchema, Schema, Transcoder, ValueChange},
    wire,
};
use serde::{Deserialize, Serialize};

use super::{
    fit::{Runs, runs},
    model::{GroupSchema, Role, STATE},
    revision::Revisions,
    selector::Selector,
};

/// The types that a program has for one group. The clause of each revision has the whole declared range.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupTypes {
    current: Arc<GroupSchema>,
    previous: Option<Arc<GroupSchema>>,
    #[serde(skip)]
    store_layout: Option<Schema>,
}

impl GroupTypes {
    pub fn of(schemas: &Selector) -> Self {
        let program = schemas.current();
        let mut current = program.schema.with_revisions(program.revisions);
        if let Some(state) = Arc::make_mut(&mut current).parts.get_mut(&STATE) {
            let mut events = program.events.clone();
            if let Some(events) = &mut events {
                Arc::make_mut(events).record_values();
            }
            let events = wire::encode(&events);
            Arc::make_mut(&mut state.full)
                .attach(events.expect("postcard can encode every schema"));
        }
        let previous = schemas.previous().zip(schemas.previous_revisions());
        Self {
            current,
            previous: previous.map(|(schema, revisions)| schema.with_revisions(revisions)),
            store_layout: program.store_layout.clone(),
        }
    }

    /// Records the sample values that the state and the methods accept.
    pub fn record_values(&mut self) {
        // The layout has each key and value of a store once. If it is stated, the commands may still be traced.
        if let Some(layout) = self
            .store_layout
            .take()
            .filter(|layout| !layout.is_stated())
            && let Some(state) = self.state_mut()
        {
            state.record_values_of(&layout);
            return;
        }
        for schema in self.previous.iter_mut().chain([&mut self.current]) {
            for part in Arc::make_mut(schema).parts.values_mut() {
                Arc::make_mut(&mut part.full).record_values();
            }
        }
    }

    /// The places that hold JSON. The parts of a store repeat the types of its state.
    pub fn json_places(&self) -> Vec<String> {
        let mut places = Vec::new();
        for ((role, _), part) in &self.current.parts {
            if *role == Role::State || self.current.collections.is_empty() {
                places.extend(part.full.schema.json_places());
            }
        }
        // `replacing` reports a damaged type.
        if let Ok(Some(Some(events))) = self.events() {
            places.extend(events.schema.json_places());
        }
        places
    }

    /// Lists the leaves that accept other values than in `deployed`.
    pub fn value_changes(&self, deployed: &Self) -> Result<Vec<ValueChange>, ErrorText> {
        let previous = self.previous.as_deref();
        let runs = runs(&self.current, previous, &deployed.current)?;
        let running = previous
            .filter(|_| runs == Runs::Previous)
            .unwrap_or(&self.current);
        let mut changes = Vec::new();
        for (key, old) in &deployed.current.parts {
            if let Some(new) = running.parts.get(key) {
                changes.extend(old.full.value_changes(&new.full)?);
            }
        }
        if let (Some(Some(old)), Some(Some(new))) = (deployed.events()?, self.events()?) {
            changes.extend(old.value_changes(&new)?);
        }
        Ok(changes)
    }

    pub fn state(&self) -> Option<&FullSchema> {
        self.current.state().map(Arc::as_ref)
    }

    pub fn state_mut(&mut self) -> Option<&mut FullSchema> {
        let state = Arc::make_mut(&mut self.current).parts.get_mut(&STATE)?;
        Some(Arc::make_mut(&mut state.full))
    }

    /// The declared type of the events, if any. The outer `None` means that version 0.1.1 has saved
    /// these types, without their events.
    fn events(&self) -> Result<Option<Option<Arc<FullSchema>>>, ErrorText> {
        let attached = self.current.state().and_then(|state| state.attachment());
        let events = attached.map(wire::decode).transpose();
        events.map_err(|error| error_text!("the saved type of the events is damaged: {error}"))
    }

    /// Checks that event followers of each program can read the events of the other. Returns a note.
    fn check_events(&self, deployed: &Self) -> Result<&'static str, ErrorText> {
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

    /// The commands of `deployed` that this program could not apply if the log held them.
    pub fn removed_commands<'a>(&'a self, deployed: &'a Self) -> Vec<&'a str> {
        match runs(&self.current, self.previous.as_deref(), &deployed.current) {
            Ok(Runs::Current) => deployed
                .current
                .commands_missing_in(&self.current)
                .collect(),
            Ok(Runs::Previous) | Err(_) => Vec::new(),
        }
    }

    /// Describes the deployment over `deployed`. An error says why the members would be refused.
    pub fn replacing(&self, deployed: &Self) -> Result<String, ErrorText> {
        let old = &deployed.current;
        let new = &self.current;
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
            if !is_call || old.never_writes(a) {
                continue;
            }
            let both = Transcoder::new(&a.full, &b.full)
                .and_then(|forward| Transcoder::new(&b.full, &a.full).and(Ok(forward)));
            let is_convertible = both.is_ok();
            if let Err(why) = both.and_then(Transcoder::without_renames) {
                // A query may change at will, but a forgotten alias is rarely meant.
                if is_convertible && !role.is_replicated() {
                    return Err(error_text!("{}: {why}", a.what));
                }
                text += &format!(
                    "; calls between the versions can fail, because of {}: {why}",
                    a.what
                );
            }
        }
        Ok(text + self.check_events(deployed)?)
    }
}

fn revisions(saved: &GroupSchema) -> Revisions {
    saved.revision_clause().unwrap_or_default()
}
