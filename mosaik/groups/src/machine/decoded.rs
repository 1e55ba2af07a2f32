//! The decoded commands of a batch, between their check and their application.

use std::any::Any;

use super::{
    Application, Ctx, Reply, Unencodable, Unknown,
    layer::{Layer, LayerCommand},
    state_type::typed_mut,
};

/// The commands of a state and of its layer, in the order of the batch.
pub(super) struct DecodedBatch<'a> {
    own: &'a mut dyn Queue,
    /// The commands of the layer, each with its position in the batch.
    added: Fifo<(u32, LayerCommand)>,
    len: u32,
}

impl<'a> DecodedBatch<'a> {
    pub(super) fn new(own: &'a mut dyn Queue) -> Self {
        Self {
            own,
            added: Fifo::EMPTY,
            len: 0,
        }
    }

    /// Decodes and appends the first command in `bytes`. Returns the remaining bytes.
    #[inline]
    pub(super) fn push<'b>(
        &mut self,
        layer: Option<&'static dyn Layer>,
        bytes: &'b [u8],
    ) -> Result<&'b [u8], Unknown> {
        let position = self.len;
        self.len += 1;
        let Some(added) = layer.and_then(|layer| layer.decode(bytes)) else {
            return self.own.push(bytes);
        };
        let (command, rest) = added?;
        self.added.push((position, command));
        Ok(rest)
    }

    pub(super) fn len(&self) -> u32 {
        self.len
    }

    /// See [`Application::PROBE_OPERATION`].
    pub(super) fn probe(&self) {
        self.own.probe();
    }

    pub(super) fn reserve(&mut self, additional: usize) {
        self.own.reserve(additional);
    }

    /// Applies the next command, which has this position in the batch.
    #[inline]
    pub(super) fn run(
        &mut self,
        position: u32,
        state: &mut dyn Any,
        ctx: &Ctx,
        reply: &mut Reply,
    ) -> Result<(), Unencodable> {
        match self.added.front() {
            Some((next, _)) if *next == position => {
                let (_, command) = self.added.pop();
                command(state, ctx, reply)
            }
            _ => self.own.run(state, ctx, reply),
        }
    }
}

impl Drop for DecodedBatch<'_> {
    fn drop(&mut self) {
        // The drop of a command is user code. The queue outlives the scope that catches its panics.
        self.own.clear();
    }
}

/// The decoded commands of one type of state.
pub(super) trait Queue {
    /// Decodes and appends the first command in `bytes`. Returns the remaining bytes.
    fn push<'b>(&mut self, bytes: &'b [u8]) -> Result<&'b [u8], Unknown>;

    fn reserve(&mut self, additional: usize);

    fn probe(&self);

    /// Removes the oldest command and applies it.
    fn run(&mut self, state: &mut dyn Any, ctx: &Ctx, reply: &mut Reply)
    -> Result<(), Unencodable>;

    fn clear(&mut self);
}

pub(super) type WithQueue = fn(&mut dyn FnMut(&mut dyn Queue));

/// Calls `work` with an empty queue, which lives on the stack.
pub(super) fn with_queue<M: Application>(work: &mut dyn FnMut(&mut dyn Queue)) {
    work(&mut QueueOf::<M>(Fifo::EMPTY));
}

struct QueueOf<M: Application>(Fifo<M::Operation>);

impl<M: Application> Queue for QueueOf<M> {
    fn push<'b>(&mut self, bytes: &'b [u8]) -> Result<&'b [u8], Unknown> {
        match M::decode(bytes) {
            Ok((command, rest)) => {
                self.0.push(command);
                Ok(rest)
            }
            Err(unknown) => Err(unknown),
        }
    }

    fn reserve(&mut self, additional: usize) {
        self.0.others.reserve(additional);
    }

    fn probe(&self) {
        if let Some(probe) = M::PROBE_OPERATION {
            let others = self.0.others.iter().flatten();
            self.0.first.iter().chain(others).for_each(probe);
        }
    }

    fn run(
        &mut self,
        state: &mut dyn Any,
        ctx: &Ctx,
        reply: &mut Reply,
    ) -> Result<(), Unencodable> {
        typed_mut::<M>(state).run(ctx, self.0.pop(), reply)
    }

    fn clear(&mut self) {
        self.0 = Fifo::EMPTY;
    }
}

/// A queue that is filled once and then emptied. A single value, which is the common case, needs no
/// allocation.
struct Fifo<T> {
    first: Option<T>,
    others: Vec<Option<T>>,
    popped: usize,
}

impl<T> Fifo<T> {
    const EMPTY: Self = Self {
        first: None,
        others: Vec::new(),
        popped: 0,
    };

    fn push(&mut self, value: T) {
        match self.first {
            None => self.first = Some(value),
            Some(_) => self.others.push(Some(value)),
        }
    }

    fn front(&self) -> Option<&T> {
        match self.popped {
            0 => self.first.as_ref(),
            popped => self.others.get(popped - 1)?.as_ref(),
        }
    }

    fn pop(&mut self) -> T {
        let slot = match self.popped {
            0 => &mut self.first,
            popped => &mut self.others.as_mut_slice()[popped - 1],
        };
        self.popped += 1;
        slot.take().expect("each command runs once")
    }
}
