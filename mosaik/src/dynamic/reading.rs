//! Reads the items of a collection in pages.

use std::sync::Arc;

use mosaik_base::schema::JsonText;

use super::{
    error::{Error, ErrorKind},
    shape::Shape,
    store::Store,
    value::Input,
    watch::{Watch, WatchOptions},
};
use crate::collections::reading::{Opening, Request, Response};

/// The pages of [`Store::read`] or [`Store::watch`].
///
/// While a member lists more than one page of items, it keeps their moment. It keeps 64 such readings of a store,
/// and ends those that rest for a minute.
#[derive(Debug)]
pub struct Reading(Pages);

#[derive(Debug)]
enum Pages {
    Items(Listing),
    Changes(Box<Watch>),
}

#[derive(Debug)]
struct Listing {
    store: Store,
    field: Option<String>,
    key: Option<Input>,
    progress: Progress,
}

#[derive(Debug)]
enum Progress {
    Unopened,
    /// The id of the next page, and the types of the member that has it.
    Open(u64, Arc<Shape>),
    Ended,
}

impl Store {
    /// Reads all items of one moment, or the item with a key or an index. Each value is a line of `mosaik get`.
    pub fn read(&self, field: Option<&str>, key: Option<Input>) -> Reading {
        Reading(Pages::Items(Listing {
            store: self.clone(),
            field: field.map(str::to_owned),
            key,
            progress: Progress::Unopened,
        }))
    }

    /// Reads the contents as changes, and then each further change. Each value is a line of `mosaik get --watch`.
    ///
    /// For a range of keys, or to resume later, use [`watch_with`](Self::watch_with).
    pub fn watch(&self, field: Option<&str>, key: Option<Input>) -> Reading {
        let options = WatchOptions {
            key,
            ..WatchOptions::default()
        };
        Reading(Pages::Changes(Box::new(Watch::new(self, field, options))))
    }
}

impl Reading {
    /// Returns the next page, which may be empty, or `None` after the last page.
    ///
    /// # Errors
    /// Fails if the field or the item does not exist, or if a read loses its member halfway.
    /// After [`ErrorKind::Unavailable`], a further call continues a watch.
    pub async fn page(&mut self) -> Result<Option<Vec<JsonText>>, Error> {
        match &mut self.0 {
            Pages::Items(listing) => listing.page().await,
            Pages::Changes(watch) => {
                let changes = watch.page().await?.into_iter();
                Ok(Some(changes.map(|watched| watched.change).collect()))
            }
        }
    }
}

impl Listing {
    async fn page(&mut self) -> Result<Option<Vec<JsonText>>, Error> {
        let key = self.key.as_ref();
        let (request, shape) = match &self.progress {
            Progress::Unopened => {
                let shape = self.store.shape(self.field.as_deref()).await?;
                let opening = Opening {
                    schema: shape.schema_id,
                    index: shape.index,
                    key: key.map(|key| shape.key(key, false)).transpose()?,
                };
                (Request::Open(opening), shape)
            }
            Progress::Open(page, shape) => (Request::Next(*page), shape.clone()),
            Progress::Ended => return Ok(None),
        };
        let is_first = matches!(self.progress, Progress::Unopened);
        let Response::Page(items) = self.store.ask(&request).await? else {
            self.store.forget_shapes();
            if is_first {
                return Ok(Some(Vec::new()));
            }
            return Err(ErrorKind::Unavailable.because(
                "the output is incomplete, because the member has changed or has waited too long; try again",
            ));
        };
        let values = items.rows.iter().map(|row| shape.item(row, key.is_some()));
        let mut values = values.collect::<Result<Vec<_>, _>>()?;
        if is_first && values.is_empty() {
            values.extend(shape.absent(key)?);
        }
        self.progress = match items.next {
            Some(page) => Progress::Open(page, shape),
            None => Progress::Ended,
        };
        Ok(Some(values))
    }
}
