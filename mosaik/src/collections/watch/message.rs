//! The request of a watcher, and the page that answers it.

use std::array;

use mosaik_base::wire;
use serde::{Deserialize, Serialize};

use crate::{
    collections::{
        paging::query,
        reading::Selection,
        state::{
            pager::PageError,
            rows::{Row, Verb},
        },
    },
    groups::{Cursor, GroupError, decode_all, layer::Caller, number},
};

/// The number of the query. No method can have this name.
pub(crate) const WATCH: u64 = number("mosaik::watch");

/// Asks a member for the next page. The member holds the request for up to two seconds.
pub(crate) async fn ask(caller: &Caller, request: &Request) -> Result<Response, GroupError> {
    let query = query(WATCH, request)?;
    // The semaphore is never closed.
    let _turn = caller.shared.watch_turns.acquire().await;
    decode_all(&caller.held_query(query).await?)
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The id of the schema that the client has.
    pub(crate) schema: [u8; 16],
    /// The position of the collection in its store.
    pub(crate) index: usize,
    pub(crate) selection: Selection,
    pub(crate) place: Place,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Page(Page),
    /// This member has other types than the client expects.
    OtherTypes,
    Error(PageError),
}

/// Where the next page of a watch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Place {
    /// With a reset.
    Start,
    /// Within the items of a reset, which shows the state at `cursor`.
    Listing {
        page: u64,
        cursor: Cursor,
    },
    After(Position),
}

impl Place {
    /// Applies [`Scope::toggle`] to the cursor.
    pub(super) fn toggled(mut self, scope: Scope) -> Self {
        if let Self::Listing { cursor, .. } | Self::After(Position { cursor, .. }) = &mut self {
            *cursor = scope.toggle(*cursor);
        }
        self
    }
}

/// A digest of the collection and the keys that a watcher follows.
///
/// A watcher sees only the history of its keys, so the tag that names the history in its cursors includes this digest. With other
/// keys, such a cursor is of another history, which gives a reset. The cursors of change feeds cover the whole store.
#[derive(Clone, Copy)]
pub(super) struct Scope(u64);

impl Scope {
    pub(super) fn new(index: usize, selection: &Selection) -> Self {
        let encoded = wire::encode(&(index, selection)).expect("numbers and bytes can be encoded");
        let digest = blake3::hash(&encoded);
        Self(u64::from_le_bytes(array::from_fn(|at| {
            digest.as_bytes()[at]
        })))
    }

    /// Turns a feed's cursor into a watcher's, or back.
    fn toggle(self, cursor: Cursor) -> Cursor {
        let import = cursor.import.map(|tag| tag ^ self.0);
        Cursor { import, ..cursor }
    }
}

/// A place between two changes, which means the same on every member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) cursor: Cursor,
    /// If the cursor is partial, the number of changes of its entry that lie before this place, whether they match or not.
    pub(crate) seen: u32,
}

/// The version of a change, and its number among the collection's changes of that version. The first has the number 1.
pub(crate) type Mark = (u64, u32);

impl Position {
    /// The place at a user's cursor, or `None` if a reset must follow. A partial cursor does not say how much of its entry was seen.
    pub(crate) fn resuming(cursor: Cursor) -> Option<Self> {
        let needs_reset = cursor == Cursor::START || cursor.is_partial;
        (!needs_reset).then(|| Self::after(cursor))
    }

    /// The place after all changes of the cursor's entry.
    pub(crate) fn after(cursor: Cursor) -> Self {
        let cursor = Cursor {
            is_partial: false,
            ..cursor
        };
        Self { cursor, seen: 0 }
    }

    /// The place after one change, in the history that has led to `latest`.
    pub(crate) fn within(latest: Cursor, (version, seen): Mark) -> Self {
        let cursor = Cursor {
            after: version,
            is_partial: true,
            ..latest
        };
        Self { cursor, seen }
    }
}

/// Either some changes, or a part of a reset. A reset consists of the row `Reset`, the items, and the row `Listed`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) rows: Vec<Row>,
    /// The mark of each row, if the rows are changes.
    pub(super) marks: Vec<Mark>,
    pub(crate) next: Place,
}

impl Page {
    pub(super) fn empty(next: Place) -> Self {
        Self {
            rows: Vec::new(),
            marks: Vec::new(),
            next,
        }
    }

    /// Returns each row with the position after it. Within a reset, only the row `Listed` has a position.
    pub(crate) fn into_rows(self) -> impl Iterator<Item = (Row, Option<Position>)> {
        let Self { rows, marks, next } = self;
        let mut marks = marks.into_iter();
        rows.into_iter().map(move |row| {
            let position = match (next, marks.next()) {
                (Place::After(end), Some(mark)) => Some(Position::within(end.cursor, mark)),
                (Place::After(end), None) if row.verb == Verb::Listed => Some(end),
                _ => None,
            };
            (row, position)
        })
    }
}
