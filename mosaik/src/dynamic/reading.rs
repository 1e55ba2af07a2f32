//! Reads the items of a collection, and its changes, in pages.

use std::{sync::Arc, time::Duration};

use mosaik_base::{rt, schema::JsonText};

use super::{
    error::{Error, ErrorKind},
    shape::Shape,
    store::Store,
    value::Input,
};
use crate::collections::{
    Row, Verb,
    reading::{Opening, Request, Response},
};

/// The pause after a page without changes, or after a failed request.
const POLL: Duration = Duration::from_millis(100);
/// A watcher fails when it falls behind this number of times without catching up.
const MAX_RESETS: u32 = 5;
/// The pause after the second reset in a row. Each further reset doubles the pause.
const RESET_PAUSE: Duration = Duration::from_secs(1);

/// The pages of [`Store::read`] or [`Store::watch`]. A member keeps 64 readings of a store, and ends those that rest for a minute.
#[derive(Debug)]
pub struct Reading {
    store: Store,
    field: Option<String>,
    key: Option<Input>,
    watches: bool,
    /// A reading lives on one member. If the client moves to another member, the reading starts again.
    open: Option<Open>,
    has_ended: bool,
    /// The pause before the next request.
    pause: Option<Duration>,
    /// The number of times that the watcher has fallen behind since it last caught up.
    resets: u32,
}

#[derive(Debug)]
struct Open {
    shape: Arc<Shape>,
    request: Request,
    pages: u64,
    has_values: bool,
}

impl Store {
    /// Reads all items of one moment, or the item with a key or an index. Each value is a line of `mosaik get`.
    pub fn read(&self, field: Option<&str>, key: Option<Input>) -> Reading {
        Reading {
            store: self.clone(),
            field: field.map(str::to_owned),
            key,
            watches: false,
            open: None,
            has_ended: false,
            pause: None,
            resets: 0,
        }
    }

    /// Reads the contents as changes, and then each further change. Each value is a line of `mosaik get --watch`.
    pub fn watch(&self, field: Option<&str>, key: Option<Input>) -> Reading {
        Reading {
            watches: true,
            ..self.read(field, key)
        }
    }
}

impl Reading {
    /// Returns the next page, which may be empty, or `None` after the last page.
    ///
    /// # Errors
    /// Fails if the field or the item does not exist, or if a read loses its member halfway.
    /// After [`ErrorKind::Unavailable`], a further call continues a watch.
    pub async fn page(&mut self) -> Result<Option<Vec<JsonText>>, Error> {
        if self.has_ended {
            return Ok(None);
        }
        if let Some(pause) = self.pause.replace(POLL) {
            rt::sleep(pause).await;
        }
        if self.open.is_none() {
            self.open = Some(self.begin().await?);
        }
        let open = self.open.as_mut().expect("the reading has begun");
        let Response::Page {
            rows,
            reading,
            is_full,
        } = self.store.ask(&open.request).await?
        else {
            self.store.forget_shapes();
            if open.has_values && !self.watches {
                return Err(ErrorKind::Unavailable.because(
                    "the output is incomplete, because the member has changed or has waited too long; try again",
                ));
            }
            self.open = None;
            return Ok(Some(Vec::new()));
        };
        let mut values = Vec::new();
        for row in &rows {
            if row.verb == Verb::Reset && open.has_values {
                self.resets += 1;
                if let Some(pause) = pause_after(self.resets)? {
                    // The listing would be stale after the pause, so a new reading follows.
                    self.pause = Some(pause);
                    self.open = None;
                    return Ok(Some(values));
                }
            }
            values.extend(open.value(row, self.key.as_ref(), self.watches)?);
        }
        open.pages += 1;
        let page = open.pages;
        match reading {
            Some(reading) => open.request = Request::Next { reading, page },
            None => self.has_ended = true,
        }
        if !is_full {
            self.resets = 0;
        }
        if is_full || !rows.is_empty() {
            self.pause = None;
        }
        Ok(Some(values))
    }

    async fn begin(&self) -> Result<Open, Error> {
        let shape = self.store.shape(self.field.as_deref()).await?;
        let key = self.key.as_ref().map(|key| shape.key(key, self.watches));
        let opening = Opening {
            schema: shape.schema_id,
            index: shape.index,
            key: key.transpose()?,
            watches: self.watches,
        };
        Ok(Open {
            shape,
            request: Request::Open(opening),
            pages: 0,
            has_values: false,
        })
    }
}

impl Open {
    fn value(
        &mut self,
        row: &Row,
        key: Option<&Input>,
        watches: bool,
    ) -> Result<Option<JsonText>, Error> {
        let value = match row.verb {
            _ if watches => Some(self.shape.change(row)?),
            Verb::Set => Some(self.shape.item(row, key.is_some())?),
            Verb::Listed if !self.has_values => self.shape.absent(key)?,
            _ => None,
        };
        self.has_values |= value.is_some();
        Ok(value)
    }
}

/// The pause after a number of resets in a row. One reset is normal, and needs no pause.
fn pause_after(resets: u32) -> Result<Option<Duration>, Error> {
    if resets >= MAX_RESETS {
        return Err(ErrorKind::Lagged.because(format!(
            "the collection changes faster than it is read, and the watcher fell behind {MAX_RESETS} times in a row; watch one key"
        )));
    }
    Ok(resets.checked_sub(2).map(|n| RESET_PAUSE * (1 << n)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_resets_pause_longer_and_then_fail() {
        let pauses = [1, 2, 3, 4].map(|n| pause_after(n).unwrap().map(|pause| pause.as_secs()));
        assert_eq!(pauses, [None, Some(1), Some(2), Some(4)]);
        assert!(pause_after(5).is_err());
    }
}
