//! Reads one collection from a member, without knowing the collection's types.

use std::{
    ops::Bound,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use mosaik_base::{
    error_text::ErrorText,
    rt::lock,
    schema::Dropped,
    wire::{Encodable, Rules},
};

use super::{conversion::Conversion, skipped::Skipped, store::StoreClient};
use crate::{
    collections::{
        contention::Contention,
        lease::Leasing,
        paging::{self, Mark, PAGE, Range, Response, Wanted, query},
        reading::{self, READ, RowTypes, Selection},
        state::{rows::Row, table::Span},
        watch::{
            message::{self, Page, Place},
            stream::{Source, encode},
        },
    },
    groups::{GroupError, Unavailable, layer::Caller, number, turns::Node},
};

/// The number of tries of a request whose member turns out to have other types, as during a deployment.
const TRIES: usize = 3;
/// The most items that a listing asks for at once. A page also ends at about 256 KiB.
const PAGE_ROWS: u32 = 1024;

type Asked<'a, T> = BoxFuture<'a, Result<T, GroupError>>;

/// One collection of a connected store.
#[derive(Clone)]
pub(in crate::collections) struct Remote {
    pub(super) store: StoreClient,
    /// The position of the collection in its store.
    pub(super) index: usize,
}

/// An item as an exchange needs it.
pub(super) struct Versioned {
    pub(super) row: Row,
    pub(super) mark: Mark,
    /// Says what the row has lost, if the item has a value in a field that this program lacks.
    pub(super) loss: Option<ErrorText>,
}

impl Remote {
    pub(in crate::collections) fn leasing(&self) -> &Leasing {
        &self.store.shared().leasing
    }

    pub(in crate::collections) fn caller(&self) -> &Caller {
        self.leasing().caller()
    }

    pub(in crate::collections) fn node(&self) -> &Weak<Node> {
        &self.store.shared().node
    }

    pub(super) fn contention(&self) -> &Contention {
        &self.store.shared().contention
    }

    pub(super) fn skipped(&self) -> &Arc<Skipped> {
        &self.store.shared().skipped[self.index]
    }

    /// The number of the collection's write command.
    pub(in crate::collections) fn number(&self) -> u64 {
        number(self.command())
    }

    fn command(&self) -> &'static str {
        self.store.shared().writes[self.index]
    }

    pub(in crate::collections) fn source(&self) -> Box<dyn Source> {
        Box::new(self.clone())
    }

    /// Looks up the item with a key or an index.
    pub(in crate::collections) fn row(&self, key: &dyn Encodable) -> Asked<'_, Option<Row>> {
        let key = encode(key, self.rules());
        Box::pin(async move {
            let key = key?;
            self.one(Wanted::Row(key.clone()), &key).await
        })
    }

    /// Reads the first item, or the only value.
    pub(in crate::collections) fn first(&self) -> Asked<'_, Option<Row>> {
        async move { self.one(Wanted::First, &Bytes::new()).await }.boxed()
    }

    async fn one(&self, wanted: Wanted, key: &Bytes) -> Result<Option<Row>, GroupError> {
        let notes = self.skipped().notes();
        let row = self.rows(wanted).await?.0.pop();
        self.skipped().forget(key, notes);
        Ok(row)
    }

    pub(in crate::collections) fn count(&self) -> Asked<'_, usize> {
        Box::pin(async move {
            match self.fetch(Wanted::Len).await?.0 {
                Response::Len(len) => Ok(len),
                _ => Err(self.unreadable("the member has sent no length")),
            }
        })
    }

    /// Reads the item of a map with this encoded key, or the value of a cell.
    pub(super) fn versioned(&self, key: Bytes) -> Asked<'_, Option<Versioned>> {
        Box::pin(async move {
            let (Response::Item(item), conversion) = self.fetch(Wanted::Item(key)).await? else {
                return Err(self.unreadable("the member has sent no item"));
            };
            let Some((mut row, mark)) = item else {
                return Ok(None);
            };
            let loss = self.convert(&conversion, &mut row)?;
            Ok(Some(Versioned { row, mark, loss }))
        })
    }

    /// Lists all items, page by page.
    pub(in crate::collections) fn list_all(&self) -> BoxStream<'static, Result<Row, GroupError>> {
        self.list(Ok((Bound::Unbounded, Bound::Unbounded)))
    }

    /// Lists the items of a range, page by page. The stream ends after an error.
    pub(super) fn list(
        &self,
        span: Result<Span<Bytes>, GroupError>,
    ) -> BoxStream<'static, Result<Row, GroupError>> {
        let span = match span {
            Ok(span) => span,
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let first = Range {
            span,
            after: None,
            limit: PAGE_ROWS,
        };
        let remote = self.clone();
        let pages = stream::try_unfold(Some(first), move |range| remote.clone().next_page(range));
        let rows = |page: Vec<Row>| stream::iter(page.into_iter().map(Ok::<Row, GroupError>));
        pages.map_ok(rows).try_flatten().boxed()
    }

    /// Returns the rows of a page, and the range of the page after it. A range of `None` follows the last page.
    async fn next_page(
        self,
        range: Option<Range>,
    ) -> Result<Option<(Vec<Row>, Option<Range>)>, GroupError> {
        let Some(range) = range else {
            return Ok(None);
        };
        let (rows, after) = self.rows(Wanted::Page(range.clone())).await?;
        let next = after.is_some().then_some(Range { after, ..range });
        Ok(Some((rows, next)))
    }

    /// Returns the converted rows of a page, and the place after which the next page begins.
    async fn rows(&self, wanted: Wanted) -> Result<(Vec<Row>, Option<Bytes>), GroupError> {
        let (Response::Page(mut rows, next), conversion) = self.fetch(wanted).await? else {
            return Err(self.unreadable("the member has sent no page"));
        };
        for row in &mut rows {
            self.convert(&conversion, row)?;
        }
        Ok((rows, next))
    }

    /// Runs a linearizable query. Returns the response with the conversion for its rows.
    async fn fetch(&self, wanted: Wanted) -> Result<(Response, Arc<Conversion>), GroupError> {
        for _ in 0..TRIES {
            let conversion = self.conversion();
            let request = paging::Request {
                schema: conversion.schema,
                index: self.index,
                wanted: wanted.clone(),
            };
            let query = query(PAGE, &request)?;
            match self.caller().query::<Response>(query).await? {
                Response::OtherTypes => self.learn_types().await?,
                Response::Error(error) => return Err(error.into_group_error()),
                response => return Ok((response, conversion)),
            }
        }
        Err(changing_types())
    }

    /// Until a member says otherwise, the members are assumed to have this program's types.
    fn conversion(&self) -> Arc<Conversion> {
        let mut conversions = lock(&self.store.shared().conversions);
        if let Some(known) = conversions.get(&self.index) {
            return known.clone();
        }
        let assumed = Arc::new(Conversion::none(self.own_types().id));
        conversions.insert(self.index, assumed.clone());
        assumed
    }

    /// Asks the serving member for its types, and plans their conversion.
    async fn learn_types(&self) -> Result<(), GroupError> {
        let query = query(READ, &reading::Request::Describe)?;
        let member = match self.caller().query::<reading::Response>(query).await? {
            reading::Response::Described(schema) => schema,
            reading::Response::Failed(why) => return Err(self.unreadable(&why)),
            _ => return Err(self.unreadable("the member does not describe its types")),
        };
        let own = self.own_types().schema;
        let planned = Conversion::plan(&own, &member, self.index, self.command());
        let conversion = Arc::new(planned.map_err(|why| self.unreadable(&why))?);
        lock(&self.store.shared().conversions).insert(self.index, conversion);
        Ok(())
    }

    fn own_types(&self) -> RowTypes {
        RowTypes::of(self.caller().shared.program())
    }

    /// Converts a row, and skips the fields that this program lacks. Says what is lost, unless those fields had their defaults.
    fn convert(
        &self,
        conversion: &Conversion,
        row: &mut Row,
    ) -> Result<Option<ErrorText>, GroupError> {
        let loss = conversion.apply(row, Dropped::MustBeDefault).err();
        if loss.is_some() {
            let converted = conversion.apply(row, Dropped::Ignored);
            converted.map_err(|why| self.unreadable(&why))?;
            self.skipped().note(&row.key);
        }
        Ok(loss)
    }

    fn unreadable(&self, why: &str) -> GroupError {
        let name = self.command().strip_suffix(".write");
        let name = name.unwrap_or(self.store.name());
        GroupError::ResultEncoding(format!("the collection `{name}` cannot be read: {why}"))
    }
}

impl Source for Remote {
    fn page<'a>(&'a self, selection: &'a Selection, place: Place) -> Asked<'a, Page> {
        Box::pin(async move {
            for _ in 0..TRIES {
                let conversion = self.conversion();
                let request = message::Request {
                    schema: conversion.schema,
                    index: self.index,
                    selection: selection.clone(),
                    place,
                };
                match message::ask(self.caller(), &request).await? {
                    message::Response::OtherTypes => self.learn_types().await?,
                    message::Response::Error(error) => return Err(error.into_group_error()),
                    message::Response::Page(mut page) => {
                        for row in &mut page.rows {
                            self.convert(&conversion, row)?;
                        }
                        return Ok(page);
                    }
                }
            }
            Err(changing_types())
        })
    }

    fn rules(&self) -> &Rules {
        self.caller().rules()
    }
}

/// The client has changed its member with each try, so a later read may succeed.
fn changing_types() -> GroupError {
    let cause = Some("members with different types take turns to serve this client".into());
    GroupError::Unavailable(Unavailable::NoLeader { cause })
}
