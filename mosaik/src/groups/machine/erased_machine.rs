//! A type-erased state machine whose commands, queries and snapshots are bytes.

use std::{
    any::{Any, type_name},
    fmt, io,
    sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use super::{
    Application, Ctx,
    application::{AskError, Released, Reply, Unencodable, Unknown},
    converted::Converted,
    emitter::Emitter,
    entry::{MAX_CALLS_OUTPUT, MAX_COMMANDS},
    interface::number,
    layer::{AnyState, Layer, LayerCommand, Look},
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
        schema::{Runs, SchemaState, SchemaTag, Selection, Switch},
    },
    rt,
    schema::{Losses, Transcoder},
    wire::{self, DecodeError, Rules},
};

/// Maximum number of commands to preallocate when decoding a batch.
const MAX_PREALLOCATED: usize = 1024;
/// Panic messages are truncated to this size: 1 KiB.
pub(super) const MAX_MESSAGE: usize = 1024;

/// Writes a captured snapshot. May be called repeatedly.
pub(crate) type Encode = Box<dyn Fn(&mut dyn io::Write) -> io::Result<()> + Send>;
/// Replaces the current state with the state in an encoded snapshot.
pub(crate) type Restore = Box<dyn FnOnce(&[u8]) -> Result<(), RestoreError> + Send>;

/// Like [`Restore`], for a state in the given schema.
pub(crate) type RestoreIn = Box<dyn FnOnce(&SchemaState, &[u8]) -> Result<(), RestoreError> + Send>;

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
/// restored and [marked readable](Self::mark_readable).
pub(crate) trait Machine: fmt::Debug + Send + Sync {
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

    /// See [`Application::IS_REBUILT`].
    fn is_rebuilt(&self) -> bool;

    /// Captures a snapshot. Commands are blocked during the capture, but not during encoding.
    fn snapshot(&self) -> Encode;

    /// Like `snapshot`, for a state that leaves the group at this uptime.
    fn export(&self, uptime: u64) -> Encode;

    /// Converts an exported state from an older schema to the current types, as a switch does.
    fn convert_export(&self, _from: &Selection, _bytes: &[u8]) -> Result<Vec<u8>, String> {
        Err("the machine has only one schema".into())
    }

    /// Adapts an exported state to this group's time and uptime. Returns `None` if the state can be
    /// imported as it is.
    fn rebase(&self, bytes: &[u8], now: (u64, u64)) -> Result<Option<Encode>, RestoreError>;

    /// Clones the state for a digest. Commands are blocked during the clone.
    fn freeze(&self) -> FrozenState;

    /// Returns a closure that restores the state. The closure is slow and may run on another
    /// thread.
    fn restore(&mut self) -> Restore;

    /// Checks that `bytes` is a valid state by decoding it.
    fn check_state(&self, bytes: &[u8]) -> Result<(), RestoreError>;

    /// Notifies the restored state that the entry at `index` imported it into the charter
    /// `charter_id`.
    fn imported(&mut self, charter_id: [u8; 16], index: u64);

    /// Resets to the default state, which is hidden from readers until `mark_readable` is called.
    fn reset(&mut self) -> Result<(), RestoreError>;

    /// Makes the state readable again.
    fn mark_readable(&mut self);

    /// Hides the state from readers until `mark_readable` is called.
    fn hide(&mut self);

    /// The value that replicas compare instead of command outputs, if any.
    fn mark(&self) -> Option<u64>;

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

    /// Whether a panic of the last batch needs a snapshot.
    fn take_snapshot_wish(&mut self) -> bool;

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
        Box::new(move |_, bytes| restore(bytes))
    }

    /// Counts the values in the state that the group's schema lacks. Encodes the whole state.
    fn early_values(&self) -> Result<Losses, String> {
        Ok(Losses::new())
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
    #[error("not a snapshot of this version: {0}")]
    Unknown(#[from] DecodeError),
    /// The state cannot be converted to this program's types.
    #[error("{0}")]
    Schema(String),
    /// The state's restore function or `Default` implementation has a bug.
    #[error("restoring the state panicked: {message}")]
    Panicked { message: String },
}

/// Adapts an [`Application`] to [`Machine`]. Clones share the state.
pub(crate) struct ErasedMachine<M> {
    shared: Arc<SharedState<M>>,
    rules: Arc<Rules>,
    released: Option<Released>,
    transcoders: Vec<Option<Arc<Transcoder>>>,
    wants_snapshot: bool,
}

/// Typed read access to the local state. Clones share the state.
pub(crate) struct Local<M> {
    shared: Arc<SharedState<M>>,
    /// Replaces `shared` while the `previous` type runs.
    pub(super) converted: Option<Arc<Converted<M>>>,
}

/// Gives a query read access to the local state.
pub struct Here<'a, M>(&'a SharedState<M>);

struct SharedState<M> {
    slot: RwLock<StateSlot<M>>,
}

struct StateSlot<M> {
    state: M,
    torn: bool,
    /// The checkpoint image. The mutex is needed only because the image may not be `Sync`. The type
    /// is erased so that a state's handles can be declared before its commands.
    kept: Mutex<Option<Box<dyn Any + Send>>>,
}

impl<M: Application> ErasedMachine<M> {
    /// Creates the default state, with plain postcard encoding.
    pub(crate) fn new() -> Self {
        Self::with(Arc::default())
    }

    /// Creates the default state, with the given encoding rules.
    pub(crate) fn with(rules: Arc<Rules>) -> Self {
        Self::holding(M::default(), rules)
    }

    pub(super) fn holding(state: M, rules: Arc<Rules>) -> Self {
        Self {
            shared: SharedState::holding(state),
            rules,
            released: None,
            transcoders: Vec::new(),
            wants_snapshot: false,
        }
    }

    pub(crate) fn local(&self) -> Local<M> {
        Local {
            shared: self.shared.clone(),
            converted: None,
        }
    }
}

impl Local<()> {
    pub(crate) fn nothing() -> Self {
        Self {
            shared: SharedState::holding(()),
            converted: None,
        }
    }
}

impl<M> Local<M> {
    /// Calls `read` on the current state, blocking commands meanwhile. Returns `None` while a
    /// panicked command is being undone.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&M) -> T) -> Option<T> {
        if let Some(converted) = self.converted() {
            return converted.map(|state| read(&state));
        }
        let slot = self.shared.read();
        (!slot.torn).then(|| read(&slot.state))
    }

    /// Read access to the state of the current or the previous type, which never converts.
    pub(crate) fn erased(&self, of: Runs) -> Arc<Look>
    where
        M: Send + Sync + 'static,
    {
        match (&self.converted, self.shared.clone()) {
            (Some(converted), _) if of == Runs::Previous => converted.source(),
            (_, shared) => Arc::new(move |look| shared.look(look)),
        }
    }

    fn converted(&self) -> Option<Option<Arc<M>>> {
        self.converted.as_ref()?.get()
    }

    /// Gives access to data that is not replicated, even while the state is torn. The closure must
    /// not expose replicated data.
    pub(crate) fn beside<T>(&self, look: impl FnOnce(&M) -> T) -> T {
        look(&self.shared.read().state)
    }

    /// Calls `look` on the current state. While a panicked command is being undone, uses the
    /// default state instead.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&M) -> T) -> T
    where
        M: Default,
    {
        if let Some(converted) = self.converted() {
            return look(&converted.unwrap_or_default());
        }
        let slot = self.shared.read();
        if slot.torn {
            drop(slot);
            return look(&M::default());
        }
        look(&slot.state)
    }
}

impl<M> Here<'_, M> {
    /// Calls `look` on the current state. No command is applied until `look` returns.
    ///
    /// # Errors
    /// Fails while a panicked command is being undone.
    pub fn look<T>(&self, look: impl FnOnce(&M) -> T) -> Result<T, AskError> {
        let slot = self.0.read();
        if slot.torn {
            return Err(AskError::Restoring);
        }
        Ok(look(&slot.state))
    }
}

impl<M> SharedState<M> {
    fn holding(state: M) -> Arc<Self> {
        let slot = StateSlot {
            state,
            torn: false,
            kept: Mutex::new(None),
        };
        Arc::new(Self {
            slot: RwLock::new(slot),
        })
    }

    /// Ignores poisoning. Panics under the lock are caught, so a partial change never poisons it.
    fn read(&self) -> RwLockReadGuard<'_, StateSlot<M>> {
        self.slot.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, StateSlot<M>> {
        self.slot.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn replace(&self, mut state: M)
    where
        M: Application,
    {
        let old = {
            let mut slot = self.write();
            state.succeed(&mut slot.state);
            std::mem::replace(&mut slot.state, state)
        };
        if let Err(message) = guarded(|| drop(old)) {
            tracing::warn!(%message, "a state panicked when it was dropped");
        }
    }
}

impl<M: 'static> AnyState for SharedState<M> {
    fn look(&self, look: &mut dyn FnMut(&dyn Any)) {
        let slot = self.read();
        if !slot.torn {
            look(&slot.state);
        }
    }

    fn change(&self, change: &mut dyn FnMut(&mut dyn Any)) {
        change(&mut self.write().state);
    }
}

impl<M: Application> Machine for ErasedMachine<M> {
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
        let commands = decode::<M>(count, commands, numbers)?;
        let mut slot = self.shared.write();
        let mut command = 0;
        let mut reply = Reply::of_commands(self.rules.clone(), std::mem::take(out));
        let applied = guarded(|| {
            let mut ctx = ctx.of_first_command();
            for next in commands {
                if let Some(independent) = &independent {
                    reply.begin();
                    if command == independent.most || reply.released_len() >= MAX_CALLS_OUTPUT {
                        break;
                    }
                }
                reply.transcoder = transcoders.next().flatten();
                ctx.begin_command(command);
                within_layer(&mut slot.state, &ctx, |state| match next {
                    Command::Own(own) => state.run(&ctx, own, &mut reply),
                    Command::Layer(added) => added(state, &ctx, &mut reply),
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
        self.wants_snapshot = reply.wants_snapshot;
        let applied = applied.map(|applied| applied.map_err(|Unencodable(why)| why));
        let applied = applied.flatten();
        self.released = reply.released.filter(|_| applied.is_ok());
        applied.map_err(|message| {
            slot.torn = true;
            CommandError::Panicked { command, message }
        })
    }

    fn run_timer(&mut self, ctx: &Ctx, method: &str, key: &AnyKey) -> Result<(), String> {
        let mut slot = self.shared.write();
        let ran =
            guarded(|| within_layer(&mut slot.state, ctx, |it| it.run_timer(ctx, method, key)));
        let ran = ran.and_then(|ran| ran.ok_or_else(|| "its key has another type".to_owned()));
        slot.torn |= ran.is_err();
        ran
    }

    fn layer(&self) -> Option<(&'static dyn Layer, &dyn AnyState)> {
        Some((M::layer_of_state()?, &*self.shared))
    }

    fn take_snapshot_wish(&mut self) -> bool {
        std::mem::take(&mut self.wants_snapshot)
    }

    fn convert_outputs(&mut self, transcoders: Vec<Option<Arc<Transcoder>>>) {
        self.transcoders = transcoders;
    }

    fn is_rebuilt(&self) -> bool {
        M::IS_REBUILT
    }

    fn time_source(&self) -> Source {
        match M::STEADY_TIME {
            true => Source::Steady,
            false => Source::Wall,
        }
    }

    fn check(&self, count: u32, commands: &[u8], numbers: Numbers<'_>) -> Result<(), CheckError> {
        decode::<M>(count, commands, numbers).map(drop)
    }

    fn query(&self, query: &[u8]) -> Result<Vec<u8>, QueryError> {
        let answered = guarded(|| {
            let mut reply = Reply::of_query(self.rules.clone());
            let here = Here(&self.shared);
            let added = M::layer_of_state().and_then(|layer| {
                here.look(|state| layer.ask(state, query, &mut reply))
                    .transpose()
            });
            match added.map_or_else(|| M::ask(&here, query, &mut reply), Result::flatten) {
                Ok(()) => Ok(reply.bytes),
                Err(AskError::Unknown(why)) => Err(QueryError::Unknown(why)),
                Err(AskError::Restoring) => Err(QueryError::Restoring),
                Err(AskError::Answer(why)) => Err(QueryError::Answer(why)),
            }
        });
        answered.unwrap_or_else(|message| Err(QueryError::Panicked { message }))
    }

    fn snapshot(&self) -> Encode {
        let taken = guarded(|| self.shared.read().state.image());
        self.encoder(taken)
    }

    fn export(&self, uptime: u64) -> Encode {
        self.encoder(guarded(|| {
            let mut image = self.shared.read().state.image();
            M::exported(&mut image, uptime);
            image
        }))
    }

    fn rebase(&self, bytes: &[u8], now: (u64, u64)) -> Result<Option<Encode>, RestoreError> {
        let Some(rebase) = self.shared.read().state.rebase() else {
            return Ok(None);
        };
        let image = guarded(|| wire::decode::<M::Image>(bytes));
        let mut image = image.map_err(|message| RestoreError::Panicked { message })??;
        rebase(&mut image, now);
        Ok(Some(self.encoder(Ok(image))))
    }

    fn freeze(&self) -> FrozenState {
        let taken = guarded(|| self.shared.read().state.image());
        let rules = self.rules.clone();
        let digest = move |ignored: &[String], is_copied: bool| {
            let mut image = taken.as_ref().map_err(String::clone)?;
            let copy;
            if is_copied {
                let mut bytes = Vec::new();
                wire::write(image, &rules, &mut bytes).map_err(|error| error.to_string())?;
                let state = state_of::<M>(&bytes).map_err(|error| error.to_string())?;
                copy = state.image();
                image = &copy;
            }
            wire::digest(image, ignored).map_err(|error| error.to_string())
        };
        FrozenState {
            schema: 0,
            ignored: Vec::new(),
            timers: None,
            digest: Box::new(digest),
        }
    }

    fn restore(&mut self) -> Restore {
        let shared = self.shared.clone();
        Box::new(move |bytes| {
            shared.replace(state_of::<M>(bytes)?);
            Ok(())
        })
    }

    fn check_state(&self, bytes: &[u8]) -> Result<(), RestoreError> {
        let state = state_of::<M>(bytes)?;
        guarded(|| drop(state)).map_err(|message| RestoreError::Panicked { message })
    }

    fn imported(&mut self, charter_id: [u8; 16], index: u64) {
        self.shared.write().state.imported(charter_id, index);
    }

    fn reset(&mut self) -> Result<(), RestoreError> {
        let state = guarded(M::default).map_err(|message| RestoreError::Panicked { message })?;
        self.shared.write().torn = true;
        self.shared.replace(state);
        Ok(())
    }

    fn hide(&mut self) {
        self.shared.write().torn = true;
    }

    fn copy_timers(&self) -> Option<Timers> {
        (!self.shared.read().torn).then(Timers::default)
    }

    fn mark_readable(&mut self) {
        self.shared.write().torn = false;
    }

    fn released(&mut self) -> Option<Released> {
        self.released.take()
    }

    fn mark(&self) -> Option<u64> {
        self.shared.read().state.mark()
    }

    fn publish(&mut self, applied: Cursor) {
        // Take the write lock, which waits for readers, only if there is something to publish.
        if !self.shared.read().state.has_news() {
            return;
        }
        let mut slot = self.shared.write();
        if slot.torn {
            return;
        }
        if let Err(message) = guarded(|| slot.state.publish(applied)) {
            tracing::warn!(%message, "the state panicked while publishing changes");
        }
    }

    fn keep(&mut self) -> bool {
        let kept = guarded(|| self.shared.read().state.image()).ok();
        let is_kept = kept.is_some();
        self.set_kept(kept.map(|kept| Box::new(kept) as Box<dyn Any + Send>));
        is_kept
    }

    fn roll_back(&mut self) -> bool {
        let kept = self.set_kept(None).map(|kept| kept.downcast::<M::Image>());
        let Some(Ok(kept)) = kept else {
            return false;
        };
        let Ok(state) = guarded(|| M::from_image(*kept)) else {
            return false;
        };
        self.shared.replace(state);
        self.keep()
    }

    fn forget(&mut self) {
        drop(self.set_kept(None));
    }
}

impl<M: Application> ErasedMachine<M> {
    /// `taken` is an image, or the message of a panic during its capture.
    fn encoder(&self, taken: Result<M::Image, String>) -> Encode {
        let rules = self.rules.clone();
        Box::new(move |write| {
            let panicked = |message: &String| {
                io::Error::other(format!("taking a snapshot panicked: {message}"))
            };
            let snapshot = taken.as_ref().map_err(panicked)?;
            let number = number(type_name::<M::Image>());
            let mut sink = Sink {
                write,
                error: None,
                copy: rules.reads_back_type(number).then(Vec::new),
            };
            let encoded = guarded(|| {
                wire::write_to(snapshot, &rules, &mut sink)?;
                rules.check_written(number, sink.copy.as_deref().unwrap_or_default())
            });
            match encoded.map_err(|message| panicked(&message))? {
                Ok(()) => Ok(()),
                Err(error) => Err(sink.error.unwrap_or_else(|| {
                    let text = format!("the state cannot be encoded: {error}");
                    io::Error::new(io::ErrorKind::InvalidData, Unencodable(text))
                })),
            }
        })
    }

    fn set_kept(&self, kept: Option<Box<dyn Any + Send>>) -> Option<Box<dyn Any + Send>> {
        let mut slot = self.shared.write();
        let slot = slot.kept.get_mut().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(slot, kept)
    }
}

impl<M> Clone for ErasedMachine<M> {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            rules: self.rules.clone(),
            released: None,
            transcoders: Vec::new(),
            wants_snapshot: false,
        }
    }
}

impl<M> Clone for Local<M> {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            converted: self.converted.clone(),
        }
    }
}

impl<M> fmt::Debug for ErasedMachine<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ErasedMachine").finish_non_exhaustive()
    }
}

impl<M> fmt::Debug for Here<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Here").finish_non_exhaustive()
    }
}

impl<M> fmt::Debug for Local<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local").finish_non_exhaustive()
    }
}

pub(super) fn state_of<M: Application>(bytes: &[u8]) -> Result<M, RestoreError> {
    let restored = guarded(|| wire::decode::<M::Image>(bytes).map(M::from_image));
    let state = restored.map_err(|message| RestoreError::Panicked { message })??;
    Ok(state)
}

/// A decoded command.
enum Command<Own> {
    Own(Own),
    Layer(LayerCommand),
}

/// Runs a command or a timer between the hooks of the state's layer.
#[inline]
fn within_layer<M: Application, T>(state: &mut M, ctx: &Ctx, run: impl FnOnce(&mut M) -> T) -> T {
    let Some(layer) = M::layer_of_state() else {
        return run(state);
    };
    layer.begin(state, ctx);
    let result = run(state);
    layer.end(state, ctx);
    result
}

/// Decodes a whole batch. Does not allocate for a single command, which is the common case.
fn decode<M: Application>(
    count: u32,
    bytes: &[u8],
    numbers: Numbers<'_>,
) -> Result<impl Iterator<Item = Command<M::Operation>> + use<M>, CheckError> {
    if count > MAX_COMMANDS {
        return Err(CheckError::TooMany { count });
    }
    let decoded = guarded(|| {
        // `count` is untrusted, so do not preallocate from it alone.
        let (mut first, mut others) = (None, Vec::new());
        let mut rest = bytes;
        for _ in 0..count {
            let (command, left) = match M::layer_of_state().and_then(|it| it.decode(rest)) {
                Some(added) => added.map(|(it, left)| (Command::Layer(it), left))?,
                None => M::decode(rest).map(|(it, left)| (Command::Own(it), left))?,
            };
            if M::NAMED {
                numbers(Unknown::number(rest)?.0);
            }
            match &first {
                None => {
                    first = Some(command);
                    // Estimate the number of remaining commands from the size of the first.
                    let estimate = left.len() / (rest.len() - left.len()).max(1);
                    others.reserve((count as usize - 1).min(estimate).min(MAX_PREALLOCATED));
                }
                Some(_) => others.push(command),
            }
            rest = left;
        }
        match rest.len() {
            0 => Ok(first.into_iter().chain(others)),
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

/// A writer that keeps the I/O error, which the encoder would discard.
struct Sink<'a> {
    write: &'a mut dyn io::Write,
    error: Option<io::Error>,
    /// A copy of the written bytes, if they must be verified by decoding.
    copy: Option<Vec<u8>>,
}

impl io::Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.write.write(bytes) {
            Ok(written) => {
                if let Some(copy) = &mut self.copy {
                    copy.extend_from_slice(&bytes[..written]);
                }
                Ok(written)
            }
            Err(error) => {
                let kind = error.kind();
                self.error = Some(error);
                Err(kind.into())
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write.flush()
    }
}
