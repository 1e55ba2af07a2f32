//! Runs the code of one state type on commands, queries and snapshots that are bytes.
//!
//! This file takes the state's lock and catches the panics of user code. All bytes here are in the
//! type's own encoding. The [`Machine`](super::Machine) converts them from and to the group's schema.

use std::{
    any::Any,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt,
    schema::Transcoder,
    wire::{Rules, Window},
};

use super::{
    Ctx,
    annex::EncodeLeases,
    application::{AskError, Released, Reply, Unencodable, Unknown},
    captured::Captured,
    decoded::{DecodedBatch, Queue},
    entry::{MAX_CALLS_OUTPUT, MAX_COMMANDS},
    error::{CheckError, CommandError, QueryError, RestoreError},
    layer::{AnyState, Layer},
    levels::{decode_image, digest_image, encode_annex},
    local::{AnyLocal, SharedState, StateSlot},
    outage::StateCopy,
    state_type::{DynImage, DynState, StateType},
};
use crate::{
    common::guard::{dropping, guarded, guarded_command},
    proto::{cursor::Cursor, level::Level, timers::AnyKey},
};

/// Maximum number of commands to preallocate when decoding a batch.
const MAX_PREALLOCATED: usize = 1024;

/// Replaces the current state with a decoded state.
pub(crate) type Replace = Box<dyn FnOnce() + Send>;

/// A callback that receives the method number of each named command, in order.
pub(crate) type Numbers<'a> = &'a mut dyn FnMut(u64);

/// Tracks commands that share an item but succeed or fail independently.
#[derive(Debug)]
pub struct IndependentCalls {
    /// Maximum number of commands to apply. Applying also stops once the outputs reach
    /// [`MAX_CALLS_OUTPUT`].
    pub most: u32,
    /// The end offset of each applied command's output.
    pub ends: Vec<usize>,
}

/// Receives the results of one batch of commands.
pub(super) struct BatchOutput<'a> {
    /// The encoded outputs are appended here.
    pub(super) bytes: &'a mut Vec<u8>,
    /// The conversion of each command's output to the group's schema. Empty if the program has that schema.
    pub(super) transcoders: Vec<Option<Arc<Transcoder>>>,
    /// Set if the commands are independent calls.
    pub(super) independent: Option<&'a mut IndependentCalls>,
    pub(super) notes: &'a mut BatchNotes,
}

/// The facts about a batch that the comparison of replicas needs.
#[derive(Default)]
pub(super) struct BatchNotes {
    pub(super) released: Option<Released>,
    pub(super) has_stray_completion: bool,
}

/// Digests a clone of a state, without the given fields. If the flag is set, digests the copy that
/// encoding and decoding makes of the clone.
pub(super) type Digest = Box<dyn Fn(&[String], bool) -> Result<u64, ErrorText> + Send>;

/// Converts a state of the `previous` type.
pub(super) type IntoCurrent = fn(Box<dyn Any>) -> Box<dyn DynState>;

/// The state of one [`Application`](super::Application), without its type.
pub(super) struct ErasedState {
    pub(super) of: &'static StateType,
    pub(super) local: AnyLocal,
    /// Set for a `previous` type.
    pub(super) into_current: Option<IntoCurrent>,
    rules: Arc<Rules>,
    /// Whether the last copy was costly, or the last restored snapshot was large.
    is_large: Arc<AtomicBool>,
    has_shared_cells: OnceLock<bool>,
}

impl ErasedState {
    /// Creates the default state, with the given encoding rules.
    pub(super) fn new(of: &'static StateType, rules: Arc<Rules>) -> Self {
        Self {
            of,
            local: (of.share)(),
            into_current: None,
            rules,
            is_large: Arc::default(),
            has_shared_cells: OnceLock::new(),
        }
    }

    /// Decodes the whole batch before it runs any command, so an unknown command leaves the state unchanged.
    pub(super) fn apply(
        &self,
        ctx: &Ctx,
        count: u32,
        commands: &[u8],
        numbers: Numbers<'_>,
        output: &mut BatchOutput<'_>,
    ) -> Result<(), CommandError> {
        let mut applied = Ok(());
        (self.of.with_queue)(&mut |queue| {
            applied = match decode(self.of, queue, count, commands, numbers) {
                Ok(batch) => self.run(ctx, batch, output),
                Err(error) => Err(error.into()),
            };
        });
        applied
    }

    fn run(
        &self,
        ctx: &Ctx,
        batch: DecodedBatch<'_>,
        output: &mut BatchOutput<'_>,
    ) -> Result<(), CommandError> {
        let mut transcoders = std::mem::take(&mut output.transcoders).into_iter();
        let mut independent = output.independent.take();
        let layer = (self.of.layer)();
        let mut slot = self.local.shared.write();
        let mut command = 0;
        let mut reply = Reply::of_commands(self.rules.clone(), std::mem::take(output.bytes));
        let applied = guarded_command(|| {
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
                if reply.reuses_key {
                    break;
                }
                command += 1;
                if let Some(independent) = &mut independent {
                    reply.report_lost_event(ctx.lost_event.take());
                    reply.end(&mut independent.ends);
                }
            }
            reply.report_lost_event(ctx.lost_event.take());
            Ok(())
        });
        *output.bytes = reply.bytes;
        output.notes.has_stray_completion = reply.has_stray_completion;
        let applied = applied.map(|applied| applied.map_err(|Unencodable(why)| (why, true)));
        let applied = applied.flatten();
        // An independent call is left without an output instead, so its client sends it again alone.
        if applied.is_ok() && reply.reuses_key && independent.is_none() {
            if command > 0 {
                self.tear(&mut slot);
            }
            return Err(CommandError::KeyReused { command });
        }
        output.notes.released = reply.released.filter(|_| applied.is_ok());
        applied.map_err(|(message, is_refused)| {
            self.tear(&mut slot);
            CommandError::Panicked {
                command,
                message,
                is_refused,
            }
        })
    }

    /// Runs one timer method. An error is the message of a panic, and the state is then torn.
    pub(super) fn run_timer(&self, ctx: &Ctx, method: &str, key: &AnyKey) -> Result<(), ErrorText> {
        let mut slot = self.local.shared.write();
        let ran = guarded(|| {
            within_layer((self.of.layer)(), &mut slot.state, ctx, |state| {
                state.run_timer(ctx, method, key)
            })
        });
        let ran = ran.and_then(|ran| ran.ok_or_else(|| "its key has another type".into()));
        if ran.is_err() {
            self.tear(&mut slot);
        }
        ran
    }

    /// Makes readers wait while an entry is applied, or ends that wait. Call this only [between entries](SharedState::between_entries).
    pub(super) fn set_unchecked(&self, is_unchecked: bool) {
        self.local.shared.write().is_unchecked = is_unchecked;
    }

    /// Makes readers wait for the undo of an entry that differs from its seal.
    pub(super) fn reject(&self) {
        self.tear(&mut self.local.shared.write());
    }

    /// Digests the state in place, unless that takes more than `words` steps.
    pub(super) fn digest_within(&self, ignored: &[String], words: usize) -> Option<u64> {
        let slot = self.local.shared.read();
        guarded(|| slot.state.digest_within(ignored, words)).ok()?
    }

    /// Returns a copy of the state that shares nothing mutable with it.
    pub(super) fn duplicate(&self) -> Result<Box<dyn DynState>, ErrorText> {
        let image = self.image()?;
        if !*self.has_shared_cells.get_or_init(self.of.has_shared_cells) {
            return guarded(|| image.into_state());
        }
        // A clone of an `Arc<Mutex<_>>` would let the copy change this state.
        let bytes = self.captured(Ok(image)).into_bytes();
        let bytes = bytes.map_err(ErrorText::of)?;
        let leases = match self.copy_leases() {
            Some(encode) => guarded(encode).flatten()?,
            None => Vec::new(),
        };
        state_in(self.of, &mut Window::of(&bytes), Level::CURRENT, &leases).map_err(ErrorText::of)
    }

    pub(super) fn copy_leases(&self) -> Option<EncodeLeases> {
        self.local.shared.read().state.copy_leases(&self.rules)
    }

    pub(super) fn rules(&self) -> &Arc<Rules> {
        &self.rules
    }

    #[cold]
    fn tear(&self, slot: &mut StateSlot) {
        // A state that was hidden before stays hidden after the undo, so its readers must not wait.
        if !std::mem::replace(&mut slot.torn, true) {
            self.local.outage.begin_undo();
        }
    }

    pub(super) fn layer(&self) -> Option<(&'static dyn Layer, &dyn AnyState)> {
        Some(((self.of.layer)()?, &self.local.shared))
    }

    pub(super) fn check(
        &self,
        count: u32,
        commands: &[u8],
        numbers: Numbers<'_>,
        probes: bool,
    ) -> Result<(), CheckError> {
        let mut checked = Ok(());
        (self.of.with_queue)(&mut |queue| {
            checked = decode(self.of, queue, count, commands, numbers).and_then(|batch| {
                let probed = guarded(|| probes.then(|| batch.probe()));
                probed.map(drop).map_err(|message| CheckError::Probe {
                    message: message.into(),
                })
            });
        });
        checked
    }

    pub(super) fn query(&self, query: &[u8]) -> Result<Vec<u8>, QueryError> {
        let answered = guarded(|| {
            let mut reply = Reply::of_query(self.rules.clone());
            match self.ask(query, &mut reply) {
                Ok(()) => Ok(reply.bytes),
                Err(AskError::Unknown(why)) => Err(QueryError::Unknown(why)),
                Err(AskError::Restoring) => Err(QueryError::Restoring),
                Err(AskError::Answer(why)) => Err(QueryError::Answer(why)),
            }
        });
        answered.unwrap_or_else(|message| {
            Err(QueryError::Panicked {
                message: message.into(),
            })
        })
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

    /// Copies the state. An error is the message of a panic.
    pub(super) fn image(&self) -> Result<Box<dyn DynImage>, ErrorText> {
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

    pub(super) fn snapshot(&self) -> Captured {
        self.captured(self.image())
    }

    pub(super) fn export(&self, uptime: u64) -> Captured {
        if self.local.is_lost() {
            return self.captured(Err("the panic of a command has not been undone".into()));
        }
        let exported =
            |mut image: Box<dyn DynImage>| guarded(|| image.exported(uptime)).map(|()| image);
        self.captured(self.image().and_then(exported))
    }

    pub(super) fn rebase(
        &self,
        bytes: &[u8],
        now: (u64, u64),
    ) -> Result<Option<Captured>, RestoreError> {
        let Some(rebase) = self.local.shared.read().state.rebase() else {
            return Ok(None);
        };
        let image = guarded(|| decode_image(self.of, &mut Window::of(bytes), Level::CURRENT));
        let mut image = image.map_err(restore_panicked)??;
        rebase(&mut *image, now);
        Ok(Some(self.captured(Ok(image))))
    }

    fn captured(&self, taken: Result<Box<dyn DynImage>, ErrorText>) -> Captured {
        Captured::new(self.of, self.rules.clone(), taken)
    }

    /// Copies the state, for a digest that is computed later.
    pub(super) fn freeze(&self) -> Digest {
        let taken = self.image();
        let rules = self.rules.clone();
        let of = self.of;
        let digest = move |ignored: &[String], is_copied: bool| {
            let mut image = taken.as_ref().map_err(ErrorText::clone)?;
            let copy;
            if is_copied {
                let mut bytes = Vec::new();
                image.write(&rules, &mut bytes).map_err(ErrorText::of)?;
                bytes.extend(encode_annex(of, &**image).map_err(ErrorText::of)?);
                let state = state_of(of, &bytes).map_err(ErrorText::of)?;
                drop(bytes);
                copy = state.image();
                image = &copy;
            }
            digest_image(of, &**image, ignored).map_err(ErrorText::of)
        };
        Box::new(digest)
    }

    /// Decodes a state for a group at this level. Nothing changes until the caller runs the result.
    pub(super) fn decode(
        &self,
        window: &mut Window<'_>,
        level: Level,
        leases: &[u8],
    ) -> Result<Replace, RestoreError> {
        let is_large = window.remaining() as u64 >= rt::LARGE_ENCODING;
        self.is_large.store(is_large, Relaxed);
        state_in(self.of, window, level, leases).map(|state| self.replacement(state))
    }

    /// Returns the step that puts `state` in the place of this state. Both must have the same type.
    pub(super) fn replacement(&self, state: Box<dyn DynState>) -> Replace {
        let shared = self.local.shared.clone();
        Box::new(move || replace(&shared, state))
    }

    /// Decodes a state and its leases only to check them.
    pub(super) fn check_state(&self, bytes: &[u8], leases: &[u8]) -> Result<(), RestoreError> {
        let state = state_in(self.of, &mut Window::of(bytes), Level::CURRENT, leases)?;
        guarded(|| drop(state)).map_err(restore_panicked)
    }

    pub(super) fn imported(&self, charter_id: [u8; 16], index: u64) {
        self.local.shared.write().state.imported(charter_id, index);
    }

    /// Resets to the default state, which is hidden from readers until `mark_readable` is called.
    pub(super) fn reset(&self) -> Result<(), RestoreError> {
        let state = self.default_state()?;
        self.local.shared.write().torn = true;
        replace(&self.local.shared, state);
        Ok(())
    }

    /// Leaves a readable state to local readers until `mark_readable` is called, and puts a hidden
    /// default state in its place.
    pub(super) fn set_aside(&self) -> Result<(), RestoreError> {
        // A hidden state may be torn or half restored, so readers must not get it.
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
                        tracing::error!(?why, "converting the previous state panicked")
                    })
                    .ok()?,
                None => state,
            };
            Some(StateCopy::from(former as Box<dyn Any + Send + Sync>))
        }));
        Ok(())
    }

    fn default_state(&self) -> Result<Box<dyn DynState>, RestoreError> {
        guarded(self.of.default).map_err(restore_panicked)
    }

    pub(super) fn hide(&self) {
        self.local.shared.write().torn = true;
    }

    pub(super) fn is_hidden(&self) -> bool {
        self.local.shared.read().torn
    }

    pub(super) fn mark_readable(&self) {
        self.local.shared.write().torn = false;
        dropping(|| self.local.outage.end());
    }

    pub(super) fn mark(&self) -> Option<u64> {
        self.local.shared.read().state.mark()
    }

    pub(super) fn filled_slots(&self, encoded: Option<&[u8]>) -> Result<Vec<usize>, RestoreError> {
        Ok(match encoded {
            Some(bytes) => state_of(self.of, bytes)?.filled_slots(),
            None => self.local.shared.read().state.filled_slots(),
        })
    }

    pub(super) fn publish(&self, applied: Cursor) {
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
}

fn replace(shared: &SharedState, mut state: Box<dyn DynState>) {
    shared.write().state.hand_over(&mut *state);
    // The box now holds the old state.
    dropping(|| drop(state));
}

pub(super) fn state_of(of: &StateType, bytes: &[u8]) -> Result<Box<dyn DynState>, RestoreError> {
    state_in(of, &mut Window::of(bytes), Level::CURRENT, &[])
}

/// Decodes a state, and completes a store with the `leases` from its annex.
fn state_in(
    of: &StateType,
    window: &mut Window<'_>,
    allowed: Level,
    leases: &[u8],
) -> Result<Box<dyn DynState>, RestoreError> {
    let unreadable = |why| RestoreError::Schema(error_text!("the leases cannot be read: {why}"));
    let restored = guarded(|| {
        let mut state = decode_image(of, window, allowed)?.into_state();
        if !leases.is_empty() {
            state.load_leases(leases).map_err(unreadable)?;
        }
        Ok(state)
    });
    restored.map_err(restore_panicked)?
}

fn restore_panicked(message: ErrorText) -> RestoreError {
    let message = message.into();
    RestoreError::Panicked { message }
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
    decoded.map_err(|message| CheckError::Panicked {
        message: message.into(),
    })?
}
