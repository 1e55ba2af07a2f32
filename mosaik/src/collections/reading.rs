//! Serves the items of one moment in pages, to a client or a watch.
//!
//! The client sends a query with a reserved number, so reading needs the key and the tickets of any
//! client. The first page pins the published state, which is persistent. All pages of a reading
//! therefore show one moment, and writers never wait.

use std::{
    ops::Bound,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use bytes::Bytes;
use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    rt::{self, Instant, Tasks, lock},
    wire::Rules,
};
use serde::{Deserialize, Serialize};

use super::{
    any_state::SharedState,
    state::{
        pager::{PageError, Pager, Range},
        rows::Row,
        table::Span,
    },
};
use crate::groups::{GroupSchema, Program, number};

/// The number of the query. No method can have this name.
pub(crate) const READ: u64 = number("mosaik::read");

/// The most rows of a page.
pub(super) const PAGE_ROWS: u32 = 2048;
/// The most open readings of a replica. A further reading is refused, unless it ends with its first page.
pub(super) const MAX_READINGS: usize = 64;
/// A reading that is idle for this time ends.
const MAX_IDLE: Duration = Duration::from_secs(60);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks for the types of the member's program, in which rows are encoded.
    Describe,
    /// Asks for the first page.
    Open(Opening),
    /// Asks for the page with this id.
    Next(u64),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Opening {
    /// The id of the schema that the client has.
    pub(crate) schema: [u8; 16],
    /// The position of the collection in its store.
    pub(crate) index: usize,
    /// Limits the reading to one encoded key.
    pub(crate) key: Option<Bytes>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Described(Arc<GroupSchema>),
    Page(Items),
    /// This member does not have the reading, or has other types than the client expects.
    Lost,
    Failed(String),
}

impl Response {
    /// Returns the response with a page, or `otherwise` if there is no page.
    pub(super) fn of(page: Result<Option<Items>, PageError>, otherwise: Self) -> Self {
        match page {
            Ok(items) => items.map_or(otherwise, Self::Page),
            Err(PageError::Invalid(why)) => Self::Failed(why),
            Err(PageError::Failed(why)) => Self::Failed(why.into()),
        }
    }

    pub(super) fn crowded() -> Self {
        Self::Failed(format!(
            "{MAX_READINGS} readings are open, which is the limit; an abandoned reading ends after a minute"
        ))
    }
}

/// One page of a reading.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Items {
    pub(crate) rows: Vec<Row>,
    /// The id of the next page, or `None` on the last page.
    pub(crate) next: Option<u64>,
}

/// Some items of a collection, by their encoded keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Selection {
    All,
    Key(Bytes),
    Range(Span<Bytes>),
}

/// Builds the program of a store.
pub(super) type ProgramOf = fn() -> Result<(Program, [u8; 32]), ErrorText>;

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
    /// Each reading, by the id of its next page.
    open: VecMap<u64, Reading>,
    /// Alive while a task ends idle readings.
    sweeper: Weak<()>,
    types: Option<RowTypes>,
}

struct Reading {
    state: SharedState,
    rules: Arc<Rules>,
    /// The items that have not been sent yet.
    rest: Range,
    used: Instant,
}

impl Readings {
    /// Traces the types of the store's program once, because that costs more than the read of an item.
    pub(super) fn types(&self, program: ProgramOf) -> Result<RowTypes, ErrorText> {
        if let Some(types) = &lock(&self.0).types {
            return Ok(types.clone());
        }
        let types = RowTypes::of(&program()?.0);
        lock(&self.0).types = Some(types.clone());
        Ok(types)
    }

    /// Returns the first page of the selected items. Returns `None` if they need more pages, and `limit` readings are open.
    pub(super) fn open(
        &self,
        state: SharedState,
        selection: &Selection,
        rules: &Arc<Rules>,
        limit: usize,
    ) -> Result<Option<Items>, PageError> {
        let only_page = |rows| Some(Items { rows, next: None });
        let span = match selection {
            Selection::Key(key) => {
                let (_, row) = state.row(key, rules).map_err(PageError::Failed)?;
                return Ok(only_page(Vec::from_iter(row)));
            }
            // A collection of a single value counts no items, and has no pages.
            Selection::All if state.item_count() == 0 => {
                let rows: Result<_, _> = state.rows(rules).collect();
                return rows.map(only_page).map_err(PageError::Failed);
            }
            // The watchers that wait for room must not encode a page at each try.
            Selection::All
                if state.item_count() > PAGE_ROWS as usize && lock(&self.0).open.len() >= limit =>
            {
                return Ok(None);
            }
            Selection::All => (Bound::Unbounded, Bound::Unbounded),
            Selection::Range(span) => span.clone(),
        };
        let reading = Reading {
            state,
            rules: rules.clone(),
            rest: Range {
                span,
                after: None,
                limit: PAGE_ROWS,
            },
            used: rt::now(),
        };
        self.serve(reading, limit)
    }

    /// Returns a further page, or `None` if this member does not have it. Each page is served once, so a
    /// repeated request cannot skip the page whose response was lost.
    pub(super) fn next(&self, id: u64) -> Result<Option<Items>, PageError> {
        let reading = lock(&self.0).open.remove(&id);
        reading.map_or(Ok(None), |reading| self.serve(reading, usize::MAX))
    }

    pub(super) fn expire(&self) {
        lock(&self.0).expire();
    }

    /// Encodes a page without holding the lock, which the publication of each write takes.
    fn serve(&self, mut reading: Reading, limit: usize) -> Result<Option<Items>, PageError> {
        let mut pager = Pager::new(&reading.rest, &reading.rules);
        reading.state.page(&mut pager)?;
        let (rows, after) = pager.finish();
        if after.is_none() {
            return Ok(Some(Items { rows, next: None }));
        }
        reading.rest.after = after;
        reading.used = rt::now();

        let mut table = lock(&self.0);
        table.expire();
        if table.open.len() >= limit {
            return Ok(None);
        }
        let id = rt::random_u64();
        table.open.insert(id, reading);
        if table.sweeper.strong_count() == 0
            && let Some(tasks) = Tasks::current()
        {
            let alive = Arc::new(());
            table.sweeper = Arc::downgrade(&alive);
            tasks.spawn(sweep(Arc::downgrade(&self.0), alive));
        }
        Ok(Some(Items {
            rows,
            next: Some(id),
        }))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::{
        set::state::{SetState, SetWrite},
        state::{State, changes::Changes, stamp::Stamps},
    };

    #[test]
    fn full_table_refuses_until_readings_expire() {
        let mut set = SetState::<u32>::default();
        let three_pages = SetWrite::Extend((0..=2 * PAGE_ROWS).collect());
        set.write(
            three_pages,
            &mut Changes::ignored().edit(&mut Stamps::default()),
        );
        let state: SharedState = Arc::new(set);
        rt::simulated(1, async |_| {
            let readings = Readings::default();
            let tasks = Tasks::new(tracing::Span::none());
            let open = || {
                let opened = readings.open(
                    state.clone(),
                    &Selection::All,
                    &Arc::default(),
                    MAX_READINGS,
                );
                opened.unwrap()
            };
            // The second round needs a new sweeping task.
            for _ in 0..2 {
                let fill = async { [(); MAX_READINGS].map(|()| open().unwrap().next.unwrap()) };
                let ids = tasks.scope(fill).await;
                assert!(open().is_none());
                rt::sleep(MAX_IDLE / 2).await;
                for id in ids {
                    assert!(readings.next(id).unwrap().unwrap().next.is_some());
                    assert!(readings.next(id).unwrap().is_none());
                }
                rt::sleep(MAX_IDLE + Duration::from_secs(1)).await;
                assert!(lock(&readings.0).open.is_empty());
            }
        });
    }
}
