//! Reads a collection page by page, and single items with their versions.

use std::{ops::Bound, sync::Arc};

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use mosaik_base::{schema::JsonText, wire};

use super::{
    error::{Error, ErrorKind},
    shape::{Part, Shape},
    store::Store,
    value::Input,
    version::Version,
};
use crate::collections::{
    outline::Kind,
    paging::{PAGE, PageError, Range, Request, Response, Wanted},
};

/// The number of tries of a request whose member turns out to have other types, as during a deployment.
const TRIES: usize = 3;
/// The most bytes of an encoded version stamp.
const MAX_STAMP: usize = 10;

/// Selects the items of a [`Store::page`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PageOptions {
    /// The lowest key of a `SortedMap`, or the lowest index of a `Vec`. Default: the first.
    pub from: Option<Input>,
    /// The key or index before which the items end. Default: none.
    pub to: Option<Input>,
    /// The [`next`](Page::next) of the previous page. Default: none, for the first page.
    pub after: Option<String>,
    /// The most items, from 1 to 10,000. A page also ends at about 256 KiB of encoded items. Default: 100.
    pub limit: u32,
}

impl Default for PageOptions {
    fn default() -> Self {
        Self {
            from: None,
            to: None,
            after: None,
            limit: 100,
        }
    }
}

/// Some items of a collection, from [`Store::page`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The items, in the form that [`Store::read`] gives them.
    pub items: Vec<JsonText>,
    /// The cursor for [`PageOptions::after`], or `None` on the last page. It needs no escaping in a URL.
    pub next: Option<String>,
}

impl Store {
    /// Reads one page of a map, a set, a vector or a priority queue.
    ///
    /// Each page is a linearizable read of its own, and the cursor is valid for any client, at any time. While
    /// a map or a set changes, its pages list each key exactly once that is there from the first page to the
    /// last. A `SortedMap` is listed by key, and a `Map` or a `Set` in an arbitrary order. A vector is listed by
    /// index and a queue by priority, so there an item that moves between two pages can be missed or repeated.
    ///
    /// # Errors
    /// Gives [`ErrorKind::Invalid`] if the options do not fit the collection.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn run(shop: mosaik::dynamic::Store) -> Result<(), mosaik::dynamic::Error> {
    /// let mut options = mosaik::dynamic::PageOptions::default();
    /// loop {
    ///     let page = shop.page(Some("stock"), &options).await?;
    ///     println!("{:?}", page.items);
    ///     options.after = page.next;
    ///     if options.after.is_none() {
    ///         break;
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn page(&self, field: Option<&str>, options: &PageOptions) -> Result<Page, Error> {
        let wanted = |shape: &Shape| options.range(shape).map(Wanted::Page);
        let (shape, Response::Page(rows, next)) = self.fetch(field, &wanted).await? else {
            return Err(ErrorKind::Failed.because("the member has sent no page"));
        };
        let items = rows.iter().map(|row| shape.item(row, false));
        Ok(Page {
            items: items.collect::<Result<_, _>>()?,
            next: next.map(|place| BASE64URL_NOPAD.encode(&place)),
        })
    }

    /// Reads the value of a map's key, or without a key the value of a `Cell`, together with its version for
    /// [`compare_exchange`](Self::compare_exchange). Returns `None` if there is no value.
    ///
    /// # Errors
    /// Gives [`ErrorKind::Invalid`] for other collections.
    pub async fn versioned(
        &self,
        field: Option<&str>,
        key: Option<&Input>,
    ) -> Result<Option<(JsonText, Version)>, Error> {
        let wanted = |shape: &Shape| {
            shape.check_versioned(key)?;
            let key = key.map(|key| shape.key(key, false)).transpose()?;
            Ok(Wanted::Item(key.unwrap_or_default()))
        };
        match self.fetch(field, &wanted).await? {
            (_, Response::Item(None)) => Ok(None),
            (shape, Response::Item(Some((row, mark)))) => {
                Ok(Some((shape.item(&row, true)?, Version(mark))))
            }
            _ => Err(ErrorKind::Failed.because("the member has sent no item")),
        }
    }

    /// Returns the response, and the types in which its rows are encoded.
    async fn fetch(
        &self,
        field: Option<&str>,
        wanted: &(dyn Fn(&Shape) -> Result<Wanted, Error> + Sync),
    ) -> Result<(Arc<Shape>, Response), Error> {
        for _ in 0..TRIES {
            let shape = self.shape(field).await?;
            let request = Request {
                schema: shape.schema_id,
                index: shape.index,
                wanted: wanted(&shape)?,
            };
            let request = wire::encode(&request).map_err(|why| ErrorKind::Invalid.because(why))?;
            let asked = self.group.untyped.query(Some(PAGE), &request);
            let response = Box::pin(asked).await.map_err(Error::of_group)?;
            match wire::decode(&response).map_err(Error::unreadable)? {
                Response::OtherTypes => self.forget_shapes(),
                Response::Error(error) => return Err(page_error(error)),
                response => return Ok((shape, response)),
            }
        }
        Err(ErrorKind::Unavailable.because("the types of the store are changing; try again"))
    }
}

impl PageOptions {
    fn range(&self, shape: &Shape) -> Result<Range, Error> {
        if self.limit == 0 {
            return Err(ErrorKind::Invalid.because("the limit of a page must be at least 1"));
        }
        let place = |cursor: &String| match BASE64URL_NOPAD.decode(cursor.as_bytes()) {
            Ok(place) if is_place(shape, &place) => Ok(place.into()),
            _ => Err(ErrorKind::Invalid.because("the cursor is not the `next` of a page")),
        };
        Ok(Range {
            span: span(self.from.as_ref(), self.to.as_ref(), shape)?,
            after: self.after.as_ref().map(place).transpose()?,
            limit: self.limit,
        })
    }
}

/// Encodes the range that includes `from`, and ends before `to`.
pub(super) fn span(
    from: Option<&Input>,
    to: Option<&Input>,
    shape: &Shape,
) -> Result<(Bound<Bytes>, Bound<Bytes>), Error> {
    let bound = |key: Option<&Input>| key.map(|key| shape.key(key, false)).transpose();
    let start = bound(from)?.map_or(Bound::Unbounded, Bound::Included);
    let end = bound(to)?.map_or(Bound::Unbounded, Bound::Excluded);
    Ok((start, end))
}

pub(super) fn page_error(error: PageError) -> Error {
    match error {
        PageError::Invalid(why) => ErrorKind::Invalid.because(why),
        PageError::Failed(why) => ErrorKind::Failed.because(why).context("the member reports"),
    }
}

/// Whether the bytes of a cursor fit the collection. Any reader can make them up, and the member decodes them with
/// the application's type, which has no limit on nesting. So a recursive key could overflow the member's stack.
fn is_place(shape: &Shape, place: &[u8]) -> bool {
    let fits = |part: Part, bytes: &[u8]| {
        let found = shape.part(part);
        found.is_ok_and(|(schema, _)| schema.to_large_json(bytes).is_ok())
    };
    match shape.kind {
        Kind::SortedMap => fits(Part::Key, place),
        // The key follows its hash.
        Kind::Map | Kind::Set => {
            wire::decode_first::<u64>(place).is_ok_and(|(_, key)| fits(Part::Key, key))
        }
        // The priority precedes a stamp, whose length varies.
        Kind::PriorityQueue => {
            let mut ends = place.len().saturating_sub(MAX_STAMP)..place.len();
            ends.any(|end| fits(Part::Priority, &place[..end]))
        }
        Kind::Vec | Kind::Cell | Kind::Once | Kind::Counter | Kind::Lock => true,
    }
}
