//! Tables that keep a journal of written keys, so that an older copy can catch up.

use std::{marker::PhantomData, ops::Deref};

use mosaik_base::rt;

use super::{
    FREED_ASIDE,
    table::{AHEAD, HashTrie, Sorted, Table},
};

/// Maximum number of writes in a journal. Beyond this, the table is cloned instead. The limit is
/// low in tests so that they reach it.
const MAX_JOURNAL_LEN: usize = if cfg!(test) { 8 } else { 4096 };

/// A [table](Table) and the keys written since it was cloned or last caught up.
#[derive(Debug)]
pub(crate) struct Journaled<B, K, T> {
    table: B,
    /// The written keys, possibly with duplicates. `None` after an overflow or a `clear`.
    journal: Option<Vec<K>>,
    items: PhantomData<T>,
}

pub(crate) type JournaledHashTrie<K, T> = Journaled<HashTrie<K, T>, K, T>;

pub(crate) type JournaledSorted<K, T> = Journaled<Sorted<K, T>, K, T>;

impl<B: Table<K, T>, K: Clone, T: Clone> Journaled<B, K, T> {
    pub(crate) fn insert(&mut self, key: K, item: T) -> Option<T> {
        self.record(&key);
        self.table.insert(key, item)
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<T> {
        let removed = self.table.remove(key)?;
        self.record(key);
        Some(removed)
    }

    pub(crate) fn clear(&mut self) {
        let cleared = std::mem::take(&mut self.table);
        if cleared.len() >= FREED_ASIDE {
            rt::drop_aside(Box::new(cleared));
        }
        self.journal = None;
    }

    fn record(&mut self, key: &K) {
        match &mut self.journal {
            Some(journal) if journal.len() < MAX_JOURNAL_LEN => journal.push(key.clone()),
            journal => *journal = None,
        }
    }

    /// Returns the number of writes that an older copy must replay, or `None` if the journal was
    /// discarded.
    pub(crate) fn journal_len(&self) -> Option<usize> {
        self.journal.as_ref().map(Vec::len)
    }

    /// Replays the journal of `newer`. `self` must equal `newer` as of the start of that journal.
    pub(crate) fn catch_up(&mut self, newer: &Self) {
        match &newer.journal {
            Some(journal) => {
                for keys in journal.chunks(AHEAD) {
                    if keys.len() > 1 {
                        self.table.read_ahead(keys);
                    }
                    for key in keys {
                        match newer.table.get(key) {
                            Some(item) => drop(self.table.insert(key.clone(), item.clone())),
                            None => drop(self.table.remove(key)),
                        }
                    }
                }
            }
            None => self.table = newer.table.clone(),
        }
        self.journal = Some(Vec::new());
    }
}

impl<B, K, T> Deref for Journaled<B, K, T> {
    type Target = B;

    fn deref(&self) -> &B {
        &self.table
    }
}

impl<B, K, T> From<B> for Journaled<B, K, T> {
    fn from(table: B) -> Self {
        Self {
            table,
            journal: Some(Vec::new()),
            items: PhantomData,
        }
    }
}

impl<B: Default, K, T> Default for Journaled<B, K, T> {
    fn default() -> Self {
        B::default().into()
    }
}

/// The clone starts with an empty journal.
impl<B: Clone, K, T> Clone for Journaled<B, K, T> {
    fn clone(&self) -> Self {
        self.table.clone().into()
    }
}
