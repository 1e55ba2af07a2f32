//! The common interface of hand-written state machines and `#[mosaik::group]` types.

use std::{io, sync::Arc};

use mosaik_base::{
    error_text::ErrorText,
    schema::{Dropped, Transcoder},
    wire::{self, DecodeError, Encodable, Rules, Unwritable, Window},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    Ctx, Here, Interface, Previous, StateMachine, annex::EncodeLeases, interface::write_checked,
    layer::Layer, levels::Levels, lost_event,
};
use crate::proto::{cursor::Cursor, timers::AnyKey};

/// Maximum size of the outputs of one batch: 8 MiB, so that they fit in a frame. Larger outputs
/// count as a panic.
pub(super) const MAX_OUTPUT: usize = 8 * 1024 * 1024;

/// Adapts an exported image to the importing group. The numbers are the group's time and uptime, in
/// milliseconds.
pub type Rebase<I> = Box<dyn FnOnce(&mut I, (u64, u64))>;

/// Checks that an encoded image can be decoded, without building the image.
pub(crate) type ReadItems = fn(&mut Window<'_>) -> Result<(), ErrorText>;

/// A type that a group can replicate: any [`StateMachine`], or any type with `#[mosaik::group]`.
///
/// Do not implement this trait by hand. Its items are not part of the public API.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no commands and queries that a group could run",
    label = "not the state of a group",
    note = "put `#[mosaik::group]` on its `impl` block, or implement `mosaik::groups::StateMachine`"
)]
pub trait Application: Default + Send + Sync + 'static {
    /// A decoded command.
    #[doc(hidden)]
    type Operation: Send + 'static;
    /// The whole state in its stored form.
    #[doc(hidden)]
    type Image: Serialize + DeserializeOwned + Send + 'static;

    /// The functions with `#[lead]`, if any, as a `Vec<LeadTask>`. That type belongs to a higher layer.
    #[doc(hidden)]
    fn declared_lead_tasks() -> Box<dyn std::any::Any> {
        Box::new(())
    }

    /// The layer of a state with outboxes, an inbox or remembered keys.
    #[doc(hidden)]
    fn layer_of_state() -> Option<&'static dyn Layer> {
        None
    }

    /// Adds the commands with `inbox` or `once` to the declaration of that layer.
    #[doc(hidden)]
    fn declare_layer_commands(_declaration: &mut dyn std::any::Any) {}

    /// Whether each command begins with its method number. If not, all members must use the same
    /// command type.
    #[doc(hidden)]
    const NAMED: bool = true;

    /// Whether the time that commands see ignores wall clock adjustments.
    #[doc(hidden)]
    const STEADY_TIME: bool = false;

    /// Whether the members bring the state's content to any charter, so that they can leave a charter that has ended.
    #[doc(hidden)]
    const IS_REBUILT: bool = false;

    /// Whether the commands are the library's own. No build changes them, so the leader runs them on no draft.
    #[doc(hidden)]
    const IS_BUILT_IN: bool = false;

    /// Runs the user's code in a built-in command, such as the `Ord` of a key, before the leader proposes that command.
    #[doc(hidden)]
    const PROBE_OPERATION: Option<fn(&Self::Operation)> = None;

    /// Set if an image shares its items with the state. Decoding a whole image would then double the memory.
    #[doc(hidden)]
    const READ_IMAGE_BY_ITEM: Option<ReadItems> = None;

    /// Set for the library's own types that grow with the format level.
    #[doc(hidden)]
    const __LEVELS: Option<Levels> = None;

    /// Returns the schemas that members compare to check that they are compatible.
    #[doc(hidden)]
    fn interface() -> Interface;

    /// Returns the older type that runs until the group switches to this type.
    #[doc(hidden)]
    fn previous_type() -> Option<Previous<Self>> {
        None
    }

    /// Decodes the first command in `bytes` and returns it with the remaining bytes.
    #[doc(hidden)]
    fn decode(bytes: &[u8]) -> Result<(Self::Operation, &[u8]), Unknown>;

    /// Applies a command and appends its output to `reply`.
    #[doc(hidden)]
    fn run(
        &mut self,
        ctx: &Ctx,
        operation: Self::Operation,
        reply: &mut Reply,
    ) -> Result<(), Unencodable>;

    /// Runs a timer method. Returns `None` if no such method takes this key.
    #[doc(hidden)]
    fn run_timer(&mut self, _ctx: &Ctx, _method: &str, _key: &AnyKey) -> Option<()> {
        None
    }

    /// Answers a query from the local state. Commands are blocked only while the state is read.
    #[doc(hidden)]
    fn ask(here: &Here<'_, Self>, query: &[u8], reply: &mut Reply) -> Result<(), AskError>;

    /// Captures the current state for a snapshot.
    #[doc(hidden)]
    fn image(&self) -> Self::Image;

    /// Rebuilds the state from an image.
    #[doc(hidden)]
    fn from_image(image: Self::Image) -> Self;

    /// Makes an image independent of the group's `uptime`, for an export.
    #[doc(hidden)]
    fn exported(_image: &mut Self::Image, _uptime: u64) {}

    /// Returns the change that an exported image needs before it replaces this state, if any.
    #[doc(hidden)]
    fn rebase(&self) -> Option<Rebase<Self::Image>> {
        None
    }

    /// Returns a value that replicas compare instead of command outputs, for outputs with several
    /// possible encodings.
    ///
    /// States with the same history must return the same value. An output must still have the same
    /// encoded length on all replicas.
    #[doc(hidden)]
    fn mark(&self) -> Option<u64> {
        None
    }

    /// The slots of a store's collections that are not empty.
    #[doc(hidden)]
    fn filled_slots(_store: &Self) -> Vec<usize> {
        Vec::new()
    }

    /// Copies the open leases of a store, if any, because the encoding of its image has no room for them.
    #[doc(hidden)]
    fn copy_leases(_store: &Self, _rules: &Arc<Rules>) -> Option<EncodeLeases> {
        None
    }

    /// Adds the leases to a store that has just been decoded.
    #[doc(hidden)]
    fn load_leases(_store: &mut Self, _leases: &[u8]) -> Result<(), ErrorText> {
        Err("only a store has leases".into())
    }

    /// Called when this state replaces another on the same replica, to take over data that is not
    /// replicated.
    #[doc(hidden)]
    fn succeed(&mut self, _before: &mut Self) {}

    /// Called after the entry at `index` imported this state into the given charter.
    #[doc(hidden)]
    fn imported(&mut self, _charter_id: [u8; 16], _index: u64) {}

    /// Whether there is anything to [publish](Self::publish).
    #[doc(hidden)]
    fn has_news(&self) -> bool {
        false
    }

    /// Publishes the effects of all entries up to `applied` to lock-free readers. Called between
    /// commands, and only if `has_news` is true.
    #[doc(hidden)]
    fn publish(&mut self, _applied: Cursor) {}
}

impl<M: StateMachine> Application for M {
    type Operation = M::Command;
    type Image = M::Snapshot;

    const NAMED: bool = false;

    fn interface() -> Interface {
        Interface::of_types::<M>()
    }

    fn decode(bytes: &[u8]) -> Result<(M::Command, &[u8]), Unknown> {
        Unknown::unless(wire::decode_first(bytes))
    }

    fn run(
        &mut self,
        ctx: &Ctx,
        command: M::Command,
        reply: &mut Reply,
    ) -> Result<(), Unencodable> {
        reply.put(&self.apply(ctx, command))
    }

    fn ask(here: &Here<'_, M>, query: &[u8], reply: &mut Reply) -> Result<(), AskError> {
        let query = Unknown::unless(wire::decode(query))?;
        let answer = here.look(|state| state.query(query))?;
        Ok(reply.put(&answer)?)
    }

    fn image(&self) -> M::Snapshot {
        self.snapshot()
    }

    fn from_image(image: M::Snapshot) -> Self {
        Self::restore(image)
    }
}

/// A buffer for the encoded outputs of commands, or for the answer to a query.
#[derive(Debug, Default)]
pub struct Reply {
    pub(super) bytes: Vec<u8>,
    /// Start of the current run of outputs, which are sent or dropped together.
    from: usize,
    /// The equivalent of `from` in the [encoding for digests](Released).
    released_from: usize,
    /// Whether an output of the current run cannot be sent. If so, the whole run is dropped.
    is_lost: bool,
    /// Whether this is the answer to a query. Replicas do not compare query answers.
    is_answer: bool,
    rules: Arc<Rules>,
    /// The outputs in the [encoding for digests](Released). `None` while that equals `bytes`.
    pub(super) released: Option<Released>,
    /// Converts the next output, if the group writes an older type.
    pub(super) transcoder: Option<Arc<Transcoder>>,
    /// Whether a command has completed an effect that this state has not caused.
    #[doc(hidden)]
    pub has_stray_completion: bool,
    /// Whether the last command has not run and has no output, because another request has used its idempotency key.
    #[doc(hidden)]
    pub reuses_key: bool,
}

/// Command outputs in the encoding of version 0.1.0, in which they enter the digest of all replies.
///
/// For some types, that encoding decodes to a different value than the command returned. Replicas
/// still digest these bytes, because the digest is chained over the whole history, and is stored in
/// snapshots and recordings.
#[derive(Debug, Default)]
pub struct Released {
    pub(super) bytes: Vec<u8>,
    /// End offset of each command's output, if the commands are independent calls.
    pub(super) ends: Vec<usize>,
}

impl Reply {
    #[cfg(any(test, feature = "test-support"))]
    #[doc(hidden)]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Creates a buffer that appends command outputs to `bytes`.
    pub(super) fn of_commands(rules: Arc<Rules>, bytes: Vec<u8>) -> Self {
        Self {
            bytes,
            from: 0,
            released_from: 0,
            is_lost: false,
            is_answer: false,
            rules,
            released: None,
            transcoder: None,
            has_stray_completion: false,
            reuses_key: false,
        }
    }

    pub(super) fn of_query(rules: Arc<Rules>) -> Self {
        let mut reply = Self::of_commands(rules, Vec::new());
        reply.is_answer = true;
        reply
    }

    /// Begins the output of an independent call.
    pub(super) fn begin(&mut self) {
        self.from = self.bytes.len();
        self.released_from = self.released_len();
        self.is_lost = false;
    }

    /// Appends a value.
    ///
    /// If an output would decode to a different value, all outputs of its batch or independent call
    /// are dropped. The caller then gets an error. The command is still applied, because stored logs
    /// hold such commands.
    ///
    /// # Errors
    /// Fails if postcard cannot encode the type, or if the outputs exceed 8 MiB.
    pub fn put<T: Serialize>(&mut self, value: &T) -> Result<(), Unencodable> {
        self.put_erased(value)
    }

    fn put_erased(&mut self, value: &dyn Encodable) -> Result<(), Unencodable> {
        let start = self.bytes.len();
        let mut written = self.write(value);
        if self.is_answer {
            written.map_err(|error| Unencodable::output(value.type_name(), &error))?;
            return check_len(self.bytes.len());
        }
        if let Some(transcoder) = self.transcoder.take() {
            written =
                written.and_then(|_| self.translate(start, &transcoder).map_err(Unwritable::new));
        } else if self.released.is_some() || !matches!(written, Ok(false)) {
            let released = self.released.get_or_insert_with(|| Released {
                bytes: self.bytes[..start].to_vec(),
                ends: Vec::new(),
            });
            let written = wire::write_released(value, &mut released.bytes);
            written.map_err(|error| Unencodable::output(value.type_name(), &error))?;
        }
        check_len(self.released_len() - self.released_from)?;
        if let Err(error) = written {
            let type_name = value.type_name();
            tracing::warn!(%error, type_name, "the output of a command cannot be sent");
            self.is_lost = true;
        }
        self.is_lost |= check_len(self.bytes.len() - self.from).is_err();
        if self.is_lost {
            self.bytes.truncate(self.from);
        }
        Ok(())
    }

    /// Writes a value. Returns whether its encoding for digests differs.
    #[inline]
    fn write(&mut self, value: &dyn Encodable) -> Result<bool, Unwritable> {
        Ok(write_checked(value, &self.rules, &mut self.bytes)?.differs)
    }

    /// Replaces the last output with the bytes that a member with the older type writes. Returns
    /// whether the encoding for digests differs.
    fn translate(&mut self, start: usize, transcoder: &Transcoder) -> Result<bool, ErrorText> {
        let older = transcoder.convert(&self.bytes.split_off(start), Dropped::Ignored)?;
        let plain = transcoder.target().released(&older)?;
        let differs = plain != older;
        if differs || self.released.is_some() {
            let released = self.released.get_or_insert_with(|| Released {
                bytes: self.bytes.clone(),
                ends: Vec::new(),
            });
            released.bytes.extend(plain);
        }
        self.bytes.extend(older);
        Ok(differs)
    }

    /// Appends the reason for a lost event to the current run of outputs. Replicas compare the outputs
    /// without the reason, because the stored digests lack it.
    #[inline]
    pub(super) fn report_lost_event(&mut self, why: Option<String>) {
        if let Some(why) = why {
            self.append_lost_event(&why);
        }
    }

    #[cold]
    fn append_lost_event(&mut self, why: &str) {
        self.released.get_or_insert_with(|| Released {
            bytes: self.bytes.clone(),
            ends: Vec::new(),
        });
        lost_event::append(why, &mut self.bytes);
    }

    #[inline]
    pub(super) fn released_len(&self) -> usize {
        let released = self.released.as_ref();
        released.map_or(self.bytes.len(), |released| released.bytes.len())
    }

    /// Records the end offset of an independent call's output.
    #[inline]
    pub(super) fn end(&mut self, ends: &mut Vec<usize>) {
        if let Some(released) = &mut self.released {
            let before = &ends[released.ends.len()..];
            released.ends.extend_from_slice(before);
            released.ends.push(released.bytes.len());
        }
        ends.push(self.bytes.len());
    }
}

#[inline]
fn check_len(len: usize) -> Result<(), Unencodable> {
    match len > MAX_OUTPUT {
        true => Err(Unencodable::too_large()),
        false => Ok(()),
    }
}

/// An output cannot be encoded. Use types that postcard supports, and return less data at once.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unencodable(pub(super) String);

impl Unencodable {
    /// The error of a snapshot or an export that fails because of the state, and not of the disk.
    pub(super) fn state(text: String) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, Self(text))
    }

    #[cold]
    fn too_large() -> Self {
        Self(format!("the outputs are over {MAX_OUTPUT} bytes"))
    }

    fn output(type_name: &str, error: &Unwritable) -> Self {
        Self(format!(
            "the output cannot be encoded: {error} (type `{type_name}`)"
        ))
    }
}

/// The bytes are not a command or query that this version knows. Update this member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct Unknown(Reason);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Reason {
    #[error("none has the number {0:016x}")]
    Method(u64),
    #[error("it is too short to have a number")]
    Short,
    #[error("{}", .0.for_member())]
    Arguments(DecodeError),
}

impl Unknown {
    /// Creates the error for an unknown method number.
    pub fn method(id: u64) -> Self {
        Self(Reason::Method(id))
    }

    pub(crate) fn unknown_number(&self) -> Option<u64> {
        match self.0 {
            Reason::Method(number) => Some(number),
            Reason::Short | Reason::Arguments(_) => None,
        }
    }

    /// Splits `bytes` into the method number and the encoded arguments.
    ///
    /// # Errors
    /// Fails if `bytes` is too short to hold a method number.
    pub fn number(bytes: &[u8]) -> Result<(u64, &[u8]), Self> {
        match bytes.split_first_chunk() {
            Some((number, arguments)) => Ok((u64::from_le_bytes(*number), arguments)),
            None => Err(Self(Reason::Short)),
        }
    }

    /// Decodes the arguments at the start of `bytes` and returns them with the remaining bytes.
    ///
    /// # Errors
    /// Fails if the arguments do not decode as `T`.
    pub fn arguments<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), Self> {
        Self::unless(wire::decode_first(bytes))
    }

    /// Decodes arguments that occupy all of `bytes`.
    ///
    /// # Errors
    /// Fails if the arguments do not decode as `T`.
    pub fn all_arguments<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Self> {
        Self::unless(wire::decode(bytes))
    }

    /// Converts a decoding error into this type.
    pub(super) fn unless<T>(decoded: Result<T, DecodeError>) -> Result<T, Self> {
        match decoded {
            Ok(value) => Ok(value),
            Err(error) => Err(Self(Reason::Arguments(error))),
        }
    }
}

/// Why a query has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// This version does not know the query.
    #[error("not a query of this version: {0}")]
    Unknown(#[from] Unknown),
    /// A panicked command is being undone. Retry afterwards.
    #[error("the state is being restored")]
    Restoring,
    /// The answer cannot be encoded.
    #[error(transparent)]
    Answer(#[from] Unencodable),
}
