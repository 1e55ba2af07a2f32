//! Keeps the code that drops a large type out of the application's crate.

use std::{
    fmt,
    mem::ManuallyDrop,
    ops::{Deref, DerefMut},
};

const PRESENT: &str = "only the end of an `Opaque` takes its value";

/// A value that is dropped through a function pointer.
///
/// An optimized crate compiles the drop code of each type that it owns. For a handle, that is the code of a whole node.
pub struct Opaque<T> {
    value: ManuallyDrop<Option<T>>,
    clear: fn(&mut Option<T>),
}

impl<T> Opaque<T> {
    /// The caller's crate compiles the drop code, so the caller should not be generic.
    pub fn new(value: T) -> Self {
        Self {
            value: ManuallyDrop::new(Some(value)),
            clear: |value| *value = None,
        }
    }

    pub fn into_inner(mut self) -> T {
        self.value.take().expect(PRESENT)
    }
}

impl<T> Drop for Opaque<T> {
    fn drop(&mut self) {
        (self.clear)(&mut self.value);
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect(PRESENT)
    }
}

impl<T> DerefMut for Opaque<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect(PRESENT)
    }
}

impl<T: Clone> Clone for Opaque<T> {
    fn clone(&self) -> Self {
        Self {
            value: self.value.clone(),
            clear: self.clear,
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for Opaque<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, f)
    }
}
