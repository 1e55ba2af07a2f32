//! The replicated vector.

mod client;
pub(crate) mod state;
pub(crate) mod transaction;

use std::{
    fmt,
    marker::PhantomData,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use futures::{FutureExt as _, future::BoxFuture};

use super::{
    Builder, Value,
    handle::{Handle, collection},
    state::shared::Stamped,
};
use crate::groups::GroupError;
use state::{OutOfBounds, VecState, VecWrite, VecWrote};
use transaction::VecTransaction;

/// A replicated sequence that can grow and shrink at both ends, similar to [`Vec`](std::vec::Vec)
/// and [`VecDeque`](std::collections::VecDeque).
///
/// Reads use the local replica: they are lock-free, never wait and may be stale. Writes are
/// commands of the store's group. A write is acknowledged once a majority has it, is applied
/// exactly once, and is visible locally when it returns. Other writers may act in between, so an
/// index computed locally may refer to a different element when the write is applied.
///
/// | method | local cost | on the wire |
/// |---|---|---|
/// | `get`, `front`, `back` | O(log n) | nothing |
/// | `len`, `is_empty`, `view` | O(1) | nothing |
/// | `push_back`, `push_front`, `pop_back`, `pop_front` | O(1) | the element |
/// | `set`, `swap`, `truncate` | O(log n) | an index, and the element |
/// | `insert`, `remove` | up to O(n): 0.1 ms at 100,000 elements | an index, and the element |
/// | `extend` | O(elements) | the elements, one entry |
/// | `index_of`, `iter` | O(n) | nothing |
///
/// # Example
/// ```no_run
/// use mosaik::collections::Vec;
///
/// # async fn run(network: mosaik::Network) -> Result<(), Box<dyn std::error::Error>> {
/// let trades = Vec::<u64>::writer(&network, "trades");
/// trades.when().online().await;
/// trades.extend([1, 2, 3]).await?;
/// assert_eq!(trades.pop_front().await?, Some(1));
/// assert_eq!(trades.get(0), Some(2));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Vec<T>(PhantomData<fn() -> T>);

/// A handle that reads and writes a [`Vec`]. Dereferences to [`VecReader`]. Clones refer to the
/// same vector.
pub struct VecWriter<T>(VecReader<T>);

/// A handle that reads a [`Vec`]. Clones refer to the same vector.
pub struct VecReader<T>(Handle<VecState<T>, state::VecChange<T>>);

/// A snapshot of a [`Vec`], unaffected by later writes. Cloning is cheap.
pub struct VecView<T>(Arc<VecState<T>>);

/// A change to a [`Vec`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum VecChange<T, W = VecView<T>> {
    /// The whole vector, which replaces any earlier state. A feed starts with this change unless it
    /// resumes from a version. A feed that falls too far behind also receives a reset.
    Reset(W),
    /// An element was inserted, and later elements moved up by one.
    Inserted {
        /// The index of the new element, at most the previous length.
        index: usize,
        /// The new element.
        value: T,
    },
    /// An element was overwritten. The new element may equal the old element.
    Updated {
        /// The index of the affected element.
        index: usize,
        /// The previous element.
        old: T,
        /// The new element.
        new: T,
    },
    /// An element was removed, and later elements moved down by one.
    Removed {
        /// The index of the affected element.
        index: usize,
        /// The previous element.
        old: T,
    },
    /// The elements at two different indices were swapped.
    Swapped(usize, usize),
    /// The elements from this index on were removed.
    Truncated(usize),
}

impl<T: Clone, W> VecChange<T, W> {
    fn reset(view: W) -> Self {
        Self::Reset(view)
    }

    fn of(change: state::VecChange<T>) -> Self {
        let owned = |value: Stamped<T>| value.value().clone();
        // The vector is in memory, so its indices fit in `usize`.
        let index = |index: u64| usize::try_from(index).unwrap_or(usize::MAX);
        match change {
            state::VecChange::Inserted { index: at, value } => Self::Inserted {
                index: index(at),
                value: owned(value),
            },
            state::VecChange::Updated {
                index: at,
                old,
                new,
            } => Self::Updated {
                index: index(at),
                old: owned(old),
                new: owned(new),
            },
            state::VecChange::Removed { index: at, old } => Self::Removed {
                index: index(at),
                old: owned(old),
            },
            state::VecChange::Swapped(one, other) => Self::Swapped(index(one), index(other)),
            state::VecChange::Truncated(len) => Self::Truncated(index(len)),
        }
    }
}

collection!(
    Vec<T: Value>, VecState<T>,
    VecWriter, VecReader, VecView, VecTransaction, VecChange<T>, "the vector"
);

impl<T: Value> VecReader<T> {
    /// Returns a clone of the element at an index.
    #[track_caller]
    pub fn get(&self, index: usize) -> Option<T> {
        self.0.look(|vec| vec.get(index as u64).map(cloned))
    }

    /// Returns a clone of the first element.
    #[track_caller]
    pub fn front(&self) -> Option<T> {
        self.0.look(|vec| vec.front().map(cloned))
    }

    /// Returns a clone of the last element.
    #[track_caller]
    pub fn back(&self) -> Option<T> {
        self.0.look(|vec| vec.back().map(cloned))
    }

    /// Number of elements.
    #[track_caller]
    pub fn len(&self) -> usize {
        self.0.look(|vec| vec.iter().len())
    }

    /// Whether there are no elements.
    #[track_caller]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The index of the first element that equals `value`.
    #[track_caller]
    pub fn index_of(&self, value: &T) -> Option<usize>
    where
        T: PartialEq,
    {
        self.0.look(|vec| index_of(vec, value))
    }

    /// Returns clones of all elements. Use [`view`](Self::view) to borrow them instead.
    #[track_caller]
    pub fn iter(&self) -> std::vec::IntoIter<T> {
        let elements: std::vec::Vec<T> = self.view().iter().cloned().collect();
        elements.into_iter()
    }
}

impl<T: Value> VecWriter<T> {
    /// Appends an element. To append many, prefer [`extend`](Self::extend), which sends them as one
    /// write.
    ///
    /// `Ok` means that a majority of the voters has stored the write, and that reads on this node
    /// see it.
    ///
    /// # Errors
    ///
    /// If [`GroupError::is_transient`] is true, nothing was written, and you can retry. After
    /// [`GroupError::Timeout`], the write may still commit, so await its
    /// [outcome](crate::groups::Pending::outcome) instead of repeating it.
    /// [Errors and retries](crate::groups#errors-and-retries) covers the other errors.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future doesn't withdraw a write that was sent. It is applied at most once.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(fills: mosaik::collections::VecWriter<u64>) -> anyhow::Result<()> {
    /// fills.push_back(4_200).await?;
    /// # Ok(()) }
    /// ```
    pub fn push_back(
        &self,
        value: T,
    ) -> impl Future<Output = Result<(), GroupError>> + Send + use<T> {
        self.done(&VecWrite::PushBack(value))
    }

    /// Prepends an element.
    ///
    /// # Errors
    /// Same as [`push_back`](Self::push_back).
    pub fn push_front(
        &self,
        value: T,
    ) -> impl Future<Output = Result<(), GroupError>> + Send + use<T> {
        self.done(&VecWrite::PushFront(value))
    }

    /// Appends elements atomically.
    ///
    /// # Errors
    /// Same as [`push_back`](Self::push_back). Returns [`GroupError::TooLarge`] if an item exceeds
    /// 4 MiB or the whole write exceeds 16 MiB.
    pub fn extend<I: IntoIterator<Item = T>>(
        &self,
        values: I,
    ) -> BoxFuture<'static, Result<(), GroupError>> {
        self.done(&VecWrite::Extend(values.into_iter().collect()))
            .boxed()
    }

    /// Removes and returns the last element.
    ///
    /// # Errors
    /// Same as [`push_back`](Self::push_back).
    pub fn pop_back(&self) -> impl Future<Output = Result<Option<T>, GroupError>> + Send + use<T> {
        self.old(&VecWrite::PopBack)
    }

    /// Removes and returns the first element, or `None` if the vector is empty. Each element goes
    /// to only one caller.
    ///
    /// `Ok` means that a majority of the voters has stored the write, and that reads on this node
    /// see it.
    ///
    /// # Errors
    ///
    /// If [`GroupError::is_transient`] is true, nothing was written, and you can retry. After
    /// [`GroupError::Timeout`], the write may still commit, so await its
    /// [outcome](crate::groups::Pending::outcome) instead of repeating it.
    /// [Errors and retries](crate::groups#errors-and-retries) covers the other errors.
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe. If you drop the future, the item may still be removed, and
    /// then nobody receives it. For jobs that must not be lost, use a
    /// [durable queue](crate::topics).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(fills: mosaik::collections::VecWriter<u64>) -> anyhow::Result<()> {
    /// while let Some(fill) = fills.pop_front().await? {
    ///     println!("{fill}");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn pop_front(&self) -> impl Future<Output = Result<Option<T>, GroupError>> + Send + use<T> {
        self.old(&VecWrite::PopFront)
    }

    /// Inserts an element at an index and shifts later elements up. An index equal to the length
    /// appends the element.
    ///
    /// # Errors
    /// Same as [`push_back`](Self::push_back). Returns the inner error if the index exceeds the
    /// length when the write is applied.
    pub fn insert(
        &self,
        index: usize,
        value: T,
    ) -> impl Future<Output = Result<Result<(), OutOfBounds>, GroupError>> + Send + use<T> {
        self.moved(&VecWrite::Insert(index as u64, value))
    }

    /// Removes and returns the element at an index. Returns `None` if the index is out of bounds
    /// when the write is applied.
    ///
    /// # Errors
    /// Same as [`push_back`](Self::push_back).
    pub fn remove(
        &self,
        index: usize,
    ) -> impl Future<Output = Result<Option<T>, GroupError>> + Send + use<T> {
        self.old(&VecWrite::Remove(index as u64))
    }

    /// Exchanges two elements.
    ///
    /// # Errors
    /// Same as [`push_back`](Self::push_back). Returns the inner error if an index is out of bounds
    /// when the write is applied.
    pub fn swap(
        &self,
        one: usize,
        other: usize,
    ) -> impl Future<Output = Result<Result<(), OutOfBounds>, GroupError>> + Send + use<T> {
        self.moved(&VecWrite::Swap(one as u64, other as u64))
    }

    /// Replaces the element at an index and returns the previous element.
    ///
    /// # Errors
    /// Same as [`swap`](Self::swap).
    pub fn set(
        &self,
        index: usize,
        value: T,
    ) -> impl Future<Output = Result<Result<T, OutOfBounds>, GroupError>> + Send + use<T> {
        let write = VecWrite::Set(index as u64, value);
        self.writes().send(&write, |answer| match answer {
            VecWrote::Replaced(replaced) => Some(replaced),
            _ => None,
        })
    }

    /// Removes all elements but the first `len`. Returns how many were removed.
    ///
    /// # Errors
    /// Same as [`push_back`](Self::push_back).
    pub fn truncate(
        &self,
        len: usize,
    ) -> impl Future<Output = Result<u64, GroupError>> + Send + use<T> {
        self.count(&VecWrite::Truncate(len as u64))
    }

    /// Removes all elements. Returns the number removed.
    ///
    /// # Errors
    /// Same as [`push_back`](Self::push_back).
    pub fn clear(&self) -> impl Future<Output = Result<u64, GroupError>> + Send + use<T> {
        self.count(&VecWrite::Clear)
    }

    fn done(
        &self,
        write: &VecWrite<T>,
    ) -> impl Future<Output = Result<(), GroupError>> + Send + use<T> {
        self.writes().send(write, |answer| match answer {
            VecWrote::Done => Some(()),
            _ => None,
        })
    }

    fn old(
        &self,
        write: &VecWrite<T>,
    ) -> impl Future<Output = Result<Option<T>, GroupError>> + Send + use<T> {
        self.writes().send(write, |answer| match answer {
            VecWrote::Old(old) => Some(old),
            _ => None,
        })
    }

    fn moved(
        &self,
        write: &VecWrite<T>,
    ) -> impl Future<Output = Result<Result<(), OutOfBounds>, GroupError>> + Send + use<T> {
        self.writes().send(write, |answer| match answer {
            VecWrote::Moved(moved) => Some(moved),
            _ => None,
        })
    }

    fn count(
        &self,
        write: &VecWrite<T>,
    ) -> impl Future<Output = Result<u64, GroupError>> + Send + use<T> {
        self.writes().send(write, |answer| match answer {
            VecWrote::Count(count) => Some(count),
            _ => None,
        })
    }
}

impl<T: Value> VecView<T> {
    /// The element at an index.
    pub fn get(&self, index: usize) -> Option<&T> {
        self.0.get(index as u64).map(Stamped::value)
    }

    /// The first element.
    pub fn front(&self) -> Option<&T> {
        self.0.front().map(Stamped::value)
    }

    /// The last element.
    pub fn back(&self) -> Option<&T> {
        self.0.back().map(Stamped::value)
    }

    /// Number of elements.
    pub fn len(&self) -> usize {
        self.0.iter().len()
    }

    /// Whether there are no elements.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All elements.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        self.0.iter().map(Stamped::value)
    }

    /// The elements whose indices are in a range. Indices that are out of bounds are ignored.
    pub fn range(
        &self,
        range: impl RangeBounds<usize>,
    ) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => usize::MAX,
        };
        self.0.range(start as u64, end as u64).map(Stamped::value)
    }

    /// The index of the first element that equals `value`.
    pub fn index_of(&self, value: &T) -> Option<usize>
    where
        T: PartialEq,
    {
        index_of(&self.0, value)
    }
}

impl<T: Value + fmt::Debug> fmt::Debug for VecView<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

fn index_of<T: Value + PartialEq>(vec: &VecState<T>, value: &T) -> Option<usize> {
    // The vector is in memory, so its indices fit in `usize`.
    usize::try_from(vec.index_of(value)?).ok()
}

fn cloned<T: Clone>(shared: &Stamped<T>) -> T {
    shared.value().clone()
}
