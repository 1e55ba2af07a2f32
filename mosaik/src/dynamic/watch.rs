//! Watches a key, a range or a whole collection, and resumes from a cursor.

use std::time::Duration;

use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use mosaik_base::{rt, schema::JsonText, wire};

use super::{
    error::{Error, ErrorKind},
    paging::{page_error, span},
    shape::Shape,
    store::Store,
    value::Input,
};
use crate::collections::{
    Verb,
    outline::Kind,
    paging::try_map_bound,
    prefix,
    reading::Selection,
    watch::message::{Page, Place, Position, Request, Response, ask},
};

/// The text of the cursor before a reset.
const START: &str = "start";
/// A watcher fails when it falls behind this number of times without getting to a change.
const MAX_RESETS: u32 = 5;
/// The pause after the second reset in a row. Each further reset doubles the pause.
const RESET_PAUSE: Duration = Duration::from_secs(1);

/// Selects the changes of a [`Store::watch_with`]. By default, a watch lists the whole collection, and then all its changes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WatchOptions {
    /// The only key of a map, a set or a priority queue to watch.
    pub key: Option<Input>,
    /// The text with which the watched keys begin, in a `SortedMap` whose keys are strings.
    pub prefix: Option<String>,
    /// The lowest watched key of a `SortedMap`.
    pub from: Option<Input>,
    /// The key of a `SortedMap` before which the watched keys end.
    pub to: Option<Input>,
    /// A [cursor](Watched::cursor) of an earlier watch of the same keys. Any other cursor gives a reset, as the default `start` does.
    pub after: Option<String>,
}

/// One line of a [`Watch`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Watched {
    /// The change, as `mosaik get --watch` prints it.
    pub change: JsonText,
    /// The cursor from which any client can resume after this line. It needs no escaping in a URL.
    pub cursor: String,
    /// Whether the line is the `reset` before a list of all watched items.
    pub is_reset: bool,
    /// Whether the line is the `listed` after that list.
    pub is_listed: bool,
}

/// The changes of a collection, from [`Store::watch_with`]. If the serving member fails, another member continues.
#[derive(Debug)]
pub struct Watch {
    store: Store,
    field: Option<String>,
    options: WatchOptions,
    place: Place,
    /// The number of resets since the last page of changes, apart from the first reset of the watch.
    resets: u32,
    /// The pause before the next request.
    pause: Option<Duration>,
}

impl Store {
    /// Watches some keys of a collection. A member answers as soon as a matching change is committed, and an idle watch
    /// costs one request in two seconds. [`collections::Watch`](crate::collections::Watch) says when a watch gets a reset.
    ///
    /// # Errors
    /// Gives [`ErrorKind::Invalid`] if the options do not fit the collection.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn run(config: mosaik::dynamic::Store) -> Result<(), mosaik::dynamic::Error> {
    /// let mut options = mosaik::dynamic::WatchOptions::default();
    /// options.prefix = Some("eu/".into());
    /// let mut watch = config.watch_with(Some("flags"), options).await?;
    /// loop {
    ///     for line in watch.page().await? {
    ///         println!("{} up to {}", line.change, line.cursor);
    ///     }
    /// }
    /// # }
    /// ```
    pub async fn watch_with(
        &self,
        field: Option<&str>,
        options: WatchOptions,
    ) -> Result<Watch, Error> {
        let place = parse(options.after.as_deref().unwrap_or(START))?;
        options.selection(&*self.shape(field).await?)?;
        Ok(Watch {
            place,
            ..Watch::new(self, field, options)
        })
    }
}

impl Watch {
    /// Returns a watch that begins with a reset.
    pub(super) fn new(store: &Store, field: Option<&str>, options: WatchOptions) -> Self {
        Self {
            store: store.clone(),
            field: field.map(str::to_owned),
            options,
            place: Place::Start,
            resets: 0,
            pause: None,
        }
    }

    /// Waits for the next lines. If nothing matches for two seconds, returns none, and advances the [cursor](Self::cursor).
    ///
    /// # Errors
    /// After [`ErrorKind::Unavailable`], a further call continues without a gap. [`ErrorKind::Lagged`] means that
    /// the collection changes faster than you read it.
    ///
    /// # Cancel safety
    /// This method is cancel safe, but the member holds the abandoned request for up to two seconds.
    pub async fn page(&mut self) -> Result<Vec<Watched>, Error> {
        if let Some(pause) = self.pause.take() {
            rt::sleep(pause).await;
        }
        let shape = self.store.shape(self.field.as_deref()).await?;
        let request = Request {
            schema: shape.schema_id,
            index: shape.index,
            selection: self.options.selection(&shape)?,
            place: self.place,
        };
        let asked = Box::pin(ask(self.store.group.untyped.caller(), &request));
        match asked.await.map_err(Error::of_group)? {
            Response::Page(page) => self.lines(page, &shape),
            Response::OtherTypes => {
                self.store.forget_shapes();
                Ok(Vec::new())
            }
            Response::Error(error) => Err(page_error(error)),
        }
    }

    /// The cursor after the last page. Unlike the cursor of the last line, it stays recent while only other keys change.
    pub fn cursor(&self) -> String {
        match self.place {
            Place::After(position) => text(Some(position)),
            Place::Start | Place::Listing { .. } => text(None),
        }
    }

    fn lines(&mut self, page: Page, shape: &Shape) -> Result<Vec<Watched>, Error> {
        let is_reset = page.rows.first().is_some_and(|row| row.verb == Verb::Reset);
        match self.place {
            Place::After(_) | Place::Listing { .. } if is_reset => {
                self.resets += 1;
                self.pause = pause_after(self.resets)?;
            }
            Place::After(_) => self.resets = 0,
            Place::Start | Place::Listing { .. } => {}
        }
        if self.pause.is_some() {
            // The items would be stale after the pause, so a new reset follows.
            self.place = Place::Start;
            return Ok(Vec::new());
        }
        let next = page.next;
        let mut lines = Vec::new();
        for (row, position) in page.into_rows() {
            lines.push(Watched {
                change: shape.change(&row)?,
                cursor: text(position),
                is_reset: row.verb == Verb::Reset,
                is_listed: row.verb == Verb::Listed,
            });
        }
        self.place = next;
        Ok(lines)
    }
}

impl WatchOptions {
    fn selection(&self, shape: &Shape) -> Result<Selection, Error> {
        let invalid = |why: &str| Err(ErrorKind::Invalid.because(why));
        let has_bounds = self.from.is_some() || self.to.is_some();
        match (&self.key, &self.prefix, has_bounds) {
            (None, None, false) => Ok(Selection::All),
            (Some(key), None, false) => shape.key(key, true).map(Selection::Key),
            (Some(_), _, _) | (_, Some(_), true) => {
                invalid("watch either a key, or a prefix, or a range with `from` and `to`")
            }
            _ if shape.kind != Kind::SortedMap => {
                invalid("only a `SortedMap` can be watched by a prefix or a range")
            }
            (None, Some(text), false) => {
                let (start, end) = prefix(text);
                let key = |text: &String| string_key(text, shape);
                Ok(Selection::Range((
                    try_map_bound(&start, key)?,
                    try_map_bound(&end, key)?,
                )))
            }
            (None, None, true) => {
                span(self.from.as_ref(), self.to.as_ref(), shape).map(Selection::Range)
            }
        }
    }
}

/// Encodes one end of a prefix. Fails unless the keys are strings, because `1` is no prefix of the number 10.
fn string_key(text: &str, shape: &Shape) -> Result<Bytes, Error> {
    match (wire::encode(text), shape.key(&Input::text(text), true)) {
        (Ok(string), Ok(key)) if key == string => Ok(key),
        _ => Err(ErrorKind::Invalid
            .because("only keys that are strings have a prefix; use `from` and `to`")),
    }
}

fn text(position: Option<Position>) -> String {
    let Some(position) = position else {
        return START.into();
    };
    BASE64URL_NOPAD.encode(&wire::encode(&position).expect("numbers can be encoded"))
}

fn parse(cursor: &str) -> Result<Place, Error> {
    if cursor == START {
        return Ok(Place::Start);
    }
    let bytes = BASE64URL_NOPAD
        .decode(cursor.as_bytes())
        .unwrap_or_default();
    let why = "the cursor is neither `start` nor the cursor of a change";
    let position = wire::decode(&bytes).map_err(|_| ErrorKind::Invalid.because(why))?;
    Ok(Place::After(position))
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
