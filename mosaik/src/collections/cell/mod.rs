//! The replicated cell.

mod client;
pub(crate) mod state;
pub(crate) mod transaction;

use std::{fmt, marker::PhantomData, sync::Arc};

use super::{
    Builder, CollectionClient, Value,
    handle::{Handle, collection},
    state::{
        exchange::{self, Exchanged},
        shared::Stamped,
        stamp::Mark,
    },
};
use crate::groups::GroupError;
use state::{CellState, CellWrite, CellWrote};
use transaction::CellTransaction;

/// A replicated optional value, similar to [`Cell`](std::cell::Cell) and the atomics.
///
/// Reads use the local replica: they are lock-free, never wait and may be stale. Writes are
/// commands of the store's group. A write is acknowledged once a majority has it, is applied
/// exactly once, and is visible locally when it returns. All operations are O(1), and a write sends
/// the value.
///
/// # Example
/// ```no_run
/// use mosaik::collections::Cell;
///
/// # async fn run(network: mosaik::Network) -> Result<(), Box<dyn std::error::Error>> {
/// let halted = Cell::<bool>::writer(&network, "halted");
/// halted.when().online().await;
/// assert_eq!(halted.swap(true).await?, None);
/// assert_eq!(halted.get(), Some(true));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Cell<T>(PhantomData<fn() -> T>);

/// A handle that reads and writes a [`Cell`]. Dereferences to [`CellReader`]. Clones refer to the
/// same cell.
pub struct CellWriter<T>(CellReader<T>);

/// A handle that reads a [`Cell`]. Clones refer to the same cell.
pub struct CellReader<T>(Handle<CellState<T>, state::CellChange<T>>);

/// A snapshot of a [`Cell`], unaffected by later writes. Cloning is cheap.
pub struct CellView<T>(Arc<CellState<T>>);

/// A change to a [`Cell`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum CellChange<T> {
    /// The current value, which replaces any earlier state. A feed starts with this change unless
    /// it resumes from a version. A feed that falls too far behind also receives a reset.
    Reset(Option<T>),
    /// A value was written. The new value may equal the old value.
    Set {
        /// The previous value, if any.
        old: Option<T>,
        /// The new value.
        new: T,
    },
    /// The value was removed.
    Cleared {
        /// The removed value.
        old: T,
    },
}

impl<T: Value> CellChange<T> {
    fn of(change: state::CellChange<T>) -> Self {
        let owned = |value: Stamped<T>| value.value().clone();
        match change {
            state::CellChange::Set { old, new } => Self::Set {
                old: old.map(owned),
                new: owned(new),
            },
            state::CellChange::Cleared { old } => Self::Cleared { old: owned(old) },
        }
    }

    fn reset(view: CellView<T>) -> Self {
        Self::Reset(view.get().cloned())
    }
}

collection!(
    Cell<T: Value>, CellState<T>,
    CellWriter, CellReader, CellView, CellTransaction, CellChange<T>, "the cell"
);

impl<T: Value> CellReader<T> {
    /// Returns a clone of the value, or `None` if the cell is empty.
    #[track_caller]
    pub fn get(&self) -> Option<T> {
        self.look(Clone::clone)
    }

    /// Calls `look` on the value without cloning it. Returns `None` if the cell is empty.
    #[track_caller]
    pub fn look<R>(&self, look: impl FnOnce(&T) -> R) -> Option<R> {
        self.0
            .look(|cell| cell.get().map(|value| look(value.value())))
    }
}

impl<T: Value> CellWriter<T> {
    /// Sets the cell to `new` if its value equals `current`, where `None` means an empty cell.
    ///
    /// `Ok(Ok(previous))` means that the exchange is committed, and `Ok(Err(actual))` that the
    /// value differed and nothing was written. To compute the new value from the old one, prefer
    /// [`update`](Self::update), which retries for you.
    ///
    /// # Errors
    ///
    /// Same as [`set`](Self::set). After a timeout, the [outcome](crate::groups::Pending::outcome)
    /// has the type of the inner `Result`. If the exchange needs a retry, the outcome is
    /// [`GroupError::Contended`] and nothing was written.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future doesn't withdraw a write that was sent. It is applied at most once.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(round: mosaik::collections::CellWriter<u64>) -> anyhow::Result<()> {
    /// if round.compare_exchange(Some(4), Some(5)).await?.is_ok() {
    ///     println!("this node has opened round 5");
    /// }
    /// # Ok(()) }
    /// ```
    #[doc(alias("cas", "compare_and_swap"))]
    pub fn compare_exchange(
        &self,
        current: Option<T>,
        new: Option<T>,
    ) -> impl Future<Output = Result<Result<Option<T>, Option<T>>, GroupError>> + Send + use<T>
    where
        T: PartialEq,
    {
        let this = self.clone();
        async move {
            this.load().await?;
            let guess =
                |cell: &CellState<T>, origin| exchange::guess(cell.get(), origin, current.as_ref());
            let guess = this.0.0.read_with_origin(guess);
            let exchange = |guess| this.exchange(guess, &new);
            this.0.0.exchange_value(guess, current, exchange).await
        }
    }

    /// Replaces the value with the result of `update` and returns the new value. `None` means an
    /// empty cell.
    ///
    /// If another writer changes the value first, `update` is called again. The number of retries
    /// is unlimited.
    ///
    /// `Ok` means that a majority of the voters has stored the write, and that reads on this node
    /// see it.
    ///
    /// # Errors
    ///
    /// Fails as [`set`](Self::set) does. After a timeout, the
    /// [outcome](crate::groups::Pending::outcome) is the new value, or [`GroupError::Contended`] if
    /// another writer came first and nothing was written.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future doesn't withdraw a write that was sent. It is applied at most once.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(highest: mosaik::collections::CellWriter<u64>, bid: u64) -> anyhow::Result<()> {
    /// highest.update(|old| old.copied().max(Some(bid))).await?;
    /// # Ok(()) }
    /// ```
    pub fn update<F>(
        &self,
        update: F,
    ) -> impl Future<Output = Result<Option<T>, GroupError>> + Send + use<T, F>
    where
        F: FnMut(Option<&T>) -> Option<T> + Send,
    {
        let this = self.clone();
        async move {
            this.load().await?;
            let footprint = this.writes().footprint(&());
            let find = |cell: &CellState<T>| cell.get().cloned();
            let exchange = |seen, new: &_| this.exchange(seen, new);
            this.0
                .0
                .update_value(footprint, find, update, exchange)
                .await
        }
    }
}

/// Generates the writes that a writer and a client share.
macro_rules! writes {
    ($Handle:ty) => {
        impl<T: Value> $Handle {
            /// Sets the value, whatever it was before. If the new value depends on the old one, use
            /// [`update`](Self::update), so that no concurrent write is lost.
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
            /// # async fn run(halted: mosaik::collections::CellWriter<bool>) -> anyhow::Result<()> {
            /// halted.set(true).await?;
            /// # Ok(()) }
            /// ```
            pub fn set(
                &self,
                value: T,
            ) -> impl Future<Output = Result<(), GroupError>> + Send + use<T> {
                self.writes()
                    .send(&CellWrite::Set(value), |answer| match answer {
                        CellWrote::Done => Some(()),
                        _ => None,
                    })
            }

            /// Sets the value and returns the previous value.
            ///
            /// # Errors
            /// Same as [`set`](Self::set).
            pub fn swap(
                &self,
                value: T,
            ) -> impl Future<Output = Result<Option<T>, GroupError>> + Send + use<T> {
                self.old(&CellWrite::Swap(value))
            }

            /// Removes and returns the value.
            ///
            /// # Errors
            /// Same as [`set`](Self::set).
            pub fn clear(
                &self,
            ) -> impl Future<Output = Result<Option<T>, GroupError>> + Send + use<T> {
                self.old(&CellWrite::Clear)
            }

            fn exchange(
                &self,
                current: Option<Mark>,
                new: &Option<T>,
            ) -> impl Future<Output = Result<Exchanged<T>, GroupError>> + Send + use<T> {
                let new = new.clone();
                let write = CellWrite::CompareExchange { current, new };
                self.writes().send(&write, |answer| match answer {
                    CellWrote::Exchanged(exchanged) => Some(exchanged),
                    _ => None,
                })
            }

            fn old(
                &self,
                write: &CellWrite<T>,
            ) -> impl Future<Output = Result<Option<T>, GroupError>> + Send + use<T> {
                self.writes().send(write, |answer| match answer {
                    CellWrote::Old(old) => Some(old),
                    _ => None,
                })
            }
        }
    };
}

writes!(CellWriter<T>);
writes!(CollectionClient<Cell<T>>);

impl<T: Value> CellView<T> {
    /// Returns the value, or `None` if the cell was empty.
    pub fn get(&self) -> Option<&T> {
        self.0.get().map(Stamped::value)
    }
}

impl<T: Value + fmt::Debug> fmt::Debug for CellView<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CellView").field(&self.get()).finish()
    }
}
