//! Finds the methods in the schema of a group whose types this program lacks.

use std::sync::Arc;

use mosaik_base::schema::{FullSchema, Schema};

use super::{
    model::{GroupSchema, Role},
    program::{ProgramSchema, Skip},
    revision::Revisions,
};

/// A command or a query. A hand-written state machine has the methods `command` and `query`.
#[derive(Clone, Copy, Debug)]
pub struct Method<'a> {
    pub name: &'a str,
    /// `None` if the group's methods have no numbers. The method then takes one value, and no tuple.
    pub number: Option<u64>,
    pub is_command: bool,
    pub takes: &'a Schema,
    pub returns: &'a Schema,
}

impl GroupSchema {
    /// Leaves out the methods that a layer has added, whose names have a dot, and the writes to retired collections.
    pub fn methods(&self) -> impl Iterator<Item = Method<'_>> {
        self.methods_named(None)
    }

    /// Like `methods`. With a name, returns only that method, and does less work.
    pub fn methods_named(&self, wanted: Option<&str>) -> impl Iterator<Item = Method<'_>> {
        let has_layer = !self.settings().is_empty();
        let all = self.parts.iter().filter_map(|(&(role, number), part)| {
            let (result, unnamed) = match role {
                Role::Arguments => (Role::Output, "command"),
                Role::Query => (Role::Answer, "query"),
                _ => return None,
            };
            Some(Method {
                name: part.method().unwrap_or(unnamed),
                number: self.is_named.then_some(number),
                is_command: role == Role::Arguments,
                takes: &part.full.schema,
                returns: &self.parts.get(&(result, number))?.full.schema,
            })
        });
        all.filter(move |method| wanted.is_none_or(|name| name == method.name))
            .filter(move |method| !(has_layer && method.name.contains('.')))
            .filter(|method| !self.is_retired(method.name))
    }

    /// The type of a method's arguments, result or reads. Unlike `methods`, this covers the commands of layers.
    pub(crate) fn type_of(&self, role: Role, method: u64) -> Option<&Schema> {
        Some(&self.parts.get(&(role, method))?.full.schema)
    }

    /// The type of a command's result, with all that a conversion needs.
    pub fn output_of(&self, command: u64) -> Option<&Arc<FullSchema>> {
        Some(&self.parts.get(&(Role::Output, command))?.full)
    }

    /// The name of a command, or its number in hex if this schema lacks the command.
    pub(crate) fn command_name(&self, method: u64) -> String {
        match self.parts.get(&(Role::Arguments, method)) {
            Some(part) => part.method().unwrap_or("command").into(),
            None => format!("{method:016x}"),
        }
    }

    /// The kinds and keys of a store's collections.
    pub fn keys(&self) -> Option<&Schema> {
        Some(&self.parts.get(&(Role::Keys, 0))?.full.schema)
    }
}

impl ProgramSchema {
    /// The schema of a program that has fetched its types, and sends one call at a time.
    pub(crate) fn fetched(schema: Arc<GroupSchema>) -> Self {
        let to_the_end: Skip = |_| Ok(&[]);
        Self {
            skips: schema.parts.keys().map(|key| (*key, to_the_end)).collect(),
            revisions: Revisions::only(schema.revision()),
            schema,
            ..Self::default()
        }
    }
}
