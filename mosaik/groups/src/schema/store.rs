//! The rules for two versions of a store. A collection keeps its slot and its stored name for ever.
//!
//! A newer program may have more collections at the end. They stay empty until the switch, so the
//! group's state is the start of the program's state.
//!
//! A clause retires a collection, which is empty from that switch on. An empty collection has the same
//! bytes whatever its types are, so later programs need only its kind.

use std::sync::Arc;

use mosaik_base::{
    error_text::{ErrorText, error_text},
    schema::{FullSchema, Schema, Transcoder},
};

use super::model::{GroupSchema, Part, RETIRED, Role};

/// The name of the command that writes to several collections if its reads are still valid.
pub const TRANSACTION: &str = "transaction";
/// The name of the command that grants, renews and revokes leases.
pub const LEASE: &str = "lease";
/// The name of the command that ties a write to a lease. Its declared arguments follow the whole command of that write.
pub const LEASED: &str = "leased";

/// The stored name of the collection with this write command. It is empty for a collection that stands alone.
fn stored_name(command: &str) -> String {
    let name = command.strip_suffix(".write").unwrap_or_default();
    name.escape_debug().to_string()
}

/// Names a collection in a message.
pub(super) fn label(command: &str) -> String {
    match stored_name(command) {
        name if name.is_empty() => "the unnamed collection".into(),
        name => format!("the collection `{name}`"),
    }
}

impl GroupSchema {
    /// Whether this is a store, and the command with this number has the given name.
    pub(super) fn is_store_command(&self, number: u64, name: &str) -> bool {
        let arguments = self.parts.get(&(Role::Arguments, number));
        arguments.and_then(Part::method) == Some(name) && self.is_store()
    }

    pub fn retire(&mut self, command: &str) {
        self.collections.push(format!("{RETIRED}{command}"));
    }

    pub(crate) fn is_retired(&self, command: &str) -> bool {
        let mut clauses = self.clauses().iter();
        clauses.any(|clause| clause.strip_prefix(RETIRED) == Some(command))
    }

    /// The slots of the retired collections.
    pub(crate) fn retired_slots(&self) -> Vec<usize> {
        let commands = self.store_commands();
        (0..commands.len())
            .filter(|slot| self.is_retired(&commands[*slot]))
            .collect()
    }

    /// The write commands of the collections that follow those of `older`.
    pub(crate) fn gained_since(&self, older: &Self) -> &[String] {
        let gained = self.store_commands().strip_prefix(older.store_commands());
        gained.unwrap_or_default()
    }

    /// The schema with only the first `count` collections. It keeps all parts, so no value is converted.
    pub(crate) fn with_first_slots(&self, count: usize, keeps_retired: bool) -> Self {
        let mut earlier = self.clone();
        earlier.collections.truncate(count);
        for command in &self.collections[..count] {
            if keeps_retired && self.is_retired(command) {
                earlier.retire(command);
            }
        }
        earlier
    }

    /// Checks that no retired collection is among the slots that hold items, in a saved or a running state.
    pub(crate) fn check_retired(&self, filled: &[usize], is_saved: bool) -> Result<(), ErrorText> {
        let remedy = match is_saved {
            true => "restore it with the release that wrote it, on empty data directories",
            false => {
                "run a release that lacks `#[collection(retired)]`, and empty the collection or keep it"
            }
        };
        let mut retired = self.retired_slots().into_iter();
        match retired.find(|slot| filled.contains(slot)) {
            Some(slot) => Err(error_text!(
                "{} is not empty, so it cannot be retired; {remedy}",
                label(&self.collections[slot])
            )),
            None => Ok(()),
        }
    }

    /// Whether this program could take the bytes of `written` without giving one collection the items of
    /// another, or skipping the check of a retirement.
    pub(crate) fn may_reinterpret(&self, written: &Self) -> bool {
        (!written.is_store() || self.store_commands() == written.store_commands())
            && self.retired_slots() == written.retired_slots()
    }

    /// Checks that this program has each collection of `written` in its slot.
    pub(crate) fn check_slots(&self, written: &Self) -> Result<(), ErrorText> {
        let stored = written.store_commands();
        if let Some(lost) = stored
            .iter()
            .find(|command| self.slot_of(command).is_none())
        {
            return Err(error_text!(
                "this program lacks {}; give a renamed field `#[collection(name = \"{}\")]`, and keep an \
                 unwanted field in its place with `#[collection(retired)]`",
                label(lost),
                stored_name(lost)
            ));
        }
        for (own, stored) in self.store_commands().iter().zip(stored) {
            if own != stored {
                return Err(error_text!(
                    "{} is in the place of {}; keep the order of the fields, and add new fields at the end",
                    label(own),
                    label(stored)
                ));
            }
            if written.is_retired(own) && !self.is_retired(own) {
                return Err(error_text!(
                    "{} is retired for ever; keep `#[collection(retired)]`, and add a new field at the end",
                    label(own)
                ));
            }
        }
        Ok(())
    }

    fn is_traced(&self) -> bool {
        self.state().is_some_and(|state| !state.schema.is_stated())
    }

    fn slot_of(&self, command: &str) -> Option<usize> {
        self.store_commands()
            .iter()
            .position(|known| known == command)
    }

    /// Whether a store that writes this schema has no value of the part's type.
    ///
    /// A transaction consists of the reads and writes of single collections, which have parts of their own.
    pub(super) fn never_writes(&self, part: &Part) -> bool {
        // With a stated schema, only the commands show the kind of a retired collection.
        let is_unused =
            |method: &str| method == TRANSACTION || (self.is_traced() && self.is_retired(method));
        self.is_store() && part.method().is_some_and(is_unused)
    }

    /// Plans a conversion from or to this schema. For the state of a store, it covers only this schema's collections.
    pub(crate) fn transcoder(
        &self,
        role: Role,
        from: &Arc<FullSchema>,
        to: &Arc<FullSchema>,
    ) -> Result<Transcoder, ErrorText> {
        if role != Role::State || !self.is_store() {
            return Transcoder::new(from, to);
        }
        // The stamps precede the collections.
        let mut is_copied = vec![false];
        is_copied.extend(
            self.store_commands()
                .iter()
                .map(|command| self.is_retired(command)),
        );
        Transcoder::of_list(from, to, &is_copied)
    }

    /// Compares the kinds and keys of this schema, `old`, with those of a program.
    pub(super) fn key_difference(&self, old: &Schema, new: &Schema) -> Option<String> {
        if !self.is_store() {
            return new.difference_for_reading(old);
        }
        let mut slots = self.store_commands().iter().enumerate();
        slots.find_map(|(slot, command)| {
            let [old, new] = [old, new].map(|list| {
                // A stated schema has no parts.
                let keys = list.list_item(slot).unwrap_or_else(|| list.clone());
                let kind = keys.part(&[0]).filter(|_| self.is_retired(command));
                kind.unwrap_or(keys)
            });
            let why = new.difference_for_reading(&old)?;
            Some(format!("{why}, in {}", label(command)))
        })
    }

    /// The remedy for a program whose collections have types that do not fit `written`.
    pub(super) fn store_advice(&self, written: &Self) -> &'static str {
        if self.is_store() && !(self.is_traced() && written.is_traced()) {
            "; a store with untraced types changes only if both releases state the same `schema`"
        } else if self.retired_slots() != written.retired_slots() {
            "; a collection keeps its types until the switch that retires it"
        } else if self.is_store() {
            "; give a renamed field or variant its old name with `#[serde(alias = \"old\")]`; for other changes, \
             append a collection, move the items, and retire the old collection"
        } else {
            ""
        }
    }

    /// Describes the effects on the collections of a deployment over `deployed`.
    pub(super) fn store_notes(&self, deployed: &Self) -> String {
        let mut notes = String::new();
        for command in self.gained_since(deployed) {
            notes += &format!("; {} refuses writes until then", label(command));
        }
        for command in deployed.store_commands() {
            let name = label(command);
            let mut changes = self.replicated_differences(deployed);
            if self.is_retired(command) && !deployed.is_retired(command) {
                notes += &format!("; a new node stops unless {name} is empty");
                if !self.gained_since(deployed).is_empty() {
                    notes += ", so move its items in an earlier release";
                }
            } else if self.is_retired(command)
                && changes.any(|(_, part, _)| part.method() == Some(command.as_str()))
            {
                notes += &format!(
                    "; each member must have passed the switch that retires {name}, or it refuses to start"
                );
            }
        }
        notes
    }
}
