//! The state machine of a replica, which reads and writes the group's schema whichever types the program has.
//!
//! During a deployment, a program may have newer types than its group. The machine then converts each
//! command to the program's types, and converts outputs and snapshots back, so that all replicas
//! store the same schema. If the group still has the program's `previous` type, that type runs instead.

use std::{
    borrow::Cow,
    fmt, mem,
    sync::{Arc, Mutex},
};

use mosaik_base::{
    compact::{Opaque, VecSet},
    error_text::ErrorText,
    rt::lock,
    schema::Losses,
    wire::Window,
};

use super::{
    AnyLocal, Ctx, Item, MAX_COMMANDS, Program, StateType,
    application::{Released, Unknown},
    captured::Captured,
    ctx::Requests,
    emitter::Emitter,
    erased_state::{BatchNotes, BatchOutput, ErasedState, IndependentCalls, Numbers, Replace},
    error::{CheckError, CommandError, FireError, QueryError, RestoreError, SwitchError},
    interface::{SizeLimit, declared_name},
    layer::{AnyState, Layer},
    live_state::LiveState,
    outage::Outage,
    recent_panics::RecentPanics,
    sent::SentMessages,
    stored_state::{FrozenState, StoredState, read_state, switched_state},
    timers::{Fired, Firing, Scope, TimerStatus, key_text},
};
use crate::{
    common::status::TimerPanic,
    proto::{
        cursor::Cursor,
        group_time::Source,
        journal::Journal,
        level::Level,
        seal::{Build, Typed},
        timers::Timers,
    },
    schema::{GroupSchema, Role, Runs, SchemaState, SchemaTag, Selection, Selector, Switch},
};

/// Maximum number of times that a panic makes a check of the whole state start again. Frequent panics
/// must not starve a slow check.
const CHECK_RETRIES: u32 = 3;

/// A state is *small* if its digest takes at most this many words, which is about 150 rows of 100 bytes. Each seal
/// then has that digest. Counting words keeps a busy machine from behaving differently than an idle one.
const SMALL_WORDS: usize = 2048;
/// The most timers of a small state.
const SMALL_TIMERS: usize = 256;

/// Decodes a state that was written in the given schema, and changes nothing.
pub(crate) type RestoreIn =
    Box<dyn FnOnce(&SchemaState, &mut Window<'_>) -> Result<Replace, RestoreError> + Send>;

/// Commands in the program's types, and their method numbers if they were converted.
type Commands<'a> = (Cow<'a, [u8]>, Vec<u64>);

/// A state machine whose commands, queries and snapshots are bytes in the group's schema.
///
/// A replica has several machines that [share](Self::share) one state. The applier's machine changes
/// that state. The others check commands, run queries and take exports on other threads.
///
/// If a command panics, the state is *torn*. A torn state is hidden from readers until it is
/// restored and [marked readable](Self::mark_readable). Local readers block meanwhile, so only
/// [`replay`](super::replay) may apply commands to a state that has readers.
pub struct Machine {
    /// A group's handle owns machines, so each user's crate would otherwise compile the code that drops this field.
    state: Opaque<Arc<LiveState>>,
    schemas: Arc<Selector>,
    /// The emitters of the current type and of the previous type.
    emitters: [Option<Arc<Emitter>>; 2],
    assigned_name: Option<Arc<str>>,
    recent_panics: Arc<RecentPanics>,
    pub(super) failed_builds: Arc<Mutex<VecSet<Build>>>,
    size_limit: Option<SizeLimit>,
    /// `None` if the state has no outboxes.
    pub(super) sent: Option<Arc<SentMessages>>,
    /// The only field that machines do not share.
    last_batch: BatchNotes,
}

impl Machine {
    /// Creates a machine with its own default state.
    pub fn new(of: &'static StateType, program: &Program) -> Self {
        let state = LiveState::new(of, program);
        let has_layer = state.all().any(|state| state.layer().is_some());
        Self {
            state: Opaque::new(Arc::new(state)),
            failed_builds: program.failed_builds.clone(),
            sent: has_layer.then(Arc::default),
            schemas: program.schemas().clone(),
            emitters: program.emitters.clone(),
            assigned_name: program.assigned_name.clone(),
            recent_panics: program.recent_panics.clone(),
            size_limit: program.size_limit,
            last_batch: BatchNotes::default(),
        }
    }

    /// Returns another machine with the same state.
    pub fn share(&self) -> Self {
        Self {
            state: self.state.clone(),
            schemas: self.schemas.clone(),
            emitters: self.emitters.clone(),
            assigned_name: self.assigned_name.clone(),
            recent_panics: self.recent_panics.clone(),
            failed_builds: self.failed_builds.clone(),
            size_limit: self.size_limit,
            sent: self.sent.clone(),
            last_batch: BatchNotes::default(),
        }
    }

    /// Returns a machine with a default state, whose schema, timers and events no reader sees.
    pub(crate) fn blank(&self) -> Self {
        let schemas = Arc::new(self.schemas.fork());
        let journal = Arc::default();
        let emitters = self.emitters.each_ref();
        Self {
            state: Opaque::new(Arc::new(self.state.blank(&schemas))),
            schemas,
            emitters: emitters.map(|emitter| Some(emitter.as_ref()?.writing_to(&journal))),
            sent: self.sent.is_some().then(Arc::default),
            ..self.share()
        }
    }

    /// Like `blank`, with a copy of the state. Only the applier may call this, between two entries.
    pub(super) fn fork(&self) -> Result<Self, ErrorText> {
        let fork = self.blank();
        let selection = fork.schemas.get();
        let copy = self.state.capture(&selection, ErasedState::duplicate);
        let running = fork.state.running(&selection);
        let copy = copy.try_map(|state| state.map(|state| running.replacement(state)))?;
        fork.state.install(copy);
        Ok(fork)
    }

    /// Whether the leader runs each entry on a draft. The commands of stores, topics and key directories need none.
    pub(crate) fn is_drafted(&self) -> bool {
        !self.state.current.of.is_built_in
    }

    /// Whether [`digest_within`](Self::digest_within) needs no clone, and covers all that a clone's digest does. A
    /// hand-written machine digests its `snapshot`, and the library's own states have annexes.
    pub(super) fn digests_in_place(&self) -> bool {
        self.is_drafted() && self.state.current.of.is_named
    }

    /// Remembers that a seal of this build has failed on this member.
    pub(crate) fn note_failed_build(&self, build: Build) {
        lock(&self.failed_builds).insert(build);
    }

    /// The data behind the machine, whose lock the applier holds during an entry.
    pub(super) fn live(&self) -> Arc<LiveState> {
        Arc::clone(&self.state)
    }

    /// Read access to the state, for the group's handles.
    pub fn local(&self) -> AnyLocal {
        self.state.local()
    }

    /// The kind of clock behind the time that commands see.
    pub(crate) fn time_source(&self) -> Source {
        match self.state.current.of.has_steady_time {
            true => Source::Steady,
            false => Source::Wall,
        }
    }

    /// See [`Application::IS_REBUILT`](super::Application::IS_REBUILT).
    pub(crate) fn is_rebuilt(&self) -> bool {
        self.state.current.of.is_rebuilt
    }

    /// The most bytes of data that the state retains. Returns `None` if it has no such limit, or is torn.
    pub(crate) fn size_limit(&self) -> Option<u64> {
        let read_limit = self.size_limit?;
        let slot = self.state.current.local.shared.read_whole()?;
        read_limit(&slot.state)
    }

    /// The emitter of the program's newest event type, if the program declares events.
    pub(crate) fn emitter(&self) -> Option<&Emitter> {
        self.emitters.iter().find_map(Option::as_deref)
    }

    /// The layer of the newest type that has one, with the state of that type.
    pub(crate) fn layer(&self) -> Option<(&'static dyn Layer, &dyn AnyState)> {
        self.state
            .current
            .layer()
            .or_else(|| self.state.previous.as_ref()?.old.layer())
    }

    fn running(&self) -> &ErasedState {
        self.state.running(&self.schemas.get())
    }

    fn change_journal(&self, change: fn(&mut Journal)) {
        if let Some(emitter) = self.emitter() {
            change(&mut lock(&emitter.journal));
        }
    }
}

/// Commands, timers and queries.
impl Machine {
    /// Applies `count` commands in order and appends their outputs to `out`. If any command is
    /// unknown, none is applied.
    ///
    /// `numbers` is called for each named command. If `independent` is given, the commands are
    /// independent calls.
    pub fn apply(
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
        let transcoders = methods
            .into_iter()
            .map(|method| selection.translation.output(method));
        // A call that panics among independent calls is sent again alone, and is counted then.
        let counts_panic = independent.is_none();
        let mut output = BatchOutput {
            bytes: out,
            transcoders: transcoders.collect(),
            independent,
            notes: &mut self.last_batch,
        };
        let running = self.state.running(&selection);
        let applied = running.apply(&ctx, count, &commands, numbers, &mut output);
        if counts_panic && let Err(CommandError::Panicked { command, .. }) = &applied {
            self.record_panic(&selection, count, &commands, *command);
        }
        applied
    }

    /// Takes the last batch's outputs in the [encoding for digests](Released), if that encoding differs.
    /// Replicas then compare these bytes instead.
    pub fn released(&mut self) -> Option<Released> {
        self.last_batch.released.take()
    }

    /// Takes the digest of the messages that commands have sent since the last call.
    pub(super) fn take_messages(&self) -> Option<Typed> {
        let digest = self.sent.as_ref()?.take();
        let schema = self.schemas.get().digest_type().schema;
        Some(Typed { schema, digest })
    }

    /// Whether the last batch has completed an effect that this state has not caused.
    pub(crate) fn take_stray_completion(&mut self) -> bool {
        mem::take(&mut self.last_batch.has_stray_completion)
    }

    /// The value that replicas compare instead of command outputs, if any.
    pub fn mark(&self) -> Option<u64> {
        self.state.current.mark()
    }

    /// Publishes the state as of entry `applied` to lock-free readers, unless the state is torn.
    pub fn publish(&mut self, applied: Cursor) {
        self.state.current.publish(applied);
        self.state.changed();
    }

    /// Runs the timers that are due at the time of `ctx`.
    pub fn fire(&mut self, ctx: &Ctx, firing: Firing) -> Result<Fired, FireError> {
        let selection = self.schemas.get();
        selection.runs.clone().map_err(CheckError::Schema)?;
        let mut ctx = self.context(&selection, ctx);
        let lacking = || CheckError::Schema("this program has no timers".into());
        let scope = ctx.timers.clone().ok_or_else(lacking)?;
        let running = self.state.running(&selection);
        scope.fire(ctx.now, firing, |command, timer, key| {
            ctx.begin_command(command);
            let ran = running.run_timer(&ctx, timer, key);
            if let Some(why) = ctx.lost_event.take() {
                tracing::error!(timer, why, "an event of a timer is lost");
            }
            ran.map_err(|message| {
                let key = scope
                    .declared(timer)
                    .and_then(|method| key_text(&method.key, key));
                let mut message = format!("the timer `{timer}` panicked: {message}");
                message.extend(key.map(|key| format!(" (key {key})")));
                let method = timer.into();
                let panic = TimerPanic { method, message };
                FireError::Panicked { command, panic }
            })
        })
    }

    /// Returns `None` if the program has no timer methods.
    pub fn timers(&self) -> Option<TimerStatus> {
        let timers = self.state.timers.as_ref()?;
        let selection = self.schemas.get();
        let pending = lock(&timers.pending);
        Some(TimerStatus {
            pending: pending.len(),
            next: pending.next(&selection.timers.written),
            last_firing: *lock(&timers.last_firing),
        })
    }

    /// Returns the pending timers, as they are between two items. Returns `None` while the state is torn.
    pub fn copy_timers(&self) -> Option<Timers> {
        self.outage().between_undos(CHECK_RETRIES, || {
            let _in_step = self.state.in_step();
            let copy = self
                .state
                .capture(&self.schemas.get(), ErasedState::is_hidden);
            let is_hidden = copy.state;
            (!is_hidden).then(|| copy.into_timers())
        })
    }

    /// Checks that the bytes hold `count` commands that this version knows. `numbers` is called for
    /// each named command.
    pub fn check(
        &self,
        count: u32,
        commands: &[u8],
        numbers: Numbers<'_>,
    ) -> Result<(), CheckError> {
        self.check_with(count, commands, numbers, false)
    }

    /// The numbers of an item's commands, as far as they can be decoded. The commands of a hand-written state machine have none.
    pub(crate) fn methods(&self, item: &Item<impl AsRef<[u8]>>) -> Vec<u64> {
        let mut methods = Vec::new();
        let mut add = |number| methods.push(number);
        if let Some(batch) = item.batch()
            && let Err(error) = self.check(batch.count, batch.commands.as_ref(), &mut add)
        {
            tracing::debug!(%error, "the methods of an item are unknown");
        }
        methods
    }

    /// Like `check`, for commands that the leader is about to propose. Also [probes](Self::has_probe) them.
    pub fn admit(
        &self,
        count: u32,
        commands: &[u8],
        numbers: Numbers<'_>,
    ) -> Result<(), CheckError> {
        self.check_with(count, commands, numbers, self.has_probe())
    }

    /// Whether the commands are the library's own, and still run code of the user, as a store does with its keys.
    pub(crate) fn has_probe(&self) -> bool {
        self.state.current.of.has_probe
    }

    fn check_with(
        &self,
        count: u32,
        commands: &[u8],
        numbers: Numbers<'_>,
        probes: bool,
    ) -> Result<(), CheckError> {
        let selection = self.schemas.get();
        let (commands, _) = read_commands(&selection, count, commands)?;
        let running = self.state.running(&selection);
        if selection.retired.is_empty() {
            return running.check(count, &commands, numbers, probes);
        }
        // The members have no handle of a retired collection, but `mosaik call` can send its writes.
        let mut refusal = Ok(());
        let mut note = |number| {
            if selection.retired.contains(&number) {
                refusal = Err(Unknown::method(number).into());
            }
            numbers(number);
        };
        running.check(count, &commands, &mut note, probes)?;
        refusal
    }

    /// Whether the leader must refuse these commands for now, because the state has no room for them.
    /// `now` reads the wall clock, in milliseconds since 1970.
    pub(crate) fn lacks_room(&self, count: u32, commands: &[u8], now: &dyn Fn() -> u64) -> bool {
        let selection = self.schemas.get();
        let mut lacks = false;
        if let (Some((layer, state)), Some(settings)) =
            (self.state.running(&selection).layer(), &selection.settings)
        {
            let commands = || Some(read_commands(&selection, count, commands).ok()?.0);
            state.look(&mut |state| {
                lacks = layer.lacks_room(state, settings, count, &commands, now())
            });
        }
        lacks
    }

    pub fn query(&self, query: &[u8]) -> Result<Vec<u8>, QueryError> {
        self.running().query(query)
    }

    /// Notes the panic of the command at `position` for the node's status.
    #[cold]
    fn record_panic(&self, selection: &Selection, count: u32, commands: &[u8], position: u32) {
        let mut numbers = Vec::new();
        let checked = self.state.running(selection).check(
            count,
            commands,
            &mut |number| numbers.push(number),
            false,
        );
        let number = numbers.get(position as usize).filter(|_| checked.is_ok());
        let method = number.and_then(|number| declared_name(&selection.running, *number));
        self.recent_panics.record(method);
    }

    /// Completes the context of an item with the parts that depend on the schema.
    #[inline]
    fn context(&self, selection: &Arc<Selection>, ctx: &Ctx) -> Ctx {
        let scope = |shared| Arc::new(Scope::new(shared, selection.timers.clone()));
        Ctx {
            members: Some(selection.members.clone()),
            emitter: self.emitters[usize::from(selection.runs == Ok(Runs::Previous))].clone(),
            timers: self.state.timers.clone().map(scope),
            settings: selection.settings.clone(),
            assigned_name: self.assigned_name.clone(),
            sent: self.sent.clone(),
            requests: self.sent.is_some().then(|| Requests {
                annex: self.state.annex.clone(),
                selection: selection.clone(),
            }),
            ..ctx.of_first_command()
        }
    }
}

/// Snapshots, exports, imports and digests.
impl Machine {
    /// Captures a snapshot. Commands are blocked during the capture, but not during encoding.
    pub fn snapshot(&self) -> Captured {
        self.state.encoder(&self.schemas, ErasedState::snapshot)
    }

    /// Like `snapshot`, for a state that leaves the group at this uptime.
    pub fn export(&self, uptime: u64) -> Captured {
        let export = |running: &ErasedState| running.export(uptime);
        // A torn state must never leave the group, so these retries have no practical limit.
        self.outage()
            .between_undos(u32::MAX, || self.state.encoder(&self.schemas, export))
    }

    /// Clones the state for a digest. Commands are blocked during the clone.
    pub(crate) fn freeze(&self) -> FrozenState {
        let selection = self.schemas.get();
        let copy = self.state.capture(&selection, ErasedState::freeze);
        FrozenState::new(&selection, copy)
    }

    /// Whether the state keeps its digest when it is encoded and decoded. The applier must not call this during an entry.
    pub(crate) fn is_stable(&self) -> bool {
        let in_step = self.state.in_step();
        let copy = self.freeze();
        drop(in_step);
        copy.is_stable()
    }

    /// Digests the state and its timers in place. Returns `None` unless the state is [small](SMALL_WORDS).
    pub(super) fn small_digest(&self) -> Option<Typed> {
        let pending = self.state.timers.as_ref().map(|timers| &timers.pending);
        if pending.is_some_and(|pending| lock(pending).len() > SMALL_TIMERS) {
            return None;
        }
        self.digest_within(SMALL_WORDS)
    }

    /// Digests the state and its timers in place, unless the state has more than `words` words.
    pub(super) fn digest_within(&self, words: usize) -> Option<Typed> {
        let selection = self.schemas.get();
        let of = selection.digest_type();
        let running = self.state.running(&selection);
        let of_state = running.digest_within(&of.ignored, words)?;
        Some(Typed {
            schema: of.schema,
            digest: self.state.capture(&selection, |_| of_state).digest()?,
        })
    }

    /// Returns a closure that decodes the state of a snapshot. The closure is slow and may run on another
    /// thread. Its result replaces the state, and sets the schema.
    pub(crate) fn restore_in(&mut self) -> RestoreIn {
        let state = Arc::clone(&self.state);
        let schemas = self.schemas.clone();
        Box::new(move |schema, window| {
            let selection = schemas.preview(&schemas.get().base, schema);
            let decoded = state.decode(&selection, window)?;
            let schema = schema.clone();
            Ok(Box::new(move || {
                // The schema says which state runs, so an export must see it change with the timers.
                let _in_step = state.in_step();
                state.install(decoded);
                schemas.set_state(&schema);
            }))
        })
    }

    /// Replaces the state with one that is encoded in the group's present schema. After an error, nothing has changed.
    pub fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let selection = self.schemas.get();
        let decoded = self.state.decode(&selection, &mut Window::of(bytes))?;
        self.state.install(decoded);
        Ok(())
    }

    /// Notifies the restored state that the entry at `index` imported it into the charter
    /// `charter_id`.
    pub fn imported(&mut self, charter_id: [u8; 16], index: u64) {
        self.running().imported(charter_id, index);
        self.change_journal(Journal::lose);
        let selection = self.schemas.get();
        if let (Some((layer, state)), Some(settings)) =
            (self.state.running(&selection).layer(), &selection.settings)
        {
            state.change(&mut |state| layer.imported(state, settings, charter_id));
        }
    }

    /// Checks that `bytes` is a valid state by decoding it.
    pub fn check_state(&self, bytes: &[u8]) -> Result<(), RestoreError> {
        let selection = self.schemas.get();
        let stored = StoredState::split(&selection, bytes)?;
        let own = read_state(&selection, stored.state).map_err(RestoreError::Schema)?;
        let leases = stored.leases().map_err(RestoreError::Schema)?;
        self.state.running(&selection).check_state(&own, &leases)
    }

    /// Converts an exported state from an older schema to the current types, as a switch does.
    pub fn convert_export(&self, from: &Selection, bytes: &[u8]) -> Result<Vec<u8>, ErrorText> {
        let stored = StoredState::split(from, bytes).map_err(ErrorText::of)?;
        let state = match &self.state.previous {
            Some(previous) if from.runs == Ok(Runs::Previous) => {
                let converted = previous.convert_encoded(stored.state)?;
                encoded(converted).map_err(ErrorText::of)?
            }
            _ => read_state(from, stored.state)?.into_owned(),
        };
        let schema = &self.schemas.current().schema;
        self.check_retired(schema, Some(&state))?;
        let converted = stored.with(state).switched(from, schema)?;
        converted.join().map_err(ErrorText::of)
    }

    /// Adapts an exported state to this group's time and uptime. Returns `None` if the state can be
    /// imported as it is.
    pub fn rebase(&self, bytes: &[u8], now: (u64, u64)) -> Result<Option<Captured>, RestoreError> {
        self.outage().between_undos(CHECK_RETRIES, || {
            let selection = self.schemas.get();
            let stored = StoredState::split(&selection, bytes)?;
            let own = read_state(&selection, stored.state).map_err(RestoreError::Schema)?;
            let rebased = self.state.running(&selection).rebase(&own, now)?;
            Ok(rebased.map(|state| stored.with(state).encoder(selection)))
        })
    }
}

/// Hiding the state from readers, and undoing an entry.
impl Machine {
    pub fn outage(&self) -> &Arc<Outage> {
        &self.state.current.local.outage
    }

    /// Resets to the default state, which is hidden from readers until `mark_readable` is called.
    pub fn reset(&mut self) -> Result<(), RestoreError> {
        self.set_aside()?;
        self.state.reset()?;
        self.change_journal(Journal::abort);
        self.set_schema(&SchemaState::default());
        Ok(())
    }

    /// Leaves a readable state to local readers until `mark_readable` is called, and puts a hidden
    /// default state in its place.
    pub(crate) fn set_aside(&mut self) -> Result<(), RestoreError> {
        self.running().set_aside()?;
        self.hide();
        Ok(())
    }

    /// Makes readers wait for an undo, because the last entry differs from its seal.
    pub(super) fn reject(&mut self) {
        self.running().reject();
        self.hide();
    }

    /// Hides the state from readers until `mark_readable` is called.
    pub fn hide(&mut self) {
        self.change_journal(Journal::abort);
        self.state.all().for_each(ErasedState::hide);
        self.state.changed();
    }

    /// Makes the state readable again.
    pub(crate) fn mark_readable(&mut self) {
        // The first call ends the outage, and the released readers need the running type.
        self.running().mark_readable();
        self.state.all().for_each(ErasedState::mark_readable);
    }

    /// Keeps an in-memory checkpoint to [roll back](Self::roll_back) to. Returns whether that
    /// succeeded.
    pub fn keep(&mut self) -> bool {
        self.state.keep(&self.schemas.get())
    }

    /// Restores the checkpoint and retains it. Returns `false` if there is no usable checkpoint.
    pub(crate) fn roll_back(&mut self) -> bool {
        self.state.roll_back(&self.schemas.get())
    }

    /// Drops the checkpoint, from any thread. A later [`roll_back`](Self::roll_back) then returns `false`.
    pub fn forget(&self) {
        self.state.forget();
    }

    /// Frees a state that a panic has torn, so that the undo does not hold two states.
    pub(crate) fn drop_torn_state(&mut self) -> Result<(), RestoreError> {
        self.running().reset()
    }
}

/// The group's schema, and the switch to a new schema.
impl Machine {
    /// The schema of the commands that this machine accepts now.
    pub fn schema(&self) -> SchemaTag {
        self.schemas.get().state.tag
    }

    /// The numbers of the commands that need a higher format level than `level`.
    pub(crate) fn commands_above_level(&self, level: Level) -> impl Iterator<Item = u64> {
        let levels = self.state.current.of.levels.iter();
        levels
            .flat_map(|levels| levels.commands)
            .filter(move |(_, needed)| *needed > level)
            .map(|(number, _)| *number)
    }

    /// Sets the schema of all further commands, outputs and snapshots.
    pub(crate) fn set_schema(&mut self, schema: &SchemaState) {
        let ran = self.schemas.get().runs.clone();
        self.schemas.set_state(schema);
        self.state.changed();
        // Once the previous type has stopped running, its state only takes memory.
        if let Some(previous) = &self.state.previous
            && ran == Ok(Runs::Previous)
            && self.schemas.get().runs != ran
            && let Err(error) = previous.old.reset()
        {
            tracing::warn!(%error, "the previous state stays in memory");
        }
    }

    /// Counts the values in the state that the group's schema lacks. Encodes the whole state.
    pub fn early_values(&self) -> Result<Losses, ErrorText> {
        self.outage().between_undos(CHECK_RETRIES, || {
            let selection = self.schemas.get();
            let Some(writer) = selection.early_value_finder() else {
                return Ok(Losses::new());
            };
            writer.losses(&self.state.current.snapshot().unchecked())
        })
    }

    /// Whether a snapshot would omit values that a replay restores. Before a switch, this encodes the whole state.
    pub(crate) fn has_early_values(&self) -> bool {
        // If the state cannot be encoded, the snapshot fails and reports that.
        self.early_values().is_ok_and(|losses| !losses.is_empty())
    }

    /// The slots of the collections that are not empty, in a state that this program has encoded, or else in the running state.
    pub(crate) fn filled_slots(&self, encoded: Option<&[u8]>) -> Result<Vec<usize>, RestoreError> {
        self.state.current.filled_slots(encoded)
    }

    /// Checks that a switch would succeed, and changes nothing.
    pub(crate) fn check_switch(&self, switch: &Switch) -> Result<(), SwitchError> {
        self.outage().between_undos(CHECK_RETRIES, || {
            let timers = self.timers_after(switch)?;
            let (_, Some(state)) = self.prepare(switch, false, &mut Losses::new())? else {
                return Ok(());
            };
            let leases = timers.leases().map_err(SwitchError::Failed)?;
            self.state
                .current
                .check_state(&state, &leases)
                .map_err(|error| SwitchError::Failed(ErrorText::of(error)))
        })
    }

    /// Converts the state for a switch. The caller then sets the schema.
    ///
    /// With `is_in_place`, a state that already has the new type stays as it is, and keeps its early values.
    pub fn switch(&mut self, switch: &Switch, is_in_place: bool) -> Result<(), SwitchError> {
        let mut reset = Losses::new();
        let (next, state) = self.prepare(switch, is_in_place, &mut reset)?;
        let timers = self.timers_after(switch)?;
        let running = self.state.running(&next);
        let replace: Replace = match state {
            Some(state) => {
                let leases = timers.leases().map_err(SwitchError::Failed)?;
                read_state(&next, &state)
                    .map_err(RestoreError::Schema)
                    .and_then(|own| {
                        running.decode(&mut Window::of(&own), next.state.level, &leases)
                    })
                    .map_err(|error| SwitchError::Failed(ErrorText::of(error)))?
            }
            // The state stays as it is, and only its timers change.
            None => Box::new(|| {}),
        };
        self.state.install(timers.with(replace));
        for (path, count) in reset {
            tracing::warn!(count, "the switch has reset the early values of `{path}`");
        }
        Ok(())
    }

    /// Returns the timers and the annex after a switch, still without a state.
    fn timers_after(&self, switch: &Switch) -> Result<StoredState<()>, SwitchError> {
        let now = self.schemas.get();
        let before = self.state.capture(&now, |_| ());
        before
            .switched(&now, &switch.schema)
            .map_err(SwitchError::Failed)
    }

    /// Returns the selection after a switch, and the state in the new schema if the state must be
    /// replaced. `reset` receives the early values that the new state lacks.
    fn prepare(
        &self,
        switch: &Switch,
        is_in_place: bool,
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
                .state
                .previous
                .as_ref()
                .filter(|_| runs == Runs::Previous && is_target);
            let previous = previous.ok_or_else(|| {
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
        let skips_reset = is_in_place || switch.schema.is_store();
        // A program with other defaults than the leader's has filled the new fields with other values.
        let has_same_defaults = switch.schema.state() == next.running.schema.state();
        let is_uniform = forward
            .as_ref()
            .is_none_or(|forward| !forward.changes().rewrites)
            || (skips_reset && has_same_defaults);
        if runs == Runs::Current && is_target && is_uniform {
            // The state in memory already has the new type, and holds nothing that the switch must reset.
            return Ok((next, None));
        }
        let own = encoded(self.state.running(&now).snapshot())?;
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
    fn check_retired(&self, schema: &GroupSchema, encoded: Option<&[u8]>) -> Result<(), ErrorText> {
        if schema.retired_slots().is_empty() {
            return Ok(());
        }
        let filled = self.filled_slots(encoded);
        schema.check_retired(&filled.map_err(ErrorText::of)?, encoded.is_some())
    }
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").finish_non_exhaustive()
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
        .map_err(|error| CheckError::Schema(error.why.into()))?;
    Ok((read.bytes.into(), read.methods))
}

fn encoded(state: Captured) -> Result<Vec<u8>, SwitchError> {
    let bytes = state.into_bytes();
    bytes.map_err(|error| SwitchError::Failed(ErrorText::of(error)))
}

#[cfg(any(test, feature = "test-support"))]
impl Machine {
    /// Creates a machine with plain postcard encoding, and does not trace the types of `M`.
    pub(crate) fn plain<M: super::Application>() -> Self {
        Self::with::<M>(Arc::default())
    }

    /// Like `plain`, with the given encoding rules.
    pub(crate) fn with<M: super::Application>(rules: Arc<mosaik_base::wire::Rules>) -> Self {
        Self::new(StateType::of::<M>(), &Program::with_rules(rules))
    }
}
