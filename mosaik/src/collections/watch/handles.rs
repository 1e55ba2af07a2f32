//! The watches of the handles that have a replica.

use std::ops::{Bound, RangeBounds};

use futures::future::BoxFuture;
use mosaik_base::wire::Rules;

use super::{
    message::{Page, Place},
    serve::Server,
    stream::{Source, Watch},
};
use crate::{
    collections::{
        Cell, CellReader, Counter, CounterReader, Key, Lock, LockHolder, LockReader, Map,
        MapReader, Set, SetReader, SortedMap, SortedMapReader, Store, Stored, Value,
        reading::Selection, state::pager::PageError,
    },
    groups::{Cursor, GroupError},
};

/// Returns the range of the strings that begin with `prefix`, for the `watch`, `range` and `remove_range` of a
/// [`SortedMap`].
///
/// ```
/// use std::ops::RangeBounds;
///
/// let europe = mosaik::collections::prefix("eu/");
/// assert!(europe.contains(&"eu/paris".to_owned()));
/// assert!(!europe.contains(&"eurasia".to_owned()));
/// ```
pub fn prefix(prefix: &str) -> (Bound<String>, Bound<String>) {
    let start = Bound::Included(prefix.to_owned());
    let mut end = prefix.to_owned();
    // The greatest character has no successor, so the character before it is raised instead.
    while let Some(last) = end.pop() {
        if let Some(successor) = (last..=char::MAX).nth(1) {
            end.push(successor);
            return (start, Bound::Excluded(end));
        }
    }
    (start, Bound::Unbounded)
}

impl<K: Key, V: Value> SortedMapReader<K, V> {
    /// Watches a range of keys after `cursor`. Pass `..` for the whole map, or a [`prefix`].
    /// [`Watch`] explains cursors and resets, and has an example.
    pub fn watch(&self, range: impl RangeBounds<K>, cursor: Cursor) -> Watch<K, V> {
        Watch::range(local::<SortedMap<K, V>>(self), &range, cursor)
    }

    /// Watches one key after `cursor`, like [`MapReader::watch_key`].
    pub fn watch_key(&self, key: &K, cursor: Cursor) -> Watch<K, V> {
        Watch::key(local::<SortedMap<K, V>>(self), key, cursor)
    }
}

impl<K: Key, V: Value> MapReader<K, V> {
    /// Watches the whole map after `cursor`. [`Watch`] explains cursors and resets, and has an example.
    pub fn watch(&self, cursor: Cursor) -> Watch<K, V> {
        Watch::all(local::<Map<K, V>>(self), cursor)
    }

    /// Watches one key after `cursor`. Changes of other keys don't wake the watcher, so thousands of such
    /// watches are cheap.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(limits: mosaik::collections::MapReader<u32, u64>) -> anyhow::Result<()> {
    /// let mut limit = limits.watch_key(&7, mosaik::Cursor::START);
    /// let (_, current) = limit.recv().await?;
    /// let (_, changed) = limit.recv().await?;
    /// # Ok(()) }
    /// ```
    pub fn watch_key(&self, key: &K, cursor: Cursor) -> Watch<K, V> {
        Watch::key(local::<Map<K, V>>(self), key, cursor)
    }
}

impl<T: Key> SetReader<T> {
    /// Watches the whole set after `cursor`. [`Watch`] explains cursors and resets.
    pub fn watch(&self, cursor: Cursor) -> Watch<T, ()> {
        Watch::all(local::<Set<T>>(self), cursor)
    }

    /// Watches one element after `cursor`, like [`MapReader::watch_key`].
    pub fn watch_key(&self, element: &T, cursor: Cursor) -> Watch<T, ()> {
        Watch::key(local::<Set<T>>(self), element, cursor)
    }
}

impl<T: Value> CellReader<T> {
    /// Watches the value after `cursor`. The reset of an empty cell has no item. [`Watch`] explains cursors and resets.
    pub fn watch(&self, cursor: Cursor) -> Watch<(), T> {
        Watch::all(local::<Cell<T>>(self), cursor)
    }
}

impl CounterReader {
    /// Watches the number after `cursor`. [`Watch`] explains cursors and resets.
    pub fn watch(&self, cursor: Cursor) -> Watch<(), i128> {
        Watch::all(local::<Counter>(self), cursor)
    }
}

impl LockReader {
    /// Watches the holder after `cursor`. The reset of a free lock has no item. [`Watch`] explains cursors and resets.
    pub fn watch(&self, cursor: Cursor) -> Watch<(), LockHolder> {
        Watch::all(local::<Lock>(self), cursor)
    }
}

fn local<C: Stored>(reader: &C::Reader) -> Box<dyn Source> {
    let handle = C::handle(reader);
    Box::new(Local {
        store: handle.store().clone(),
        index: handle.index(),
    })
}

/// A collection in this node's replica.
struct Local {
    store: Store,
    index: usize,
}

impl Source for Local {
    fn page<'a>(
        &'a self,
        selection: &'a Selection,
        place: Place,
    ) -> BoxFuture<'a, Result<Page, GroupError>> {
        Box::pin(async move {
            let store = &self.store;
            // Waits until the store is loaded.
            store.until(|| Some(())).await?;
            let member = store.group().caller().shared;
            let server = Server {
                member: &member,
                feed: &store.published().feeds[self.index],
                index: self.index,
                readings: &store.published().readings,
                rules: store.rules(),
                has_client: false,
            };
            let page = tokio::select! {
                biased;
                error = store.closing_error() => return Err(error),
                page = server.page(selection, place) => page,
            };
            page.map_err(PageError::into_group_error)
        })
    }

    fn rules(&self) -> &Rules {
        self.store.rules()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_ends_before_the_next_string_of_its_length() {
        for (text, end) in [
            ("", None),
            ("eu/", Some("eu0")),
            ("\u{d7ff}", Some("\u{e000}")),
            ("a\u{10ffff}", Some("b")),
            ("\u{10ffff}", None),
        ] {
            let end = end.map_or(Bound::Unbounded, |end| Bound::Excluded(end.to_owned()));
            assert_eq!(prefix(text), (Bound::Included(text.to_owned()), end));
        }
    }
}
