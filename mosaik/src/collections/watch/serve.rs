//! Finds the next page of a watch in a replica, for a local handle or for a client.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    error_text::ErrorText,
    rt,
    wire::{self, Rules},
};

use super::{
    message::{Page, Place, Position, Request, Response, Scope, WATCH},
    waiters::Filter,
};
use crate::{
    collections::{
        feed::{Batch, Feed},
        lease::standings::{self, Known, STANDINGS},
        published::Published,
        reading::{Items, MAX_READINGS, ProgramOf, Readings, Selection},
        state::{
            pager::PageError,
            rows::{Row, Verb},
        },
        store::Store,
    },
    groups::{
        Cursor,
        layer::{ClientSession, HeldQueries, LocalGroup, MAX_WAIT},
    },
};

/// How long a member tries to catch up with the leader for one request.
const MAX_CATCH_UP: Duration = Duration::from_secs(10);
/// A reset of several pages waits while this number of readings are open, so that watchers leave room for plain reads.
const MAX_RESETS: usize = MAX_READINGS / 2;
/// The pause before a watcher tries again, if the member cannot catch up or has no room for a reset.
const RETRY: Duration = Duration::from_millis(500);

/// Makes the member of a store answer the watches of clients, and their queries about leases.
pub(in crate::collections) fn serve_clients(store: &Store, program: ProgramOf) {
    let member = store.group().caller().shared;
    member.held_queries.get_or_init(|| {
        Box::new(Clients {
            member: Arc::downgrade(&member),
            published: Arc::downgrade(store.published()),
            program,
        })
    });
}

/// The member owns this value, so the references are weak.
struct Clients {
    member: Weak<LocalGroup>,
    published: Weak<Published>,
    program: ProgramOf,
}

impl HeldQueries for Clients {
    fn answer<'a>(&'a self, query: &'a [u8]) -> Option<BoxFuture<'a, Result<Vec<u8>, ErrorText>>> {
        let (number, request) = query.split_first_chunk()?;
        let number = u64::from_le_bytes(*number);
        if number == STANDINGS {
            let leases = self.published.upgrade()?.leases.subscribe();
            return Some(Box::pin(async move {
                let known: Known = wire::decode(request).map_err(ErrorText::of)?;
                let standings = standings::changed(leases, &known).await;
                wire::encode(&standings).map_err(ErrorText::of)
            }));
        }
        if number != WATCH {
            return None;
        }
        let member = self.member.upgrade()?;
        let published = self.published.upgrade()?;
        Some(Box::pin(async move {
            let request = wire::decode(request).map_err(ErrorText::of)?;
            let response = self.respond(&member, &published, request).await?;
            wire::encode(&response).map_err(ErrorText::of)
        }))
    }
}

impl Clients {
    async fn respond(
        &self,
        member: &Arc<LocalGroup>,
        published: &Published,
        request: Request,
    ) -> Result<Response, ErrorText> {
        let types = published.readings.types(self.program)?;
        let feed = published.feeds.get(request.index);
        let Some(feed) = feed.filter(|_| types.id == request.schema) else {
            return Ok(Response::OtherTypes);
        };
        let server = Server {
            member,
            feed,
            index: request.index,
            readings: &published.readings,
            rules: &types.rules,
            has_client: true,
        };
        let page = server.page(&request.selection, request.place).await;
        Ok(page.map_or_else(Response::Error, Response::Page))
    }
}

/// One collection of a replica.
pub(super) struct Server<'a> {
    pub(super) member: &'a Arc<LocalGroup>,
    pub(super) feed: &'a Feed,
    /// The position of the collection in its store.
    pub(super) index: usize,
    pub(super) readings: &'a Readings,
    pub(super) rules: &'a Arc<Rules>,
    /// Whether the watcher is a client, whose resets are linearizable like its reads. A local watcher gets
    /// the state of its replica, also while the node is cut off.
    pub(super) has_client: bool,
}

impl Server<'_> {
    /// Returns the page at a place. If nothing matches for [`MAX_WAIT`], returns an empty page with a later place.
    pub(super) async fn page(
        &self,
        selection: &Selection,
        place: Place,
    ) -> Result<Page, PageError> {
        let scope = Scope::new(self.index, selection);
        let mut page = self.find_page(selection, place.toggled(scope)).await?;
        page.next = page.next.toggled(scope);
        Ok(page)
    }

    /// Like [`page`](Self::page), with the feed's own cursors.
    async fn find_page(&self, selection: &Selection, place: Place) -> Result<Page, PageError> {
        let deadline = rt::now() + MAX_WAIT;
        let filter = Filter::new(&*self.feed.empty, selection)?;
        self.feed.note_watched();
        match place {
            Place::Start => {}
            Place::Listing { page, cursor } => {
                if let Some(items) = self.readings.next(page)? {
                    return Ok(listing(items, cursor));
                }
            }
            Place::After(from) => {
                // Either this replica lags, or the cursor is of another history. Only the leader can tell.
                let is_ahead = from.cursor.after > self.feed.version();
                if is_ahead && !self.catch_up().await {
                    return Ok(postponed(place).await);
                }
                if let Some(batch) = self.feed.wait(&filter, from, Some(deadline)).await {
                    return self.encode(batch);
                }
            }
        }

        if self.has_client && !self.catch_up().await {
            return Ok(postponed(place).await);
        }
        let (state, cursor) = self.feed.latest();
        let Some(mut items) = self
            .readings
            .open(state, selection, self.rules, MAX_RESETS)?
        else {
            return Ok(postponed(place).await);
        };
        items.rows.insert(0, Row::bare(Verb::Reset));
        Ok(listing(items, cursor))
    }

    /// Waits until this replica has applied all committed entries. Returns `false` if it could not.
    async fn catch_up(&self) -> bool {
        if self.member.solo.is_some() {
            return true;
        }
        let read = rt::timeout(MAX_CATCH_UP, ClientSession::read(self.member));
        matches!(read.boxed().await, Ok(Ok(())))
    }

    fn encode(&self, batch: Batch) -> Result<Page, PageError> {
        let mut page = Page::empty(Place::After(batch.next));
        for (mark, change) in batch.changes {
            if let Some(row) = self.feed.empty.change_row(&*change, self.rules) {
                page.rows.push(row.map_err(PageError::Failed)?);
                page.marks.push(mark);
            }
        }
        Ok(page)
    }
}

/// Makes a page of some items of the state at `cursor`.
fn listing(Items { mut rows, next }: Items, cursor: Cursor) -> Page {
    let next = match next {
        Some(page) => Place::Listing { page, cursor },
        None => {
            rows.push(Row::bare(Verb::Listed));
            Place::After(Position::after(cursor))
        }
    };
    Page {
        rows,
        ..Page::empty(next)
    }
}

/// Has the watcher repeat its request after a pause.
async fn postponed(place: Place) -> Page {
    rt::sleep(rt::jitter(RETRY)).await;
    Page::empty(place)
}
