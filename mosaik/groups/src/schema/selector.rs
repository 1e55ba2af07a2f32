//! Publishes the schema that the local replica has reached, with the conversions for it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt::{lock, watch},
    schema::Transcoder,
};

use super::{
    early::EarlyCounts,
    fit::{Runs, runs},
    model::{GroupSchema, Role, SchemaId},
    placed::{Placed, PlacedSchema},
    program::{Members, ProgramSchema},
    revision::Revisions,
    settings::{EarlySends, Settings},
    store::{LEASE, LEASED},
    switch::{SchemaState, Switch},
    translation::Translation,
};
use crate::proto::{
    founding::charter::CharterId,
    timers::TimerMethod,
    upgrade::Wait,
    versions::{Announced, Methods},
};

/// Holds the current [`Selection`]. The driver sets the base, and the replica sets the state.
#[derive(Debug)]
pub struct Selector {
    versions: Versions,
    selection: watch::Sender<Arc<Selection>>,
    upgrade: Mutex<UpgradeState>,
    counted: tokio::sync::Mutex<Counted>,
}

/// Describes the counts of early values in the local state so far.
#[derive(Debug, Default)]
pub(crate) struct Counted {
    /// The charter and the applied index at the last count.
    pub(crate) at: Option<(CharterId, u64)>,
    /// The fields and variants that a warning has named.
    pub(crate) warned: BTreeSet<String>,
}

/// The versions of a group's types that the local program has.
#[derive(Debug)]
struct Versions {
    current: Arc<ProgramSchema>,
    previous: Option<Arc<ProgramSchema>>,
    early_sends: Arc<Mutex<EarlySends>>,
    relation: OnceLock<Relation>,
}

/// Ties the schemas of placed groups to [their placer's record](super::placed).
#[derive(Clone, Debug)]
pub enum Relation {
    /// The group places groups with these types.
    Places(Arc<Selector>),
    PlacedBy {
        /// Belongs to this node's member of the placer.
        placer: Arc<Selector>,
        needs_import: bool,
    },
}

/// A group's schema, and how the local program works with it.
#[derive(Debug)]
pub struct Selection {
    pub base: Arc<GroupSchema>,
    pub state: SchemaState,
    /// The schema that the group writes.
    pub written: Arc<GroupSchema>,
    /// The type that applies commands, or the reason why the program cannot hold a replica.
    pub runs: Result<Runs, ErrorText>,
    /// The schema of that type.
    pub running: Arc<ProgramSchema>,
    pub members: Arc<Members>,
    pub timers: Arc<TimerMethods>,
    pub settings: Option<Arc<Settings>>,
    /// The write commands of the collections that `written` has retired.
    pub(crate) retired: Vec<u64>,
    /// Converts between `written` and the current types.
    pub(crate) translation: Arc<Translation>,
    /// The program's commands with their signatures in the base, which members compare.
    pub announced: Arc<Announced>,
    /// `None` unless the group is a placer.
    pub placed: Option<Placed>,
    digest_type: OnceLock<Arc<DigestType>>,
}

/// Describes the type behind a digest of the state. Two programs compare their digests only if this is equal.
#[derive(Debug)]
pub(crate) struct DigestType {
    /// Identifies the state's type and the ignored fields.
    pub(crate) schema: u64,
    /// The fields that the group's schema lacks. A restored replica has no values in these fields.
    pub(crate) ignored: Vec<String>,
}

impl Selection {
    pub(crate) fn digest_type(&self) -> &Arc<DigestType> {
        self.digest_type.get_or_init(|| {
            let ignored = self.unstored_fields();
            let schema = self.running.schema.state().map_or(0, |running| {
                // Strings and bytes always have a digest.
                mosaik_base::wire::digest(&(running.schema.encode(), &ignored), &[])
                    .unwrap_or_default()
            });
            Arc::new(DigestType { schema, ignored })
        })
    }

    /// Digests the method and the arguments of one named command, which is given in the running type.
    ///
    /// The digest is stored, so it must not depend on the member's build. It is therefore taken in the group's schema.
    pub(crate) fn command_digest(&self, command: &[u8]) -> u64 {
        let translation = self.needed_translation().ok().flatten();
        let roles = [Role::Arguments, Role::Output];
        // The command was converted from the group's schema, so the way back loses nothing.
        let written = translation.and_then(|back| back.send(roles, 1, command).ok());
        let command = written.as_ref().map_or(command, |written| &written.bytes);
        let Some((number, arguments)) = command.split_first_chunk() else {
            return 0;
        };
        let number = u64::from_le_bytes(*number);
        let schema = self.written.type_of(Role::Arguments, number);
        let schema = schema.or_else(|| self.running.schema.type_of(Role::Arguments, number));
        mosaik_base::wire::mix(
            number,
            schema.map_or(0, |schema| schema.content_digest(arguments)),
        )
    }

    /// The fields of the program's state that the group's schema lacks.
    fn unstored_fields(&self) -> Vec<String> {
        let Some(running) = self.running.schema.state() else {
            return Vec::new();
        };
        let mut fields = Vec::new();
        let written = self.written.state();
        if let Some(written) = written.filter(|written| written.schema != running.schema) {
            let known = written.members();
            fields = running.members();
            fields.retain(|path| !known.contains(path));
        }
        // A stated schema does not show that this state has more collections than the states of older members.
        fields.extend_from_slice(self.running.schema.gained_since(&self.written));
        fields
    }
}

/// The timer methods of the schema that the group writes, and those of the running type.
#[derive(Debug)]
pub struct TimerMethods {
    pub written: Vec<TimerMethod>,
    pub running: Vec<TimerMethod>,
}

/// The driver's view of the next switch.
#[derive(Clone, Debug, Default)]
pub struct UpgradeState {
    /// `None` if the group writes this program's types.
    pub wait: Option<Wait>,
    /// Whether the switch comes within moments, so that calls should wait for it.
    pub(crate) is_imminent: bool,
    /// Whether another program has taken part since this member or one of its peers started.
    pub(crate) is_rolling: bool,
    /// Whether the local log is known to hold values of the group's types.
    pub has_values: bool,
    /// Unless these counts are empty, only an order switches.
    pub early: EarlyCounts,
    /// Whether the groups of this placer cannot follow its switch, so that only an order switches.
    pub is_held_by_placed: bool,
    /// Whether a collection that the pending switch retires has items.
    pub has_retired_items: bool,
}

impl Selector {
    /// Starts with the program's own types as the base.
    pub(crate) fn new(current: Arc<ProgramSchema>, previous: Option<Arc<ProgramSchema>>) -> Self {
        let versions = Versions {
            current,
            previous,
            early_sends: Arc::default(),
            relation: OnceLock::new(),
        };
        let selection = versions.select(versions.current.schema.clone(), SchemaState::default());
        Self {
            versions,
            selection: watch::Sender::new(selection),
            upgrade: Mutex::default(),
            counted: tokio::sync::Mutex::default(),
        }
    }

    /// Returns a selector that begins with the same selection, and whose changes nobody sees.
    pub(crate) fn fork(&self) -> Self {
        let versions = Versions {
            current: self.versions.current.clone(),
            previous: self.versions.previous.clone(),
            early_sends: Arc::default(),
            relation: self.versions.relation.clone(),
        };
        Self {
            versions,
            selection: watch::Sender::new(self.get()),
            upgrade: Mutex::default(),
            counted: tokio::sync::Mutex::default(),
        }
    }

    /// Must precede the start of the member's driver.
    pub fn relate(&self, relation: Relation) {
        self.versions.relation.get_or_init(|| relation);
    }

    /// The placer whose record gives this group its first schema.
    ///
    /// Only a group with the program's own types converts an import. So a group that needs an import follows
    /// its placer only during a hold.
    pub fn placer(&self) -> Option<&Self> {
        let Relation::PlacedBy {
            placer,
            needs_import,
        } = self.versions.relation.get()?
        else {
            return None;
        };
        (!needs_import || placer.get().state.is_held).then_some(&**placer)
    }

    /// Whether the group's placer has ended the deployment of this program.
    pub(crate) fn has_placer_switched(&self) -> bool {
        let Some(Relation::PlacedBy { placer, .. }) = self.versions.relation.get() else {
            return false;
        };
        matches!(
            placer.get().placed,
            Some(Placed::Current { has_switched: true })
        )
    }

    /// The placer's view of its switch, while new groups begin in an older schema.
    pub(crate) fn placer_upgrade(&self) -> Option<UpgradeState> {
        let Relation::PlacedBy { placer, .. } = self.versions.relation.get()? else {
            return None;
        };
        matches!(placer.get().placed, Some(Placed::Older { .. })).then(|| placer.upgrade().clone())
    }

    /// Whether the group keeps its older types until an operator acts.
    pub fn needs_order(&self) -> bool {
        let now = self.get();
        let upgrade = self.upgrade();
        let has_failed = matches!(upgrade.wait, Some(Wait::Failed(_)));
        now.is_pending() && (now.state.is_held || has_failed || !upgrade.early.is_empty())
    }

    /// Compares a placer's record with this program's types for the placed groups.
    fn judge(&self, record: &PlacedSchema) -> Placed {
        let selection = self.preview(&record.schema, &SchemaState::default());
        match &selection.runs {
            Err(why) => Placed::Unfit(why.to_string()),
            Ok(_) if selection.is_pending() => Placed::Older {
                schema: record.schema.clone(),
                is_slight: selection.is_slight(),
            },
            Ok(_) if record.schema.id() != self.current().schema.id() => Placed::Stale,
            Ok(_) => Placed::Current {
                has_switched: !record.is_refresh,
            },
        }
    }

    pub fn current(&self) -> &Arc<ProgramSchema> {
        &self.versions.current
    }

    pub(crate) fn previous(&self) -> Option<&Arc<GroupSchema>> {
        self.versions
            .previous
            .as_ref()
            .map(|previous| &previous.schema)
    }

    pub(super) fn previous_revisions(&self) -> Option<Revisions> {
        Some(self.versions.previous.as_ref()?.revisions)
    }

    /// The ids of the current types and of the previous types. A placer's first id also covers the placed types.
    pub fn ids(&self) -> (SchemaId, Option<SchemaId>) {
        let mut current = self.current().schema.id();
        if let Some(placed) = self.versions.placed() {
            for (byte, mask) in current.iter_mut().zip(placed.current().schema.id()) {
                *byte ^= mask;
            }
        }
        (current, self.previous().map(|schema| schema.id()))
    }

    /// Whether the current or the previous type has a command.
    pub(crate) fn has_command(&self, number: u64) -> bool {
        self.declared()
            .any(|schema| schema.signatures.contains_key(&number))
    }

    /// Whether the current or the previous type has a timer method.
    pub(crate) fn has_timers(&self) -> bool {
        self.declared().any(|schema| !schema.timers().is_empty())
    }

    /// The schemas of the previous type and of the current type.
    fn declared(&self) -> impl Iterator<Item = &Arc<GroupSchema>> {
        self.previous().into_iter().chain([&self.current().schema])
    }

    pub fn get(&self) -> Arc<Selection> {
        self.selection.borrow().clone()
    }

    pub fn watch(&self) -> watch::Receiver<Arc<Selection>> {
        self.selection.subscribe()
    }

    /// Computes a selection without publishing it.
    pub fn preview(&self, base: &Arc<GroupSchema>, state: &SchemaState) -> Arc<Selection> {
        self.versions.select(base.clone(), state.clone())
    }

    pub fn set_base(&self, base: Arc<GroupSchema>) {
        self.selection
            .send_modify(|now| *now = self.versions.select(base, now.state.clone()));
    }

    pub fn set_state(&self, state: &SchemaState) {
        self.selection.send_if_modified(|now| {
            let is_new = now.state != *state;
            if is_new {
                *now = self.preview(&now.base, state);
            }
            is_new
        });
    }

    /// The switch to the current types, if the group writes older types.
    pub fn switch(&self) -> Option<Switch> {
        let now = self.get();
        let converts = now.runs == Ok(Runs::Previous);
        let is_refresh = now.needs_refresh();
        if !now.awaits_switch() && !is_refresh {
            return None;
        }
        let mut next = self.current().schema.clone();
        if let Some(placed) = self.versions.placed() {
            let schema = placed.current().schema.clone();
            PlacedSchema { schema, is_refresh }.attach_to(Arc::make_mut(&mut next));
        }
        let mut switch = Switch::new(now.state.tag, &now.written, &next, converts);
        switch.is_ordered = is_refresh;
        Some(switch)
    }

    /// The current types in one of their declared revisions.
    pub fn current_at(&self, revision: u32) -> Result<Arc<GroupSchema>, ErrorText> {
        let ProgramSchema {
            schema, revisions, ..
        } = &**self.current();
        match revisions.contains(revision) {
            true => Ok(schema.at_revision(revision)),
            false => Err(error_text!(
                "revision {revision} is outside its `{revisions}`"
            )),
        }
    }

    /// The switch to a later revision, for a group that writes the current types.
    pub fn switch_to(&self, revision: u32) -> Result<Switch, ErrorText> {
        let now = self.get();
        let written = now.written.revision();
        if revision <= written {
            return Err(error_text!(
                "it is at revision {written}, and a revision only rises"
            ));
        }
        let next = self.current_at(revision)?;
        Ok(Switch::new(now.state.tag, &now.written, &next, false))
    }

    pub(crate) fn early_sends(&self) -> EarlySends {
        lock(&self.versions.early_sends).clone()
    }

    pub fn upgrade(&self) -> MutexGuard<'_, UpgradeState> {
        lock(&self.upgrade)
    }

    /// The guard is held during a count, so that one copy of the state exists at a time.
    pub(crate) async fn counted(&self) -> tokio::sync::MutexGuard<'_, Counted> {
        self.counted.lock().await
    }
}

impl Default for Selector {
    fn default() -> Self {
        Self::new(Arc::default(), None)
    }
}

impl Versions {
    fn placed(&self) -> Option<&Selector> {
        match self.relation.get()? {
            Relation::Places(types) => Some(types),
            Relation::PlacedBy { .. } => None,
        }
    }

    fn select(&self, base: Arc<GroupSchema>, state: SchemaState) -> Arc<Selection> {
        let current = &self.current;
        let previous = self.previous.as_ref();
        let written = state.over(&base);
        let revision = written.revision();
        let previous_revisions = previous.map(|old| old.revisions);
        let mut runs = runs(&current.schema, previous.map(|old| &*old.schema), &written)
            .and_then(|runs| runs.in_revision(current.revisions, previous_revisions, revision));
        if runs != Ok(Runs::Previous) && state.has_retired(&current.schema, &written) {
            runs = Err(error_text!(
                "the group has switched to schema {}, and this program has older types",
                state.tag.number
            ));
        }
        let mut translation =
            Translation::new(current, &written.with_queries(&current.schema), state.tag);
        translation.has_other_clauses = written.clauses() != current.schema.clauses();
        let (running, members) = match (&runs, previous) {
            (Ok(Runs::Previous), Some(previous)) => (previous.clone(), previous.members.clone()),
            _ => (current.clone(), translation.members(&written)),
        };
        let programs = previous.into_iter().chain([current, &running]);
        let commands = programs.flat_map(|program| &program.schema.signatures);
        let commands =
            commands.map(|(number, own)| (*number, *base.signatures.get(number).unwrap_or(own)));
        // `Program::of` has checked the number of commands.
        let commands = Methods::new(&commands.collect()).unwrap_or_default();
        let announced = Arc::new(Announced {
            commands,
            queries: Methods::default(),
        });
        let placed = self.placed().map(|types| {
            PlacedSchema::of(&written).map_or(Placed::Stale, |record| types.judge(&record))
        });
        let retired = written.retired_slots().into_iter();
        let retired = retired.filter_map(|slot| Some(current.slots.get(slot)?.number));
        Arc::new(Selection {
            digest_type: OnceLock::new(),
            retired: retired.collect(),
            placed,
            timers: Arc::new(TimerMethods {
                written: written.timers(),
                running: running.schema.timers(),
            }),
            settings: Settings::new(
                &running.schema.settings(),
                &written.settings(),
                revision,
                &self.early_sends,
            ),
            base,
            state,
            written,
            runs,
            running,
            members,
            translation: Arc::new(translation),
            announced,
        })
    }
}

impl Selection {
    /// Whether the program has newer types, and waits for a switch.
    pub fn is_pending(&self) -> bool {
        self.runs.is_ok() && !self.translation.is_identity()
    }

    /// Like `is_pending`, but a placer also waits to switch the schema of its new groups.
    pub fn awaits_switch(&self) -> bool {
        self.is_pending() || matches!(self.placed, Some(Placed::Older { .. } | Placed::Unfit(_)))
    }

    /// Whether the program retires a collection that the store still has.
    pub(crate) fn awaits_retirement(&self) -> bool {
        self.is_pending() && self.written.retired_slots() != self.running.schema.retired_slots()
    }

    /// Whether the next switch only refreshes a placer's record.
    pub fn needs_refresh(&self) -> bool {
        !self.is_pending() && matches!(self.placed, Some(Placed::Stale))
    }

    /// Whether the switch comes at once after a restart of all members, as it does for
    /// appended variants. A new revision or a retirement always leaves the time for a rollback.
    pub(crate) fn is_slight(&self) -> bool {
        match self.placed {
            Some(
                Placed::Older {
                    is_slight: false, ..
                }
                | Placed::Unfit(_),
            ) => false,
            _ => {
                self.runs == Ok(Runs::Current)
                    && self.written.revision() == self.running.revisions.newest
                    && !self.awaits_retirement()
                    && self.translation.keeps_bytes()
            }
        }
    }

    /// Returns the translation if the running type needs it. An error says why no type can run.
    pub(crate) fn needed_translation(&self) -> Result<Option<&Translation>, ErrorText> {
        let translates = self.runs.clone()? == Runs::Current && self.is_pending();
        Ok(translates.then_some(&self.translation))
    }

    /// The conversion of the state for the group, if commands can store values that the conversion loses.
    ///
    /// A store computes no values, and refuses each write that has an early value.
    pub(crate) fn early_value_finder(&self) -> Option<&Arc<Transcoder>> {
        let computes = self.runs == Ok(Runs::Current) && !self.written.is_store();
        let writer = self.translation.state_writer().ok()??;
        let changes = writer.changes();
        let loses = !changes.lost_fields.is_empty() || !changes.lost_variants.is_empty();
        (computes && loses).then_some(writer)
    }

    /// Whether a command came with the newer types. Such a command must wait for the switch, which
    /// resets all new fields.
    pub(crate) fn is_early(&self, command: u64) -> bool {
        self.is_pending()
            && !self.written.signatures.contains_key(&command)
            && !self.is_for_leases(command)
    }

    /// A store of an earlier version gains these commands from the library, so its locks must not wait for a switch.
    fn is_for_leases(&self, command: u64) -> bool {
        let is_named = |name| self.running.schema.is_store_command(command, name);
        is_named(LEASE) || is_named(LEASED)
    }

    /// Adds the program's new commands to the base. A command that waits for a switch is added only if
    /// another program has used it, because a rollback may still change its types.
    pub(crate) fn extended_base(&self, is_used: impl Fn(u64) -> bool) -> Arc<GroupSchema> {
        self.base.with_commands(&self.running.schema, |number| {
            self.translation.is_identity()
                || self.is_for_leases(number)
                || (self.is_early(number) && is_used(number))
        })
    }

    /// The schema in which this member serves clients.
    pub fn served(&self) -> GroupSchema {
        let running = &self.running.schema;
        self.written
            .with_commands(running, |_| true)
            .with_queries(running)
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::schema::{FullSchema, Schema};
    use serde::{Deserialize, Serialize, de::DeserializeOwned};

    use super::*;
    use crate::schema::model::STATE;

    fn program<T: Serialize + DeserializeOwned>() -> ProgramSchema {
        let (schema, rules) = Schema::trace_written::<T>(false);
        let mut program = ProgramSchema::default();
        program.add(
            STATE,
            "it".into(),
            FullSchema::of::<T>(&schema.unwrap(), &rules),
        );
        program
    }

    #[test]
    fn members_of_new_type_wait_for_switch() {
        #[derive(Serialize, Deserialize)]
        struct Old {
            id: u8,
        }
        #[derive(Serialize, Deserialize)]
        struct New {
            id: u8,
            limits: Option<Limits>,
        }
        #[derive(Serialize, Deserialize)]
        struct Limits {
            max: u8,
        }

        let selector = Selector::new(Arc::new(program::<New>()), None);
        let has =
            || ["New.id", "New.limits", "Limits.max"].map(|path| selector.get().members[path]);
        assert_eq!(has(), [true; 3]);
        selector.set_base(program::<Old>().schema);
        assert_eq!(has(), [true, false, false]);
    }
}
