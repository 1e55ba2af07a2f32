//! The typed stream of a watch, which joins the rows of each log entry.

use std::{
    collections::VecDeque,
    fmt,
    marker::PhantomData,
    mem,
    ops::RangeBounds,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{
    Stream, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, Fuse, FusedStream},
};
use mosaik_base::{
    rt,
    wire::{self, Encodable, Rules},
};
use serde::{Serialize, de::DeserializeOwned};

use super::message::{Page, Place, Position};
use crate::{
    collections::{
        reading::Selection,
        state::{
            pager::try_map_bound,
            rows::{Row, Verb},
            table::Span,
        },
    },
    groups::{Cursor, GroupError, decode_all},
};

/// A [`Stream`] of the changes to a key, a range of keys, or a whole collection. A collection's `watch` and
/// `watch_key` return it.
///
/// Each step holds the matching changes of one log entry, so you see a transaction or an `extend` as a whole. The
/// step comes with a cursor. Pass that cursor to a new watch of the same keys, on any node, and the watch continues
/// with exactly the later changes. With [`Cursor::START`], or with a cursor of other keys or of another collection, the
/// first step is a [reset](Change::Reset) that holds the matching items.
///
/// Expect a reset at any time, because a replica keeps only its latest changes: 65,536 of each collection that has
/// been watched there, and 4,096 of the others, up to 16 MiB of keys and values. A replica that restarts or copies a
/// snapshot begins without them. A watch that you keep reading is not outrun by the changes of other keys.
///
/// A set has no values, and a `Cell`, a `Counter` and a `Lock` have no keys. Those types are `()`.
///
/// # Examples
///
/// ```no_run
/// # async fn run(flags: mosaik::collections::SortedMapReader<String, bool>) -> anyhow::Result<()> {
/// use mosaik::{Cursor, collections::{Change, prefix}};
///
/// let mut watch = flags.watch(prefix("eu/"), Cursor::START);
/// loop {
///     let (_cursor, changes) = watch.recv().await?;
///     for change in changes {
///         match change {
///             Change::Reset(all) => println!("the flags are {all:?}"),
///             Change::Set(name, is_on) => println!("{name} is now {is_on}"),
///             Change::Removed(name) | Change::Expired(name) => println!("{name} is gone"),
///             Change::Cleared => println!("all flags are gone"),
///         }
///     }
/// }
/// # }
/// ```
#[must_use = "a watch does nothing unless polled"]
pub struct Watch<K, V> {
    steps: Steps,
    types: PhantomData<fn() -> (K, V)>,
}

/// A change that a [`Watch`] reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change<K, V> {
    /// All matching items, which replace whatever the watch has reported before. A reset is the only change of its step.
    Reset(Vec<(K, V)>),
    /// A key has this value now. The value may equal the previous one.
    Set(K, V),
    /// A key was removed.
    Removed(K),
    /// A key was removed because its time had run out.
    Expired(K),
    /// The whole collection was emptied. A lock reports this when it is released.
    Cleared,
}

/// The replica or the connection from which a watch takes its pages.
pub(crate) trait Source: Send + Sync + 'static {
    /// Returns the page at a place, with rows in this program's types.
    fn page<'a>(
        &'a self,
        selection: &'a Selection,
        place: Place,
    ) -> BoxFuture<'a, Result<Page, GroupError>>;

    /// The encoding rules for the store's types.
    fn rules(&self) -> &Rules;
}

impl<K, V> Watch<K, V> {
    pub(crate) fn all(source: Box<dyn Source>, cursor: Cursor) -> Self {
        Self::of(Steps::new(source, Ok(Selection::All), cursor))
    }

    pub(crate) fn key(source: Box<dyn Source>, key: &K, cursor: Cursor) -> Self
    where
        K: Serialize,
    {
        let selection = encode(key, source.rules()).map(Selection::Key);
        Self::of(Steps::new(source, selection, cursor))
    }

    pub(crate) fn range(
        source: Box<dyn Source>,
        range: &impl RangeBounds<K>,
        cursor: Cursor,
    ) -> Self
    where
        K: Serialize,
    {
        let selection = encode_span(range, source.rules()).map(Selection::Range);
        Self::of(Steps::new(source, selection, cursor))
    }

    fn of(steps: Steps) -> Self {
        Self {
            steps,
            types: PhantomData,
        }
    }

    /// The cursor from which a new watch continues after the last step.
    ///
    /// While you wait for a step, this cursor advances every two seconds. So if your keys rarely change, save
    /// this cursor when you stop, because the cursor of the last step may be too old to resume from.
    pub fn cursor(&self) -> Cursor {
        self.steps.cursor
    }
}

impl<K: DeserializeOwned, V: DeserializeOwned> Watch<K, V> {
    rt::next_method! {
        /// Like [`recv`](Self::recv), but returns `None` once the watch has ended. Cancel-safe.
    }

    /// Waits for the matching changes of the next log entry, or for a reset. Returns them with the cursor after them.
    ///
    /// A watch on a replica waits until the store is loaded, and keeps waiting while the node is cut off.
    ///
    /// # Errors
    ///
    /// A client's watch returns [`GroupError::Unavailable`] if no member with a leader answers within
    /// `command_timeout`. After such a [transient](GroupError::is_transient) error, call `recv` again, and the watch
    /// continues without a gap. Any other error ends the watch, and later calls return [`GroupError::Closed`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If another branch of a `select!` completes first, nothing has been consumed.
    pub async fn recv(&mut self) -> Result<(Cursor, Vec<Change<K, V>>), GroupError> {
        self.next().await.unwrap_or(Err(GroupError::Closed {
            may_be_applied: false,
        }))
    }
}

impl<K: DeserializeOwned, V: DeserializeOwned> Stream for Watch<K, V> {
    type Item = Result<(Cursor, Vec<Change<K, V>>), GroupError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(step) = ready!(self.steps.poll_next(cx)) else {
            return Poll::Ready(None);
        };
        let step = step.and_then(|(cursor, rows)| Ok((cursor, decode(&rows)?)));
        self.steps
            .conclude(step.as_ref().map(|(cursor, _)| *cursor));
        Poll::Ready(Some(step))
    }
}

impl<K: DeserializeOwned, V: DeserializeOwned> FusedStream for Watch<K, V> {
    fn is_terminated(&self) -> bool {
        self.steps.inner.is_done()
    }
}

impl<K, V> fmt::Debug for Watch<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch")
            .field("cursor", &self.steps.cursor)
            .finish_non_exhaustive()
    }
}

fn decode<K, V>(rows: &[Row]) -> Result<Vec<Change<K, V>>, GroupError>
where
    K: DeserializeOwned,
    V: DeserializeOwned,
{
    let mut changes = Vec::new();
    for row in rows {
        let change = match row.verb {
            Verb::Reset => Change::Reset(Vec::new()),
            Verb::Listed => continue,
            Verb::Set => Change::Set(decode_all(&row.key)?, decode_all(&row.value)?),
            Verb::Removed | Verb::Evicted => Change::Removed(decode_all(&row.key)?),
            Verb::Expired => Change::Expired(decode_all(&row.key)?),
            Verb::Cleared => Change::Cleared,
            Verb::Inserted | Verb::Swapped | Verb::Truncated => {
                let why = "the member has sent the changes of a `Vec`";
                return Err(GroupError::ResultEncoding(why.into()));
            }
        };
        match (changes.last_mut(), change) {
            (Some(Change::Reset(items)), Change::Set(key, value)) => items.push((key, value)),
            (_, change) => changes.push(change),
        }
    }
    Ok(changes)
}

pub(in crate::collections) fn encode(
    key: &dyn Encodable,
    rules: &Rules,
) -> Result<Bytes, GroupError> {
    let mut bytes = Vec::new();
    let written = wire::write_erased(key, rules, &mut bytes);
    written.map_err(|error| GroupError::ArgumentEncoding(error.to_string()))?;
    Ok(bytes.into())
}

pub(in crate::collections) fn encode_span<K: Serialize>(
    range: &impl RangeBounds<K>,
    rules: &Rules,
) -> Result<Span<Bytes>, GroupError> {
    let key = |key: &&K| encode(*key, rules);
    let start = try_map_bound(&range.start_bound(), key)?;
    let end = try_map_bound(&range.end_bound(), key)?;
    Ok((start, end))
}

/// The rows of a reset or of one entry, with the cursor after them. A step without rows only moves the cursor.
type Step = (Cursor, Vec<Row>);

/// The part of a watch that does not depend on its types.
struct Steps {
    /// The stream owns the request in flight, so a cancelled `recv` sends no second request.
    inner: Fuse<BoxStream<'static, Result<Step, GroupError>>>,
    cursor: Cursor,
}

impl Steps {
    fn new(
        source: Box<dyn Source>,
        selection: Result<Selection, GroupError>,
        cursor: Cursor,
    ) -> Self {
        let inner = match selection {
            Ok(selection) => {
                let reader = Reader::new(source, selection, cursor);
                let step = |mut reader: Reader| async move { Some((reader.next().await, reader)) };
                stream::unfold(reader, step).boxed()
            }
            Err(error) => stream::iter([Err(error)]).boxed(),
        };
        let inner = inner.fuse();
        Self { inner, cursor }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Step, GroupError>>> {
        loop {
            match ready!(self.inner.poll_next_unpin(cx)) {
                Some(Ok((cursor, rows))) if rows.is_empty() => self.cursor = cursor,
                step => return Poll::Ready(step),
            }
        }
    }

    /// Notes what the user is about to get. The cursor never passes a step that could not be decoded.
    fn conclude(&mut self, step: Result<Cursor, &GroupError>) {
        match step {
            Ok(cursor) => self.cursor = cursor,
            Err(error) if error.is_transient() => {}
            Err(_) => self.inner = stream::empty().boxed().fuse(),
        }
    }
}

/// Turns pages into steps. A page may hold many entries, and an entry or a reset may span many pages.
struct Reader {
    source: Box<dyn Source>,
    selection: Selection,
    place: Place,
    /// The complete steps of the last page.
    complete: VecDeque<Step>,
    /// The rows of the unfinished step.
    rows: Vec<Row>,
    /// The cursor after the unfinished step, unless that step is a reset.
    entry: Option<Cursor>,
}

impl Reader {
    fn new(source: Box<dyn Source>, selection: Selection, cursor: Cursor) -> Self {
        let place = Position::resuming(cursor).map_or(Place::Start, Place::After);
        Self {
            source,
            selection,
            place,
            complete: VecDeque::new(),
            rows: Vec::new(),
            entry: None,
        }
    }

    async fn next(&mut self) -> Result<Step, GroupError> {
        tokio::task::consume_budget().await;
        loop {
            if let Some(step) = self.complete.pop_front() {
                return Ok(step);
            }
            let page = self.source.page(&self.selection, self.place).await?;
            self.add(page);
        }
    }

    fn add(&mut self, page: Page) {
        self.place = page.next;
        for (row, position) in page.into_rows() {
            if row.verb == Verb::Reset {
                // The reset replaces an entry or a reset that has broken off.
                self.rows.clear();
                self.entry = None;
            }
            if let Some(position) = position {
                let cursor = Position::after(position.cursor).cursor;
                if self.entry.is_some_and(|entry| entry.after != cursor.after) {
                    self.end_step();
                }
                self.entry = Some(cursor);
            }
            self.rows.push(row);
        }
        if let Place::After(next) = self.place
            && !next.cursor.is_partial
        {
            self.end_step();
            self.complete.push_back((next.cursor, Vec::new()));
        }
    }

    fn end_step(&mut self) {
        if let Some(cursor) = self.entry.take() {
            self.complete.push_back((cursor, mem::take(&mut self.rows)));
        }
    }
}
