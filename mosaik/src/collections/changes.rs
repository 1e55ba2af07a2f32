//! The public stream of a collection's changes.

use std::fmt;

use futures::{
    StreamExt as _,
    stream::{BoxStream, Fuse},
};

use crate::{groups::Cursor, rt::wrapped_stream};

/// A [`Stream`](futures::Stream) of the changes to a collection, each with the cursor to resume from.
/// Returned by a reader's `changes_from`.
///
/// The stream ends when this node no longer takes part in the store.
#[must_use = "a stream does nothing unless polled"]
pub struct Changes<C> {
    inner: Fuse<BoxStream<'static, (Cursor, C)>>,
}

impl<C> Changes<C> {
    pub(super) fn new(changes: BoxStream<'static, (Cursor, C)>) -> Self {
        Self {
            inner: changes.fuse(),
        }
    }
}

wrapped_stream!(Changes<C>, (Cursor, C));

impl<C> fmt::Debug for Changes<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}
