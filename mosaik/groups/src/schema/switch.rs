//! The replicated record of a group's schema, and the log item that replaces the schema.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    model::{GroupSchema, SchemaId, digest},
    placed::PlacedSchema,
};
use crate::proto::level::Level;

/// Maximum number of replaced types that a group remembers.
const MAX_RETIRED: usize = 1024;

/// Names the schema that a batch is written in. The default names the base.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaTag {
    /// The number of switches so far.
    pub number: u32,
    /// The start of the schema's id. Two charters can give one number to different schemas.
    check: [u8; 4],
}

/// The replicated record of a group's schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaState {
    pub tag: SchemaTag,
    /// The schema of the last switch.
    schema: Option<Arc<GroupSchema>>,
    /// The types that switches have replaced, oldest first. They identify an older program.
    retired: Vec<SchemaId>,
    /// Whether an operator holds the next switch back.
    pub is_held: bool,
    /// The index of the last attempt to switch. The log up to that index is dropped, because a later
    /// program might replay it differently.
    pub switched_at: Option<u64>,
    /// The group's format level. The stored layout of this record has no such field, so a snapshot states the level in its first byte.
    #[serde(skip)]
    pub(crate) level: Level,
}

/// Replaces a group's schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    /// If the group has another schema by now, the item has no effect.
    pub from: SchemaTag,
    pub schema: Arc<GroupSchema>,
    retired: Vec<SchemaId>,
    /// Whether the program converts the state with `From`.
    pub(crate) converts: bool,
    /// Whether the switch overrides a hold.
    pub(crate) is_ordered: bool,
}

impl Switch {
    pub(super) fn new(
        from: SchemaTag,
        old: &GroupSchema,
        new: &Arc<GroupSchema>,
        converts: bool,
    ) -> Self {
        let retired = old
            .replicated_differences(new)
            .map(|(key, part, _)| digest([(&key, part)]));
        // `From` may have changed values although no type differs, so the older program must not return.
        // The older program of a store would write to a retired collection.
        let is_final = converts || old.is_store();
        let clauses = (is_final && old.clauses() != new.clauses()).then(|| old.clauses_id());
        Self {
            from,
            schema: new.clone(),
            retired: retired.chain(clauses).collect(),
            converts,
            is_ordered: false,
        }
    }
}

impl SchemaState {
    /// The schema that the group writes. A command that was added after the switch is in the base.
    pub fn over(&self, base: &Arc<GroupSchema>) -> Arc<GroupSchema> {
        self.schema
            .as_ref()
            .unwrap_or(base)
            .with_commands(base, |_| true)
    }

    /// Whether the program of the last switch has this command.
    pub(crate) fn has_command(&self, number: u64) -> bool {
        self.schema
            .as_ref()
            .is_some_and(|schema| schema.signatures.contains_key(&number))
    }

    /// Whether `switch` takes effect in this state.
    pub fn allows(&self, switch: &Switch) -> bool {
        switch.from == self.tag && (switch.is_ordered || !self.is_held)
    }

    /// The state after `switch`.
    pub fn after(&self, switch: &Switch) -> Self {
        let [a, b, c, d, ..] = switch.schema.id();
        let mut retired = [&self.retired[..], &switch.retired].concat();
        retired.drain(..retired.len().saturating_sub(MAX_RETIRED));
        let is_refresh = PlacedSchema::of(&switch.schema).is_some_and(|record| record.is_refresh);
        Self {
            tag: SchemaTag {
                number: self.tag.number.saturating_add(1),
                check: [a, b, c, d],
            },
            schema: Some(switch.schema.clone()),
            retired,
            // A switch ends the hold, unless it only refreshes a placer's record.
            is_held: self.is_held && is_refresh,
            switched_at: self.switched_at,
            level: self.level,
        }
    }

    /// Whether a program has a type that a switch has replaced. `written` is the current schema.
    pub(crate) fn has_retired(&self, program: &GroupSchema, written: &GroupSchema) -> bool {
        program
            .replicated_differences(written)
            .any(|(key, part, _)| self.retired.contains(&digest([(&key, part)])))
            || (program.clauses() != written.clauses()
                && self.retired.contains(&program.clauses_id()))
    }
}
