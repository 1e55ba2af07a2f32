//! A type-erased state machine whose commands, queries and snapshots are bytes.

use std::{
    any::Any,
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

#[cfg(test)]
use super::{Application, Local};
use super::{
    Ctx,
    application::{AskError, Released, Reply, Unencodable, Unknown},
    captured::Captured,
    decoded::{DecodedBatch, Queue},
    emitter::Emitter,
    entry::{MAX_CALLS_OUTPUT, MAX_COMMANDS},
    layer::{AnyState, Layer},
    local::{AnyLocal, SharedState, StateSlot},
    outage::{Outage, StateCopy},
    state_type::{DynImage, DynState, StateType},
    timers::{Fired, Firing, TimerStatus},
};
use crate::{
    groups::{
        common::status::TimerPanic,
        proto::{
            comparison::Typed,
            cursor::Cursor,
            group_time::Source,
            timers::{AnyKey, Timers},
        },
        schema::{SchemaState, SchemaTag, Selection, Switch},
    },
    rt,
    schema::{Losses, Transcoder},
    wire::{self, DecodeError, DigestKind, Rules, Window},
};

/// Maximum number of commands to preallocate when decoding a batch.
const MAX_PREALLOCATED: usize = 1024;
/// Panic messages are truncated to this size: 1 KiB.
pub(super) const MAX_MESSAGE: usize = 1024;

/// Writes a captured snapshot. May be called repeatedly.
pub(crate) type Encode = Box<dyn Fn(&mut dyn io::Write) -> io::Result<()> + Send>;
/// Checks that this program can restore the bytes that an [`Encode`] wrote.
pub(crate) type ReadBack = Box<dyn FnOnce(&mut Window<'_>) -> Result<(), String> + Send>;
/// Decodes the state in a snapshot, and changes nothing.
pub(crate) type Restore = Box<dyn FnOnce(&mut Window<'_>) -> Result<Replace, RestoreError> + Send>;
/// Replaces the current state with a decoded state.
pub(crate) type Replace = Box<dyn FnOnce() + Send>;

/// Like [`Restore`], for a state in the given schema.
pub(crate) type RestoreIn =
    Box<dyn FnOnce(&SchemaState, &mut Window<'_>) -> Result<Replace, RestoreError> + Send>;

/// A callback that receives the method number of each named command, in order.
pub(crate) type Numbers<'a> = &'a mut dyn FnMut(u64);

/// Tracks commands that share an item but succeed or fail independently.
#[derive(Debug)]
pub(crate) struct IndependentCalls {
    /// Maximum number of commands to apply. Applying also stops once the outputs reach
    /// [`MAX_CALLS_OUTPUT`].
    pub(crate) most: u32,
    /// The end offset of each applied command's output.
    pub(crate) ends: Vec<usize>,
}

/// Digests a clone of a state, without the given fields. If the flag is set, digests the copy that
/// encoding and decoding makes of the clone.
type Digest = Box<dyn Fn(&[String], bool) -> Result<u64, String> + Send>;

/// A clone of a state, to be compared with the states of other replicas.
pub(crate) struct FrozenState {
    /// Identifies the state's type and the ignored fields.
    pub(super) schema: u64,
    /// The fields that the group's schema lacks. A restored replica has no values in these fields.
    pub(super) ignored: Vec<String>,
    /// The pending timers, if the group has timer methods.
    pub(super) timers: Option<Timers>,
    digest: Digest,
}

impl FrozenState {
    pub(crate) fn digest(&self) -> Result<Typed, String> {
        self.typed(false)
    }

    /// The digest of the state after it was encoded and decoded.
    pub(crate) fn digest_of_copy(&self) -> Result<Typed, String> {
        self.typed(true)
    }

    fn typed(&self, is_copied: bool) -> Result<Typed, String> {
        let mut digest = guarded(|| (self.digest)(&self.ignored, is_copied)).flatten()?;
        if let Some(timers) = &self.timers {
            digest = wire::digest(&(digest, timers), &[]).map_err(|error| error.to_string())?;
        }
        Ok(Typed {
            schema: self.schema,
            digest,
        })
    }
}

/// A type-erased state machine.
///
/// If a command panics, the state is *torn*. A torn state is hidden from readers until it is
/// restored and [marked readable](Self::mark_readable). Local readers block meanwhile, so only
/// [`replay`](super::replay) may apply commands to a state that has readers.
pub(crate) trait Machine: fmt::Debug + Send + Sync {
    /// Returns another machine with the same state.
    fn share(&self) -> Box<dyn Machine>;

    fn outage(&self) -> &Arc<Outage>;

    /// Applies `count` commands in order and appends their outputs to `out`. If any command is
    /// unknown, none is applied.
    ///
    /// `numbers` is called for each named command. If `independent` is given, the commands are
    /// independent calls.
    fn apply(
        &mut self,
        ctx: &Ctx,
        count: u32,
        commands: &[u8],
        out: &mut Vec<u8>,
        numbers: Numbers<'_>,
        independent: Option<&mut IndependentCalls>,
    ) -> Result<(), CommandError>;

    /// Runs one timer method. An error is the message of a panic, and the state is then torn.
    fn run_timer(&mut self, ctx: &Ctx, method: &str, key: &AnyKey) -> Result<(), String>;

    /// Runs the timers that are due at the time of `ctx`. By default, a machine keeps no timers.
    fn fire(&mut self, _ctx: &Ctx, _firing: Firing) -> Result<Fired, FireError> {
        Ok(Fired::default())
    }

    /// Returns `None` if the program has no timer methods.
    fn timers(&self) -> Option<TimerStatus> {
        None
    }

    /// Returns the pending timers, as they are between two items. Returns `None` while the state is torn.
    fn copy_timers(&self) -> Option<Timers>;

    /// Checks that the bytes hold `count` commands that this version knows. `numbers` is called for
    /// each named command.
    fn check(&self, count: u32, commands: &[u8], numbers: Numbers<'_>) -> Result<(), CheckError>;

    fn query(&self, query: &[u8]) -> Result<Vec<u8>, QueryError>;

    /// The kind of clock behind the time that commands see.
    fn time_source(&self) -> Source;

    /// See [`Application::IS_REBUILT`](super::Application::IS_REBUILT).
    fn is_rebuilt(&self) -> bool;

    /// Captures a snapshot. Commands are blocked during the capture, but not during encoding.
    fn snapshot(&self) -> Captured;

    /// Like `snapshot`, for a state that leaves the group at this uptime.
    fn export(&self, uptime: u64) -> Captured;

    /// Converts an exported state from an older schema to the current types, as a switch does.
    fn convert_export(&self, _from: &Selection, _bytes: &[u8]) -> Result<Vec<u8>, String> {
        Err("the machine has only one schema".into())
    }

    /// Adapts an exported state to this group's time and uptime. Returns `None` if the state can be
    /// imported as it is.
    fn rebase(&self, bytes: &[u8], now: (u64, u64)) -> Result<Option<Captured>, RestoreError>;

    /// Clones the state for a digest. Commands are blocked during the clone.
    fn freeze(&self) -> FrozenState;

    /// Returns a closure that decodes a state. The closure is slow and may run on another
    /// thread.
    fn restore(&mut self) -> Restore;

    /// Checks that `bytes` is a valid state by decoding it.
    fn check_state(&self, bytes: &[u8]) -> Result<(), RestoreError>;

    /// Notifies the restored state that the entry at `index` imported it into the charter
    /// `charter_id`.
    fn imported(&mut self, charter_id: [u8; 16], index: u64);

    /// Resets to the default state, which is hidden from readers until `mark_readable` is called.
    fn reset(&mut self) -> Result<(), RestoreError>;

    /// Leaves a readable state to local readers until `mark_readable` is called, and puts a hidden
    /// default state in its place.
    fn set_aside(&mut self) -> Result<(), RestoreError>;

    /// Makes the state readable again.
    fn mark_readable(&mut self);

    /// Hides the state from readers until `mark_readable` is called.
    fn hide(&mut self);

    /// The value that replicas compare instead of command outputs, if any.
    fn mark(&self) -> Option<u64>;

    /// The slots of the collections that are not empty, in a state that this program has encoded, or else in the running state.
    fn filled_slots(&self, encoded: Option<&[u8]>) -> Result<Vec<usize>, RestoreError>;

    /// Takes the last batch's outputs in the released version's encoding, if that encoding differs.
    /// Replicas then compare these bytes instead.
    fn released(&mut self) -> Option<Released>;

    /// Publishes the state as of entry `applied` to lock-free readers, unless the state is torn.
    fn publish(&mut self, applied: Cursor);

    /// Keeps an in-memory checkpoint to [roll back](Self::roll_back) to. Returns whether that
    /// succeeded.
    fn keep(&mut self) -> bool;

    /// Restores the checkpoint and retains it. Returns `false` if there is no usable checkpoint.
    fn roll_back(&mut self) -> bool;

    /// Drops the checkpoint.
    fn forget(&mut self);

    /// Drops the checkpoint's copy of the state, from any thread. A later [`roll_back`](Self::roll_back) then returns `false`.
    fn drop_kept_state(&self);

    /// Frees a state that a panic has torn, so that the undo does not hold two states.
    fn drop_torn_state(&mut self) -> Result<(), RestoreError>;

    /// The emitter of the program's newest event type, if the program declares events.
    fn emitter(&self) -> Option<&Emitter> {
        None
    }

    /// The layer of the newest type that has one, with the state of that type.
    fn layer(&self) -> Option<(&'static dyn Layer, &dyn AnyState)>;

    /// Whether the leader must refuse these commands for now, because the state has no room for them.
    /// `now` reads the wall clock, in milliseconds since 1970.
    fn lacks_room(&self, _count: u32, _commands: &[u8], _now: &dyn Fn() -> u64) -> bool {
        false
    }

    /// Whether the last batch has completed an effect that this state has not caused.
    fn take_stray_completion(&mut self) -> bool;

    /// Sets the conversion of each output of the next batch.
    fn convert_outputs(&mut self, _transcoders: Vec<Option<Arc<Transcoder>>>) {}

    /// The schema of the commands that this machine accepts now. By default, a machine knows only the
    /// base.
    fn schema(&self) -> SchemaTag {
        SchemaTag::default()
    }

    /// Sets the schema of all further commands, outputs and snapshots.
    fn set_schema(&mut self, _schema: &SchemaState) {}

    /// Like `restore`, and also sets the schema.
    fn restore_in(&mut self) -> RestoreIn {
        let restore = self.restore();
        Box::new(move |_, window| restore(window))
    }

    /// Counts the values in the state that the group's schema lacks. Encodes the whole state.
    fn early_values(&self) -> Result<Losses, String> {
        Ok(Losses::new())
    }

    /// Whether a snapshot would omit values that a replay restores. Before a switch, this encodes the whole state.
    fn has_early_values(&self) -> bool {
        // If the state cannot be encoded, the snapshot fails and reports that.
        self.early_values().is_ok_and(|losses| !losses.is_empty())
    }

    /// Checks that a switch would succeed, and changes nothing.
    fn check_switch(&self, _switch: &Switch) -> Result<(), SwitchError> {
        Err(SwitchError::Unfit("the machine has only one schema".into()))
    }

    /// Converts the state for a switch. The caller then sets the schema.
    fn switch(&mut self, switch: &Switch) -> Result<(), SwitchError> {
        self.check_switch(switch)
    }
}

/// Why a machine did not switch. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SwitchError {
    /// This program cannot follow the switch, although other members may.
    #[error("{0}")]
    Unfit(String),
    /// The state cannot be converted on any member.
    #[error("{0}")]
    Failed(String),
}

/// Why a batch was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CommandError {
    /// Nothing was applied.
    #[error(transparent)]
    Unknown(#[from] CheckError),
    /// The state is torn.
    #[error("command {command} of a batch panicked: {message}")]
    Panicked {
        /// The command's position in the batch.
        command: u32,
        /// The panic message, truncated to 1 KiB.
        message: String,
    },
}

/// Why the due timers were not fired.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FireError {
    /// No timer has run.
    #[error(transparent)]
    Unknown(#[from] CheckError),
    /// The state is torn.
    #[error("{}", panic.message)]
    Panicked {
        /// The timer's position in the firing.
        command: u32,
        panic: TimerPanic,
    },
}

/// Why a batch is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CheckError {
    /// The sender knows commands that this version does not, or is faulty: update this member.
    #[error("not a command of this version: {0}")]
    Unknown(#[from] Unknown),
    /// The sender is faulty.
    #[error("{extra} bytes follow the commands of a batch")]
    Trailing { extra: usize },
    /// Split the commands into several batches.
    #[error("{count} commands are more than the {MAX_COMMANDS} of a batch")]
    TooMany { count: u32 },
    /// The commands cannot be converted to this program's types.
    #[error("{0}")]
    Schema(String),
    /// The command type's `Deserialize` implementation has a bug.
    #[error("decoding a command panicked: {message}")]
    Panicked { message: String },
}

/// Why a query has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum QueryError {
    /// The sender knows queries that this version does not, or is faulty.
    #[error("not a query of this version: {0}")]
    Unknown(#[source] Unknown),
    /// A panicked command is being undone. Retry afterwards.
    #[error("the state is being restored")]
    Restoring,
    /// The query has a bug. The state is unaffected.
    #[error("the query panicked: {message}")]
    Panicked { message: String },
    /// Use types that postcard supports.
    #[error("no answer: {0}")]
    Answer(#[source] Unencodable),
}

/// Why a state was not restored. The previous state is left in place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RestoreError {
    /// The snapshot comes from a version that this one cannot read: update this member.
    #[error("not a snapshot of this version: {}", .0.for_member())]
    Unknown(#[from] DecodeError),
    /// The state cannot be converted to this program's types.
    #[error("{0}")]
    Schema(String),
    /// The state's restore function or `Default` implementation has a bug.
    #[error("restoring the state panicked: {message}")]
    Panicked { message: String },
}

/// Converts a state of the `previous` type.
pub(super) type IntoCurrent = fn(Box<dyn Any>) -> Box<dyn DynState>;

/// Adapts an [`Application`](super::Application) to [`Machine`]. Clones share the state.
pub(crate) struct ErasedState {
    of: &'static StateType,
    pub(super) local: AnyLocal,
    /// Set for a `previous` type.
    pub(super) into_current: Option<IntoCurrent>,
    rules: Arc<Rules>,
    released: Option<Released>,
    transcoders: Vec<Option<Arc<Transcoder>>>,
    has_stray_completion: bool,
    /// Whether the last copy was costly, or the last restored snapshot was large.
    is_large: Arc<AtomicBool>,
}

#[cfg(test)]
impl ErasedState {
    /// Creates the default state, with plain postcard encoding.
    pub(crate) fn new<M: Application>() -> Self {
        Self::with::<M>(Arc::default())
    }

    pub(crate) fn with<M: Application>(rules: Arc<Rules>) -> Self {
        Self::of(StateType::of::<M>(), rules)
    }

    pub(crate) fn local<M: Application>(&self) -> Local<M> {
        self.local.typed()
    }
}

impl ErasedState {
    /// Creates the default state, with the given encoding rules.
    pub(super) fn of(of: &'static StateType, rules: Arc<Rules>) -> Self {
        Self {
            of,
            local: (of.share)(),
            into_current: None,
            rules,
            released: None,
            transcoders: Vec::new(),
            has_stray_completion: false,
            is_large: Arc::default(),
        }
    }

    /// Copies the state. An error is the message of a panic.
    fn image(&self) -> Result<Box<dyn DynImage>, String> {
        let shared = self.local.shared.clone();
        let is_large = self.is_large.clone();
        rt::copying(is_large.load(Relaxed), move || {
            let slot = shared.read();
            let began = rt::now();
            let image = guarded(|| slot.state.image());
            is_large.store(began.elapsed() >= rt::COSTLY_COPY, Relaxed);
            image
        })
    }

    fn captured(&self, taken: Result<Box<dyn DynImage>, String>) -> Captured {
        Captured::new(self.of, self.rules.clone(), taken)
    }

    /// Applies a decoded batch. See [`Machine::apply`].
    fn run(
        &mut self,
        ctx: &Ctx,
        batch: DecodedBatch<'_>,
        mut transcoders: impl Iterator<Item = Option<Arc<Transcoder>>>,
        out: &mut Vec<u8>,
        mut independent: Option<&mut IndependentCalls>,
    ) -> Result<(), CommandError> {
        let layer = (self.of.layer)();
        let mut slot = self.local.shared.write();
        let mut command = 0;
        let mut reply = Reply::of_commands(self.rules.clone(), std::mem::take(out));
        let applied = guarded(|| {
            let mut ctx = ctx.of_first_command();
            // The closure owns the batch, so a panic in the drop of a command is caught too.
            let mut batch = batch;
            while command < batch.len() {
                if let Some(independent) = &independent {
                    reply.begin();
                    if command == independent.most || reply.released_len() >= MAX_CALLS_OUTPUT {
                        break;
                    }
                }
                reply.transcoder = transcoders.next().flatten();
                ctx.begin_command(command);
                within_layer(layer, &mut slot.state, &ctx, |state| {
                    batch.run(command, state, &ctx, &mut reply)
                })?;
                command += 1;
                if let Some(independent) = &mut independent {
                    reply.report_lost_event(ctx.lost_event.take());
                    reply.end(&mut independent.ends);
                }
            }
            reply.report_lost_event(ctx.lost_event.take());
            Ok(())
        });
        *out = reply.bytes;
        self.has_stray_completion = reply.has_stray_completion;
        let applied = applied.map(|applied| applied.map_err(|Unencodable(why)| why));
        let applied = applied.flatten();
        self.released = reply.released.filter(|_| applied.is_ok());
        applied.map_err(|message| {
            self.tear(&mut slot);
            CommandError::Panicked { command, message }
        })
    }

    #[cold]
    fn tear(&self, slot: &mut StateSlot) {
        // A state that was hidden before stays hidden after the undo, so its readers must not wait.
        if !std::mem::replace(&mut slot.torn, true) {
            self.local.outage.begin_undo();
        }
    }

    fn default_state(&self) -> Result<Box<dyn DynState>, RestoreError> {
        guarded(self.of.default).map_err(|message| RestoreError::Panicked { message })
    }

    /// Lets the layer answer a query, or else the state.
    fn ask(&self, query: &[u8], reply: &mut Reply) -> Result<(), AskError> {
        if let Some(layer) = (self.of.layer)() {
            let slot = self.local.shared.read_whole().ok_or(AskError::Restoring)?;
            if let Some(answered) = layer.ask(&slot.state, query, reply) {
                return answered;
            }
        }
        (self.of.ask)(&self.local.shared, query, reply)
    }
}

impl Machine for ErasedState {
    fn share(&self) -> Box<dyn Machine> {
        Box::new(self.clone())
    }

    fn outage(&self) -> &Arc<Outage> {
        &self.local.outage
    }

    fn apply(
        &mut self,
        ctx: &Ctx,
        count: u32,
        commands: &[u8],
        out: &mut Vec<u8>,
        numbers: Numbers<'_>,
        mut independent: Option<&mut IndependentCalls>,
    ) -> Result<(), CommandError> {
        let mut transcoders = std::mem::take(&mut self.transcoders).into_iter();
        let mut applied = Ok(());
        (self.of.with_queue)(&mut |queue| {
            applied = match decode(self.of, queue, count, commands, numbers) {
                Ok(batch) => self.run(ctx, batch, &mut transcoders, out, independent.take()),
                Err(error) => Err(error.into()),
            };
        });
        applied
    }

    fn run_timer(&mut self, ctx: &Ctx, method: &str, key: &AnyKey) -> Result<(), String> {
        let mut slot = self.local.shared.write();
        let ran = guarded(|| {
            within_layer((self.of.layer)(), &mut slot.state, ctx, |it| {
                it.run_timer(ctx, method, key)
            })
        });
        let ran = ran.and_then(|ran| ran.ok_or_else(|| "its key has another type".to_owned()));
        if ran.is_err() {
            self.tear(&mut slot);
        }
        ran
    }

    fn layer(&self) -> Option<(&'static dyn Layer, &dyn AnyState)> {
        Some(((self.of.layer)()?, &self.local.shared))
    }

    fn take_stray_completion(&mut self) -> bool {
        std::mem::take(&mut self.has_stray_completion)
    }

    fn convert_outputs(&mut self, transcoders: Vec<Option<Arc<Transcoder>>>) {
        self.transcoders = transcoders;
    }

    fn is_rebuilt(&self) -> bool {
        self.of.is_rebuilt
    }

    fn time_source(&self) -> Source {
        match self.of.has_steady_time {
            true => Source::Steady,
            false => Source::Wall,
        }
    }

    fn check(&self, count: u32, commands: &[u8], numbers: Numbers<'_>) -> Result<(), CheckError> {
        let mut checked = Ok(());
        (self.of.with_queue)(&mut |queue| {
            checked = decode(self.of, queue, count, commands, numbers).map(drop);
        });
        checked
    }

    fn query(&self, query: &[u8]) -> Result<Vec<u8>, QueryError> {
        let answered = guarded(|| {
            let mut reply = Reply::of_query(self.rules.clone());
            match self.ask(query, &mut reply) {
                Ok(()) => Ok(reply.bytes),
                Err(AskError::Unknown(why)) => Err(QueryError::Unknown(why)),
                Err(AskError::Restoring) => Err(QueryError::Restoring),
                Err(AskError::Answer(why)) => Err(QueryError::Answer(why)),
            }
        });
        answered.unwrap_or_else(|message| Err(QueryError::Panicked { message }))
    }

    fn snapshot(&self) -> Captured {
        self.captured(self.image())
    }

    fn export(&self, uptime: u64) -> Captured {
        if self.local.is_lost() {
            return self.captured(Err("the panic of a command has not been undone".into()));
        }
        let exported =
            |mut image: Box<dyn DynImage>| guarded(|| image.exported(uptime)).map(|()| image);
        self.captured(self.image().and_then(exported))
    }

    fn rebase(&self, bytes: &[u8], now: (u64, u64)) -> Result<Option<Captured>, RestoreError> {
        let Some(rebase) = self.local.shared.read().state.rebase() else {
            return Ok(None);
        };
        let image = guarded(|| (self.of.decode_image)(&mut Window::of(bytes)));
        let mut image = image.map_err(|message| RestoreError::Panicked { message })??;
        rebase(&mut *image, now);
        Ok(Some(self.captured(Ok(image))))
    }

    fn freeze(&self) -> FrozenState {
        let taken = self.image();
        let rules = self.rules.clone();
        let of = self.of;
        let digest = move |ignored: &[String], is_copied: bool| {
            let mut image = taken.as_ref().map_err(String::clone)?;
            let copy;
            if is_copied {
                let mut bytes = Vec::new();
                image
                    .write(&rules, &mut bytes)
                    .map_err(|error| error.to_string())?;
                let state = state_of(of, &bytes).map_err(|error| error.to_string())?;
                drop(bytes);
                copy = state.image();
                image = &copy;
            }
            image
                .digest(ignored, DigestKind::Replica)
                .map_err(|error| error.to_string())
        };
        FrozenState {
            schema: 0,
            ignored: Vec::new(),
            timers: None,
            digest: Box::new(digest),
        }
    }

    fn restore(&mut self) -> Restore {
        let shared = self.local.shared.clone();
        let of = self.of;
        let is_large = self.is_large.clone();
        Box::new(move |window| {
            is_large.store(window.remaining() as u64 >= rt::LARGE_ENCODING, Relaxed);
            let state = state_in(of, window)?;
            Ok(Box::new(move || replace(&shared, state)))
        })
    }

    fn check_state(&self, bytes: &[u8]) -> Result<(), RestoreError> {
        let state = state_of(self.of, bytes)?;
        guarded(|| drop(state)).map_err(|message| RestoreError::Panicked { message })
    }

    fn imported(&mut self, charter_id: [u8; 16], index: u64) {
        self.local.shared.write().state.imported(charter_id, index);
    }

    fn reset(&mut self) -> Result<(), RestoreError> {
        let state = self.default_state()?;
        self.local.shared.write().torn = true;
        replace(&self.local.shared, state);
        Ok(())
    }

    fn set_aside(&mut self) -> Result<(), RestoreError> {
        if self.local.shared.read().torn {
            return Ok(());
        }
        let mut state = self.default_state()?;
        let into_current = self.into_current;
        let mut slot = self.local.shared.write();
        slot.torn = true;
        slot.state.hand_over(&mut *state);
        self.local.outage.begin_restore(Box::new(move || {
            let former = match into_current {
                Some(convert) => guarded(|| convert(state))
                    .inspect_err(|why| {
                        tracing::error!(why, "converting the previous state panicked")
                    })
                    .ok()?,
                None => state,
            };
            Some(StateCopy::from(former as Box<dyn Any + Send + Sync>))
        }));
        Ok(())
    }

    fn hide(&mut self) {
        self.local.shared.write().torn = true;
    }

    fn copy_timers(&self) -> Option<Timers> {
        (!self.local.shared.read().torn).then(Timers::default)
    }

    fn mark_readable(&mut self) {
        self.local.shared.write().torn = false;
        dropping(|| self.local.outage.end());
    }

    fn released(&mut self) -> Option<Released> {
        self.released.take()
    }

    fn mark(&self) -> Option<u64> {
        self.local.shared.read().state.mark()
    }

    fn filled_slots(&self, encoded: Option<&[u8]>) -> Result<Vec<usize>, RestoreError> {
        Ok(match encoded {
            Some(bytes) => state_of(self.of, bytes)?.filled_slots(),
            None => self.local.shared.read().state.filled_slots(),
        })
    }

    fn publish(&mut self, applied: Cursor) {
        // Take the write lock, which waits for readers, only if there is something to publish.
        if !self.local.shared.read().state.has_news() {
            return;
        }
        let mut slot = self.local.shared.write();
        if slot.torn {
            return;
        }
        if let Err(message) = guarded(|| slot.state.publish(applied)) {
            tracing::warn!(%message, "the state panicked while publishing changes");
        }
    }

    fn keep(&mut self) -> bool {
        let kept = self.image().ok();
        let is_kept = kept.is_some();
        dropping(|| drop(self.local.shared.set_kept(kept)));
        is_kept
    }

    fn roll_back(&mut self) -> bool {
        let Some(kept) = self.local.shared.set_kept(None) else {
            return false;
        };
        let Ok(state) = guarded(|| kept.into_state()) else {
            return false;
        };
        replace(&self.local.shared, state);
        self.keep()
    }

    fn forget(&mut self) {
        self.drop_kept_state();
    }

    fn drop_torn_state(&mut self) -> Result<(), RestoreError> {
        self.reset()
    }

    fn drop_kept_state(&self) {
        dropping(|| drop(self.local.shared.set_kept(None)));
    }
}

impl Clone for ErasedState {
    fn clone(&self) -> Self {
        Self {
            of: self.of,
            local: self.local.clone(),
            into_current: self.into_current,
            rules: self.rules.clone(),
            released: None,
            transcoders: Vec::new(),
            has_stray_completion: false,
            is_large: self.is_large.clone(),
        }
    }
}

impl fmt::Debug for ErasedState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ErasedState").finish_non_exhaustive()
    }
}

fn replace(shared: &SharedState, mut state: Box<dyn DynState>) {
    shared.write().state.hand_over(&mut *state);
    // The box now holds the old state.
    dropping(|| drop(state));
}

/// Runs code that drops a state or an image.
pub(crate) fn dropping(run: impl FnOnce()) {
    if let Err(message) = guarded(run) {
        tracing::warn!(%message, "a state panicked when it was dropped");
    }
}

pub(super) fn state_of(of: &StateType, bytes: &[u8]) -> Result<Box<dyn DynState>, RestoreError> {
    state_in(of, &mut Window::of(bytes))
}

fn state_in(of: &StateType, window: &mut Window<'_>) -> Result<Box<dyn DynState>, RestoreError> {
    let restored = guarded(|| (of.decode_image)(window).map(DynImage::into_state));
    let state = restored.map_err(|message| RestoreError::Panicked { message })??;
    Ok(state)
}

/// Runs a command or a timer between the hooks of the state's layer.
#[inline]
fn within_layer<T>(
    layer: Option<&dyn Layer>,
    state: &mut dyn DynState,
    ctx: &Ctx,
    run: impl FnOnce(&mut dyn DynState) -> T,
) -> T {
    let Some(layer) = layer else {
        return run(state);
    };
    layer.begin(state, ctx);
    let result = run(state);
    layer.end(state, ctx);
    result
}

/// Decodes a whole batch. Does not allocate for a single command, which is the common case.
fn decode<'a>(
    of: &StateType,
    queue: &'a mut dyn Queue,
    count: u32,
    bytes: &[u8],
    numbers: Numbers<'_>,
) -> Result<DecodedBatch<'a>, CheckError> {
    if count > MAX_COMMANDS {
        return Err(CheckError::TooMany { count });
    }
    let decoded = guarded(|| {
        let layer = (of.layer)();
        let mut batch = DecodedBatch::new(queue);
        let mut rest = bytes;
        for position in 0..count {
            let left = batch.push(layer, rest)?;
            if of.is_named {
                numbers(Unknown::number(rest)?.0);
            }
            if position == 0 && count > 1 {
                // `count` is untrusted, so estimate the remaining commands from the size of the first.
                let estimate = left.len() / (rest.len() - left.len()).max(1);
                batch.reserve((count as usize - 1).min(estimate).min(MAX_PREALLOCATED));
            }
            rest = left;
        }
        match rest.len() {
            0 => Ok(batch),
            extra => Err(CheckError::Trailing { extra }),
        }
    });
    decoded.map_err(|message| CheckError::Panicked { message })?
}

/// Runs user code and converts a panic into its message.
pub(super) fn guarded<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    rt::caught(run).map_err(|panic| {
        let text = rt::panic_text(&*panic).unwrap_or("no message");
        text[..text.floor_char_boundary(MAX_MESSAGE)].into()
    })
}
