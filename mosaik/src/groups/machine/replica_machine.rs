//! A machine that reads and writes the group's schema, whichever types the program has.

use std::{borrow::Cow, fmt, sync::Arc};

use super::{
    AnyLocal, Ctx, MAX_COMMANDS, Program, StateType,
    application::{Released, Unknown},
    captured::Captured,
    emitter::Emitter,
    erased_state::{
        CheckError, CommandError, ErasedState, FireError, FrozenState, IndependentCalls, Machine,
        Numbers, QueryError, Replace, Restore, RestoreError, RestoreIn, SwitchError,
    },
    interface::declared_name,
    layer::{AnyState, Layer},
    outage::Outage,
    previous::PreviousState,
    recent_panics::RecentPanics,
    stored_state::{
        read_state, read_stored, split_timers, stored, switched_state, unstored_fields,
    },
    timers::{Fired, Firing, Scope, SharedTimers, TimerStatus, key_text, trailer},
};
use crate::{
    groups::{
        common::status::TimerPanic,
        proto::{
            cursor::Cursor,
            group_time::Source,
            journal::Journal,
            timers::{AnyKey, Timers},
        },
        schema::{GroupSchema, Role, Runs, SchemaState, SchemaTag, Selection, Selector, Switch},
    },
    rt::lock,
    schema::Losses,
    wire::{self, Window},
};

/// Maximum number of times that a panic makes a check of the whole state start again. Frequent panics
/// must not starve a slow check.
const CHECK_RETRIES: u32 = 3;

/// Creates the state of a replica. Returns read access, and a function that makes machines which
/// share the state.
pub(crate) fn host(
    of: &'static StateType,
    program: &Program,
) -> (
    AnyLocal,
    impl Fn() -> Box<dyn Machine> + Send + Sync + use<>,
) {
    let current = ErasedState::of(of, program.rules().clone());
    let mut local = current.local.clone();
    let schemas = program.schemas().clone();
    let emitters = program.emitters.clone();
    let seated_name = program.seated_name.clone();
    let recent_panics = program.recent_panics.clone();
    let previous = (of.program.previous)().map(|previous| {
        let old_rules = program.previous_rules().clone();
        let rules = program.rules().clone();
        let outage = local.outage.clone();
        let state = PreviousState::new(previous, old_rules, of, rules, schemas.clone(), outage);
        local.converted = Some(state.converted.clone());
        Arc::new(state)
    });
    let timers = schemas.has_timers().then(Arc::default);
    (local, move || {
        Translating::boxed(
            &schemas,
            emitters.clone(),
            current.clone(),
            previous.clone(),
            timers.clone(),
            seated_name.clone(),
            recent_panics.clone(),
        )
    })
}

struct Translating {
    /// The emitters of the current type and of the previous type.
    emitters: [Option<Arc<Emitter>>; 2],
    schemas: Arc<Selector>,
    current: ErasedState,
    previous: Option<(ErasedState, Arc<PreviousState>)>,
    /// `None` if neither type has timer methods.
    timers: Option<Arc<SharedTimers>>,
    seated_name: Option<Arc<str>>,
    recent_panics: Arc<RecentPanics>,
}

/// Commands in the program's types, and their method numbers if they were converted.
type Commands<'a> = (Cow<'a, [u8]>, Vec<u64>);

impl Translating {
    fn boxed(
        schemas: &Arc<Selector>,
        emitters: [Option<Arc<Emitter>>; 2],
        current: ErasedState,
        previous: Option<Arc<PreviousState>>,
        timers: Option<Arc<SharedTimers>>,
        seated_name: Option<Arc<str>>,
        recent_panics: Arc<RecentPanics>,
    ) -> Box<dyn Machine> {
        Box::new(Self {
            emitters,
            schemas: schemas.clone(),
            current,
            previous: previous.map(|state| (state.machine(), state)),
            timers,
            seated_name,
            recent_panics,
        })
    }

    fn machine(&self, selection: &Selection) -> &ErasedState {
        match &self.previous {
            Some((machine, _)) if selection.runs == Ok(Runs::Previous) => machine,
            _ => &self.current,
        }
    }

    fn running(&mut self) -> &mut ErasedState {
        match &mut self.previous {
            Some((machine, _)) if self.schemas.get().runs == Ok(Runs::Previous) => machine,
            _ => &mut self.current,
        }
    }

    fn all(&mut self) -> impl Iterator<Item = &mut ErasedState> {
        self.previous
            .iter_mut()
            .map(|(machine, _)| machine)
            .chain([&mut self.current])
    }

    fn change_journal(&self, change: fn(&mut Journal)) {
        if let Some(emitter) = self.emitter() {
            change(&mut lock(&emitter.journal));
        }
    }

    fn changed(&self) {
        if let Some((_, state)) = &self.previous {
            state.changed();
        }
    }

    /// Notes the panic of the command at `position` for the node's status.
    #[cold]
    fn record_panic(&self, selection: &Selection, count: u32, commands: &[u8], position: u32) {
        let mut numbers = Vec::new();
        let checked = self
            .machine(selection)
            .check(count, commands, &mut |number| numbers.push(number));
        let number = numbers.get(position as usize).filter(|_| checked.is_ok());
        let method = number.and_then(|number| declared_name(&selection.running, *number));
        self.recent_panics.record(method);
    }

    /// Completes the context of an item with the parts that depend on the schema.
    #[inline]
    fn context(&self, selection: &Selection, ctx: &Ctx) -> Ctx {
        let scope = |shared| Arc::new(Scope::new(shared, selection.timers.clone()));
        Ctx {
            members: Some(selection.members.clone()),
            emitter: self.emitters[usize::from(selection.runs == Ok(Runs::Previous))].clone(),
            timers: self.timers.clone().map(scope),
            settings: selection.settings.clone(),
            seated_name: self.seated_name.clone(),
            ..ctx.of_first_command()
        }
    }

    /// Captures the pending timers, if the group's schema has timer methods.
    fn pending_timers(&self, selection: &Selection) -> Option<Timers> {
        let timers = self.timers.as_ref()?;
        (!selection.timers.written.is_empty()).then(|| lock(&timers.pending).clone())
    }

    fn set_timers(&self, pending: Timers) {
        if let Some(timers) = &self.timers {
            *lock(&timers.pending) = pending;
        }
    }

    /// Returns the timers that are pending after a switch.
    fn timers_after(&self, switch: &Switch) -> Result<Timers, SwitchError> {
        let now = self.schemas.get();
        let pending = self.pending_timers(&now).unwrap_or_default();
        let after = pending.switched(&now.timers.written, &switch.schema.timers());
        after.map_err(SwitchError::Failed)
    }

    /// Captures the state with `capture`, and the timers. The result writes the group's schema.
    fn captured(&self, capture: impl FnOnce(&ErasedState) -> Captured) -> Captured {
        let _in_step = self.timers.as_ref().map(|it| lock(&it.applying));
        let selection = self.schemas.get();
        let timers = self.pending_timers(&selection);
        let own = capture(self.machine(&selection));
        stored(selection, own, timers)
    }

    /// Returns a closure that restores a state and its timers, in the schema of any selection.
    fn restorer(
        &mut self,
    ) -> impl FnOnce(&Selection, &mut Window<'_>) -> Result<Replace, RestoreError> + Send + use<>
    {
        let restore_of = self.state_restorer();
        let timers = self.timers.clone();
        move |selection, window| {
            let restore = restore_of(selection);
            let (replace, pending) = read_stored(selection, window, restore, RestoreError::Schema)?;
            Ok(Box::new(move || {
                replace();
                if let Some(timers) = timers {
                    *lock(&timers.pending) = pending.unwrap_or_default();
                }
            }))
        }
    }

    /// Returns a closure that picks the restore function of the type that runs in a selection.
    fn state_restorer(&mut self) -> impl FnOnce(&Selection) -> Restore + Send + use<> {
        let current = self.current.restore();
        let previous = self.previous.as_mut().map(|(machine, _)| machine.restore());
        move |selection| {
            let previous = previous.filter(|_| selection.runs == Ok(Runs::Previous));
            previous.unwrap_or(current)
        }
    }

    /// Returns the selection after a switch, and the state in the new schema if the state must be
    /// replaced. `reset` receives the early values that the new state lacks.
    fn prepare(
        &self,
        switch: &Switch,
        reset: &mut Losses,
    ) -> Result<(Arc<Selection>, Option<Vec<u8>>), SwitchError> {
        let now = self.schemas.get();
        let next = self.schemas.preview(&now.base, &now.state.after(switch));
        let runs = next
            .runs
            .clone()
            .and(now.runs.clone())
            .map_err(SwitchError::Unfit)?;
        self.check_retired(&switch.schema, None)
            .map_err(SwitchError::Failed)?;
        let is_target = next.translation.is_identity();
        if switch.converts {
            let previous = self
                .previous
                .as_ref()
                .filter(|_| runs == Runs::Previous && is_target);
            let (_, previous) = previous.ok_or_else(|| {
                SwitchError::Unfit("it lacks the conversion from the previous type".into())
            })?;
            let state = previous.convert().map_err(SwitchError::Failed)?;
            return Ok((next, Some(encoded(state)?)));
        }
        let changed = now
            .written
            .state()
            .zip(switch.schema.state())
            .filter(|(old, new)| old.schema != new.schema);
        let forward = changed
            .map(|(old, new)| now.written.transcoder(Role::State, old, new))
            .transpose()
            .map_err(SwitchError::Unfit)?;
        // A store computes no values, so it has no early values to reset.
        let is_uniform = forward
            .as_ref()
            .is_none_or(|forward| !forward.changes().rewrites)
            || (switch.schema.is_store() && switch.schema.state() == next.running.schema.state());
        if runs == Runs::Current && is_target && is_uniform {
            return Ok((next, None));
        }
        let own = encoded(self.machine(&now).snapshot())?;
        let (mut state, lost) =
            switched_state(&now, own, forward.as_ref()).map_err(SwitchError::Failed)?;
        *reset = lost;
        let gained = now
            .translation
            .gained_len()
            .saturating_sub(next.translation.gained_len());
        state.resize(state.len() + gained, 0);
        Ok((next, Some(state)))
    }

    /// Checks that the collections which `schema` retires are empty, in an encoded state or else in the running state.
    fn check_retired(&self, schema: &GroupSchema, encoded: Option<&[u8]>) -> Result<(), String> {
        if schema.retired_slots().is_empty() {
            return Ok(());
        }
        let filled = self.filled_slots(encoded);
        schema.check_retired(
            &filled.map_err(|error| error.to_string())?,
            encoded.is_some(),
        )
    }
}

fn read_commands<'a>(
    selection: &Selection,
    count: u32,
    bytes: &'a [u8],
) -> Result<Commands<'a>, CheckError> {
    let Some(translation) = selection.needed_translation().map_err(CheckError::Schema)? else {
        return Ok((bytes.into(), Vec::new()));
    };
    if count > MAX_COMMANDS {
        return Err(CheckError::TooMany { count });
    }
    let read = translation
        .read_commands(count, bytes)
        .map_err(|error| CheckError::Schema(error.why))?;
    Ok((read.bytes.into(), read.methods))
}

fn encoded(state: Captured) -> Result<Vec<u8>, SwitchError> {
    let bytes = state.into_bytes();
    bytes.map_err(|error| SwitchError::Failed(error.to_string()))
}

impl Machine for Translating {
    fn share(&self) -> Box<dyn Machine> {
        Self::boxed(
            &self.schemas,
            self.emitters.clone(),
            self.current.clone(),
            self.previous.as_ref().map(|(_, state)| state.clone()),
            self.timers.clone(),
            self.seated_name.clone(),
            self.recent_panics.clone(),
        )
    }

    fn outage(&self) -> &Arc<Outage> {
        self.current.outage()
    }

    fn apply(
        &mut self,
        ctx: &Ctx,
        count: u32,
        commands: &[u8],
        out: &mut Vec<u8>,
        numbers: Numbers<'_>,
        independent: Option<&mut IndependentCalls>,
    ) -> Result<(), CommandError> {
        let selection = self.schemas.get();
        let (commands, methods) = read_commands(&selection, count, commands)?;
        let ctx = self.context(&selection, ctx);
        let _in_step = ctx.timers.as_ref().map(|it| lock(&it.shared.applying));
        let machine = self.running();
        machine.convert_outputs(
            methods
                .into_iter()
                .map(|method| selection.translation.output(method))
                .collect(),
        );
        // A call that panics among independent calls is sent again alone, and is counted then.
        let counts_panic = independent.is_none();
        let applied = machine.apply(&ctx, count, &commands, out, numbers, independent);
        if counts_panic && let Err(CommandError::Panicked { command, .. }) = &applied {
            self.record_panic(&selection, count, &commands, *command);
        }
        applied
    }

    fn run_timer(&mut self, ctx: &Ctx, method: &str, key: &AnyKey) -> Result<(), String> {
        self.running().run_timer(ctx, method, key)
    }

    fn fire(&mut self, ctx: &Ctx, firing: Firing) -> Result<Fired, FireError> {
        let selection = self.schemas.get();
        selection.runs.clone().map_err(CheckError::Schema)?;
        let mut ctx = self.context(&selection, ctx);
        let lacking = || CheckError::Schema("this program has no timers".into());
        let scope = ctx.timers.clone().ok_or_else(lacking)?;
        let _in_step = lock(&scope.shared.applying);
        scope.fire(ctx.now, firing, |command, timer, key| {
            ctx.begin_command(command);
            let ran = self.run_timer(&ctx, timer, key);
            if let Some(why) = ctx.lost_event.take() {
                tracing::error!(timer, why, "an event of a timer is lost");
            }
            ran.map_err(|message| {
                let key = scope.declared(timer).and_then(|it| key_text(&it.key, key));
                let mut message = format!("the timer `{timer}` panicked: {message}");
                message.extend(key.map(|key| format!(" (key {key})")));
                let method = timer.into();
                let panic = TimerPanic { method, message };
                FireError::Panicked { command, panic }
            })
        })
    }

    fn timers(&self) -> Option<TimerStatus> {
        let timers = self.timers.as_ref()?;
        let selection = self.schemas.get();
        let pending = lock(&timers.pending);
        Some(TimerStatus {
            pending: pending.len(),
            next: pending.next(&selection.timers.written),
            last_firing: *lock(&timers.last_firing),
        })
    }

    fn copy_timers(&self) -> Option<Timers> {
        self.outage().between_undos(CHECK_RETRIES, || {
            let _in_step = self.timers.as_ref().map(|it| lock(&it.applying));
            let selection = self.schemas.get();
            let pending = self.pending_timers(&selection);
            self.machine(&selection)
                .copy_timers()
                .map(|none| pending.unwrap_or(none))
        })
    }

    fn check(&self, count: u32, commands: &[u8], numbers: Numbers<'_>) -> Result<(), CheckError> {
        let selection = self.schemas.get();
        let (commands, _) = read_commands(&selection, count, commands)?;
        let machine = self.machine(&selection);
        if selection.retired.is_empty() {
            return machine.check(count, &commands, numbers);
        }
        // The members have no handle of a retired collection, but `mosaik call` can send its writes.
        let mut refusal = Ok(());
        machine.check(count, &commands, &mut |number| {
            if selection.retired.contains(&number) {
                refusal = Err(Unknown::method(number).into());
            }
            numbers(number);
        })?;
        refusal
    }

    fn query(&self, query: &[u8]) -> Result<Vec<u8>, QueryError> {
        self.machine(&self.schemas.get()).query(query)
    }

    fn time_source(&self) -> Source {
        self.current.time_source()
    }

    fn is_rebuilt(&self) -> bool {
        self.current.is_rebuilt()
    }

    fn snapshot(&self) -> Captured {
        self.captured(ErasedState::snapshot)
    }

    fn export(&self, uptime: u64) -> Captured {
        let export = |machine: &ErasedState| machine.export(uptime);
        self.outage()
            .between_undos(u32::MAX, || self.captured(export))
    }

    fn convert_export(&self, from: &Selection, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let (state, timers) = split_timers(from, bytes).map_err(|error| error.to_string())?;
        let mut state = match &self.previous {
            Some((_, previous)) if from.runs == Ok(Runs::Previous) => {
                encoded(previous.convert_encoded(state)?).map_err(|error| error.to_string())?
            }
            _ => read_state(from, state)?.into_owned(),
        };
        self.check_retired(&self.schemas.current().schema, Some(&state))?;
        let methods = self.schemas.current().schema.timers();
        let timers = timers
            .unwrap_or_default()
            .switched(&from.timers.written, &methods)?;
        if !methods.is_empty() {
            trailer::write(&timers, &mut state).map_err(|error| error.to_string())?;
        }
        Ok(state)
    }

    fn rebase(&self, bytes: &[u8], now: (u64, u64)) -> Result<Option<Captured>, RestoreError> {
        self.outage().between_undos(CHECK_RETRIES, || {
            let selection = self.schemas.get();
            let (bytes, timers) = split_timers(&selection, bytes)?;
            let bytes = read_state(&selection, bytes).map_err(RestoreError::Schema)?;
            let rebased = self.machine(&selection).rebase(&bytes, now)?;
            Ok(rebased.map(|own| stored(selection, own, timers)))
        })
    }

    fn freeze(&self) -> FrozenState {
        let selection = self.schemas.get();
        let mut frozen = self.machine(&selection).freeze();
        frozen.timers = self.pending_timers(&selection);
        let Some(running) = selection.running.schema.state() else {
            return frozen;
        };
        frozen.ignored = unstored_fields(&selection);
        // Strings and bytes always have a digest.
        let schema = wire::digest(&(running.schema.encode(), &frozen.ignored), &[]);
        frozen.schema = schema.unwrap_or_default();
        frozen
    }

    fn restore(&mut self) -> Restore {
        let restore = self.restorer();
        let selection = self.schemas.get();
        Box::new(move |window| restore(&selection, window))
    }

    fn restore_in(&mut self) -> RestoreIn {
        let restore = self.restorer();
        let schemas = self.schemas.clone();
        Box::new(move |state, window| {
            let replace = restore(&schemas.preview(&schemas.get().base, state), window)?;
            let state = state.clone();
            Ok(Box::new(move || {
                replace();
                schemas.set_state(&state);
            }))
        })
    }

    fn check_state(&self, bytes: &[u8]) -> Result<(), RestoreError> {
        let selection = self.schemas.get();
        let (bytes, _) = split_timers(&selection, bytes)?;
        self.machine(&selection)
            .check_state(&read_state(&selection, bytes).map_err(RestoreError::Schema)?)
    }

    fn imported(&mut self, charter_id: [u8; 16], index: u64) {
        self.running().imported(charter_id, index);
        self.change_journal(Journal::lose);
        let selection = self.schemas.get();
        if let (Some((layer, state)), Some(settings)) =
            (self.machine(&selection).layer(), &selection.settings)
        {
            state.change(&mut |state| layer.imported(state, settings, charter_id));
        }
    }

    fn layer(&self) -> Option<(&'static dyn Layer, &dyn AnyState)> {
        self.current
            .layer()
            .or_else(|| self.previous.as_ref()?.0.layer())
    }

    fn lacks_room(&self, count: u32, commands: &[u8], now: &dyn Fn() -> u64) -> bool {
        let selection = self.schemas.get();
        let mut lacks = false;
        if let (Some((layer, state)), Some(settings)) =
            (self.machine(&selection).layer(), &selection.settings)
        {
            let commands = || Some(read_commands(&selection, count, commands).ok()?.0);
            state.look(&mut |state| {
                lacks = layer.lacks_room(state, settings, count, &commands, now())
            });
        }
        lacks
    }

    fn take_stray_completion(&mut self) -> bool {
        self.all().any(|machine| machine.take_stray_completion())
    }

    fn emitter(&self) -> Option<&Emitter> {
        self.emitters.iter().find_map(Option::as_deref)
    }

    fn reset(&mut self) -> Result<(), RestoreError> {
        self.set_aside()?;
        self.all().try_for_each(|machine| machine.reset())?;
        self.set_timers(Timers::default());
        self.change_journal(Journal::abort);
        self.set_schema(&SchemaState::default());
        Ok(())
    }

    fn set_aside(&mut self) -> Result<(), RestoreError> {
        self.running().set_aside()?;
        self.hide();
        Ok(())
    }

    fn mark_readable(&mut self) {
        // The first call ends the outage, and the released readers need the running type.
        self.running().mark_readable();
        self.all().for_each(|machine| machine.mark_readable());
    }

    fn hide(&mut self) {
        self.change_journal(Journal::abort);
        self.all().for_each(|machine| machine.hide());
        self.changed();
    }

    fn mark(&self) -> Option<u64> {
        self.current.mark()
    }

    fn filled_slots(&self, encoded: Option<&[u8]>) -> Result<Vec<usize>, RestoreError> {
        self.current.filled_slots(encoded)
    }

    fn released(&mut self) -> Option<Released> {
        self.running().released()
    }

    fn publish(&mut self, applied: Cursor) {
        self.current.publish(applied);
        self.changed();
    }

    fn keep(&mut self) -> bool {
        if let Some(timers) = &self.timers {
            *lock(&timers.kept) = lock(&timers.pending).clone();
        }
        self.running().keep()
    }

    fn roll_back(&mut self) -> bool {
        if let Some(timers) = &self.timers {
            let kept = lock(&timers.kept).clone();
            self.set_timers(kept);
        }
        self.running().roll_back()
    }

    fn forget(&mut self) {
        if let Some(timers) = &self.timers {
            *lock(&timers.kept) = Timers::default();
        }
        self.all().for_each(|machine| machine.forget());
    }

    fn drop_torn_state(&mut self) -> Result<(), RestoreError> {
        self.running().drop_torn_state()
    }

    fn drop_kept_state(&self) {
        self.machine(&self.schemas.get()).drop_kept_state();
    }

    fn schema(&self) -> SchemaTag {
        self.schemas.get().state.tag
    }

    fn set_schema(&mut self, schema: &SchemaState) {
        let ran = self.schemas.get().runs.clone();
        self.schemas.set_state(schema);
        self.changed();
        if let Some((machine, _)) = &mut self.previous
            && ran == Ok(Runs::Previous)
            && self.schemas.get().runs != ran
            && let Err(error) = machine.reset()
        {
            tracing::warn!(%error, "the previous state stays in memory");
        }
    }

    fn early_values(&self) -> Result<Losses, String> {
        self.outage().between_undos(CHECK_RETRIES, || {
            let selection = self.schemas.get();
            let Some(writer) = selection.early_value_finder() else {
                return Ok(Losses::new());
            };
            writer.losses(&self.current.snapshot().unchecked())
        })
    }

    fn check_switch(&self, switch: &Switch) -> Result<(), SwitchError> {
        self.outage().between_undos(CHECK_RETRIES, || {
            self.timers_after(switch)?;
            let (_, Some(state)) = self.prepare(switch, &mut Losses::new())? else {
                return Ok(());
            };
            self.current
                .check_state(&state)
                .map_err(|error| SwitchError::Failed(error.to_string()))
        })
    }

    fn switch(&mut self, switch: &Switch) -> Result<(), SwitchError> {
        let mut reset = Losses::new();
        let (next, state) = self.prepare(switch, &mut reset)?;
        let timers = self.timers_after(switch)?;
        if let Some(state) = state {
            let restore = self.state_restorer()(&next);
            let state = read_state(&next, &state).map_err(RestoreError::Schema);
            let restored = state.and_then(|state| restore(&mut Window::of(&state)));
            let replace = restored.map_err(|error| SwitchError::Failed(error.to_string()))?;
            replace();
        }
        self.set_timers(timers);
        for (path, count) in reset {
            tracing::warn!(count, "the switch has reset the early values of `{path}`");
        }
        Ok(())
    }
}

impl fmt::Debug for Translating {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Translating").finish_non_exhaustive()
    }
}
