//! Records the changes that writes make, for the change feeds.

use std::{any::Any, cmp::Ordering, collections::VecDeque};

use super::{pager::PageError, stamp::Stamps};

/// An emptied queue keeps room for this many changes. So a small write allocates nothing, and a large one leaves no large buffer.
const KEPT_CAPACITY: usize = 16;

/// The parts of a store that a write uses besides its own state.
#[derive(Debug)]
pub struct Edit<'a, C> {
    pub(crate) stamps: &'a mut Stamps,
    pub(crate) changes: &'a mut Changes<C>,
    /// Whether a counter stops at its bounds, as in a transaction's own view and in old logs. Otherwise the write fails.
    pub(crate) saturates: bool,
}

/// Collects the changes that writes make. If recording is off, the changes are not even
/// constructed.
#[derive(Debug)]
pub(crate) struct Changes<C> {
    /// One change more than this number turns recording off, as does the number zero.
    limit: usize,
    /// The log index of the running command.
    version: u64,
    /// Each change, with the log index of its command.
    queue: VecDeque<(u64, C)>,
}

impl<C> Changes<C> {
    #[cfg(test)]
    pub(crate) fn recording() -> Self {
        Self {
            limit: usize::MAX,
            ..Self::ignored()
        }
    }

    pub(crate) fn ignored() -> Self {
        Self {
            limit: 0,
            version: 0,
            queue: VecDeque::new(),
        }
    }

    /// Restores the type of an [`AnyChanges`].
    pub(crate) fn of(changes: &mut dyn Any) -> &mut Self
    where
        C: 'static,
    {
        changes
            .downcast_mut()
            .expect("a collection has one type of change")
    }

    pub(crate) fn edit<'a>(&'a mut self, stamps: &'a mut Stamps) -> Edit<'a, C> {
        Edit {
            saturates: true,
            stamps,
            changes: self,
        }
    }

    pub(crate) fn is_recording(&self) -> bool {
        self.limit > 0
    }

    /// Records a change. Calls `change` only if recording is on.
    pub(crate) fn record(&mut self, change: impl FnOnce() -> C) {
        if self.queue.len() < self.limit {
            self.queue.push_back((self.version, change()));
        } else {
            // The feed could not keep all these changes, so it has a gap anyway.
            self.limit = 0;
        }
    }

    /// Takes the changes recorded since the last call, oldest first.
    #[cfg(test)]
    pub(crate) fn take(&mut self) -> Vec<C> {
        self.queue.drain(..).map(|(_, change)| change).collect()
    }
}

/// The facts that a feed needs about a change.
pub trait Recorded: Clone + Send + Sync + 'static {
    /// The key of the affected item, or `None` if the change concerns every watcher of the collection.
    fn key(&self) -> Option<&dyn AnyKey> {
        None
    }

    /// Decodes a key of the type that [`key`](Self::key) returns.
    fn decode_key(_key: &[u8]) -> Result<Box<dyn AnyKey>, PageError> {
        let why = "only the items of maps, sets and queues can be watched by key";
        Err(PageError::Invalid(why.into()))
    }

    /// The encoded size of the user's data that the change keeps in memory, in bytes.
    fn size(&self) -> usize {
        0
    }
}

/// A key without its type. Only keys of one collection may be compared.
pub trait AnyKey: Any + Send + Sync {
    /// Compares by the `Ord` of the key's type.
    fn compare(&self, other: &dyn Any) -> Ordering;
}

impl<K: Ord + Send + Sync + 'static> AnyKey for K {
    fn compare(&self, other: &dyn Any) -> Ordering {
        let other = other.downcast_ref();
        self.cmp(other.expect("a collection has one type of key"))
    }
}

impl Ord for dyn AnyKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.compare(other)
    }
}

impl PartialOrd for dyn AnyKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn AnyKey {
    fn eq(&self, other: &Self) -> bool {
        self.compare(other).is_eq()
    }
}

impl Eq for dyn AnyKey {}

/// A queue of changes without their type, oldest first. An `index` must be that of a change in the queue.
pub trait AnyChanges: Any + Send + Sync {
    /// The number of changes, or `None` if recording is off.
    fn recorded(&self) -> Option<usize>;
    /// Empties the queue, and records up to `limit` changes from now on.
    fn restart(&mut self, limit: usize);
    /// Sets the log index of the changes that follow.
    fn set_version(&mut self, version: u64);
    /// Returns the change at `index`.
    fn at(&self, index: usize) -> &dyn Any;
    /// Returns the log index and the [size](Recorded::size) of the change at `index`.
    fn version_and_size(&self, index: usize) -> (u64, usize);
    /// See [`Recorded::key`].
    fn key(&self, index: usize) -> Option<&dyn AnyKey>;
    /// See [`Recorded::decode_key`].
    fn decode_key(&self, key: &[u8]) -> Result<Box<dyn AnyKey>, PageError>;
    /// Removes the oldest change.
    fn drop_oldest(&mut self);
    /// Moves all changes of a queue of the same type to the end of this queue.
    fn append(&mut self, later: &mut dyn Any);
}

impl<C: Recorded> AnyChanges for Changes<C> {
    fn recorded(&self) -> Option<usize> {
        self.is_recording().then_some(self.queue.len())
    }

    fn restart(&mut self, limit: usize) {
        self.limit = limit;
        self.queue.clear();
        self.queue.shrink_to(KEPT_CAPACITY);
    }

    fn set_version(&mut self, version: u64) {
        self.version = version;
    }

    fn at(&self, index: usize) -> &dyn Any {
        &self.queue[index].1
    }

    fn version_and_size(&self, index: usize) -> (u64, usize) {
        let (version, change) = &self.queue[index];
        (*version, change.size())
    }

    fn key(&self, index: usize) -> Option<&dyn AnyKey> {
        self.queue[index].1.key()
    }

    fn decode_key(&self, key: &[u8]) -> Result<Box<dyn AnyKey>, PageError> {
        C::decode_key(key)
    }

    fn drop_oldest(&mut self) {
        self.queue.pop_front();
    }

    fn append(&mut self, later: &mut dyn Any) {
        self.queue.append(&mut Self::of(later).queue);
    }
}
