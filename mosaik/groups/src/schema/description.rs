//! Connects the types of a group with their [`Description`].

use std::sync::Arc;

use mosaik_net::declare::{Arguments, Description, Draft, Place};

use super::{
    model::{GroupSchema, Part, Role},
    program::ProgramSchema,
};

impl ProgramSchema {
    pub fn draft(&self) -> Draft {
        let mut draft = Draft::default();
        for ((role, _), part) in &self.schema.parts {
            if let Some(place) = place(*role, part) {
                draft.types.push((place, part.full.schema.clone()));
            }
        }
        if let Some(event) = &self.events {
            draft.types.push((Place::Event, event.schema.clone()));
        }
        for (method, names, once) in &self.arguments {
            let arguments = Arguments {
                names: names.iter().copied().map(Into::into).collect(),
                once: once.map(Into::into),
            };
            draft.methods.insert((*method).into(), arguments);
        }
        draft
    }
}

impl GroupSchema {
    /// Returns an equal schema whose types convert JSON with the description.
    pub fn described(&self, description: &Description) -> Arc<Self> {
        let mut schema = self.clone();
        for ((role, _), part) in &mut schema.parts {
            if let Some(place) = place(*role, part) {
                let full = Arc::make_mut(&mut part.full);
                full.schema = description.apply(&place, &full.schema);
            }
        }
        Arc::new(schema)
    }
}

fn place(role: Role, part: &Part) -> Option<Place> {
    let method = |unnamed| part.method().unwrap_or(unnamed).to_owned();
    Some(match role {
        Role::State => Place::State,
        Role::Arguments => Place::Takes(method("command")),
        Role::Output => Place::Returns(method("command")),
        Role::Query => Place::Takes(method("query")),
        Role::Answer => Place::Returns(method("query")),
        Role::Keys | Role::Reads => return None,
    })
}
