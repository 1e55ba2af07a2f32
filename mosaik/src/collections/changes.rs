//! The public streams of a collection's changes.

use std::{any::Any, collections::VecDeque, fmt, time::Duration};

use futures::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, Fuse},
};
use mosaik_base::rt::{self, wrapped_stream};

use super::{
    any_state::{SharedState, typed, typed_arc},
    feed::{Batch, Feed},
    state::State,
    store::Store,
    store_layout::{HandleOf, Stored},
    watch::{message::Position, waiters::Filter},
};
use crate::groups::Cursor;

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
        while consumer.pending.is_empty() {
            consumer.refill().await?;
        }
        let (cursor, next) = consumer.pending.pop_front()?;
        let change = match next {
            Next::Change(made) => C::change(typed::<<C::State as State>::Change>(&*made).clone()),
            Next::Reset(state) => C::reset(C::view(typed_arc(state))),
        };
        Some(((cursor, change), consumer))
    });
    Changes {
        inner: changes.boxed().fuse(),
    }
}

enum Next {
    Change(Box<dyn Any + Send>),
    Reset(SharedState),
}

/// A reader of one collection's feed on this node.
struct Consumer {
    store: Store,
    /// The index of the collection in the store's layout.
    index: usize,
    /// The place after `pending`, or `None` if a reset follows.
    position: Option<Position>,
    /// The rest of the last batch.
    pending: VecDeque<(Cursor, Next)>,
}

impl Consumer {
    fn open(store: &Store, index: usize, from: Cursor) -> Self {
        let feed = &store.published().feeds[index];
        feed.note_streamed();
        Self {
            store: store.clone(),
            index,
            position: Position::resuming(from),
            pending: VecDeque::new(),
        }
    }

    /// Waits for the next batch or reset. Returns `None` if the store is closed.
    fn refill(&mut self) -> BoxFuture<'_, Option<()>> {
        Box::pin(async move {
            let store = &self.store;
            // Waits until the store is loaded. The reason for closing is not a change, so the stream just ends.
            store.until(|| Some(())).await.ok()?;
            let feed = &store.published().feeds[self.index];
            let batch = match self.position {
                Some(from) => tokio::select! {
                    biased;
                    batch = next_batch(store, feed, from) => batch,
                    _ = store.closing_error() => return None,
                },
                None => None,
            };

            match batch {
                Some(batch) => {
                    self.position = Some(batch.next);
                    self.pending = steps_of(batch);
                }
                None => {
                    let (state, cursor) = feed.latest();
                    self.position = Some(Position::after(cursor));
                    self.pending.push_back((cursor, Next::Reset(state)));
                }
            }
            Some(())
        })
    }
}

/// Waits for the changes after a position. Returns `None` if the consumer needs a reset.
async fn next_batch(store: &Store, feed: &Feed, from: Position) -> Option<Batch> {
    // Either this node lags, or the cursor is of another history. Only the leader can tell.
    while from.cursor.after > feed.version() && store.refresh().await.is_err() {
        rt::sleep(RETRY).await;
    }
    feed.wait(&Filter::All, from, None).await
}

/// Gives each change its cursor, which is partial if more changes of the same entry follow.
fn steps_of(Batch { changes, next }: Batch) -> VecDeque<(Cursor, Next)> {
    let mut steps = VecDeque::new();
    let mut following = next.cursor.is_partial.then_some(next.cursor.after);
    for ((version, _), change) in changes.into_iter().rev() {
        let cursor = Cursor {
            after: version,
            is_partial: following == Some(version),
            ..next.cursor
        };
        steps.push_front((cursor, Next::Change(change)));
        following = Some(version);
    }
    steps
}
