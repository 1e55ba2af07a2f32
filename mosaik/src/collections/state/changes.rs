//! Records the changes that writes make, for the change feeds.

use std::{any::Any, collections::VecDeque};

use super::stamp::Stamps;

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
    is_recording: bool,
    queue: VecDeque<C>,
}

impl<C> Changes<C> {
    #[cfg(test)]
    pub(crate) fn recording() -> Self {
        Self {
            is_recording: true,
            queue: VecDeque::new(),
        }
    }

    pub(crate) fn ignored() -> Self {
        Self {
            is_recording: false,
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
        self.is_recording
    }

    /// Records a change. Calls `change` only if recording is on.
    pub(crate) fn record(&mut self, change: impl FnOnce() -> C) {
        if self.is_recording {
            self.queue.push_back(change());
        }
    }

    /// Takes the changes recorded since the last call, oldest first.
    #[cfg(test)]
    pub(crate) fn take(&mut self) -> Vec<C> {
        std::mem::take(&mut self.queue).into()
    }
}

/// A queue of changes without their type, oldest first.
pub trait AnyChanges: Any + Send + Sync {
    /// The number of changes, or `None` if recording is off.
    fn recorded(&self) -> Option<usize>;
    /// Empties the queue, frees its memory, and turns recording on or off.
    fn restart(&mut self, is_recording: bool);
    /// Returns the change at `index`, which must exist.
    fn at(&self, index: usize) -> &dyn Any;
    /// Removes the oldest change.
    fn drop_oldest(&mut self);
    /// Moves all changes of a queue of the same type to the end of this queue.
    fn append(&mut self, later: &mut dyn Any);
}

impl<C: Send + Sync + 'static> AnyChanges for Changes<C> {
    fn recorded(&self) -> Option<usize> {
        self.is_recording.then_some(self.queue.len())
    }

    fn restart(&mut self, is_recording: bool) {
        self.is_recording = is_recording;
        self.queue = VecDeque::new();
    }

    fn at(&self, index: usize) -> &dyn Any {
        &self.queue[index]
    }

    fn drop_oldest(&mut self) {
        self.queue.pop_front();
    }

    fn append(&mut self, later: &mut dyn Any) {
        let later = Self::of(later);
        while let Some(change) = later.queue.pop_front() {
            self.queue.push_back(change);
        }
    }
}
