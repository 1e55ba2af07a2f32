//! Erases the type of an [`Application`].
//!
//! A user's crate compiles the generic code here once for each state. That code therefore only calls
//! the application. Locks, panics and errors are handled in [`super::erased_state`].

use std::{
    any::{Any, TypeId, type_name},
    io, mem,
    sync::Arc,
};

use mosaik_base::{
    error_text::ErrorText,
    schema::has_shared_cells,
    wire::{self, DecodeError, DigestKind, Remarks, Rules, Unwritable, Window},
};

use super::{
    Application, AskError, Ctx, EncodeLeases, Interface, Reply,
    application::ReadItems,
    decoded::{WithQueue, with_queue},
    layer::Layer,
    levels::Levels,
    local::{AnyLocal, Here, SharedState},
    previous::PreviousType,
};
use crate::proto::{cursor::Cursor, timers::AnyKey};

/// The functions of an application that a client needs.
#[derive(Debug)]
pub struct ProgramType {
    pub id: TypeId,
    pub(super) interface: fn() -> Interface,
    pub previous: fn() -> Option<PreviousType>,
}

impl ProgramType {
    pub const fn of<M: Application>() -> &'static Self {
        &const {
            Self {
                id: TypeId::of::<M>(),
                interface: M::interface,
                previous: PreviousType::of::<M>,
            }
        }
    }
}

/// The constants and functions of an application that a replica needs.
#[derive(Debug)]
pub struct StateType {
    pub program: &'static ProgramType,
    pub layer: fn() -> Option<&'static dyn Layer>,
    pub lead_tasks: fn() -> Box<dyn Any>,
    /// Creates the default state behind its lock.
    pub share: fn() -> AnyLocal,
    pub(super) default: fn() -> Box<dyn DynState>,
    /// Decodes an image without its annex. Use [`levels::decode_image`](super::levels::decode_image).
    pub(super) decode_image: DecodeImage,
    pub(super) levels: Option<Levels>,
    pub(super) read_items: Option<ReadItems>,
    pub(super) image_name: fn() -> &'static str,
    pub(super) with_queue: WithQueue,
    pub(super) ask: Ask,
    pub(super) is_named: bool,
    pub(super) has_steady_time: bool,
    pub(super) is_rebuilt: bool,
    pub(super) is_built_in: bool,
    pub(super) has_probe: bool,
    /// Whether a clone of the state may share a `Mutex` or the like with the original.
    pub(super) has_shared_cells: fn() -> bool,
}

type DecodeImage = fn(&mut Window<'_>) -> Result<Box<dyn DynImage>, DecodeError>;
type Ask = fn(&SharedState, &[u8], &mut Reply) -> Result<(), AskError>;

impl StateType {
    pub const fn of<M: Application>() -> &'static Self {
        &const {
            Self {
                program: ProgramType::of::<M>(),
                layer: M::layer_of_state,
                lead_tasks: M::declared_lead_tasks,
                share: AnyLocal::new::<M>,
                default: default::<M>,
                decode_image: decode_image::<M>,
                levels: M::__LEVELS,
                read_items: M::READ_IMAGE_BY_ITEM,
                image_name: type_name::<M::Image>,
                with_queue: with_queue::<M>,
                ask: ask::<M>,
                is_named: M::NAMED,
                has_steady_time: M::STEADY_TIME,
                is_rebuilt: M::IS_REBUILT,
                is_built_in: M::IS_BUILT_IN,
                has_probe: M::PROBE_OPERATION.is_some(),
                has_shared_cells: has_shared_cells::<M::Image>,
            }
        }
    }
}

fn default<M: Application>() -> Box<dyn DynState> {
    Box::new(M::default())
}

fn decode_image<M: Application>(window: &mut Window<'_>) -> Result<Box<dyn DynImage>, DecodeError> {
    match window.last_value() {
        Ok(image) => Ok(Box::new(ImageOf::<M>(image))),
        Err(error) => Err(error),
    }
}

fn ask<M: Application>(
    shared: &SharedState,
    query: &[u8],
    reply: &mut Reply,
) -> Result<(), AskError> {
    M::ask(&Here::new(shared), query, reply)
}

/// A state without its type. [`Application`] documents the methods.
pub(super) trait DynState: Any + Send + Sync {
    fn run_timer(&mut self, ctx: &Ctx, method: &str, key: &AnyKey) -> Option<()>;

    fn image(&self) -> Box<dyn DynImage>;

    /// Digests the state's image, unless that takes more than `words` steps.
    fn digest_within(&self, ignored: &[String], words: usize) -> Option<u64>;

    fn rebase(&self) -> Option<DynRebase>;

    fn mark(&self) -> Option<u64>;

    fn filled_slots(&self) -> Vec<usize>;

    fn copy_leases(&self, rules: &Arc<Rules>) -> Option<EncodeLeases>;

    fn load_leases(&mut self, leases: &[u8]) -> Result<(), ErrorText>;

    /// Lets `next` succeed this state, and then swaps the two states.
    fn hand_over(&mut self, next: &mut dyn Any);

    fn imported(&mut self, charter_id: [u8; 16], index: u64);

    fn has_news(&self) -> bool;

    fn publish(&mut self, applied: Cursor);
}

type DynRebase = Box<dyn FnOnce(&mut dyn DynImage, (u64, u64))>;

impl<M: Application> DynState for M {
    fn run_timer(&mut self, ctx: &Ctx, method: &str, key: &AnyKey) -> Option<()> {
        Application::run_timer(self, ctx, method, key)
    }

    fn image(&self) -> Box<dyn DynImage> {
        Box::new(ImageOf::<M>(Application::image(self)))
    }

    fn digest_within(&self, ignored: &[String], words: usize) -> Option<u64> {
        // A declared state is its own image, and needs no clone. A hand-written `snapshot` may do anything.
        match (self as &dyn Any).downcast_ref::<M::Image>() {
            Some(image) if M::NAMED => wire::digest_within(image, ignored, words),
            _ => wire::digest_within(&Application::image(self), ignored, words),
        }
    }

    fn rebase(&self) -> Option<DynRebase> {
        let rebase = Application::rebase(self)?;
        Some(Box::new(move |image, now| {
            rebase(typed_mut(image.as_any_mut()), now);
        }))
    }

    fn mark(&self) -> Option<u64> {
        Application::mark(self)
    }

    fn filled_slots(&self) -> Vec<usize> {
        <M as Application>::filled_slots(self)
    }

    fn copy_leases(&self, rules: &Arc<Rules>) -> Option<EncodeLeases> {
        <M as Application>::copy_leases(self, rules)
    }

    fn load_leases(&mut self, leases: &[u8]) -> Result<(), ErrorText> {
        <M as Application>::load_leases(self, leases)
    }

    fn hand_over(&mut self, next: &mut dyn Any) {
        let next = typed_mut::<M>(next);
        next.succeed(self);
        mem::swap(self, next);
    }

    fn imported(&mut self, charter_id: [u8; 16], index: u64) {
        Application::imported(self, charter_id, index);
    }

    fn has_news(&self) -> bool {
        Application::has_news(self)
    }

    fn publish(&mut self, applied: Cursor) {
        Application::publish(self, applied);
    }
}

/// An [`Application::Image`] without its type.
pub(super) trait DynImage: Send {
    fn as_any(&self) -> &dyn Any;

    fn as_any_mut(&mut self) -> &mut dyn Any;

    fn type_name(&self) -> &'static str;

    fn write(&self, rules: &Rules, bytes: &mut Vec<u8>) -> Result<Remarks, Unwritable>;

    fn write_to(&self, rules: &Rules, sink: &mut Sink<'_>) -> Result<Remarks, Unwritable>;

    /// Encodes the image in memory, and reads it back as a command's arguments are.
    fn check_in_memory(&self, rules: &Rules) -> Result<(), Unwritable>;

    fn digest(&self, ignored: &[String], kind: DigestKind) -> Result<u64, Unwritable>;

    /// See [`Application::exported`].
    fn exported(&mut self, uptime: u64);

    fn into_state(self: Box<Self>) -> Box<dyn DynState>;
}

struct ImageOf<M: Application>(M::Image);

impl<M: Application> DynImage for ImageOf<M> {
    fn as_any(&self) -> &dyn Any {
        &self.0
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        &mut self.0
    }

    fn type_name(&self) -> &'static str {
        type_name::<M::Image>()
    }

    fn write(&self, rules: &Rules, bytes: &mut Vec<u8>) -> Result<Remarks, Unwritable> {
        wire::write(&self.0, rules, bytes)
    }

    fn write_to(&self, rules: &Rules, sink: &mut Sink<'_>) -> Result<Remarks, Unwritable> {
        wire::write_to(&self.0, rules, sink)
    }

    fn check_in_memory(&self, rules: &Rules) -> Result<(), Unwritable> {
        super::interface::write_checked(&self.0, rules, &mut Vec::new()).map(drop)
    }

    fn digest(&self, ignored: &[String], kind: DigestKind) -> Result<u64, Unwritable> {
        wire::digest_of_kind(&self.0, ignored, kind)
    }

    fn exported(&mut self, uptime: u64) {
        M::exported(&mut self.0, uptime);
    }

    fn into_state(self: Box<Self>) -> Box<dyn DynState> {
        Box::new(M::from_image(self.0))
    }
}

/// Restores the type of a state or an image.
pub fn typed<T: 'static>(value: &dyn Any) -> &T {
    match value.downcast_ref() {
        Some(value) => value,
        None => wrong_type(),
    }
}

pub fn typed_mut<T: 'static>(value: &mut dyn Any) -> &mut T {
    match value.downcast_mut() {
        Some(value) => value,
        None => wrong_type(),
    }
}

#[cold]
pub(super) fn wrong_type() -> ! {
    unreachable!("a state meets only the functions of its own type")
}

/// A writer that keeps the I/O error, which the encoder would discard.
pub(super) struct Sink<'a> {
    pub(super) write: &'a mut dyn io::Write,
    pub(super) error: Option<io::Error>,
}

impl io::Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write.write(bytes).map_err(|error| {
            let kind = error.kind();
            self.error = Some(error);
            kind.into()
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write.flush()
    }
}
