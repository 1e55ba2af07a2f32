//! Applies log entries to the state of a replica.

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use mosaik_base::{
    error_text::ErrorText,
    id::PeerId,
    rt::lock,
    wire::{self, EncodeError, Window},
};

use super::{
    Ctx, FatalError, Machine,
    application::Released,
    applied_index::AppliedIndex,
    captured::check_readable,
    emitter::EventType,
    entry::{Batch, Entry, Item, ItemReply, MAX_ITEMS, Outputs},
    erased_state::{IndependentCalls, Replace},
    error::{CheckError, CommandError, FireError, SwitchError},
    image::Image,
    import::{ImportContext, ImportReply, Step},
    recorder::{Position, Recorded, Recorder},
    state::{Digest, State, Superseded},
    timers::{Firing, TimerStatus},
    used_commands::UsedCommands,
};
use crate::{
    common::{principal::Principal, status::TimerPanic},
    proto::{
        blob::Blob,
        cursor::Cursor,
        fencing,
        founding::{
            charter::{Charter, CharterId},
            verdict::takes_effect,
        },
        group_time::MAX_TIME,
        journal::{Journal, SavedEvents},
        level::Level,
        log_id::LogId,
        seal::{Behind, Cause, Failure, FiredTimer, Typed},
        session::{Holder, Request, Verdict},
    },
    schema::Switch,
    snapshot::state_image::StateImage,
};

mod check;

use self::check::Checks;
pub(crate) use self::check::Judge;

/// Replies larger than this many bytes are moved out of the scratch buffer instead of copied.
const MAX_COPIED_REPLY: usize = 4096;

/// Applies log entries in order to a [`Machine`] and to the replicated metadata.
///
/// If a command panics, or an entry differs from its seal, the applier is *broken* and applies nothing
/// until it is rewound to before that entry. [`replay`](super::replay) drives these steps.
#[derive(Debug)]
pub(crate) struct Applier {
    machine: Machine,
    charter_id: CharterId,
    state: State,
    checks: Checks,
    /// The calls and timers of the last entry that are not run, because they are known to fail.
    failures: Vec<Failure>,
    /// The timers that have run in the last entry with items.
    fired: Vec<FiredTimer>,
    /// The last entry in which this replica has run a command or a timer.
    last_command: Option<u64>,
    /// The last entry that may have dropped cached results.
    results_dropped_at: Option<u64>,
    /// The number of timers that have panicked, and a description of the latest.
    timer_panics: (u32, TimerPanic),
    /// The entry and the item of that timer.
    counted_timer: Option<(u64, u32)>,
    /// The metadata that belongs to the in-memory checkpoint of the user's state.
    kept: Option<State>,
    recorder: Arc<Recorder>,
    /// A digest of the schema of the program's events.
    event_schema: u64,
    /// The last entry that has completed an effect which this state has not caused, unless an import follows.
    stray_completion: Option<u64>,
    broken: bool,
    /// Whether the state is hidden from readers.
    hidden: bool,
    /// The state stays hidden until this entry is applied.
    hidden_until: Option<LogId>,
    /// Set while the state stays hidden until it is a [whole copy](AppliedIndex::whole_copy).
    copying: Option<Arc<AppliedIndex>>,
    /// A reusable encoding buffer, so that each reply gets an allocation of its exact size. Empty
    /// between uses.
    scratch: Vec<u8>,
}

/// Why an entry was not applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ApplyError {
    /// The entry cannot be applied, and the replica must stop.
    Fatal(FatalError),
    /// A call or a timer has failed. After a rewind, the applier applies the entry without it.
    Failed(Failure),
    /// The applier cannot reproduce the entry's outcome.
    Behind(Behind),
}

impl From<FatalError> for ApplyError {
    fn from(fatal: FatalError) -> Self {
        Self::Fatal(fatal)
    }
}

impl Applier {
    /// Creates an applier with an empty state. The state is hidden from readers until the committed
    /// entry `known` is applied.
    pub(crate) fn new(
        machine: Machine,
        charter_id: CharterId,
        known: Option<LogId>,
    ) -> Result<Self, FatalError> {
        let mut applier = Self::unreset(machine, charter_id, known);
        applier.reset()?;
        applier.settle();
        Ok(applier)
    }

    /// Creates an applier for a member that has had a state, and now copies the log again. Readers see the former
    /// state meanwhile, because the beginning of a log would read as an empty state.
    pub(crate) fn copying(
        machine: Machine,
        charter_id: CharterId,
        index: Arc<AppliedIndex>,
    ) -> Result<Self, FatalError> {
        let mut applier = Self::unreset(machine, charter_id, None);
        applier.copying = Some(index);
        applier.reset()?;
        Ok(applier)
    }

    /// Creates an applier that is about to restore a peer's snapshot. Readers see the old state until
    /// then. Event followers reset, because the old events may be wrong.
    pub(crate) fn replacing(machine: Machine, charter_id: CharterId, known: Option<LogId>) -> Self {
        let applier = Self::unreset(machine, charter_id, known);
        if let Some(mut journal) = applier.journal() {
            journal.discard();
            journal.lose();
        }
        applier
    }

    fn unreset(machine: Machine, charter_id: CharterId, known: Option<LogId>) -> Self {
        let events = machine
            .emitter()
            .map(|emitter| wire::digest(&emitter.of.schema, &[]));
        Self {
            event_schema: events.and_then(Result::ok).unwrap_or_default(),
            machine,
            charter_id,
            state: State::default(),
            checks: Checks::default(),
            failures: Vec::new(),
            fired: Vec::new(),
            last_command: None,
            results_dropped_at: None,
            counted_timer: None,
            timer_panics: Default::default(),
            kept: None,
            recorder: Arc::default(),
            stray_completion: None,
            broken: false,
            hidden: true,
            hidden_until: known,
            copying: None,
            scratch: Vec::new(),
        }
    }

    /// Returns an applier with a copy of the state, which no reader sees.
    pub(super) fn fork(&self, judge: Judge) -> Result<Self, ErrorText> {
        self.recorder.make_room(&self.machine);
        let machine = self.recorder.charge(|| self.machine.fork())?;
        let mut fork = Self::unreset(machine, self.charter_id, None);
        fork.state = self.state.clone();
        fork.set_judge(judge);
        if self.recorder.is_unstable() {
            fork.recorder.set_unstable();
        }
        Ok(fork)
    }

    fn recorded(&self, events: Option<Typed>) -> Recorded {
        let index = self.state.last.map(|last| last.index);
        let schema = &self.state.schema;
        Recorded {
            position: Position {
                index,
                has_history: self.state.commands || schema.switched_at.is_some(),
            },
            replies: self.state.digests.short(),
            events,
        }
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn machine(&mut self) -> &mut Machine {
        &mut self.machine
    }

    /// Returns an applier that only fills the place of this applier, while another thread has it.
    pub(super) fn stand_in(&self) -> Self {
        Self::unreset(self.machine.share(), self.charter_id, None)
    }

    pub(crate) fn recorder(&self) -> &Arc<Recorder> {
        &self.recorder
    }

    fn apply_items(
        &mut self,
        id: LogId,
        entry: Entry<&[u8]>,
        answers: &mut EntryReplies,
    ) -> Result<(), ApplyError> {
        let index = id.index;
        // A new leader's clock may be behind, but the time that commands see never goes back.
        self.state.now = self.state.now.max(entry.now.min(MAX_TIME));
        for session in self.state.sessions.elapse(entry.uptime) {
            tracing::debug!(?session, "a session expired");
            // A snapshot would bind a group without commands to its types.
            self.results_dropped_at = self.state.commands.then_some(index);
        }
        self.state.imports.elapse(self.state.sessions.uptime());
        self.fired.clear();
        answers.replies.reserve(entry.items.len());
        for (place, item) in (0..).zip(entry.items) {
            // A corrected reply exists only if the item repeats a request.
            let request = item.request();
            let corrected = request.and_then(|request| self.state.sessions.corrected(*request));
            if let Some(floor) = item.floor() {
                self.state.imports.raise_floor(floor);
            }
            let reply = self.apply_item(id, place, item)?;
            let compared = DigestOverrides {
                mark: self.machine.mark(),
                released: self.machine.released(),
            };
            let kept = answers.add(reply, compared, &mut self.scratch, index)?;
            if let Some(CachedReply {
                request,
                answer,
                corrected,
            }) = kept
            {
                self.state.sessions.record(request, answer, corrected);
            }
            if let (Some(answer), Some(reply)) = (corrected, answers.replies.last_mut()) {
                let answer = ItemReply::decode(&answer);
                *reply = answer.map_err(|error| FatalError::malformed(index, &error))?;
            }
        }
        Ok(())
    }

    /// Raises the group to the level of an entry. That is no command, so an empty group stays empty.
    fn raise_level(&mut self, level: Level) {
        let schema = &mut self.state.schema;
        if schema.level < level {
            schema.level = level;
            self.machine.set_schema(schema);
        }
    }

    /// Applies an item. If a request is returned, the reply must be cached for that request.
    fn apply_item(
        &mut self,
        id: LogId,
        place: u32,
        item: Item<&[u8]>,
    ) -> Result<(ItemReply, Option<Request>), ApplyError> {
        let state = &mut self.state;
        let reply = match item {
            Item::Open { .. } if state.superseded.is_some() => ItemReply::Superseded,
            Item::Open { peer } => self.open(id.index, place, peer),
            Item::Close { session } => {
                if state.sessions.is_holder(session) {
                    self.results_dropped_at = Some(id.index);
                }
                state.sessions.close(session);
                ItemReply::Closed
            }
            Item::Commands { .. } | Item::Calls { .. } | Item::Tagged(_) | Item::OnBehalf(..) => {
                let batch = item.batch().expect("these items hold commands");
                let request = batch.request;
                match self.begin(id.index, request)? {
                    Some(reply) => reply,
                    // The batch was encoded for another schema, so its bytes could decode to other values.
                    None if batch.schema != self.state.schema.tag => ItemReply::OtherSchema,
                    None if self.state.sessions.is_full(request.session) => ItemReply::Ahead,
                    None => {
                        let reply = self.apply_batch(id, place, item.principal(), batch)?;
                        return Ok((reply, Some(request)));
                    }
                }
            }
            Item::Withdraw { request } => match self.begin(id.index, request)? {
                Some(reply) => reply,
                None => return Ok((ItemReply::Withdrawn, Some(request))),
            },
            Item::Verdict { winner } => self.end(*winner),
            Item::End { winner, empty } if takes_effect(empty, state.commands) => self.end(*winner),
            Item::End { .. } => ItemReply::Verdict,
            Item::Resume => {
                state.superseded = None;
                ItemReply::Verdict
            }
            Item::Import(step) => ItemReply::Import(self.import(id.index, *step)),
            Item::Switch(switch) => ItemReply::Schema(self.switch(id.index, &switch, false)?),
            Item::SwitchInPlace(switch) => {
                // A recording may be replayed by a later build, which fills the new fields without asking whether the
                // schema has them. No caller waits for such a replay, so it resets those fields. A recovery, a repair
                // and an export must keep what the members have kept, because the later commands rely on it.
                let is_in_place = !self.checks.is_rehearsal();
                ItemReply::Schema(self.switch(id.index, &switch, is_in_place)?)
            }
            Item::Fire { leader, most } => self.fire((id, place), leader, most, false)?,
            Item::FireFairly { leader, most } => self.fire((id, place), leader, most, true)?,
            Item::Pause(is_paused) => {
                state.is_paused = is_paused;
                ItemReply::Applied(Blob::default())
            }
            Item::Hold(is_held) => {
                state.schema.is_held = is_held;
                self.machine.set_schema(&state.schema);
                ItemReply::Schema(true)
            }
        };
        Ok((reply, None))
    }

    fn open(&mut self, index: u64, place: u32, peer: PeerId) -> ItemReply {
        // One entry may open several sessions, so the id includes the item's position.
        let opened = index * MAX_ITEMS as u64 + u64::from(place);
        let opened = self.state.sessions.open(opened, peer);
        opened.map_or(ItemReply::TooManySessions, ItemReply::Opened)
    }

    /// Applies a switch. Returns whether the schema has changed.
    fn switch(
        &mut self,
        index: u64,
        switch: &Switch,
        is_in_place: bool,
    ) -> Result<bool, ApplyError> {
        let state = &mut self.state;
        if state.superseded.is_some() || !state.schema.allows(switch) {
            return Ok(false);
        }
        // A failed attempt counts too, because a later program might replay it with another result.
        state.schema.switched_at = Some(index);
        match self.machine.switch(switch, is_in_place) {
            Ok(()) => {}
            Err(SwitchError::Unfit(reason)) => {
                return Err(FatalError::Switch {
                    index,
                    reason: reason.into(),
                }
                .into());
            }
            Err(SwitchError::Failed(why)) => {
                tracing::error!(index, ?why, "the switch to new types failed on this member");
                // Without an outcome in the entry, the switch may have succeeded on other members.
                return match self.checks.decides_alone(&self.machine) {
                    true => Err(self.fall_behind(index, Cause::SwitchFailed(why.into()))),
                    false => Ok(false),
                };
            }
        }
        state.schema = state.schema.after(switch);
        // The chunks of an unfinished import are encoded in the old schema.
        state.imports.abandon();
        // The log before the switch is dropped, so no member needs its commands.
        state.used = UsedCommands::default();
        self.machine.set_schema(&state.schema);
        tracing::info!(
            index,
            schema = state.schema.tag.number,
            "switched to new types"
        );
        self.forget();
        Ok(true)
    }

    /// The index of the last attempt to switch the schema.
    pub(crate) fn switched_at(&self) -> Option<u64> {
        self.state.schema.switched_at
    }

    /// See [`Machine::size_limit`].
    pub(crate) fn size_limit(&self) -> Option<u64> {
        self.machine.size_limit()
    }

    /// The entry up to which a snapshot must replace the log, because another member could not replay it.
    pub(crate) fn unrepeatable(&self) -> Option<u64> {
        let applied = self.state.last.map(|last| last.index);
        let unsealed = self.checks.last_unsealed_panic();
        let passed = unsealed.filter(|index| Some(*index) <= applied);
        self.switched_at().max(passed)
    }

    /// The last entry that has completed an effect which this state has not caused.
    pub(crate) fn stray_completion(&self) -> Option<u64> {
        self.stray_completion
    }

    /// Returns the reply for a batch that must not be applied, or `None` if the batch may be
    /// applied.
    fn begin(&mut self, index: u64, request: Request) -> Result<Option<ItemReply>, FatalError> {
        Ok(Some(match self.state.sessions.begin(request) {
            Verdict::Apply if self.state.superseded.is_some() => ItemReply::Superseded,
            Verdict::Apply => return Ok(None),
            Verdict::Repeat(answer) => {
                ItemReply::decode(&answer).map_err(|error| FatalError::malformed(index, &error))?
            }
            Verdict::Answered => ItemReply::Answered,
            Verdict::Expired => ItemReply::Expired,
            Verdict::Ahead => ItemReply::Ahead,
        }))
    }

    fn apply_batch(
        &mut self,
        id: LogId,
        place: u32,
        principal: Option<Principal>,
        batch: Batch<&&[u8]>,
    ) -> Result<ItemReply, ApplyError> {
        let index = id.index;
        let count = batch.count;
        let commands = *batch.commands;
        let unknown = |error: CheckError| {
            let reason = error.to_string();
            ApplyError::Fatal(FatalError::Unknown { index, reason })
        };
        let used = &mut self.state.used;
        self.last_command = Some(index);
        let panicked = self.failures.iter().find(|failure| failure.item == place);
        // For independent calls, the commands before the panic are still applied.
        let most = panicked.map_or(count, |panic| panic.command);
        if let Some(panic) = panicked.filter(|_| !batch.independent) {
            // The batch has no effect, but it is in the log, so its commands count as used.
            let checked = self
                .machine
                .check(count, commands, &mut |number| used.add(number));
            checked.map_err(unknown)?;
            let command = panic.command;
            if panic.reuses_key {
                return Ok(ItemReply::KeyReused { command });
            }
            let message = panic.message.clone();
            return Ok(ItemReply::Panicked { command, message });
        }
        let Some(caller) = self.state.sessions.peer(batch.request.session) else {
            return Ok(ItemReply::Expired);
        };
        let mut ctx = self.context(id, place, caller);
        ctx.principal = principal;
        let used = &mut self.state.used;
        let outputs = &mut self.scratch;
        debug_assert!(outputs.is_empty(), "an earlier reply has left bytes behind");
        let numbers = &mut |number| used.add(number);
        let machine = &mut self.machine;
        let ends = Vec::new();
        let mut calls = batch.independent.then_some(IndependentCalls { most, ends });
        let applied = machine.apply(&ctx, count, commands, outputs, numbers, calls.as_mut());
        if machine.take_stray_completion() {
            self.stray_completion = Some(index);
        }
        debug_assert!(
            !machine
                .commands_above_level(self.state.schema.level)
                .any(|number| self.state.used.has(number)),
            "a command precedes the raise of its format level"
        );
        match applied {
            Ok(()) => {
                let bytes = taken(outputs);
                let Some(IndependentCalls { ends, .. }) = calls else {
                    self.state.commands |= count > 0;
                    return Ok(ItemReply::Applied(bytes));
                };
                self.state.commands |= !ends.is_empty();
                let each = Outputs::encode(&ends, &bytes);
                let each = each.map_err(|error| FatalError::malformed(index, &error))?;
                Ok(ItemReply::Applied(each.into()))
            }
            Err(CommandError::Unknown(error)) => Err(unknown(error)),
            // Nothing has changed, so a client that keeps reusing keys costs the other callers no undo.
            Err(CommandError::KeyReused { command: 0 }) => Ok(ItemReply::KeyReused { command: 0 }),
            Err(error @ CommandError::KeyReused { command }) => {
                *outputs = Vec::new();
                let failure = Failure {
                    item: place,
                    command,
                    message: error.to_string(),
                    timer: None,
                    reuses_key: true,
                };
                Err(self.fail(index, failure, true))
            }
            Err(CommandError::Panicked {
                command,
                message,
                is_refused,
            }) => {
                // Discard the outputs of the earlier commands.
                *outputs = Vec::new();
                tracing::error!(index, command, %message, "a command panicked, and is undone");
                let failure = Failure {
                    item: place,
                    command,
                    message,
                    timer: None,
                    reuses_key: false,
                };
                Err(self.fail(index, failure, is_refused))
            }
        }
    }

    /// Runs the due timers. If a timer is known to panic, the firing drops that timer and ends there.
    fn fire(
        &mut self,
        (id, place): (LogId, u32),
        leader: PeerId,
        most: u32,
        is_fair: bool,
    ) -> Result<ItemReply, ApplyError> {
        if self.state.superseded.is_some() {
            return Ok(ItemReply::Superseded);
        }
        // The leader may have proposed this firing before it had applied the pause.
        if self.state.is_paused {
            return Ok(ItemReply::Applied(Blob::default()));
        }
        let ctx = &self.context(id, place, leader);
        let index = id.index;
        self.last_command = Some(index);
        let panicked = self.failures.iter().find(|failure| failure.item == place);
        let firing = Firing {
            most: panicked.map_or(most, |panic| panic.command),
            drops_next: panicked.is_some(),
            is_fair,
        };
        if let Some(failure) = panicked.cloned() {
            self.count_timer(index, failure);
        }
        match self.machine.fire(ctx, firing) {
            Ok(fired) => {
                self.state.commands |= !fired.timers.is_empty();
                for (method, key) in fired.timers {
                    self.fired.push(FiredTimer::new(place, method, key));
                }
                Ok(ItemReply::Applied(
                    fired.digest.to_le_bytes().as_slice().into(),
                ))
            }
            Err(FireError::Unknown(error)) => {
                let reason = error.to_string();
                Err(FatalError::Unknown { index, reason }.into())
            }
            Err(FireError::Panicked { command, panic }) => {
                tracing::error!(index, why = panic.message, "a timer is undone and dropped");
                let failure = Failure {
                    item: place,
                    command,
                    message: panic.message,
                    timer: Some(panic.method),
                    reuses_key: false,
                };
                Err(self.fail(index, failure, false))
            }
        }
    }

    /// Reports the panic of a timer, unless an undo or a replay after a restart repeats its entry.
    fn count_timer(&mut self, index: u64, failure: Failure) {
        let is_new = self.hidden_until.is_none_or(|known| known.index < index);
        let place = Some((index, failure.item));
        if let Some(method) = failure.timer
            && is_new
            && self.counted_timer < place
        {
            self.counted_timer = place;
            let message = failure.message;
            let count = self.timer_panics.0.saturating_add(1);
            self.timer_panics = (count, TimerPanic { method, message });
        }
    }

    /// The context of the item at `place` in an entry.
    fn context(&self, id: LogId, place: u32, caller: PeerId) -> Ctx {
        Ctx {
            membership: self.state.membership_at.map_or(0, |entry| entry.index),
            now: self.state.now,
            uptime: self.state.sessions.uptime(),
            level: self.state.schema.level,
            ..Ctx::new(self.charter_id, id, place, caller)
        }
    }

    /// Applies an import step. An imported state counts as written by commands, so it is not
    /// discarded in favour of another charter.
    fn import(&mut self, index: u64, step: Step) -> ImportReply {
        let state = &mut self.state;
        let context = ImportContext {
            commands: state.commands,
            superseded: state.superseded.is_some(),
            uptime: state.sessions.uptime(),
        };
        let pauses = matches!(step, Step::FinishPaused { .. });
        let mut is_new = false;
        let taken = state.imports.take(step, context, |bytes| {
            let restored = self.machine.restore(bytes);
            if let Err(error) = &restored {
                tracing::error!(%error, "a state that was imported cannot be read");
            }
            is_new = restored.is_ok();
            is_new
        });
        debug_assert!(
            state.imports.is_sound(),
            "a restore would reject this partial import"
        );
        if is_new {
            self.machine.imported(*self.charter_id.as_bytes(), index);
            self.stray_completion = None;
            state.is_paused |= pauses;
        }
        state.commands |= taken == ImportReply::Imported;
        taken
    }

    /// Ends this charter, unless it has already ended or is itself the winner.
    fn end(&mut self, winner: Charter) -> ItemReply {
        let state = &mut self.state;
        if winner.charter_id != self.charter_id && state.superseded.is_none() {
            let commands = state.commands && !self.machine.is_rebuilt();
            state.superseded = Some(Superseded { winner, commands });
        }
        ItemReply::Verdict
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.state.last
    }

    /// The index of the entry to be applied next.
    pub(crate) fn next(&self) -> u64 {
        self.state.last.map_or(0, |last| last.index + 1)
    }

    /// Returns the last applied membership in its log encoding, and the id of its entry.
    pub(crate) fn membership(&self) -> (&Bytes, Option<LogId>) {
        (&self.state.membership, self.state.membership_at)
    }

    /// The time that commands see, in milliseconds since 1970.
    pub(crate) fn now(&self) -> u64 {
        self.state.now
    }

    /// The total time during which the group has had a leader.
    pub(crate) fn uptime(&self) -> Duration {
        Duration::from_millis(self.state.sessions.uptime())
    }

    pub(crate) fn open_sessions(&self) -> usize {
        self.state.sessions.len()
    }

    /// The last entry in which this replica has run a command or a timer.
    pub(crate) fn last_command(&self) -> Option<u64> {
        self.last_command
    }

    /// The last entry that may have deleted values, which earlier snapshots then still hold.
    pub(crate) fn last_deletion(&self) -> Option<u64> {
        self.last_command.max(self.results_dropped_at)
    }

    /// See [`Sessions::holders`](crate::proto::session::Sessions::holders).
    pub(crate) fn holders(&self) -> Vec<Holder> {
        self.state.sessions.holders()
    }

    /// See [`Machine::has_early_values`].
    pub(crate) fn has_early_values(&self) -> bool {
        self.machine.has_early_values()
    }

    /// Whether a command was ever applied.
    pub(crate) fn has_commands(&self) -> bool {
        self.state.commands
    }

    /// The pending timers. During a pause, and in a charter that has ended, none is due.
    pub(crate) fn timers(&self) -> TimerStatus {
        let mut timers = self.machine.timers().unwrap_or_default();
        if self.state.is_paused || self.state.superseded.is_some() {
            timers.next = None;
        }
        timers
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.state.is_paused
    }

    /// Takes the timers that have run in the last entry.
    pub(super) fn take_fired(&mut self) -> Vec<FiredTimer> {
        std::mem::take(&mut self.fired)
    }

    pub(crate) fn timer_panics(&self) -> &(u32, TimerPanic) {
        &self.timer_panics
    }

    pub(crate) fn used(&self) -> &UsedCommands {
        &self.state.used
    }

    pub(crate) fn superseded(&self) -> Option<&Superseded> {
        self.state.superseded.as_ref()
    }

    pub(crate) fn is_hidden(&self) -> bool {
        self.hidden
    }

    /// Captures the whole state for later encoding. Returns `None` if nothing has been applied or
    /// the applier is broken.
    pub(crate) fn freeze(&self) -> Option<StateImage> {
        let last = self.state.last.filter(|_| !self.broken)?;
        let state = self.state.clone();
        let captured = self.recorder.charge(|| self.machine.snapshot());
        let read_back = State::read_back(captured.read_back);
        Some(StateImage {
            last,
            membership: state.membership.clone(),
            membership_at: state.membership_at,
            encode: Box::new(move |write| {
                // An encoder of types that are all our own fails only where the writer does.
                let encoded = state.encode().map_err(std::io::Error::other)?;
                write.write_all(&encoded)?;
                (captured.encode)(write)
            }),
            read_back: Box::new(move |window| check_readable(read_back, window)),
            events: self
                .journal()
                .and_then(|journal| journal.save(self.charter_id, last.index)),
        })
    }

    /// Like `freeze`, but captures only the user's state, for an export.
    pub(crate) fn image(&self) -> Option<Image> {
        let last = self.state.last.filter(|_| !self.broken)?;
        self.recorder.make_room(&self.machine);
        let captured = self.machine.export(self.state.sessions.uptime());
        let mut image = Image::of(last, captured);
        image.floor = self.floor();
        Some(image)
    }

    /// Returns a closure that decodes the content of a snapshot. The closure is slow and may run
    /// on another thread. Run the resulting [`Replace`], and then call [`restored`](Self::restored).
    pub(super) fn restoring(
        &mut self,
    ) -> impl FnOnce(&mut Window<'_>) -> Result<(State, Replace), FatalError> + Send + 'static + use<>
    {
        self.set_settled(None);
        self.recorder.begin();
        let restore = self.machine.restore_in();
        let recorder = self.recorder.clone();
        move |content| {
            // The decoded state must be the only copy beside the old state.
            recorder.digest_waiting_copy();
            State::restore(content, restore)
        }
    }

    /// Makes the applied state the initial state of a new charter with the given membership.
    pub(crate) fn found(&mut self, charter_id: CharterId, membership: Bytes) {
        self.charter_id = charter_id;
        self.state.membership = membership;
        self.state.membership_at = self.state.last;
    }

    /// Returns the type of the program's events if the journal has not reached the entry at `index`.
    pub(super) fn lacking_events(&self, index: u64) -> Option<Arc<EventType>> {
        let emitter = self.machine.emitter()?;
        let has_reached = lock(&emitter.journal).has_reached(self.charter_id, index);
        (!has_reached).then(|| emitter.of.clone())
    }

    /// Completes a restore that `restoring` began. `events` are those saved with the snapshot.
    pub(super) fn restored(&mut self, state: State, events: Option<SavedEvents>) {
        self.state = state;
        if let (Some(last), Some(mut journal)) = (self.state.last, self.journal()) {
            journal.restored(self.charter_id, last.index, events);
            journal.set_history(last, self.import_tag());
        }
        self.recorder.restored(self.recorded(None));
        self.broken = false;
        self.forget();
    }

    /// Resets the applier to the empty state.
    pub(super) fn reset(&mut self) -> Result<(), FatalError> {
        self.set_settled(None);
        let reset = self.machine.reset();
        reset.map_err(|error| FatalError::restore(&error))?;
        self.hidden = true;
        self.forget();
        self.state = State::default();
        self.broken = false;
        Ok(())
    }

    /// Keeps an in-memory checkpoint to roll back to. This is only an optimization, so failure is
    /// ignored.
    pub(super) fn keep(&mut self) {
        debug_assert!(!self.broken, "a checkpoint must hold only whole entries");
        // A large state must not have a second copy in memory. The next undo reads the snapshot instead.
        if self.recorder.has_costly_copy() {
            return self.forget();
        }
        self.recorder.make_room(&self.machine);
        let is_kept = self.recorder.charge(|| self.machine.keep());
        self.kept = is_kept.then(|| self.state.clone());
    }

    /// The last entry in the checkpoint.
    pub(super) fn kept(&self) -> Option<LogId> {
        self.kept.as_ref()?.last
    }

    /// Restores the checkpoint. Returns `false` if there is no usable checkpoint.
    pub(super) fn roll_back(&mut self) -> bool {
        let Some(kept) = self.kept.take().filter(|_| self.machine.roll_back()) else {
            return false;
        };
        self.state = kept.clone();
        self.machine.set_schema(&self.state.schema);
        self.kept = Some(kept);
        self.recorder.restored(self.recorded(None));
        self.broken = false;
        true
    }

    /// Drops the checkpoint if a snapshot up to `last` makes it obsolete.
    pub(crate) fn forget_until(&mut self, last: LogId) {
        if self.kept().is_some_and(|kept| kept.index <= last.index) {
            self.forget();
        }
    }

    /// Makes the state readable and publishes it, unless readers may already have seen a newer
    /// state.
    pub(crate) fn settle(&mut self) {
        if let Some(emitter) = self.machine.emitter() {
            emitter.charge();
        }
        self.reveal();
        if let Some(last) = self.state.last.filter(|_| !self.hidden) {
            let cursor = Cursor {
                charter: Some(self.charter_id),
                import: Some(self.import_tag()),
                term: Some(last.term),
                ..Cursor::bare(last.index)
            };
            self.machine.publish(cursor);
            self.set_settled(Some(cursor));
        }
    }

    /// The part of `settle` that makes the state readable.
    pub(super) fn reveal(&mut self) {
        let needed = self.copying.as_ref().map_or(0, |index| index.whole_copy());
        if self.hidden && self.state.last >= self.hidden_until && self.next() >= needed {
            self.copying = None;
            self.hidden = false;
            self.hidden_until = None;
            self.machine.mark_readable();
        }
    }

    fn set_settled(&self, cursor: Option<Cursor>) {
        if let Some(mut journal) = self.journal() {
            journal.settled = cursor;
        }
    }

    /// Identifies the last import in a cursor.
    pub(crate) fn import_tag(&self) -> u64 {
        self.state.imports.done().map_or(0, fencing::import_tag)
    }

    /// The [floor](fencing) of the last import.
    pub(crate) fn floor(&self) -> u64 {
        self.state.imports.done().map_or(0, fencing::floor)
    }

    fn journal(&self) -> Option<MutexGuard<'_, Journal>> {
        Some(lock(&self.machine.emitter()?.journal))
    }

    fn hide(&mut self) {
        self.hidden = true;
        self.machine.hide();
    }

    /// Drops the checkpoint.
    pub(crate) fn forget(&mut self) {
        self.kept = None;
        self.machine.forget();
    }
}

/// Takes the content of `scratch`. Small content is copied into an exact-size allocation. Large
/// content is moved, because a copy would cost too much.
fn taken(scratch: &mut Vec<u8>) -> Blob {
    if scratch.len() > MAX_COPIED_REPLY {
        return std::mem::take(scratch).into();
    }
    let taken = scratch.as_slice().into();
    scratch.clear();
    taken
}

/// Values that, if present, go into the digest instead of a batch's outputs.
struct DigestOverrides {
    mark: Option<u64>,
    released: Option<Released>,
}

impl Released {
    /// The reply that enters the digest.
    fn reply(&self) -> Result<ItemReply, EncodeError> {
        Ok(ItemReply::Applied(match self.ends.as_slice() {
            [] => self.bytes.as_slice().into(),
            ends => Outputs::encode(ends, &self.bytes)?.into(),
        }))
    }
}

/// A reply that is cached in case its request is repeated.
struct CachedReply {
    request: Request,
    /// The reply in the [encoding for digests](Released).
    answer: Blob,
    /// The reply for the client, if it differs from `answer`.
    corrected: Option<Blob>,
}

/// The replies to the items of one entry.
#[derive(Debug)]
struct EntryReplies {
    replies: Vec<ItemReply>,
    digest: Digest,
}

impl EntryReplies {
    /// Adds a reply. Returns its encoded form if the reply must be cached.
    fn add(
        &mut self,
        (reply, request): (ItemReply, Option<Request>),
        compared: DigestOverrides,
        scratch: &mut Vec<u8>,
        index: u64,
    ) -> Result<Option<CachedReply>, FatalError> {
        let mut encode = |reply: &ItemReply| {
            let encoded = reply.encode_onto(scratch);
            encoded.map_err(|error| FatalError::malformed(index, &error))?;
            Ok(taken(scratch))
        };
        let encoded = encode(&reply)?;
        let released = compared.released.as_ref().map(Released::reply).transpose();
        let released = released.map_err(|error| FatalError::malformed(index, &error))?;
        let released = released.as_ref().map(&mut encode).transpose()?;
        match (&reply, compared.mark) {
            // The message of a panic may differ between builds, so replicas compare only its position.
            (ItemReply::Panicked { command, .. }, _) => {
                let without_message = ItemReply::Panicked {
                    command: *command,
                    message: String::new(),
                };
                self.digest.add(&encode(&without_message)?);
            }
            (ItemReply::Applied(_), Some(mark)) => self.digest.add(&mark.to_le_bytes()),
            _ => self.digest.add(released.as_ref().unwrap_or(&encoded)),
        }
        self.replies.push(reply);
        let (answer, corrected) = match released {
            Some(released) => (released, Some(encoded)),
            None => (encoded, None),
        };
        Ok(request.map(|request| CachedReply {
            request,
            answer,
            corrected,
        }))
    }
}
