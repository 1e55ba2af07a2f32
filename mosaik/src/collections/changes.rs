//! The public streams of a collection's changes.

use std::{any::Any, fmt, time::Duration};

use futures::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, Fuse},
};
use mosaik_base::rt::{self, wrapped_stream};

use super::{
    any_state::{SharedState, typed, typed_arc},
    feed::{FeedCursor, Visit},
    state::State,
    store::Store,
    store_layout::{HandleOf, Stored},
};
use crate::groups::{Cursor, Version};

/// Delay before a feed asks again where the log ends.
const RETRY: Duration = Duration::from_millis(500);

/// A [`Stream`](futures::Stream) of the changes to a collection, each with the cursor to resume from.
/// Returned by a reader's `changes_from`.
///
/// The stream ends when this node no longer takes part in the store.
#[must_use = "a stream does nothing unless polled"]
pub struct Changes<C> {
    inner: Fuse<BoxStream<'static, (Cursor, C)>>,
}

wrapped_stream!(Changes<C>, (Cursor, C));

impl<C> fmt::Debug for Changes<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

/// Streams the changes of a collection after `from`, or starts with a reset.
pub(super) fn feed<C: Stored>(handle: &HandleOf<C>, from: Cursor) -> Changes<C::Change> {
    let consumer = Consumer::open(handle.store(), handle.index(), from);
    let changes = stream::unfold(consumer, |mut consumer| async move {
        let mut next = None;
        // Values are cloned later, so that writers do not wait for the feed's lock.
        let mut visit = |state: &SharedState, change: Option<&dyn Any>| {
            next = Some(match change {
                Some(change) => Next::Change(typed::<<C::State as State>::Change>(change).clone()),
                None => Next::Reset(state.clone()),
            });
        };
        let cursor = match consumer.try_next(&mut visit) {
            Some(found) => found,
            None => consumer.next(&mut visit).await?,
        };
        consumer.is_resuming = false;
        let change = match next? {
            Next::Change(made) => C::change(made),
            Next::Reset(state) => C::reset(C::view(typed_arc(state))),
        };
        Some(((cursor, change), consumer))
    });
    Changes {
        inner: changes.boxed().fuse(),
    }
}

enum Next<C> {
    Change(C),
    Reset(SharedState),
}

/// A reader of one collection's feed on this node.
struct Consumer {
    store: Store,
    /// The index of the collection in the store's layout.
    index: usize,
    cursor: FeedCursor,
    /// Whether the feed has yielded nothing yet.
    is_resuming: bool,
}

impl Consumer {
    fn open(store: &Store, index: usize, from: Cursor) -> Self {
        Self {
            store: store.clone(),
            index,
            cursor: FeedCursor::open(&store.published().feeds[index], from),
            is_resuming: true,
        }
    }

    /// Whether the consumer resumes from a version that this node has not applied.
    fn is_ahead(&self) -> bool {
        self.is_resuming && Version(self.cursor.known()) > self.store.version()
    }

    fn try_next(&mut self, visit: Visit<'_>) -> Option<Cursor> {
        if !self.store.is_loaded() {
            return None;
        }
        let feed = &self.store.published().feeds[self.index];
        self.cursor.next(feed, self.is_ahead(), visit)
    }

    /// Waits for the next step. Returns `None` if the store is closed.
    fn next<'a>(&'a mut self, visit: Visit<'a>) -> BoxFuture<'a, Option<Cursor>> {
        Box::pin(async move {
            let feed = &self.store.published().feeds[self.index];
            loop {
                let is_ahead = self.is_ahead();
                let next = self.store.until(|| self.cursor.next(feed, is_ahead, visit));
                tokio::select! {
                    biased;
                    // The reason for closing is not a change, so the stream just ends.
                    next = next => return next.ok(),
                    () = catch_up(&self.store), if is_ahead => {}
                }
                // A version beyond the end of the log is of another history.
                if self.is_ahead() {
                    self.cursor.reset();
                }
            }
        })
    }
}

/// Waits until this node has applied all that the store has committed.
async fn catch_up(store: &Store) {
    while store.refresh().await.is_err() {
        rt::sleep(RETRY).await;
    }
}
