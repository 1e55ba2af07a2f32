//! The replicated set.

mod client;
pub(crate) mod state;
pub(crate) mod transaction;

use std::{fmt, marker::PhantomData, ops::RangeBounds, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};

use super::{
    Builder, CollectionClient, Key, Lease,
    handle::{Handle, collection},
    map::span,
};
use crate::groups::GroupError;
use state::{SetState, SetWrite, SetWrote};
use transaction::SetTransaction;

/// A replicated unordered set, similar to [`HashSet`](std::collections::HashSet).
///
/// Reads use the local replica: they are lock-free, never wait and may be stale. Writes are
/// commands of the store's group. A write is acknowledged once a majority has it, is applied
/// exactly once, and is visible locally when it returns.
///
/// | method | local cost | on the wire |
/// |---|---|---|
/// | `contains` | O(1) | nothing |
/// | `len`, `is_empty`, `view` | O(1) | nothing |
/// | `insert`, `remove` | O(1) | the element |
/// | `extend`, `remove_many` | O(elements) | the elements, one entry |
/// | `remove_range`, `retain_range` | O(size of the set) | two elements |
/// | `iter` | O(n) | nothing |
/// | `union`, `intersection`, … of views | O(n) | nothing |
///
/// # Example
/// ```no_run
/// use mosaik::collections::Set;
///
/// # async fn run(network: mosaik::Network) -> Result<(), Box<dyn std::error::Error>> {
/// let venues = Set::<String>::writer(&network, "venues");
/// venues.when().online().await;
/// assert!(venues.insert("XETR".into()).await?);
/// assert!(venues.contains(&"XETR".into()));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Set<T>(PhantomData<fn() -> T>);

/// A handle that reads and writes a [`Set`]. Dereferences to [`SetReader`]. Clones refer to the
/// same set.
pub struct SetWriter<T>(SetReader<T>);

/// A handle that reads a [`Set`]. Clones refer to the same set.
pub struct SetReader<T>(Handle<SetState<T>, state::SetChange<T>>);

/// A snapshot of a [`Set`], unaffected by later writes. Cloning is cheap.
pub struct SetView<T>(Arc<SetState<T>>);

/// A change to a [`Set`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum SetChange<T, W = SetView<T>> {
    /// The whole set, which replaces any earlier state. A feed starts with this change unless it
    /// resumes from a version. A feed that falls too far behind also receives a reset.
    Reset(W),
    /// An element was inserted.
    Inserted(T),
    /// An element was removed.
    Removed(T),
    /// All elements were removed.
    Cleared,
}

impl<T, W> SetChange<T, W> {
    fn reset(view: W) -> Self {
        Self::Reset(view)
    }

    fn of(change: state::SetChange<T>) -> Self {
        match change {
            state::SetChange::Inserted(element) => Self::Inserted(element),
            state::SetChange::Removed(element) => Self::Removed(element),
            state::SetChange::Cleared => Self::Cleared,
        }
    }
}

collection!(
    Set<T: Key>, SetState<T>,
    SetWriter, SetReader, SetView, SetTransaction, SetChange<T>, "the set"
);

impl<T: Key> SetReader<T> {
    /// Whether the set contains the element.
    #[track_caller]
    pub fn contains(&self, element: &T) -> bool {
        self.0.look(|set| set.contains(element))
    }

    /// Number of elements.
    #[track_caller]
    pub fn len(&self) -> usize {
        self.0.look(SetState::len)
    }

    /// Whether there are no elements.
    #[track_caller]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns clones of all elements, in arbitrary order. Use [`view`](Self::view) to borrow the
    /// elements or to get them sorted.
    #[track_caller]
    pub fn iter(&self) -> std::vec::IntoIter<T> {
        let elements: Vec<T> = self.view().iter().cloned().collect();
        elements.into_iter()
    }
}

/// Generates the writes that a writer and a client share.
macro_rules! writes {
    ($Handle:ty) => {
        impl<T: Key> $Handle {
            /// Inserts an element. Returns whether the element is new.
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
            /// # async fn run(venues: mosaik::collections::SetWriter<String>) -> anyhow::Result<()> {
            /// if venues.insert("XETR".into()).await? {
            ///     println!("a new venue");
            /// }
            /// # Ok(()) }
            /// ```
            pub fn insert(
                &self,
                element: T,
            ) -> impl Future<Output = Result<bool, GroupError>> + Send + use<T> {
                self.did(&SetWrite::Insert(element))
            }

            /// Inserts an element that is removed when `lease` ends. Returns whether the element is new.
            ///
            /// An element that is present moves to this lease, and a later plain insert detaches it. `Ok` means that a
            /// majority of the voters has stored the write, and that reads on this node see it.
            ///
            /// # Errors
            ///
            /// Returns [`GroupError::LeaseEnded`] if the lease is over, and [`GroupError::LeaseFull`] if it covers 4,096 other
            /// keys. Nothing was written then. Otherwise fails as [`insert`](Self::insert) does.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(online: mosaik::collections::SetWriter<String>) -> anyhow::Result<()> {
            /// let lease = online.lease(std::time::Duration::from_secs(5)).await?;
            /// online.insert_with(&lease, "pricer-1".into()).await?;
            /// # Ok(()) }
            /// ```
            pub fn insert_with(
                &self,
                lease: &Lease,
                element: T,
            ) -> BoxFuture<'static, Result<bool, GroupError>> {
                self.writes()
                    .insert_leased(lease, &SetWrite::Insert(element), false)
            }

            /// Like [`insert_with`](Self::insert_with), but only if the element is absent.
            ///
            /// `Ok(true)` means that the store has committed the element under your lease, and `Ok(false)` that
            /// nothing was written.
            ///
            /// # Errors
            ///
            /// Returns [`GroupError::LeaseEnded`] if the lease is over, and [`GroupError::LeaseFull`] if it covers 4,096 other
            /// keys. Nothing was written then. Otherwise fails as [`insert`](Self::insert) does.
            ///
            /// # Cancel safety
            ///
            /// Dropping the future doesn't withdraw a write that was sent. It is applied at most once.
            ///
            /// # Examples
            ///
            /// ```no_run
            /// # async fn run(ids: mosaik::collections::SetWriter<u16>) -> anyhow::Result<()> {
            /// let lease = ids.lease(std::time::Duration::from_secs(5)).await?;
            /// let mut id = 0;
            /// while !ids.claim(&lease, id).await? {
            ///     id += 1;
            /// }
            /// # Ok(()) }
            /// ```
            pub fn claim(
                &self,
                lease: &Lease,
                element: T,
            ) -> BoxFuture<'static, Result<bool, GroupError>> {
                self.writes()
                    .insert_leased(lease, &SetWrite::Insert(element), true)
            }

            /// Removes an element. Returns whether the element was present.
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
            /// # async fn run(venues: mosaik::collections::SetWriter<String>) -> anyhow::Result<()> {
            /// let was_listed = venues.remove("XETR".into()).await?;
            /// # Ok(()) }
            /// ```
            pub fn remove(
                &self,
                element: T,
            ) -> impl Future<Output = Result<bool, GroupError>> + Send + use<T> {
                self.did(&SetWrite::Remove(element))
            }

            /// Inserts elements atomically. Returns the number of new elements.
            ///
            /// # Errors
            /// Same as [`insert`](Self::insert). Returns [`GroupError::TooLarge`] if an item exceeds 4 MiB
            /// or the whole write exceeds 16 MiB.
            pub fn extend<I: IntoIterator<Item = T>>(
                &self,
                elements: I,
            ) -> BoxFuture<'static, Result<u64, GroupError>> {
                self.count(&SetWrite::Extend(elements.into_iter().collect()))
                    .boxed()
            }

            /// Removes elements atomically. Returns the number removed.
            ///
            /// # Errors
            /// Same as [`extend`](Self::extend).
            pub fn remove_many<I: IntoIterator<Item = T>>(
                &self,
                elements: I,
            ) -> BoxFuture<'static, Result<u64, GroupError>> {
                self.count(&SetWrite::RemoveMany(elements.into_iter().collect()))
                    .boxed()
            }

            /// Removes the elements in a range. Returns the number removed.
            ///
            /// # Errors
            /// Same as [`insert`](Self::insert).
            pub fn remove_range<B: RangeBounds<T>>(
                &self,
                range: B,
            ) -> BoxFuture<'static, Result<u64, GroupError>> {
                self.count(&SetWrite::RemoveRange(span(&range))).boxed()
            }

            /// Removes the elements outside a range. Returns the number removed.
            ///
            /// # Errors
            /// Same as [`insert`](Self::insert).
            pub fn retain_range<B: RangeBounds<T>>(
                &self,
                range: B,
            ) -> BoxFuture<'static, Result<u64, GroupError>> {
                self.count(&SetWrite::RetainRange(span(&range))).boxed()
            }

            /// Removes all elements. Returns the number removed.
            ///
            /// # Errors
            /// Same as [`insert`](Self::insert).
            pub fn clear(&self) -> impl Future<Output = Result<u64, GroupError>> + Send + use<T> {
                self.count(&SetWrite::Clear)
            }

            fn did(
                &self,
                write: &SetWrite<T>,
            ) -> impl Future<Output = Result<bool, GroupError>> + Send + use<T> {
                self.writes().send(write, |answer| match answer {
                    SetWrote::Did(did) => Some(did),
                    SetWrote::Count(_) => None,
                })
            }

            fn count(
                &self,
                write: &SetWrite<T>,
            ) -> impl Future<Output = Result<u64, GroupError>> + Send + use<T> {
                self.writes().send(write, |answer| match answer {
                    SetWrote::Count(count) => Some(count),
                    SetWrote::Did(_) => None,
                })
            }
        }
    };
}

writes!(SetWriter<T>);
writes!(CollectionClient<Set<T>>);

impl<T: Key> SetView<T> {
    /// Whether the set contains the element.
    pub fn contains(&self, element: &T) -> bool {
        self.0.contains(element)
    }

    /// Number of elements.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no elements.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All elements, in arbitrary order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        self.0.iter()
    }

    /// All elements, ascending.
    pub fn ascending(&self) -> impl ExactSizeIterator<Item = &T> {
        self.0.ascending()
    }

    /// The elements in `self` or `other`, without duplicates.
    pub fn union<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a T> {
        self.iter().chain(other.difference(self))
    }

    /// The elements in both `self` and `other`.
    pub fn intersection<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a T> {
        self.iter().filter(|element| other.contains(element))
    }

    /// The elements in `self` but not in `other`.
    pub fn difference<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a T> {
        self.iter().filter(|element| !other.contains(element))
    }

    /// The elements in exactly one of the two sets.
    pub fn symmetric_difference<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a T> {
        self.difference(other).chain(other.difference(self))
    }

    /// Whether `other` contains every element of `self`.
    pub fn is_subset(&self, other: &Self) -> bool {
        self.len() <= other.len() && self.iter().all(|element| other.contains(element))
    }

    /// Whether `self` contains every element of `other`.
    pub fn is_superset(&self, other: &Self) -> bool {
        other.is_subset(self)
    }

    /// Whether the two sets have no element in common.
    pub fn is_disjoint(&self, other: &Self) -> bool {
        self.intersection(other).next().is_none()
    }
}

impl<T: Key + fmt::Debug> fmt::Debug for SetView<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.ascending()).finish()
    }
}
