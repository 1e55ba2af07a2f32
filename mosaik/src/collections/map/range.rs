//! Iterates over clones of a sorted map's entries, without cloning those that nobody asks for.

use std::{collections::VecDeque, fmt, ops::Bound, sync::Arc};

use super::state::SortedMapState;
use crate::collections::state::{
    Key, Value,
    shared::Stamped,
    table::{self, Span},
};

/// The most entries that one search of the map yields.
const MAX_CHUNK: usize = 256;

/// Clones of some entries of a [`SortedMap`](super::SortedMap), from [`range`](super::SortedMapReader::range).
#[derive(Clone)]
#[must_use = "iterators are lazy and do nothing unless consumed"]
pub struct SortedMapRange<K, V> {
    state: Arc<SortedMapState<K, V>>,
    /// The keys between `front` and `back`.
    rest: Span<K>,
    front: VecDeque<(K, Stamped<V>)>,
    back: VecDeque<(K, Stamped<V>)>,
    /// An iterator cannot borrow from the state that it owns, so this one searches the map again for each chunk of
    /// entries. The chunks double in size, which keeps both a single `next` and a long scan cheap.
    chunk: usize,
}

impl<K: Key, V: Value> SortedMapRange<K, V> {
    pub(super) fn new(state: Arc<SortedMapState<K, V>>, span: Span<K>) -> Self {
        Self {
            state,
            rest: span,
            front: VecDeque::new(),
            back: VecDeque::new(),
            chunk: 1,
        }
    }

    fn next_chunk_len(&mut self) -> usize {
        let len = self.chunk;
        self.chunk = MAX_CHUNK.min(2 * len);
        len
    }
}

impl<K: Key, V: Value> Iterator for SortedMapRange<K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<(K, V)> {
        if self.front.is_empty() {
            let len = self.next_chunk_len();
            for (key, value) in self.state.range(table::as_ref(&self.rest)).take(len) {
                self.front.push_back((key.clone(), value.clone()));
            }
            if let Some((last, _)) = self.front.back() {
                self.rest.0 = Bound::Excluded(last.clone());
            }
        }
        let (key, value) = self.front.pop_front().or_else(|| self.back.pop_front())?;
        Some((key, value.value().clone()))
    }
}

impl<K: Key, V: Value> DoubleEndedIterator for SortedMapRange<K, V> {
    fn next_back(&mut self) -> Option<(K, V)> {
        if self.back.is_empty() {
            let len = self.next_chunk_len();
            for (key, value) in self.state.range(table::as_ref(&self.rest)).rev().take(len) {
                self.back.push_front((key.clone(), value.clone()));
            }
            if let Some((first, _)) = self.back.front() {
                self.rest.1 = Bound::Excluded(first.clone());
            }
        }
        let (key, value) = self.back.pop_back().or_else(|| self.front.pop_back())?;
        Some((key, value.value().clone()))
    }
}

impl<K, V> fmt::Debug for SortedMapRange<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SortedMapRange").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::{
        map::state::MapWrite,
        state::{State, changes::Changes, stamp::Stamps},
    };

    fn range(span: Span<u32>) -> SortedMapRange<u32, u32> {
        let mut state = SortedMapState::<u32, u32>::default();
        let entries = MapWrite::Extend((0..1000).map(|key| (key, key)).collect());
        state.write(
            entries,
            &mut Changes::ignored().edit(&mut Stamps::default()),
        );
        SortedMapRange::new(Arc::new(state), span)
    }

    #[test]
    fn both_ends_meet_without_gap_or_overlap() {
        // Every `period`-th entry comes from the back.
        for period in [1, 2, 7, 500, usize::MAX] {
            let mut range = range((Bound::Excluded(4), Bound::Included(990)));
            let mut expected = (5..=990).map(|key| (key, key));
            for step in 1..1000 {
                match step % period {
                    0 => assert_eq!(range.next_back(), expected.next_back()),
                    _ => assert_eq!(range.next(), expected.next()),
                }
            }
        }
    }

    #[test]
    fn first_entry_clones_no_other() {
        let mut range = range((Bound::Included(7), Bound::Unbounded));
        assert_eq!(range.next(), Some((7, 7)));
        assert!(range.front.is_empty() && range.back.is_empty());
    }
}
