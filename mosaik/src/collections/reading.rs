//! Serves a collection in pages, to a client that lacks the store's types.
//!
//! The client sends a query with a reserved number, so reading needs the key and the tickets of any
//! client. The first page pins the published state, which is persistent. All pages of a reading
//! therefore show one moment, and writers never wait. A watching reading continues with the change feed.

use std::{
    iter,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, SinkExt as _, StreamExt as _, channel::mpsc};
use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    rt::{self, Instant, Tasks, lock},
    wire::Rules,
};
use serde::{Deserialize, Serialize};

use super::{
    any_state::SharedState,
    state::rows::{Row, Rows, Verb, Written},
};
use crate::groups::{GroupSchema, Program, number};

/// The number of the query. No method can have this name.
pub(crate) const READ: u64 = number("mosaik::read");

/// A page ends with the row that reaches this size: 256 KiB. Skipped rows count too.
const PAGE_BYTES: usize = 256 * 1024;
/// The most rows of a page, including skipped rows.
const PAGE_ROWS: usize = 2048;
/// The most open readings of a replica. A further reading is refused, unless it ends with its first page.
const MAX_READINGS: usize = 64;
/// A reading that is idle for this time ends.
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
        /// Whether the page has ended at a limit. Otherwise the reader has caught up.
        is_full: bool,
    },
    /// This member does not have the reading, or has other types than the client expects.
    Lost,
    Failed(String),
}

/// Yields the steps of a change feed that have happened so far. The first step is a reset.
pub(super) type Source = Box<dyn FnMut(&Rules) -> Option<Step> + Send>;

/// One step of a change feed.
pub(super) enum Step {
    /// The whole collection.
    Reset(SharedState),
    /// A change, or `None` if the change has no row.
    Change(Option<Written>),
}

/// The types in which a program encodes its rows.
#[derive(Clone)]
pub(super) struct RowTypes {
    pub(super) schema: Arc<GroupSchema>,
    pub(super) id: [u8; 16],
    pub(super) rules: Arc<Rules>,
}

impl RowTypes {
    pub(super) fn of(program: &Program) -> Self {
        let mut schema = program.schemas().current().schema.clone();
        // A clause, such as a retirement, says nothing about rows, so it must not change the id.
        let count = schema.store_commands().len();
        Arc::make_mut(&mut schema).collections.truncate(count);
        Self {
            id: schema.id(),
            schema,
            rules: program.rules().clone(),
        }
    }
}

/// The open readings of a replica.
#[derive(Default)]
pub(super) struct Readings(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    open: VecMap<u64, Reading>,
    /// Alive while a task ends idle readings.
    sweeper: Weak<()>,
    /// The types of the last request, with the address of the function that has made its program.
    types: Option<(usize, RowTypes)>,
}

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
    /// Traces a program's types once, because that costs more than the read of an item.
    pub(super) fn types(
        &self,
        program: usize,
        trace: impl FnOnce() -> Result<RowTypes, ErrorText>,
    ) -> Result<RowTypes, ErrorText> {
        if let Some((_, types)) = lock(&self.0)
            .types
            .as_ref()
            .filter(|(cached_for, _)| *cached_for == program)
        {
            return Ok(types.clone());
        }
        let types = trace()?;
        lock(&self.0).types = Some((program, types.clone()));
        Ok(types)
    }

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
        let reading = lock(&self.0).open.remove(&id);
        // A repeated request must not skip the page whose response was lost.
        match reading.filter(|reading| reading.page == page) {
            Some(reading) => self.serve(id, reading),
            None => Response::Lost,
        }
    }

    pub(super) fn expire(&self) {
        lock(&self.0).expire();
    }

    /// Encodes a page without holding the lock, which the publication of each write takes.
    fn serve(&self, id: u64, mut reading: Reading) -> Response {
        let is_new = reading.page == 0;
        let (rows, is_full) = match reading.page() {
            Ok(page) => page,
            Err(why) => return Response::Failed(why.into()),
        };
        let is_listed = rows.last().is_some_and(|row| row.verb == Verb::Listed);
        // A plain read ends with its listing, whereas a watch goes on to the changes.
        let stays_open = reading.watches || !is_listed;
        let id = stays_open.then_some(id);
        if let Some(id) = id {
            let mut table = lock(&self.0);
            table.expire();
            if is_new && table.open.len() >= MAX_READINGS {
                return Response::Failed(format!(
                    "{MAX_READINGS} readings are open, which is the limit; an abandoned reading ends after a minute"
                ));
            }
            table.open.insert(id, reading);
            if table.sweeper.strong_count() == 0
                && let Some(tasks) = Tasks::current()
            {
                let alive = Arc::new(());
                table.sweeper = Arc::downgrade(&alive);
                tasks.spawn(sweep(Arc::downgrade(&self.0), alive));
            }
        }
        Response::Page {
            rows,
            reading: id,
            is_full,
        }
    }
}

/// Ends idle readings until none is open, because no further write or request may come.
async fn sweep(table: Weak<Mutex<Table>>, _alive: Arc<()>) {
    while let Some(due) = table.upgrade().and_then(|table| lock(&table).sweep()) {
        rt::sleep_until(due).await;
    }
}

impl Table {
    /// Ends the readings of clients that have left, because each may pin an old state.
    fn expire(&mut self) {
        let idle = self
            .open
            .extract_if(|_, reading| reading.used.elapsed() >= MAX_IDLE);
        idle.for_each(|reading| rt::drop_aside(Box::new(reading)));
    }

    /// Ends idle readings, and returns the time of the next sweep. `None` ends the sweeping task.
    fn sweep(&mut self) -> Option<Instant> {
        self.expire();
        if self.open.is_empty() {
            self.sweeper = Weak::new();
        }
        self.open
            .values()
            .map(|reading| reading.used + MAX_IDLE)
            .min()
    }
}

impl Reading {
    /// Returns the rows of the next page, and whether the page has ended at a limit.
    fn page(&mut self) -> Result<(Vec<Row>, bool), ErrorText> {
        let mut rows = Vec::new();
        let mut steps = 0;
        let mut bytes = 0;
        let is_full = loop {
            if steps == PAGE_ROWS || bytes >= PAGE_BYTES {
                break true;
            }
            let listed = self.listed.next();
            let is_listed = listed.is_some();
            let row = match listed {
                Some(row) => Some(row?),
                None => match (self.source)(&self.rules) {
                    Some(step) => self.row_of(step)?,
                    None => break false,
                },
            };
            steps += 1;
            bytes += row.as_ref().map_or(0, Row::size);
            rows.extend(row.filter(|row| is_listed || self.wants(row)));
        };
        self.page += 1;
        self.used = rt::now();
        Ok((rows, is_full))
    }

    fn row_of(&mut self, step: Step) -> Result<Option<Row>, ErrorText> {
        match step {
            Step::Reset(state) => {
                let listed = iter::once(Ok(Row::bare(Verb::Listed)));
                self.listed = Box::new(self.rows_of(state)?.chain(listed));
                Ok(Some(Row::bare(Verb::Reset)))
            }
            Step::Change(row) => row.transpose(),
        }
    }

    fn wants(&self, row: &Row) -> bool {
        matches!(row.verb, Verb::Reset | Verb::Cleared)
            || self.key.as_ref().is_none_or(|key| *key == row.key)
    }

    fn rows_of(&mut self, state: SharedState) -> Result<Rows<'static>, ErrorText> {
        let Some(key) = &mut self.key else {
            return Ok(owned_rows(state, self.rules.clone()));
        };
        let row;
        (*key, row) = state.row(key, &self.rules)?;
        Ok(Box::new(row.into_iter().map(Ok)))
    }
}

/// Lists a state that the iterator owns. Only a future can hold a value beside a borrow of it, so a
/// future produces one row for each poll.
fn owned_rows(state: SharedState, rules: Arc<Rules>) -> Rows<'static> {
    let (mut sender, mut receiver) = mpsc::channel(0);
    let producer = async move {
        for row in state.rows(&rules) {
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

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Opens a watch of one key. The source yields `count` changes of another key.
    fn watch(readings: &Readings, count: usize, size: usize) -> Response {
        let row = Row {
            value: vec![0; size].into(),
            ..Row::bare(Verb::Set)
        };
        let mut rows = iter::repeat_n(row, count);
        let source: Source = Box::new(move |_| Some(Step::Change(Some(Ok(rows.next()?)))));
        let key = Some(Bytes::from_static(b"key"));
        let opening = Opening {
            schema: [0; 16],
            index: 0,
            key,
            watches: true,
        };
        readings.open(opening, source, Arc::default())
    }

    /// The id of a page without rows, and whether the page is full.
    fn empty_page(response: Response) -> (u64, bool) {
        match response {
            Response::Page {
                rows,
                reading: Some(id),
                is_full,
            } if rows.is_empty() => (id, is_full),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn skipped_changes_fill_a_page() {
        rt::simulated(1, async |_| {
            let readings = Readings::default();
            for (count, size) in [(PAGE_ROWS + 1, 0), (3, PAGE_BYTES / 2)] {
                let (id, is_full) = empty_page(watch(&readings, count, size));
                assert!(is_full);
                assert_eq!(empty_page(readings.next(id, 1)), (id, false));
            }
        });
    }

    #[test]
    fn full_table_refuses_until_readings_expire() {
        rt::simulated(1, async |_| {
            let readings = Readings::default();
            let tasks = Tasks::new(tracing::Span::none());
            // The second round needs a new sweeping task.
            for _ in 0..2 {
                let open =
                    async { [(); MAX_READINGS].map(|()| empty_page(watch(&readings, 0, 0)).0) };
                let ids = tasks.scope(open).await;
                assert_matches!(watch(&readings, 0, 0), Response::Failed(_));
                rt::sleep(MAX_IDLE / 2).await;
                for id in ids {
                    assert_eq!(empty_page(readings.next(id, 1)), (id, false));
                }
                rt::sleep(MAX_IDLE + Duration::from_secs(1)).await;
                assert!(lock(&readings.0).open.is_empty());
            }
        });
    }
}
