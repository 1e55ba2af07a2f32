//! Serves a collection in pages, to a client that lacks the store's types.
//!
//! The client sends a query with a reserved number, so reading needs the key and the tickets of any
//! client. The first page pins the published state, which is persistent. All pages of a reading
//! therefore show one moment, and writers never wait. A watching reading continues with the change feed.

use std::{
    collections::BTreeMap,
    fmt, iter,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, SinkExt as _, StreamExt as _, channel::mpsc};
use serde::{Deserialize, Serialize};

use super::state::{
    State,
    rows::{Found, Row, Rows, Verb, Written},
};
use crate::{
    groups::{GroupSchema, number},
    rt::{self, Instant, lock},
    wire::Rules,
};

/// The number of the query. No method can have this name. mosaik 0.1.1 lacks this query.
pub(crate) const READ: u64 = number("mosaik::read");

/// A page ends with the row that reaches this size: 256 KiB.
const PAGE_BYTES: usize = 256 * 1024;
/// The most rows of a page.
const PAGE_ROWS: usize = 2048;
/// The most open readings of a replica. A further reading replaces the one that was idle longest.
const MAX_READINGS: usize = 64;
/// A reading that is idle for this time ends with the next write or request.
const MAX_IDLE: Duration = Duration::from_secs(60);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks for the types of the member's program, in which rows are encoded.
    Describe,
    /// Asks for the first page.
    Open(Opening),
    /// Asks for a further page. The first page has the number 0.
    Next { reading: u64, page: u64 },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Opening {
    /// The id of the schema that the client has.
    pub(crate) schema: [u8; 16],
    /// The position of the collection in its store.
    pub(crate) index: usize,
    /// Limits the reading to one encoded key.
    pub(crate) key: Option<Bytes>,
    pub(crate) watches: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Described(Arc<GroupSchema>),
    Page {
        rows: Vec<Row>,
        /// The id for further pages, or `None` after the last page.
        reading: Option<u64>,
    },
    /// This member does not have the reading, or has other types than the client expects.
    Lost,
    Failed(String),
}

/// A collection at one moment, without its type.
pub trait Listing: Send + Sync {
    /// See [`State::rows`].
    fn list<'a>(&'a self, rules: &'a Rules) -> Rows<'a>;
    /// See [`State::row`].
    fn find(&self, key: &[u8], rules: &Rules) -> Found;
}

impl<S: State> Listing for S {
    fn list<'a>(&'a self, rules: &'a Rules) -> Rows<'a> {
        self.rows(rules)
    }

    fn find(&self, key: &[u8], rules: &Rules) -> Found {
        self.row(key, rules)
    }
}

/// Yields the steps of a change feed that have happened so far. The first step is a reset.
pub(super) type Source = Box<dyn FnMut(&Rules) -> Option<Step> + Send>;

/// One step of a change feed.
pub enum Step {
    /// The whole collection.
    Reset(Arc<dyn Listing>),
    /// A change, or `None` if the change has no row.
    Change(Option<Written>),
}

impl fmt::Debug for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Step").finish_non_exhaustive()
    }
}

/// The open readings of a replica.
#[derive(Default)]
pub(super) struct Readings(Mutex<BTreeMap<u64, Reading>>);

struct Reading {
    source: Source,
    rules: Arc<Rules>,
    key: Option<Bytes>,
    watches: bool,
    /// The rest of the last reset.
    listed: Rows<'static>,
    /// The number of the next page.
    page: u64,
    used: Instant,
}

impl Readings {
    pub(super) fn open(&self, opening: Opening, source: Source, rules: Arc<Rules>) -> Response {
        let reading = Reading {
            source,
            rules,
            key: opening.key,
            watches: opening.watches,
            listed: Box::new(iter::empty()),
            page: 0,
            used: rt::now(),
        };
        self.serve(rt::random_u64(), reading)
    }

    pub(super) fn next(&self, id: u64, page: u64) -> Response {
        let reading = lock(&self.0).remove(&id);
        // A repeated request must not skip the page whose response was lost.
        match reading.filter(|it| it.page == page) {
            Some(reading) => self.serve(id, reading),
            None => Response::Lost,
        }
    }

    /// Ends the readings of clients that have left, because each may pin an old state.
    pub(super) fn expire(&self) {
        let mut open = lock(&self.0);
        let idle = open.extract_if(.., |_, it| it.used.elapsed() >= MAX_IDLE);
        idle.for_each(|reading| rt::drop_aside(Box::new(reading)));
    }

    /// Encodes a page without holding the lock, which the publication of each write takes.
    fn serve(&self, id: u64, mut reading: Reading) -> Response {
        let rows = match reading.page() {
            Ok(rows) => rows,
            Err(why) => return Response::Failed(why),
        };
        let is_listed = rows.last().is_some_and(|row| row.verb == Verb::Listed);
        let id = Some(id).filter(|_| reading.watches || !is_listed);
        self.expire();
        let mut open = lock(&self.0);
        open.extend(id.map(|id| (id, reading)));
        if open.len() > MAX_READINGS
            && let Some((&oldest, _)) = open.iter().min_by_key(|(_, it)| it.used)
        {
            rt::drop_aside(Box::new(open.remove(&oldest)));
        }
        Response::Page { rows, reading: id }
    }
}

impl Reading {
    fn page(&mut self) -> Result<Vec<Row>, String> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while rows.len() < PAGE_ROWS
            && bytes < PAGE_BYTES
            && let Some(row) = self.next_row()?
        {
            bytes += row.size();
            rows.push(row);
        }
        (self.page, self.used) = (self.page + 1, rt::now());
        Ok(rows)
    }

    fn next_row(&mut self) -> Result<Option<Row>, String> {
        if let Some(row) = self.listed.next() {
            return row.map(Some);
        }
        while let Some(step) = (self.source)(&self.rules) {
            match step {
                Step::Reset(state) => {
                    let listed = iter::once(Ok(Row::bare(Verb::Listed)));
                    self.listed = Box::new(self.rows_of(state)?.chain(listed));
                    return Ok(Some(Row::bare(Verb::Reset)));
                }
                Step::Change(row) => {
                    if let Some(row) = row.transpose()?.filter(|row| self.wants(row)) {
                        return Ok(Some(row));
                    }
                }
            }
        }
        Ok(None)
    }

    fn wants(&self, row: &Row) -> bool {
        row.verb == Verb::Cleared || self.key.as_ref().is_none_or(|key| *key == row.key)
    }

    fn rows_of(&mut self, state: Arc<dyn Listing>) -> Result<Rows<'static>, String> {
        let Some(key) = &mut self.key else {
            return Ok(owned_rows(state, self.rules.clone()));
        };
        let row;
        (*key, row) = state.find(key, &self.rules)?;
        Ok(Box::new(row.into_iter().map(Ok)))
    }
}

/// Lists a state that the iterator owns. Only a future can hold a value beside a borrow of it, so a
/// future produces one row for each poll.
fn owned_rows(state: Arc<dyn Listing>, rules: Arc<Rules>) -> Rows<'static> {
    let (mut sender, mut receiver) = mpsc::channel(0);
    let producer = async move {
        for row in state.list(&rules) {
            if sender.send(row).await.is_err() {
                break;
            }
        }
    };
    let mut producer = producer.boxed().fuse();
    Box::new(iter::from_fn(move || {
        (&mut producer).now_or_never();
        receiver.next().now_or_never().flatten()
    }))
}
